//! The receipts that a caller may download.

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::{approval::Approval, error::Error};
use approval_engine::auth::{Caller, Scope, permissions::Rpc};
use approval_evidence::receipt::Receipt;
use approval_store::StoreError;
use uuid::Uuid;

use super::{ApprovalService, reader::Reader, scope::is_in_scope};

/// A receipt has every event of its approval, and each repeats the verdicts before it.
const MAX_RECEIPT_VERDICT_BYTES: i64 = 8 * 1024 * 1024;

impl ApprovalService {
    /// Whether `[evidence]` is configured.
    pub fn has_receipts(&self) -> bool {
        self.store.has_leaves()
    }

    /// Whether there are receipts, and the reader can see every workspace that this one names.
    pub async fn may_read_receipt(
        &self,
        reader: &Reader<'_>,
        approval: &Approval,
    ) -> Result<bool, Error> {
        if !self.has_receipts() {
            return Ok(false);
        }
        // A receipt has the approvers' aliases, which are hidden from a mere requester.
        if !reader.may_list(approval) {
            return Ok(false);
        }
        let namespace = &approval.request.namespace;
        let visible_workspaces = reader.visible_path(approval);
        let verdicts = approval.status.verdicts.iter();
        // After a move, a receipt also names former ancestors.
        let named_elsewhere: Vec<WorkspaceId> = verdicts
            .flat_map(|verdict| &verdict.role_workspace)
            .chain(&approval.status.escalated_to)
            .filter(|workspace| !visible_workspaces.contains(workspace))
            .cloned()
            .collect();
        let caller = reader.caller();
        Ok(match caller.scope_for(Rpc::ListApprovals, namespace) {
            Some(Scope::All) => true,
            Some(Scope::Subtrees(roots)) => {
                let store = self.store.of(caller);
                store.are_all_below(namespace, &named_elsewhere, &roots).await?
            }
            None => false,
        })
    }

    /// The receipt of an approval or a budget use. `None` if its events are not signed yet, are too
    /// old, need a newer server, or name a workspace that the caller cannot see.
    pub async fn receipt(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<Option<Receipt>, Error> {
        let store = self.store.of(caller);
        // A use names no workspace but its own.
        if !self.has_visible_use(caller, namespace, id).await? {
            let approval = self.visible(caller, namespace, id).await?;
            if store.history_bytes(namespace, id).await? > MAX_RECEIPT_VERDICT_BYTES {
                let why = "has a receipt that is too large to download; ask the operator to run \
                       `approval-authority receipt`";
                return Err(Error::invalid("approval_id", why));
            }
            let page = std::slice::from_ref(&approval);
            let reader = self.reader(caller, namespace, page).await?;
            if !self.may_read_receipt(&reader, &approval).await? {
                return Ok(None);
            }
        }
        let scope = caller.scope_for(Rpc::ListApprovals, namespace);
        let scope = scope.unwrap_or(Scope::Subtrees(Vec::new()));
        match store.trees(Some(namespace)).await?.first() {
            Some(tree) => match store.receipt(tree, id, scope.roots()).await {
                Err(StoreError::NeedsNewerVersion { .. }) => Ok(None),
                receipt => Ok(receipt?),
            },
            None => Ok(None),
        }
    }

    /// Whether there is such a budget use, and the caller may list it.
    async fn has_visible_use(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<bool, Error> {
        let Some(scope) = caller.scope_for(Rpc::ListApprovals, namespace) else { return Ok(false) };
        let store = self.store.of(caller);
        match store.budget_use(namespace, id).await? {
            Some(used) => is_in_scope(&scope, &store, namespace, &used.workspace_id).await,
            None => Ok(false),
        }
    }
}
