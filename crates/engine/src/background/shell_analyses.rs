//! Removes unused analyses of shell commands from memory, so that nothing of an erased request
//! stays there for more than an hour.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::sleep};

use crate::auth::Access;

/// An unused analysis is removed at the second check.
const CHECK_INTERVAL: Duration = Duration::from_mins(30);

/// Runs until it is dropped.
pub async fn forget_unused_analyses(access: watch::Receiver<Arc<Access>>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        access.borrow().policy().forget_unused_analyses();
    }
}
