//! Reads for callers who see only some subtrees.
//!
//! Walking down is cheap for a small team, and walking up from the rows at hand is cheap for a
//! large one. The size of a subtree is not stored, so a read walks down only about as far as
//! walking up would cost.

use std::{
    collections::{HashMap, HashSet},
    iter::successors,
};

use approval_api::names::{Namespace, WorkspaceId};
use tokio_postgres::types::ToSql;

use crate::{
    Lease, Store, StoreError,
    client::rows::{Columns, sql_limit},
    workspaces::{self, Tombstones, Workspace, is_below, subtrees, texts},
};

/// The maximum number of workspaces that a list reads at once.
const MAX_WINDOW_SIZE: usize = 1_000;

/// The parents of some workspaces, and of all their ancestors. Unlike `paths()`, it looks up a
/// parent once for all its children.
const ANCESTORS: &str = "\
WITH /* ancestors() */ RECURSIVE above (id, parent_id) AS (
    SELECT NULL::text COLLATE \"C\", q.id COLLATE \"C\" FROM unnest($2::text[]) AS q (id)
    UNION
    SELECT w.id, w.parent_id FROM (SELECT DISTINCT a.parent_id FROM above AS a) AS a
    CROSS JOIN LATERAL (
        SELECT w.id, w.parent_id FROM approval_authority.workspaces AS w
        WHERE w.namespace = $1 AND w.id = a.parent_id OFFSET 0
    ) AS w
)
SELECT a.id, a.parent_id FROM above AS a WHERE a.id IS NOT NULL AND a.parent_id IS NOT NULL";

/// Some workspaces and their descendants, without tombstones. All descendants of a tombstone are
/// tombstones, so the walk can skip it.
const LIVE_SUBTREES: &str = "\
WITH /* live_ids() */ RECURSIVE below (id) AS (
    SELECT w.id FROM unnest($2::text[]) AS q (id)
    CROSS JOIN LATERAL (
        SELECT w.id FROM approval_authority.workspaces AS w
        WHERE w.namespace = $1 AND w.id = q.id AND NOT w.is_deleted OFFSET 0
    ) AS w
    UNION
    SELECT w.id FROM below AS b
    CROSS JOIN LATERAL (
        SELECT w.id FROM approval_authority.workspaces AS w
        WHERE w.namespace = $1 AND w.parent_id = b.id AND NOT w.is_deleted OFFSET 0
    ) AS w
)
SELECT b.id FROM below AS b LIMIT $3";

impl Store {
    /// Returns the workspaces after an id, in order of id. With `roots`, only these and the
    /// workspaces below them.
    pub async fn workspaces(
        &self,
        namespace: &Namespace,
        after: &str,
        roots: Option<&[WorkspaceId]>,
        limit: usize,
    ) -> Result<Vec<Workspace>, StoreError> {
        let Some(roots) = roots else {
            let lease = self.reading_connection().await?;
            return workspaces::list(&lease, namespace, after, limit).await;
        };
        let tx = self.new_snapshot().await?;
        let subtrees = Subtrees { on: &tx, namespace, roots };
        let page = tx.begin_snapshot_with(subtrees.list(after, limit)).await?;
        tx.rollback().await?;
        Ok(page)
    }

    /// The live workspaces among some distinct ids, in order of id. With `roots`, only those in
    /// these subtrees.
    pub async fn workspaces_by_id(
        &self,
        namespace: &Namespace,
        ids: &[WorkspaceId],
        roots: Option<&[WorkspaceId]>,
    ) -> Result<Vec<Workspace>, StoreError> {
        let Some(roots) = roots else {
            let lease = self.reading_connection().await?;
            return workspaces::list_these(&lease, namespace, ids).await;
        };

        let tx = self.new_snapshot().await?;
        let reads = async {
            tokio::try_join!(
                biased;
                workspaces::list_these(&tx, namespace, ids),
                workspaces::paths(&tx, namespace, ids),
            )
        };
        let (mut found, paths) = tx.begin_snapshot_with(reads).await?;
        tx.rollback().await?;

        found.retain(|workspace| is_below(&paths, &workspace.id, roots));
        Ok(found)
    }

    /// The `limit` workspaces that were deleted last. With `roots`, only those of them that are in
    /// these subtrees.
    pub async fn deleted_workspaces(
        &self,
        namespace: &Namespace,
        roots: Option<&[WorkspaceId]>,
        limit: usize,
    ) -> Result<Vec<Workspace>, StoreError> {
        let lease = self.reading_connection().await?;
        let deleted = workspaces::list_deleted(&lease, namespace, limit).await?;
        match roots {
            Some(roots) => Subtrees { on: &lease, namespace, roots }.filter_rows(deleted).await,
            None => Ok(deleted),
        }
    }
}

/// Some workspaces and their descendants.
pub(crate) struct Subtrees<'a> {
    pub(crate) on: &'a Lease,
    pub(crate) namespace: &'a Namespace,
    pub(crate) roots: &'a [WorkspaceId],
}

impl Subtrees<'_> {
    /// All of them, including tombstones. `None` if there are more than `limit`.
    pub(crate) async fn ids(&self, limit: usize) -> Result<Option<Vec<WorkspaceId>>, StoreError> {
        if self.roots.len() > limit {
            return Ok(None);
        }
        let ids =
            subtrees(self.on, self.namespace, self.roots, Tombstones::Included, limit + 1).await?;
        Ok((ids.len() <= limit).then_some(ids))
    }

    /// The workspaces among `ids` that are in the subtrees. The cost depends on `ids`, not on the
    /// subtrees.
    pub(crate) async fn filter(
        &self,
        mut ids: HashSet<WorkspaceId>,
    ) -> Result<HashSet<WorkspaceId>, StoreError> {
        if ids.is_empty() || self.roots.is_empty() {
            return Ok(HashSet::new());
        }
        if let Some(all) = self.ids(ids.len()).await? {
            return Ok(all.into_iter().filter(|id| ids.contains(id)).collect());
        }
        let names: Vec<&str> = ids.iter().map(WorkspaceId::as_str).collect();
        let mut parents: HashMap<WorkspaceId, WorkspaceId> = HashMap::new();
        for row in &self.on.rows(ANCESTORS, &[&self.namespace.as_str(), &names]).await? {
            let columns = Columns::of(row);
            let parent = columns.parse("parent_id", WorkspaceId::parse)?;
            parents.insert(columns.parse("id", WorkspaceId::parse)?, parent);
        }
        let roots: HashSet<&WorkspaceId> = self.roots.iter().collect();
        ids.retain(|id| {
            // The limit ends a cycle in a corrupt tree.
            let mut path = successors(Some(id), |id| parents.get(*id)).take(parents.len() + 1);
            path.any(|id| roots.contains(id))
        });
        Ok(ids)
    }

    /// At most `limit` live workspaces after an id, in order of id. It alternates between walking
    /// down and scanning the namespace, further each time, until either has the answer.
    async fn list(&self, after: &str, limit: usize) -> Result<Vec<Workspace>, StoreError> {
        let mut found = Vec::new();
        let mut scanned_to = after.to_owned();
        let mut max_rows = limit.max(1);
        loop {
            if let Some(mut ids) = self.live_ids(max_rows).await? {
                ids.retain(|id| id.as_str() > after);
                ids.sort_unstable();
                ids.truncate(limit);
                return workspaces::list_these(self.on, self.namespace, &ids).await;
            }
            let size = max_rows.min(MAX_WINDOW_SIZE);
            for _ in 0..max_rows / size {
                let window = workspaces::list(self.on, self.namespace, &scanned_to, size).await?;
                let next = window.get(size - 1).map(|last| last.id.to_string());
                found.extend(self.filter_rows(window).await?);
                found.truncate(limit);
                match next {
                    Some(next) if found.len() < limit => scanned_to = next,
                    Some(_) | None => return Ok(found),
                }
            }
            max_rows = max_rows.saturating_mul(4);
        }
    }

    /// Like [`Self::filter`]. Rows name their parents, which are usually far fewer.
    async fn filter_rows(&self, mut rows: Vec<Workspace>) -> Result<Vec<Workspace>, StoreError> {
        let parents = rows.iter().filter_map(|row| row.parent_id.clone()).collect();
        let parents = self.filter(parents).await?;
        rows.retain(|row| {
            row.parent_id.as_ref().is_some_and(|parent| parents.contains(parent))
                || self.roots.contains(&row.id)
        });
        Ok(rows)
    }

    /// Like [`Self::ids`], for the workspaces that are registered and not deleted.
    async fn live_ids(&self, limit: usize) -> Result<Option<Vec<WorkspaceId>>, StoreError> {
        let parameters: [&(dyn ToSql + Sync); 3] =
            [&self.namespace.as_str(), &texts(self.roots), &sql_limit(limit + 1)];
        let rows = self.on.rows(LIVE_SUBTREES, &parameters).await?;
        if rows.len() > limit {
            return Ok(None);
        }
        let ids = rows.iter().map(|row| Columns::of(row).parse("id", WorkspaceId::parse));
        Ok(Some(ids.collect::<Result<_, _>>()?))
    }
}
