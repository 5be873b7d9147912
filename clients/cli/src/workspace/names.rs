//! Display names beside ids, and ids for somebody who has typed a display name.

use approval_api::escape::quoted;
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

    /// Describes the problem if a stop has, or may have, a name or a short id in place of an id.
    pub(crate) fn missed_workspace(&self, stop: &Stop) -> Option<String> {
        let typed = quoted(&stop.workspace_id);
        if let Some(advice) = self.suggest_ids(&stop.workspace_id) {
            return Some(format!("the workspace shown as {typed} is NOT stopped: {advice}"));
        }

        let has_all_names = (1..MAX_SEARCHED_WORKSPACES).contains(&self.0.len());
        if stop.workspace_unregistered && !has_all_names {
            return Some(format!(
                "{typed} is not a registered id; if it is a name, that workspace is NOT stopped"
            ));
        }
        None
    }

    fn name(&self, id: &str) -> &str {
        self.0.iter().find(|one| one.id == id).map_or("", |one| &one.display_name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unregistered_id_may_be_a_name_unless_all_names_were_read() {
        let stop =
            Stop { workspace_id: "prod".into(), workspace_unregistered: true, ..Stop::default() };
        for (count, is_missed) in [(0, true), (1, false), (MAX_SEARCHED_WORKSPACES, true)] {
            let names = WorkspaceNames(vec![Workspace::default(); count]);
            assert_eq!(names.missed_workspace(&stop).is_some(), is_missed, "{count}");
        }
    }
}
