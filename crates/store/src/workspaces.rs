//! The trees of workspaces.

use std::{collections::HashMap, sync::Arc};

use approval_api::names::{Namespace, Principal, WorkspaceId};
use approval_core::{
    approval::{Entry, workspace::WorkspaceEvent},
    error::Error,
};
use tokio_postgres::types::ToSql;

use super::{
    Lease, Store, StoreError,
    client::rows::{Columns, sql_limit},
    log::append::LockedLog,
    stops,
};

/// A node of the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workspace {
    pub namespace: Namespace,
    pub id: WorkspaceId,
    /// Its parent. `None` for a root.
    pub parent_id: Option<WorkspaceId>,
    /// At most 200 characters.
    pub display_name: String,
}

/// Workspaces, each with its ancestors: itself first, then its parent and so on.
pub type Paths = HashMap<WorkspaceId, Arc<[WorkspaceId]>>;

/// Whether a workspace is one of `roots` or a descendant of one.
pub fn is_below(paths: &Paths, id: &WorkspaceId, roots: &[WorkspaceId]) -> bool {
    paths.get(id).is_some_and(|path| path.iter().any(|above| roots.contains(above)))
}

/// A workspace and its ancestors, nearest first, for each of some workspaces. UNION, not UNION ALL,
/// so that it terminates even if the tree has a cycle.
const PATHS: &str = "-- paths(): each workspace with its ancestors
WITH RECURSIVE path (start, id, distance) AS (
    SELECT n.id, n.id COLLATE \"C\", 0 FROM unnest($2::text[]) AS n (id)
    UNION
    SELECT p.start, w.parent_id, p.distance + 1 FROM path AS p
    JOIN approval_authority.workspaces AS w ON w.namespace = $1 AND w.id = p.id
    WHERE w.parent_id IS NOT NULL AND p.distance < 1000)
SELECT p.start, p.id FROM path AS p ORDER BY p.start, p.distance";

/// Walks down the tree by an index, no further than `LIMIT` asks.
const SUBTREES: &str = "-- subtrees(): some workspaces and all below them
WITH RECURSIVE below (id) AS (
    SELECT n.id COLLATE \"C\" FROM unnest($2::text[]) AS n (id)
    UNION
    SELECT w.id FROM below AS b
    CROSS JOIN LATERAL (
        SELECT w.id FROM approval_authority.workspaces AS w
        WHERE w.namespace = $1 AND w.parent_id = b.id OFFSET 0
    ) AS w)
SELECT b.id FROM below AS b LIMIT $3";

/// Has no depth limit, so it always reaches the root.
const ANCESTORS: &str = "-- ancestors(): of a workspace, itself included
WITH RECURSIVE up (id) AS (
    SELECT $2::text COLLATE \"C\"
    UNION
    SELECT w.parent_id FROM up AS u
    JOIN approval_authority.workspaces AS w ON w.namespace = $1 AND w.id = u.id
    WHERE w.parent_id IS NOT NULL)
SELECT u.id FROM up AS u";

const NAMES: &str = "-- display_names(): of some workspaces that are in the tree
SELECT w.id, w.display_name FROM approval_authority.workspaces AS w
WHERE w.namespace = $1 AND w.id = ANY($2) AND w.display_name <> ''";

const PARENT: &str = "-- parent_of(): no row if the workspace is not in the tree
SELECT w.parent_id FROM approval_authority.workspaces AS w WHERE w.namespace = $1 AND w.id = $2";

const UPDATE: &str = "-- update_workspace()
UPDATE approval_authority.workspaces SET parent_id = $3, display_name = $4
WHERE namespace = $1 AND id = $2";

const INSERT: &str = "-- insert_workspace()
INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
VALUES ($1, $2, $3, $4)";

const ORPHAN: &str = "-- orphan_children(): they become roots
UPDATE approval_authority.workspaces SET parent_id = NULL WHERE namespace = $1 AND parent_id = $2";

const DELETE: &str = "-- delete_workspace()
DELETE FROM approval_authority.workspaces WHERE namespace = $1 AND id = $2";

const LIST: &str = "-- list_workspaces(): a page in order of id
SELECT w.namespace, w.id, w.parent_id, w.display_name FROM approval_authority.workspaces AS w
WHERE w.namespace = $1 AND w.id > $2
ORDER BY w.namespace, w.id LIMIT $3";

const LIST_BELOW: &str = "-- list_workspaces_below(): some workspaces and all below them
WITH RECURSIVE below (id) AS (
    SELECT n.id COLLATE \"C\" FROM unnest($4::text[]) AS n (id)
    UNION
    SELECT w.id FROM below AS b
    CROSS JOIN LATERAL (
        SELECT w.id FROM approval_authority.workspaces AS w
        WHERE w.namespace = $1 AND w.parent_id = b.id OFFSET 0
    ) AS w)
SELECT w.namespace, w.id, w.parent_id, w.display_name FROM below AS b
JOIN approval_authority.workspaces AS w ON w.namespace = $1 AND w.id = b.id
WHERE w.id > $2
ORDER BY w.namespace, w.id LIMIT $3";

impl Store {
    /// The display names of some workspaces, in the same order. A workspace without one gets its
    /// id.
    pub async fn display_names(
        &self,
        namespace: &Namespace,
        ids: &[WorkspaceId],
    ) -> Result<Vec<String>, StoreError> {
        let lease = self.reading_connection().await?;
        let texts: Vec<&str> = ids.iter().map(WorkspaceId::as_str).collect();
        let rows = lease.rows(NAMES, &[&namespace.as_str(), &texts]).await?;
        let mut names = HashMap::new();
        for row in &rows {
            let mut columns = Columns::of(row);
            names.insert(columns.next::<&str>()?, columns.next::<String>()?);
        }
        Ok(texts.iter().map(|id| names.remove(id).unwrap_or_else(|| (*id).to_owned())).collect())
    }

    /// Creates a workspace, or changes its parent and display name. The caller needs rights to it,
    /// its ancestors and its new parent, because a move gives the parent's approvers a say in it.
    ///
    /// It holds the lock of the namespace's log. So two simultaneous moves cannot form a cycle, no
    /// request escalates to a former parent, and no decision uses a right that the move has
    /// removed.
    pub async fn put_workspace(
        &self,
        workspace: &Workspace,
        actor: &Principal,
        is_permitted: impl Fn(&[WorkspaceId]) -> bool,
    ) -> Result<(), Error> {
        let tree = self.lock_log(&workspace.namespace).await?;
        let changed = tree.put(workspace, actor, is_permitted).await?;
        tree.end(changed).await
    }

    /// Removes a workspace if `is_permitted` accepts its path, as in
    /// [`put_workspace`](Self::put_workspace); its children become roots.
    pub async fn delete_workspace(
        &self,
        namespace: &Namespace,
        id: &WorkspaceId,
        actor: &Principal,
        is_permitted: impl Fn(&[WorkspaceId]) -> bool,
    ) -> Result<(), Error> {
        let tree = self.lock_log(namespace).await?;
        let changed = tree.delete(id, actor, is_permitted).await?;
        tree.end(changed).await
    }

    /// Returns the workspaces after an id, in order of id. With `roots`, only these and the
    /// workspaces below them.
    pub async fn workspaces(
        &self,
        namespace: &Namespace,
        after: &str,
        roots: Option<&[WorkspaceId]>,
        limit: usize,
    ) -> Result<Vec<Workspace>, StoreError> {
        let namespace = namespace.as_str();
        let limit = sql_limit(limit);
        let lease = self.reading_connection().await?;
        let rows = match roots.map(texts) {
            None => lease.rows(LIST, &[&namespace, &after, &limit]).await?,
            Some(roots) => lease.rows(LIST_BELOW, &[&namespace, &after, &limit, &roots]).await?,
        };
        rows.iter()
            .map(|row| {
                let mut columns = Columns::of(row);
                Ok(Workspace {
                    namespace: columns.name(Namespace::parse)?,
                    id: columns.name(WorkspaceId::parse)?,
                    parent_id: columns.optional_name(WorkspaceId::parse)?,
                    display_name: columns.next()?,
                })
            })
            .collect()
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

    /// Returns a workspace with its ancestors, itself first. Roles are looked up along this path.
    pub async fn path(
        &self,
        namespace: &Namespace,
        workspace: &WorkspaceId,
    ) -> Result<Arc<[WorkspaceId]>, StoreError> {
        let lease = self.lookup_connection().await?;
        let mut paths = paths(&lease, namespace, std::slice::from_ref(workspace)).await?;
        Ok(paths.remove(workspace).unwrap_or_default())
    }

    /// Like `path`, but `None` if the workspace is not in the tree.
    pub async fn known_path(
        &self,
        namespace: &Namespace,
        workspace: &WorkspaceId,
    ) -> Result<Option<Arc<[WorkspaceId]>>, StoreError> {
        let lease = self.lookup_connection().await?;
        let path =
            paths(&lease, namespace, std::slice::from_ref(workspace)).await?.remove(workspace);
        // Check this after reading the path: if the workspace was deleted meanwhile, the path may
        // lack its ancestors.
        let found = lease.rows(PARENT, &[&namespace.as_str(), &workspace.as_str()]).await?;
        Ok(path.filter(|_| !found.is_empty()))
    }
}

/// Nobody else can change the tree while the log is locked.
impl LockedLog<'_> {
    /// Commits a change of the tree together with its event. A refused one changes nothing.
    async fn end(self, changed: Result<Option<WorkspaceEvent>, Error>) -> Result<(), Error> {
        match changed {
            Ok(None) => Ok(self.tx.commit().await?),
            Ok(Some(event)) => Ok(self.commit(Entry::Workspace(event)).await?),
            Err(refused) => {
                self.tx.rollback().await?;
                Err(refused)
            }
        }
    }

    /// Returns the event, if the workspace is moved.
    async fn put(
        &self,
        workspace: &Workspace,
        actor: &Principal,
        is_permitted: impl Fn(&[WorkspaceId]) -> bool,
    ) -> Result<Result<Option<WorkspaceEvent>, Error>, StoreError> {
        let Workspace { id, parent_id, display_name, .. } = workspace;
        if !is_permitted(&self.ancestors(id).await?) {
            return Ok(Err(Error::RoleMissing));
        }
        if let Some(parent) = parent_id {
            let above = self.ancestors(parent).await?;
            if !is_permitted(&above) {
                return Ok(Err(Error::RoleMissing));
            }
            if above.contains(id) {
                return Ok(Err(Error::WorkspaceCycle));
            }
            if self.parent_of(parent).await?.is_none() {
                return Ok(Err(Error::ParentNotFound));
            }
        }
        // A workspace can have requests before it is created. It is a root until then.
        let moved_from = self.parent_of(id).await?.flatten();
        let is_moved = moved_from != *parent_id;
        let stops = stops::of_subtrees(&self.tx, self.namespace, id).await?;
        if let Some(stop) = stops.iter().find(|stop| is_moved && stop.workspace_id != *id) {
            return Ok(Err(Error::stopped(stop)));
        }
        let parent = parent_id.as_ref().map(WorkspaceId::as_str);
        let parameters: [&(dyn ToSql + Sync); 4] =
            [&self.namespace.as_str(), &id.as_str(), &parent, display_name];
        if self.execute(UPDATE, &parameters).await? == 0 {
            self.execute(INSERT, &parameters).await?;
        }
        Ok(Ok(is_moved.then(|| self.event(id, parent_id.clone(), moved_from, actor))))
    }

    async fn delete(
        &self,
        id: &WorkspaceId,
        actor: &Principal,
        is_permitted: impl Fn(&[WorkspaceId]) -> bool,
    ) -> Result<Result<Option<WorkspaceEvent>, Error>, StoreError> {
        if !is_permitted(&self.ancestors(id).await?) {
            return Ok(Err(Error::RoleMissing));
        }
        let moved_from = self.parent_of(id).await?.flatten();
        // The workspaces below it become roots.
        if let Some(stop) = stops::of_subtrees(&self.tx, self.namespace, id).await?.first() {
            return Ok(Err(Error::stopped(stop)));
        }
        let parameters: [&(dyn ToSql + Sync); 2] = [&self.namespace.as_str(), &id.as_str()];
        self.execute(ORPHAN, &parameters).await?;
        if self.execute(DELETE, &parameters).await? == 0 {
            return Ok(Err(Error::WorkspaceNotFound));
        }
        let event = self.event(id, None, moved_from, actor);
        Ok(Ok(Some(WorkspaceEvent { is_deleted: true, ..event })))
    }

    fn event(
        &self,
        id: &WorkspaceId,
        parent_id: Option<WorkspaceId>,
        moved_from: Option<WorkspaceId>,
        actor: &Principal,
    ) -> WorkspaceEvent {
        let workspace_id = id.clone();
        let actor = actor.clone();
        let time = self.now;
        WorkspaceEvent { workspace_id, parent_id, moved_from, is_deleted: false, actor, time }
    }

    async fn execute(
        &self,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<u64, StoreError> {
        self.tx.with_timeout(self.tx.execute(statement, parameters)).await
    }

    /// A workspace and its ancestors.
    async fn ancestors(&self, id: &WorkspaceId) -> Result<Vec<WorkspaceId>, StoreError> {
        let rows = self.tx.rows(ANCESTORS, &[&self.namespace.as_str(), &id.as_str()]).await?;
        rows.iter().map(|row| Columns::of(row).name(WorkspaceId::parse)).collect()
    }

    /// The parent of a workspace. `None` if it is not in the tree.
    async fn parent_of(&self, id: &WorkspaceId) -> Result<Option<Option<WorkspaceId>>, StoreError> {
        let rows = self.tx.rows(PARENT, &[&self.namespace.as_str(), &id.as_str()]).await?;
        rows.first().map(|row| Columns::of(row).optional_name(WorkspaceId::parse)).transpose()
    }
}

pub(super) async fn paths(
    on: &Lease,
    namespace: &Namespace,
    workspaces: &[WorkspaceId],
) -> Result<Paths, StoreError> {
    let rows = on.rows(PATHS, &[&namespace.as_str(), &texts(workspaces)]).await?;
    let mut paths: HashMap<WorkspaceId, Vec<WorkspaceId>> = HashMap::new();
    for row in &rows {
        let mut columns = Columns::of(row);
        let start = columns.name(WorkspaceId::parse)?;
        paths.entry(start).or_default().push(columns.name(WorkspaceId::parse)?);
    }
    Ok(paths.into_iter().map(|(start, path)| (start, path.into())).collect())
}

/// Some workspaces and their descendants, up to `limit`.
pub(super) async fn subtrees(
    on: &Lease,
    namespace: &Namespace,
    roots: &[WorkspaceId],
    limit: usize,
) -> Result<Vec<WorkspaceId>, StoreError> {
    let parameters: [&(dyn ToSql + Sync); 3] =
        [&namespace.as_str(), &texts(roots), &sql_limit(limit)];
    let rows = on.rows(SUBTREES, &parameters).await?;
    rows.iter().map(|row| Columns::of(row).name(WorkspaceId::parse)).collect()
}

fn texts(ids: &[WorkspaceId]) -> Vec<&str> {
    ids.iter().map(WorkspaceId::as_str).collect()
}
