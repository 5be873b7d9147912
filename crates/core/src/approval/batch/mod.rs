//! Decides a batch of commands. This is the only entry point to the rules that changes state: the
//! executor calls it with the rows that it has locked, and the model checker with a namespace in
//! memory.
//!
//! [`gate`] and [`transition`] each handle one approval. The rules that span several are here: the
//! order within a batch, the counts for limits and budgets, budget blocks, and the effects of
//! denials, lifted denials, stops and runs on other approvals.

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
    /// The whole approvals that a step names, or that are a call's own, and at least a part of
    /// these open ones:
    ///
    /// - for a denial, and for a call with a budget or a series: all with the same denial hash;
    /// - for a call with a budget: all with one of its other denial hashes;
    /// - for a call in a series: all of that series.
    ///
    /// For the denial of a cancelled duplicate, it also has the denial that cancelled it.
    pub approvals: BTreeMap<ApprovalKey, PartialApproval>,
    /// The series of these approvals and of the calls. A missing one is empty.
    pub series: BTreeMap<SeriesKey, Series>,
    /// For each approval that a step may close by a withdrawal, a duplicate's denial or a change of
    /// the tree, and each denial that a step lifts: the stops that cover its workspace.
    pub stops: BTreeMap<ApprovalKey, Vec<Arc<Stop>>>,
    /// Which passkeys of the steps, and of the open approvals' verdicts, were removed.
    pub removed_passkeys: BTreeSet<Uuid>,
    /// For each request that a step may approve: as in [`Annotations::lifted_denials`]. No step
    /// adds to these, because no request is pending while a denial of its operation is in force.
    pub lifted_denials: BTreeMap<ApprovalKey, Vec<LiftedDenial>>,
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
        let partial = || Error::internal(format!("only a part of approval {} was read", key.1));
        approval.whole().ok_or_else(partial)
    }
}

/// One command in a batch. `people` comes from the policy under which the caller was authorised.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Step<'a> {
    /// A call to the gate. `inputs` were read before the batch. `new_id` is the id for the request
    /// that it may create.
    Require { call: &'a Require, inputs: Box<RequireInputs>, people: &'a People, new_id: Uuid },
    /// A command on an existing approval. A verdict records
    /// [`role_workspace`](Verdict::role_workspace).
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
    /// For [`Step::Require`].
    Gate(Result<GateOutcome, Error>),
    /// For a [`Step::Require`] whose workspace [has moved](gate::has_moved). It has no effect.
    WorkspaceMoved,
    /// For the other steps: the approval afterwards.
    Command(Result<ApprovalView, Error>),
}

/// An operation of a namespace, by its denial hash.
pub type BlockKey = (Namespace, RequestHash);

/// Everything that a batch writes. It is empty if there are no entries.
#[derive(Debug, Default)]
pub struct Changes {
    /// The new entries of the logs, in order. The last event of an approval has its new row.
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

/// Decides the steps. Each sees the effects of those before it. Each comes with the job that it
/// belongs to, and so does its answer.
///
/// Calls to the gate are decided first, so that no call has to look for a denial in its own batch.
pub fn apply_steps<J: Ord>(
    snapshot: Snapshot,
    mut steps: Vec<(J, Step<'_>)>,
) -> (BTreeMap<J, Answer>, Changes) {
    let series_before = snapshot.series.clone();
    let mut batch = Batch { state: snapshot, changes: Changes::default() };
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
                Answer::Command(batch.register(&key, parent, people))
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

/// Cancels an approval as the sweep would, if one of its workspace's stops applies to it.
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
    transition::cancel(approval, CancelCause::Stop(stop.id), Some(&stop.stopped_by), now)
}

fn open_approvals<'a>(
    approvals: &'a BTreeMap<ApprovalKey, PartialApproval>,
    namespace: &Namespace,
) -> impl Iterator<Item = &'a PartialApproval> + use<'a> {
    let all = (namespace.clone(), Uuid::nil())..=(namespace.clone(), Uuid::max());
    approvals.range(all).map(|(_, approval)| approval).filter(|one| one.status.state.is_open())
}
