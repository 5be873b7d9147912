//! What a chat says about a request matches its state, although messages are delayed.

use std::time::Duration;

use approval_display::short_id;
use axum::http::{StatusCode, header};
use serde_json::json;
use test_support::{
    fixture::Fixture,
    harness::{Caller, request_with},
    notify::{Endpoint, SHORT_DELAYS, until_followed},
    receiver::Receiver,
    samples::reviews,
    server::policy_text,
};

const ACTIONS: &str = "
[actions.launch]
approvals_required = 3

[actions.drop_database]
severity = 'high'
";

/// A chat whose message interval never ends.
struct Chat {
    receiver: Receiver,
    backend: Caller,
    alice: Caller,
    bob: Caller,
    admin: Caller,
    _endpoint: Endpoint,
}

impl Chat {
    async fn new() -> Self {
        let receiver = Receiver::new().await;
        let url = format!("http://{}/x", receiver.address);
        let endpoint = Endpoint::new("chat", "slack", &url, "events = ['REQUESTED']");
        let policy = policy_text() + ACTIONS;
        let Fixture { database, backend, alice, bob, admin, .. } = Fixture::start_with(|server| {
            server.policy(&policy).notify(&endpoint.config, SHORT_DELAYS)
        })
        .await;
        until_followed(&database, "chat").await;
        Self { receiver, backend, alice, bob, admin, _endpoint: endpoint }
    }

    async fn next_text(&mut self) -> String {
        self.receiver.next().await.json()["text"].as_str().unwrap().to_owned()
    }

    /// Requests the deletion of a workspace. Returns its id and the chat's next message.
    async fn request(&mut self, workspace: &str) -> (String, String) {
        let held = self.backend.require_pending_id(workspace, "delete_workspace").await;
        (held, self.next_text().await)
    }
}

#[tokio::test]
async fn message_warns_that_the_action_was_just_denied() {
    let mut chat = Chat::new().await;
    let (held, text) = chat.request("w1").await;
    assert!(!text.contains("Warning"), "{text}");
    chat.alice.deny(&held).await;
    chat.next_text().await;
    let again = request_with("w1", "delete_workspace", json!({"a": 1}));
    chat.backend.require_pending(again).await;
    let text = chat.next_text().await;
    assert!(text.contains("Warning: `An approver denied a different request"), "{text}");
}

#[tokio::test]
async fn message_says_that_a_program_decided() {
    let mut receiver = Receiver::new().await;
    let url = format!("http://{}/x", receiver.address);
    let endpoint = Endpoint::new("chat", "slack", &url, "events = ['REQUESTED']");
    let policy = policy_text() + &reviews::tables_for_stranger();
    let Fixture { database, server, backend, .. } =
        Fixture::start_with(|server| server.policy(&policy).notify(&endpoint.config, SHORT_DELAYS))
            .await;
    until_followed(&database, "chat").await;
    let id = backend.require_pending(reviews::staging("w1", "a")).await.id;
    receiver.next().await;

    server.caller("stranger").await.approve(&id).await;

    let text = receiver.next().await.json()["text"].to_string();
    assert!(text.contains("program stranger"), "{text}");
}

#[tokio::test]
async fn delayed_message_has_the_current_count_of_approvals() {
    let mut chat = Chat::new().await;
    // While this is undecided, only a request of high severity releases the next message.
    chat.request("w1").await;
    let launch = chat.backend.require_pending_id("w2", "launch").await;
    chat.alice.approve(&launch).await;
    chat.bob.approve(&launch).await;
    chat.backend.require("w3", "drop_database").await;
    let text = chat.next_text().await;
    assert!(text.contains("2 of 3 approvals"), "{text}");
}

#[tokio::test]
async fn waiting_follow_up_is_sent_with_the_next_request() {
    let mut chat = Chat::new().await;
    let (first, _) = chat.request("w1").await;
    chat.alice.approve(&first).await;
    // Later follow-ups wait for the interval.
    assert!(chat.next_text().await.starts_with("`Approved: Delete workspace w1`"));
    let (second, _) = chat.request("w2").await;
    chat.alice.approve(&second).await;

    let (third, text) = chat.request("w3").await;
    assert!(text.starts_with("`Approval requested: Delete workspace w3`"), "{text}");
    let approved =
        format!("Earlier requests: `{} Approved: Delete workspace w2`", short_id(&second));
    assert!(text.ends_with(&approved), "{text}");

    // It is used, and requested again.
    chat.alice.approve(&third).await;
    chat.backend.require("w3", "delete_workspace").await;
    let (fourth, text) = chat.request("w3").await;
    assert!(text.starts_with("`Approval requested") && !text.contains("Approved"), "{text}");
    let used = format!("`{}, a similar request: approved and used`", short_id(&third));
    assert!(text.ends_with(&used), "{text}");

    chat.alice.approve(&fourth).await;
    chat.alice.revoke(&fourth, "a mistake").await.unwrap();
    let (_, text) = chat.request("w3").await;
    let revoked =
        format!("`{}, a similar request: not used (approval revoked)`", short_id(&fourth));
    assert!(text.ends_with(&revoked), "{text}");
    assert!(text.contains("An approver revoked") && !text.contains("a mistake"), "{text}");
}

#[tokio::test]
async fn hanging_follow_up_does_not_delay_a_request() {
    let mut chat = Chat::new().await;
    let (first, _) = chat.request("w1").await;
    chat.receiver.hangs_once();
    chat.alice.approve(&first).await;
    let follow_up = chat.receiver.next().await;
    chat.backend.require("w2", "delete_workspace").await;
    let request = chat.receiver.next().await;
    // The follow-up would time out after 15 s.
    assert!(request.time - follow_up.time < Duration::from_secs(14));
    assert!(request.json()["text"].to_string().contains("Approval requested: Delete workspace w2"));
}

#[tokio::test]
async fn severe_request_is_sent_without_the_mention_if_that_is_refused() {
    let mut chat = Chat::new().await;
    chat.receiver.answers_once(StatusCode::FORBIDDEN, (header::SERVER, "slack"));

    chat.backend.require("prod", "drop_database").await;

    assert!(chat.next_text().await.starts_with("<!channel>"));
    let text = chat.next_text().await;
    assert!(text.starts_with("`Approval requested (high severity): Drop database"), "{text}");
}

#[tokio::test]
async fn titles_have_the_name_of_a_workspace_with_a_uuid() {
    let workspace = "0193b6f2-7c1e-7d40-9a55-3e0f5c21d8a4";
    let title = "Delete workspace #5c21d8a4 (Payments)";
    let mut chat = Chat::new().await;
    chat.admin.put_named(workspace, "", "Payments").await;
    let (held, text) = chat.request(workspace).await;
    assert!(text.starts_with(&format!("`Approval requested: {title}`")), "{text}");
    chat.alice.approve(&held).await;
    let text = chat.next_text().await;
    assert!(text.starts_with(&format!("`Approved: {title}`")), "{text}");
}
