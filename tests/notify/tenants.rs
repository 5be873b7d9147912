//! Tenants that share an endpoint do not delay each other.

use std::time::Duration;

use approval_api::names::{Namespace, Principal, Text};
use approval_client::proto::StopRequest;
use approval_notify::Delays;
use axum::http::{StatusCode, header::RETRY_AFTER};
use serde_json::json;
use test_support::{
    database::Database,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{request, request_with},
    held_lock::HeldLock,
    notify::{Endpoint, SHORT_DELAYS, until_followed},
    poll::eventually,
    receiver::Receiver,
    requests::{for_person, in_namespace},
    server::ServerBuilder,
};

async fn next_workspace(receiver: &mut Receiver) -> serde_json::Value {
    receiver.next_taken().await.json()["approval"]["workspaceId"].clone()
}

async fn next_body(receiver: &mut Receiver) -> String {
    receiver.next_taken().await.json().to_string()
}

async fn saved_cursor(database: &Database, namespace: &str) -> i64 {
    let query = format!(
        "SELECT coalesce(max(revision), 0) FROM approval_authority.endpoint_cursors
        WHERE namespace = '{namespace}'"
    );
    database.count(&query).await
}

fn chat_endpoint(chat: &Receiver, more: &str) -> Endpoint {
    let more = more.add_key("namespaces", inline("['*']"));
    Endpoint::new("chat", "slack", &format!("http://{}/x", chat.address), &more)
}

#[tokio::test]
#[ignore = "slow"]
async fn rejected_event_blocks_only_its_own_namespace() {
    let mut receiver = Receiver::new().await;
    receiver.rejects_text(Some(("rejected", StatusCode::INTERNAL_SERVER_ERROR)));
    let endpoint = Endpoint::audit(&receiver);
    let Fixture { database, mut server, backend, .. } = endpoint.spawn().await;
    for workspace in ["first", "rejected", "third"] {
        backend.in_namespace("acme").require(workspace, "delete_workspace").await;
    }
    assert_eq!(next_workspace(&mut receiver).await, "first");
    backend.in_namespace("other").require("unrelated", "delete_workspace").await;
    assert_eq!(next_workspace(&mut receiver).await, "unrelated");
    server.logs("namespace acme is stuck at revision 2").await;
    backend.in_namespace("other").require("rejected", "delete_workspace").await;
    server.logs("namespace other is stuck at revision 2").await;
    server.stop().await;
    assert_eq!(saved_cursor(&database, "acme").await, 1);

    receiver.rejects_text(Some(("\"other\"", StatusCode::GONE)));
    let _server = endpoint.server(&database.url).await;
    for workspace in ["rejected", "third"] {
        assert_eq!(next_workspace(&mut receiver).await, workspace);
    }
}

#[tokio::test]
async fn hanging_request_blocks_only_its_own_namespace() {
    let mut receiver = Receiver::new().await;
    receiver.hangs_once();
    let Fixture { database, backend, .. } = Endpoint::audit(&receiver).start().await;
    backend.in_namespace("acme").require("hanging", "delete_workspace").await;
    receiver.next().await;
    receiver.rejects_text(Some(("hanging", StatusCode::INTERNAL_SERVER_ERROR)));
    backend.in_namespace("other").require("unrelated", "delete_workspace").await;
    assert_eq!(receiver.next().await.json()["namespace"], "other");
    eventually("the other namespace's event is delivered", async || {
        saved_cursor(&database, "other").await > 0
    })
    .await;
    assert_eq!(saved_cursor(&database, "acme").await, 0);
}

#[tokio::test]
async fn new_webhook_gets_the_events_from_before_it_has_cursors() {
    let Fixture { database, server: without, .. } = Fixture::new().await;
    without
        .caller("backend")
        .await
        .in_namespace("acme")
        .require("before", "delete_workspace")
        .await;
    without.drain().await;

    let lock = HeldLock::on_table(&database, "endpoint_cursors").await;
    let mut receiver = Receiver::new().await;
    let server = Endpoint::audit(&receiver).quick_server(&database.url).await;
    let backend = server.caller("backend").await;

    backend.in_namespace("acme").require("during", "delete_workspace").await;
    lock.release().await;
    until_followed(&database, "audit").await;
    backend.in_namespace("acme").require("after", "delete_workspace").await;

    for workspace in ["during", "after"] {
        assert_eq!(next_workspace(&mut receiver).await, workspace);
    }
}

#[tokio::test]
async fn retry_omits_erased_data() {
    let mut receivers = [Receiver::new().await, Receiver::new().await];
    for receiver in &receivers {
        receiver.rejects_text(Some(("samantha", StatusCode::SERVICE_UNAVAILABLE)));
    }
    let webhook = Endpoint::audit(&receivers[0]);
    let chat = chat_endpoint(&receivers[1], "events = [\"WITHDRAWN\"]");
    let config = format!("{}{}", webhook.config, chat.config);
    let Fixture { database, backend, .. } =
        Fixture::start_with(|server| server.notify(&config, SHORT_DELAYS)).await;

    let call = for_person("samantha", request("w1", "delete_workspace"));
    let approval_id = backend.require_pending(call).await.id;
    let uuid: uuid::Uuid = approval_id.parse().unwrap();
    backend.withdraw(&approval_id).await.unwrap();
    for receiver in &mut receivers {
        assert_eq!(receiver.next().await.status, StatusCode::SERVICE_UNAVAILABLE);
    }

    let erased = database.owners_store().erase(&Namespace::default_namespace(), uuid).await;
    erased.unwrap().unwrap();

    for receiver in &mut receivers {
        let body = next_body(receiver).await;
        assert!(body.contains("w1"), "{body}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn queued_follow_up_omits_erased_data() {
    let mut chat = Receiver::new().await;
    let endpoint = chat_endpoint(&chat, "");
    let delays = Delays { message_interval: Duration::from_secs(10), ..SHORT_DELAYS };
    let Fixture { database, server, backend, .. } =
        Fixture::start_with(|server| server.notify(&endpoint.config, delays)).await;
    until_followed(&database, "chat").await;

    let denied = backend.require_pending_id("w1", "delete_workspace").await;
    chat.next().await;
    server.caller("alice").await.deny(&denied).await;

    // After this follow-up, the next one stays in the queue for the interval.
    chat.next().await;
    let approval_id = backend.require_pending_id("w2", "delete_workspace").await;
    chat.next().await;
    let uuid: uuid::Uuid = approval_id.parse().unwrap();
    backend.withdraw(&approval_id).await.unwrap();
    let head = database.count("SELECT max(revision) FROM approval_authority.events").await;
    eventually("the events are delivered", async || {
        saved_cursor(&database, "default").await >= head
    })
    .await;

    let erased = database.owners_store().erase(&Namespace::default_namespace(), uuid).await;
    erased.unwrap().unwrap();

    let body = next_body(&mut chat).await;
    assert!(body.contains("w2") && !body.contains("backend"), "{body}");
}

#[tokio::test]
async fn chat_gets_a_stop_before_the_backlog_of_another_namespace() {
    let mut chat = Receiver::new().await;
    let endpoint = chat_endpoint(&chat, "");
    let Fixture { database, server, .. } = endpoint.start().await;
    server.drain().await;

    let without = ServerBuilder::new(&database.url).start().await;
    let alice = without.caller("alice").await;
    for (number, namespace) in ["acme", "acme", "acme", "other"].into_iter().enumerate() {
        alice.in_namespace(namespace).stop("", &format!("agent{number}")).await.unwrap();
    }

    chat.rejects_text(Some(("agent1", StatusCode::FORBIDDEN)));
    let _server = endpoint.quick_server(&database.url).await;

    for expected in ["agent0", "agent3", "A stop matches nobody so far", "agent2"] {
        let body = next_body(&mut chat).await;
        assert!(body.contains(expected), "{expected} is not in {body}");
    }
}

#[tokio::test]
async fn stops_of_a_restore_share_one_message() {
    let mut chat = Receiver::new().await;
    let endpoint = chat_endpoint(&chat, "");
    let Fixture { database, server, .. } = endpoint.start().await;
    server.drain().await;
    let tenants: Vec<_> = (100..400).map(|n| Namespace::parse(format!("t{n}")).unwrap()).collect();
    let owner = Principal::parse("database:owner").unwrap();
    let reason = Text::parse("a restore").unwrap();
    database.owners_store().stop_namespaces(&tenants, &owner, &reason).await.unwrap();

    let server = endpoint.quick_server(&database.url).await;
    let body = next_body(&mut chat).await;
    for expected in ["Stopped in 300 namespaces: everything", "and 297 more", "a restore"] {
        assert!(body.contains(expected), "{expected} is not in {body}");
    }
    let stop = StopRequest { reason: "an incident".to_owned(), ..Default::default() };
    server.caller("alice").await.approvals.stop(stop).await.unwrap();
    let body = next_body(&mut chat).await;
    assert!(body.contains("an incident"), "{body}");
    eventually("the last namespace's stop is delivered", async || {
        saved_cursor(&database, "t399").await > 0
    })
    .await;
}

#[tokio::test]
async fn backlog_of_stops_shares_a_rate_limit_with_the_requests_of_others() {
    let mut chat = Receiver::new().await;
    let endpoint = chat_endpoint(&chat, "");
    let Fixture { database, server, .. } = endpoint.start().await;
    server.drain().await;

    let without = ServerBuilder::new(&database.url).start().await;
    let alice = without.caller("alice").await;
    for number in 0..3 {
        alice.in_namespace("acme").stop("", &format!("agent{number}")).await.unwrap();
    }
    without
        .caller("backend")
        .await
        .in_namespace("other")
        .require("unrelated", "delete_workspace")
        .await;

    // The message about the request becomes due during the first delay.
    chat.answers_once(StatusCode::TOO_MANY_REQUESTS, (RETRY_AFTER, "1"));
    for status in [StatusCode::OK, StatusCode::TOO_MANY_REQUESTS].repeat(2) {
        chat.answers_once(status, (RETRY_AFTER, "0"));
    }
    let _server = endpoint.quick_server(&database.url).await;

    for expected in ["agent0", "unrelated", "agent1", "agent2"] {
        let body = next_body(&mut chat).await;
        assert!(body.contains(expected), "{expected} is not in {body}");
    }
}

#[tokio::test]
async fn stop_is_read_again_before_a_retry() {
    let mut chat = Receiver::new().await;
    chat.rejects_text(Some(("runs wild", StatusCode::SERVICE_UNAVAILABLE)));
    let endpoint = chat_endpoint(&chat, "");
    let Fixture { database, server, .. } = endpoint.start().await;
    server.caller("alice").await.stop("", "").await.unwrap();
    assert_eq!(chat.next().await.status, StatusCode::SERVICE_UNAVAILABLE);
    let erase = "WITH erased AS (UPDATE approval_authority.events SET note = 'erased' RETURNING 1)
        SELECT count(*) FROM erased";
    assert_eq!(database.count(erase).await, 1);
    let body = next_body(&mut chat).await;
    assert!(body.contains("erased"), "{body}");
}

#[tokio::test]
async fn chat_that_rejects_the_name_of_a_namespace_gets_the_requests_of_others() {
    let mut chat = Receiver::new().await;
    chat.rejects_text(Some(("acme", StatusCode::FORBIDDEN)));
    let endpoint = chat_endpoint(&chat, "");
    let Fixture { database, server, .. } =
        Fixture::start_with(|server| server.inbox().notify(&endpoint.config, SHORT_DELAYS)).await;
    until_followed(&database, "chat").await;

    server.caller("alice").await.in_namespace("acme").stop("", "").await.unwrap();

    for expected in [StatusCode::FORBIDDEN, StatusCode::FORBIDDEN, StatusCode::OK] {
        let received = chat.next().await;
        assert_eq!(received.status, expected, "{}", received.json());
    }

    server
        .caller("backend")
        .await
        .in_namespace("other")
        .require("unrelated", "delete_workspace")
        .await;
    let body = next_body(&mut chat).await;
    assert!(body.contains("unrelated"), "{body}");
}

#[tokio::test]
async fn wait_after_410_or_retry_after_outlasts_a_restart_but_not_an_hour() {
    // A clock that goes back leaves a time beyond the longest wait.
    for (status, clock) in
        [(StatusCode::GONE, "61 minutes"), (StatusCode::TOO_MANY_REQUESTS, "-1 hour")]
    {
        let database = Database::new().await;
        let mut receiver = Receiver::new().await;
        receiver.answers_once(status, (RETRY_AFTER, "3000"));
        let endpoint = Endpoint::audit(&receiver);
        let server = endpoint.quick_server(&database.url).await;
        server
            .caller("backend")
            .await
            .in_namespace("acme")
            .require("stuck", "delete_workspace")
            .await;
        receiver.next().await;
        server.drain().await;

        let server = endpoint.quick_server(&database.url).await;
        let backend = server.caller("backend").await;
        backend.in_namespace("acme").require("later", "delete_workspace").await;
        for workspace in ["first", "second"] {
            backend.in_namespace("other").require(workspace, "delete_workspace").await;
            assert_eq!(next_workspace(&mut receiver).await, workspace);
        }
        database.set_clock_offset(clock).await;
        for workspace in ["stuck", "later"] {
            assert_eq!(next_workspace(&mut receiver).await, workspace);
        }
        server.drain().await;
        let failures = "SELECT sum(failures) FROM approval_authority.endpoint_cursors";
        assert_eq!(database.count(failures).await, 0);
    }
}

/// Their first events together exceed what one read returns.
#[tokio::test]
#[ignore = "slow"]
async fn tenants_with_large_events_keep_their_backoff() {
    const TENANTS: i64 = 30;
    let receiver = Receiver::new().await;
    receiver.answers(StatusCode::GONE, None);
    let Fixture { database, backend, .. } = Fixture::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let notifier = endpoint.quick_server(&database.url).await;
    until_followed(&database, "audit").await;
    notifier.drain().await;
    let large = request_with("w1", "delete_workspace", json!({ "data": "x".repeat(60_000) }));
    for tenant in 0..TENANTS {
        let call = in_namespace(&format!("t{tenant}"), large.clone());
        backend.require_pending(call).await;
    }
    let have_failed = "INSERT INTO approval_authority.endpoint_cursors
        SELECT 'audit', namespace, 0, 0, 5, now() FROM approval_authority.logs WHERE namespace ~ '^t'";
    database.execute(have_failed).await;

    let _notifier = endpoint.quick_server(&database.url).await;
    let tried = "SELECT count(*) FROM approval_authority.endpoint_cursors WHERE retry_time > now()";
    database.until_count(tried, TENANTS..).await;
    assert_eq!(database.count(&format!("{tried} AND failures = 6")).await, TENANTS);
}
