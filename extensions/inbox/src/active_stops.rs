//! Reads the stops that a person may see, for the banner and the stop's pages.

use approval_api::{names::Namespace, proto};
use approval_core::approval::stop_match::StopMatch;
use approval_display::UNREGISTERED_NOTE;
use approval_service::{
    extension::auth::{Caller, Rpc},
    proto::links::link,
};

use crate::{
    Inbox,
    view::{
        stops::{self, Banner, StopLine},
        text,
    },
};

/// More would fill a phone's first screen.
const MAX_BANNER_STOPS: usize = 3;

impl Inbox {
    /// The widest stops first, and among equally wide ones the newest. Their reasons are cut. Empty
    /// if the database is down, because the page itself reports that error.
    pub(crate) async fn active_stops(
        &self,
        caller: &Caller,
        namespace: &Namespace,
    ) -> Vec<proto::Stop> {
        let mut stops = self.service.cached_stops(caller, namespace).await.unwrap_or_default();
        stops.reverse();
        stops.sort_by_key(|stop| (!stop.requester.is_empty(), !stop.workspace_id.is_empty()));
        stops
    }

    pub(crate) async fn banner(&self, caller: &Caller, namespace: &Namespace) -> Banner {
        let mut stops = self.active_stops(caller, namespace).await;
        let count = stops.len();
        // A corrected name has two stops, and the one that matches must not be left out.
        stops.truncate(2 * MAX_BANNER_STOPS);

        let mut lines = self.stop_lines(caller, namespace, stops).await;
        lines.sort_by_key(|line| line.matches_nobody);
        lines.truncate(MAX_BANNER_STOPS);
        let warnings = self.service.database_warnings(caller);
        Banner { warnings, lines, count, link: link("/stops", namespace, &[]) }
    }

    /// One line for each stop, in the same order.
    pub(crate) async fn stop_lines(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        stops: Vec<proto::Stop>,
    ) -> Vec<StopLine> {
        let matches = self.service.match_stops(caller, namespace, &stops).await;
        let ids: Vec<&str> = stops.iter().map(|stop| stop.workspace_id.as_str()).collect();
        let names = self.service.workspace_names(caller, namespace, &ids).await;
        let scope = caller.scope_for(Rpc::ListWorkspaces, namespace);
        let roots = scope.as_ref().and_then(|scope| scope.roots());

        let mut lines = Vec::new();
        for stop in stops {
            let id = &stop.workspace_id;
            let may_be_ancestor = !id.is_empty()
                && roots.is_some_and(|roots| roots.iter().all(|root| root.as_str() != id.as_str()));
            let workspace = match &names {
                _ if stop.workspace_unregistered() => {
                    format!("{} {UNREGISTERED_NOTE}", text::name(id))
                }
                Ok(names) if names.contains(id) => text::workspace(id, names.get(id)),
                // The person may not know the name of an ancestor.
                Ok(_) if may_be_ancestor => {
                    format!("{} (above your workspaces)", text::short_workspace_id(id))
                }
                // An unknown id stays whole, because it may have a typo.
                Ok(_) | Err(_) => text::name(id),
            };
            let matched = matches.get(&stop.id).copied();
            lines.push(StopLine {
                target: stops::target(caller, namespace, &workspace, &stop.requester),
                matches_nobody: matched.is_some_and(StopMatch::is_nobody),
                is_unchecked: matched == Some(StopMatch::Unchecked),
                stop,
            });
        }
        lines
    }
}
