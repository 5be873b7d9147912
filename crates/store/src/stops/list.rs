//! Lists a namespace's stops.

use std::{borrow::Borrow, collections::BTreeSet};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::approval::stop::Stop;
use jiff::Timestamp;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::read_stops;
use crate::{
    Lease, Store, StoreError,
    client::rows::sql_limit,
    workspaces::{self, Paths},
};

const ACTIVE: &str = concat!(
    "\
SELECT /* active_stops_in() */ ",
    stop_without_reason!(),
    " FROM approval_authority.stops AS s
WHERE s.namespace = $1 AND s.resume_time IS NULL ORDER BY s.stop_time"
);

const BY_ID: &str = concat!(
    "\
SELECT /* stops_by_id() */ ",
    stop!(),
    " FROM unnest($2::uuid[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT ",
    stop_row!(),
    "
    FROM approval_authority.stops AS s WHERE s.namespace = $1 AND s.id = q.id OFFSET 0
) AS s
ORDER BY s.stop_time, s.id"
);

/// The active stops after a position. They have their reasons only with `$5`.
const PAGE: &str = concat!(
    "\
SELECT /* page_of_stops() */ ",
    stop!("CASE WHEN $5::boolean THEN s.reason ELSE '' END"),
    " FROM approval_authority.stops AS s
WHERE s.namespace = $1 AND s.resume_time IS NULL
    AND (s.stop_time, s.id) > (coalesce($2::timestamptz, '-infinity'), $3::uuid)
ORDER BY s.stop_time, s.id LIMIT $4"
);

/// Whether a page of stops has their reasons, which can be most of its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reasons {
    Complete,
    Omitted,
}

/// A search among the active stops of a namespace, in order of time and id.
#[derive(Clone, Copy, Debug)]
pub struct StopSearch<'a> {
    pub namespace: &'a Namespace,
    /// The roots of the reader's subtrees. Empty if the tree doesn't affect what the reader sees.
    pub roots: &'a [WorkspaceId],
    /// The time and id of the stop after which the search starts.
    pub after: Option<(Timestamp, Uuid)>,
    /// The search ends when it has found this many.
    pub limit: usize,
    /// How many stops one statement reads.
    pub page_size: usize,
    pub reasons: Reasons,
}

impl Store {
    /// The stops of a namespace that have not been resumed, oldest first. Only the schema owner's
    /// stops have their reasons.
    pub async fn active_stops_in(&self, namespace: &Namespace) -> Result<Vec<Stop>, StoreError> {
        read_stops(&self.reading_connection().await?, ACTIVE, &[&namespace.as_str()]).await
    }

    /// The stops with these ids, oldest first, even if they have been resumed.
    pub async fn stops_by_id(
        &self,
        namespace: &Namespace,
        ids: &[Uuid],
    ) -> Result<Vec<Stop>, StoreError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        read_stops(&self.reading_connection().await?, BY_ID, &[&namespace.as_str(), &ids]).await
    }

    /// Reads pages of stops, and lets `retain` remove the unwanted ones. `retain` gets the
    /// [paths](Self::paths_for_stops) for its page. Returns the remaining stops and the paths for
    /// them.
    ///
    /// With roots, all stops and paths come from one snapshot. A workspace that leaves a stop gets
    /// its own, so separate reads could show neither.
    pub async fn find_stops(
        &self,
        search: StopSearch<'_>,
        retain: impl Fn(&mut Vec<Stop>, &Paths),
    ) -> Result<(Vec<Stop>, Paths), StoreError> {
        if search.roots.is_empty() {
            let lease = self.reading_connection().await?;
            return search.run(&lease, retain).await;
        }

        let tx = self.new_snapshot().await?;
        let found = tx.begin_snapshot_with(search.run(&tx, retain)).await?;
        tx.rollback().await?;
        Ok(found)
    }

    /// The paths that show which of some stops overlap the subtrees of `roots`: those of the roots
    /// and of the stopped workspaces. Empty if the answer doesn't depend on the tree.
    pub async fn paths_for_stops<S: Borrow<Stop>>(
        &self,
        namespace: &Namespace,
        stops: &[S],
        roots: &[WorkspaceId],
    ) -> Result<Paths, StoreError> {
        let ids = workspaces_to_locate(stops, roots);
        if ids.is_empty() {
            return Ok(Paths::new());
        }
        self.paths(namespace, &ids).await
    }
}

impl StopSearch<'_> {
    async fn run(
        self,
        on: &Lease,
        retain: impl Fn(&mut Vec<Stop>, &Paths),
    ) -> Result<(Vec<Stop>, Paths), StoreError> {
        let mut found = Vec::new();
        let mut found_paths = Paths::new();
        let mut after = self.after;
        loop {
            let mut page = self.page(on, after).await?;
            let is_last_page = page.len() < self.page_size;
            after = page.last().map(|stop| (stop.stop_time, stop.id));

            let ids = workspaces_to_locate(&page, self.roots);
            let paths = workspaces::paths(on, self.namespace, &ids).await?;
            retain(&mut page, &paths);
            if !page.is_empty() {
                found.extend(page);
                found_paths.extend(paths);
            }

            if is_last_page || found.len() >= self.limit {
                found.truncate(self.limit);
                return Ok((found, found_paths));
            }
        }
    }

    async fn page(
        self,
        on: &Lease,
        after: Option<(Timestamp, Uuid)>,
    ) -> Result<Vec<Stop>, StoreError> {
        let (time, id) = after.unzip();
        let parameters: [&(dyn ToSql + Sync); 5] = [
            &self.namespace.as_str(),
            &time,
            &id.unwrap_or_default(),
            &sql_limit(self.page_size),
            &(self.reasons == Reasons::Complete),
        ];
        read_stops(on, PAGE, &parameters).await
    }
}

/// The workspaces of [`Store::paths_for_stops`].
fn workspaces_to_locate<S: Borrow<Stop>>(stops: &[S], roots: &[WorkspaceId]) -> Vec<WorkspaceId> {
    let mut ids = BTreeSet::new();
    for stop in stops {
        let stop: &Stop = stop.borrow();
        if !stop.is_everywhere() {
            ids.insert(&stop.workspace_id);
        }
    }
    if ids.is_empty() || roots.is_empty() {
        return Vec::new();
    }

    ids.extend(roots);
    ids.into_iter().cloned().collect()
}
