use approval_api::{
    digest::RequestHash,
    names::{IdempotencyKey, Namespace, OnBehalfOf, Text, WorkspaceId},
};
use jiff::ToSpan;

use super::{
    State::{Approved, Cancelled, Consumed, Denied, Expired, Pending, Revoked, Withdrawn},
    *,
};
use crate::{
    approval::{OperationResult, Terms, budget::EarlierUse},
    test_util::example_principal,
};

mod budgets;
mod calls;
mod cross_checks;
mod joining;
mod named_approvals;
mod refusals;
mod retries;
mod secrets;
mod series;
mod stops;
mod stricter_terms;

const NEW_ID: Uuid = Uuid::from_u128(2);

impl Require {
    /// A call for `Operation::example`, under a policy that asks for one approver.
    fn example() -> Self {
        Self {
            namespace: Namespace::default_namespace(),
            operation: Operation::example(),
            requester_alias: None,
            requester_names: Default::default(),
            reason: Text::parse("Unused since May").unwrap(),
            key: Some(IdempotencyKey::parse("attempt-1").unwrap()),
            proxied: None,
            consumes: Consumes::Any,
            terms: Terms {
                approvals_required: 1,
                approvers_from: [].into(),
                condition: None,
                pending_ttl: SignedDuration::from_hours(24),
                approved_ttl: SignedDuration::from_hours(2),
                deny_cooldown: SignedDuration::from_mins(30),
                escalate_after: [SignedDuration::from_hours(1), SignedDuration::from_hours(4)]
                    .into(),
                max_pending: 3,
                listed_actions: None,
                refusal: None,
                secret_fields: Vec::new(),
                placement: None,
                self_approval: false,
                needs_confirmation: false,
                allows_reviewer: false,
                charges: Vec::new(),
                series: None,
                policy_digest: "ab".repeat(32).into(),
                display_digest: None,
            },
        }
    }

    fn by(mut self, subject: &str) -> Self {
        self.operation.requested_by = example_principal(subject);
        self
    }
}

fn no_inputs() -> RequireInputs {
    RequireInputs::default()
}

impl RequireInputs {
    fn open(mut self, approval: Approval) -> Self {
        self.open = Some(approval);
        self
    }

    fn denial(mut self, approval: Approval) -> Self {
        self.denial = Some(approval);
        self
    }

    fn consumed_with_key(mut self, approval: Approval) -> Self {
        self.consumed_with_key = Some(approval);
        self
    }

    fn pending(mut self, count: u32) -> Self {
        self.pending = count;
        self
    }
}

fn call_at(inputs: &RequireInputs, now: Timestamp) -> Transition<GateOutcome> {
    evaluate(&Require::example(), inputs, &People::default(), NEW_ID, now)
}

fn call(inputs: &RequireInputs) -> Transition<GateOutcome> {
    call_at(inputs, Approval::example().request.create_time)
}

fn denied() -> Approval {
    Approval::example_in(State::Denied)
}

fn cooldown_end() -> Timestamp {
    denied().status.cooldown_end.unwrap()
}

fn consumed() -> Approval {
    let mut consumed = Approval::example_in(State::Consumed);
    consumed.status.consumption.as_mut().unwrap().key = Require::example().key;
    consumed
}

fn consume_time() -> Timestamp {
    consumed().status.consumption.unwrap().time
}

/// A use of a budget for `Operation::example`.
fn use_at(time: Timestamp) -> EarlierUse {
    let request_hash = Operation::example().request_hash.to_string();
    EarlierUse { time, request_hash, on_behalf_of: None }
}

fn repeat_at(consumed: &Approval, now: Timestamp) -> Transition<GateOutcome> {
    call_at(&no_inputs().consumed_with_key(consumed.clone()), now)
}

fn replayed_answer() -> GateOutcome {
    GateOutcome::Approved { approval: consumed(), replayed: true }
}

fn spent() -> Transition<GateOutcome> {
    Transition::unchanged(Err(Error::IdempotencyKeySpent))
}

/// The gate's response to a call that finds one approval.
#[derive(Debug, PartialEq, Eq)]
enum GateEffect {
    Joins,
    Consumes,
    Asks,
    ExpiresItAndAsks,
}

fn in_time(state: State) -> GateEffect {
    match state {
        Pending => GateEffect::Joins,
        Approved => GateEffect::Consumes,
        Denied | Consumed | Expired | Withdrawn | Revoked | Cancelled => GateEffect::Asks,
    }
}

fn at_the_deadline(state: State) -> GateEffect {
    match state {
        Pending | Approved => GateEffect::ExpiresItAndAsks,
        Denied | Consumed | Expired | Withdrawn | Revoked | Cancelled => GateEffect::Asks,
    }
}

/// Derives the effect from both the events and the answer, which must agree.
fn effect_of(open: &Approval, outcome: &Transition<GateOutcome>) -> GateEffect {
    let answer = outcome.answer.as_ref().unwrap();
    match (outcome.kinds().as_slice(), answer) {
        ([], GateOutcome::Pending { approval: joined, .. }) if joined == open => GateEffect::Joins,
        ([EventKind::Consumed], GateOutcome::Approved { approval, replayed })
            if approval.id() == open.id() && !replayed =>
        {
            GateEffect::Consumes
        }
        ([EventKind::Requested], GateOutcome::Pending { approval: new, .. })
            if new.id() == NEW_ID =>
        {
            GateEffect::Asks
        }
        (
            [EventKind::Expired, EventKind::Requested],
            GateOutcome::Pending { approval: new, .. },
        ) if new.id() == NEW_ID && outcome.events[0].approval.id() == open.id() => {
            GateEffect::ExpiresItAndAsks
        }
        _ => panic!("{outcome:?}"),
    }
}

#[test]
fn gate_follows_the_state_table() {
    for &state in State::ALL {
        let open = Approval::example_in(state);
        let inputs = no_inputs().open(open.clone());
        let early = call_at(&inputs, open.last_moment());
        let late = call_at(&inputs, open.deadline());
        assert_eq!(effect_of(&open, &early), in_time(state), "{state:?}");
        assert_eq!(effect_of(&open, &late), at_the_deadline(state), "{state:?}, expired");
    }
}

#[test]
fn asking_consumes_nothing() {
    let ask = Require { consumes: Consumes::Nothing, ..Require::example() };
    for &state in State::ALL {
        let open = Approval::example_in(state);
        let inputs = no_inputs().open(open.clone());
        let outcome = evaluate(&ask, &inputs, &People::default(), NEW_ID, open.last_moment());
        match in_time(state) {
            GateEffect::Consumes => {
                assert_eq!(outcome, Transition::unchanged(Ok(GateOutcome::Unused(open))));
            }
            expected => assert_eq!(effect_of(&open, &outcome), expected, "{state:?}"),
        }
    }
}

#[test]
fn a_request_is_recorded_on_the_terms_of_the_policy() {
    let inputs = no_inputs();

    let outcome = call(&inputs);
    let event = outcome.only_event();
    let command = Require::example();

    let expected = Request {
        id: NEW_ID,
        namespace: command.namespace,
        operation: command.operation,
        requester_alias: None,
        requester_names: Default::default(),
        reason: command.reason,
        approvals_required: 1,
        approvers_from: [].into(),
        tags: Default::default(),
        condition: None,
        approved_ttl: SignedDuration::from_hours(2),
        deny_cooldown: SignedDuration::from_mins(30),
        escalate_after: command.terms.escalate_after,
        self_approval: false,
        needs_confirmation: Some(false),
        is_reviewable: false,
        policy_digest: "ab".repeat(32).into(),
        series: None,
        first_request_time: None,
        excess: None,
        create_time: Approval::example().request.create_time,
    };
    assert_eq!(*event.approval.request, expected);
    assert_eq!(event.approval.status, Approval::example().status);
    assert_eq!(event.actor, Some(example_principal("backend")));
    assert_eq!(event.workspace_id.as_str(), "ws-1");
    assert_eq!(
        outcome.answer,
        Ok(GateOutcome::Pending { approval: event.approval.clone(), previous_denial: None })
    );
}

#[test]
fn new_request_escalates_to_the_parent_immediately() {
    let parent = WorkspaceId::parse("ws-parent").unwrap();

    let outcome = call(&RequireInputs { parent: Some(parent.clone()), ..no_inputs() });

    let [requested, escalated] = outcome.events.as_slice() else {
        panic!("{outcome:?}");
    };
    assert_eq!(requested.kind, EventKind::Requested);
    assert_eq!(requested.approval.status.version, 1);
    assert_eq!(requested.workspace_id.as_str(), "ws-1");

    assert_eq!(escalated.kind, EventKind::Escalated);
    assert_eq!(escalated.approval.status.version, 2);
    assert_eq!(escalated.workspace_id, parent);
    assert_eq!(escalated.actor, None);
    assert_eq!(escalated.approval.deadline(), requested.approval.deadline());

    let joined =
        GateOutcome::Pending { approval: escalated.approval.clone(), previous_denial: None };
    assert_eq!(outcome.answer, Ok(joined));
}

#[test]
fn expired_approval_is_replaced_by_a_new_request() {
    for state in [State::Pending, State::Approved] {
        let open = Approval::example_in(state);
        let outcome = call_at(&no_inputs().open(open.clone()), open.deadline());
        let [expired, requested] = outcome.events.as_slice() else {
            panic!("{outcome:?}");
        };
        assert_eq!(expired.approval.state(), State::Expired);
        assert_eq!(expired.approval.status.version, open.status.version + 1);
        assert_eq!(expired.actor, None);
        assert_eq!(requested.approval.id(), NEW_ID);
        assert_eq!(requested.approval.status.version, 1);
        assert!(requested.is_request());
    }
}

#[test]
fn consumption_records_time_principal_and_key() {
    let approved = Approval::example_in(State::Approved);
    let now = approved.last_moment();

    let outcome = call_at(&no_inputs().open(approved.clone()), now);

    let event = outcome.only_event();
    let mut expected = approved.status.clone();
    expected.state = State::Consumed;
    expected.version += 1;
    expected.consumption = Some(Consumption {
        time: now,
        by: example_principal("backend"),
        key: Some(IdempotencyKey::parse("attempt-1").unwrap()),
    });
    assert_eq!(event.approval.status, expected);
    assert_eq!(event.approval.request, approved.request);
    assert_eq!(event.actor, Some(example_principal("backend")));
}

#[test]
fn same_key_is_replayed_for_ten_minutes() {
    let end = consume_time() + 10.minutes();
    for now in [consume_time(), end - 1.nanosecond()] {
        let outcome = repeat_at(&consumed(), now);
        assert_eq!(outcome, Transition::unchanged(Ok(replayed_answer())));
    }
    assert_eq!(repeat_at(&consumed(), end), spent());
}

#[test]
fn an_attempt_is_over_once_its_result_is_reported() {
    for &result in OperationResult::ALL {
        let mut reported = consumed();
        reported.status.result = Some(result);
        assert_eq!(repeat_at(&reported, consume_time()), spent());
    }
}

#[test]
fn key_cannot_be_reused_for_another_operation() {
    let inputs = no_inputs().consumed_with_key(consumed());
    let mut elsewhere = Require::example();
    elsewhere.operation = Operation::new(
        WorkspaceId::parse("ws-2").unwrap(),
        elsewhere.operation.action,
        elsewhere.operation.context,
        elsewhere.operation.requested_by,
        None,
    );
    let mut for_somebody = Require::example();
    for_somebody.operation.on_behalf_of = Some(OnBehalfOf::parse("alice").unwrap());

    for command in [elsewhere, for_somebody] {
        let refused = evaluate(&command, &inputs, &People::default(), NEW_ID, consume_time());
        assert_eq!(refused, Transition::unchanged(Err(Error::IdempotencyKeyReused)));
    }
}

// The operation may have run already: its caller must be able to learn that, whatever was decided
// since.
#[test]
fn replay_works_during_a_cooldown() {
    let inputs = no_inputs().consumed_with_key(consumed()).denial(denied());
    let outcome = call_at(&inputs, consume_time());
    assert_eq!(outcome.answer, Ok(replayed_answer()));
}

#[test]
fn denial_applies_to_every_requester() {
    let inputs = no_inputs().denial(denied());
    let now = cooldown_end() - 90.seconds();
    for subject in ["backend", "backend-2"] {
        let call = Require::example().by(subject);
        let outcome = evaluate(&call, &inputs, &People::default(), NEW_ID, now);
        let refusal =
            GateOutcome::Denied { approval: denied(), retry_after: SignedDuration::from_secs(90) };
        assert_eq!(outcome, Transition::unchanged(Ok(refusal)));
    }
}

#[test]
fn denial_takes_precedence_over_an_open_approval() {
    for state in [State::Pending, State::Approved] {
        let inputs = no_inputs().denial(denied()).open(Approval::example_in(state));
        let outcome = call_at(&inputs, cooldown_end() - 1.minute());
        let Ok(GateOutcome::Denied { .. }) = outcome.answer else {
            panic!("{outcome:?}");
        };
        assert_eq!(outcome.events, []);
    }
}

#[test]
fn no_approval_is_consumed_during_a_cooldown() {
    let now = cooldown_end() - 1.minute();
    for hash in [None, Some([7; 32])] {
        let mut approved = Approval::example_in(State::Approved);
        approved.status.decide_time = Some(now);
        approved.status.expire_time = cooldown_end();
        let mut request = (*approved.request).clone();
        if let Some(hash) = hash {
            request.operation.denial_hash = RequestHash::from_bytes(&hash).unwrap();
        }
        approved.request = request.into();
        let outcome = call_at(&no_inputs().denial(denied()).open(approved), now);
        assert_eq!(outcome.kinds(), []);
    }
}

#[test]
fn a_denial_is_over_when_its_cooldown_ends() {
    let inputs = no_inputs().denial(denied());
    let before = call_at(&inputs, cooldown_end() - 1.nanosecond());
    let Ok(GateOutcome::Denied { retry_after, .. }) = before.answer else {
        panic!("{before:?}");
    };
    assert_eq!(retry_after, SignedDuration::from_nanos(1));
    let at_the_end = call_at(&inputs, cooldown_end());
    assert_eq!(at_the_end.kinds(), [EventKind::Requested]);
}

#[test]
fn a_workspace_has_at_most_max_pending_requests() {
    let pending = |count| no_inputs().pending(count);
    assert_eq!(call(&pending(2)).kinds(), [EventKind::Requested]);
    for at_least_three in [3, 4] {
        let too_many = Err(Error::TooManyPending { limit: 3 });
        assert_eq!(call(&pending(at_least_three)), Transition::unchanged(too_many));
    }
}

#[test]
fn the_cap_stops_only_new_requests() {
    for state in [State::Pending, State::Approved] {
        let open = Approval::example_in(state);
        let inputs = no_inputs().open(open.clone()).pending(3);
        let outcome = call_at(&inputs, open.last_moment());
        assert_eq!(effect_of(&open, &outcome), in_time(state));
    }
}

#[test]
fn expiry_is_recorded_even_if_max_pending_refuses_the_request() {
    let open = Approval::example();
    let inputs = no_inputs().open(open.clone()).pending(3);
    let outcome = call_at(&inputs, open.deadline());
    assert_eq!(outcome.kinds(), [EventKind::Expired]);
    assert_eq!(outcome.answer, Err(Error::TooManyPending { limit: 3 }));
}
