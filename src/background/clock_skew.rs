//! Compares this machine's clock with the database's. Approvals expire by the database's clock,
//! credentials and logins by this machine's.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use crate::{store::Store, telemetry::outage::Outage};

/// Between two looks.
const INTERVAL: Duration = Duration::from_mins(1);

/// The largest difference without a line in the log.
const MOST: SignedDuration = SignedDuration::from_secs(10);

/// Compares until it is dropped.
pub(super) async fn run(store: &Store) {
    let outage = Outage::of("this machine's clock".into());
    loop {
        let before = Timestamp::now();
        // The other work of the keeper logs a failure.
        if let Ok(there) = store.clock().await {
            // The database has read its clock in between.
            let nearest = there.max(before).min(Timestamp::now());
            let off = there.duration_since(nearest);
            match off.abs() > MOST {
                true => outage.refuses(format!("the database's is {off:#} away")),
                false => outage.works(),
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
