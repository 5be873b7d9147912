//! Turns the jobs of a batch into steps for [the rules](apply_steps), and the rules' answers into
//! replies. A job becomes a step only if the batch holds the locks that the job needs, and the
//! caller's permissions are still valid.

use std::{collections::BTreeMap, mem, sync::Arc};

use approval_api::names::WorkspaceId;
use approval_core::{
    approval::{
        Approval, ApprovalKey, State,
        batch::{Changes, Snapshot, Step, apply_steps},
        gate::RequireInputs,
        people::People,
        transition::Command,
    },
    error::Error,
};
use approval_store::batch::BatchReads;
use jiff::Timestamp;
use uuid::Uuid;

use super::job::{Effect, Job, Task};
use crate::{
    attempt::{Attempt, RetryCause},
    auth::commit_permissions::Commit,
};

/// A job that the rules can decide.
struct Ready<'a> {
    step: Step<'a>,
    /// A guard that makes a policy reload wait until it is dropped.
    reload_guard: Commit,
}

/// Why a job has no step in this batch.
enum Exclusion {
    /// Another transaction holds a lock that the job needs.
    Blocked,
    /// The caller must repeat its checks and submit the job again.
    SentBack(RetryCause),
    Refused(Error),
}

/// The approvals that seem to have a verdict that no longer counts, and whose workspace's ancestors
/// were not read. The approver's role may have moved to one of those.
pub(super) fn needing_paths(jobs: &[Job], reads: &BatchReads) -> Vec<ApprovalKey> {
    let mut keys = Vec::new();
    for job in jobs {
        if let Some(policy) = &job.permissions.policy
            && let Some(approval) = counted_approval(job, reads)
            && !reads.paths.contains_key(&approval.key())
            && !policy.lapses(&approval, &[]).is_empty()
        {
            keys.push(approval.key());
        }
    }
    keys
}

/// The approval whose verdicts a job may count.
fn counted_approval(job: &Job, reads: &BatchReads) -> Option<Approval> {
    match job.target() {
        Some(key) => reads.snapshot.whole(&key).ok(),
        None => reads.inputs.get(&job.id)?.open.clone(),
    }
}

/// The people of the job's policy, and what the approvers of its approval have lost since.
fn people_for(job: &Job, reads: &BatchReads) -> Arc<People> {
    match (&job.permissions.policy, counted_approval(job, reads)) {
        (Some(policy), Some(approval)) => {
            let path = reads.paths.get(&approval.key()).map(Vec::as_slice).unwrap_or_default();
            policy.people_for(&approval, path)
        }
        _ => job.permissions.people.clone(),
    }
}

/// Lets the rules decide the jobs that are ready, and prepares the replies. Returns the changes to
/// write, and for each step a guard that makes a policy reload wait. Keep the guards until the
/// outcome of COMMIT is known.
pub(super) fn decide_jobs(jobs: &mut [Job], mut reads: BatchReads) -> (Vec<Commit>, Changes) {
    let people: Vec<Arc<People>> = jobs.iter().map(|job| people_for(job, &reads)).collect();
    // The steps own the inputs and borrow the paths, so move both out of `reads`.
    let mut inputs = mem::take(&mut reads.inputs);
    let paths = mem::take(&mut reads.paths);

    let mut steps = Vec::new();
    let mut reload_guards = Vec::new();
    let mut exclusions = BTreeMap::new();
    for (job, people) in jobs.iter().zip(&people) {
        match admit(job, people, inputs.remove(&job.id), &reads, &paths) {
            Ok(Ready { step, reload_guard }) => {
                steps.push((job.id, step));
                reload_guards.push(reload_guard);
            }
            Err(exclusion) => {
                exclusions.insert(job.id, exclusion);
            }
        }
    }
    let (mut answers, changes) = apply_steps(reads.snapshot, steps);

    for job in jobs {
        match (exclusions.remove(&job.id), answers.remove(&job.id)) {
            (Some(Exclusion::Blocked), _) => job.effect = Effect::Blocked,
            (Some(Exclusion::SentBack(cause)), _) => job.send_back(cause),
            (Some(Exclusion::Refused(error)), _) => job.refuse(error),
            (None, Some(answer)) => job.accept(answer),
            (None, None) => job.refuse(Error::internal("a step without an answer")),
        }
    }
    (reload_guards, changes)
}

/// Turns a job into a step, or says why it is left out. `inputs` is `None` unless the job is a call
/// to the gate and the batch has locked the call's approvals.
fn admit<'a>(
    job: &'a Job,
    people: &'a People,
    inputs: Option<RequireInputs>,
    reads: &BatchReads,
    paths: &'a BTreeMap<ApprovalKey, Vec<WorkspaceId>>,
) -> Result<Ready<'a>, Exclusion> {
    if is_blocked(job, reads) {
        return Err(Exclusion::Blocked);
    }

    match &job.task {
        Task::Require(call, _) => {
            let inputs = Box::new(inputs.ok_or(Exclusion::Blocked)?);
            let step = Step::Require { call, inputs, people, new_id: new_id(reads.snapshot.now) };
            Ok(Ready { step, reload_guard: begin_commit(job)? })
        }
        Task::Command(id, command, _) => {
            let reload_guard = begin_commit(job)?;
            let key = (job.namespace.clone(), *id);
            let path = paths.get(&key).map(Vec::as_slice).unwrap_or_default();
            let role_workspace =
                check_scope(job, &key, path, &reads.snapshot).map_err(Exclusion::Refused)?;
            check_confirmation(job, command, &key, &reads.snapshot).map_err(Exclusion::Refused)?;
            if may_be_outdated(job, &key, &reads.snapshot) {
                return Err(Exclusion::SentBack(RetryCause::TermsUnchecked));
            }
            Ok(Ready { step: Step::Command { key, command, role_workspace, people }, reload_guard })
        }
        Task::Deadlines(id, _) => {
            let key = (job.namespace.clone(), *id);
            let path = paths.get(&key).map(Vec::as_slice).unwrap_or_default();
            let step = Step::Deadlines { key, path };
            Ok(Ready { step, reload_guard: begin_commit(job)? })
        }
    }
}

/// Whether the batch lacks the lock of the namespace's log, or of the approval that the job names.
/// A denial, or a call with a budget or a series, also depends on other approvals. Such a job waits
/// if the batch failed to lock any approval in the namespace.
fn is_blocked(job: &Job, reads: &BatchReads) -> bool {
    if !reads.heads.contains_key(&job.namespace) {
        return true;
    }

    let target = job.target();
    reads.blocked.iter().any(|key| {
        let (namespace, _) = key;
        target.as_ref() == Some(key) || (job.needs_related() && *namespace == job.namespace)
    })
}

fn begin_commit(job: &Job) -> Result<Commit, Exclusion> {
    match job.begin_commit().map_err(Exclusion::Refused)? {
        Attempt::Done(reload_guard) => Ok(reload_guard),
        Attempt::Again(cause) => Err(Exclusion::SentBack(cause)),
    }
}

/// Checks that the caller's role covers the approval that a command names. `path` is the approval's
/// workspace and its ancestors, as read under the lock. Returns the workspace on which the role was
/// granted, or `None` if the role applies to all workspaces.
fn check_scope<'a>(
    job: &Job,
    key: &ApprovalKey,
    path: &'a [WorkspaceId],
    snapshot: &Snapshot,
) -> Result<Option<&'a WorkspaceId>, Error> {
    let Some(scope_check) = &job.permissions.scope_check else { return Ok(None) };
    scope_check.check(&snapshot.whole(key)?, path)
}

/// Checks the caller's fresh login or passkey, if the command and its request need one.
fn check_confirmation(
    job: &Job,
    command: &Command,
    key: &ApprovalKey,
    snapshot: &Snapshot,
) -> Result<(), Error> {
    if !command.needs_confirmation() {
        return Ok(());
    }
    // Login times use this server's clock.
    job.permissions.confirm(&snapshot.whole(key)?.request, Timestamp::now())
}

/// Whether the job approves a pending request that was made under an older policy, and the current
/// policy may refuse the request or set stricter terms. Only approving verdicts and those of
/// reviewers have a `terms_check`.
fn may_be_outdated(job: &Job, key: &ApprovalKey, snapshot: &Snapshot) -> bool {
    let Some(policy) = &job.permissions.terms_check else { return false };
    snapshot.whole(key).is_ok_and(|approval| {
        approval.state() == State::Pending
            && !approval.has_expired(snapshot.now)
            && policy.may_have_outdated(&approval.request)
    })
}

/// A UUIDv7 (RFC 9562 section 5.7) of the database's time, so that ids sort by time across all
/// servers.
fn new_id(now: Timestamp) -> Uuid {
    let seconds = now.as_second().max(0).cast_unsigned();
    let nanoseconds = now.subsec_nanosecond().max(0).cast_unsigned();
    Uuid::new_v7(uuid::Timestamp::from_unix(uuid::NoContext, seconds, nanoseconds))
}
