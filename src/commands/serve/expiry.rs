//! Certificates and tokens that expire. The log names each of them two weeks before, once a day.
//! Metrics have the first that ends.

use std::{sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use tokio::{sync::watch, time::timeout};

use crate::{auth::Access, telemetry::metrics::METRICS};

/// How long before its end a credential is in the log.
const WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(14 * 24);

/// Between two lines about one credential.
pub(super) const REMINDER_INTERVAL: Duration = Duration::from_hours(24);

/// Follows the tokens in force.
pub(super) async fn follow_tokens(mut access: watch::Receiver<Arc<Access>>) {
    loop {
        let now_in_force = access.borrow_and_update().clone();
        let ends = now_in_force.tokens.expiry_times();
        report("token", ends.map(|(principal, end)| (principal.as_str(), end)));
        if let Ok(Err(_)) = timeout(REMINDER_INTERVAL, access.changed()).await {
            return;
        }
    }
}

/// Sets the metric of one kind of credential to the first end, and logs those that end soon.
pub(super) fn report<'a>(credential: &str, ends: impl Iterator<Item = (&'a str, Timestamp)>) {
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
        // It fails if there was none before.
        None => drop(METRICS.expires.remove_label_values(&[credential])),
    }
}
