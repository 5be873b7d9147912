//! Decides a batch of steps. The rules change state only through [`apply_steps`]: the executor
//! calls it with the rows that it has locked, and the model checker with a namespace in memory.
//!
//! [`gate`] and [`transition`] each handle one approval. The rules that span several are here: the
//! order within a batch, the counts for limits and budgets, budget blocks, and the effects of
//! denials, lifted denials, stops and runs on other approvals.
//!
//! Three terms recur:
//!
//! - An operation *runs* when it consumes an approval, or when a budget allows it.
//! - A *budget block* keeps all budgets from allowing an operation, so that a person decides. It
//!   starts when, for example, the operation is denied or its approval is revoked.
//! - The *denial hash* identifies the operations that one denial covers. It equals the request
//!   hash, except behind a proxy. A proxied call can also have *other denial hashes*, for the
//!   variants of its path that a backend may treat alike.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use approval_api::{
    digest::RequestHash,
    names::{Namespace, WorkspaceId},
};
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    Annotations, Approval, ApprovalKey, ApprovalView, CancelCause, Entry, Event, LiftedDenial,
    NewEntry, PartialApproval, Verdict, budget,
    gate::{self, GateOutcome, Require, RequireInputs},
    people::People,
    review::ReviewHistory,
    series::{FirstRequest, Run, Series, SeriesKey},
    stop::Stop,
    transition::{self, Command},
    voiding,
};
use crate::error::Error;

mod calls;
mod commands;

/// The stored state that a batch depends on, read while nobody else can change it.
#[derive(Debug)]
pub struct Snapshot {
    /// The approvals that the steps depend on. An approval is complete if a step names it, or if it
    /// is the one that a call would consume, join or replay. The following open approvals are all
    /// present too, but may have only a summary of their request:
    ///
    /// - for a denial, and for a call with a budget or a series: those with the same denial hash;
    /// - for a call with a budget: those with one of the call's other denial hashes;
    /// - for a call in a series: those of that series.
    ///
    /// If a step denies a request that an earlier denial has already cancelled, the map also has
    /// the approval that was denied then.
    pub approvals: BTreeMap<ApprovalKey, PartialApproval>,
    /// The series of these approvals and of the calls. A missing one is empty.
    pub series: BTreeMap<SeriesKey, Series>,
    /// The stops that cover an approval's workspace. They are read only if a step may lift the
    /// approval's denial, or may close the approval: by a withdrawal, by a change of the tree, or
    /// by denying another request for the same operation.
    pub stops: BTreeMap<ApprovalKey, Vec<Arc<Stop>>>,
    /// Which passkeys of the steps, and of the open approvals' verdicts, were removed.
    pub removed_passkeys: BTreeSet<Uuid>,
    /// For each request that a step may approve: the [lifted denials](Annotations::lifted_denials)
    /// of its operation. A denial that this batch lifts need not be added, because no request for
    /// an operation is pending during a denial's cooldown.
    pub lifted_denials: BTreeMap<ApprovalKey, Vec<LiftedDenial>>,
    /// The history of each pending, reviewable request that a step may decide.
    pub review_histories: BTreeMap<ApprovalKey, ReviewHistory>,
    /// The time of all events of the batch.
    pub now: Timestamp,
}

impl Snapshot {
    /// An approval that a step names.
    ///
    /// # Errors
    ///
    /// [`Error::ApprovalNotFound`], or [`Error::Internal`] if only a part of it was read.
    pub fn whole(&self, key: &ApprovalKey) -> Result<Approval, Error> {
        let approval = self.approvals.get(key).ok_or(Error::ApprovalNotFound)?;
        approval
            .whole()
            .ok_or_else(|| Error::internal(format!("only a part of approval {} was read", key.1)))
    }
}

/// One step of a batch. `people` comes from the policy under which the caller was authorised.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Step<'a> {
    /// A call to the gate. `inputs` were read before the batch. `new_id` is the id for the request
    /// that it may create.
    Require { call: &'a Require, inputs: Box<RequireInputs>, people: &'a People, new_id: Uuid },
    /// A command on an existing approval. `role_workspace` is the workspace on which the caller's
    /// role was granted, and [is stored in a verdict](Verdict::role_workspace).
    Command {
        key: ApprovalKey,
        command: &'a Command,
        role_workspace: Option<&'a WorkspaceId>,
        people: &'a People,
    },
    /// Expires or escalates an approval. `path` is its workspace and the ancestors, nearest first.
    Deadlines { key: ApprovalKey, path: &'a [WorkspaceId] },
    /// The approval's workspace has just been registered below `parent`. Cancels the approval if an
    /// active stop now covers it, and otherwise escalates it if it is pending.
    Register { key: ApprovalKey, parent: &'a WorkspaceId, people: &'a People },
}

/// The result of one step.
#[derive(Debug)]
pub enum Answer {
    /// The answer to [`Step::Require`].
    Gate(Result<GateOutcome, Error>),
    /// The answer to a [`Step::Require`] whose workspace [has moved](gate::has_moved). It has no
    /// effect.
    WorkspaceMoved,
    /// The answer to the other steps: the approval afterwards.
    Command(Result<ApprovalView, Error>),
}

/// An operation of a namespace, by its denial hash.
pub type BlockKey = (Namespace, RequestHash);

/// Everything that a batch writes. It is empty if there are no entries.
#[derive(Debug, Default)]
pub struct Changes {
    /// The new entries of the logs, in order. Each event carries the approval as it is afterwards,
    /// and the store writes the last of these states to the approval's row.
    pub entries: Vec<(Namespace, NewEntry)>,
    /// The budget blocks to delete. Apply this before `started_blocks`.
    pub ended_blocks: BTreeSet<BlockKey>,
    /// The budget blocks to store, unless a later one is stored already.
    pub started_blocks: BTreeMap<BlockKey, Timestamp>,
    /// The lifted denials to store, by the approval that was denied.
    pub lifted_denials: Vec<(ApprovalKey, LiftedDenial)>,
    /// The series whose last run has changed.
    pub last_runs: Vec<(SeriesKey, Arc<Run>)>,
    /// The changed entries of [`Series::first_requests`]. `None`: delete it.
    pub first_requests: Vec<(SeriesKey, RequestHash, Option<FirstRequest>)>,
}

/// Decides the calls to the gate first, and then the other steps. Each step sees the effects of the
/// earlier steps. `J` is a job id, which pairs a step with its answer.
///
/// The calls come first so that no call has to look for a denial in its own batch.
pub fn apply_steps<J: Ord>(
    snapshot: Snapshot,
    mut steps: Vec<(J, Step<'_>)>,
) -> (BTreeMap<J, Answer>, Changes) {
    let series_before = snapshot.series.clone();
    let mut batch = Batch { state: snapshot, changes: Changes::default() };
    // `false` sorts first, and the sort is stable.
    steps.sort_by_key(|(_, step)| !matches!(step, Step::Require { .. }));
    let mut answers = BTreeMap::new();
    for (job, step) in steps {
        let answer = match step {
            Step::Require { call, inputs, .. } if gate::has_moved(call, &inputs) => {
                Answer::WorkspaceMoved
            }
            Step::Require { call, inputs, people, new_id } => {
                Answer::Gate(batch.apply_call(call, *inputs, people, new_id))
            }
            Step::Command { key, command, role_workspace, people } => {
                Answer::Command(batch.apply_command(&key, command, role_workspace, people))
            }
            Step::Deadlines { key, path } => Answer::Command(batch.apply_deadlines(&key, path)),
            Step::Register { key, parent, people } => {
                Answer::Command(batch.apply_registration(&key, parent, people))
            }
        };
        answers.insert(job, answer);
    }
    (answers, batch.finish(&series_before))
}

/// The state after the steps so far, and their changes.
struct Batch {
    state: Snapshot,
    changes: Changes,
}

impl Batch {
    /// Voids the verdicts of removed passkeys, before a step can count them.
    fn void_removed_passkeys(&mut self, key: &ApprovalKey, people: &People) {
        let removed = &self.state.removed_passkeys;
        if removed.is_empty() {
            return;
        }
        let Ok(approval) = self.approval(key) else { return };

        let is_void = |verdict: &Verdict| verdict.passkeys.iter().any(|id| removed.contains(id));
        let reason = "an approver's passkey was removed";
        let event = voiding::void(&approval, is_void, reason, people, self.state.now);
        let Some(event) = event else { return };

        let used = approval.status.verdicts.iter().flat_map(|verdict| &verdict.passkeys);
        let passkeys = used.copied().filter(|id| removed.contains(id)).collect();
        self.record(vec![Event { passkeys, ..event }]);
    }

    /// An approval as it is now, with the last run of its series.
    fn approval(&self, key: &ApprovalKey) -> Result<ApprovalView, Error> {
        Ok(self.with_last_run(self.state.whole(key)?))
    }

    fn with_last_run(&self, approval: Approval) -> ApprovalView {
        let namespace = &approval.request.namespace;
        let series = if approval.state().is_open() { approval.request.series } else { None };
        let last_run = series
            .and_then(|hash| self.state.series.get(&(namespace.clone(), hash))?.last_run.clone());
        ApprovalView { approval, annotations: Annotations { last_run, ..Annotations::default() } }
    }

    /// Adds events to the changes and updates the batch's state, so that later steps see them. An
    /// event can also start a budget block and update a series.
    fn record(&mut self, events: impl IntoIterator<Item: Into<Event<PartialApproval>>>) {
        for event in events {
            let event: Event<PartialApproval> = event.into();
            let request = &event.approval.request;
            let namespace = request.namespace.clone();
            if let Some(start) = budget::block_start(&event) {
                let block = (namespace.clone(), request.denial_hash);
                let latest = self.changes.started_blocks.entry(block).or_insert(start);
                *latest = start.max(*latest);
            }
            if let Some(hash) = request.series {
                self.state
                    .series
                    .entry((namespace.clone(), hash))
                    .or_default()
                    .record_event(&event);
            }
            self.state.approvals.insert(event.approval.key(), event.approval.clone());
            self.changes.entries.push((namespace, Entry::Approval(event)));
        }
    }

    fn finish(self, before: &BTreeMap<SeriesKey, Series>) -> Changes {
        let mut changes = self.changes;
        let empty = Series::default();
        for (key, after) in self.state.series {
            let before = before.get(&key).unwrap_or(&empty);
            let operations: BTreeSet<&RequestHash> =
                before.first_requests.keys().chain(after.first_requests.keys()).collect();
            for operation in operations {
                let first = after.first_requests.get(operation);
                if first != before.first_requests.get(operation) {
                    changes.first_requests.push((key.clone(), *operation, first.copied()));
                }
            }
            if after.last_run != before.last_run {
                changes.last_runs.extend(after.last_run.map(|run| (key, run)));
            }
        }
        changes
    }
}

/// The event that closes an approval because of one of `stops`: a cancellation, or an expiry if the
/// approval's time has run out. `None` if no stop cancels the approval.
///
/// A stop's approvals are normally cancelled after the stop has begun, in a separate pass called
/// the sweep. Steps use this function if they cannot wait for the sweep.
fn cancel_if_stopped(
    approval: &PartialApproval,
    stops: &[Arc<Stop>],
    people: &People,
    now: Timestamp,
) -> Option<Event<PartialApproval>> {
    let stop = stops.iter().find(|stop| stop.ends(approval, people))?;
    if approval.status.has_expired(now) {
        return Some(transition::expire(approval, now));
    }
    transition::cancel(approval, CancelCause::Stop(stop.id), Some(&stop.creator()), now)
}

fn open_approvals<'a>(
    approvals: &'a BTreeMap<ApprovalKey, PartialApproval>,
    namespace: &Namespace,
) -> impl Iterator<Item = &'a PartialApproval> + use<'a> {
    let all = (namespace.clone(), Uuid::nil())..=(namespace.clone(), Uuid::max());
    approvals.range(all).map(|(_, approval)| approval).filter(|one| one.status.state.is_open())
}
