//! The Rust gate in front of real servers. It allows what was approved, once, and holds everything
//! else.

use std::{net::SocketAddr, time::Duration};

use approval_client::{
    ApprovalError, Builder, Error, Gate, Operation, OperationResult, Permit, User,
    proto::{self, Decision},
};
use test_support::{
    database::Database,
    edit::Edit,
    fixture::Fixture,
    gate::{gate_of, to},
    program::Token,
    relay::{CommitAction, Relay},
    server::{ServerBuilder, policy_text, tokens_text},
    watch,
};

mod errors;
mod http;
mod http_endings;
mod methods;
mod own_users;
mod retries;
mod secured;
mod subscribing;
mod windows;

/// The backend's gate to a server.
pub async fn gate(server: SocketAddr) -> Gate {
    gate_of("backend", &[server], |builder| builder).await
}

pub fn operation(workspace: &str) -> Operation {
    operation_for(User::nobody(), workspace)
}

fn operation_for(user: User, workspace: &str) -> Operation {
    let operation = Operation::new(workspace, "delete_workspace", user);
    operation.context(serde_json::json!({"n": [1, 2.5, "é"]}))
}

#[track_caller]
pub fn permitted(outcome: Result<Permit, ApprovalError>) -> Permit {
    outcome.unwrap()
}

/// Expects the operation to be allowed, and returns the id of the consumed approval.
#[track_caller]
pub fn let_through(outcome: Result<Permit, ApprovalError>) -> String {
    permitted(outcome).approval().unwrap().id.clone()
}

#[track_caller]
pub fn held(outcome: Result<Permit, ApprovalError>) -> ApprovalError {
    outcome.unwrap_err()
}

/// The id of a pending approval.
#[track_caller]
pub fn pending(outcome: Result<Permit, ApprovalError>) -> String {
    match held(outcome) {
        ApprovalError::Pending(pending) => pending.approval.id,
        other => panic!("not pending: {other:?}"),
    }
}

/// Why an operation is held, if the call failed.
#[track_caller]
pub fn call_error(outcome: Result<Permit, ApprovalError>) -> Error {
    match held(outcome) {
        ApprovalError::Call(error) => error,
        other => panic!("an answer: {other:?}"),
    }
}

#[tokio::test]
async fn an_approval_permits_one_operation_and_records_its_result() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let gate = gate(server.address).await;
    let asked = || operation_for(User::named("sam"), "w1").reason("spring cleaning");
    let id = pending(gate.require(asked()).await);
    assert_eq!(pending(gate.require(asked()).await), id, "asking again joins it");
    let shown = alice.approve(&id).await;
    assert_eq!(shown.on_behalf_of.as_str(), "sam");
    assert_eq!(shown.reason.as_str(), "spring cleaning");

    let other = gate.require(asked().context(serde_json::json!({"n": [1, 2.5]}))).await;
    assert_ne!(pending(other), id, "another context is another operation");
    let kim = operation_for(User::named("kim"), "w1");
    assert_ne!(pending(gate.require(kim).await), id, "another user needs another approval");
    let permit = permitted(gate.require(asked()).await);
    assert_eq!(permit.approval().unwrap().id, id);
    permit.report(OperationResult::Failed).await.unwrap();
    assert_eq!(alice.get(&id).await.unwrap().result(), proto::OperationResult::Failed);
    assert_ne!(pending(gate.require(asked()).await), id, "it was good for once");
}

#[tokio::test]
async fn denied_operations_are_held_and_ungated_ones_are_not() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let gate = gate(server.address).await;
    alice.deny(&pending(gate.require(operation("w1")).await)).await;
    let ApprovalError::Denied(denied) = held(gate.require(operation("w1")).await) else {
        panic!("denied")
    };
    assert_eq!(denied.reason(), "as discussed");
    assert!(denied.retry_after > Duration::from_secs(600), "{denied:?}");

    let permit =
        permitted(gate.require(Operation::new("w1", "list_secrets", User::nobody())).await);
    assert!(permit.approval().is_none());
    permit.report(OperationResult::Succeeded).await.expect("nothing to record");
}

#[tokio::test]
async fn a_gate_waits_for_the_decision() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let seconds = Duration::from_secs;
    let long_wait = |gate: Builder| gate.wait(seconds(30)).deadline(seconds(40));
    let gate = gate_of("backend", &[server.address], long_wait).await;
    let waiting = tokio::spawn(async move { gate.require(operation("w1")).await });
    let requested = watch::events(&alice, watch::from(proto::WatchStart::Oldest), 1).await;
    alice.approve(&requested[0].approval().unwrap().id).await;
    let_through(waiting.await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_without_a_response_is_repeated_and_consumes_once() {
    let database = Database::new().await;
    let proxy = Relay::to_database(&database.url).await;
    let (mut behind, beside) = tokio::join!(
        ServerBuilder::new(&proxy.url).spawn(),
        ServerBuilder::new(&database.url).spawn()
    );
    let gate = gate_of("backend", &[behind.address, beside.address], |gate| gate).await;
    let id = pending(gate.require(operation("w1")).await);
    beside.caller("alice").await.approve(&id).await;

    proxy.next(&[CommitAction::AnswerHeld]);
    let unanswered = tokio::spawn({
        let gate = gate.clone();
        async move { gate.require(operation("w1")).await }
    });
    proxy.until_disrupted(1).await;
    behind.child.kill().await.unwrap();
    assert_eq!(let_through(unanswered.await.unwrap()), id);
    let consumed = "SELECT count(*) FROM approval_authority.events WHERE type = 'CONSUMED'";
    assert_eq!(database.count(consumed).await, 1);
    assert_ne!(pending(gate.require(operation("w1")).await), id, "another attempt is another key");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_operation_is_held_if_its_server_is_killed_and_the_next_server_takes_over() {
    let Fixture { database, mut server, alice, .. } = Fixture::spawn().await;
    let address = server.address;
    let waits =
        |gate: Builder| gate.wait(Duration::from_millis(2_900)).deadline(Duration::from_secs(3));
    let gate = gate_of("backend", &[address], waits).await;
    let waiting = tokio::spawn({
        let gate = gate.clone();
        async move { gate.require(operation("w1")).await }
    });
    let requested = watch::events(&alice, watch::from(proto::WatchStart::Oldest), 1).await;
    let id = requested[0].approval().unwrap().id.clone();
    server.child.kill().await.unwrap();
    let error = call_error(waiting.await.unwrap());
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");

    let listen = address.to_string();
    let server =
        ServerBuilder::new(&database.url).settings(&[("SERVER__LISTEN", &listen)]).spawn().await;
    server.caller("alice").await.decide(&id, Decision::Approve).await.unwrap();
    assert_eq!(let_through(gate.require(operation("w1")).await), id);
}

#[tokio::test]
async fn the_next_call_uses_a_replaced_token() {
    let Fixture { server, .. } = Fixture::new().await;
    let token = Token::of("backend");
    let gate = to(&[server.address], &token).connect().await.unwrap();
    pending(gate.require(operation("w1")).await);
    let renewed = tokens_text().must_replace(
        &sha256_of("backend-token-for-tests"),
        &sha256_of("the-next-token-of-the-backend"),
    );
    server.reload(&policy_text(), &renewed).await;
    assert_eq!(call_error(gate.require(operation("w1")).await).reason(), "UNAUTHENTICATED");
    token.replace("the-next-token-of-the-backend\n");
    pending(gate.require(operation("w1")).await);
}

fn sha256_of(token: &str) -> String {
    approval_api::digest::sha256_hex(token)
}
