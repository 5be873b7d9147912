//! Display names beside ids, and ids for somebody who has typed a display name.

use approval_client::proto::{Stop, Workspace};
use approval_display::{
    StopScope,
    workspace_names::{MAX_SEARCHED_WORKSPACES, find_by_name, id_with_name, suggest_ids},
};

use crate::authority::Authority;

/// The workspaces that the caller may list.
#[derive(Default)]
pub(crate) struct WorkspaceNames(Vec<Workspace>);

impl WorkspaceNames {
    /// Makes no call if each of `ids` stands for all workspaces. Ignores errors, because every
    /// command also works without names.
    pub(crate) async fn read(
        authority: &Authority,
        ids: impl IntoIterator<Item = &String>,
    ) -> Self {
        if ids.into_iter().all(|id| id.is_empty() || id == "*") {
            return Self::default();
        }
        Self(authority.first_workspaces(MAX_SEARCHED_WORKSPACES).await.unwrap_or_default())
    }

    /// `w1 (Payments)`.
    pub(crate) fn label(&self, id: &str) -> String {
        id_with_name(id, self.name(id))
    }

    pub(crate) fn stop_scope<'a>(&'a self, stop: &'a Stop) -> StopScope<'a> {
        StopScope { workspace_name: self.name(&stop.workspace_id), ..StopScope::of(stop) }
    }

    /// Advice with the ids of the workspaces that have `text` as their name, if there are any.
    pub(crate) fn suggest_ids(&self, text: &str) -> Option<String> {
        suggest_ids(text, &find_by_name(&self.0, text))
    }

    fn name(&self, id: &str) -> &str {
        self.0.iter().find(|one| one.id == id).map_or("", |one| &one.display_name)
    }
}
