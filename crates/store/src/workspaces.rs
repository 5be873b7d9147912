//! Reads the trees of workspaces. Only the lists omit deleted ones.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::approval::{
    ApprovalKey,
    stop::is_everywhere,
    workspace::{MAX_DEPTH, Placement, Tags},
};
use tokio_postgres::{Row, types::ToSql};

use super::{
    Lease, Store, StoreError,
    client::rows::{Columns, column, namespaces_and_ids, ordinal_to_index, sql_limit},
};

/// A node of the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workspace {
    pub namespace: Namespace,
    pub id: WorkspaceId,
    /// The workspace's parent. `None` for a root.
    pub parent_id: Option<WorkspaceId>,
    /// A name for people, of at most 200 characters.
    pub display_name: String,
    /// The workspace's own tags, without those of its ancestors.
    pub tags: Tags,
}

/// Workspaces, each with its ancestors: itself first, then its parent and so on.
pub type Paths = HashMap<WorkspaceId, Arc<[WorkspaceId]>>;

/// The result of [`Store::named_paths`].
#[derive(Default)]
pub struct NamedPaths {
    /// The [placement](Store::placement) of each workspace that was asked for.
    pub placements: HashMap<WorkspaceId, Placement>,
    /// The display names of registered workspaces. A name can be empty.
    pub names: HashMap<WorkspaceId, String>,
}

/// Whether a walk down the tree visits deleted workspaces.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tombstones {
    Included,
    Omitted,
}

/// Whether a workspace is one of `roots` or a descendant of one.
pub fn is_below(paths: &Paths, id: &WorkspaceId, roots: &[WorkspaceId]) -> bool {
    paths.get(id).is_some_and(|path| path.iter().any(|above| roots.contains(above)))
}

/// Each registered workspace with its ancestors, nearest first. It reads one level more than a tree
/// may have, so that a longer path or a cycle is noticed.
macro_rules! paths_from {
    ($label:literal, $id_type:literal, $workspace:literal $(, $extra_column:literal)?) => {
        concat!(
            "WITH ",
            $label,
            " RECURSIVE path (ordinal, namespace, id, parent_id, tags, length) AS (
    SELECT q.ordinal, q.namespace, NULL::text COLLATE \"C\", ",
            $workspace,
            " COLLATE \"C\", NULL::jsonb, 0
    FROM unnest($1::text[], $2::",
            $id_type,
            "[]) WITH ORDINALITY AS q (namespace, id, ordinal)
    UNION ALL
    SELECT p.ordinal, p.namespace, w.id, w.parent_id, w.tags, p.length + 1 FROM path AS p
    CROSS JOIN LATERAL (
        SELECT w.id, w.parent_id, w.tags FROM approval_authority.workspaces AS w
        WHERE w.namespace = p.namespace AND w.id = p.parent_id OFFSET 0
    ) AS w
    WHERE p.length <= $3::bigint
)
SELECT p.ordinal, p.id, p.tags",
            $(", ", $extra_column,)?
            " FROM path AS p WHERE p.length > 0 ORDER BY p.ordinal, p.length"
        )
    };
}

pub(crate) const PATHS: &str = paths_from!("/* paths() */", "text", "q.id");

pub(crate) const PATHS_OF_APPROVALS: &str = paths_from!(
    "/* placements_of_approvals() */",
    "uuid",
    "(
        SELECT a.workspace_id FROM approval_authority.approvals AS a
        WHERE a.namespace = q.namespace AND a.id = q.id
    )"
);

/// Like `PATHS`, with the display names of the first `$4` levels.
const NAMED_PATHS: &str = paths_from!(
    "/* named_paths() */",
    "text",
    "q.id",
    "CASE WHEN p.length <= $4::bigint THEN (
    SELECT w.display_name FROM approval_authority.workspaces AS w
    WHERE w.namespace = p.namespace AND w.id = p.id
) END AS display_name"
);

/// Walks down the tree by an index, no further than `LIMIT` asks. Unless `$4` is true, the index
/// range leaves out tombstones.
const SUBTREES: &str = "\
WITH /* subtrees() */ RECURSIVE below (id) AS (
    SELECT n.id COLLATE \"C\" FROM unnest($2::text[]) AS n (id)
    UNION
    SELECT w.id FROM below AS b
    CROSS JOIN LATERAL (
        SELECT w.id FROM approval_authority.workspaces AS w
        WHERE w.namespace = $1 AND w.parent_id = b.id AND w.is_deleted <= $4 OFFSET 0
    ) AS w
)
SELECT b.id FROM below AS b LIMIT $3";

const NAMES: &str = "\
SELECT /* registered_names() */ w.id, w.display_name FROM unnest($2::text[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT w.id, w.display_name FROM approval_authority.workspaces AS w
    WHERE w.namespace = $1 AND w.id = q.id OFFSET 0
) AS w";

const LIST: &str = "\
SELECT /* list_workspaces() */ w.namespace, w.id, w.parent_id, w.display_name, w.tags
FROM approval_authority.workspaces AS w
WHERE w.namespace = $1 AND w.id > $2 AND NOT w.is_deleted
ORDER BY w.namespace, w.id LIMIT $3";

const LIST_DELETED: &str = "\
SELECT /* list_deleted_workspaces() */ w.namespace, w.id, w.parent_id, w.display_name, w.tags
FROM approval_authority.workspaces AS w
WHERE w.namespace = $1 AND w.is_deleted
ORDER BY w.namespace DESC, w.revision DESC LIMIT $2";

const LIST_THESE: &str = "\
SELECT /* list_these_workspaces() */ w.namespace, w.id, w.parent_id, w.display_name, w.tags
FROM unnest($2::text[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT w.namespace, w.id, w.parent_id, w.display_name, w.tags, w.is_deleted
    FROM approval_authority.workspaces AS w
    WHERE w.namespace = $1 AND w.id = q.id OFFSET 0
) AS w
WHERE NOT w.is_deleted ORDER BY w.id";

impl Store {
    /// The display names of some workspaces, in the same order. A workspace without one gets its
    /// id.
    pub async fn display_names(
        &self,
        namespace: &Namespace,
        ids: &[WorkspaceId],
    ) -> Result<Vec<String>, StoreError> {
        let names = self.registered_names(namespace, ids).await?;
        Ok(column(ids, |id| match names.get(id) {
            Some(name) if !name.is_empty() => name.clone(),
            Some(_) | None => id.to_string(),
        }))
    }

    /// The display names of those workspaces that are in the tree. A name can be empty.
    pub async fn registered_names(
        &self,
        namespace: &Namespace,
        ids: &[WorkspaceId],
    ) -> Result<HashMap<WorkspaceId, String>, StoreError> {
        let lease = self.reading_connection().await?;
        let rows = lease.rows(NAMES, &[&namespace.as_str(), &texts(ids)]).await?;
        rows.iter()
            .map(Columns::of)
            .map(|columns| {
                Ok((columns.parse("id", WorkspaceId::parse)?, columns.get("display_name")?))
            })
            .collect()
    }

    /// The ids that are missing from the tree, apart from the wildcard. Empty if the namespace has
    /// no tree, because an unregistered id is then no sign of a mistake.
    pub async fn unregistered_ids(
        &self,
        namespace: &Namespace,
        ids: &[WorkspaceId],
    ) -> Result<HashSet<WorkspaceId>, StoreError> {
        let mut missing: HashSet<_> = ids.iter().filter(|id| !is_everywhere(id)).cloned().collect();
        if missing.is_empty() {
            return Ok(missing);
        }

        let registered = self.registered_names(namespace, ids).await?;
        missing.retain(|id| !registered.contains_key(id));
        if registered.is_empty() && !self.has_tree(namespace).await? {
            missing.clear();
        }
        Ok(missing)
    }

    /// Whether the namespace has any workspace that is registered and not deleted.
    pub async fn has_tree(&self, namespace: &Namespace) -> Result<bool, StoreError> {
        has_tree(&self.reading_connection().await?, namespace).await
    }

    /// Returns some workspaces with their ancestors, itself first. An unknown workspace has no
    /// ancestors.
    pub async fn paths(
        &self,
        namespace: &Namespace,
        workspaces: &[WorkspaceId],
    ) -> Result<Paths, StoreError> {
        let lease = self.reading_connection().await?;
        paths(&lease, namespace, workspaces).await
    }

    /// Whether each workspace is one of `roots` or a descendant of one.
    pub async fn are_all_below(
        &self,
        namespace: &Namespace,
        workspaces: &[WorkspaceId],
        roots: &[WorkspaceId],
    ) -> Result<bool, StoreError> {
        let paths = self.paths(namespace, workspaces).await?;
        Ok(paths.keys().all(|id| is_below(&paths, id, roots)))
    }

    /// The [placement](Self::placement) of each of some workspaces.
    pub async fn placements(
        &self,
        namespace: &Namespace,
        workspaces: &[WorkspaceId],
    ) -> Result<HashMap<WorkspaceId, Placement>, StoreError> {
        let lease = self.reading_connection().await?;
        let found = placements(&lease, &column(workspaces, |id| (namespace, id))).await?;
        Ok(workspaces.iter().cloned().zip(found).collect())
    }

    /// The placements of some workspaces, and the display names of the first `named_levels` levels
    /// of each path. With 2, those are the names of the workspaces and their parents.
    pub async fn named_paths(
        &self,
        namespace: &Namespace,
        workspaces: &[WorkspaceId],
        named_levels: usize,
    ) -> Result<NamedPaths, StoreError> {
        named_paths(&self.reading_connection().await?, namespace, workspaces, named_levels).await
    }
}

/// See [`Store::has_tree`].
pub(crate) async fn has_tree(on: &Lease, namespace: &Namespace) -> Result<bool, StoreError> {
    Ok(!list(on, namespace, "", 1).await?.is_empty())
}

/// See [`Store::named_paths`].
pub(crate) async fn named_paths(
    on: &Lease,
    namespace: &Namespace,
    workspaces: &[WorkspaceId],
    named_levels: usize,
) -> Result<NamedPaths, StoreError> {
    let mut paths = NamedPaths::default();
    if workspaces.is_empty() {
        return Ok(paths);
    }

    let namespaces = vec![namespace.as_str(); workspaces.len()];
    let parameters: [&(dyn ToSql + Sync); 4] =
        [&namespaces, &texts(workspaces), &sql_limit(MAX_DEPTH), &sql_limit(named_levels)];
    let rows = on.rows(NAMED_PATHS, &parameters).await?;

    for (id, placement) in workspaces.iter().zip(decode_placements(&rows, workspaces.len())?) {
        paths.placements.insert(id.clone(), placement?);
    }
    for columns in rows.iter().map(Columns::of) {
        if let Some(name) = columns.get("display_name")? {
            paths.names.insert(columns.parse("id", WorkspaceId::parse)?, name);
        }
    }
    Ok(paths)
}

/// The placement of each workspace, in the same order.
pub(crate) async fn placements(
    on: &Lease,
    workspaces: &[(&Namespace, &WorkspaceId)],
) -> Result<Vec<Placement>, StoreError> {
    each_placement(on, workspaces).await?.into_iter().collect()
}

/// Like [`placements`], but a corrupt tree fails only its own workspaces.
pub(crate) async fn each_placement(
    on: &Lease,
    workspaces: &[(&Namespace, &WorkspaceId)],
) -> Result<Vec<Result<Placement, StoreError>>, StoreError> {
    if workspaces.is_empty() {
        return Ok(Vec::new());
    }
    let (namespaces, ids) = key_columns(workspaces);
    let rows = on.rows(PATHS, &[&namespaces, &ids, &sql_limit(MAX_DEPTH)]).await?;
    decode_placements(&rows, workspaces.len())
}

/// The placement of each approval's workspace. It can be sent together with the read of the
/// approvals.
pub(crate) async fn placements_of_approvals(
    on: &Lease,
    keys: &[ApprovalKey],
) -> Result<Vec<(ApprovalKey, Placement)>, StoreError> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let (namespaces, ids) = namespaces_and_ids(keys);
    let rows = on.rows(PATHS_OF_APPROVALS, &[&namespaces, &ids, &sql_limit(MAX_DEPTH)]).await?;
    let placements = keys.iter().zip(decode_placements(&rows, keys.len())?);
    placements.map(|(key, placement)| Ok((key.clone(), placement?))).collect()
}

fn key_columns<'a>(
    workspaces: &[(&'a Namespace, &'a WorkspaceId)],
) -> (Vec<&'a str>, Vec<&'a str>) {
    workspaces.iter().map(|(namespace, id)| (namespace.as_str(), id.as_str())).unzip()
}

fn decode_placements(
    rows: &[Row],
    count: usize,
) -> Result<Vec<Result<Placement, StoreError>>, StoreError> {
    let mut levels = vec![Vec::new(); count];
    for row in rows {
        levels[ordinal_to_index(Columns::of(row).get("ordinal")?, count)?].push(row);
    }
    Ok(column(&levels, |levels| decode_placement(levels)))
}

/// A path of more than [`MAX_DEPTH`] levels is an error, because a part of it could miss a stop.
fn decode_placement(levels: &[&Row]) -> Result<Placement, StoreError> {
    if levels.len() > MAX_DEPTH {
        return Err(StoreError::corrupt("a tree of workspaces with too many levels"));
    }
    let mut placement = Placement::default();
    for columns in levels.iter().map(|row| Columns::of(row)) {
        placement.path.push(columns.parse("id", WorkspaceId::parse)?);
        placement.tags.extend(columns.optional_json::<Tags>("tags")?.unwrap_or_default());
    }
    Ok(placement)
}

/// The path of each workspace, in the same order. A workspace that is not in the tree is a root.
pub(crate) async fn paths_in_order(
    on: &Lease,
    workspaces: &[(&Namespace, &WorkspaceId)],
) -> Result<Vec<Vec<WorkspaceId>>, StoreError> {
    into_paths(each_placement(on, workspaces).await?, workspaces)
}

/// Like [`paths_in_order`], and [confirms](Lease::confirm) all reads in the same round trip.
pub(crate) async fn confirmed_paths(
    lease: Lease,
    workspaces: &[(&Namespace, &WorkspaceId)],
) -> Result<Vec<Vec<WorkspaceId>>, StoreError> {
    into_paths(confirmed_placements(lease, workspaces).await?, workspaces)
}

/// Like [`each_placement`], and [confirms](Lease::confirm) all reads in the same round trip.
pub(crate) async fn confirmed_placements(
    lease: Lease,
    workspaces: &[(&Namespace, &WorkspaceId)],
) -> Result<Vec<Result<Placement, StoreError>>, StoreError> {
    if workspaces.is_empty() {
        return lease.confirm().await.map(|()| Vec::new());
    }
    let (namespaces, ids) = key_columns(workspaces);
    let rows = lease.confirmed_rows(PATHS, &[&namespaces, &ids, &sql_limit(MAX_DEPTH)]).await?;
    decode_placements(&rows, workspaces.len())
}

fn into_paths(
    placements: Vec<Result<Placement, StoreError>>,
    workspaces: &[(&Namespace, &WorkspaceId)],
) -> Result<Vec<Vec<WorkspaceId>>, StoreError> {
    let placed = placements.into_iter().zip(workspaces);
    placed.map(|(placement, (_, id))| Ok(into_path(placement?, id))).collect()
}

/// A workspace that is not in the tree is a root.
pub(crate) fn into_path(placement: Placement, workspace: &WorkspaceId) -> Vec<WorkspaceId> {
    if placement.path.is_empty() { vec![workspace.clone()] } else { placement.path }
}

pub(super) async fn paths(
    on: &Lease,
    namespace: &Namespace,
    workspaces: &[WorkspaceId],
) -> Result<Paths, StoreError> {
    let paths = paths_in_order(on, &column(workspaces, |id| (namespace, id))).await?;
    Ok(workspaces.iter().cloned().zip(paths.into_iter().map(Arc::from)).collect())
}

/// Some workspaces and their descendants, up to `limit`.
pub(super) async fn subtrees(
    on: &Lease,
    namespace: &Namespace,
    roots: &[WorkspaceId],
    tombstones: Tombstones,
    limit: usize,
) -> Result<Vec<WorkspaceId>, StoreError> {
    let with_tombstones = tombstones == Tombstones::Included;
    let parameters: [&(dyn ToSql + Sync); 4] =
        [&namespace.as_str(), &texts(roots), &sql_limit(limit), &with_tombstones];
    let rows = on.rows(SUBTREES, &parameters).await?;
    rows.iter().map(|row| Columns::of(row).parse("id", WorkspaceId::parse)).collect()
}

/// At most `limit` live workspaces after an id, in order of id.
pub(super) async fn list(
    on: &Lease,
    namespace: &Namespace,
    after: &str,
    limit: usize,
) -> Result<Vec<Workspace>, StoreError> {
    let rows = on.rows(LIST, &[&namespace.as_str(), &after, &sql_limit(limit)]).await?;
    rows.iter().map(listed_workspace).collect()
}

/// At most `limit` tombstones, the most recently deleted first.
pub(super) async fn list_deleted(
    on: &Lease,
    namespace: &Namespace,
    limit: usize,
) -> Result<Vec<Workspace>, StoreError> {
    let rows = on.rows(LIST_DELETED, &[&namespace.as_str(), &sql_limit(limit)]).await?;
    rows.iter().map(listed_workspace).collect()
}

/// The live workspaces among `ids`, in order of id.
pub(super) async fn list_these(
    on: &Lease,
    namespace: &Namespace,
    ids: &[WorkspaceId],
) -> Result<Vec<Workspace>, StoreError> {
    let rows = on.rows(LIST_THESE, &[&namespace.as_str(), &texts(ids)]).await?;
    rows.iter().map(listed_workspace).collect()
}

fn listed_workspace(row: &Row) -> Result<Workspace, StoreError> {
    let columns = Columns::of(row);
    Ok(Workspace {
        namespace: columns.parse("namespace", Namespace::parse)?,
        id: columns.parse("id", WorkspaceId::parse)?,
        parent_id: columns.parse_optional("parent_id", WorkspaceId::parse)?,
        display_name: columns.get("display_name")?,
        tags: columns.optional_json("tags")?.unwrap_or_default(),
    })
}

pub(crate) fn texts(ids: &[WorkspaceId]) -> Vec<&str> {
    ids.iter().map(WorkspaceId::as_str).collect()
}
