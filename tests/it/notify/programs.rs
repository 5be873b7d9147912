//! Webhooks: every event once and in order, as proto JSON, with signatures.

use std::{collections::BTreeSet, time::Duration};

use approval_client::proto::{
    RequireApprovalRequest, Start, WatchApprovalsRequest, watch_approvals_response::Message,
};
use axum::http::StatusCode;
use futures_util::future::join_all;
use serde_json::json;

use super::{Endpoint, KEYS, Received, Receiver, check_signature};
use crate::{
    database::Database,
    harness::{Caller, id, request},
};

/// Asks, approves and consumes: three events.
async fn through(backend: &Caller, alice: &Caller, workspace: &str) {
    alice.approve(&id(&backend.require(workspace, "delete_workspace").await)).await;
    backend.require(workspace, "delete_workspace").await;
}

fn types(received: &[Received]) -> Vec<String> {
    let of = |one: &Received| one.json()["type"].as_str().expect("a type").to_owned();
    received.iter().map(of).collect()
}

#[tokio::test]
async fn webhook_gets_every_event_once_and_in_order() {
    let database = Database::new().await;
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let server = endpoint.server(&database.url).await;
    let (backend, alice) = (server.caller("backend").await, server.caller("alice").await);
    until_followed(&database, "audit").await;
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
    let oldest = WatchApprovalsRequest { start: Start::Oldest.into(), ..Default::default() };
    let mut stream = alice.watch(oldest).await.expect("a stream");
    for received in &received {
        let event = loop {
            let next = stream.message().await.expect("a message").expect("no end");
            if let Some(Message::Event(event)) = next.message {
                break event;
            }
        };
        let json = received.json();
        assert_eq!(json["revision"], json!(event.revision.to_string()));
        assert_eq!(json["approval"]["id"], json!(event.approval.expect("it").id));
        assert_eq!(json["actor"].as_str().unwrap_or_default(), event.actor);
    }
    assert_eq!(received[0].json()["approval"]["title"], "Delete workspace w1");
}

/// Returns once a server has begun to notify an endpoint. Earlier events are not for it.
pub async fn until_followed(database: &Database, endpoint: &str) {
    let cursors = format!(
        "SELECT count(*) FROM approval_authority.endpoint_cursors WHERE endpoint = '{endpoint}'"
    );
    let followed = async { while database.count(&cursors).await == 0 {} };
    tokio::time::timeout(Duration::from_secs(60), followed).await.expect("a server notifies it");
}

#[tokio::test]
async fn new_endpoint_starts_now_and_a_new_namespace_at_its_first_event() {
    let database = Database::new().await;
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let before = crate::server::Process::serve(&database.url).await;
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
        backend.ask(request).await.expect("held");
    }))
    .await;
    backend.require("after", "delete_workspace").await;
    let (mut received, mut ids) = (BTreeSet::new(), BTreeSet::new());
    while received.len() < 21 {
        let next = receiver.next().await;
        let approval = next.json()["approval"].clone();
        let text = |key: &str| approval[key].as_str().expect("text").to_owned();
        received.insert((text("namespace"), text("workspaceId")));
        ids.insert(next.header("webhook-id").to_owned());
    }
    let expected = namespaces.into_iter().map(|namespace| (namespace, "w1".to_owned()));
    let after = ("default".to_owned(), "after".to_owned());
    assert_eq!(received, expected.chain([after]).collect());
    assert_eq!(ids.len(), 21, "each event has an id of its own, whatever its namespace");
}

#[tokio::test]
async fn next_server_resumes_delivery_where_the_last_one_stopped() {
    let database = Database::new().await;
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let first = endpoint.server(&database.url).await;
    until_followed(&database, "audit").await;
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
    assert!(stopped.elapsed() < approval_authority::store::endpoints::LEASE);
    backend.require("w3", "delete_workspace").await;
    assert_eq!(receiver.next().await.json()["approval"]["workspaceId"], "w3");
}
