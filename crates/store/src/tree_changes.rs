//! Changes the tree of workspaces, and cancels the approvals that this concerns, in one
//! transaction. So no server can use such an approval after the change, and a crash leaves nothing
//! half done.

use std::collections::BTreeSet;

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::{
    approval::{
        Approval, Entry,
        batch::{Changes, Snapshot, Step, decide},
        people::People,
        stop::Stop,
        transition::Command,
        tree::{Change, ChangeKind, Node, Plan, Tree},
        workspace::WorkspaceEvent,
    },
    error::Error,
};
use approval_runtime::telemetry::metrics::METRICS;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::{
    Store, StoreError, approvals,
    batch::{self, LockMode, series},
    client::rows::{Columns, column},
    log::append::{LockedLog, NewEvents},
    stops,
    workspaces::{self, texts},
};

/// How many approvals or events are in memory at once. An approval can have 64 KiB of context.
const CHUNK_SIZE: usize = 128;

/// How often a change starts again because a batch has locked an approval that is new to it.
const MAX_ATTEMPTS: usize = 50;

const NODES: &str = "-- workspace_nodes(): including tombstones
SELECT w.id, w.parent_id, w.is_deleted, w.revive_time FROM unnest($2::text[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT w.id, w.parent_id, w.is_deleted, w.revive_time FROM approval_authority.workspaces AS w
    WHERE w.namespace = $1 AND w.id = q.id OFFSET 0
) AS w";

const OPEN_APPROVALS: &str = "-- open_approvals_in(): some workspaces
SELECT o.approval_id FROM unnest($2::text[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = $1 AND o.workspace_id = q.id OFFSET 0
) AS o";

const WRITE_NODES: &str = "-- write_workspace_nodes(): each with the revision of its event
INSERT INTO approval_authority.workspaces (namespace, id, parent_id, is_deleted, revive_time, revision, display_name)
SELECT $1, n.id, n.parent_id, n.is_deleted, n.revive_time, $2::bigint + n.ordinal, ''
FROM unnest($3::text[], $4::text[], $5::boolean[], $6::timestamptz[]) WITH ORDINALITY
    AS n (id, parent_id, is_deleted, revive_time, ordinal)
ON CONFLICT (namespace, id) DO UPDATE SET parent_id = excluded.parent_id, is_deleted = excluded.is_deleted,
    revive_time = excluded.revive_time, revision = excluded.revision";

const WRITE_NAME: &str = "-- write_workspace_name(): also registers a root
INSERT INTO approval_authority.workspaces (namespace, id, display_name) VALUES ($1, $2, $3)
ON CONFLICT (namespace, id) DO UPDATE SET display_name = excluded.display_name";

impl Store {
    /// Registers, moves, renames or deletes a workspace. It is safe to repeat.
    ///
    /// It holds the lock of the namespace's log. So two simultaneous moves cannot form a cycle, no
    /// request escalates to a former parent, and no decision uses a permission that the move has
    /// removed.
    ///
    /// # Errors
    ///
    /// Those of [`Tree::plan`], or a failure of the database.
    pub async fn change_tree(
        &self,
        namespace: &Namespace,
        change: &Change,
        people: &People,
        is_permitted: &(dyn Fn(&[WorkspaceId]) -> bool + Sync),
    ) -> Result<(), Error> {
        let mut open = BTreeSet::new();
        for _ in 0..MAX_ATTEMPTS {
            let log = self.lock_log(namespace, &open).await?;
            let tree = log.read_tree(change).await?;
            let stops = stops::of_namespace(&log.tx, namespace).await?;
            let plan = match tree.plan(change, &stops, is_permitted, log.now) {
                Ok(plan) => plan,
                Err(refusal) => {
                    log.tx.rollback().await?;
                    return Err(refusal);
                }
            };
            open = log.open_approvals(&plan).await?;
            // Waiting now could deadlock, because a batch that has locked one of these may be
            // waiting for the log. The next attempt waits for them before it locks the log.
            if !approvals::lock_ids(&log.tx, namespace, &open, LockMode::SkipLocked).await? {
                log.tx.rollback().await?;
                continue;
            }
            let before = BeforeChange { tree, stops, people, open: Vec::from_iter(open) };
            log.apply(change, &plan, &before).await?;
            self.announcer().announce(namespace);
            return Ok(());
        }
        Err(Error::Overloaded)
    }
}

/// What the cancellations depend on.
struct BeforeChange<'a> {
    tree: Tree,
    stops: Vec<Stop>,
    people: &'a People,
    /// The approvals to cancel. They are locked.
    open: Vec<Uuid>,
}

impl BeforeChange<'_> {
    fn stops_of(&self, approval: &Approval) -> Vec<Stop> {
        let path = self.tree.path(&approval.request.operation.workspace_id);
        let covers = |stop: &&Stop| stop.is_everywhere() || path.contains(&stop.workspace_id);
        self.stops.iter().filter(covers).cloned().collect()
    }
}

impl LockedLog<'_> {
    /// The part of the tree that [`Tree::plan`] needs.
    async fn read_tree(&self, change: &Change) -> Result<Tree, StoreError> {
        let mut ends = vec![(self.namespace, &change.id)];
        if let ChangeKind::Put { parent_id: Some(parent), .. } = &change.kind {
            ends.push((self.namespace, parent));
        }
        let ancestors = workspaces::registered_paths(&self.tx, &ends).await?.concat();
        let mut tree = self.read_nodes(&ancestors).await?;
        if tree.0.contains_key(&change.id) && !tree.only_renames(change) {
            let root = std::slice::from_ref(&change.id);
            let subtree = workspaces::subtrees(&self.tx, self.namespace, root, usize::MAX).await?;
            tree.0.extend(self.read_nodes(&subtree).await?.0);
        }
        Ok(tree)
    }

    async fn read_nodes(&self, ids: &[WorkspaceId]) -> Result<Tree, StoreError> {
        let mut tree = Tree::default();
        for row in &self.tx.rows(NODES, &[&self.namespace.as_str(), &texts(ids)]).await? {
            let columns = Columns::of(row);
            let id = columns.parse("id", WorkspaceId::parse)?;
            let parent_id = columns.parse_optional("parent_id", WorkspaceId::parse)?;
            tree.0.insert(
                id,
                Node {
                    parent_id,
                    is_deleted: columns.get("is_deleted")?,
                    revive_time: columns.get("revive_time")?,
                },
            );
        }
        Ok(tree)
    }

    async fn open_approvals(&self, plan: &Plan) -> Result<BTreeSet<Uuid>, StoreError> {
        let Some((_, subtree)) = &plan.cancel else { return Ok(BTreeSet::new()) };
        let rows =
            self.tx.rows(OPEN_APPROVALS, &[&self.namespace.as_str(), &texts(subtree)]).await?;
        rows.iter().map(|row| Columns::of(row).get("approval_id")).collect()
    }

    /// Writes the plan, and commits.
    async fn apply(
        mut self,
        change: &Change,
        plan: &Plan,
        before: &BeforeChange<'_>,
    ) -> Result<(), StoreError> {
        let mut event_kinds = Vec::new();
        if let Some((command, _)) = &plan.cancel {
            for ids in before.open.chunks(CHUNK_SIZE) {
                let changes = self.decide(command, ids, before).await?;
                self.write(&changes).await?;
                let events = changes.entries.iter().filter_map(|(_, entry)| entry.of_approval());
                event_kinds.extend(events.map(|event| event.kind));
            }
        }
        for events in plan.events.chunks(CHUNK_SIZE) {
            self.write_nodes(events).await?;
        }
        if let ChangeKind::Put { display_name, .. } = &change.kind {
            self.tx
                .rows(WRITE_NAME, &[&self.namespace.as_str(), &change.id.as_str(), display_name])
                .await?;
        }
        self.tx.commit().await?;
        for kind in event_kinds {
            METRICS.events.with_label_values(&[kind.as_str()]).inc();
        }
        Ok(())
    }

    /// Runs a command on some approvals, by the same rules as a batch of the executor.
    async fn decide(
        &self,
        command: &Command,
        ids: &[Uuid],
        before: &BeforeChange<'_>,
    ) -> Result<Changes, StoreError> {
        let tx = &self.tx;
        let keys: BTreeSet<_> = ids.iter().map(|id| (self.namespace.clone(), *id)).collect();
        let read =
            async { approvals::read(tx, &tx.prepare_cached(&approvals::LOCK).await?, &keys).await };
        let approvals = tx.with_timeout(read).await?;
        let snapshot = Snapshot {
            series: series::read(tx, batch::Subjects::default().series(&approvals)).await?,
            stops: approvals.values().map(|open| (open.key(), before.stops_of(open))).collect(),
            removed_passkeys: BTreeSet::new(),
            now: self.now,
            approvals,
        };
        let step = |key| Step::Command { key, command, path: &[], people: before.people };
        let (_, changes) = decide(snapshot, keys.into_iter().map(step).collect());
        Ok(changes)
    }

    async fn write_nodes(&mut self, events: &[(WorkspaceEvent, Node)]) -> Result<(), StoreError> {
        let parameters: [&(dyn ToSql + Sync); 6] = [
            &self.namespace.as_str(),
            &self.head,
            &column(events, |(event, _)| event.workspace_id.as_str()),
            &column(events, |(_, node)| node.parent_id.as_ref().map(WorkspaceId::as_str)),
            &column(events, |(_, node)| node.is_deleted),
            &column(events, |(_, node)| node.revive_time),
        ];
        self.tx.rows(WRITE_NODES, &parameters).await?;
        let entries =
            column(events, |(event, _)| (self.namespace.clone(), Entry::Workspace(event.clone())));
        self.write(&Changes { entries, ..Changes::default() }).await
    }

    async fn write(&mut self, changes: &Changes) -> Result<(), StoreError> {
        let heads = [(self.namespace.clone(), self.head)].into();
        let events = NewEvents::new(&self.tx, &changes.entries, heads)?;
        self.tx.pipelined(batch::prepare_writes(&self.tx, &events, changes, &[]).await?).await?;
        self.head += changes.entries.len() as i64;
        Ok(())
    }
}
