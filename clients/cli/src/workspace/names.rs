//! Display names beside ids, and ids for somebody who has typed a display name.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use approval_api::escape::quoted;
use approval_client::proto::{Approval, Stop, Workspace};
use approval_display::{
    StopScope,
    workspace_names::{
        MAX_SEARCHED_WORKSPACES, find_by_name, id_with_name, suggest_ids, title_with_label,
    },
};
use approval_policy::title::workspace_label;
use tokio::time::timeout;

use crate::authority::Authority;

/// A rename causes no event, so a stream reads the names again after this long.
const MAX_CACHE_AGE: Duration = Duration::from_secs(60);

/// An unknown workspace may be new, but it may also never be registered.
const MIN_CACHE_AGE: Duration = Duration::from_secs(2);

/// How long an event waits for the names.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

/// Some of the workspaces that the caller may list.
#[derive(Default)]
pub(crate) struct WorkspaceNames(Vec<Workspace>);

impl WorkspaceNames {
    /// Reads the names of these ids. Makes no call if each stands for all workspaces. Ignores
    /// errors, because every command also works without names.
    pub(crate) async fn read(
        authority: &Authority,
        ids: impl IntoIterator<Item = &String>,
    ) -> Self {
        let ids: Vec<String> = ids.into_iter().filter(|id| !is_everywhere(id)).cloned().collect();
        Self(authority.workspaces_by_id(&ids).await.unwrap_or_default())
    }

    /// Like [`Self::read`], for what a person has typed. If some text is not a known id, this also
    /// reads the other workspaces, so that the text can be compared with their names.
    pub(crate) async fn search(
        authority: &Authority,
        texts: impl IntoIterator<Item = &String>,
    ) -> Self {
        let texts: Vec<String> =
            texts.into_iter().filter(|text| !is_everywhere(text)).cloned().collect();
        let Ok(mut found) = authority.workspaces_by_id(&texts).await else {
            return Self::default();
        };
        if texts.iter().all(|text| found.iter().any(|one| one.id == *text)) {
            return Self(found);
        }

        let others = authority.list_workspaces(&[], MAX_SEARCHED_WORKSPACES).await;
        let mut others = others.unwrap_or_default();
        others.retain(|other| found.iter().all(|one| one.id != other.id));
        found.extend(others);
        Self(found)
    }

    pub(crate) fn ids(&self) -> BTreeSet<String> {
        self.0.iter().map(|one| one.id.clone()).collect()
    }

    /// `w1 (Payments)`.
    pub(crate) fn label(&self, id: &str) -> String {
        id_with_name(id, self.name(id))
    }

    /// The title of an approval in a stream, with the workspace's name.
    pub(crate) fn title(&self, approval: &Approval) -> String {
        let id = &approval.workspace_id;
        title_with_label(approval, &workspace_label(id, self.name(id), quoted))
    }

    pub(crate) fn stop_scope<'a>(&'a self, stop: &'a Stop) -> StopScope<'a> {
        StopScope { workspace_name: self.name(&stop.workspace_id), ..StopScope::of(stop) }
    }

    /// Advice with the ids of the workspaces that have `text` as their name, if there are any.
    /// It needs a [search](Self::search) for that text.
    pub(crate) fn suggest_ids(&self, text: &str) -> Option<String> {
        suggest_ids(text, &find_by_name(&self.0, text))
    }

    /// Describes the problem if a stop has, or may have, a name or a short id in place of an id.
    /// It needs a [search](Self::search) for the stop's workspace.
    pub(crate) fn missed_workspace(&self, stop: &Stop) -> Option<String> {
        let typed = quoted(&stop.workspace_id);
        if let Some(advice) = self.suggest_ids(&stop.workspace_id) {
            return Some(format!("the workspace shown as {typed} is NOT stopped: {advice}"));
        }

        let has_all_names = (1..MAX_SEARCHED_WORKSPACES).contains(&self.0.len());
        let is_listed = self.0.iter().any(|one| one.id == stop.workspace_id);
        if has_all_names || is_listed || is_everywhere(&stop.workspace_id) {
            return None;
        }

        let finding = match stop.workspace_unregistered {
            Some(false) => return None,
            Some(true) => format!("{typed} is not a registered id"),
            None => format!("cannot check that {typed} is a registered id"),
        };
        Some(format!("{finding}; if it is a name, that workspace is NOT stopped"))
    }

    /// Empty if it is unknown. Not escaped.
    pub(crate) fn name(&self, id: &str) -> &str {
        self.0.iter().find(|one| one.id == id).map_or("", |one| &one.display_name)
    }
}

fn is_everywhere(id: &str) -> bool {
    id.is_empty() || id == "*"
}

/// The names for a command that keeps running.
#[derive(Default)]
pub(crate) struct NameCache {
    names: WorkspaceNames,
    read_time: Option<Instant>,
}

impl NameCache {
    /// The names for a message about the workspace `id`. If a read fails, the old names stay.
    pub(crate) async fn get(&mut self, authority: &Authority, id: &str) -> &WorkspaceNames {
        // The list is empty if there is no tree, or the caller may not list it.
        let listed = &self.names.0;
        let may_be_new = !listed.is_empty() && listed.iter().all(|one| one.id != id);
        let max_age = if may_be_new { MIN_CACHE_AGE } else { MAX_CACHE_AGE };

        if !id.is_empty() && self.read_time.is_none_or(|time| time.elapsed() > max_age) {
            let read = authority.list_workspaces(&[], MAX_SEARCHED_WORKSPACES);
            if let Ok(Ok(workspaces)) = timeout(REFRESH_TIMEOUT, read).await {
                self.names = WorkspaceNames(workspaces);
            }
            self.read_time = Some(Instant::now());
        }
        &self.names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_that_nobody_could_check_may_be_a_name() {
        for (id, workspace_unregistered, is_missed) in
            [("prod", None, true), ("prod", Some(false), false), ("*", None, false)]
        {
            let stop = Stop { workspace_id: id.into(), workspace_unregistered, ..Stop::default() };
            assert_eq!(WorkspaceNames::default().missed_workspace(&stop).is_some(), is_missed);
        }
    }

    #[test]
    fn unregistered_id_may_be_a_name_unless_all_names_were_read() {
        let stop = Stop {
            workspace_id: "prod".into(),
            workspace_unregistered: Some(true),
            ..Stop::default()
        };
        for (count, is_missed) in [(0, true), (1, false), (MAX_SEARCHED_WORKSPACES, true)] {
            let names = WorkspaceNames(vec![Workspace::default(); count]);
            assert_eq!(names.missed_workspace(&stop).is_some(), is_missed, "{count}");
        }
    }
}
