//! Changes the tree of workspaces, and cancels the approvals that this concerns, in one
//! transaction. So no server can use such an approval after the change, and a crash leaves nothing
//! half done.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::{
    approval::{
        ApprovalKey, Entry, EventKind, NewEntry,
        batch::{Changes, Snapshot, Step, apply_steps},
        people::People,
        stop::Stop,
        tree::{Change, DescendantChange, Node, NodeUpdate, Plan, Tree},
    },
    error::Error,
};
use approval_runtime::telemetry::metrics::METRICS;
use tokio_postgres::types::Json;
use uuid::Uuid;

use self::reads::TreeReads;
use crate::{
    Store, StoreError,
    approvals::{self, locks},
    batch::{self, LockMode, series::KnownSeries},
    client::{
        read_limit::ReadLimit,
        rows::{Array, array, column},
        write::{self, Write},
    },
    log::{append::LockedLog, columns::APPEND},
    stops,
};

mod large_subtree;
mod reads;

/// The maximum number of approvals or events that are in memory at once.
const CHUNK_SIZE: usize = 128;

/// How often a transaction starts again because another one has locked one of its approvals.
const MAX_ATTEMPTS: usize = 50;

/// Each node gets the revision of its event, or 0.
const WRITE_NODES: &str = "\
INSERT /* write_workspace_nodes() */ INTO approval_authority.workspaces AS w
    (namespace, id, parent_id, display_name, is_deleted, replay_cutoff, revision, tags)
SELECT $1, n.id, n.parent_id, n.display_name, n.is_deleted, n.replay_cutoff, n.revision, n.tags
FROM unnest(
    $2::text[], $3::text[], $4::text[], $5::boolean[], $6::timestamptz[], $7::bigint[], $8::jsonb[]
) AS n (id, parent_id, display_name, is_deleted, replay_cutoff, revision, tags)
ON CONFLICT (namespace, id) DO UPDATE
SET parent_id = excluded.parent_id, display_name = excluded.display_name,
    is_deleted = excluded.is_deleted, replay_cutoff = excluded.replay_cutoff,
    revision = greatest(w.revision, excluded.revision), tags = excluded.tags";

/// A transaction that changes a namespace's tree. Each change sees the effects of those before it.
///
/// It holds the lock of the namespace's log. So two simultaneous moves cannot form a cycle, no
/// request escalates to a former parent, and no decision uses a permission that a move has removed.
pub struct TreeTransaction<'a> {
    store: &'a Store,
    log: LockedLog<'a>,
    reads: TreeReads,
    /// The nodes that are not written yet, each with the revision of its event.
    unwritten_nodes: BTreeMap<WorkspaceId, (Node, i64)>,
    unwritten_events: Vec<(Namespace, NewEntry)>,
    /// The kinds of the new events. They are kept for the metrics, which count only after the
    /// commit.
    event_kinds: Vec<EventKind>,
}

impl Store {
    /// Locks and reads the inputs of some changes. If they affect large subtrees, the transaction
    /// covers only [the first ones](TreeTransaction::change_count).
    ///
    /// With [`LockMode::SkipLocked`], it fails with [`StoreError::Busy`] instead of waiting.
    pub async fn begin_tree_changes<'a>(
        &'a self,
        namespace: &'a Namespace,
        changes: &[&Change],
        lock_mode: LockMode,
    ) -> Result<TreeTransaction<'a>, StoreError> {
        for _ in 0..MAX_ATTEMPTS {
            let log = self.lock_log(namespace, lock_mode).await?;
            // A move would cancel approvals without the warning that they may have been used.
            if let Err(failure) = self.check_history_allows_writes(log.history) {
                log.tx.rollback().await?;
                return Err(failure);
            }

            let reads = reads::read(&log, changes).await?;
            let open: Vec<Uuid> = reads.open.values().flatten().copied().collect();
            if let Some(blocked) = locks::lock_ids(&log.tx, namespace, &open).await? {
                log.tx.rollback().await?;
                match lock_mode {
                    LockMode::Wait => self.wait_for_approval(&blocked).await?,
                    LockMode::SkipLocked => break,
                }
                continue;
            }
            return Ok(TreeTransaction {
                store: self,
                log,
                reads,
                unwritten_nodes: BTreeMap::new(),
                unwritten_events: Vec::new(),
                event_kinds: Vec::new(),
            });
        }
        Err(StoreError::Busy("another session has locked an approval of the subtree".to_owned()))
    }
}

impl TreeTransaction<'_> {
    /// How many of the changes it covers. Only these may be planned, in their order.
    pub fn change_count(&self) -> usize {
        self.reads.change_count
    }

    /// Works out the effects of a change on the locked tree and its stops, and writes nothing.
    ///
    /// # Errors
    ///
    /// Those of [`Tree::plan`](approval_core::approval::tree::Tree::plan). The transaction can
    /// continue with the next change.
    pub fn plan(
        &self,
        change: &Change,
        is_permitted: &dyn Fn(&[WorkspaceId]) -> bool,
    ) -> Result<Plan, Error> {
        self.reads.tree.plan(change, &self.reads.stops, is_permitted, self.log.now)
    }

    /// Applies the plan for a workspace, and returns its new node.
    pub async fn apply(
        &mut self,
        id: &WorkspaceId,
        plan: Plan,
        people: &People,
    ) -> Result<Node, StoreError> {
        if let Some((command, subtree)) = &plan.cancel {
            let open =
                subtree.iter().filter_map(|id| self.reads.open.remove(id)).flatten().collect();
            self.run(open, |key| Step::Command { key, command, role_workspace: None, people })
                .await?;
        }
        if let Some(change) = &plan.descendants
            && self.reads.is_subtree_large
        {
            self.update_unread_descendants(id, change).await?;
        }

        self.reads.tree.apply(&plan);
        for update in plan.updates {
            self.update(update).await?;
        }
        for stop in plan.stops {
            self.add_stop(stop.with_id(Uuid::new_v4())).await?;
        }
        if let Some(parent) = &plan.registered_under {
            let open = self.reads.open.get(id).cloned().unwrap_or_default();
            self.run(open, |key| Step::Register { key, parent, people }).await?;
        }

        Ok(self.reads.tree.node(id))
    }

    pub async fn commit(mut self) -> Result<(), StoreError> {
        self.flush().await?;
        self.log.tx.commit().await?;
        self.store.announcer().announce(self.log.namespace);
        for kind in self.event_kinds {
            METRICS.events.with_label_values(&[kind.as_str()]).inc();
        }
        Ok(())
    }

    /// Runs a step on each approval, by the same rules as a batch of the executor.
    async fn run<'s>(
        &mut self,
        mut ids: Vec<Uuid>,
        step: impl Fn(ApprovalKey) -> Step<'s>,
    ) -> Result<(), StoreError> {
        ids.sort_unstable();
        let keys = column(&ids, |id| (self.log.namespace.clone(), *id));
        let mut chunks = Vec::from_iter(keys.chunks(CHUNK_SIZE).rev());
        while let Some(keys) = chunks.pop() {
            self.flush().await?;
            let snapshot = match self.snapshot(keys).await {
                Err(StoreError::TooLarge) => {
                    let (first, second) = keys.split_at(keys.len() / 2);
                    chunks.extend([second, first]);
                    continue;
                }
                snapshot => snapshot?,
            };
            let (_, changes) = apply_steps(snapshot, column(keys, |key| (key, step(key.clone()))));
            self.write(&changes).await?;
            let events = changes.entries.iter().filter_map(|(_, entry)| entry.of_approval());
            self.event_kinds.extend(events.map(|event| event.kind));
        }
        Ok(())
    }

    async fn snapshot(&self, keys: &[ApprovalKey]) -> Result<Snapshot, StoreError> {
        let tx = &self.log.tx;
        let limit = ReadLimit::for_commands(keys.len());
        // The transaction has locked them already, so none is skipped.
        let approvals = locks::lock_approvals(tx, keys, limit).await?.approvals;
        let mut series = KnownSeries::default();
        let open: Vec<_> = approvals.values().collect();
        // The stops follow the stored tree, so all earlier changes must have been written.
        let (stops, ()) = tokio::try_join!(
            biased;
            stops::of_approvals(tx, &open),
            series.read_for_approvals(tx, &approvals),
        )?;
        Ok(Snapshot {
            series: series.by_key,
            stops,
            removed_passkeys: BTreeSet::new(),
            lifted_denials: Default::default(),
            review_histories: Default::default(),
            now: self.log.now,
            approvals,
        })
    }

    /// Changes the descendants that the plan did not see, one chunk at a time.
    async fn update_unread_descendants(
        &mut self,
        root: &WorkspaceId,
        change: &DescendantChange,
    ) -> Result<(), StoreError> {
        large_subtree::open_cursor(&self.log, root).await?;
        loop {
            let mut ids = large_subtree::next_descendants(&self.log).await?;
            if ids.is_empty() {
                return Ok(());
            }
            ids.retain(|id| !self.reads.tree.0.contains_key(id));

            // A write replaces the complete row, so it needs the name and the tags too.
            let mut chunk = Tree::default();
            reads::add_nodes(&self.log, &ids, &mut chunk).await?;
            for id in &ids {
                // Retention removes tombstones without the log's lock.
                let Some(node) = chunk.0.remove(id) else { continue };
                if let Some(update) = change.update(id, node) {
                    self.update(update).await?;
                }
            }
        }
    }

    async fn update(&mut self, update: NodeUpdate) -> Result<(), StoreError> {
        let NodeUpdate { id, node, event } = update;
        // The database compares each version of a row with its event, so none may be skipped.
        if self.unwritten_nodes.contains_key(&id) || self.unwritten_nodes.len() == CHUNK_SIZE {
            self.flush().await?;
        }
        let mut revision = 0;
        if let Some(event) = event {
            self.unwritten_events.push((self.log.namespace.clone(), Entry::Workspace(event)));
            revision = self.log.head + self.unwritten_events.len() as i64;
        }
        self.unwritten_nodes.insert(id, (node, revision));
        Ok(())
    }

    async fn add_stop(&mut self, stop: Stop) -> Result<(), StoreError> {
        stops::insert(&self.log.tx, &stop).await?;
        self.unwritten_events.push((self.log.namespace.clone(), Entry::Stop(stop.event())));
        self.reads.stops.push(Arc::new(stop));
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), StoreError> {
        if self.unwritten_nodes.is_empty() && self.unwritten_events.is_empty() {
            return Ok(());
        }
        let (ids, rows): (Vec<_>, Vec<_>) =
            mem::take(&mut self.unwritten_nodes).into_iter().unzip();
        let parameters: Vec<Array<'_>> = vec![
            Box::new(self.log.namespace.as_str()),
            array(&ids, WorkspaceId::as_str),
            array(&rows, |(node, _)| node.parent_id.as_ref().map(WorkspaceId::as_str)),
            array(&rows, |(node, _)| node.display_name.as_str()),
            array(&rows, |(node, _)| node.is_deleted),
            array(&rows, |(node, _)| node.replay_cutoff),
            array(&rows, |(_, revision)| *revision),
            array(&rows, |(node, _)| Json(&node.tags)),
        ];
        let entries = mem::take(&mut self.unwritten_events);
        let events = self.log.next_events(&entries)?;
        let tx = &self.log.tx;
        let write_nodes = tx.with_timeout(tx.prepare_cached(WRITE_NODES)).await?;
        let append = tx.with_timeout(tx.prepare_cached(&APPEND)).await?;
        let mut writes = vec![Write::new(&write_nodes, parameters)];
        writes.extend(events.append(tx, &append));
        tx.pipelined(write::execute_all(tx, &writes)).await?;
        self.log.head += entries.len() as i64;
        Ok(())
    }

    async fn write(&mut self, changes: &Changes) -> Result<(), StoreError> {
        let tx = &self.log.tx;
        let events = self.log.next_events(&changes.entries)?;
        let rows = approvals::rows_after(events.entries)?;
        let writes = batch::writes::prepare_writes(tx, &events, &rows, changes, &[]).await?;
        tx.pipelined(write::execute_all(tx, &writes)).await?;
        self.log.head += changes.entries.len() as i64;
        Ok(())
    }
}
