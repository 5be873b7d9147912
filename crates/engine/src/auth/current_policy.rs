//! The current policy, for code that must not see the credentials.

use std::sync::Arc;

use approval_policy::Policy;
use tokio::sync::watch;

use super::Access;

/// The policy in effect. Cheap to clone.
#[derive(Clone)]
pub struct CurrentPolicy(watch::Receiver<Arc<Access>>);

impl CurrentPolicy {
    pub fn new(access: watch::Receiver<Arc<Access>>) -> Self {
        Self(access)
    }

    pub fn get(&self) -> Arc<Policy> {
        self.0.borrow().policy.clone()
    }

    /// Waits for a reload that this handle has not reported yet. False if none can follow. Cancel
    /// safe.
    pub async fn reloaded(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}
