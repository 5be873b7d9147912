//! Reads several approvals by their ids.

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::approval::ApprovalView;
use uuid::Uuid;

use super::find;
use crate::{Store, StoreError, client::read_limit::ReadLimit, workspaces};

impl Store {
    /// The approvals that exist among `ids`, each with its workspace and the ancestors, in one
    /// round trip. The caller must limit the number of ids, because a context can be large.
    pub async fn approvals_with_paths(
        &self,
        namespace: &Namespace,
        ids: &[Uuid],
    ) -> Result<Vec<(ApprovalView, Vec<WorkspaceId>)>, StoreError> {
        let keys: Vec<_> = ids.iter().map(|id| (namespace.clone(), *id)).collect();
        let lease = self.reading_connection().await?;
        let (mut found, placements) = tokio::try_join!(
            find(&lease, &keys, ReadLimit::NONE),
            workspaces::placements_of_approvals(&lease, &keys),
        )?;

        let mut approvals = Vec::new();
        for (key, placement) in placements {
            if let Some(view) = found.remove(&key) {
                let path = workspaces::into_path(placement, &view.request.operation.workspace_id);
                approvals.push((view, path));
            }
        }
        Ok(approvals)
    }
}
