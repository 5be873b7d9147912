//! One row or one requester cannot fail or delay other calls in the same lookup or queue.
//!
//! These tests run on one thread, so all their calls are queued before the executor takes the
//! first.

use std::cell::Cell;

use approval_api::{
    digest::Context,
    names::{Namespace, WorkspaceId},
};
use approval_core::{
    approval::{
        Decision, Operation,
        gate::{GateOutcome, Require},
    },
    error::Error,
};
use futures_util::future::join_all;
use test_support::service::{Service, call, revocation};
use tokio::task::unconstrained;

/// The usual call, in the workspace with this number.
fn call_in(workspace: usize) -> Require {
    let call = call();
    let Operation { action, requested_by, .. } = call.operation.clone();
    let workspace = WorkspaceId::parse(format!("other-{workspace}")).unwrap();
    let context = Context::from_canonical("{}");
    Require { operation: Operation::new(workspace, action, context, requested_by, None), ..call }
}

#[tokio::test]
async fn unreadable_approval_fails_only_its_own_calls() {
    let service = Service::new().await;
    let neighbour = Require { namespace: Namespace::parse("acme").unwrap(), ..call() };
    service.pending().await;
    service.hold(neighbour.clone()).await;
    let damage = "SET session_replication_role = replica;
        UPDATE approval_authority.approvals SET verdicts = '[1]' WHERE namespace = 'default'";
    service.database.execute(damage).await;

    let mut calls = vec![neighbour; 40];
    calls[17] = call();
    let answers = join_all(calls.into_iter().map(|call| service.require(call)));
    for (index, answer) in unconstrained(answers).await.into_iter().enumerate() {
        match index {
            17 => assert!(matches!(answer, Err(Error::Internal(_))), "{answer:?}"),
            _ => assert!(matches!(answer, Ok(GateOutcome::Pending { .. })), "{answer:?}"),
        }
    }
}

#[tokio::test]
async fn denial_overtakes_queued_calls() {
    let service = Service::new().await;
    let held = service.pending().await;

    let calls = join_all((0..640).map(|workspace| service.require(call_in(workspace))));
    let (answers, denied) =
        tokio::join!(biased; unconstrained(calls), service.decide(held, Decision::Deny));
    denied.unwrap();
    assert!(answers.iter().all(Result::is_ok));

    let earlier_calls = "SELECT count(*) FROM approval_authority.events
        WHERE workspace_id <> 'w1'
            AND revision < (SELECT revision FROM approval_authority.events WHERE type = 'DENIED')";
    let earlier_calls = service.database.count(earlier_calls).await;
    assert!(earlier_calls <= 256, "{earlier_calls} calls committed first");
}

/// The requester may not revoke its own pending request.
#[tokio::test]
async fn refused_revocations_cannot_starve_a_verdict() {
    let service = Service::new().await;
    let held = service.pending().await;

    let refused = Cell::new(0);
    let revokers = join_all((0..8).map(|_| async {
        while refused.get() < 100 && service.command(held, revocation("backend")).await.is_err() {
            refused.set(refused.get() + 1);
        }
    }));
    tokio::select! {
        biased;
        _ = revokers => {}
        approved = service.decide(held, Decision::Approve) => drop(approved.unwrap()),
    }

    assert!(refused.get() <= 2 * 8, "the verdict waited for {refused:?} revocations");
}
