//! Refunds that are exempt up to a budget, with keys, named approvals, a stop and a sliding window.
//! The model checker tries every short sequence of steps, and a fuzz test long ones.

use std::sync::LazyLock;

use approval_api::digest::Context;
use proptest::{collection::vec, prelude::*, sample::select};

use super::*;
use crate::approval::{
    batch::Answer,
    budget::{Amount, Budget, Charge},
    gate::Allowance,
};

/// The limits: a sum in tenths, which floating point would get wrong, and a number of calls.
const MAX_TENTHS: u32 = 3;
const MAX_CALLS: u32 = 2;
const WINDOW: SignedDuration = SignedDuration::from_mins(10);

#[derive(Clone, Copy, Debug, PartialEq)]
enum RefundStep {
    Ask {
        tenths: u32,
        key: Option<&'static str>,
        consumes: Consumes,
    },
    /// Decides the newest approval.
    Decide(Decision),
    Tick,
    StopOrResume,
}

/// The world, and the responses that callers received.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RefundState {
    world: World,
    /// The refunds that were executed without an approval.
    executed: Vec<(Timestamp, u32, Option<&'static str>)>,
    /// The first invariant that was violated.
    violation: Option<&'static str>,
}

fn steps() -> Vec<RefundStep> {
    let first = Consumes::Only(Uuid::from_u128(1));
    let ways = [
        (None, Consumes::Any),
        (Some("k"), Consumes::Any),
        (None, Consumes::Nothing),
        (Some("k"), first),
    ];
    let asks = [1, 2]
        .into_iter()
        .flat_map(|tenths| ways.map(|(key, consumes)| RefundStep::Ask { tenths, key, consumes }));
    let decisions = Decision::ALL.iter().copied().map(RefundStep::Decide);
    asks.chain(decisions).chain([RefundStep::Tick, RefundStep::StopOrResume]).collect()
}

fn refund(tenths: u32, key: Option<&str>, consumes: Consumes) -> Require {
    let amount = |tenths| Amount::of(f64::from(tenths) / 10.0).unwrap();
    let mut call = call(1, REQUESTER, key);
    let budget = Budget {
        name: "small".into(),
        max_sum: Some(amount(MAX_TENTHS)),
        max_calls: MAX_CALLS,
        window: WINDOW,
    };
    call.terms.charges = vec![Charge { budget, amount: amount(tenths) }];
    let Operation { workspace_id, action, requested_by, .. } = call.operation;
    let context = Context::from_canonical(&format!(r#"{{"amount":0.{tenths}}}"#));
    let operation = Operation::new(workspace_id, action, context, requested_by, None);
    Require { operation, consumes, ..call }
}

impl RefundState {
    fn new() -> Self {
        Self { world: World::new(), executed: Vec::new(), violation: None }
    }

    fn after(mut self, step: RefundStep) -> Self {
        match (step, self.world.approvals.len()) {
            (RefundStep::Ask { tenths, key, consumes }, _) => self.ask(tenths, key, consumes),
            (RefundStep::Decide(_), 0) => {}
            (RefundStep::Decide(decision), count) => {
                let verdict = Command::Decide {
                    approver: Actor::new(example_principal("alice"), None),
                    decision,
                    reason: Text::empty(),
                    request_hash: None,
                    last_run: None,
                    allow_retry: false,
                    groups: Vec::new(),
                    signature: None,
                    passkeys: Vec::new(),
                };
                self.world.apply(count - 1, &verdict);
            }
            (RefundStep::Tick, _) => self.world.now += TICK,
            (RefundStep::StopOrResume, _) => match &mut self.world.stop {
                Some(stop) => stop.is_resumed = true,
                None => self.world.stop = Some(stop_of_everything(self.world.now)),
            },
        }
        self
    }

    fn ask(&mut self, tenths: u32, key: Option<&'static str>, consumes: Consumes) {
        let call = refund(tenths, key, consumes);
        let now = self.world.now;
        let recent = || self.executed.iter().filter(|(time, ..)| now < *time + WINDOW);
        let sum: u32 = recent().map(|(_, tenths, _)| tenths).sum();
        let has_room = sum + tenths <= MAX_TENTHS && recent().count() < MAX_CALLS as usize;
        let earlier =
            self.executed.iter().find(|(.., used)| key.is_some() && *used == key).copied();
        let Transition { answer, events } = self.world.require(&call);
        let stop = self.world.stop.as_ref();
        let is_before_people = self.world.approvals.iter().any(|approval| {
            approval.request.operation == call.operation
                && (approval.state().is_open() || approval.status.cooldown_end > Some(now))
        });
        // The model in `interactions` checks how long this matters.
        let was_refused =
            self.world.blocks.keys().any(|(_, hash)| *hash == call.operation.denial_hash);
        let invariants = match answer {
            Ok(GateOutcome::Allowed(Allowance::Replayed)) => vec![
                (
                    "only the same attempt is replayed, for a while",
                    earlier
                        .is_some_and(|(time, used, _)| used == tenths && now < time + TEN_MINUTES),
                ),
                (
                    "a stop ends an attempt",
                    stop.zip(earlier).is_none_or(|(stop, (time, ..))| stop.stop_time < time),
                ),
                ("a named approval answers alone", consumes == Consumes::Any),
            ],
            Ok(GateOutcome::Allowed(_) | GateOutcome::BudgetHasRoom) => {
                self.executed.extend((consumes != Consumes::Nothing).then_some((now, tenths, key)));
                vec![
                    ("the budget holds", has_room),
                    ("a key counts once", earlier.is_none()),
                    ("a stop comes first", stop.is_none_or(|stop| stop.is_resumed)),
                    ("a denial or an open request comes first", !is_before_people),
                    ("a named approval answers alone", consumes.named().is_none()),
                    ("only executions count", self.executed.len() == self.world.uses.len()),
                ]
            }
            _ => vec![(
                "nobody is asked within the budget",
                !has_room || was_refused || !events.iter().any(|event| event.is_request()),
            )],
        };
        self.violation = self
            .violation
            .or(invariants.iter().find(|(_, holds)| !holds).map(|(invariant, _)| *invariant));
    }
}

struct Refunds;

impl Model for Refunds {
    type State = RefundState;
    type Action = RefundStep;

    fn init_states(&self) -> Vec<RefundState> {
        vec![RefundState::new()]
    }

    fn actions(&self, _: &RefundState, all: &mut Vec<RefundStep>) {
        all.extend(steps());
    }

    fn next_state(&self, before: &RefundState, step: RefundStep) -> Option<RefundState> {
        Some(before.clone().after(step)).filter(|after| after != before)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("no promise is broken", |_, seen| seen.violation.is_none()),
            Property::<Self>::sometimes("the window frees the budget", |_, seen| {
                seen.executed.len() > MAX_CALLS as usize
            }),
            Property::<Self>::sometimes("a refund beyond it is approved and used", |_, seen| {
                seen.world.approvals.iter().any(|approval| approval.state() == State::Consumed)
            }),
        ]
    }
}

#[test]
#[ignore = "slow"]
fn no_path_allows_more_than_the_budget() {
    let checker = Refunds.checker().finish_when(HasDiscoveries::AnyFailures);
    let explored = checker.target_max_depth(MAX_STEPS - 1).spawn_bfs().join();
    println!("{} states", explored.unique_state_count());
    explored.assert_properties();
}

/// Calls for one refund, in all the forms that can share a batch.
static IDENTICAL_CALLS: LazyLock<Vec<Require>> = LazyLock::new(|| {
    let call = |key, consumes| refund(2, key, consumes);
    let mut without_budget = call(Some("k"), Consumes::Any);
    without_budget.terms.charges.clear();
    vec![
        call(None, Consumes::Any),
        call(Some("k"), Consumes::Any),
        call(None, Consumes::Nothing),
        call(Some("k"), Consumes::Only(Uuid::from_u128(1))),
        Require { reason: Text::parse("again").unwrap(), ..call(None, Consumes::Any) },
        without_budget,
    ]
});

/// Whether one batch gives the same answers, log and state as a batch for each call. The other
/// properties then hold for batches, too.
fn is_serial(world: &World, calls: &[&Require]) -> bool {
    let permissions = |answers: Vec<Answer>| {
        answers.into_iter().map(|answer| match answer {
            Answer::Gate(permission) => permission,
            Answer::Command(_) | Answer::WorkspaceMoved => unreachable!("a call's answer"),
        })
    };
    let inputs: Vec<Input<'_>> = calls.iter().map(|call| Input::Require(call)).collect();
    let mut batched = world.clone();
    let mut serial = world.clone();
    let (answers, log) = batched.commit(&inputs);
    let mut serial_answers = Vec::new();
    let mut serial_log = Vec::new();
    for (input, id) in inputs.into_iter().zip(world.next_id()..) {
        let (answers, log) = serial.commit_with_ids(&[input], id);
        serial_answers.extend(answers);
        serial_log.extend(log);
    }
    permissions(answers).eq(permissions(serial_answers)) && log == serial_log && batched == serial
}

/// The states of [`Refunds`], each with every batch of two identical calls.
struct IdenticalCalls;

impl Model for IdenticalCalls {
    type State = RefundState;
    type Action = RefundStep;

    fn init_states(&self) -> Vec<RefundState> {
        Refunds.init_states()
    }

    fn actions(&self, state: &RefundState, all: &mut Vec<RefundStep>) {
        Refunds.actions(state, all);
    }

    fn next_state(&self, before: &RefundState, step: RefundStep) -> Option<RefundState> {
        Refunds.next_state(before, step)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("a batch equals its calls in order", |_, state| {
                let calls = || IDENTICAL_CALLS.iter();
                calls().all(|first| calls().all(|second| is_serial(&state.world, &[first, second])))
            }),
            Property::<Self>::sometimes("the calls find an unused approval", |_, state| {
                state.world.approvals.iter().any(|approval| {
                    approval.state() == State::Approved
                        && approval.request.operation == IDENTICAL_CALLS[0].operation
                })
            }),
        ]
    }
}

#[test]
#[ignore = "slow"]
fn identical_calls_in_one_batch_act_as_if_one_after_another() {
    let checker = IdenticalCalls.checker().finish_when(HasDiscoveries::AnyFailures);
    let explored = checker.target_max_depth(depth(5, 6)).spawn_bfs().join();
    println!("{} states", explored.unique_state_count());
    explored.assert_properties();
}

proptest! {
    #[test]
    fn long_batches_of_identical_calls_act_as_if_one_after_another(
        history in vec(select(steps()), 0..30),
        calls in vec(0..IDENTICAL_CALLS.len(), 3..12),
    ) {
        let state = history.into_iter().fold(RefundState::new(), RefundState::after);
        let calls: Vec<&Require> = calls.into_iter().map(|index| &IDENTICAL_CALLS[index]).collect();
        prop_assert!(is_serial(&state.world, &calls));
    }

    #[test]
    fn no_long_order_of_calls_allows_more_than_the_budget(order in vec(select(steps()), 0..150)) {
        prop_assert_eq!(order.into_iter().fold(RefundState::new(), RefundState::after).violation, None);
    }
}
