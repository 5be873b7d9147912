//! A namespace in memory, for tests. It stands in for the store: it reads the inputs of a batch and
//! writes its changes. The rules are the real ones, in [`batch::apply_steps`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
};

use approval_api::names::{Namespace, WorkspaceId};
use jiff::Timestamp;
use uuid::Uuid;

use crate::{
    approval::{
        Approval, ApprovalKey, CancelCause, Entry, LiftedDenial, PartialApproval, State,
        batch::{self, Answer, BlockKey, Changes, Snapshot, Step},
        budget::{BudgetUseEvent, Charge, EarlierUse, Usage},
        gate::{GateOutcome, Require, RequireInputs},
        people::{Lapse, People},
        review::ReviewHistory,
        series::{Series, SeriesKey},
        stop::Stop,
        transition::{Command, Transition},
        tree::{Change, Node, Tree},
    },
    error::Error,
    test_util::example_principal,
};

/// Workspaces and their parents. All others are roots.
const TREE: &[(&str, &str)] = &[("leaf", "team"), ("team", "root"), ("root", "")];

/// The approvals in order of creation, and the time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) now: Timestamp,
    pub(super) approvals: Vec<Approval>,
    /// Shared, because few steps change it.
    pub(super) tree: Arc<Tree>,
    pub(super) stop: Option<Stop>,
    /// The stops that moves have created.
    pub(super) carried_stops: Vec<Stop>,
    pub(super) uses: Vec<BudgetUseEvent>,
    pub(super) blocks: BTreeMap<BlockKey, Timestamp>,
    pub(super) series: BTreeMap<SeriesKey, Series>,
    pub(super) removed_passkeys: BTreeSet<Uuid>,
    /// What approvers have lost since their verdicts.
    pub(super) lapses: Vec<Lapse>,
    /// The subject of the token that has the role `reviewer`.
    pub(super) reviewer: Option<&'static str>,
    /// When the database last failed over.
    pub(super) history_change: Option<Timestamp>,
    /// The lifted denials, by the approval that was denied.
    pub(super) lifted_denials: BTreeMap<ApprovalKey, LiftedDenial>,
}

/// A command. Approvals are named by their index in [`World::approvals`].
pub(super) enum Input<'a> {
    Require(&'a Require),
    Command(usize, &'a Command),
    Deadlines(usize),
    Register(usize, &'a WorkspaceId),
}

impl Input<'_> {
    /// Whether the store reads all of an approval for this command.
    fn needs_whole(&self, index: usize, approval: &Approval) -> bool {
        match self {
            Self::Require(call) => approval.request.operation.is_same_as(&call.operation),
            Self::Command(named, _) | Self::Deadlines(named) | Self::Register(named, _) => {
                *named == index
            }
        }
    }
}

impl World {
    pub(super) fn new() -> Self {
        Self {
            now: "2026-03-01T12:00:00Z".parse().unwrap(),
            approvals: Vec::new(),
            tree: initial_tree().into(),
            stop: None,
            carried_stops: Vec::new(),
            uses: Vec::new(),
            blocks: BTreeMap::new(),
            series: BTreeMap::new(),
            removed_passkeys: BTreeSet::new(),
            lapses: Vec::new(),
            reviewer: None,
            history_change: None,
            lifted_denials: BTreeMap::new(),
        }
    }

    /// Decides and stores a batch. Returns the answers, and the new entries of the log.
    pub(super) fn commit(&mut self, inputs: &[Input<'_>]) -> (Vec<Answer>, Vec<Entry>) {
        self.commit_with_ids(inputs, self.next_id())
    }

    pub(super) fn next_id(&self) -> u128 {
        self.approvals.iter().map(|approval| approval.id().as_u128()).max().unwrap_or(0) + 1
    }

    /// Like [`World::commit`]. The inputs get consecutive ids for what they may create.
    pub(super) fn commit_with_ids(
        &mut self,
        inputs: &[Input<'_>],
        first_id: u128,
    ) -> (Vec<Answer>, Vec<Entry>) {
        static UNLISTED: LazyLock<People> = LazyLock::new(People::default);
        let mut people = UNLISTED.with_lapses(self.lapses.clone());
        if let Some(subject) = self.reviewer {
            people = people.with_reviewers([example_principal(subject)].into());
        }
        let people = &people;
        let key = |index: &usize| self.approvals[*index].key();
        let paths = inputs.iter().map(|input| match input {
            Input::Deadlines(index) => {
                self.tree.path(&self.approvals[*index].request.operation.workspace_id)
            }
            Input::Require(_) | Input::Command(..) | Input::Register(..) => Vec::new(),
        });
        let paths: Vec<Vec<WorkspaceId>> = paths.collect();
        let ids = (first_id..).map(Uuid::from_u128);
        let steps = inputs.iter().zip(&paths).zip(ids).map(|((input, path), new_id)| match input {
            Input::Require(call) => {
                Step::Require { call, inputs: Box::new(self.inputs(call)), people, new_id }
            }
            Input::Command(index, command) => {
                Step::Command { key: key(index), command, role_workspace: None, people }
            }
            Input::Register(index, parent) => Step::Register { key: key(index), parent, people },
            Input::Deadlines(index) => Step::Deadlines { key: key(index), path },
        });
        let approvals = self.approvals.iter().enumerate().map(|(index, approval)| {
            let mut read = PartialApproval::from(approval.clone());
            if !inputs.iter().any(|input| input.needs_whole(index, approval)) {
                read = PartialApproval::new(read.request, read.status);
            }
            (approval.key(), read)
        });
        let stops = self.approvals.iter().map(|approval| {
            (approval.key(), self.stops_of(&approval.request.operation.workspace_id))
        });
        let self_approvable = self.approvals.iter().filter(|one| one.request.self_approval);
        let reviewable = self.approvals.iter().filter(|one| one.request.is_reviewable);
        let snapshot = Snapshot {
            approvals: approvals.collect(),
            series: self.series.clone(),
            stops: stops.collect(),
            removed_passkeys: self.removed_passkeys.clone(),
            lifted_denials: self_approvable.map(|one| (one.key(), self.lifted_for(one))).collect(),
            review_histories: reviewable.map(|one| (one.key(), self.review_history())).collect(),
            now: self.now,
        };
        let (answers, changes) = batch::apply_steps(snapshot, steps.enumerate().collect());
        (answers.into_values().collect(), self.write(changes))
    }

    pub(super) fn require(&mut self, call: &Require) -> Transition<GateOutcome> {
        let (mut answers, entries) = self.commit(&[Input::Require(call)]);
        let answer = match answers.pop() {
            Some(Answer::Gate(answer)) => answer,
            // The models repeat the call in a step of its own.
            Some(Answer::WorkspaceMoved) => Err(Error::internal("the workspace has moved")),
            Some(Answer::Command(_)) | None => unreachable!("a call's answer"),
        };
        Transition {
            events: entries.iter().filter_map(Entry::of_approval).cloned().collect(),
            answer,
        }
    }

    pub(super) fn apply(&mut self, index: usize, command: &Command) -> Transition<Approval> {
        let (mut answers, entries) = self.commit(&[Input::Command(index, command)]);
        let Some(Answer::Command(answer)) = answers.pop() else { unreachable!("its answer") };
        let answer = answer.map(|view| view.approval);
        Transition {
            events: entries.iter().filter_map(Entry::of_approval).cloned().collect(),
            answer,
        }
    }

    /// Changes the tree and cancels approvals, as the store does in one transaction.
    pub(super) fn change_tree(&mut self, change: &Change) -> Result<(), Error> {
        let stops: Vec<_> = self.stops().cloned().map(Arc::new).collect();
        let plan = self.tree.plan(change, &stops, &|_| true, self.now)?;
        if let Some((command, subtree)) = &plan.cancel {
            for index in 0..self.approvals.len() {
                if subtree.contains(&self.approvals[index].request.operation.workspace_id) {
                    self.apply(index, command);
                }
            }
        }
        Arc::make_mut(&mut self.tree).apply(&plan);
        for stop in plan.stops {
            let id = Uuid::from_u128(self.carried_stops.len() as u128 + 1);
            self.carried_stops.push(stop.with_id(id));
        }
        if let Some(parent) = &plan.registered_under {
            for index in 0..self.approvals.len() {
                if self.approvals[index].request.operation.workspace_id == change.id {
                    self.commit(&[Input::Register(index, parent)]);
                }
            }
        }
        Ok(())
    }

    fn write(&mut self, changes: Changes) -> Vec<Entry> {
        let Changes {
            entries,
            ended_blocks,
            started_blocks,
            last_runs,
            first_requests,
            lifted_denials,
        } = changes;
        self.lifted_denials.extend(lifted_denials);
        let mut written = Vec::new();
        for (_, entry) in entries {
            match entry {
                Entry::Approval(event) => {
                    written.push(Entry::Approval(event.map_approval(|new| self.write_row(new))));
                }
                Entry::BudgetUsed(mut event) => {
                    written.push(Entry::BudgetUsed(event.clone()));
                    // No rule reads the id, and it would multiply the states.
                    event.used.id = Uuid::nil();
                    self.uses.push(event);
                }
                Entry::Workspace(_) | Entry::Stop(_) => unreachable!("not written by a batch"),
            }
        }
        self.blocks.retain(|block, _| !ended_blocks.contains(block));
        for (block, start) in started_blocks {
            let stored = self.blocks.entry(block).or_insert(start);
            *stored = start.max(*stored);
        }
        for (key, run) in last_runs {
            self.series.entry(key).or_default().last_run = Some(run);
        }
        for (key, operation, first) in first_requests {
            let stored = &mut self.series.entry(key).or_default().first_requests;
            match first {
                Some(first) => stored.insert(operation, first),
                None => stored.remove(&operation),
            };
        }
        written
    }

    /// Returns the whole approval as it is stored afterwards.
    fn write_row(&mut self, new: PartialApproval) -> Approval {
        let Some(row) = self.approvals.iter_mut().find(|row| row.id() == new.request.id) else {
            let request = new.whole().unwrap();
            self.approvals.push(request.clone());
            return request;
        };
        if let Some(reasons) = new.additional_reasons() {
            row.additional_reasons = reasons.to_vec();
        }
        row.status = new.status;
        row.clone()
    }

    fn inputs(&self, call: &Require) -> RequireInputs {
        let operation = &call.operation;
        let of = |approval: &Approval| approval.request.operation.clone();
        let denials = || self.approvals.iter().filter(|a| a.state() == State::Denied);
        let used_in_this_attempt = |approval: &&Approval| {
            approval.status.consumption.as_ref().is_some_and(|consumption| {
                consumption.by == operation.requested_by
                    && consumption.key.is_some()
                    && consumption.key == call.key
            })
        };
        let uses = || self.uses.iter().filter(|event| event.actor == operation.requested_by);
        let usage = |Charge { budget, .. }: &Charge| {
            let mut usage = Usage::default();
            let counts = |event: &&BudgetUseEvent| {
                event.used.budget == budget.name && event.time > self.now - budget.window
            };
            uses().filter(counts).for_each(|event| usage.add(event));
            usage
        };
        let earlier = uses().find(|event| call.key.is_some() && event.used.key == call.key);
        let node = self.tree.0.get(&operation.workspace_id);
        let by_id = |id| self.approvals.iter().find(|approval| Some(approval.id()) == id);
        let named = by_id(call.consumes.named());
        let cause = named.and_then(Approval::cancellation);
        RequireInputs {
            usages: call.terms.charges.iter().map(usage).collect(),
            allowed_with_key: earlier.map(EarlierUse::from),
            block_start: self
                .blocks
                .get(&(Namespace::default_namespace(), operation.denial_hash))
                .copied(),
            variant_block_start: None,
            variant_cooldown_end: None,
            consumed_with_key: self.approvals.iter().find(used_in_this_attempt).cloned(),
            denial: denials()
                .filter(|a| of(a).denial_hash == operation.denial_hash)
                .max_by_key(|a| a.status.cooldown_end)
                .cloned(),
            open: self
                .approvals
                .iter()
                .find(|a| a.state().is_open() && of(a).is_same_as(operation))
                .cloned(),
            named: named.cloned(),
            denial_of_named: by_id(cause.and_then(CancelCause::denial_id)).cloned(),
            stops: self.stops_of(&operation.workspace_id),
            parent: node.and_then(|node| node.parent_id.clone()),
            placement: self.tree.placement(&operation.workspace_id),
            is_workspace_deleted: node.is_some_and(|node| node.is_deleted),
            replay_cutoff: node.and_then(|node| node.replay_cutoff),
            pending: self.pending_with(call),
            review_history: call.terms.allows_reviewer.then(|| self.review_history()),
            ..RequireInputs::default()
        }
    }

    /// The models with a reviewer have only one operation.
    fn review_history(&self) -> ReviewHistory {
        let unused = self.approvals.iter().filter(|one| one.state() != State::Consumed);
        let close_times = unused.filter_map(|one| Some(one.closing()?.time));
        ReviewHistory {
            last_setback: close_times.chain(self.history_change).max(),
            has_open_approval: self.approvals.iter().any(|one| one.state().is_open()),
        }
    }

    fn lifted_for(&self, approval: &Approval) -> Vec<LiftedDenial> {
        let hash = approval.request.operation.denial_hash;
        let same = self.approvals.iter().filter(|one| one.request.operation.denial_hash == hash);
        same.filter_map(|denied| self.lifted_denials.get(&denied.key())).cloned().collect()
    }

    fn stops(&self) -> impl Iterator<Item = &Stop> {
        self.stop.iter().chain(&self.carried_stops)
    }

    pub(super) fn stops_of(&self, workspace: &WorkspaceId) -> Vec<Arc<Stop>> {
        let covers = |stop: &&Stop| {
            stop.is_everywhere() || stop.is_on_path(&self.tree.path(workspace), false)
        };
        self.stops().filter(covers).cloned().map(Arc::new).collect()
    }

    /// Pending approvals that count towards a call's limit.
    fn pending_with(&self, call: &Require) -> u32 {
        let pending = self.approvals.iter().filter(|approval| {
            call.shares_limit_with(&approval.request.operation.key())
                && approval.state() == State::Pending
                && !approval.has_expired(self.now)
        });
        pending.count() as u32
    }
}

fn initial_tree() -> Tree {
    let node = |parent| Node { parent_id: WorkspaceId::parse(parent).ok(), ..Node::default() };
    Tree(TREE.iter().map(|(id, parent)| (WorkspaceId::parse(id).unwrap(), node(parent))).collect())
}
