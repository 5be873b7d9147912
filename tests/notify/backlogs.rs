//! A requester that keeps asking and withdrawing cannot silence a chat.

use std::time::Duration;

use approval_notify::Delays;
use futures_util::future::{join_all, try_join_all};
use test_support::{
    announcements::Announcer,
    edit::Edit,
    fixture::Fixture,
    harness::id,
    notify::{Endpoint, SHORT_DELAYS, until_followed},
    receiver::Receiver,
    relay::Relay,
    server::{ServerBuilder, TestServer, policy_text},
};

/// The time is up after each page, as if the backlog were much longer.
const DELAYS: Delays =
    Delays { max_read_duration: Duration::ZERO, batch_window: Duration::ZERO, ..SHORT_DELAYS };

/// A chat whose notifier is down. The namespace `noisy` has a pending `secret_write`, 100 withdrawn
/// requests, and then a stop for `last-agent`.
struct Backlog {
    fixture: Fixture,
    chat: Receiver,
    endpoint: Endpoint,
    relay: Relay,
}

impl Backlog {
    async fn new() -> Self {
        let fixture = Fixture::new().await;
        let chat = Receiver::new().await;
        let url = format!("http://{}/x", chat.address);
        let endpoint = Endpoint::new("chat", "slack", &url, "namespaces = ['*']");
        let notifier = endpoint.quick_server(&fixture.database.url).await;
        until_followed(&fixture.database, "chat").await;
        notifier.drain().await;

        let noisy = fixture.backend.in_namespace("noisy");
        noisy.require("w0", "secret_write").await;
        let workspaces: Vec<String> = (0..50).map(|number| format!("w{number}")).collect();
        for _ in 0..2 {
            let calls = workspaces.iter().map(|name| noisy.require(name, "delete_workspace"));
            let ids: Vec<String> = join_all(calls).await.iter().map(id).collect();
            try_join_all(ids.iter().map(|id| noisy.withdraw(id))).await.unwrap();
        }
        fixture.alice.in_namespace("noisy").stop("", "last-agent").await.unwrap();

        let relay = Relay::to_database(&fixture.database.url).await;
        Self { fixture, chat, endpoint, relay }
    }

    async fn start_notifier(&self, delays: Delays) -> TestServer {
        ServerBuilder::new(&self.relay.url).notify(&self.endpoint.config, delays).start().await
    }

    async fn assert_next_message_has(&mut self, expected: &str) {
        let body = self.chat.next().await.json().to_string();
        assert!(body.contains(expected), "{expected} is not in {body}");
    }
}

#[tokio::test]
async fn stops_overtake_a_backlog_whose_withdrawn_requests_get_no_text() {
    let mut backlog = Backlog::new().await;
    for agent in ["first-agent", "second-agent"] {
        backlog.fixture.alice.in_namespace("other").stop("", agent).await.unwrap();
    }

    // No message about withdrawn requests comes in between.
    let _notifier = backlog.start_notifier(DELAYS).await;
    for agent in ["first-agent", "second-agent", "last-agent"] {
        backlog.assert_next_message_has(agent).await;
    }

    backlog.assert_next_message_has("w0").await;
    for label in ["history", "registered_names"] {
        assert_eq!(backlog.relay.runs_of(label), 1, "{label}");
    }
}

#[tokio::test]
async fn request_overtakes_the_backlog_of_another_namespace() {
    let mut backlog = Backlog::new().await;
    backlog.fixture.backend.in_namespace("other").require("unrelated", "delete_workspace").await;

    let _notifier = backlog.start_notifier(DELAYS).await;
    backlog.assert_next_message_has("unrelated").await;
}

#[tokio::test]
async fn backlog_delays_its_own_requests_only_for_the_message_interval() {
    let mut backlog = Backlog::new().await;

    let delays = Delays { message_interval: Duration::ZERO, ..DELAYS };
    let _notifier = backlog.start_notifier(delays).await;
    backlog.assert_next_message_has("requests for approval").await;
}

#[tokio::test]
async fn severe_request_overtakes_the_backlog_of_its_own_namespace() {
    let mut backlog = Backlog::new().await;

    let policy = policy_text().add_key("actions.secret_write.severity", "high");
    let server = ServerBuilder::new(&backlog.relay.url).policy(&policy);
    let _notifier = server.notify(&backlog.endpoint.config, DELAYS).start().await;
    backlog.assert_next_message_has("high severity").await;
}

#[tokio::test]
async fn skimming_a_backlog_loses_no_request_no_stop_and_no_follow_up() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}/x", chat.address), "");
    let mut team = Announcer::new(&endpoint.config, SHORT_DELAYS).await;
    let announced = team.announce("announced").await;
    chat.received();
    team.drain().await;

    for round in 0..6 {
        let workspaces: Vec<String> = (0..40).map(|number| format!("gone{number}")).collect();
        let calls =
            workspaces.iter().map(|name| team.backend.require_pending_id(name, "delete_workspace"));
        let ids = join_all(calls).await;
        try_join_all(ids.iter().map(|id| team.backend.withdraw(id))).await.unwrap();
        match round {
            1 => drop(team.alice.deny(&announced).await),
            2 => drop(team.backend.require_pending_id("waiting", "delete_workspace").await),
            4 => drop(team.alice.stop("", "some-agent").await.unwrap()),
            _ => {}
        }
    }
    team.start().await;
    team.until_settled().await;

    let texts: String = chat.received().iter().map(|one| one.json()["text"].to_string()).collect();
    for words in
        ["some-agent", "requested: Delete workspace waiting", "Denied: Delete workspace announced"]
    {
        assert!(texts.contains(words), "{words} is not in {texts}");
    }
    assert!(!texts.contains("gone"), "{texts}");
}
