//! Changes of the tree wait in their namespace's queue in memory, and then share one transaction.
//!
//! So an import uses one connection however many calls it makes at once, and a stop waits for at
//! most one of its transactions on each server.

use std::sync::Arc;

use approval_api::names::Namespace;
use approval_core::{
    approval::tree::{Change, Node},
    error::Error,
};
use approval_store::{
    Store, StoreError,
    batch::{LockMode, LockWait},
};
use tokio::sync::{Semaphore, oneshot};

use super::{
    Executor, MAX_BATCH_SIZE, Shared,
    queue::{Lane, Queues},
    received,
};
use crate::{
    attempt::Attempt,
    auth::{Scope, commit_permissions::CommitPermissions},
};

/// How many namespaces change their trees at once. Calls and stops need connections too.
const MAX_TRANSACTIONS: usize = 3;

pub(super) struct TreeQueues {
    waiting: Queues<TreeJob>,
    /// It is fair, so a namespace with a backlog queues behind the others after each transaction.
    transactions: Semaphore,
}

impl Default for TreeQueues {
    fn default() -> Self {
        Self { waiting: Queues::default(), transactions: Semaphore::new(MAX_TRANSACTIONS) }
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

async fn run_queue(shared: Arc<Shared>, namespace: Namespace) {
    let TreeQueues { waiting, transactions } = &shared.tree_changes;
    let lane = Lane::Of(namespace.clone());
    // The first attempt never waits, so imports leave the permits to blocked namespaces.
    let mut blocked: Option<LockWait<'_>> = None;
    loop {
        let lock_wait = match &mut blocked {
            Some(queued) => queued.permit().await,
            None => None,
        };
        // A wait for a lock has its own permit, so locked logs leave these to other namespaces.
        let _permit = if lock_wait.is_some() { None } else { transactions.acquire().await.ok() };
        let Some(mut jobs) = waiting.take(&lane) else { return };
        jobs.retain(|job| job.permissions.call.timeout_error().is_none());
        let Some(first) = jobs.first() else { continue };
        let size = if first.runs_alone { 1 } else { jobs.len().min(MAX_BATCH_SIZE) };
        waiting.put_back(&lane, jobs.split_off(size));
        let lock_mode = if lock_wait.is_some() { LockMode::Wait } else { LockMode::SkipLocked };
        let batch = run_batch(shared.store.clone(), namespace.clone(), jobs, lock_mode);
        // In a separate task, so that a panic fails only these callers and the queue continues.
        match tokio::spawn(batch).await {
            Ok(unanswered) => {
                let is_blocked = lock_mode == LockMode::SkipLocked && unanswered.len() == size;
                let queued = blocked.take();
                blocked = is_blocked.then(|| queued.unwrap_or_else(|| shared.store.lock_wait()));
                waiting.put_back(&lane, unanswered);
            }
            Err(panic) => tracing::error!(%panic, "a change of the tree panicked"),
        }
    }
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
