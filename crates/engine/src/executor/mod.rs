//! Applies jobs to approvals, and changes to the tree. A *job* is a call to the gate, a command on
//! an approval (such as a verdict or a withdrawal), or a deadline check.
//!
//! A change of the tree cancels approvals in its own transaction: see `tree`. Erasure bypasses the
//! executor, and rewrites approvals in the store.
//!
//! Jobs run in *batches*, and each batch is one transaction. A call to the gate may first go into a
//! *lookup*: a read without locks that the queued calls share. A lookup can answer only "pending"
//! or "denied", and passes the other calls on to a batch. A call skips the lookup if it will
//! probably write: this server has not seen its operation before, or has just seen that the
//! operation is approved.
//!
//! There is one lookup and one batch at a time, for all namespaces. Jobs that arrive meanwhile form
//! the next batch, so a single caller does not wait and concurrent callers share one commit: see
//! `queue` and `scheduling`. If a batch hangs, the next one starts concurrently.
//!
//! Normally all namespaces share one queue, the shared *lane*. Its batches wait briefly for the
//! lock on each namespace's log, because another server's batch often holds that lock. If a log
//! stays locked, or an approval is locked, the jobs that need it move to a lane for their namespace
//! alone, whose batches wait longer.
//!
//! If the approvals of a batch or a lookup are too large to read together, it is split into halves,
//! which run in turn.

use std::{collections::HashSet, sync::Arc, time::Duration};

use approval_api::names::Namespace;
use approval_core::{
    approval::{
        ApprovalView, EventKind, OperationKey,
        gate::{GateOutcome, Require},
        transition::Command,
    },
    error::Error,
};
use approval_runtime::telemetry::{metrics::METRICS, traces::Trace};
use approval_store::{Store, batch::JobId};
use parking_lot::Mutex;
use tokio::{sync::oneshot, task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{attempt::Attempt, auth::commit_permissions::CommitPermissions, call_state::CallState};

mod batch;
mod cancel;
mod history;
mod history_change;
mod in_doubt;
mod job;
mod lookup;
mod queue;
mod recent_approvals;
mod removals;
mod scheduling;
mod seen_operations;
mod steps;
mod tree;

use job::{Effect, Job, Reply, Task, abandoned};
use queue::{ExpectedCallers, Lane, Queues};
use recent_approvals::RecentApprovals;
use scheduling::{LargeCalls, Scheduler};
use seen_operations::SeenOperations;

/// The maximum number of jobs in one transaction, apart from the denials and revocations that skip
/// the queue. Larger batches gain little and hold the log's lock longer.
const MAX_BATCH_SIZE: usize = 128;

/// After a batch of at least this size, the next batch waits briefly for the same callers to send
/// their next calls. A batch's fixed cost is about that of this many jobs, so after a smaller
/// batch, waiting would save little and delay the calls that have already arrived.
const MIN_GATHER_SIZE: usize = 12;

/// After this time, the next batch or lookup begins, even if the last one has not finished. For
/// example, its connection may be unresponsive. Only the namespaces in the last one keep waiting.
const SLOW_BATCH_THRESHOLD: Duration = Duration::from_millis(200);

/// The concurrency limit for lookups, for batches of the shared lane, and for the jobs of a
/// failed batch. Other work needs connections too.
const MAX_CONCURRENCY: usize = 4;

/// Applies jobs to approvals. Cheap to clone.
#[derive(Clone)]
pub struct Executor {
    shared: Arc<Shared>,
}

struct Shared {
    store: Store,
    lookups: Queues<Job>,
    commits: Queues<Job>,
    seen: SeenOperations,
    recent: RecentApprovals,
    /// The namespaces whose log could not be locked at the last attempt. Their jobs stay out of the
    /// shared lane until a batch in their own lane gets the lock, so they delay the other
    /// namespaces only once.
    stuck_logs: Mutex<HashSet<Namespace>>,
    tree_changes: tree::TreeQueues,
    /// Held while this server adopts a changed history.
    adopting_history: tokio::sync::Mutex<()>,
}

impl Executor {
    pub fn new(store: Store) -> Self {
        // A counter must exist at zero, or `rate()` misses its first increase.
        for kind in EventKind::ALL {
            METRICS.events.with_label_values(&[kind.as_str()]);
        }
        let lookups = Queues::default();
        let commits = Queues::default();
        let seen = Default::default();
        let tree_changes = Default::default();
        Self {
            shared: Arc::new(Shared {
                store,
                lookups,
                commits,
                seen,
                recent: RecentApprovals::default(),
                stuck_logs: Mutex::default(),
                tree_changes,
                adopting_history: Default::default(),
            }),
        }
    }

    /// Consumes a matching approval, or joins or creates the pending one.
    ///
    /// If `cancelled` fires or the call times out before the batch decides the call, nothing is
    /// consumed, because the caller would not act on the approval. After that, the commit goes
    /// ahead.
    ///
    /// # Errors
    ///
    /// Those of [`approval_core::approval::gate::evaluate`], or a failure of the database.
    pub async fn submit_call(
        &self,
        require: Require,
        permissions: CommitPermissions,
        cancelled: &CancellationToken,
    ) -> Result<Attempt<GateOutcome>, Error> {
        let (reply, result) = Reply::new();
        let namespace = require.namespace.clone();
        let call_state = permissions.call.clone();
        // Skip the lookup for a new operation, unless another transaction is holding up the
        // namespace's log. A lookup needs no lock, so it may still be able to answer.
        let is_shared = self.shared.lane_of(&namespace) == Lane::Shared;
        let skips_lookup = self.shared.seen.insert(&require) && is_shared;
        let task = Task::Require(Box::new(require), reply);
        let job = job(namespace, task, permissions, cancelled.clone());
        if skips_lookup {
            self.shared.queue_in_lane(Lane::Shared, vec![job]);
        } else {
            self.shared.look_up(vec![job]);
        }
        let outcome = match result.await {
            Err(_) if cancelled.is_cancelled() => Err(abandoned(&call_state)),
            result => received(result, &call_state),
        };
        match &outcome {
            // Record that a request is pending, so that a later timeout can report it.
            Ok(Attempt::Done(GateOutcome::Pending { .. })) => call_state.hold(),
            // The next call will probably consume the approval, so let that call skip the lookup.
            Ok(Attempt::Done(GateOutcome::Unused(approval))) => {
                let request = &approval.request;
                self.shared.seen.forget(&request.namespace, &request.operation.key());
            }
            _ => {}
        }
        outcome
    }

    /// Runs a command on an approval.
    ///
    /// # Errors
    ///
    /// If the approval's state or the permissions forbid the command, or the database fails.
    pub async fn command(
        &self,
        namespace: &Namespace,
        id: Uuid,
        command: Command,
        permissions: CommitPermissions,
    ) -> Result<Attempt<ApprovalView>, Error> {
        let (reply, result) = Reply::new();
        let task = Task::Command(id, Box::new(command), reply);
        let never_cancelled = CancellationToken::new();
        let call_state = permissions.call.clone();
        self.shared.queue_for_batch(job(namespace.clone(), task, permissions, never_cancelled));

        let outcome = received(result.await, &call_state);
        if matches!(outcome, Err(Error::ApprovalNotFound)) {
            // The approval may have been erased or deleted since this server changed it.
            self.shared.recent.forget(&(namespace.clone(), id));
        }
        outcome
    }

    /// The operation of an approval that this server has recently changed. It reads nothing, so
    /// `None` does not mean that the approval is missing.
    pub fn recent_operation(&self, namespace: &Namespace, id: Uuid) -> Option<OperationKey> {
        self.shared.recent.operation(&(namespace.clone(), id))
    }

    /// Runs a command that the service itself has issued. A policy reload is returned as an error
    /// rather than as `Attempt::Again`, because background tasks retry after any error.
    pub(crate) async fn own_command(
        &self,
        namespace: &Namespace,
        id: Uuid,
        command: Command,
        permissions: CommitPermissions,
    ) -> Result<ApprovalView, Error> {
        self.command(namespace, id, command, permissions).await?.or_fail()
    }

    /// Expires or escalates an approval that is due.
    pub async fn apply_deadlines(&self, namespace: &Namespace, id: Uuid) -> Result<(), Error> {
        let (reply, result) = Reply::new();
        let permissions = CommitPermissions::unchecked();
        let never_cancelled = CancellationToken::new();
        let call_state = permissions.call.clone();
        self.shared.queue_for_batch(job(
            namespace.clone(),
            Task::Deadlines(id, reply),
            permissions,
            never_cancelled,
        ));
        received(result.await, &call_state)?.or_fail()
    }
}

fn job(
    namespace: Namespace,
    task: Task,
    permissions: CommitPermissions,
    cancelled: CancellationToken,
) -> Job {
    let trace = Trace::current();
    // A placeholder until an attempt to run the job's batch overwrites it.
    let effect = Effect::Blocked;
    Job {
        id: JobId::unique(),
        namespace,
        task,
        permissions,
        was_looked_up: false,
        trace,
        cancelled,
        effect,
    }
}

fn received<T>(
    result: Result<Result<T, Error>, oneshot::error::RecvError>,
    call_state: &CallState,
) -> Result<T, Error> {
    match result {
        Ok(reply) => reply,
        Err(_) => Err(call_state
            .timeout_error()
            .unwrap_or_else(|| Error::internal("a batch ended without a reply"))),
    }
}

impl Shared {
    fn lane_of(&self, namespace: &Namespace) -> Lane {
        let is_stuck = self.stuck_logs.lock().contains(namespace);
        if is_stuck { Lane::Of(namespace.clone()) } else { Lane::Shared }
    }

    fn look_up(self: &Arc<Self>, jobs: Vec<Job>) {
        if !jobs.is_empty() && self.lookups.push(&Lane::Shared, jobs) {
            tokio::spawn(self.clone().run_lookups());
        }
    }

    fn queue_for_batch(self: &Arc<Self>, job: Job) {
        self.queue_in_lane(self.lane_of(&job.namespace), vec![job]);
    }

    /// Queues jobs for a batch, and starts the lane's worker if it has none.
    fn queue_in_lane(self: &Arc<Self>, lane: Lane, jobs: Vec<Job>) {
        let needs_worker = self.commits.push(&lane, jobs);
        if needs_worker {
            tokio::spawn(self.clone().run_commits(lane));
        }
    }

    async fn run_lookups(self: Arc<Self>) {
        let mut running = JoinSet::new();
        while let Some(mut waiting) = self.lookups.take(&Lane::Shared) {
            waiting.retain(|job| !job.is_abandoned());
            if waiting.is_empty() {
                continue;
            }

            let mut large_calls = LargeCalls::default();
            let admitted = waiting.extract_if(.., |job| large_calls.admit(job));
            let jobs: Vec<Job> = admitted.take(MAX_BATCH_SIZE).collect();
            self.lookups.put_back(&Lane::Shared, waiting);
            run(&mut running, MAX_CONCURRENCY, lookup::run(self.clone(), jobs)).await;
        }
        running.detach_all();
    }

    async fn run_commits(self: Arc<Self>, lane: Lane) {
        let is_shared = lane == Lane::Shared;
        let concurrency = if is_shared { MAX_CONCURRENCY } else { 1 };
        let mut running = JoinSet::new();
        let mut scheduler = Scheduler::new(MAX_BATCH_SIZE);
        let mut expected = None;

        loop {
            if let Some(expected) = expected.take() {
                self.commits.gather(&lane, expected, MAX_BATCH_SIZE).await;
            }
            let Some(mut waiting) = self.commits.take(&lane) else { break };

            // Take out the jobs whose namespace became stuck while they were queued. Calls that
            // have not had a lookup get one, and the other jobs move to the namespace's own lane.
            let stuck = waiting
                .extract_if(.., |job| is_shared && self.stuck_logs.lock().contains(&job.namespace));
            for job in stuck {
                if job.may_be_looked_up() {
                    self.look_up(vec![job]);
                } else {
                    self.queue_for_batch(job);
                }
            }

            let (batch, rest) = scheduler.split_batch(waiting);
            let has_deferred_calls =
                batch.len() < MAX_BATCH_SIZE && rest.iter().any(|job| job.call().is_some());
            self.commits.put_back(&lane, rest);
            let began = Instant::now();
            let answered = batch.len();
            run(&mut running, concurrency, batch::run(self.clone(), batch, lane.clone())).await;

            // Wait for returning callers only after a large, fast batch in the shared lane. A slow
            // batch may not have answered anybody yet, and a namespace's own lane should end as
            // soon as it is empty. Deferred large calls are enough for a batch already.
            let was_large_and_fast =
                answered >= MIN_GATHER_SIZE && began.elapsed() < SLOW_BATCH_THRESHOLD;
            if is_shared && was_large_and_fast && !has_deferred_calls {
                expected =
                    Some(ExpectedCallers::after(began, answered, self.commits.waiting(&lane)));
            }
        }

        running.detach_all();
    }
}

/// Runs a batch or a lookup in a separate task, so that a panic fails only its callers and the
/// queue continues. Returns when the next one may begin: when this one finishes, or when it is slow
/// and fewer than `concurrency` are running.
async fn run(
    running: &mut JoinSet<()>,
    concurrency: usize,
    work: impl Future<Output = ()> + Send + 'static,
) {
    running.spawn(work);
    let ended = if running.len() < concurrency {
        tokio::time::timeout(SLOW_BATCH_THRESHOLD, running.join_next()).await.ok().flatten()
    } else {
        running.join_next().await
    };
    if let Some(Err(panic)) = ended {
        tracing::error!(%panic, "a batch or a lookup panicked");
    }
}
