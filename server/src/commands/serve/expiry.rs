//! Warns about expiring tokens.

use std::sync::Arc;

use approval_engine::auth::Access;
use approval_runtime::expiry::{REMINDER_INTERVAL, report};
use tokio::{sync::watch, time::timeout};

/// Tracks the expiry of the current tokens.
pub(super) async fn follow_tokens(mut access: watch::Receiver<Arc<Access>>) {
    loop {
        let now_active = access.borrow_and_update().clone();
        let ends = now_active.tokens().expiry_times();
        report("token", ends.map(|(principal, end)| (principal.as_str(), end)));
        if let Ok(Err(_)) = timeout(REMINDER_INTERVAL, access.changed()).await {
            return;
        }
    }
}
