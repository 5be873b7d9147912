//! A call shares a batch with a command on its approval. The call is decided first, and the
//! database must accept the row that both have changed.

use approval_api::names::{Namespace, Text};
use approval_core::{
    approval::{
        CancelCause, Decision, OperationResult, State,
        gate::{GateOutcome, Require},
        people::Actor,
        transition::Command,
    },
    error::Error,
};
use approval_engine::{auth::commit_permissions::CommitPermissions, executor::Executor};
use test_support::{
    server::ACTIONS,
    service::{Service, call, call_under, principal, require, revocation, verdict},
};
use uuid::Uuid;

use crate::support::{COUNT_BATCHES, COUNT_EVENTS};

/// Each command, with the state in which it leaves a pending request.
fn commands() -> [(Command, State); 8] {
    let reason = Text::empty;
    let requester = principal("backend");
    let approver = Actor::new(principal("bob"), None);
    let reporter = Actor::new(requester.clone(), None);
    let result = OperationResult::Succeeded;

    [
        (verdict(principal("bob"), Decision::Approve), State::Approved),
        (verdict(principal("bob"), Decision::Deny), State::Denied),
        (Command::Withdraw { requester, reason: reason() }, State::Withdrawn),
        (revocation("bob"), State::Revoked),
        (Command::LiftDenial { approver, reason: reason(), passkeys: Vec::new() }, State::Pending),
        (Command::Report { reporter, result, detail: reason() }, State::Pending),
        (Command::Cancel { cause: CancelCause::RequesterRemoved, by: None }, State::Cancelled),
        (Command::Recount, State::Pending),
    ]
}

#[tokio::test]
async fn call_is_held_if_it_shares_a_batch_with_any_command_on_its_pending_request() {
    let service = Service::new().await;

    for (number, (command, expected_state)) in commands().into_iter().enumerate() {
        let namespace = Namespace::parse(format!("org-{number}")).unwrap();
        let id = service.hold(call_in(&namespace)).await;

        let outcome = run_in_one_batch(&service, &namespace, id, command.clone()).await;

        assert!(matches!(outcome, GateOutcome::Pending { .. }), "{command:?}: {outcome:?}");
        let stored = service.store.approval(&namespace, id).await.unwrap().unwrap();
        assert_eq!(stored.state(), expected_state, "{command:?}");
        assert!(stored.status.result.is_none(), "{command:?}");
    }
}

#[tokio::test]
async fn call_is_allowed_if_it_shares_a_batch_with_any_command_on_its_approval() {
    let service = Service::new().await;

    for (number, (command, _)) in commands().into_iter().enumerate() {
        let namespace = Namespace::parse(format!("org-{number}")).unwrap();
        let id = service.hold(call_in(&namespace)).await;
        let approve = verdict(principal("bob"), Decision::Approve);
        service.command_in(&namespace, id, approve).await.unwrap();

        let outcome = run_in_one_batch(&service, &namespace, id, command.clone()).await;

        let is_allowed = matches!(outcome, GateOutcome::Approved { replayed: false, .. });
        assert!(is_allowed, "{command:?}: {outcome:?}");
        let stored = service.store.approval(&namespace, id).await.unwrap().unwrap();
        assert_eq!(stored.state(), State::Consumed, "{command:?}");
        let is_report = matches!(command, Command::Report { .. });
        assert_eq!(stored.status.result.is_some(), is_report, "{command:?}");
    }
}

fn call_in(namespace: &Namespace) -> Require {
    Require { namespace: namespace.clone(), ..call() }
}

/// Runs a command together with a call for the same approval, and asserts that they share a batch.
/// Returns the call's outcome.
async fn run_in_one_batch(
    service: &Service,
    namespace: &Namespace,
    id: Uuid,
    command: Command,
) -> GateOutcome {
    // A new executor has not seen the operation, so the call skips the lookup.
    let executor = Executor::new(service.store.clone());
    let call = Require { reason: Text::parse("another reason").unwrap(), ..call_in(namespace) };
    let head = service.store.log(namespace).await.unwrap().head;

    // The test's runtime has one thread, so both are queued before the batch begins.
    let (_, outcome) = tokio::join!(
        executor.command(namespace, id, command, CommitPermissions::unchecked()),
        require(&executor, call),
    );

    let count_new_batches =
        format!("{COUNT_BATCHES} WHERE namespace = '{namespace}' AND revision > {head}");
    assert_eq!(service.database.count(&count_new_batches).await, 1, "batches in {namespace}");
    outcome.unwrap()
}

#[tokio::test]
async fn two_commands_on_one_approval_never_share_a_batch() {
    let service = Service::new().await;
    let id = service.hold(call_under(ACTIONS, "org_token_mint", "{}")).await;

    let (alice, bob) = tokio::join!(
        service.command(id, verdict(principal("alice"), Decision::Approve)),
        service.command(id, verdict(principal("bob"), Decision::Approve)),
    );

    // The second batch can overtake a slow first one, so the verdicts succeed in either order.
    let states = [alice.unwrap().state(), bob.unwrap().state()];
    assert!(states.contains(&State::Pending), "{states:?}");
    assert!(states.contains(&State::Approved), "{states:?}");
    assert_eq!(service.database.count(COUNT_BATCHES).await, 3, "the request and each verdict");
}

#[tokio::test]
async fn version_conflict_fails_the_batch() {
    let service = Service::new().await;
    let id = service.pending().await;
    // The trigger skips the row, as if another transaction had changed its version.
    let skip_updates = "CREATE FUNCTION public.skip() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER skip BEFORE UPDATE ON approval_authority.approvals
            FOR EACH ROW EXECUTE FUNCTION public.skip()";
    service.database.execute(skip_updates).await;

    let error = service.decide(id, Decision::Approve).await.unwrap_err();

    assert!(matches!(&error, Error::Internal(why) if why.contains("version conflict")), "{error}");
    assert_eq!(service.database.count(COUNT_EVENTS).await, 1, "only the request");
}
