//! Compares this machine's clock with the database's. Approvals expire by the database's clock,
//! credentials and logins by this machine's.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use crate::{store::Store, telemetry::outage::Outage};

/// The time between two comparisons.
const INTERVAL: Duration = Duration::from_mins(1);

/// The largest difference without a line in the log.
const MAX_SKEW: SignedDuration = SignedDuration::from_secs(10);

/// Compares until it is dropped.
pub(super) async fn run(store: &Store) {
    let outage = Outage::of("this machine's clock".into());
    loop {
        let before = Timestamp::now();
        // The other background jobs log database failures.
        if let Ok(database_time) = store.clock().await {
            // The database has read its clock in between.
            let nearest = database_time.max(before).min(Timestamp::now());
            let off = database_time.duration_since(nearest);
            match off.abs() > MAX_SKEW {
                true => outage.refuses(format!("the database's is {off:#} away")),
                false => outage.works(),
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
