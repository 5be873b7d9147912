//! Receivers that refuse, and logs that have lost what an endpoint needs.

use std::time::Duration;

use approval_client::proto::StopRequest;
use approval_notify::Delays;
use axum::http::{StatusCode, header};
use test_support::{
    fixture::Fixture,
    harness::request,
    metrics::get,
    notify::{Endpoint, SHORT_DELAYS, until_followed},
    receiver::Receiver,
    server::ServerBuilder,
};

use super::INBOX;

/// The value of a series.
async fn metric(server: std::net::SocketAddr, series: &str) -> i64 {
    let (_, page) = get(server, "/metrics").await;
    let line = page.lines().find_map(|line| line.strip_prefix(series));
    line.unwrap_or_else(|| panic!("{series} in {page}")).trim().parse().unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn a_refused_event_is_sent_again_before_all_others() {
    let mut receiver = Receiver::new().await;
    let mut elsewhere = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let Fixture { mut server, backend, .. } = endpoint.spawn().await;
    let admin = server.admin().await;

    let other = format!("http://{}/", elsewhere.address);
    receiver.answers_once(StatusCode::TEMPORARY_REDIRECT, (header::LOCATION, &other));
    receiver.answers_once(StatusCode::TOO_MANY_REQUESTS, (header::RETRY_AFTER, "4"));

    backend.require("w1", "delete_workspace").await;
    backend.require("w2", "delete_workspace").await;

    let first = receiver.next().await;
    server.logs("the receiver returned 307").await;
    let waiting = "approval_authority_notify_waiting_since_timestamp_seconds{endpoint=\"audit\"}";
    assert!(metric(admin, waiting).await > 0);

    let second = receiver.next().await;
    let third = receiver.next().await;
    assert!(third.time - second.time >= Duration::from_secs(4), "it asked for four seconds");
    for again in [&second, &third] {
        assert_eq!(again.header("webhook-id"), first.header("webhook-id"));
        assert_eq!(again.body, first.body);
    }

    assert_eq!(receiver.next().await.json()["approval"]["workspaceId"], "w2");
    assert!(elsewhere.received().is_empty(), "the operator named one URL");

    let failed = "approval_authority_notify_attempts_total{endpoint=\"audit\",outcome=\"failed\"}";
    assert_eq!(metric(admin, failed).await, 2);
    while metric(admin, waiting).await > 0 {}
}

/// ntfy takes 4,095 bytes of text.
#[tokio::test]
async fn long_reason_is_truncated_for_ntfy() {
    let mut phone = Receiver::new().await;
    phone.refuses_messages_of(4_096);
    let url = format!("http://{}/on-call", phone.address);
    let Fixture { server, .. } = Endpoint::new("phone", "ntfy", &url, "").start().await;
    let mut asked = request("w1", "delete_workspace");
    asked.reason = vec!["拆".repeat(112); 12].join("\n");
    server.caller("backend").await.require_pending(asked).await;
    let message = phone.next().await;
    assert_eq!(message.status, StatusCode::OK);
    let text = message.json()["message"].as_str().unwrap().to_owned();
    assert!(text.contains("\n> 拆") && text.ends_with(" UTC"), "{text}");
}

#[tokio::test]
async fn rate_limit_or_refused_token_never_changes_the_message() {
    for status in [StatusCode::TOO_MANY_REQUESTS, StatusCode::UNAUTHORIZED] {
        let mut phone = Receiver::new().await;
        // The last failure is unexplained, but it is the first of its kind.
        let failures = [vec![status; 7], vec![StatusCode::BAD_GATEWAY]].concat();
        for failure in &failures {
            phone.answers_once(*failure, (header::SERVER, "ntfy"));
        }
        let url = format!("http://{}/on-call", phone.address);
        let endpoint = Endpoint::new("phone", "ntfy", &url, "");
        let delays = Delays { first_retry: Duration::from_millis(1), ..SHORT_DELAYS };
        let Fixture { database, backend, .. } =
            Fixture::start_with(|server| server.notify(&endpoint.config, delays)).await;
        until_followed(&database, "phone").await;

        backend.require("w1", "delete_workspace").await;

        for expected in failures.into_iter().chain([StatusCode::OK]) {
            let attempt = phone.next().await;
            assert_eq!(attempt.status, expected);
            assert_eq!(
                attempt.json()["title"],
                "Approval requested: Delete workspace w1",
                "{status}"
            );
        }
    }
}

/// The receiver refuses the words, then everything.
#[tokio::test]
#[ignore = "slow"]
async fn refused_message_does_not_block_the_next() {
    let mut phone = Receiver::new().await;
    phone.refuses_messages_of(200);
    let url = format!("http://{}/on-call", phone.address);
    let endpoint = Endpoint::new("phone", "ntfy", &url, "");
    let config = [INBOX, &endpoint.config].concat();
    let Fixture { database, mut server, mut alice, .. } =
        Fixture::spawn_with(|server| server.config(&config)).await;
    until_followed(&database, "phone").await;
    let admin = server.admin().await;
    let mut stop = StopRequest { reason: "an agent runs wild ".repeat(20), ..Default::default() };
    let stopped = alice.approvals.stop(stop.clone()).await.unwrap().into_inner();
    let message = phone.next_taken().await.json();
    assert_eq!(message["message"], "Operations are stopped");
    assert_eq!(message["click"], "https://approvals.example.com/stop");
    server.logs("a message was rejected, so it was resent without user-supplied text").await;
    alice.resume(&stopped.stop.unwrap().id).await.unwrap();
    assert_eq!(phone.next_taken().await.json()["title"], "One stop ended: everything");

    phone.refuses_messages_of(10);
    stop.reason = "again".to_owned();
    alice.approvals.stop(stop).await.unwrap();
    let log = server.logs("the endpoint phone is failing").await;
    assert!(log.last().is_some_and(|line| line.contains("ERROR")), "{log:?}");
    let waiting = "approval_authority_notify_waiting_since_timestamp_seconds{endpoint=\"phone\"}";
    assert!(metric(admin, waiting).await > 0, "an alert watches it");
    phone.refuses_messages_of(4_096);
    assert_eq!(phone.next_taken().await.json()["title"], "Stopped: everything");
    server.logs("the endpoint phone has recovered").await;
}

/// The next message is about a stop, because a request would wait for the quiet time.
#[tokio::test]
#[ignore = "slow"]
async fn a_chat_that_hangs_at_a_decision_gets_the_next_message() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}/x", chat.address), "");
    let Fixture { mut server, backend, alice, .. } = endpoint.spawn().await;
    let notified = backend.require_pending_id("w1", "delete_workspace").await;
    chat.next().await;
    chat.hangs_once();
    alice.deny(&backend.require_pending_id("never-told", "delete_workspace").await).await;
    alice.deny(&notified).await;
    let mut next = async || chat.next().await.json()["text"].to_string();
    let decision = next().await;
    assert!(decision.starts_with("\"`Denied: Delete workspace w1`"), "{decision}");

    alice.stop("", "").await.unwrap();
    assert!(next().await.contains("Stopped: everything"));
    let failed = "approval_authority_notify_attempts_total{endpoint=\"chat\",outcome=\"failed\"}";
    assert_eq!(metric(server.admin().await, failed).await, 0, "the first attempt still hangs");
}

/// Without the replay, the next attempt would come after an hour.
#[tokio::test]
#[ignore = "slow"]
async fn replay_ends_the_wait_after_status_410() {
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let Fixture { mut server, .. } = endpoint.spawn().await;
    receiver.answers(StatusCode::GONE, None);
    server.caller("backend").await.require("w1", "delete_workspace").await;
    receiver.next().await;
    server.logs("has unsubscribed").await;
    receiver.answers(StatusCode::OK, None);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(receiver.received().is_empty());
    super::commands::notify(&server, &["replay", "audit"]).await.unwrap();
    assert_eq!(receiver.next().await.json()["approval"]["workspaceId"], "w1");
}

/// Cuts the log while nobody delivers, as retention does if a receiver was down for too long.
#[tokio::test]
async fn endpoint_resumes_at_the_oldest_event_and_reports_the_gap() {
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let Fixture { database, server, .. } = endpoint.spawn().await;
    server.stop().await;
    let without = ServerBuilder::new(&database.url).spawn().await;
    let backend = without.caller("backend").await;
    let alice = without.caller("alice").await;
    alice.deny(&backend.require_pending_id("w1", "delete_workspace").await).await;
    backend.require("w2", "delete_workspace").await;
    without.stop().await;
    let owner = database.connect().await;
    database.set_clock_offset("25 hours").await;
    let cut = "SELECT approval_authority.prune_log('default', 86400000, 1000)";
    assert_eq!(owner.query_one(cut, &[]).await.unwrap().get::<_, i64>(0), 2);
    database.set_clock_offset("0 hours").await;

    let mut server = endpoint.server(&database.url).await;
    let admin = server.admin().await;
    assert_eq!(receiver.next().await.json()["approval"]["workspaceId"], "w2");
    server.logs("the events after the endpoint's cursor were deleted").await;
    let lost = "approval_authority_notify_lost_cursors_total{endpoint=\"audit\"}";
    assert_eq!(metric(admin, lost).await, 1);
    server.stop().await;

    // Another history: an event that the endpoint never got is where its cursor is.
    let other =
        "UPDATE approval_authority.endpoint_cursors SET tag = 1 WHERE namespace = 'default'";
    owner.execute(other, &[]).await.unwrap();
    let server = endpoint.server(&database.url).await;
    server.caller("backend").await.require("w3", "delete_workspace").await;
    assert_eq!(receiver.next().await.json()["approval"]["workspaceId"], "w2", "again");
    assert_eq!(receiver.next().await.json()["approval"]["workspaceId"], "w3");
}
