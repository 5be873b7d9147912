//! Calls during and after a stop.

use super::*;
use crate::{approval::stop::Stop, model::cancellation::CancelCause};

fn active(stop_time: Timestamp) -> Stop {
    Stop {
        id: Uuid::from_u128(9),
        namespace: Namespace::default_namespace(),
        workspace_id: WorkspaceId::wildcard(),
        requester: None,
        aliases: Vec::new(),
        people: Vec::new(),
        users: Vec::new(),
        reason: Text::parse("Incident").unwrap(),
        stopped_by: example_principal("alice"),
        stopped_by_alias: None,
        stop_time,
        is_resumed: false,
        is_merged: false,
    }
}

fn resumed(stop_time: Timestamp) -> Stop {
    Stop { is_resumed: true, ..active(stop_time) }
}

fn of_another_requester(stop_time: Timestamp) -> Stop {
    Stop { requester: Some(OnBehalfOf::parse("mallory").unwrap()), ..active(stop_time) }
}

fn under(stop: &Stop) -> RequireInputs {
    RequireInputs { stops: vec![Arc::new(stop.clone())], ..no_inputs() }
}

fn request_time() -> Timestamp {
    Approval::example().request.create_time
}

fn is_affected(inputs: &RequireInputs) -> bool {
    is_affected_by_stop(&Require::example(), inputs, &People::default())
}

#[test]
fn an_active_stop_refuses_calls_with_or_without_an_approval() {
    let stop = active(request_time());
    for inputs in [under(&stop), under(&stop).open(Approval::example_in(Approved))] {
        assert_eq!(call(&inputs), Transition::unchanged(Err(Error::stopped(&stop))));
        assert!(is_affected(&inputs));
    }
}

#[test]
fn a_resumed_stop_still_cancels_the_approvals_that_predate_it() {
    let stop = resumed(request_time());
    for state in [Pending, Approved] {
        let inputs = under(&stop).open(Approval::example_in(state));
        let outcome = call_at(&inputs, consume_time());
        assert_eq!(outcome.kinds(), [EventKind::Cancelled, EventKind::Requested], "{state:?}");
        assert_eq!(outcome.events[0].approval.cancellation(), Some(CancelCause::Stop(stop.id)));
        assert!(is_affected(&inputs), "{state:?}");
    }
}

#[test]
fn a_stop_spares_other_requesters_and_requests_made_after_it_was_resumed() {
    for stop in [of_another_requester(request_time()), resumed(request_time() - 1.nanosecond())] {
        let inputs = under(&stop).open(Approval::example_in(Approved));
        assert_eq!(call_at(&inputs, consume_time()).kinds(), [EventKind::Consumed], "{stop:?}");
        assert!(!is_affected(&inputs), "{stop:?}");
    }
}

#[test]
fn a_consumption_is_not_replayed_during_or_across_a_stop() {
    let retry = |stop: &Stop| call_at(&under(stop).consumed_with_key(consumed()), consume_time());
    let earlier = request_time() - 1.nanosecond();
    for stop in [active(earlier), resumed(consume_time())] {
        assert_eq!(retry(&stop).answer, Err(Error::stopped_after_use(&stop)), "{stop:?}");
    }
    for stop in [resumed(earlier), of_another_requester(consume_time())] {
        assert_eq!(retry(&stop).answer, Ok(replayed_answer()), "{stop:?}");
    }
}

#[test]
fn a_budget_use_is_not_replayed_during_or_across_a_stop() {
    let time = request_time();
    let retry =
        |stop: &Stop| call(&RequireInputs { allowed_with_key: Some(use_at(time)), ..under(stop) });
    let earlier = time - 1.nanosecond();
    for stop in [active(earlier), resumed(time)] {
        assert_eq!(retry(&stop).answer, Err(Error::stopped_after_use(&stop)), "{stop:?}");
    }
    for stop in [resumed(earlier), of_another_requester(time)] {
        assert_eq!(retry(&stop).answer, Ok(GateOutcome::Allowed(Allowance::Replayed)), "{stop:?}");
    }
}
