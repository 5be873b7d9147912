//! Every error holds the operation.

use std::{net::SocketAddr, time::Duration};

use approval_client::{Error, Operation, User};
use serde_json::json;
use test_support::{
    database::Database,
    edit::Edit,
    fake::{Fake, approved_response},
    fixture::Fixture,
    gate::gate_of,
    harness::request,
    server::{LIMITS, ServerBuilder, policy_text},
};
use tonic::Status;
use tonic_types::StatusExt;

use super::{call_error, gate, operation, pending};

async fn error_of(server: SocketAddr, subject: &str, asked: Operation) -> Error {
    let gate = gate_of(subject, &[server], |gate| gate.deadline(Duration::from_secs(30))).await;
    call_error(gate.require(asked).await)
}

#[tokio::test]
async fn refused_operations_are_held_with_their_reason() {
    let policy = policy_text().set("unlisted_actions", "refuse");
    let policy = policy.set("defaults.max_pending", 1);
    let Fixture { server, .. } = Fixture::with_policy(&policy).await;
    pending(gate(server.address).await.require(operation("w1")).await);

    for (subject, asked, reason) in [
        ("stranger", operation("w1"), "ROLE_MISSING"),
        ("viewer", operation("w1"), "ROLE_MISSING"),
        ("backend", Operation::new("w1", "reboot", User::nobody()), "ACTION_UNKNOWN"),
        ("backend", operation("w1").context(json!({"another": 1})), "TOO_MANY_PENDING"),
    ] {
        let error = error_of(server.address, subject, asked).await;
        assert!(matches!(error, Error::Refused(_)), "{error:?}");
        assert_eq!(error.reason(), reason);
    }

    let error = error_of(server.address, "nobody", operation("w1")).await;
    assert!(matches!(error, Error::Unauthenticated(_)), "{error:?}");
}

#[tokio::test]
async fn invalid_operations_are_held_without_a_call() {
    let fake = Fake::new(|asked| Ok(approved_response(asked))).await;
    for wrong in [
        Operation::new("", "delete_workspace", User::nobody()),
        Operation::new("w1", "Delete Workspace", User::nobody()),
        Operation::new("w1", "delete_workspace", User::named("")),
        operation("w1").context(json!("no object")),
        operation("w1").namespace(""),
    ] {
        let error = error_of(fake.address, "backend", wrong).await;
        assert!(matches!(error, Error::InvalidOperation(_)), "{error:?}");
    }
    assert!(fake.keys().is_empty());
}

#[tokio::test]
async fn an_overloaded_authority_holds_operations() {
    let database = Database::new().await;
    let limits = approval_service::transport::limits::Limits { calls: 0, ..LIMITS };
    let server = ServerBuilder::new(&database.url).limits(limits).start().await;
    let backend = server.caller("backend").await;
    let overloaded = backend.ask(request("w1", "delete_workspace")).await.unwrap_err();

    // The gate would retry until its deadline, which could cut the last attempt short. So it gets
    // the server's error with a delay that leaves no time for a retry.
    let mut details = overloaded.get_error_details();
    details.set_retry_info(Some(Duration::from_secs(60)));
    let overloaded = Status::with_error_details(overloaded.code(), overloaded.message(), details);
    let fake = Fake::new(move |_| Err(overloaded.clone())).await;

    let error = error_of(fake.address, "backend", operation("w1")).await;
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    assert_eq!(error.reason(), "OVERLOADED");
}

#[tokio::test]
async fn gate_pauses_when_the_server_ignores_its_wait() {
    let database = Database::new().await;
    let limits = approval_service::transport::limits::Limits { calls_per_principal: 1, ..LIMITS };
    let server = ServerBuilder::new(&database.url).limits(limits).start().await;
    let wait = Duration::from_secs(5);
    let gate = gate_of("backend", &[server.address], |builder| builder.wait(wait)).await;
    let started = std::time::Instant::now();
    let held = gate.require(operation("w1")).await.unwrap_err();
    assert!(matches!(held, approval_client::ApprovalError::Pending(_)), "{held:?}");
    assert!(started.elapsed() >= Duration::from_secs(1));
}
