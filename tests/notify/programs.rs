//! Webhooks: every event once and in order, as proto JSON, with signatures.

use std::collections::BTreeSet;

use approval_client::proto::{
    EventType, RequireApprovalRequest, StopRequest, WatchApprovalsRequest, WatchStart,
    watch_approvals_response::Message,
};
use axum::http::StatusCode;
use futures_util::future::join_all;
use serde_json::json;
use test_support::{
    database::Database,
    documents::recipe,
    edit::Edit,
    export::rows,
    fixture::Fixture,
    harness::{Caller, request},
    notify::{Endpoint, KEYS, until_followed},
    program::Person,
    receiver::{Received, Receiver},
    samples::budgets::refund,
    server::{ServerBuilder, policy_text},
};

use super::check_signature;

/// Asks, approves and consumes: three events.
async fn through(backend: &Caller, alice: &Caller, workspace: &str) {
    alice.approve(&backend.require_pending_id(workspace, "delete_workspace").await).await;
    backend.require(workspace, "delete_workspace").await;
}

fn types(received: &[Received]) -> Vec<String> {
    let of = |one: &Received| one.json()["type"].as_str().unwrap().to_owned();
    received.iter().map(of).collect()
}

#[tokio::test]
async fn webhook_gets_every_event_once_and_in_order() {
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let Fixture { server: _server, backend, alice, .. } = endpoint.spawn().await;
    through(&backend, &alice, "w1").await;
    through(&backend, &alice, "w2").await;

    let mut received = Vec::new();
    while received.len() < 6 {
        received.push(receiver.next().await);
    }
    for key in KEYS {
        received.iter().for_each(|one| check_signature(one, key));
    }
    let one = ["EVENT_TYPE_REQUESTED", "EVENT_TYPE_APPROVED", "EVENT_TYPE_CONSUMED"];
    assert_eq!(types(&received), [one, one].concat());
    let ids: BTreeSet<&str> = received.iter().map(|one| one.header("webhook-id")).collect();
    assert_eq!(ids.len(), 6);
    assert_eq!(received[0].path, "/events");

    // A subscriber gets the same.
    let oldest = WatchApprovalsRequest { start: WatchStart::Oldest.into(), ..Default::default() };
    let mut stream = alice.watch(oldest).await.unwrap();
    for received in &received {
        let event = loop {
            let next = stream.message().await.unwrap().unwrap();
            if let Some(Message::Event(event)) = next.message {
                break event;
            }
        };
        let json = received.json();
        assert_eq!(json["revision"], json!(event.revision.to_string()));
        assert_eq!(json["approval"]["id"], json!(event.approval().unwrap().id));
        assert_eq!(json["actor"].as_str().unwrap_or_default(), event.actor);
    }
    assert_eq!(received[0].json()["approval"]["title"], "Delete workspace w1");
}

#[tokio::test]
async fn webhook_and_export_report_a_stopped_request_as_cancelled_by_that_stop() {
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let Fixture { server, .. } = endpoint.spawn().await;
    server.caller("backend").await.require("w1", "delete_workspace").await;
    let stop = StopRequest { reason: "a drill".to_owned(), ..Default::default() };
    let stopped = server.caller("alice").await.approvals.stop(stop).await.unwrap();
    let stop_id = stopped.into_inner().stop.unwrap().id;

    for kind in ["EVENT_TYPE_REQUESTED", "EVENT_TYPE_STOPPED"] {
        assert_eq!(receiver.next().await.json()["type"], kind);
    }
    let event = receiver.next().await.json();
    assert_eq!(event["type"], "EVENT_TYPE_CANCELLED");
    let cause = json!({ "cause": "CANCELLATION_CAUSE_STOP", "stopId": stop_id });
    assert_eq!(event["approval"]["cancellation"], cause);
    let export = ["list", "--since", "2000-01-01", "--output", "csv"];
    let csv = Person::of("alice", server.address).runs(&export).await.out;
    let row = rows(&csv).pop().unwrap();
    assert_eq!(row["outcome"], "cancelled");
    assert_eq!(&row["stop_id"], &stop_id);
    assert!(!format!("{event}{csv}").contains("a drill"), "{event}\n{csv}");
}

#[tokio::test]
async fn webhook_gets_budget_uses_stops_and_moves_with_its_own_header() {
    let mut all = Receiver::new().await;
    let mut some = Receiver::new().await;
    let headers = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&headers, "Authorization: Splunk s3cret\n").unwrap();
    let audit = Endpoint::audit(&all);
    let selection = r#"
        events = ["BUDGET_USED", "RESUMED"]
        workspaces = ["w2"]
"#;
    let filtered = Endpoint::new("some", "webhook", &format!("http://{}", some.address), selection);
    let config = audit.config.add_key("notify.0.headers_file", headers.path().to_str().unwrap())
        + &filtered.config;
    let policy = policy_text() + &recipe("Budgets");
    let Fixture { database, server, backend, alice, admin, .. } =
        Fixture::spawn_with(|server| server.policy(&policy).config(&config)).await;
    until_followed(&database, "audit").await;
    until_followed(&database, "some").await;
    for workspace in ["w1", "w2"] {
        backend.require_not_gated(refund(workspace, 5.0)).await;
    }
    for (workspace, parent) in [("team", ""), ("w9", "team")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
    admin.delete_workspace("w9", false).await.unwrap();
    let stop_id = alice.stop("", "").await.unwrap();
    alice.resume(&stop_id).await.unwrap();

    let expected = [
        "BUDGET_USED",
        "BUDGET_USED",
        "WORKSPACE_CREATED",
        "WORKSPACE_DELETED",
        "STOPPED",
        "RESUMED",
    ];
    let mut ids = BTreeSet::new();
    for (revision, kind) in (1..).zip(expected) {
        let received = all.next().await;
        let json = received.json();
        assert_eq!(json["type"], format!("EVENT_TYPE_{kind}"), "{json}");
        assert_eq!(json["revision"], format!("{revision}"), "{json}");
        assert_eq!(json["namespace"], "default", "{json}");
        assert_eq!(received.header("authorization"), "Splunk s3cret");
        check_signature(&received, KEYS[0]);
        assert!(ids.insert(received.header("webhook-id").to_owned()));
    }
    for revision in ["2", "6"] {
        let received = some.next().await;
        assert_eq!(received.json()["revision"], revision);
        assert_eq!(received.header("authorization"), "");
    }

    // A subscriber can select the same types.
    let start = WatchStart::Oldest.into();
    let event_types = vec![EventType::Resumed.into()];
    let watch = WatchApprovalsRequest { start, event_types, ..Default::default() };
    let mut stream = alice.watch(watch).await.unwrap();
    loop {
        match stream.message().await.unwrap().unwrap().message {
            Some(Message::Bookmark(_)) => {}
            Some(Message::Event(event)) if event.r#type() == EventType::Resumed => break,
            other => panic!("{other:?}"),
        }
    }
    assert!(!server.stop().await.concat().contains("s3cret"));
}

#[tokio::test]
async fn only_a_webhook_for_all_workspaces_learns_why_a_requester_was_stopped() {
    let database = Database::new().await;
    let mut all = Receiver::new().await;
    let mut some = Receiver::new().await;
    let audit = Endpoint::audit(&all);
    let selection = r#"
        events = ["*"]
        workspaces = ["w2"]
"#;
    let filtered = Endpoint::new("some", "webhook", &format!("http://{}", some.address), selection);
    let config = format!("{}{}", audit.config, filtered.config);
    let server = ServerBuilder::new(&database.url).config(&config).spawn().await;
    until_followed(&database, "audit").await;
    until_followed(&database, "some").await;

    let requester = "sam".to_owned();
    let reason = "a drill in w1".to_owned();
    let stop = StopRequest { requester, reason, ..Default::default() };
    server.caller("alice").await.approvals.stop(stop).await.unwrap();

    assert_eq!(all.next().await.json()["note"], "a drill in w1");
    let redacted = some.next().await.json();
    assert_eq!(redacted["stop"]["requester"], "sam");
    assert!(!redacted.to_string().contains("a drill"), "{redacted}");
}

#[tokio::test]
async fn new_endpoint_starts_now_and_a_new_namespace_at_its_first_event() {
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let Fixture { database, server: before, .. } = Fixture::spawn().await;
    before.caller("backend").await.require("before", "delete_workspace").await;
    before.stop().await;

    let server = endpoint.server(&database.url).await;
    until_followed(&database, "audit").await;
    let backend = server.caller("backend").await;
    // They come together, so that one transaction writes the first event of several logs.
    let namespaces: Vec<String> = (0..20).map(|number| format!("org-{number}")).collect();
    join_all(namespaces.iter().map(async |namespace| {
        let namespace = namespace.clone();
        let request = RequireApprovalRequest { namespace, ..request("w1", "delete_workspace") };
        backend.require_pending(request).await;
    }))
    .await;
    backend.require("after", "delete_workspace").await;
    let mut received = BTreeSet::new();
    let mut ids = BTreeSet::new();
    while received.len() < 21 {
        let next = receiver.next().await;
        let approval = next.json()["approval"].clone();
        let text = |key: &str| approval[key].as_str().unwrap().to_owned();
        received.insert((text("namespace"), text("workspaceId")));
        ids.insert(next.header("webhook-id").to_owned());
    }
    let expected = namespaces.into_iter().map(|namespace| (namespace, "w1".to_owned()));
    let after = ("default".to_owned(), "after".to_owned());
    assert_eq!(received, expected.chain([after]).collect());
    assert_eq!(ids.len(), 21, "each event has an id of its own, whatever its namespace");
}

#[tokio::test]
#[ignore = "slow"]
async fn next_server_resumes_delivery_where_the_last_one_stopped() {
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let Fixture { database, server: first, .. } = endpoint.spawn().await;
    let second = endpoint.server(&database.url).await;
    let backend = second.caller("backend").await;

    backend.require("w1", "delete_workspace").await;
    receiver.next().await;

    receiver.answers(StatusCode::SERVICE_UNAVAILABLE, None);
    backend.require("w2", "delete_workspace").await;
    receiver.next().await;

    // It gives its lease back, so the other one need not wait for the end of it.
    first.stop().await;
    let stopped = std::time::Instant::now();
    receiver.received();
    receiver.answers(StatusCode::OK, None);

    assert_eq!(receiver.next().await.json()["approval"]["workspaceId"], "w2");
    assert!(stopped.elapsed() < approval_store::endpoints::LEASE);

    backend.require("w3", "delete_workspace").await;
    assert_eq!(receiver.next().await.json()["approval"]["workspaceId"], "w3");
}
