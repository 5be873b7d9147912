//! Warns about expiring certificates and tokens. Each is logged once a day, starting two weeks
//! before it expires. A metric reports the earliest expiry.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use crate::telemetry::metrics::METRICS;

/// How long before its expiry a credential is logged.
const WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(14 * 24);

/// The interval between two warnings about one credential.
pub const REMINDER_INTERVAL: Duration = Duration::from_hours(24);

/// Sets the metric for one kind of credential to the earliest expiry, and logs those that expire
/// soon.
pub fn report<'a>(credential: &str, ends: impl Iterator<Item = (&'a str, Timestamp)>) {
    let now = Timestamp::now();
    let first = ends.map(|(name, end)| {
        if end <= now {
            tracing::error!(name, %end, "a {credential} has expired");
        } else if end.duration_since(now) < WARNING_PERIOD {
            tracing::warn!(name, %end, "a {credential} expires soon");
        }
        end
    });
    match first.min() {
        Some(end) => METRICS.expires.with_label_values(&[credential]).set(end.as_second()),
        // This fails if the metric was never set.
        None => drop(METRICS.expires.remove_label_values(&[credential])),
    }
}
