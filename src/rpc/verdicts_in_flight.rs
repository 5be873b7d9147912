//! The approving verdicts that this server has received, but not answered yet.
//!
//! The executor's queue keeps a revocation behind an earlier verdict. But a verdict can lose its
//! place: it starts over after a policy reload, and changes lanes if its log is locked. The
//! revocation then finds a pending request, so it waits for those verdicts and tries again.

use std::collections::HashMap;

use approval_core::approval::ApprovalKey;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Each verdict has a token, which is cancelled when its call ends.
#[derive(Default)]
pub(crate) struct VerdictsInFlight(Mutex<HashMap<ApprovalKey, Vec<CancellationToken>>>);

/// A verdict is in flight until this is dropped.
pub(super) struct InFlight<'a> {
    verdicts: &'a VerdictsInFlight,
    approval: ApprovalKey,
    ended: CancellationToken,
}

impl VerdictsInFlight {
    pub(super) fn add(&self, approval: ApprovalKey) -> InFlight<'_> {
        let ended = CancellationToken::new();
        self.0.lock().entry(approval.clone()).or_default().push(ended.clone());
        InFlight { verdicts: self, approval, ended }
    }

    /// The tokens of the verdicts that are in flight for an approval now.
    pub(super) fn of(&self, approval: &ApprovalKey) -> Vec<CancellationToken> {
        self.0.lock().get(approval).cloned().unwrap_or_default()
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.ended.cancel();
        let mut by_approval = self.verdicts.0.lock();
        let Some(tokens) = by_approval.get_mut(&self.approval) else { return };
        tokens.retain(|token| !token.is_cancelled());
        if tokens.is_empty() {
            by_approval.remove(&self.approval);
        }
    }
}
