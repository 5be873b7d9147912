//! Compares this machine's clock with the database's. Approvals expire by the database's clock,
//! credentials and logins by this machine's.

use std::time::Duration;

use approval_runtime::telemetry::outage::Outage;
use approval_store::Store;
use jiff::{SignedDuration, Timestamp};

/// The time between two comparisons.
const INTERVAL: Duration = Duration::from_mins(1);

/// Larger differences are logged.
const MAX_SKEW: SignedDuration = SignedDuration::from_secs(10);

/// Compares the clocks periodically until the future is dropped.
pub(super) async fn run(store: &Store) {
    let outage = Outage::of("clock", "this machine's clock".into());
    loop {
        let before = Timestamp::now();
        // The other background jobs log database failures.
        if let Ok(database_time) = store.clock().await {
            // The database read its clock between `before` and now.
            let nearest = database_time.max(before).min(Timestamp::now());
            let ahead = nearest.duration_since(database_time);
            if ahead.abs() > MAX_SKEW {
                outage.report(describe(ahead))
            } else {
                outage.record_success()
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// `ahead` is negative if this server's clock is behind. Rounds to the nearest unit.
fn describe(ahead: SignedDuration) -> String {
    let seconds = ahead.abs().as_secs_f64();
    let (amount, unit) = match seconds {
        ..120.0 => (seconds, "s"),
        ..7_200.0 => (seconds / 60.0, "min"),
        ..172_800.0 => (seconds / 3_600.0, "h"),
        _ => (seconds / 86_400.0, "days"),
    };
    let direction = if ahead.is_negative() { "behind" } else { "ahead of" };
    format!(
        "this server's clock is {amount:.0} {unit} {direction} the database's; check NTP on both"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skew_is_rounded_and_has_a_direction() {
        for (millis, expected) in [
            (1_499_980, "is 25 min ahead of the"),
            (-10_700, "is 11 s behind the"),
            (-10_799_000, "is 3 h behind the"),
            (259_200_001, "is 3 days ahead of the"),
        ] {
            let message = describe(SignedDuration::from_millis(millis));
            assert!(message.contains(expected), "{message}");
        }
    }
}
