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
    Annotations, Approval, ApprovalKey, ApprovalView, CancelCause, Decision, Entry, Event,
    EventKind, LiftedDenial, NewEntry, OperationKey, PartialApproval, State, Verdict,
    budget::{self, BudgetUseEvent, EarlierUse},
    deadlines,
    gate::{self, Allowance, GateOutcome, Require, RequireInputs},
    lifted_denials,
    people::People,
    series::{FirstRequest, Run, Series, SeriesKey},
    stop::Stop,
    transition::{self, Command, Transition},
    voiding,
};
use crate::error::Error;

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
pub fn decide<J: Ord>(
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
    fn apply_call(
        &mut self,
        call: &Require,
        mut inputs: RequireInputs,
        people: &People,
        new_id: Uuid,
    ) -> Result<GateOutcome, Error> {
        // The gate checks this too, but a call with the wrong inputs must change nothing before.
        call.check_inputs(&inputs)?;
        self.cancel_stopped_for_others(call, &inputs.stops, people);
        if let Some(open) = &inputs.open {
            self.void_removed_passkeys(&open.key(), people);
        }
        self.update_inputs(call, &mut inputs);
        let Transition { events, answer } =
            gate::evaluate(call, &inputs, people, new_id, self.state.now);
        // A lost approval may be from before a reload, and so unknown to the series.
        let is_continued =
            |event: &Event| event.is_request() || event.approval.status.has_lost_approval();
        if let Some(membership) = &call.terms.series
            && events.iter().any(is_continued)
        {
            let series = self.state.series.entry((call.namespace.clone(), membership.series));
            series.or_default().record_request(
                &call.operation,
                inputs.continuation,
                self.state.now,
            );
        }
        self.record(events);
        match &answer {
            Ok(GateOutcome::Approved { approval, replayed: false }) => {
                if inputs.block_start.is_some() && call.is_plain() {
                    let block = (call.namespace.clone(), call.operation.denial_hash);
                    self.changes.started_blocks.remove(&block);
                    self.changes.ended_blocks.insert(block);
                }
                self.record_run(call, Some(approval.id()));
            }
            Ok(GateOutcome::Allowed(Allowance::Used(event))) => {
                let entry = Entry::BudgetUsed((**event).clone());
                self.changes.entries.push((call.namespace.clone(), entry));
                self.record_run(call, None);
            }
            Ok(
                GateOutcome::Approved { replayed: true, .. }
                | GateOutcome::Allowed(Allowance::Replayed | Allowance::Unused)
                | GateOutcome::Pending { .. }
                | GateOutcome::Unused(_)
                | GateOutcome::Denied { .. },
            )
            | Err(_) => {}
        }
        answer
    }

    /// Cancels other requesters' stopped approvals for the call's operation, so that no budget
    /// allows it before the sweep has started its block. The gate cancels the caller's own.
    fn cancel_stopped_for_others(&mut self, call: &Require, stops: &[Arc<Stop>], people: &People) {
        if stops.is_empty() || call.terms.charges.is_empty() {
            return;
        }
        let own = call.operation.key();
        let others = open_approvals(&self.state.approvals, &call.namespace)
            .filter(|open| call.may_be(&open.request.denial_hash) && open.request.operation != own);
        let ended =
            others.filter_map(|open| cancel_if_stopped(open, stops, people, self.state.now));
        let ended = Vec::from_iter(ended);
        self.record(ended);
    }

    /// Adds the effects of earlier calls to the inputs of a call, and the inputs that depend on
    /// other approvals.
    fn update_inputs(&self, call: &Require, inputs: &mut RequireInputs) {
        let Require { namespace, operation, terms, .. } = call;
        let own = operation.key();
        for (_, entry) in self.changes.entries.iter().filter(|(other, _)| other == namespace) {
            match entry {
                Entry::Approval(event) => add_event(call, &own, inputs, event),
                Entry::BudgetUsed(event) => add_use(call, inputs, event),
                Entry::Workspace(_) | Entry::Stop(_) => {}
            }
        }
        let block = (namespace.clone(), operation.denial_hash);
        if self.changes.ended_blocks.contains(&block) {
            inputs.block_start = None;
        }
        let started = self.changes.started_blocks.get(&block);
        inputs.block_start = inputs.block_start.max(started.copied());
        if !call.reads_other_approvals() {
            return;
        }
        for hash in call.other_denial_hashes() {
            let started = self.changes.started_blocks.get(&(namespace.clone(), *hash));
            inputs.other_block_start = inputs.other_block_start.max(started.copied());
        }
        let now = self.state.now;
        let mut same: Vec<&PartialApproval> = open_approvals(&self.state.approvals, namespace)
            .filter(|open| call.may_be(&open.request.denial_hash))
            .collect();
        inputs.has_other_request_over_budget = same.iter().any(|other| {
            let request = &other.request;
            request.is_over_budget
                && request.operation.requested_by == operation.requested_by
                && request.operation != own
                && !other.status.has_expired(now)
        });
        same.retain(|open| open.request.denial_hash == operation.denial_hash);
        inputs.continuation = terms.series.as_ref().and_then(|membership| {
            let series = self.state.series.get(&(namespace.clone(), membership.series));
            series.unwrap_or(&Series::default()).continuation(
                membership.series,
                operation,
                &same,
                now,
            )
        });
    }

    fn record_run(&mut self, call: &Require, approval_id: Option<Uuid>) {
        let Some(membership) = &call.terms.series else { return };
        let Snapshot { approvals, series, now, .. } = &mut self.state;
        let series = series.entry((call.namespace.clone(), membership.series)).or_default();
        let open = open_approvals(approvals, &call.namespace)
            .filter(|open| open.request.series == Some(membership.series));
        let events = series.record_run(
            &call.operation,
            call.is_plain(),
            &membership.title,
            approval_id,
            open,
            *now,
        );
        self.record(events);
    }

    /// A denial also closes the open approvals for the same operation, whoever requested them.
    fn apply_command(
        &mut self,
        key: &ApprovalKey,
        command: &Command,
        role_workspace: Option<&WorkspaceId>,
        people: &People,
    ) -> Result<ApprovalView, Error> {
        let now = self.state.now;
        // The caller's session was checked before the log was locked.
        if command.passkeys().iter().any(|id| self.state.removed_passkeys.contains(id)) {
            return Err(Error::Unauthenticated);
        }
        // Until a restore is complete, roles follow the backup's tree.
        if let (Command::LiftDenial { .. }, Some(stops)) = (command, self.state.stops.get(key))
            && let Some(restore) = stops.iter().find(|s| s.is_from_restore() && !s.is_resumed)
        {
            return Err(Error::stopped(restore));
        }
        self.void_removed_passkeys(key, people);
        // These commands start no block, so they must not overtake the sweep of a stop.
        if let (Command::Withdraw { .. } | Command::Cancel { .. }, Some(stops)) =
            (command, self.state.stops.get(key))
        {
            let ended = cancel_if_stopped(&self.state.whole(key)?.into(), stops, people, now);
            self.record(ended);
        }
        let approval = self.approval(key)?;
        self.check_other_denials(&approval, command, people)?;
        let Transition { events, answer } = transition::apply(
            &approval,
            approval.annotations.last_run.as_deref(),
            command,
            role_workspace,
            people,
            now,
        );
        if let Command::LiftDenial { approver, .. } = command
            && events.iter().any(|event| event.kind == EventKind::DenialLifted)
            && let Some(lifted) = lifted_denials::record(&approval, approver)
        {
            self.changes.lifted_denials.push((key.clone(), lifted));
        }
        let denial = events.iter().find(|event| event.kind == EventKind::Denied).cloned();
        self.record(events);
        if let Some(denial) = denial {
            self.close_duplicates(&denial, people);
        }
        answer.map(|approval| self.with_last_run(approval))
    }

    fn close_duplicates(&mut self, denial: &Event, people: &People) {
        let Snapshot { approvals, stops, now, .. } = &self.state;
        let close = |duplicate: &PartialApproval| {
            let closed = transition::close_duplicate(duplicate, denial, *now)?;
            // An earlier stop remains the cause, even if its sweep has not arrived yet.
            let stops = stops.get(&duplicate.key()).map_or(&[][..], Vec::as_slice);
            Some(cancel_if_stopped(duplicate, stops, people, *now).unwrap_or(closed))
        };
        let open = open_approvals(approvals, &denial.approval.request.namespace);
        let closed = Vec::from_iter(open.filter_map(close));
        self.record(closed);
    }

    /// Checks a verdict against the denials of other requests for the same operation.
    fn check_other_denials(
        &self,
        approval: &Approval,
        command: &Command,
        people: &People,
    ) -> Result<(), Error> {
        let Command::Decide { approver, decision, .. } = command else { return Ok(()) };
        let now = self.state.now;
        match decision {
            Decision::Approve => {
                let lifted = self.state.lifted_denials.get(&approval.key());
                let lifted = lifted.map_or(&[][..], Vec::as_slice);
                lifted_denials::check_self_approval(approval, approver, lifted, people, now)
            }
            Decision::Deny => {
                let Some(CancelCause::Denial(id)) = approval.cancellation() else { return Ok(()) };
                // Success would tell the approver that the operation is refused.
                let denial = self.state.approvals.get(&(approval.request.namespace.clone(), id));
                let is_in_force =
                    denial.is_some_and(|denial| denial.status.cooldown_end > Some(now));
                if is_in_force { Ok(()) } else { Err(Error::NotPending(approval.state())) }
            }
        }
    }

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

    fn apply_deadlines(
        &mut self,
        key: &ApprovalKey,
        path: &[WorkspaceId],
    ) -> Result<ApprovalView, Error> {
        let events = deadlines::apply(&self.approval(key)?.approval, path, self.state.now);
        self.record(events);
        self.approval(key)
    }

    fn register(
        &mut self,
        key: &ApprovalKey,
        parent: &WorkspaceId,
        people: &People,
    ) -> Result<ApprovalView, Error> {
        let approval = self.approval(key)?.approval;
        let now = self.state.now;
        let mut active =
            self.state.stops.get(key).into_iter().flatten().filter(|stop| !stop.is_resumed);
        // The approval may be newer than the stop, which did not reach its workspace until now.
        if let Some(stop) = active.find(|stop| stop.applies_to_request(&approval, people)) {
            let cancel = stop.cancel_command();
            self.record(transition::apply(&approval, None, &cancel, None, people, now).events);
        } else if approval.state() == State::Pending && !approval.has_expired(now) {
            self.record(vec![deadlines::escalate(&approval, parent, now)]);
        }
        self.approval(key)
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

/// Adds an earlier event of the batch to the inputs of a call in the same namespace. `own` is the
/// call's operation.
fn add_event(
    call: &Require,
    own: &OperationKey,
    inputs: &mut RequireInputs,
    event: &Event<PartialApproval>,
) {
    let approval = &event.approval;
    let PartialApproval { request, status, .. } = approval;
    if call.shares_limit_with(&request.operation) {
        // Calls also close approved and expired approvals, but these do not count as pending.
        let ends_request = event.kind == EventKind::Cancelled && status.decide_time.is_none();
        inputs.pending += u32::from(event.is_request());
        inputs.pending = inputs.pending.saturating_sub(ends_request.into());
    }
    if request.operation == *own {
        inputs.open = if status.state.is_open() { approval.whole() } else { None };
    }
    if call.consumes.named() == Some(request.id) {
        // If it is for another operation, only the inputs have all of it.
        let updated = inputs.named.take().map(|named| Approval { status: status.clone(), ..named });
        inputs.named = approval.whole().or(updated);
    }
    if let Some(consumption) = &status.consumption
        && call.key.is_some()
        && (&consumption.by, &consumption.key) == (&call.operation.requested_by, &call.key)
    {
        inputs.consumed_with_key = approval.whole();
    }
}

/// Adds an earlier use of a budget in the batch to the inputs of a call in the same namespace.
fn add_use(call: &Require, inputs: &mut RequireInputs, event: &BudgetUseEvent) {
    let operation = &call.operation;
    if event.actor != operation.requested_by {
        return;
    }
    for (charge, usage) in call.terms.charges.iter().zip(&mut inputs.usages) {
        if event.used.budget == charge.budget.name {
            usage.add(event);
        }
    }
    if call.key.is_some() && event.used.key == call.key {
        inputs.allowed_with_key = Some(EarlierUse::from(event));
    }
}
