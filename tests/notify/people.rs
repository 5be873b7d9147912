//! People's channels: few messages, with all that is needed to act, and nothing that a requester
//! could add.

use axum::http::{StatusCode, header::RETRY_AFTER};
use futures_util::future::join_all;
use serde_json::json;
use test_support::{
    database::Database,
    documents::read,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::request_with,
    notify::{Endpoint, SHORT_DELAYS, until_followed},
    program::Dev,
    receiver::Receiver,
    server::{ServerBuilder, policy_text},
    snapshot::assert_snapshot,
};
use tokio::{process::Command, time::timeout};

#[tokio::test]
async fn message_shows_the_path_of_a_request_but_no_values_of_its_query() {
    let database = Database::new().await;
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}/x", chat.address), "");
    let policy =
        policy_text().add_key("actions.write", inline("{ title = '{request} on {workspace}' }"));
    let server =
        ServerBuilder::new(&database.url).policy(&policy).notify(&endpoint.config, SHORT_DELAYS);
    let server = server.start().await;
    until_followed(&database, "chat").await;

    let context = json!({"request": {"method": "DELETE", "path": "/a", "query": "pin=s3cret"}});
    let backend = server.caller("backend").await;
    let held = backend.require_pending(request_with("w1", "write", context)).await;
    let requested = chat.next().await.json().to_string();
    let denied = server.caller("alice").await.deny(&held.id).await;
    assert_eq!(denied.title, "DELETE /a?pin=s3cret on w1");

    for message in [requested, chat.next().await.json().to_string()] {
        assert!(
            message.contains("DELETE /a?pin=… on w1") && !message.contains("s3cret"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn message_says_what_a_command_does_without_its_text() {
    let database = Database::new().await;
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}/x", chat.address), "");
    let action = "
        [actions.run]
        title = '{command}, for {workspace}'
        fields = { command = 'shell' }
";
    let policy = policy_text() + action;
    let server =
        ServerBuilder::new(&database.url).policy(&policy).notify(&endpoint.config, SHORT_DELAYS);
    let server = server.start().await;
    until_followed(&database, "chat").await;

    let asked =
        request_with("w1", "run", json!({"command": "ls; terraform destroy; dropdb s3cret"}));
    server.caller("backend").await.require_pending(asked).await;

    let message = chat.next().await.json().to_string();
    for expected in [
        "terraform destroy; Drops or empties a database or a table: dropdb, for w1",
        "Destroys infrastructure: terraform destroy",
    ] {
        assert!(message.contains(expected) && !message.contains("s3cret"), "{message}");
    }
}

#[tokio::test]
async fn burst_is_one_message_without_decided_requests() {
    let mut phone = Receiver::new().await;
    // A token is sent as a password without a user name.
    let url = format!("http://:tk_abc@{}/ntfy/on-call_1", phone.address);
    let endpoint = Endpoint::new("phone", "ntfy", &url, "");
    let Fixture { database, backend, alice, .. } =
        Fixture::start_with(|server| server.inbox().notify(&endpoint.config, SHORT_DELAYS)).await;
    until_followed(&database, "phone").await;
    // With `Retry-After`, the message keeps its text however often it fails.
    phone.answers(StatusCode::BAD_GATEWAY, Some((RETRY_AFTER, "0")));
    let requests = (0..60).map(|number| {
        let backend = backend.clone();
        let workspace = if number == 40 { "prod".to_owned() } else { format!("w{number}") };
        async move { backend.require_pending_id(&workspace, "delete_workspace").await }
    });
    let ids = join_all(requests).await;
    phone.next().await;
    alice.deny(&ids[0]).await;
    alice.approve(&ids[1]).await;
    // An attempt that is on its way may not know of these decisions.
    phone.received();
    phone.next().await;
    phone.answers(StatusCode::OK, None);
    let taken = phone.next_taken().await;
    let message = taken.json();
    let text = message["message"].as_str().unwrap();
    assert_eq!(message["title"], "58 requests for approval");
    let group =
        "Delete workspace: 58 requests from backend\nUnlike the rest: Delete workspace prod\n";
    assert!(text.starts_with(group) && text.contains("> and 54 more\n"), "{text}");

    // The next ones wait for the interval, or until the approvers have dealt with the message.
    let second = backend.require_pending_id("second", "delete_workspace").await;
    let decided = backend.require_pending_id("decided", "delete_workspace").await;
    alice.deny(&decided).await;
    join_all(ids[2..].iter().map(|id| alice.approve(id))).await;
    let taken = phone.next().await;
    // The documented shape of a message in JSON, which is posted to the server and not to the
    // topic.
    assert_eq!(taken.path, "/ntfy/");
    assert_eq!(taken.header("authorization"), "Basic OnRrX2FiYw==");
    let link = format!("https://approvals.example.com/approvals/{second}");
    assert_eq!(taken.json()["click"], link);
    assert_snapshot!("ntfy_request", format!("{:#}", taken.json()));
}

#[tokio::test]
async fn interval_is_skipped_after_a_decision_and_for_high_severity_but_not_after_a_withdrawal() {
    let database = Database::new().await;
    let mut phone = Receiver::new().await;
    let endpoint = Endpoint::new("phone", "ntfy", &format!("http://{}/on-call", phone.address), "");
    let policy = policy_text().add_key("actions.drop_database", inline("{ severity = 'high' }"));
    let server = ServerBuilder::new(&database.url)
        .policy(&policy)
        .notify(&endpoint.config, SHORT_DELAYS)
        .start()
        .await;
    until_followed(&database, "phone").await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let mut next_title = async || phone.next().await.json()["title"].to_string();
    let first = backend.require_pending_id("w1", "delete_workspace").await;
    assert!(next_title().await.contains("w1"));

    alice.approve(&first).await;
    let second = backend.require_pending_id("w2", "delete_workspace").await;
    let title = next_title().await;
    assert!(title.contains("w2"), "{title}");

    // The second request is still pending.
    let severe = backend.require_pending_id("prod", "drop_database").await;
    let title = next_title().await;
    assert!(title.contains("prod"), "{title}");

    for approval_id in [second, severe] {
        backend.withdraw(&approval_id).await.unwrap();
    }
    backend.require("w3", "delete_workspace").await;
    // Only the next severe request releases it.
    let early = timeout(10 * SHORT_DELAYS.batch_window, next_title()).await;
    assert!(early.is_err(), "{early:?}");
    backend.require("staging", "drop_database").await;
    let title = next_title().await;
    assert!(title.contains("2 requests"), "{title}");
}

#[tokio::test]
async fn high_severity_request_has_the_highest_priority() {
    let mut phone = Receiver::new().await;
    let url = format!("http://{}/on-call", phone.address);
    let endpoint = Endpoint::new("phone", "ntfy", &url, "");
    let policy = policy_text().add_key("actions.drop_database", inline("{ severity = 'high' }"));
    let mut chat = Receiver::new().await;
    let of_chat = Endpoint::new("chat", "slack", &format!("http://{}/x", chat.address), "");
    let config = format!("{}{}", endpoint.config, of_chat.config);
    let Fixture { database, server, .. } =
        Fixture::start_with(|server| server.policy(&policy).notify(&config, SHORT_DELAYS)).await;
    until_followed(&database, "chat").await;
    until_followed(&database, "phone").await;

    server.caller("backend").await.require("prod", "drop_database").await;

    let message = phone.next().await.json();
    assert_eq!(message["title"], "Approval requested (high severity): Drop database in prod");
    assert_eq!(message["priority"], 5);

    let message = chat.next().await.json();
    let alarm = "<!channel> :rotating_light: `Approval requested (high severity): Drop database";
    assert!(message["text"].as_str().unwrap().starts_with(alarm), "{message}");
}

/// The quick start of docs/guides/notifications.md, with a receiver in the place of ntfy.
#[tokio::test]
#[ignore = "slow"]
async fn dev_sends_ntfy_notifications() {
    let mut phone = Receiver::new().await;
    let topic = format!("http://{}/approvals-1", phone.address);
    let dev = Dev::start_with(&Dev::new_dir(), &["--ntfy", &topic]).await;
    let ask = "approvalctl require --token-file \"$BACKEND_TOKEN_FILE\" w1 delete_workspace";
    assert!(read("docs/guides/notifications.md").contains(ask));

    let socket = dev.dir.join("postgres/socket");
    let owner_url = format!("host='{}' user=authority dbname=approvals", socket.display());
    let database = Database { url: String::new(), owner_url, name: String::new() };
    until_followed(&database, "phone").await;

    let mut shell = Command::new("bash");
    let shell = shell.arg("-c").arg(format!("{}\n{ask}", dev.environment())).output().await;
    assert_eq!(shell.unwrap().status.code(), Some(3), "held");

    let message = phone.next().await.json();
    assert_eq!(message["topic"], "approvals-1");
    assert_eq!(message["title"], "Approval requested: Delete workspace w1");
}

/// Without an inbox page, the message says how to look at the approval in a terminal.
#[tokio::test]
async fn people_can_be_notified_of_decisions() {
    let mut phone = Receiver::new().await;
    let url = format!("http://{}/on-call", phone.address);
    let endpoint = Endpoint::new("phone", "ntfy", &url, "events = [\"DENIED\"]");
    let Fixture { backend, alice, .. } = endpoint.start().await;
    let id = backend.require_pending_id("w1", "delete_workspace").await;
    alice.deny(&id).await;
    assert_snapshot!("ntfy_denial", format!("{:#}", phone.next().await.json()));
}

/// The request that comes between the two messages waits, so that the phone does not ring all the
/// time.
#[tokio::test]
async fn stop_is_notified_immediately() {
    let mut phone = Receiver::new().await;
    let url = format!("http://{}/on-call", phone.address);
    // Regardless of its event filter.
    let endpoint = Endpoint::new("phone", "ntfy", &url, "events = [\"REQUESTED\"]");
    let Fixture { database, backend, alice, .. } =
        Fixture::start_with(|server| server.inbox().notify(&endpoint.config, SHORT_DELAYS)).await;
    until_followed(&database, "phone").await;
    backend.require("w1", "delete_workspace").await;
    assert_eq!(phone.next().await.json()["title"], "Approval requested: Delete workspace w1");
    backend.require("w2", "delete_workspace").await;
    alice.stop("w3", "sam").await.unwrap();
    assert_snapshot!("ntfy_stop", format!("{:#}", phone.next().await.json()));
}

#[tokio::test]
async fn endpoint_for_some_workspaces_does_not_learn_why_a_requester_was_stopped() {
    let mut phone = Receiver::new().await;
    let url = format!("http://{}/on-call", phone.address);
    let endpoint = Endpoint::new("phone", "ntfy", &url, "workspaces = [\"w2\"]");
    let Fixture { database, server, .. } =
        Fixture::start_with(|server| server.inbox().notify(&endpoint.config, SHORT_DELAYS)).await;
    until_followed(&database, "phone").await;
    server.caller("alice").await.stop("", "sam").await.unwrap();
    assert_eq!(phone.next().await.json()["message"], "By: alice");
}
