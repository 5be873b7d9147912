//! The reads and writes of a batch of commands, in one transaction.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use approval_api::{
    digest::RequestHash,
    names::{Namespace, WorkspaceId},
};
use approval_core::approval::{
    Approval, ApprovalKey, Entry,
    batch::{Changes, Snapshot},
    gate::{Require, RequireInputs},
    series::SeriesKey,
};
use tokio_postgres::Statement;
use uuid::Uuid;

use self::related::Relation;
use super::{
    Lease, Store, StoreError,
    approvals::{self, columns, due, lifted_denials},
    client::transaction::Transaction,
    log::{
        self,
        append::{APPEND, NewEvents},
    },
    removed_passkeys, stops,
};
use crate::workspaces;
pub use crate::{
    lock_mode::LockMode,
    lock_wait::{LOCK_RETRY_TIMEOUT, LockWait},
};

pub(super) mod budgets;
pub(super) mod lookup;
pub mod related;
pub(super) mod series;

/// How long the shared batch waits for all its logs together. Another server's batch takes a few
/// milliseconds.
const SHARED_LOCK_WAIT: Duration = Duration::from_millis(100);

/// The subjects of the commands in a batch.
#[derive(Debug, Default)]
pub struct Subjects<'a> {
    pub namespaces: BTreeSet<Namespace>,
    /// The approvals that a command names.
    pub named: BTreeSet<ApprovalKey>,
    /// The named approvals that are being denied.
    pub denied: Vec<ApprovalKey>,
    /// The named approvals whose stops are needed.
    pub with_stops: Vec<ApprovalKey>,
    /// The named approvals whose workspace ancestors are needed.
    pub with_path: Vec<ApprovalKey>,
    /// The calls to the gate.
    pub calls: Vec<&'a Require>,
    /// The approvals that their lookups have found.
    pub found: BTreeSet<ApprovalKey>,
    /// The passkeys that the commands depend on.
    pub passkeys: Vec<Uuid>,
    /// With [`LockMode::SkipLocked`]: wait up to 100 ms for the logs before skipping any.
    pub waits_briefly: bool,
}

impl Subjects<'_> {
    /// The approvals that the commands depend on besides their own, in the namespaces whose
    /// logs are locked.
    async fn related(
        &self,
        tx: &Lease,
        found: &BatchReads,
    ) -> Result<BTreeSet<ApprovalKey>, StoreError> {
        let is_locked = |namespace: &Namespace| found.heads.contains_key(namespace);
        let mut relations = BTreeSet::new();
        let denied = self.denied.iter().filter(|(namespace, _)| is_locked(namespace));
        for Approval { request, .. } in denied.filter_map(|key| found.snapshot.approvals.get(key)) {
            relations.insert(Relation::same_operation(&request.namespace, &request.operation));
        }
        for call in self.calls.iter().filter(|call| call.reads_other_approvals()) {
            if is_locked(&call.namespace) {
                relations.insert(Relation::same_operation(&call.namespace, &call.operation));
                let others = call.other_denial_hashes().iter();
                relations.extend(others.map(|hash| Relation::denied_with(&call.namespace, *hash)));
                let series = call.terms.series.as_ref().map(|membership| membership.series);
                relations.extend(series.map(|hash| Relation::in_series(&call.namespace, hash)));
            }
        }
        let mut related = related::find(tx, relations).await?;
        // Denying a cancelled duplicate depends on the denial that cancelled it.
        related.extend(self.denied.iter().filter_map(|key| {
            let cause = found.snapshot.approvals.get(key)?.cancellation()?;
            Some((key.0.clone(), cause.denial_id()?))
        }));
        Ok(related)
    }

    /// The paths of the locked approvals in `with_path`.
    async fn paths(
        &self,
        tx: &Lease,
        locked: &BTreeMap<ApprovalKey, Approval>,
    ) -> Result<BTreeMap<ApprovalKey, Vec<WorkspaceId>>, StoreError> {
        let with_workspace = self.with_path.iter().filter_map(|key| {
            Some((key.clone(), (&key.0, &locked.get(key)?.request.operation.workspace_id)))
        });
        let (keys, ids): (Vec<_>, Vec<_>) = with_workspace.unzip();
        Ok(keys.into_iter().zip(workspaces::paths_in_order(tx, &ids).await?).collect())
    }

    /// The approvals in `with_stops`, and those that a duplicate's denial may close.
    fn needing_stops<'a>(&self, locked: &'a BTreeMap<ApprovalKey, Approval>) -> Vec<&'a Approval> {
        let needs_stops = |key| !self.denied.is_empty() || self.with_stops.contains(key);
        locked.iter().filter(|(key, _)| needs_stops(key)).map(|(_, approval)| approval).collect()
    }

    /// The passkeys of the commands, and of the verdicts of some approvals.
    fn passkeys(&self, approvals: &BTreeMap<ApprovalKey, Approval>) -> Vec<Uuid> {
        let open = approvals.values().filter(|approval| approval.state().is_open());
        let verdicts = open.flat_map(|approval| &approval.status.verdicts);
        verdicts.flat_map(|verdict| &verdict.passkeys).chain(&self.passkeys).copied().collect()
    }

    /// The series of the calls and of some approvals, each with the operation's denial hash.
    pub(crate) fn series(
        &self,
        approvals: &BTreeMap<ApprovalKey, Approval>,
    ) -> BTreeSet<(SeriesKey, RequestHash)> {
        let of_calls = self.calls.iter().filter_map(|call| {
            Some((&call.namespace, call.terms.series.as_ref()?.series, &call.operation))
        });
        let of_approvals = approvals.values().filter_map(|Approval { request, .. }| {
            Some((&request.namespace, request.series?, &request.operation))
        });
        let all = of_calls.chain(of_approvals);
        all.map(|(namespace, series, operation)| {
            ((namespace.clone(), series), operation.denial_hash)
        })
        .collect()
    }
}

/// The rows that a batch depends on, read under its locks.
#[derive(Debug)]
pub struct BatchReads {
    /// The last revision of each log that is locked.
    pub heads: BTreeMap<Namespace, i64>,
    /// The locked approvals, their series, and the time, which was read under the locks.
    pub snapshot: Snapshot,
    /// The approvals that are needed and not in the snapshot. Another transaction has locked them.
    /// In the shared batch, they may also not exist. Empty if the batch has waited for its locks.
    pub blocked: BTreeSet<ApprovalKey>,
    /// The inputs of each call, in order.
    pub inputs: Vec<RequireInputs>,
    /// For each approval in `with_path`, its workspace and ancestors, nearest first.
    pub paths: BTreeMap<ApprovalKey, Vec<WorkspaceId>>,
    /// Whether one of the namespaces has a stop that is not over.
    has_stops: bool,
}

/// The transaction of a batch, which holds its locks. Dropping it closes its connection and changes
/// nothing.
///
/// Its holder can pass it to [`write_and_commit`], or end it:
///
/// ```
/// # use approval_store::{Store, StoreError, batch::{LockMode, Subjects}};
/// # async fn example(store: &Store, subjects: &Subjects<'_>) -> Result<(), StoreError> {
/// let (tx, _) = store.lock_and_read(subjects, LockMode::Wait).await?;
/// tx.rollback().await?;
/// # Ok(())
/// # }
/// ```
///
/// It cannot run SQL of its own:
///
/// ```compile_fail,E0599
/// # use approval_store::{Store, StoreError, batch::{LockMode, Subjects}};
/// # async fn example(store: &Store, subjects: &Subjects<'_>) -> Result<(), StoreError> {
/// let (tx, _) = store.lock_and_read(subjects, LockMode::Wait).await?;
/// tx.batch_execute("DELETE FROM approval_authority.stops").await?;
/// # Ok(())
/// # }
/// ```
pub struct BatchTransaction(Transaction);

impl BatchTransaction {
    /// Numbers and seals events. `heads` has the last revision of each log that is locked.
    ///
    /// # Errors
    ///
    /// [`StoreError::Internal`] if an event's log is not locked, or if an event cannot be sealed.
    pub fn new_events<'a>(
        &self,
        entries: &'a [(Namespace, Entry)],
        heads: BTreeMap<Namespace, i64>,
    ) -> Result<NewEvents<'a>, StoreError> {
        NewEvents::new(&self.0, entries, heads)
    }

    /// Commits without writing anything.
    ///
    /// # Errors
    ///
    /// [`StoreError::Unknown`] if the server did not confirm it.
    pub async fn commit(self) -> Result<(), StoreError> {
        self.0.commit().await
    }

    /// Releases the locks, and returns the connection to the pool.
    ///
    /// # Errors
    ///
    /// If the connection has failed. Nothing was changed.
    pub async fn rollback(self) -> Result<(), StoreError> {
        self.0.rollback().await
    }
}

impl Store {
    /// Begins a transaction: locks approvals, then logs, each in a fixed order. Then reads what the
    /// commands depend on.
    ///
    /// Every change to an approval appends to the log. So nothing that was read here can change
    /// before the transaction ends, and limits, cooldowns and keys are exact.
    ///
    /// # Errors
    ///
    /// [`StoreError::NoLog`] if a namespace has no log yet.
    pub async fn lock_and_read(
        &self,
        subjects: &Subjects<'_>,
        lock_mode: LockMode,
    ) -> Result<(BatchTransaction, BatchReads), StoreError> {
        let mut to_lock: BTreeSet<ApprovalKey> =
            subjects.named.union(&subjects.found).cloned().collect();
        loop {
            let (tx, mut found) =
                match self.lock(subjects, &to_lock, lock_mode, subjects.waits_briefly).await {
                    Err(StoreError::Busy(_)) if subjects.waits_briefly => {
                        self.lock(subjects, &to_lock, lock_mode, false).await?
                    }
                    locked => locked?,
                };
            let mut related = subjects.related(&tx, &found).await?;
            related.retain(|key| !to_lock.contains(key));
            let approvals = &mut found.snapshot.approvals;
            if !related.is_empty() {
                // Waiting now could deadlock, because a transaction that has locked one of these is
                // waiting for the log.
                let [try_lock] = prepare(&tx, [&approvals::TRY_LOCK]).await?;
                approvals.extend(tx.with_timeout(approvals::read(&tx, &try_lock, &related)).await?);
            }
            let has_related = related.iter().all(|key| approvals.contains_key(key));
            to_lock.extend(related);
            match lock_mode {
                LockMode::SkipLocked => {
                    to_lock.retain(|key| !approvals.contains_key(key));
                    // The shared batch leaves this read to the namespace's own batch.
                    if !subjects.waits_briefly {
                        let skipped = Vec::from_iter(to_lock);
                        to_lock = approvals::find(&tx, &skipped).await?.into_keys().collect();
                    }
                    found.blocked = to_lock;
                }
                LockMode::Wait if has_related => {}
                LockMode::Wait => {
                    tx.rollback().await?;
                    continue;
                }
            }
            let BatchReads { snapshot, inputs, paths, has_stops, .. } = &mut found;
            if *has_stops {
                snapshot.stops =
                    stops::of_approvals(&tx, &subjects.needing_stops(&snapshot.approvals)).await?;
            }
            *paths = subjects.paths(&tx, &snapshot.approvals).await?;
            snapshot.series = series::read(&tx, subjects.series(&snapshot.approvals)).await?;
            snapshot.removed_passkeys =
                removed_passkeys::among(&tx, subjects.passkeys(&snapshot.approvals)).await?;
            add_placements(&tx, &subjects.calls, inputs).await?;
            budgets::add_inputs(&tx, &subjects.calls, inputs, snapshot.now).await?;
            lookup::add_path_variants(&tx, &subjects.calls, inputs).await?;
            lookup::add_denials_of_named(&tx, inputs).await?;
            stops::add_stops_of_retries(&tx, &subjects.calls, inputs).await?;
            return Ok((BatchTransaction(tx), found));
        }
    }

    /// Locks some approvals and the logs, and looks up the calls, in one round trip.
    async fn lock(
        &self,
        subjects: &Subjects<'_>,
        to_lock: &BTreeSet<ApprovalKey>,
        lock_mode: LockMode,
        waits_briefly: bool,
    ) -> Result<(Transaction, BatchReads), StoreError> {
        // BEGIN is sent together with the locks.
        let tx = self.new_transaction().await?;
        let namespaces: Vec<&str> = subjects.namespaces.iter().map(Namespace::as_str).collect();
        let (lock_approvals, lock_logs) = match lock_mode {
            LockMode::Wait => (&approvals::LOCK, log::LOCK),
            LockMode::SkipLocked if waits_briefly => (&approvals::TRY_LOCK, log::LOCK),
            LockMode::SkipLocked => (&approvals::TRY_LOCK, log::TRY_LOCK),
        };
        let [lock_approvals, lock_logs, heads] =
            prepare(&tx, [lock_approvals, lock_logs, log::HEADS_AND_TIME]).await?;
        let [lookup, counts] = prepare(&tx, [&lookup::LOOKUP, lookup::REQUEST_COUNTS]).await?;
        // Read the time last: an approval that was counted as pending must not have expired
        // before it.
        let pipeline = async {
            // Not `try_join!`: a timeout fails all later statements, and only its error says why.
            let (begun, approvals, logs, looked_up, counts, heads) = tokio::join!(
                biased;
                tx.send_begin(waits_briefly.then_some(SHARED_LOCK_WAIT)),
                approvals::read_for_verdicts(&tx, &lock_approvals, to_lock),
                log::lock_for_batch(&tx, &lock_logs, &namespaces, lock_mode),
                lookup::look_up(&tx, &lookup, &subjects.calls),
                lookup::request_counts(&tx, &counts, &subjects.calls),
                log::heads_and_time(&tx, &heads, &namespaces),
            );
            begun?;
            Ok::<_, StoreError>((approvals?, logs?, looked_up?, counts?, heads?))
        };
        let (locked, locked_logs, looked_up, counts, (mut heads, now, is_stopped)) =
            match tx.pipelined(pipeline).await {
                Err(busy @ StoreError::Busy(_)) if waits_briefly => {
                    // Dropping the transaction would close its connection.
                    tx.rollback().await?;
                    return Err(busy);
                }
                read => read?,
            };
        let has_lock = lock_mode == LockMode::SkipLocked || locked_logs.len() == namespaces.len();
        if heads.len() < namespaces.len() || !has_lock {
            tx.rollback().await?;
            return Err(StoreError::NoLog);
        }
        heads.retain(|namespace, _| locked_logs.contains(namespace));
        let stops =
            if is_stopped { stops::of_calls(&tx, &subjects.calls).await? } else { Vec::new() };
        let inputs = lookup::inputs(&looked_up, stops, counts)?;
        let snapshot = Snapshot {
            approvals: locked.approvals,
            lifted_denials: locked.lifted_denials,
            series: BTreeMap::new(),
            stops: BTreeMap::new(),
            removed_passkeys: BTreeSet::new(),
            now,
        };
        let blocked = Default::default();
        let paths = Default::default();
        Ok((tx, BatchReads { heads, snapshot, blocked, inputs, paths, has_stops: is_stopped }))
    }
}

/// Reads the placements again that the calls' terms were chosen for.
async fn add_placements(
    tx: &Lease,
    calls: &[&Require],
    inputs: &mut [RequireInputs],
) -> Result<(), StoreError> {
    let dependent = calls.iter().zip(inputs).filter(|(call, _)| call.terms.placement.is_some());
    let (keys, inputs): (Vec<_>, Vec<_>) = dependent
        .map(|(call, inputs)| ((&call.namespace, &call.operation.workspace_id), inputs))
        .unzip();
    for (inputs, placement) in inputs.into_iter().zip(workspaces::placements(tx, &keys).await?) {
        inputs.placement = placement;
    }
    Ok(())
}

/// Writes the changes of a batch and commits, even if there are none.
///
/// # Errors
///
/// [`StoreError::Unknown`] if the server did not confirm it. `events` are the entries of `changes`.
/// `rescheduled` are the approvals whose deadlines were checked.
pub async fn write_and_commit(
    tx: BatchTransaction,
    events: &NewEvents<'_>,
    changes: &Changes,
    rescheduled: &[ApprovalKey],
) -> Result<(), StoreError> {
    let BatchTransaction(tx) = tx;
    tx.commit_with(prepare_writes(&tx, events, changes, rescheduled).await?).await
}

/// Prepares the statements of a batch's changes. The returned future sends them together.
pub(crate) async fn prepare_writes(
    tx: &Transaction,
    events: &NewEvents<'_>,
    changes: &Changes,
    rescheduled: &[ApprovalKey],
) -> Result<impl Future<Output = Result<(), tokio_postgres::Error>>, StoreError> {
    let [append, update, insert, reschedule] =
        prepare(tx, [APPEND, &columns::UPDATE, &columns::INSERT, due::RESCHEDULE]).await?;
    let [end_blocks, start_blocks, write_series] =
        prepare(tx, [budgets::END_BLOCKS, budgets::START_BLOCKS, series::WRITE]).await?;
    let [insert_lifted] = prepare(tx, [lifted_denials::INSERT]).await?;
    let rows =
        approvals::rows_after(events.entries.iter().filter_map(|(_, entry)| entry.of_approval()));
    // The events come first: the database compares the approvals with them. An expired approval has
    // to leave the unique index before its successor enters it.
    Ok(async move {
        tokio::try_join!(
            biased;
            events.append(tx, &append),
            columns::update(tx, &update, &rows.changed),
            columns::insert(tx, &insert, &rows.new),
            columns::update(tx, &update, &rows.changed_after_insert),
            due::reschedule(tx, &reschedule, rescheduled),
            budgets::end_blocks(tx, &end_blocks, &changes.ended_blocks),
            budgets::start_blocks(tx, &start_blocks, &changes.started_blocks),
            series::write(tx, &write_series, changes),
            lifted_denials::insert(tx, &insert_lifted, &changes.lifted_denials),
        )
        .map(drop)
    })
}

async fn prepare<const N: usize>(
    lease: &Lease,
    statements: [&str; N],
) -> Result<[Statement; N], StoreError> {
    let mut prepared = Vec::with_capacity(N);
    for statement in statements {
        prepared.push(lease.with_timeout(lease.prepare_cached(statement)).await?);
    }
    prepared.try_into().map_err(|_| StoreError::Internal("a statement was not prepared".to_owned()))
}
