//! Cancels open approvals in bulk, after a stop or the removal of a requester.

use approval_api::names::Namespace;
use approval_core::{
    approval::{Approval, transition::Command},
    error::Error,
};
use approval_store::approvals::listing::{Filter, Selection};
use futures_util::future::try_join_all;

use super::Executor;
use crate::auth::commit_permissions::CommitPermissions;

/// How many approvals are read, and then queued together.
const PAGE_SIZE: usize = 100;

impl Executor {
    /// Applies `cancel` to the open approvals in `workspaces` that `is_affected` selects, and
    /// returns their number. It can miss requests that are created meanwhile. It is safe to repeat,
    /// and to run on several servers at once.
    pub async fn cancel_open(
        &self,
        namespace: &Namespace,
        workspaces: Selection,
        is_affected: impl Fn(&Approval) -> bool,
        cancel: &Command,
    ) -> Result<usize, Error> {
        let store = self.shared.store.for_background();
        let open = Filter::open_in(workspaces);
        let mut cancelled = 0;
        let mut before = None;
        loop {
            let mut page = store.approvals(namespace, &open, before, PAGE_SIZE).await?;
            page.approvals.retain(|approval| is_affected(approval));
            let commands = page.approvals.iter().map(|approval| {
                self.own_command(
                    namespace,
                    approval.id(),
                    cancel.clone(),
                    CommitPermissions::unchecked(),
                )
            });
            cancelled += try_join_all(commands).await?.len();
            before = page.rest;
            if before.is_none() {
                return Ok(cancelled);
            }
        }
    }
}
