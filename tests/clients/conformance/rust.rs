//! The Rust client does what `clients/conformance/` asks of every client.

use std::{cell::Cell, path::Path, time::Duration};

use approval_client::{
    ApprovalError, Error, Operation, Permit, User, subscribe::SubscriptionError,
};
use futures_util::future::join_all;
use serde_json::Value;
use test_support::{documents::read, edit::Edit, fixture::Fixture, gate::gate_of, program::Token};
use tokio::time::timeout;

use super::{
    endpoints::Endpoints,
    script::{GateCase, Gates, SubscriptionCase, Subscriptions, cases, message},
};

fn operation(gates: &Gates, case: &GateCase) -> Operation {
    let of = |field: &str| case.operation.get(field).or_else(|| gates.operation.get(field));
    let text = |field: &str| of(field).and_then(Value::as_str);
    let user = text("on_behalf_of").map_or_else(User::nobody, User::named);
    let operation = Operation::new(&case.name, text("action").unwrap(), user);
    let operation = operation.context(of("context")).reason(text("reason").unwrap());
    match text("namespace") {
        Some(namespace) => operation.namespace(namespace),
        None => operation,
    }
}

/// The outcome, the reason and the seconds of a denial, as the cases write them.
pub(super) fn describe_outcome(
    outcome: Result<Permit, ApprovalError>,
) -> (&'static str, String, Option<u64>) {
    match outcome {
        Ok(_) => ("permitted", String::new(), None),
        Err(ApprovalError::Pending(_)) => ("pending", String::new(), None),
        Err(ApprovalError::Denied(denied)) => {
            ("denied", denied.reason().to_owned(), Some(denied.retry_after.as_secs()))
        }
        Err(ApprovalError::Call(error)) => {
            let kind = match error {
                Error::InvalidOperation(_) => "invalid_operation",
                Error::Refused(_) => "refused",
                Error::Unauthenticated(_) => "unauthenticated",
                Error::Unavailable(_) => "unavailable",
                Error::InvalidResponse(_) => "invalid_response",
            };
            (kind, error.reason(), None)
        }
    }
}

fn assert_explains(error: &ApprovalError, case: &GateCase) {
    let (requested_change, cause) = match error {
        ApprovalError::Pending(pending) => (pending.requested_change(), None),
        ApprovalError::Denied(denied) => (denied.requested_change(), None),
        ApprovalError::Call(error) => (None, error.cancellation_cause()),
    };
    assert_eq!(requested_change, case.requested_change.as_deref(), "{}", case.name);
    assert_eq!(cause, case.cancellation_cause, "{}", case.name);
    if let Some(message) = &case.message {
        assert_eq!(&error.to_string(), message);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gate_passes_every_case() {
    let gates = cases::<Gates>("gate.json");
    let endpoints = Endpoints::open().await;

    join_all(gates.cases.iter().map(async |case| {
        let servers: Vec<_> = case.endpoints.iter().map(|name| endpoints.address(name)).collect();
        let deadline = Duration::from_secs(case.deadline.unwrap_or(gates.deadline));
        let gate = gate_of("backend", &servers, |gate| gate.deadline(deadline)).await;
        let key = uuid::Uuid::new_v4().to_string();
        for attempt in 0..case.attempts {
            let mut require = gate.require(operation(&gates, case));
            if !case.approval_id.is_empty() {
                require = require.approval_id(&case.approval_id);
            }
            if case.own_key {
                require = require.idempotency_key(&key);
            }

            let outcome = require.await;
            if let (Ok(permit), Some(replayed)) = (&outcome, &case.replayed) {
                assert_eq!(permit.replayed(), replayed[attempt], "{}", case.name);
            }
            if let Err(ApprovalError::Pending(pending)) = &outcome {
                assert_eq!(pending.url, case.url, "{}", case.name);
                assert_eq!(pending.blocked_reason, case.blocked_reason, "{}", case.name);
            }
            if let Err(error) = &outcome {
                assert_explains(error, case);
            }
            let (kind, reason, seconds) = describe_outcome(outcome);

            assert_eq!(kind, case.gate, "{}: {reason}", case.name);
            assert_eq!(seconds, case.retry_after, "{}", case.name);
            let expected = case.reason.as_ref().unwrap_or(&reason);
            assert_eq!(&reason, expected, "{}", case.name);
        }
    }))
    .await;
}

async fn follow(endpoints: &Endpoints, case: &SubscriptionCase) {
    let gate = gate_of("backend", &[endpoints.address("server")], |gate| gate).await;
    let mut request: approval_client::proto::WatchApprovalsRequest = message(case.request.clone());
    request.workspace_ids = vec![case.name.clone()];
    let mut subscription = gate.subscribe(request);
    for (at, expected) in case.cursors.iter().enumerate() {
        let (_, cursor) =
            subscription.next().await.unwrap_or_else(|e| panic!("{}: {e}", case.name));
        assert_eq!(&cursor, expected, "{}", case.name);
        if let Some(counts) = &case.snapshot_counts {
            assert_eq!(subscription.snapshot_count(), counts[at], "{}", case.name);
        }
    }
    let Some(expected) = &case.ends else { return };
    let reason = match subscription.next().await.expect_err(&case.name) {
        SubscriptionError::CursorInvalid => "CURSOR_INVALID".to_owned(),
        SubscriptionError::CursorExpired => "CURSOR_EXPIRED".to_owned(),
        SubscriptionError::HistoryChanged => "HISTORY_CHANGED".to_owned(),
        SubscriptionError::Closed => panic!("{}: closed", case.name),
        SubscriptionError::Refused(status) => approval_client::reason(&status),
    };
    assert_eq!(&reason, expected, "{}", case.name);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscription_passes_every_case() {
    let all = cases::<Subscriptions>("subscription.json");
    let endpoints = Endpoints::open().await;
    let following = join_all(all.cases.iter().map(|case| follow(&endpoints, case)));
    timeout(Duration::from_secs(30), following).await.unwrap();
}

#[tokio::test]
async fn resumed_call_consumes_only_its_approval() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let gate = gate_of("backend", &[server.address], |gate| gate).await;
    let operation = || Operation::new("w1", "delete_workspace", User::nobody());
    let asked = gate.prepare_approval(&operation()).await.unwrap().approval;
    let id = asked.unwrap().id;
    let require = async || gate.require(operation()).approval_id(&id).await;
    assert_eq!(describe_outcome(require().await).0, "pending");
    alice.approve(&id).await;
    assert_eq!(describe_outcome(require().await).0, "permitted");
    let Err(ApprovalError::Call(error)) = require().await else { panic!("used twice") };
    assert_eq!(error.state().as_deref(), Some("CONSUMED"));
}

/// The example of the README.
#[rustfmt::skip]
async fn example(url: &str, token: &Path, delete: impl AsyncFn(&str) -> Result<(), ()>) -> Result<(), Box<dyn std::error::Error>> {
    use approval_client::{ApprovalError, Gate, Operation, OperationResult, User};

    // Connect once, at startup. The authority need not be running yet.
    let gate = Gate::connect(url, token).await?;

    let operation = Operation::new("w1", "delete_workspace", User::named("sam@example.com"))
        .context(serde_json::json!({"with_backups": true}))
        .reason("nobody has used it since May");
    match gate.require(operation).await {
        Ok(permit) => {
            let result = match delete("w1").await {
                Ok(_) => OperationResult::Succeeded,
                Err(_) => OperationResult::Unknown,
            };
            permit.report(result).await?;
        }
        Err(ApprovalError::Pending(pending)) => println!("{} is pending", pending.approval.id),
        Err(ApprovalError::Denied(denied)) => println!("denied: {}", denied.reason()),
        Err(ApprovalError::Call(error)) => return Err(error.into()),
    }
    Ok(())
}

#[tokio::test]
async fn readme_example_runs_unmodified() {
    let readme = read("clients/rust/README.md").must_replace(
        r#""https://approvals.example.com:50051", "/run/secrets/token""#,
        "url, token",
    );
    let (_, shown) = readme.split_once("```rust\n").unwrap();
    let (shown, _) = shown.split_once("```").unwrap();
    let without_spaces = |text: &str| text.split_whitespace().collect::<String>();
    assert!(without_spaces(include_str!("rust.rs")).contains(&without_spaces(shown)));

    let Fixture { server, alice, .. } = Fixture::new().await;
    let url = format!("http://{}", server.address);
    let token = Token::of("backend");
    let deletions = Cell::new(0);
    let run = async || {
        let delete = async |_: &str| {
            deletions.set(deletions.get() + 1);
            Ok(())
        };
        example(&url, &token.path(), delete).await.unwrap();
        deletions.get()
    };
    assert_eq!(run().await, 0);
    alice.approve(&alice.listed().await[0].id).await;
    assert_eq!(run().await, 1);
    assert_eq!(run().await, 1);
}
