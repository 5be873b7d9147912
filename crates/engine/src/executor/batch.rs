//! One batch of commands: a transaction that locks, reads, calls [the rules](decide), writes and
//! commits.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::{
    approval::{
        ApprovalKey, Event, EventKind, State,
        batch::{Changes, Step, decide},
        gate::RequireInputs,
    },
    error::Error,
};
use approval_runtime::telemetry::{metrics::METRICS, traces};
use approval_store::{
    Store, StoreError, WRITE_OUTAGE,
    batch::{self, BatchReads, BatchTransaction, LOCK_RETRY_TIMEOUT, LockMode, Subjects},
};
use futures_util::{FutureExt, StreamExt, stream};
use jiff::Timestamp;
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    MAX_CONCURRENCY, Shared,
    in_doubt::find_outcome,
    job::{Effect, Job, Task},
    queue::Lane,
};
use crate::{
    attempt::{Attempt, RetryCause},
    auth::commit_permissions::Commit,
};

/// How many times a batch is attempted if the database was unreachable or rolled it back.
const MAX_ATTEMPTS: u32 = 2;

/// Runs a batch and replies to its callers.
///
/// If a single command may have caused a failure, each command is rerun on its own, so that it
/// cannot fail the others.
pub(super) async fn run(shared: Arc<Shared>, jobs: Vec<Job>, is_shared: bool) {
    let failed = run_together(&shared, jobs, is_shared).await;
    let each = failed.into_iter().map(|job| run_together(&shared, vec![job], is_shared));
    stream::iter(each).for_each_concurrent(MAX_CONCURRENCY, |work| work.map(drop)).await;
}

/// Runs commands in one transaction and replies to their callers. Returns the jobs if there are
/// several and one of them may have caused the failure.
async fn run_together(shared: &Arc<Shared>, mut jobs: Vec<Job>, is_shared: bool) -> Vec<Job> {
    let mut attempts = 0;
    loop {
        // Nothing is consumed for a caller that has disconnected.
        jobs.retain(|job| !job.is_abandoned());
        if jobs.is_empty() {
            return jobs;
        }
        attempts += 1;
        let calls: Vec<_> = jobs.iter().map(|job| job.trace.clone()).collect();
        let work = attempt(shared, &mut jobs, is_shared);
        let result = traces::batch("executor.commit", calls.iter(), work).await;
        if result.as_ref().is_err_and(|failure| !matches!(failure, StoreError::Unknown)) {
            jobs.iter().for_each(|job| job.permissions.call.roll_back());
        }
        match result {
            Ok(changed) => {
                reply(shared, jobs);
                if !changed.is_empty() {
                    WRITE_OUTAGE.record_success();
                }
                // Announce the changes only after the callers have their replies.
                let announcer = shared.store.announcer();
                changed.iter().for_each(|namespace| announcer.announce(namespace));
                return Vec::new();
            }
            Err(
                failure @ (StoreError::Internal(_) | StoreError::Corrupt(_) | StoreError::Busy(_)),
            ) if jobs.len() > 1 => {
                tracing::warn!(%failure, "a batch failed; running its commands one by one");
                return jobs;
            }
            Err(failure @ StoreError::Unavailable { .. }) if attempts < MAX_ATTEMPTS => {
                failure.log("retrying a batch");
            }
            Err(StoreError::Unknown) => {
                // The others were refused or postponed, so the commit has no effect on them.
                for job in jobs {
                    let is_in_doubt = job.needs_commit();
                    job.fail(if is_in_doubt {
                        Error::OutcomeUnknown
                    } else {
                        Error::StoreUnavailable
                    });
                }
                return Vec::new();
            }
            Err(failure) => {
                fail(jobs, failure);
                return Vec::new();
            }
        }
    }
}

/// Reports a database failure to all callers.
pub(super) fn fail(jobs: Vec<Job>, failure: StoreError) {
    // An internal error is logged under the first trace.
    let trace = jobs.iter().find_map(|job| job.trace.attach());
    let error = Error::from(failure);
    drop(trace);
    jobs.into_iter().for_each(|job| job.fail(error.clone()));
}

fn reply(shared: &Arc<Shared>, jobs: Vec<Job>) {
    let mut again = Vec::new();
    for job in jobs {
        match job.effect {
            Effect::LookUpAgain => again.push(job),
            Effect::Blocked => shared.commit_in(Lane::Of(job.namespace.clone()), vec![job]),
            Effect::Decided => job.reply(),
        }
    }
    shared.look_up_again(again);
}

/// Decides all commands in one transaction. When it returns without an error, their effects are
/// durable. Returns the namespaces whose logs have grown.
async fn attempt(
    shared: &Shared,
    jobs: &mut [Job],
    is_shared: bool,
) -> Result<BTreeSet<Namespace>, StoreError> {
    let Shared { store, seen, .. } = shared;
    let (tx, reads) = begin(store, jobs, is_shared).await?;
    let heads = reads.heads.clone();
    for Job { namespace, .. } in &*jobs {
        if !heads.contains_key(namespace) {
            shared.stuck_logs.lock().insert(namespace.clone());
        } else if !is_shared {
            shared.stuck_logs.lock().remove(namespace);
        }
    }
    // Held until the outcome of COMMIT is known.
    let (_commits, changes) = decide_jobs(jobs, reads);
    let events = &changes.entries;
    let rescheduled: Vec<ApprovalKey> = jobs
        .iter()
        .filter(|job| job.is_deadline() && job.needs_commit())
        .filter_map(Job::named)
        .collect();
    if events.is_empty() && !jobs.iter().any(Job::needs_commit) {
        tx.rollback().await?;
        return Ok(BTreeSet::new());
    }
    let new_events = tx.new_events(events, heads)?;
    let start = Instant::now();
    match batch::write_and_commit(tx, &new_events, &changes, &rescheduled).await {
        Err(StoreError::Unknown) => {
            let outcome = find_outcome(store, &new_events, start).await;
            let counter = match &outcome {
                Ok(()) => &METRICS.unknown_commit_committed,
                Err(StoreError::Unavailable { .. }) => &METRICS.unknown_commit_rolled_back,
                Err(_) => &METRICS.unknown_commit_unresolved,
            };
            // Once for each namespace, regardless of which others share the batch.
            let answered = jobs.iter().filter(|job| job.needs_commit());
            let namespaces: BTreeSet<&Namespace> = answered.map(|job| &job.namespace).collect();
            counter.inc_by(namespaces.len() as u64);
            outcome?;
        }
        committed => committed?,
    }
    for event in events.iter().filter_map(|(_, entry)| entry.of_approval()) {
        count(event);
        if event.kind == EventKind::Approved {
            seen.approve(&event.approval);
        }
    }
    Ok(changes.entries.into_iter().map(|(namespace, _)| namespace).collect())
}

/// Counts an event after its commit.
fn count(event: &Event) {
    METRICS.events.with_label_values(&[event.kind.as_str()]).inc();
    let seconds = match event.kind {
        EventKind::Approved => &METRICS.seconds_to_approve,
        EventKind::Denied => &METRICS.seconds_to_deny,
        _ => return,
    };
    let after = event.time.duration_since(event.approval.request.create_time);
    seconds.observe(after.as_secs_f64());
}

/// Begins a transaction that has locked and read everything the batch depends on.
async fn begin(
    store: &Store,
    jobs: &[Job],
    is_shared: bool,
) -> Result<(BatchTransaction, BatchReads), StoreError> {
    let keys = |which: fn(&Job) -> bool| {
        jobs.iter().filter(move |job| which(job)).filter_map(Job::named).collect()
    };
    let subjects = Subjects {
        namespaces: jobs.iter().map(|job| job.namespace.clone()).collect(),
        named: jobs.iter().filter_map(Job::named).collect(),
        denied: keys(Job::denies),
        with_stops: keys(Job::needs_stops),
        with_path: keys(Job::needs_path),
        calls: jobs.iter().filter_map(Job::call).collect(),
        found: jobs.iter().flat_map(|job| job.found.iter().cloned()).collect(),
        passkeys: jobs.iter().flat_map(Job::passkeys).copied().collect(),
        waits_briefly: is_shared,
    };
    let deadline = Instant::now() + LOCK_RETRY_TIMEOUT;
    let mut queued = store.lock_wait();
    loop {
        let permit = if is_shared { None } else { queued.permit().await };
        let lock_mode = if permit.is_some() { LockMode::Wait } else { LockMode::SkipLocked };
        match store.lock_and_read(&subjects, lock_mode).await {
            // This is the first command in a namespace.
            Err(StoreError::NoLog) => store.create_logs(&subjects.namespaces).await?,
            // A namespace's own batch needs all its locks.
            Ok((tx, reads))
                if !is_shared && (reads.heads.is_empty() || !reads.blocked.is_empty()) =>
            {
                tx.rollback().await?;
                if Instant::now() >= deadline {
                    // After `Busy`, the commands that don't need that approval run on their own.
                    return Err(if reads.heads.is_empty() {
                        StoreError::unavailable("another session has locked the log")
                    } else {
                        StoreError::Busy("another session has locked an approval".to_owned())
                    });
                }
            }
            begun => return begun,
        }
    }
}

/// Lets the rules decide the jobs that are ready, and prepares the replies.
fn decide_jobs(jobs: &mut [Job], mut reads: BatchReads) -> (Vec<Commit>, Changes) {
    let mut all_inputs = std::mem::take(&mut reads.inputs).into_iter();
    let mut commits = Vec::new();
    let mut ready = Vec::new();
    let mut ready_inputs = Vec::new();
    let mut permitted_paths = Vec::new();
    for job in jobs {
        let inputs = job.call().and_then(|_| all_inputs.next());
        if let Some(effect) = postponement(job, inputs.as_ref(), &reads) {
            job.effect = effect;
            continue;
        }
        let commit = match job.begin_commit() {
            Ok(Attempt::Done(commit)) => commit,
            Ok(Attempt::Again(cause)) => {
                job.send_back(cause);
                continue;
            }
            Err(error) => {
                job.refuse(error);
                continue;
            }
        };
        match check_scope(job, &reads) {
            // Without inputs, we can't tell whether a denial is active.
            Ok(_) if job.call().is_some() && inputs.is_none() => {
                job.refuse(Error::internal("a call without its inputs"));
            }
            Ok(_) if may_be_outdated(job, &reads) => job.send_back(RetryCause::TermsUnchecked),
            Ok(permitted) => {
                commits.push(commit);
                permitted_paths.push(permitted);
                ready.push(job);
                ready_inputs.push(inputs);
            }
            Err(error) => job.refuse(error),
        }
    }
    let BatchReads { snapshot, paths, .. } = reads;
    let steps = ready.iter().zip(ready_inputs).zip(&permitted_paths);
    let steps = steps.map(|((job, inputs), permitted)| {
        let key = |id: &Uuid| (job.namespace.clone(), *id);
        let people = &*job.permissions.people;
        match &job.task {
            Task::Require(call, _) => {
                let inputs = Box::new(inputs.unwrap_or_default());
                Step::Require { call, inputs, people, new_id: new_id(snapshot.now) }
            }
            Task::Command(id, command, _) => {
                Step::Command { key: key(id), command, path: permitted, people }
            }
            Task::Deadlines(id, _) => {
                Step::Deadlines { key: key(id), path: path(&paths, &key(id)) }
            }
        }
    });
    let steps = steps.collect();
    let (answers, changes) = decide(snapshot, steps);
    ready.into_iter().zip(answers).for_each(|(job, answer)| job.accept(answer));
    (commits, changes)
}

/// What to do with a job whose log or approvals the batch has not locked. `None` if it holds all
/// the locks.
fn postponement(job: &Job, inputs: Option<&RequireInputs>, reads: &BatchReads) -> Option<Effect> {
    let named = job.named();
    let is_needed = |key: &ApprovalKey| {
        named.as_ref() == Some(key) || job.needs_related() && key.0 == job.namespace
    };
    if !reads.heads.contains_key(&job.namespace) || reads.blocked.iter().any(is_needed) {
        // A lookup may answer a call without a lock.
        let is_new = job.call().is_some() && !job.was_looked_up;
        return Some(if is_new { Effect::LookUpAgain } else { Effect::Blocked });
    }
    let inputs = inputs?;
    let own = [&inputs.open, &inputs.consumed_with_key].into_iter().flatten();
    let unlocked: Vec<ApprovalKey> = own
        .map(|approval| approval.key())
        .filter(|key| !reads.snapshot.approvals.contains_key(key))
        .collect();
    if unlocked.is_empty() {
        None
    } else if unlocked.iter().all(|key| job.found.contains(key)) {
        Some(Effect::Blocked)
    } else {
        Some(Effect::LookUpAgain)
    }
}

/// Checks the caller's permissions for the approval of a command, with the tree as it is under the
/// lock. Returns the path that grants them, which is empty if they apply everywhere.
fn check_scope(job: &Job, reads: &BatchReads) -> Result<Vec<WorkspaceId>, Error> {
    let (Task::Command(id, ..), Some(check)) = (&job.task, &job.permissions.scope_check) else {
        return Ok(Vec::new());
    };
    let key = (job.namespace.clone(), *id);
    let approval = reads.snapshot.approvals.get(&key).ok_or(Error::ApprovalNotFound)?;
    check.check(approval, path(&reads.paths, &key), Timestamp::now())
}

/// Whether the job approves a request that its caller's policy may no longer let run.
fn may_be_outdated(job: &Job, reads: &BatchReads) -> bool {
    let Some(policy) = &job.permissions.terms_check else { return false };
    let approval = job.named().and_then(|key| reads.snapshot.approvals.get(&key));
    approval.is_some_and(|approval| {
        approval.state() == State::Pending
            && !approval.has_expired(reads.snapshot.now)
            && policy.may_have_outdated(&approval.request)
    })
}

fn path<'a>(
    paths: &'a BTreeMap<ApprovalKey, Vec<WorkspaceId>>,
    key: &ApprovalKey,
) -> &'a [WorkspaceId] {
    paths.get(key).map_or(&[], Vec::as_slice)
}

/// A UUIDv7 (RFC 9562 section 5.7) of the database's time, so that ids sort by time across all
/// servers.
fn new_id(now: Timestamp) -> Uuid {
    let seconds = now.as_second().max(0).cast_unsigned();
    let nanoseconds = now.subsec_nanosecond().max(0).cast_unsigned();
    Uuid::new_v7(uuid::Timestamp::from_unix(uuid::NoContext, seconds, nanoseconds))
}
