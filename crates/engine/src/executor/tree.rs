//! Changes of the tree wait in their namespace's queue in memory, and then share one transaction.
//!
//! So an import uses one connection however many calls it makes at once.
//!
//! A stop bypasses that queue, and waits for the log's lock in PostgreSQL. The stop normally gets
//! the lock after one of the import's transactions on each server. On a busy database host, the
//! import's next transaction can take the lock before the stop's session wakes up.

use std::sync::Arc;

use approval_api::names::Namespace;
use approval_core::{
    approval::tree::{Change, Node},
    error::Error,
};
use approval_limits::MAX_TREE_TRANSACTIONS;
use approval_store::{
    Store, StoreError,
    batch::{LockMode, LockWait},
};
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};

use super::{
    Executor, MAX_BATCH_SIZE, Shared,
    queue::{Lane, Queues},
    received,
};
use crate::{
    attempt::Attempt,
    auth::{Scope, commit_permissions::CommitPermissions},
};

pub(super) struct TreeQueues {
    waiting: Queues<TreeJob>,
    /// Limits the concurrent transactions. The semaphore is fair, so a namespace with a backlog
    /// queues behind the others after each transaction.
    transactions: Semaphore,
}

impl Default for TreeQueues {
    fn default() -> Self {
        Self { waiting: Queues::default(), transactions: Semaphore::new(MAX_TREE_TRANSACTIONS) }
    }
}

struct TreeJob {
    change: Change,
    scope: Scope,
    permissions: CommitPermissions,
    reply: oneshot::Sender<Result<Attempt<Node>, Error>>,
    /// Set after a failure that any change of its transaction may have caused.
    runs_alone: bool,
}

impl Executor {
    /// Registers, changes or deletes a workspace for an admin of `scope`, and returns its new node.
    /// It is safe to repeat.
    ///
    /// # Errors
    ///
    /// Those of [`Tree::plan`](approval_core::approval::tree::Tree::plan), or a failure of the
    /// database.
    pub async fn change_tree(
        &self,
        namespace: &Namespace,
        change: Change,
        scope: Scope,
        permissions: CommitPermissions,
    ) -> Result<Attempt<Node>, Error> {
        let (reply, result) = oneshot::channel();
        let call = permissions.call.clone();
        let job = TreeJob { change, scope, permissions, reply, runs_alone: false };
        if self.shared.tree_changes.waiting.push(&Lane::Of(namespace.clone()), vec![job]) {
            tokio::spawn(run_queue(self.shared.clone(), namespace.clone()));
        }
        received(result.await, &call)
    }
}

/// Runs a namespace's changes, one transaction after another, until none is waiting.
async fn run_queue(shared: Arc<Shared>, namespace: Namespace) {
    let TreeQueues { waiting, transactions } = &shared.tree_changes;
    let lane = Lane::Of(namespace.clone());
    // The namespace's place in the queue for waiting on a lock. It joins that queue only after it
    // has found its log locked, so imports leave those permits to blocked namespaces.
    let mut lock_wait: Option<LockWait<'_>> = None;

    loop {
        let (lock_mode, _permit) = acquire_permit(lock_wait.as_mut(), transactions).await;

        let Some(jobs) = take_batch(waiting, &lane) else { return };
        let batch_size = jobs.len();
        if batch_size == 0 {
            continue;
        }

        // In a separate task, so that a panic fails only these callers and the queue continues.
        let batch = run_batch(shared.store.clone(), namespace.clone(), jobs, lock_mode);
        let unanswered = match tokio::spawn(batch).await {
            Ok(unanswered) => unanswered,
            Err(panic) => {
                tracing::error!(%panic, "a change of the tree panicked");
                continue;
            }
        };

        let is_log_locked = lock_mode == LockMode::SkipLocked && unanswered.len() == batch_size;
        if is_log_locked {
            lock_wait.get_or_insert_with(|| shared.store.lock_wait());
        } else {
            lock_wait = None;
        }
        waiting.put_back(&lane, unanswered);
    }
}

/// Waits for permission to begin a transaction, and returns whether it may wait for the log's lock.
///
/// A transaction that may wait takes no permit from `transactions`, so locked logs leave those to
/// other namespaces.
async fn acquire_permit<'a>(
    lock_wait: Option<&mut LockWait<'a>>,
    transactions: &'a Semaphore,
) -> (LockMode, Option<SemaphorePermit<'a>>) {
    if let Some(lock_wait) = lock_wait
        && let Some(permit) = lock_wait.permit().await
    {
        return (LockMode::Wait, Some(permit));
    }
    (LockMode::SkipLocked, transactions.acquire().await.ok())
}

/// Takes the jobs for the next transaction, and drops those that have timed out. Returns `None` if
/// the queue is empty.
fn take_batch(waiting: &Queues<TreeJob>, lane: &Lane) -> Option<Vec<TreeJob>> {
    let mut jobs = waiting.take(lane)?;
    jobs.retain(|job| job.permissions.call.timeout_error().is_none());

    if let Some(first) = jobs.first() {
        let size = if first.runs_alone { 1 } else { jobs.len().min(MAX_BATCH_SIZE) };
        waiting.put_back(lane, jobs.split_off(size));
    }
    Some(jobs)
}

/// Runs one transaction and replies to its callers. Returns the jobs that need another.
async fn run_batch(
    store: Store,
    namespace: Namespace,
    mut jobs: Vec<TreeJob>,
    lock_mode: LockMode,
) -> Vec<TreeJob> {
    let mut results = Vec::new();
    match attempt(&store, &namespace, &jobs, lock_mode, &mut results).await {
        Ok(()) => {}
        // A refusal may depend on an earlier change, which is in doubt.
        Err(StoreError::Unknown) => {
            for result in &mut results {
                let is_in_doubt = matches!(result, Ok(Attempt::Done(_)));
                *result =
                    Err(if is_in_doubt { Error::OutcomeUnknown } else { Error::StoreUnavailable });
            }
        }
        Err(failure) => {
            jobs.iter().for_each(|job| job.permissions.call.roll_back());
            if lock_mode == LockMode::SkipLocked && matches!(failure, StoreError::Busy(_)) {
                return jobs;
            }
            if jobs.len() > 1
                && matches!(
                    failure,
                    StoreError::Internal(_) | StoreError::Corrupt(_) | StoreError::Denied(_)
                )
            {
                tracing::warn!(%failure, "changes of a tree failed; running them one by one");
                jobs.iter_mut().for_each(|job| job.runs_alone = true);
                return jobs;
            }
            results = vec![Err(Error::from(failure)); jobs.len()];
        }
    }

    let unanswered = jobs.split_off(results.len());
    for (job, result) in jobs.into_iter().zip(results) {
        // The caller may have disconnected.
        let _ = job.reply.send(result);
    }
    unanswered
}

/// Adds a result for each of the first jobs, in order, and commits.
async fn attempt(
    store: &Store,
    namespace: &Namespace,
    jobs: &[TreeJob],
    lock_mode: LockMode,
    results: &mut Vec<Result<Attempt<Node>, Error>>,
) -> Result<(), StoreError> {
    let changes: Vec<&Change> = jobs.iter().map(|job| &job.change).collect();
    let mut tx = store.begin_tree_changes(namespace, &changes, lock_mode).await?;
    // Held until the outcome of the commit is known, so that a reload waits for it.
    let mut commits = Vec::new();
    for TreeJob { change, scope, permissions, .. } in &jobs[..tx.change_count()] {
        let planned = match permissions.begin_commit() {
            Ok(Attempt::Done(commit)) => {
                commits.push(commit);
                tx.plan(change, &|path| scope.covers(path))
            }
            Ok(Attempt::Again(cause)) => {
                results.push(Ok(Attempt::Again(cause)));
                continue;
            }
            Err(error) => Err(error),
        };
        match planned {
            Ok(plan) => {
                let node = tx.apply(&change.id, plan, &permissions.people).await?;
                results.push(Ok(Attempt::Done(node)));
            }
            Err(refusal) => {
                permissions.call.roll_back();
                results.push(Err(refusal));
            }
        }
    }
    tx.commit().await
}
