//! An event reaches webhooks and chats without waiting for a poll.

use std::time::Duration;

use approval_notify::Delays;
use test_support::{
    fixture::Fixture,
    notify::{Endpoint, SHORT_DELAYS, until_followed},
    receiver::Receiver,
    server::ServerBuilder,
};

/// Only the first poll happens during a test.
const NO_POLLS: Delays = Delays { poll_interval: Duration::from_hours(1), ..SHORT_DELAYS };

#[tokio::test]
async fn event_on_another_server_wakes_a_webhook() {
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let Fixture { database, backend, .. } = Fixture::new().await;
    let _notifier =
        ServerBuilder::new(&database.url).notify(&endpoint.config, NO_POLLS).start().await;
    until_followed(&database, "audit").await;

    for workspace in ["w1", "w2", "w3"] {
        backend.require(workspace, "delete_workspace").await;
        assert_eq!(receiver.next().await.json()["approval"]["workspaceId"], workspace);
    }
}

#[tokio::test]
async fn stop_wakes_a_chat_but_a_request_waits_for_the_interval() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}/x", chat.address), "");
    let delays = Delays { batch_window: Duration::ZERO, ..NO_POLLS };
    let Fixture { database, backend, alice, .. } =
        Fixture::start_with(|server| server.notify(&endpoint.config, delays)).await;
    until_followed(&database, "chat").await;
    backend.require("first", "delete_workspace").await;
    let message = chat.next().await.json().to_string();
    assert!(message.contains("Delete workspace first"), "{message}");

    backend.require("second", "delete_workspace").await;

    for agent in ["agent-1", "agent-2"] {
        alice.stop("", agent).await.unwrap();
        let message = chat.next().await.json().to_string();
        assert!(message.contains(agent), "{message}");
    }
}
