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

use crate::{
    server::ACTIONS,
    service::{Service, call, call_under, principal, revocation, verdict},
};

/// Each command, with the state in which it leaves a pending request.
fn commands() -> [(Command, State); 8] {
    let reason = Text::empty;
    let requester = principal("backend");
    let approver = Actor { principal: principal("bob"), alias: None };
    let reporter = Actor { principal: requester.clone(), alias: None };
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

/// On one thread, both wait before the batch begins.
#[tokio::test]
async fn call_shares_a_batch_with_each_command_on_its_approval() {
    let service = Service::new().await;
    let scenes = commands().into_iter().flat_map(|(command, state)| {
        [(State::Pending, command.clone(), state), (State::Approved, command, State::Consumed)]
    });
    for (number, (before, command, after)) in scenes.enumerate() {
        let scene = format!("{command:?} while {before:?}");
        let namespace = Namespace::parse(format!("org-{number}")).unwrap();
        let first = Require { namespace: namespace.clone(), ..call() };
        let Ok(GateOutcome::Pending { approval, .. }) = service.require(first.clone()).await else {
            panic!("not held")
        };
        // It has not seen the operation, so its call skips the lookup.
        let executor = Executor::new(service.store.clone());
        let run = |command| {
            executor.command(&namespace, approval.id(), command, CommitPermissions::unchecked())
        };
        if before == State::Approved {
            run(verdict(principal("bob"), Decision::Approve)).await.unwrap().or_fail().unwrap();
        }
        let head = service.store.log(&namespace).await.unwrap().head;

        let second = Require { reason: Text::parse("another reason").unwrap(), ..first };
        let never_cancelled = Default::default();
        let reports = before == State::Approved && matches!(command, Command::Report { .. });
        let (_, answer) = tokio::join!(
            run(command),
            executor.submit_call(second, CommitPermissions::unchecked(), &never_cancelled),
        );
        let outcome = answer.expect(&scene).or_fail().unwrap();
        let is_allowed = matches!(outcome, GateOutcome::Approved { replayed: false, .. });
        assert_eq!(is_allowed, before == State::Approved, "{scene}");
        let stored = service.store.approval(&namespace, approval.id()).await.unwrap().unwrap();
        assert_eq!((stored.state(), stored.status.result.is_some()), (after, reports), "{scene}");
        let batches = format!(
            "SELECT count(DISTINCT batch_id) FROM approval_authority.events
            WHERE namespace = '{namespace}' AND revision > {head}"
        );
        assert_eq!(service.database.count(&batches).await, 1, "{scene}");
    }
}

/// The second batch can overtake a slow first one, so the commands succeed in either order.
#[tokio::test]
async fn two_commands_on_one_approval_never_share_a_batch() {
    let service = Service::new().await;
    let id = service.hold(call_under(ACTIONS, "org_token_mint", "{}")).await;

    let (alice, bob) = tokio::join!(
        service.command(id, verdict(principal("alice"), Decision::Approve)),
        service.command(id, verdict(principal("bob"), Decision::Approve)),
    );

    let states = [alice.unwrap().state(), bob.unwrap().state()];
    assert!(states.contains(&State::Pending) && states.contains(&State::Approved), "{states:?}");
    let batches = "SELECT count(DISTINCT batch_id) FROM approval_authority.events";
    assert_eq!(service.database.count(batches).await, 3);
}

/// The trigger skips the row, as if another transaction had changed its version.
#[tokio::test]
async fn version_conflict_fails_the_batch_and_is_named() {
    let service = Service::new().await;
    let held = service.pending().await;
    let skip = "CREATE FUNCTION public.skip() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER skip BEFORE UPDATE ON approval_authority.approvals
            FOR EACH ROW EXECUTE FUNCTION public.skip()";
    service.database.execute(skip).await;

    let failure = service.decide(held, Decision::Approve).await.unwrap_err();
    assert!(
        matches!(&failure, Error::Internal(why) if why.contains("version conflict")),
        "{failure}"
    );
    let events = "SELECT count(*) FROM approval_authority.events";
    assert_eq!(service.database.count(events).await, 1);
}
