//! One batch of jobs: a transaction that locks, reads, calls [the rules](decide_jobs), writes and
//! commits.

use std::{collections::BTreeSet, sync::Arc};

use approval_api::names::Namespace;
use approval_core::{
    approval::{ApprovalKey, Event, EventKind, PartialApproval},
    error::Error,
};
use approval_runtime::telemetry::{metrics::METRICS, traces};
use approval_store::{
    Store, StoreError, WRITE_OUTAGE,
    batch::{self, BatchReads, BatchTransaction, LOCK_RETRY_TIMEOUT, LockMode, Subjects},
    log::append::Committed,
};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::Instant;

use super::{
    MAX_CONCURRENCY, Shared,
    in_doubt::find_outcome,
    job::{self, Effect, Job},
    queue::Lane,
    steps::{decide_jobs, needing_paths},
};
use crate::retry::log_retry;

/// How many times a batch is attempted if the database was unreachable or rolled it back.
const MAX_ATTEMPTS: u32 = 2;

/// Runs a batch and replies to its callers.
///
/// If the jobs' approvals are too large to read together, the halves of the batch run in turn. If a
/// single job may have caused a failure, each job is rerun on its own, so that it cannot fail the
/// others.
pub(super) async fn run(shared: Arc<Shared>, jobs: Vec<Job>, lane: Lane) {
    let mut parts = vec![jobs];
    while let Some(jobs) = parts.pop() {
        match run_together(&shared, jobs, &lane).await {
            None => {}
            Some(Split::Halves(jobs)) => push_halves(&mut parts, jobs),
            Some(Split::OneByOne(jobs)) => {
                let each = jobs.into_iter().map(|job| run_together(&shared, vec![job], &lane));
                stream::iter(each).for_each_concurrent(MAX_CONCURRENCY, |one| one.map(drop)).await;
            }
        }
    }
}

/// How to run the jobs of a batch that has failed as a whole. There are at least two.
enum Split {
    Halves(Vec<Job>),
    OneByOne(Vec<Job>),
}

/// Pushes the halves of some jobs onto a stack, with the older half on top.
pub(super) fn push_halves(stack: &mut Vec<Vec<Job>>, mut jobs: Vec<Job>) {
    stack.push(jobs.split_off(jobs.len() / 2));
    stack.push(jobs);
}

/// Runs jobs in one transaction and replies to their callers, unless they must be split.
async fn run_together(shared: &Arc<Shared>, mut jobs: Vec<Job>, lane: &Lane) -> Option<Split> {
    let mut attempts = 0;
    loop {
        // Nothing is consumed for a caller that has disconnected.
        jobs.retain(|job| !job.is_abandoned());
        if jobs.is_empty() {
            return None;
        }

        attempts += 1;
        let job_traces: Vec<_> = jobs.iter().map(|job| job.trace.clone()).collect();
        let work = attempt(shared, &mut jobs, lane);
        let result = traces::batch("executor.commit", job_traces.iter(), work).await;

        // Unless its outcome is unknown, a failed attempt has changed nothing. Record that in each
        // call's state, so that a timeout can say so.
        if result.as_ref().is_err_and(|failure| !matches!(failure, StoreError::Unknown)) {
            jobs.iter().for_each(|job| job.permissions.call.roll_back());
        }

        match result {
            Ok(Ended { committed, changed }) => {
                reply(shared, jobs, committed.as_ref());
                if !changed.is_empty() {
                    WRITE_OUTAGE.record_success();
                }
                // Announce the changes only after the callers have their replies.
                let announcer = shared.store.announcer();
                changed.iter().for_each(|namespace| announcer.announce(namespace));
                return None;
            }
            // This is no failed attempt. The loop repeats only if the history changes again.
            Err(StoreError::OtherHistory) if !shared.store.expects_changed_history() => {
                attempts -= 1;
                if let Err(error) = shared.adopt_history().await {
                    // The outcome of the cancellations may be unknown, but not that of these jobs.
                    log_retry(&error, "cannot cancel the approvals of an earlier history yet");
                    fail(jobs, StoreError::OtherHistory);
                    return None;
                }
            }
            Err(StoreError::TooLarge) if jobs.len() > 1 => return Some(Split::Halves(jobs)),
            Err(
                failure @ (StoreError::Internal(_)
                | StoreError::Corrupt(_)
                | StoreError::Denied(_)
                | StoreError::Busy(_)),
            ) if jobs.len() > 1 => {
                tracing::warn!(%failure, "a batch failed; running its commands one by one");
                return Some(Split::OneByOne(jobs));
            }
            Err(failure @ StoreError::Unavailable { .. }) if attempts < MAX_ATTEMPTS => {
                failure.log("retrying a batch");
            }
            Err(StoreError::Unknown) => {
                fail_after_unknown_commit(jobs);
                return None;
            }
            Err(failure) => {
                fail(jobs, failure);
                return None;
            }
        }
    }
}

/// Only jobs with a prepared success are in doubt. The rest were refused, blocked or told to start
/// over, so the commit has no effect on them.
fn fail_after_unknown_commit(jobs: Vec<Job>) {
    for job in jobs {
        let is_in_doubt = job.needs_commit();
        job.fail(if is_in_doubt { Error::OutcomeUnknown } else { Error::StoreUnavailable });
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

fn reply(shared: &Arc<Shared>, jobs: Vec<Job>, committed: Option<&Committed>) {
    let mut to_look_up = Vec::new();
    for job in jobs {
        match job.effect {
            Effect::Blocked if job.may_be_looked_up() => to_look_up.push(job),
            Effect::Blocked => shared.queue_in_lane(Lane::Of(job.namespace.clone()), vec![job]),
            Effect::Decided => match committed {
                Some(proof) => job.reply(proof),
                None => job.reply_without_commit(),
            },
        }
    }
    shared.look_up(to_look_up);
}

/// A transaction that has ended as intended.
struct Ended {
    /// `None` if it was rolled back, because no reply needed a commit.
    committed: Option<Committed>,
    /// The namespaces whose logs have grown.
    changed: BTreeSet<Namespace>,
}

/// Decides all jobs in one transaction.
async fn attempt(shared: &Shared, jobs: &mut [Job], lane: &Lane) -> Result<Ended, StoreError> {
    let Shared { store, seen, recent, .. } = shared;
    let (tx, mut reads) = lock_and_read(store, jobs, lane).await?;
    tx.read_paths(&needing_paths(jobs, &reads), &mut reads).await?;
    let heads = reads.heads.clone();
    update_stuck_logs(shared, jobs, &reads, lane);

    // A policy reload waits for these guards, so keep them until the outcome of COMMIT is known.
    let (_reload_guards, changes) = decide_jobs(jobs, reads);
    let events = &changes.entries;
    // The approvals whose deadlines this batch has checked. The write stores when each is due next.
    let rescheduled: Vec<ApprovalKey> = jobs
        .iter()
        .filter(|job| job.is_deadline() && job.needs_commit())
        .filter_map(Job::target)
        .collect();

    if events.is_empty() && !jobs.iter().any(Job::needs_commit) {
        tx.rollback().await?;
        return Ok(Ended { committed: None, changed: BTreeSet::new() });
    }

    let new_events = tx.new_events(events, heads)?;
    let start = Instant::now();
    let committed = match batch::write_and_commit(tx, &new_events, &changes, &rescheduled).await {
        Err(StoreError::Unknown) => {
            let outcome = find_outcome(store, &new_events, start).await;
            count_unknown_commit(&outcome, jobs);
            outcome?
        }
        committed => committed?,
    };

    for event in events.iter().filter_map(|(_, entry)| entry.of_approval()) {
        count(event);
        recent.record(&event.approval);
        if event.kind == EventKind::Approved {
            let request = &event.approval.request;
            seen.forget(&request.namespace, &request.operation);
        }
    }
    let changed = changes.entries.into_iter().map(|(namespace, _)| namespace).collect();
    Ok(Ended { committed: Some(committed), changed })
}

/// Marks a namespace as stuck if the transaction has not locked its log, so `reads.heads` has no
/// entry for it. Only a batch in the namespace's own lane clears that mark.
fn update_stuck_logs(shared: &Shared, jobs: &[Job], reads: &BatchReads, lane: &Lane) {
    for Job { namespace, .. } in jobs {
        if !reads.heads.contains_key(namespace) {
            shared.stuck_logs.lock().insert(namespace.clone());
        } else if *lane != Lane::Shared {
            shared.stuck_logs.lock().remove(namespace);
        }
    }
}

fn count_unknown_commit(outcome: &Result<Committed, StoreError>, jobs: &[Job]) {
    let counter = match outcome {
        Ok(_) => &METRICS.unknown_commit_committed,
        Err(StoreError::Unavailable { .. }) => &METRICS.unknown_commit_rolled_back,
        Err(_) => &METRICS.unknown_commit_unresolved,
    };

    // Once for each namespace, regardless of which others share the batch.
    let answered = jobs.iter().filter(|job| job.needs_commit());
    let namespaces: BTreeSet<&Namespace> = answered.map(|job| &job.namespace).collect();
    counter.inc_by(namespaces.len() as u64);
}

/// Counts an event after its commit.
fn count(event: &Event<PartialApproval>) {
    METRICS.events.with_label_values(&[event.kind.as_str()]).inc();
    let seconds = match event.kind {
        EventKind::Approved => &METRICS.seconds_to_approve,
        EventKind::Denied => &METRICS.seconds_to_deny,
        _ => return,
    };
    let after = event.time.duration_since(event.approval.request.create_time);
    seconds.observe(after.as_secs_f64());
}

/// Begins a transaction that has locked and read what the batch depends on. In the shared lane, it
/// may fail to get some locks. The jobs that need those locks then go to a lookup or to their
/// namespace's own lane.
async fn lock_and_read(
    store: &Store,
    jobs: &[Job],
    lane: &Lane,
) -> Result<(BatchTransaction, BatchReads), StoreError> {
    let subjects = Subjects {
        namespaces: jobs.iter().map(|job| job.namespace.clone()).collect(),
        targets: jobs.iter().filter_map(Job::target).collect(),
        denied: targets_where(jobs, Job::denies),
        with_stops: targets_where(jobs, Job::needs_stops),
        with_path: targets_where(jobs, Job::needs_path),
        calls: job::calls(jobs),
        passkeys: jobs.iter().flat_map(Job::passkeys).copied().collect(),
    };

    loop {
        let begun = match lane {
            Lane::Shared => store.lock_and_read_with_short_wait(&subjects).await,
            Lane::Of(_) => lock_and_read_own(store, &subjects).await,
        };
        match begun {
            // This is the first job in a namespace.
            Err(StoreError::NoLog) => store.create_logs(&subjects.namespaces).await?,
            begun => return begun,
        }
    }
}

fn targets_where(jobs: &[Job], condition: fn(&Job) -> bool) -> Vec<ApprovalKey> {
    jobs.iter().filter(|job| condition(job)).filter_map(Job::target).collect()
}

/// Begins a namespace's own batch, which needs all its locks. It waits for them, but never for an
/// approval while it holds the log.
async fn lock_and_read_own(
    store: &Store,
    subjects: &Subjects<'_>,
) -> Result<(BatchTransaction, BatchReads), StoreError> {
    let deadline = Instant::now() + LOCK_RETRY_TIMEOUT;
    let mut permit_queue = store.lock_wait();
    loop {
        // Only a limited number of connections may wait for locks. If no permit arrives soon, try
        // once to get the locks without waiting.
        let permit = permit_queue.permit().await;
        let lock_mode = if permit.is_some() { LockMode::Wait } else { LockMode::SkipLocked };
        let (tx, reads) = store.lock_and_read(subjects, lock_mode).await?;
        let has_log = !reads.heads.is_empty();
        if has_log && reads.blocked.is_empty() {
            return Ok((tx, reads));
        }
        tx.rollback().await?;
        if Instant::now() >= deadline {
            // `Busy` makes `run` retry each job alone, so that only the jobs that need the locked
            // approval fail.
            return Err(if has_log {
                StoreError::Busy("another session has locked an approval".to_owned())
            } else {
                StoreError::unavailable("another session has locked the log")
            });
        }
        if let (LockMode::Wait, Some(blocked)) = (lock_mode, reads.blocked.first()) {
            store.wait_for_approval(blocked).await?;
        }
    }
}
