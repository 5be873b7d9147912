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
    workspace::MAX_DEPTH,
};
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::large_subtree::{self, Summary};
use crate::{
    StoreError,
    client::rows::{Columns, sql_limit},
    log::append::LockedLog,
    stops,
    workspaces::{self, Tombstones, texts},
};

/// Changes share a transaction only if their subtrees have fewer workspaces and open approvals than
/// this, because a stop has to wait for it. A single change has no limit, but beyond these it
/// reads only a part of its subtree in advance.
const MAX_SHARED_WORKSPACES: usize = 1_000;
const MAX_SHARED_APPROVALS: usize = 32;

/// Includes tombstones.
const NODES: &str = "\
SELECT /* add_nodes() */ w.id, w.parent_id, w.display_name, w.tags, w.is_deleted, w.replay_cutoff,
    w.max_height
FROM unnest($2::text[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT w.id, w.parent_id, w.display_name, w.tags, w.is_deleted, w.replay_cutoff, w.max_height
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

/// For each workspace, the most levels that its subtree has ever had.
type MaxHeights = BTreeMap<WorkspaceId, usize>;

pub(super) struct TreeReads {
    /// How many of the changes this covers, from the first.
    pub(super) change_count: usize,
    /// The part that [`Tree::plan`] needs. It stays sufficient from one change to the next, because
    /// a subtree gains only workspaces that were read for an earlier change.
    pub(super) tree: Tree,
    /// The stops that [`Tree::plan`] needs.
    pub(super) stops: Vec<Arc<Stop>>,
    /// The open approvals of the subtrees. Those of a large subtree are all listed under its root.
    pub(super) open: BTreeMap<WorkspaceId, Vec<Uuid>>,
    /// Whether it covers a single change, and `tree` may lack some of its descendants.
    pub(super) is_subtree_large: bool,
}

/// Reads for as many of the changes as may share a transaction, and at least for the first.
pub(super) async fn read(
    log: &LockedLog<'_>,
    changes: &[&Change],
) -> Result<TreeReads, StoreError> {
    let mut tree = Tree::default();
    let on_paths = with_ancestors(log, named_workspaces(changes)).await?;
    let since = log.now.checked_sub(REPLAY_WINDOW).map_err(StoreError::corrupt)?;
    let (stops, heights) = tokio::try_join!(
        biased;
        stops::for_tree_changes(&log.tx, log.namespace, &on_paths, since),
        add_nodes(log, &on_paths, &mut tree),
    )?;
    let stops = stops.into_iter().map(Arc::new).collect();

    let mut change_count = changes.len();
    loop {
        let covered = &changes[..change_count];
        let tombstones = tombstones_for(covered, &tree, &heights);
        if let Some(open) = add_small_subtrees(log, covered, tombstones, &mut tree).await? {
            return Ok(TreeReads { change_count, tree, stops, open, is_subtree_large: false });
        }
        if let [change] = covered {
            let open = add_large_subtree(log, &change.id, tombstones, &mut tree).await?;
            let open = [(change.id.clone(), open)].into();
            return Ok(TreeReads { change_count, tree, stops, open, is_subtree_large: true });
        }
        change_count = change_count.div_ceil(4);
    }
}

/// Tombstones matter only to the limit on depth, so they are read only if the changes could reach
/// it. After the changes, any path consists of a part of a named workspace's old subtree, and then
/// of named workspaces and their old ancestors.
fn tombstones_for(changes: &[&Change], tree: &Tree, heights: &MaxHeights) -> Tombstones {
    let named = named_workspaces(changes);
    let on_paths: BTreeSet<WorkspaceId> = named.iter().flat_map(|id| tree.path(id)).collect();
    let height = named.iter().filter_map(|id| heights.get(id)).max().unwrap_or(&1);
    if height + on_paths.len() > MAX_DEPTH { Tombstones::Included } else { Tombstones::Omitted }
}

/// Adds the complete subtrees of some changes, and returns their open approvals. Returns `None`,
/// and adds nothing, if they are too large to share a transaction.
async fn add_small_subtrees(
    log: &LockedLog<'_>,
    changes: &[&Change],
    tombstones: Tombstones,
    tree: &mut Tree,
) -> Result<Option<BTreeMap<WorkspaceId, Vec<Uuid>>>, StoreError> {
    let (registered, new) = subtree_roots(tree, changes);
    let mut subtrees = Vec::new();
    if !registered.is_empty() {
        subtrees = workspaces::subtrees(
            &log.tx,
            log.namespace,
            &registered,
            tombstones,
            MAX_SHARED_WORKSPACES,
        )
        .await?;
    }
    if subtrees.len() >= MAX_SHARED_WORKSPACES {
        return Ok(None);
    }

    let affected = [&subtrees[..], &new[..]].concat();
    let open = open_approvals(log, &affected, MAX_SHARED_APPROVALS).await?;
    if open.values().map(Vec::len).sum::<usize>() >= MAX_SHARED_APPROVALS {
        return Ok(None);
    }

    subtrees.retain(|id| !tree.0.contains_key(id));
    add_nodes(log, &subtrees, tree).await?;
    Ok(Some(open))
}

/// Adds only the part of a subtree that [`Tree::plan`] needs, and returns all its open approvals.
///
/// Each node is added with its ancestors. So no missing node is above an added one, and changing
/// the missing nodes first keeps children before their parents.
async fn add_large_subtree(
    log: &LockedLog<'_>,
    root: &WorkspaceId,
    tombstones: Tombstones,
    tree: &mut Tree,
) -> Result<Vec<Uuid>, StoreError> {
    loop {
        let Summary { deepest, live_child, open_approvals } =
            large_subtree::summarize(log, root, tombstones).await?;
        let needed = live_child.into_iter().chain([deepest.clone()]).collect();
        add_nodes(log, &with_ancestors(log, needed).await?, tree).await?;

        // Retention removes tombstones without the log's lock. If it has just removed the deepest
        // one, the tree does not show the subtree's height.
        if deepest == *root || tree.0.contains_key(&deepest) {
            return Ok(open_approvals);
        }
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

pub(super) async fn add_nodes(
    log: &LockedLog<'_>,
    ids: &[WorkspaceId],
    tree: &mut Tree,
) -> Result<MaxHeights, StoreError> {
    let mut heights = MaxHeights::new();
    if ids.is_empty() {
        return Ok(heights);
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
        let height: i16 = columns.get("max_height")?;
        heights.insert(id.clone(), height.try_into().map_err(StoreError::corrupt)?);
        tree.0.insert(id, node);
    }
    Ok(heights)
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
