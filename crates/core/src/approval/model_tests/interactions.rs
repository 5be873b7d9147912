//! Budgets, series, denials and stops together, with several commands in a batch. Two versions of
//! a service are deployed, and each principal's budget allows one deployment in its window.
//!
//! The model checker tries every short sequence of batches from several starting points, and a
//! property test tries long ones. [`Observer`] checks the log.

use std::sync::LazyLock;

use approval_api::{
    digest::{Context, RequestHash},
    names::{OnBehalfOf, Text},
};
use jiff::{SignedDuration, Timestamp};
use proptest::{collection::vec, prelude::*, sample::select};
use stateright::{Checker, HasDiscoveries, Model, Property};

use super::{
    examples::{StepsLeft, call, stop_of_everything},
    observer::{BatchContext, Observer},
};
use crate::{
    approval::{
        Approval, Decision, Event, Operation, State, Terms,
        budget::{Amount, Budget, Charge, ExcessCause},
        gate::Require,
        model_tests::world::{Input, World},
        people::Actor,
        series::{Membership, SeriesHash},
        transition::Command,
    },
    test_util::example_principal,
};

/// All durations are multiples of this, so that a few ticks pass every deadline.
const TICK: SignedDuration = SignedDuration::from_hours(12);
pub(super) const BUDGET_WINDOW: SignedDuration = TICK;
pub(super) const COOLDOWN: SignedDuration = TICK;

/// How many commands follow each starting point. Some goals take four.
const MAX_DEPTH: usize = super::depth(4, 5);

static VERSIONS: LazyLock<[Operation; 2]> = LazyLock::new(|| {
    [0, 1].map(|version| {
        let Operation { workspace_id, action, requested_by, .. } = Operation::example();
        let context = Context::from_canonical(&format!(r#"{{"version":{version}}}"#));
        Operation::new(workspace_id, action, context, requested_by, None)
    })
});

/// The version that has this hex request hash.
pub(super) fn version_of(request_hash: &str) -> usize {
    usize::from(RequestHash::parse(request_hash) != Ok(VERSIONS[0].request_hash))
}

/// The ways in which a deployment is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Caller {
    Backend,
    /// The same principal, with another `on_behalf_of`.
    BackendForSam,
    OtherBackend,
    /// Always with the same idempotency key.
    WithKey,
    /// Like `WithKey`, after a reload has removed the budget.
    WithKeyAndNoBudget,
}

/// A command. Approvals are named by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Call {
    Deploy(usize, Caller),
    /// The approver has missed the last `missed` batches in which something ran.
    Approve {
        on: usize,
        by: &'static str,
        missed: usize,
    },
    Deny(usize),
    DenyAndAllowRetry(usize),
    Lift(usize),
    Revoke(usize),
    Withdraw(usize),
    /// Cancels an approval that predates the stop.
    Sweep(usize),
    Deadlines(usize),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum BatchStep {
    /// Adds a command to the next batch.
    Queue(Call),
    /// Adds a command, and commits the batch.
    Commit(Call),
    Tick,
    StopOrResume,
}

use self::{BatchStep::*, Call::*, Caller::*};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct System {
    quorum: u32,
    world: World,
    queue: Vec<Call>,
    /// After each batch in which something ran: the number of runs, and the last one's time.
    views: Vec<(usize, Timestamp)>,
    observer: Observer,
    left: StepsLeft,
}

impl System {
    fn new(quorum: u32, steps: &[BatchStep]) -> Self {
        let world = World::new();
        let observer = Observer::default();
        let queue = Vec::new();
        let views = Vec::new();
        let left = StepsLeft(MAX_DEPTH);
        steps
            .iter()
            .copied()
            .fold(Self { quorum, world, queue, views, observer, left }, Self::after)
    }

    fn after(mut self, step: BatchStep) -> Self {
        match (step, &mut self.world.stop) {
            (Queue(call), _) => self.queue.push(call),
            (Commit(call), _) => {
                self.queue.push(call);
                self.commit();
            }
            (Tick, _) => self.world.now += TICK,
            (StopOrResume, None) => self.world.stop = Some(stop_of_everything(self.world.now)),
            (StopOrResume, Some(stop)) => {
                stop.is_resumed = true;
                // A request with exactly the stop's timestamp counts as older than the stop.
                self.world.now += SignedDuration::from_secs(1);
            }
        }
        self
    }

    fn view(&self, missed: usize) -> Option<(usize, Timestamp)> {
        self.views.iter().rev().nth(missed).copied()
    }

    fn deployment(&self, version: usize, caller: Caller) -> Require {
        let key = matches!(caller, WithKey | WithKeyAndNoBudget).then_some("key");
        let requester = if caller == OtherBackend { "other-backend" } else { "backend" };
        let call = call(self.quorum, requester, key);
        let operation = Operation {
            requested_by: call.operation.requested_by.clone(),
            on_behalf_of: (caller == BackendForSam).then(|| OnBehalfOf::stored("sam")),
            ..VERSIONS[version].clone()
        };
        let budget =
            Budget { name: "deploys".into(), max_sum: None, max_calls: 1, window: BUDGET_WINDOW };
        let charge =
            (caller != WithKeyAndNoBudget).then(|| Charge { budget, amount: Amount::from(0) });
        let terms = Terms {
            pending_ttl: TICK * 2,
            approved_ttl: TICK * 2,
            deny_cooldown: COOLDOWN,
            max_pending: 4,
            charges: charge.into_iter().collect(),
            series: Some(
                Membership { series: SeriesHash::new([7; 32]), title: String::new() }.into(),
            ),
            ..call.terms.clone()
        };
        Require { operation, terms, ..call }
    }

    /// The approval index and the command for a call. `None` if the call is not a command, or does
    /// not apply in this state.
    fn command(&self, call: Call) -> Option<(usize, Command)> {
        let alice = Actor::example("alice");
        let reason = Text::empty();
        let decide = |by, decision, last_run| Command::Decide {
            approver: Actor::example(by),
            decision,
            reason: Text::empty(),
            request_hash: None,
            last_run,
            allow_retry: matches!(call, DenyAndAllowRetry(_)),
            groups: Vec::new(),
            signature: None,
            passkeys: Vec::new(),
        };
        let (on, command) = match call {
            Deploy(..) | Deadlines(_) => return None,
            Approve { on, by, missed } => {
                (on, decide(by, Decision::Approve, self.view(missed).map(|(_, time)| time)))
            }
            Deny(on) | DenyAndAllowRetry(on) => (on, decide("alice", Decision::Deny, None)),
            Lift(on) => (on, Command::LiftDenial { approver: alice, reason, passkeys: Vec::new() }),
            Revoke(on) => (on, Command::Revoke { approver: alice, is_identified: true, reason }),
            Withdraw(on) => {
                (on, Command::Withdraw { requester: example_principal("backend"), reason })
            }
            Sweep(on) => {
                let approval = self.world.approvals.get(on)?;
                let stop = self.world.stop.as_ref().filter(|stop| stop.cancels(approval))?;
                (on, stop.cancel_command())
            }
        };
        (on < self.world.approvals.len()).then_some((on, command))
    }

    fn commit(&mut self) {
        let calls = std::mem::take(&mut self.queue);
        let parts = calls.iter().map(|call| match *call {
            Deploy(version, caller) => (Some(self.deployment(version, caller)), None),
            _ => (None, self.command(*call)),
        });
        let parts: Vec<_> = parts.collect();
        let inputs = calls.iter().zip(&parts).filter_map(|(call, part)| match (call, part) {
            (_, (Some(require), _)) => Some(Input::Require(require)),
            (_, (_, Some((on, command)))) => Some(Input::Command(*on, command)),
            (Deadlines(on), _) if *on < self.world.approvals.len() => Some(Input::Deadlines(*on)),
            _ => None,
        });
        let inputs: Vec<Input<'_>> = inputs.collect();
        let (_, entries) = self.world.commit(&inputs);

        let runs_seen = |event: &Event| {
            let seen = calls.iter().filter_map(|call| match *call {
                Approve { on, by, missed }
                    if self.world.approvals.get(on)?.id() == event.approval.id()
                        && event.actor == Some(example_principal(by)) =>
                {
                    self.view(missed)
                }
                _ => None,
            });
            seen.map(|(runs, _)| runs).max().unwrap_or(0)
        };
        // Of several denials in a batch, the first one decides.
        let allows_retry = |event: &Event| {
            let is_denied = |on: usize| {
                self.world.approvals.get(on).is_some_and(|one| one.id() == event.approval.id())
            };
            calls.iter().find_map(|call| match *call {
                Deny(on) if is_denied(on) => Some(false),
                DenyAndAllowRetry(on) if is_denied(on) => Some(true),
                _ => None,
            }) == Some(true)
        };
        let quorum = self.quorum as usize;
        let stop = self.world.stop.as_ref();
        let mut observer = self.observer.clone();
        observer.observe(
            &entries,
            &BatchContext { quorum, stop, runs_seen: &runs_seen, allows_retry: &allows_retry },
        );
        if observer.runs.len() > self.observer.runs.len() {
            let last_run = self.world.series.values().find_map(|series| series.last_run.as_ref());
            self.views.extend(last_run.map(|run| (observer.runs.len(), run.time)));
        }
        self.observer = observer;
    }

    /// Whether calls would fail, and change nothing, if a reload made the policy refuse them. So
    /// a refusal leads to no new state, and needs no step of its own.
    fn obeys_refusals(&self) -> bool {
        // A stop closes the open approval on the way: as expired, if its time is up.
        let is_stop = |event: &Event| {
            self.world.stop.is_some()
                && matches!(event.approval.state(), State::Cancelled | State::Expired)
        };
        [Backend, WithKey].into_iter().all(|caller| {
            let mut call = self.deployment(0, caller);
            call.terms.refusal = Some("never".to_owned());
            let outcome = self.world.clone().require(&call);
            outcome.answer.is_err() && outcome.events.iter().all(is_stop)
        })
    }

    /// The calls that can change something now.
    fn calls(&self) -> Vec<Call> {
        let callers = [Backend, BackendForSam, OtherBackend];
        let mut calls: Vec<Call> = callers.map(|caller| Deploy(0, caller)).into();
        calls.extend([Deploy(1, Backend), Deploy(1, OtherBackend)]);
        for (on, approval) in self.world.approvals.iter().enumerate() {
            match approval.state() {
                State::Pending => {
                    let by = if approval.status.verdicts.is_empty() { "alice" } else { "bob" };
                    calls.extend([0, 1].map(|missed| Approve { on, by, missed }));
                    calls.extend([Deny(on), DenyAndAllowRetry(on), Revoke(on), Withdraw(on)]);
                }
                State::Approved => calls.extend([Revoke(on), Withdraw(on)]),
                State::Denied => calls.push(Lift(on)),
                State::Consumed
                | State::Expired
                | State::Withdrawn
                | State::Revoked
                | State::Cancelled => {}
            }
            calls.extend(self.command(Sweep(on)).map(|_| Sweep(on)));
            calls.extend(approval.has_expired(self.world.now).then_some(Deadlines(on)));
        }
        calls
    }
}

/// The search from one starting point.
struct Search {
    start: System,
    /// A state that the search must reach, or it proves little.
    goal: fn(&System) -> bool,
}

impl Model for Search {
    type State = System;
    type Action = BatchStep;

    fn init_states(&self) -> Vec<System> {
        vec![self.start.clone()]
    }

    fn actions(&self, system: &System, steps: &mut Vec<BatchStep>) {
        if system.left.0 == 0 {
            return;
        }
        let calls = system.calls();
        steps.extend(calls.iter().copied().map(Commit));
        if system.queue.is_empty() {
            steps.extend([Tick, StopOrResume]);
            if system.left.0 > 1 {
                steps.extend(calls.into_iter().map(Queue));
            }
        }
    }

    fn next_state(&self, before: &System, step: BatchStep) -> Option<System> {
        let after = System { left: StepsLeft(before.left.0 - 1), ..before.clone() }.after(step);
        (after != *before).then_some(after)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("no rule is broken", |_, system| {
                system.observer.violation.is_none()
            }),
            // The call is one more step, so the last states are left out.
            Property::<Self>::always("refusals hold", |_, system| {
                system.left.0 == 0 || system.obeys_refusals()
            }),
            Property::<Self>::sometimes("the goal", |search, system| (search.goal)(system)),
        ]
    }
}

fn explore(quorum: u32, steps: &[BatchStep], goal: fn(&System) -> bool) {
    let search = Search { start: System::new(quorum, steps), goal };
    let explored = search.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{} states", explored.unique_state_count());
    if let Some(path) = explored.discovery("no rule is broken") {
        panic!(
            "{:?} after {:?}",
            path.last_state().observer.violation,
            path.clone().into_actions()
        );
    }
    explored.assert_properties();
}

fn approve(on: usize, by: &'static str) -> BatchStep {
    Commit(Approve { on, by, missed: 0 })
}

/// Whether the first request was consumed although it was stale.
fn has_rolled_back(system: &System) -> bool {
    let first = &system.world.approvals[0];
    first.state() == State::Consumed && first.status.stale_time.is_some()
}

/// The backend uses up its budget, and then requests version 0.
const OVER_BUDGET: [BatchStep; 2] = [Commit(Deploy(0, Backend)); 2];

#[test]
#[ignore = "slow"]
fn no_path_hands_a_refused_operation_to_a_budget() {
    explore(1, &[&OVER_BUDGET[..], &[Tick]].concat(), |system| {
        let excess = system.world.approvals.last().and_then(|last| last.request.excess.as_ref());
        excess.is_some_and(|excess| excess.cause == ExcessCause::Blocked)
    });
}

#[test]
#[ignore = "slow"]
fn no_path_overtakes_the_sweep_of_a_stop() {
    explore(1, &[&OVER_BUDGET[..], &[Tick, StopOrResume]].concat(), |system| {
        let excess = system.world.approvals.last().and_then(|last| last.request.excess.as_ref());
        excess.is_some_and(|excess| excess.cause == ExcessCause::Blocked)
    });
}

#[test]
#[ignore = "slow"]
fn a_block_outlasts_the_cooldown_and_ends_after_a_window() {
    explore(1, &[&OVER_BUDGET[..], &[Commit(Deny(0)), Tick]].concat(), |system| {
        system.world.uses[1..].iter().any(|event| version_of(&event.used.request_hash) == 0)
    });
}

#[test]
#[ignore = "slow"]
fn retry_after_a_denial_goes_to_approvers_and_never_to_a_budget() {
    explore(1, &[&OVER_BUDGET[..], &[Tick, Commit(DenyAndAllowRetry(0))]].concat(), |system| {
        let is_used = |retry: &Approval| retry.state() == State::Consumed;
        system.world.now == system.world.approvals[0].status.decide_time.unwrap()
            && system.world.approvals.get(1).is_some_and(is_used)
    });
}

#[test]
fn duplicate_of_a_denied_request_cannot_allow_a_retry() {
    let both_denied =
        [Commit(Deploy(0, BackendForSam)), Commit(Deny(0)), Commit(DenyAndAllowRetry(1))];
    let system = System::new(1, &[&OVER_BUDGET[..], &both_denied].concat());
    let system = system.after(Commit(Deploy(0, BackendForSam)));
    assert_eq!(system.world.approvals[1].state(), State::Cancelled);
    assert_eq!((system.world.approvals.len(), system.observer.violation), (2, None));
}

#[test]
#[ignore = "slow"]
fn no_path_rolls_back_without_an_informed_approver() {
    let both_approved = [Commit(Deploy(1, Backend)), approve(0, "alice"), approve(1, "alice")];
    explore(1, &[&OVER_BUDGET[..], &both_approved].concat(), |system| {
        system.world.approvals.iter().any(|approval| {
            approval.status.stale_time.is_some() && approval.state() == State::Consumed
        })
    });
}

#[test]
#[ignore = "slow"]
fn no_path_rolls_back_with_half_an_informed_quorum() {
    let other_approved = [Commit(Deploy(1, Backend)), approve(1, "alice"), approve(1, "bob")];
    explore(
        2,
        &[&OVER_BUDGET[..], &other_approved, &[approve(0, "alice")]].concat(),
        has_rolled_back,
    );
}

#[test]
#[ignore = "slow"]
fn runs_on_a_budget_do_not_prevent_a_quorum() {
    let half_approved = [Commit(Deploy(1, OtherBackend)), approve(0, "alice"), Tick];
    explore(2, &[&OVER_BUDGET[..], &half_approved].concat(), |system| {
        has_rolled_back(system) && system.world.uses.len() > 2
    });
}

#[test]
fn a_key_runs_once_whether_or_not_the_operation_still_has_a_budget() {
    let without_budget = Commit(Deploy(0, WithKeyAndNoBudget));
    let system = System::new(1, &[Queue(Deploy(0, WithKey)), without_budget, without_budget]);
    assert_eq!((system.observer.runs.len(), system.world.approvals.len()), (1, 0));
}

proptest! {
    /// Each choice picks one of the steps that can change something.
    #[test]
    fn no_long_order_of_batches_breaks_a_rule(
        quorum in 1..=2_u32,
        choices in vec((select(vec![0, 1, 1, 1, 1, 1, 1, 2, 2, 2, 2, 3]), any::<prop::sample::Index>()), 0..60),
    ) {
        let mut system = System::new(quorum, &[]);
        let mut steps = Vec::new();

        for (kind, choice) in choices {
            let mut calls = system.calls();
            calls.extend([Deploy(0, WithKey), Deploy(0, WithKeyAndNoBudget), Deploy(1, BackendForSam)]);
            let is_stopped = system.world.stop.as_ref().is_some_and(|stop| !stop.is_resumed);
            let step = match kind {
                1 => Commit(*choice.get(&calls)),
                2 => Queue(*choice.get(&calls)),
                3 if is_stopped || choice.index(4) == 0 => StopOrResume,
                _ => Tick,
            };

            steps.push(step);
            system = system.after(step);
            prop_assert_eq!(system.observer.violation, None, "after {:?}", steps);
        }

        prop_assert!(system.obeys_refusals(), "after {:?}", steps);
    }
}
