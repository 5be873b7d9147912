//! Finds pending approvals: in a namespace or in some subtrees, and the namespaces that have any.

use std::sync::LazyLock;

use approval_api::{
    names::{Action, Namespace, Principal, WorkspaceId},
    selector::Selector,
};
use approval_core::{approval::ApprovalView, error::Error};
use tokio_postgres::{Row, types::ToSql};
use uuid::Uuid;

use super::{
    columns, decode,
    listing::{Selection, selected},
};
use crate::{
    Lease, Store, StoreError,
    client::rows::{Columns, column, sql_limit},
    log::{self, Log, columns::Group, events::MAX_AVERAGE_EVENT_BYTES},
    workspaces::texts,
};

/// How many approvals are read at a time. With a limit of a million, the planner would read and
/// sort the whole history.
const CHUNK_SIZE: i64 = 1_000;

/// The columns of an [`OpenApproval`]. Events record which ancestors an approval was escalated to,
/// and are read only if `$4` is true. The first event is always addressed to its own workspace.
macro_rules! open_approval_columns {
    () => {
        "a.id, a.state = 'PENDING' AS is_pending, a.workspace_id,
    a.requested_by,
    CASE WHEN $4 AND a.version > 1 THEN ARRAY(
        SELECT e.workspace_id FROM approval_authority.events AS e
        WHERE e.namespace = $1 AND e.approval_id = a.id
        ORDER BY e.namespace, e.approval_id, e.version
    ) ELSE '{}' END AS addressed_to"
    };
}

/// A chunk of the open approvals, oldest first.
const PENDING: &str = concat!(
    "SELECT /* pending_approvals() */ ",
    open_approval_columns!(),
    "
FROM (
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = $1 AND o.approval_id > $2 ORDER BY o.namespace, o.approval_id LIMIT $3
) AS o
CROSS JOIN LATERAL (
    SELECT a.id, a.state, a.workspace_id, a.requested_by, a.version
    FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = o.approval_id OFFSET 0
) AS a
ORDER BY a.id"
);

/// Up to `$3` open approvals of the subtrees of `$2`, oldest first. Without any, one row has a null
/// id. If the subtrees have `$3` workspaces or more, it reads no approval and sets `is_too_large`.
///
/// A deletion cancels the approvals below it, so the walk skips tombstones.
const PENDING_BELOW: &str = concat!(
    "\
WITH /* pending_approvals_below() */ RECURSIVE below (id) AS (
    SELECT q.id COLLATE \"C\" FROM unnest($2::text[]) AS q (id)
    UNION
    SELECT w.id FROM below AS b
    CROSS JOIN LATERAL (
        SELECT w.id FROM approval_authority.workspaces AS w
        WHERE w.namespace = $1 AND w.parent_id = b.id AND NOT w.is_deleted OFFSET 0
    ) AS w
), subtrees AS MATERIALIZED (
    SELECT b.id FROM below AS b LIMIT $3::bigint
)
SELECT t.is_too_large, ",
    open_approval_columns!(),
    "
FROM (SELECT count(*) >= $3 AS is_too_large FROM subtrees) AS t
LEFT JOIN LATERAL (
    SELECT o.approval_id FROM subtrees AS s
    CROSS JOIN LATERAL (
        SELECT o.approval_id FROM approval_authority.open_approvals AS o
        WHERE o.namespace = $1 AND o.workspace_id = s.id OFFSET 0
    ) AS o
    WHERE NOT t.is_too_large LIMIT $3
) AS o ON true
LEFT JOIN LATERAL (
    SELECT a.id, a.state, a.workspace_id, a.requested_by, a.version
    FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = o.approval_id OFFSET 0
) AS a ON true
ORDER BY a.id"
);

/// Some approvals as they were at a revision. An approval's state at a revision is its state after
/// its last event up to that revision.
pub(crate) static AS_OF: LazyLock<String> = LazyLock::new(|| {
    let approval_after_event = columns::after_event();
    let beside_event = columns::beside_event();
    let copied = log::columns::list(&[Group::Approval]);
    let approval_bytes = columns::text_bytes!("e");
    format!(
        "\
SELECT /* approvals_as_of() */ {approval_after_event}
FROM (
    SELECT q.id, q.ordinal, e.revision, sum(e.bytes) OVER (ORDER BY q.ordinal) AS total_bytes
    FROM unnest($2::uuid[]) WITH ORDINALITY AS q (id, ordinal)
    CROSS JOIN LATERAL (
        SELECT e.revision,
            (
                SELECT {approval_bytes} FROM approval_authority.approvals AS a
                WHERE a.namespace = $1 AND a.id = q.id
            ) AS bytes
        FROM approval_authority.events AS e
        WHERE e.namespace = $1 AND e.approval_id = q.id AND e.revision <= $3
        ORDER BY e.namespace, e.approval_id, e.version DESC LIMIT 1
    ) AS e
) AS q
CROSS JOIN LATERAL (
    SELECT {beside_event} FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = q.id OFFSET 0
) AS a
CROSS JOIN LATERAL (
    SELECT e.event_time, e.actor, e.actor_alias, e.note, {copied}
    FROM approval_authority.events AS e
    WHERE e.namespace = $1 AND e.revision BETWEEN q.revision AND q.revision
    ORDER BY e.namespace, e.revision LIMIT 1
) AS e
WHERE q.total_bytes <= cardinality($2) * {MAX_AVERAGE_EVENT_BYTES} OR q.ordinal = 1
ORDER BY q.ordinal"
    )
});

/// The inner ORDER BY matches an index. Without it, the planner may read all approvals for each
/// namespace.
const THESE_NAMESPACES: &str = "\
SELECT /* these_namespaces_with_pending() */ q.namespace FROM unnest($1::text[]) AS q (namespace)
CROSS JOIN LATERAL (
    SELECT a.state FROM approval_authority.open_approvals AS o
    CROSS JOIN LATERAL (
        SELECT a.state FROM approval_authority.approvals AS a
        WHERE a.namespace = o.namespace AND a.id = o.approval_id AND a.state = 'PENDING' OFFSET 0
    ) AS a
    WHERE o.namespace = q.namespace ORDER BY o.namespace, o.approval_id LIMIT 1
) AS a
LIMIT $2";

/// Skips from each namespace to the next in the index, so idle ones cost nothing. The planner's
/// samples in `*` sort before all valid names.
const ALL_NAMESPACES: &str = "\
WITH /* namespaces_with_pending() */ RECURSIVE found (namespace) AS (
    SELECT '*'::text COLLATE \"C\"
    UNION ALL
    SELECT n.namespace FROM found AS f
    CROSS JOIN LATERAL (
        SELECT o.namespace FROM approval_authority.open_approvals AS o
        CROSS JOIN LATERAL (
            SELECT a.state FROM approval_authority.approvals AS a
            WHERE a.namespace = o.namespace AND a.id = o.approval_id AND a.state = 'PENDING'
            OFFSET 0
        ) AS a
        WHERE o.namespace > f.namespace ORDER BY o.namespace, o.approval_id LIMIT 1
    ) AS n
)
SELECT f.namespace FROM found AS f WHERE f.namespace <> '*' LIMIT $1";

const WITH_ACTIONS: &str = "\
SELECT /* with_actions() */ q.id FROM unnest($2::uuid[]) WITH ORDINALITY AS q (id, ordinal)
WHERE (
    SELECT a.action FROM approval_authority.approvals AS a WHERE a.namespace = $1 AND a.id = q.id
) = ANY ($3::text[])
ORDER BY q.ordinal";

impl Store {
    /// The first `limit` of some namespaces in which something is pending.
    pub async fn namespaces_with_pending(
        &self,
        among: &Selector<Namespace>,
        limit: usize,
    ) -> Result<Vec<Namespace>, StoreError> {
        let limit = sql_limit(limit);
        let lease = self.reading_connection().await?;
        let rows = match among {
            Selector::All => lease.rows(ALL_NAMESPACES, &[&limit]).await?,
            Selector::Some(namespaces) => {
                let names: Vec<&str> = namespaces.iter().map(Namespace::as_str).collect();
                lease.rows(THESE_NAMESPACES, &[&names, &limit]).await?
            }
        };
        rows.iter().map(|row| Columns::of(row).parse("namespace", Namespace::parse)).collect()
    }

    /// The ids of pending approvals that are in `visible` workspaces or requested by a principal,
    /// and `addressed` to a workspace, oldest first, and the log at that time. No failover removes
    /// any of them.
    pub async fn pending(
        &self,
        namespace: &Namespace,
        (visible, requested_by): (&Selection, Option<&Principal>),
        addressed: &Selection,
    ) -> Result<(Vec<Uuid>, Log), StoreError> {
        let tx = self.new_snapshot().await?;
        let search = PendingSearch { on: &tx, namespace, visible, requested_by, addressed };
        let reads = async { tokio::try_join!(biased; log::read(&tx, namespace), search.find()) };
        let (log, ids) = tx.begin_snapshot_with(reads).await?;

        tx.end_and_confirm().await?;
        Ok((ids, log))
    }

    /// Those of `ids` whose action is selected, in the same order. `None` selects all.
    pub async fn with_actions(
        &self,
        namespace: &Namespace,
        ids: Vec<Uuid>,
        actions: Option<&Selector<Action>>,
    ) -> Result<Vec<Uuid>, StoreError> {
        let Some(Selector::Some(actions)) = actions else { return Ok(ids) };
        let actions = column(actions, |action| action.as_str());
        let lease = self.reading_connection().await?;
        let rows = lease.rows(WITH_ACTIONS, &[&namespace.as_str(), &ids, &actions]).await?;
        rows.iter().map(|row| Columns::of(row).get("id")).collect()
    }

    /// The first of some approvals as they were at a revision of their log, in the order of `ids`.
    /// If they are large, it returns fewer, but at least one.
    ///
    /// # Errors
    ///
    /// [`Error::CursorExpired`] if retention has deleted the events that this needs.
    pub async fn approvals_as_of(
        &self,
        namespace: &Namespace,
        ids: &[Uuid],
        revision: i64,
    ) -> Result<Vec<ApprovalView>, Error> {
        let lease = self.reading_connection().await?;
        let rows = lease.rows(&AS_OF, &[&namespace.as_str(), &ids, &revision]).await?;
        let views = rows.iter().map(|row| decode::view(&Columns::of(row)));
        let views = views.collect::<Result<Vec<_>, _>>()?;
        let found = column(&views, |view| view.id());
        if !ids.starts_with(&found) || found.first() != ids.first() {
            return Err(Error::CursorExpired);
        }
        Ok(views)
    }
}

/// The arguments of [`Store::pending`], and its snapshot.
#[derive(Clone, Copy)]
struct PendingSearch<'a> {
    on: &'a Lease,
    namespace: &'a Namespace,
    visible: &'a Selection,
    requested_by: Option<&'a Principal>,
    addressed: &'a Selection,
}

impl PendingSearch<'_> {
    /// Reads only some subtrees if it can, so that a team does not pay for its tenant's backlog.
    ///
    /// A move cancels the approvals below it. So a pending approval is still in the subtree of
    /// every workspace that it has escalated to.
    async fn find(self) -> Result<Vec<Uuid>, StoreError> {
        const ALL: &Selection = &Selection::All;
        let found = match (self.addressed, self.visible, self.requested_by) {
            (Selection::These(roots), _, _) => self.find_below(roots).await?,
            (Selection::Below(roots), _, _) => {
                Self { addressed: ALL, ..self }.find_below(roots).await?
            }
            (Selection::All, Selection::Below(roots), None) => {
                Self { visible: ALL, ..self }.find_below(roots).await?
            }
            (Selection::All, _, _) => None,
        };
        match found {
            Some(ids) => Ok(ids),
            None => self.scan_namespace().await,
        }
    }

    /// The matching approvals in some subtrees. `None` if the subtrees have too many workspaces or
    /// approvals for one chunk.
    async fn find_below(self, roots: &[WorkspaceId]) -> Result<Option<Vec<Uuid>>, StoreError> {
        let parameters: [&(dyn ToSql + Sync); 4] =
            [&self.namespace.as_str(), &texts(roots), &CHUNK_SIZE, &self.needs_escalations()];
        let rows = self.on.rows(PENDING_BELOW, &parameters).await?;

        let Some(first) = rows.first() else { return Ok(None) };
        if Columns::of(first).get("is_too_large")? || rows.len() as i64 >= CHUNK_SIZE {
            return Ok(None);
        }
        if Columns::of(first).get::<Option<Uuid>>("id")?.is_none() {
            return Ok(Some(Vec::new()));
        }
        self.matching_ids(&rows).await.map(Some)
    }

    async fn scan_namespace(self) -> Result<Vec<Uuid>, StoreError> {
        let mut ids = Vec::new();
        let mut after = Uuid::nil();
        loop {
            let parameters: [&(dyn ToSql + Sync); 4] =
                [&self.namespace.as_str(), &after, &CHUNK_SIZE, &self.needs_escalations()];
            let rows = self.on.rows(PENDING, &parameters).await?;
            ids.extend(self.matching_ids(&rows).await?);

            match rows.last() {
                Some(last) if rows.len() as i64 == CHUNK_SIZE => {
                    after = Columns::of(last).get("id")?;
                }
                Some(_) | None => return Ok(ids),
            }
        }
    }

    fn needs_escalations(self) -> bool {
        *self.addressed != Selection::All
    }

    async fn matching_ids(self, rows: &[Row]) -> Result<Vec<Uuid>, StoreError> {
        let mut chunk = rows.iter().map(OpenApproval::read).collect::<Result<Vec<_>, _>>()?;
        chunk.retain(|one| one.is_pending);

        let workspaces = chunk.iter().map(|one| one.workspace.clone()).collect();
        let workspaces = selected(self.on, self.namespace, self.visible, workspaces).await?;
        let own_name = self.requested_by.map(Principal::as_str);
        chunk.retain(|one| {
            workspaces.contains(&one.workspace) || own_name == Some(one.requested_by)
        });

        let workspaces = chunk.iter().flat_map(|one| &one.addressed_to).cloned().collect();
        let workspaces = selected(self.on, self.namespace, self.addressed, workspaces).await?;
        chunk.retain(|one| one.addressed_to.iter().any(|id| workspaces.contains(id)));

        Ok(chunk.iter().map(|one| one.id).collect())
    }
}

/// A row of `PENDING` or `PENDING_BELOW`.
struct OpenApproval<'a> {
    id: Uuid,
    is_pending: bool,
    workspace: WorkspaceId,
    requested_by: &'a str,
    /// The approval's workspace, and the workspaces that it was escalated to if they were asked
    /// for.
    addressed_to: Vec<WorkspaceId>,
}

impl<'a> OpenApproval<'a> {
    fn read(row: &'a Row) -> Result<Self, StoreError> {
        let columns = Columns::of(row);
        let workspace = columns.parse("workspace_id", WorkspaceId::parse)?;
        let mut addressed_to = vec![workspace.clone()];
        for id in columns.get::<Vec<&str>>("addressed_to")? {
            addressed_to.push(WorkspaceId::parse(id).map_err(StoreError::corrupt)?);
        }
        Ok(Self {
            id: columns.get("id")?,
            is_pending: columns.get("is_pending")?,
            workspace,
            requested_by: columns.get("requested_by")?,
            addressed_to,
        })
    }
}
