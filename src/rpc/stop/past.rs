//! The list of resumed stops.

use std::collections::{BTreeSet, HashMap};

use approval_api::{
    names::{Namespace, WorkspaceId},
    proto,
};
use approval_core::{approval::stop::is_everywhere, error::Error};
use approval_engine::auth::{Caller, Scope};
use approval_store::{Store, stops::past::ResumedStop, workspaces::Paths};
use jiff::Timestamp;
use uuid::Uuid;

use super::{list::Position, visibility::StopVisibility};
use crate::rpc::ApprovalService;

/// A resumed stop has two reasons, so its page is half as long as a page of active stops.
const MAX_PAGE_SIZE: usize = 50;

/// How many stops one page searches for a reader of subtrees. As in a list of approvals, the next
/// page can then start at a hidden stop, and reveal its time and its random id.
const MAX_SCANNED_STOPS: usize = 1_000;

pub(super) struct PastStops {
    /// The last resumed first.
    pub(super) stops: Vec<proto::Stop>,
    /// The list continues below this position. `None` on the last page.
    pub(super) rest: Option<Position>,
    pub(super) deleted_until: Option<Timestamp>,
}

impl ApprovalService {
    /// A resumed stop never changes its workspace, so these reads need no snapshot.
    pub(super) async fn past_stops(
        &self,
        caller: &Caller,
        scope: &Scope,
        namespace: &Namespace,
        before: Option<Position>,
        size: usize,
    ) -> Result<PastStops, Error> {
        let size = size.min(MAX_PAGE_SIZE);
        let limit = if *scope == Scope::All { size + 1 } else { MAX_SCANNED_STOPS };
        let store = self.store.of(caller);
        let (mut found, deleted_until) = store.resumed_stops(namespace, before, limit).await?;
        let scanned_to = found.get(limit - 1).map(position);

        let paths = paths(&store, namespace, scope, &found).await?;
        let visibility = StopVisibility::new(Some(scope), &paths);
        found.retain(|stop| visibility.overlaps_workspace(&stop.workspace_id));
        let has_more = found.len() > size;
        found.truncate(size);
        let rest = if has_more { found.last().map(position) } else { scanned_to };

        let ids: Vec<Uuid> = found.iter().map(|stop| stop.id).collect();
        let stops = store.stops_by_id(namespace, &ids).await?;
        let events = store.resume_events(namespace, &stops).await?;
        caller.check_again()?;

        let mut views = HashMap::new();
        for stop in &stops {
            // Retention may have deleted the event since the scan.
            if let Some(event) = events.get(&stop.id) {
                views.insert(stop.id, visibility.view_with_end(stop, Some(event)));
            }
        }
        let stops = ids.iter().filter_map(|id| views.remove(id).flatten()).collect();
        Ok(PastStops { stops, rest, deleted_until })
    }
}

fn position(stop: &ResumedStop) -> Position {
    (stop.resume_time, stop.id)
}

/// The paths of the scope's roots and of the stopped workspaces. Empty if the tree doesn't matter.
async fn paths(
    store: &Store,
    namespace: &Namespace,
    scope: &Scope,
    stops: &[ResumedStop],
) -> Result<Paths, Error> {
    let mut ids: BTreeSet<&WorkspaceId> =
        stops.iter().map(|stop| &stop.workspace_id).filter(|id| !is_everywhere(id)).collect();
    let Some(roots) = scope.roots().filter(|_| !ids.is_empty()) else { return Ok(Paths::new()) };

    ids.extend(roots);
    let ids: Vec<WorkspaceId> = ids.into_iter().cloned().collect();
    Ok(store.paths(namespace, &ids).await?)
}
