//! Reads the inputs of some tree changes, with the same few statements for all of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use approval_api::names::WorkspaceId;
use approval_core::approval::{
    gate::REPLAY_WINDOW,
    stop::Stop,
    tree::{Change, ChangeKind, Node, Tree},
};
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::{
    StoreError,
    client::rows::{Columns, sql_limit},
    log::append::LockedLog,
    stops,
    workspaces::{self, texts},
};

/// Changes share a transaction only if their subtrees have fewer workspaces and open approvals than
/// this, because a stop has to wait for it. A single change has no limit.
const MAX_SHARED_WORKSPACES: usize = 1_000;
const MAX_SHARED_APPROVALS: usize = 32;

/// Includes tombstones.
const NODES: &str = "\
SELECT /* add_nodes() */ w.id, w.parent_id, w.display_name, w.tags, w.is_deleted, w.replay_cutoff
FROM unnest($2::text[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT w.id, w.parent_id, w.display_name, w.tags, w.is_deleted, w.replay_cutoff
    FROM approval_authority.workspaces AS w
    WHERE w.namespace = $1 AND w.id = q.id OFFSET 0
) AS w";

const OPEN_APPROVALS: &str = "\
SELECT /* open_approvals_in() */ q.id AS workspace_id, o.approval_id
FROM unnest($2::text[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = $1 AND o.workspace_id = q.id OFFSET 0
) AS o
LIMIT $3";

pub(super) struct TreeReads {
    /// How many of the changes this covers, from the first.
    pub(super) change_count: usize,
    /// The part that [`Tree::plan`] needs. It stays sufficient from one change to the next, because
    /// a subtree gains only workspaces that were read for an earlier change.
    pub(super) tree: Tree,
    /// The stops that [`Tree::plan`] needs.
    pub(super) stops: Vec<Arc<Stop>>,
    /// The open approvals of the subtrees.
    pub(super) open: BTreeMap<WorkspaceId, Vec<Uuid>>,
}

/// Reads for as many of the changes as may share a transaction, and at least for the first.
pub(super) async fn read(
    log: &LockedLog<'_>,
    changes: &[&Change],
) -> Result<TreeReads, StoreError> {
    let mut tree = Tree::default();
    let on_paths = with_ancestors(log, named_workspaces(changes)).await?;
    let since = log.now.checked_sub(REPLAY_WINDOW).map_err(StoreError::corrupt)?;
    let (stops, ()) = tokio::try_join!(
        biased;
        stops::for_tree_changes(&log.tx, log.namespace, &on_paths, since),
        add_nodes(log, &on_paths, &mut tree),
    )?;
    let stops = stops.into_iter().map(Arc::new).collect();

    let mut change_count = changes.len();
    loop {
        let is_shared = change_count > 1;
        let max_workspaces = if is_shared { MAX_SHARED_WORKSPACES } else { usize::MAX };
        let max_approvals = if is_shared { MAX_SHARED_APPROVALS } else { usize::MAX };
        let (registered, new) = subtree_roots(&tree, &changes[..change_count]);
        let mut subtrees = Vec::new();
        if !registered.is_empty() {
            subtrees =
                workspaces::subtrees(&log.tx, log.namespace, &registered, max_workspaces).await?;
        }
        let affected = [&subtrees[..], &new[..]].concat();
        let open = open_approvals(log, &affected, max_approvals).await?;
        let open_count: usize = open.values().map(Vec::len).sum();
        if subtrees.len() < max_workspaces && open_count < max_approvals {
            subtrees.retain(|id| !tree.0.contains_key(id));
            add_nodes(log, &subtrees, &mut tree).await?;
            return Ok(TreeReads { change_count, tree, stops, open });
        }
        change_count = change_count.div_ceil(4);
    }
}

/// The workspaces whose subtrees the changes need: the registered ones, and the others.
fn subtree_roots(tree: &Tree, changes: &[&Change]) -> (Vec<WorkspaceId>, Vec<WorkspaceId>) {
    let changes = changes.iter().filter(|change| tree.needs_subtree(change));
    let roots: BTreeSet<WorkspaceId> = changes.map(|change| change.id.clone()).collect();
    roots.into_iter().partition(|id| tree.0.contains_key(id))
}

/// The changed workspaces and their new parents.
fn named_workspaces(changes: &[&Change]) -> BTreeSet<WorkspaceId> {
    let mut named = BTreeSet::new();
    for change in changes {
        named.insert(change.id.clone());
        if let ChangeKind::Put { parent_id: Some(parent), .. } = &change.kind {
            named.insert(parent.clone());
        }
    }
    named
}

/// Keeps the unregistered workspaces too, because they can have stops.
async fn with_ancestors(
    log: &LockedLog<'_>,
    mut ids: BTreeSet<WorkspaceId>,
) -> Result<Vec<WorkspaceId>, StoreError> {
    let keys: Vec<_> = ids.iter().map(|id| (log.namespace, id)).collect();
    let placements = workspaces::placements(&log.tx, &keys).await?;
    ids.extend(placements.into_iter().flat_map(|placement| placement.path));
    Ok(ids.into_iter().collect())
}

async fn add_nodes(
    log: &LockedLog<'_>,
    ids: &[WorkspaceId],
    tree: &mut Tree,
) -> Result<(), StoreError> {
    if ids.is_empty() {
        return Ok(());
    }
    for row in &log.tx.rows(NODES, &[&log.namespace.as_str(), &texts(ids)]).await? {
        let columns = Columns::of(row);
        let id = columns.parse("id", WorkspaceId::parse)?;
        let node = Node {
            parent_id: columns.parse_optional("parent_id", WorkspaceId::parse)?,
            display_name: columns.get("display_name")?,
            tags: columns.optional_json("tags")?.unwrap_or_default(),
            is_deleted: columns.get("is_deleted")?,
            replay_cutoff: columns.get("replay_cutoff")?,
        };
        tree.0.insert(id, node);
    }
    Ok(())
}

async fn open_approvals(
    log: &LockedLog<'_>,
    workspaces: &[WorkspaceId],
    limit: usize,
) -> Result<BTreeMap<WorkspaceId, Vec<Uuid>>, StoreError> {
    let mut open: BTreeMap<WorkspaceId, Vec<Uuid>> = BTreeMap::new();
    if workspaces.is_empty() {
        return Ok(open);
    }
    let parameters: [&(dyn ToSql + Sync); 3] =
        [&log.namespace.as_str(), &texts(workspaces), &sql_limit(limit)];
    for row in &log.tx.rows(OPEN_APPROVALS, &parameters).await? {
        let columns = Columns::of(row);
        let workspace = columns.parse("workspace_id", WorkspaceId::parse)?;
        open.entry(workspace).or_default().push(columns.get("approval_id")?);
    }
    Ok(open)
}
