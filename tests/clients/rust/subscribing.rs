//! A subscription resumes however its stream ends.

use std::time::Duration;

use approval_client::{
    Gate, proto,
    subscribe::{
        EventType, Message, Subscription, SubscriptionError, WatchApprovalsRequest, WatchStart,
    },
};
use test_support::{
    fixture::Fixture,
    gate::{gate_of, to},
    port::unused_address,
    program::Token,
    relay::Relay,
    server::ServerBuilder,
    watch::{after, from},
};
use tokio::time::timeout;

/// Longer than anything here takes.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The viewer's gate.
async fn viewer(server: std::net::SocketAddr) -> Gate {
    gate_of("viewer", &[server], |gate| gate).await
}

/// The next event and its cursor.
async fn event(subscription: &mut Subscription) -> (proto::Event, String) {
    loop {
        let next = timeout(TEST_TIMEOUT, subscription.next()).await.unwrap();
        let (message, cursor) = next.unwrap();
        assert!(!cursor.is_empty());
        if let Message::Event(event) = message
            && event.approval().is_some()
        {
            return (event, cursor);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscription_survives_a_server_shutdown() {
    let Fixture { database, mut server, .. } = Fixture::spawn().await;
    let address = server.address;
    let pending = server.caller("backend").await.require_pending_id("w0", "delete_workspace").await;
    let gate = viewer(address).await;
    let mut subscription = gate.subscribe(from(WatchStart::Pending));
    let (message, cursor) = subscription.next().await.unwrap();
    let Message::PendingApproval(approval) = message else { panic!("{message:?}") };
    assert_eq!(approval.id, pending);
    assert_eq!(cursor.as_str(), "");
    let (message, cursor) = subscription.next().await.unwrap();
    let Message::Bookmark(mark) = message else { panic!("{message:?}") };
    assert!(mark.pending_complete && !cursor.is_empty());

    let mut revision = mark.revision;
    let mut cursors = vec![cursor];
    for life in 0..3 {
        for workspace in ["a", "b"] {
            let backend = server.caller("backend").await;
            backend.require(&format!("{workspace}{life}"), "delete_workspace").await;
        }
        for _ in 0..2 {
            let (event, cursor) = event(&mut subscription).await;
            assert_eq!(event.revision, revision + 1);
            assert_eq!(event.r#type(), EventType::Requested);
            revision = event.revision;
            cursors.push(cursor);
        }
        server.child.kill().await.unwrap();
        let listen = address.to_string();
        server = ServerBuilder::new(&database.url)
            .settings(&[("SERVER__LISTEN", &listen)])
            .spawn()
            .await;
    }
    // A new subscription resumes from the stored cursor.
    let (event, cursor) = event(&mut gate.subscribe(after(&cursors[3]))).await;
    assert_eq!(event.revision, revision - 2);
    assert_eq!(&cursor, &cursors[4]);
}

#[tokio::test]
async fn a_subscription_renews_its_token_and_changes_servers() {
    let Fixture { server, .. } = Fixture::new().await;
    let gone = unused_address();
    let token = Token::new("not-yet-a-token-of-anybody");
    let gate = to(&[gone, server.address], &token).connect().await.unwrap();
    let mut subscription = gate.subscribe(from(WatchStart::Oldest));
    let waiting = tokio::spawn(async move { event(&mut subscription).await.0 });
    super::pending(super::gate(server.address).await.require(super::operation("w1")).await);
    token.replace("viewer-token-for-tests");
    assert_eq!(waiting.await.unwrap().revision, 1);
}

#[tokio::test]
async fn a_subscription_ends_only_with_a_permanent_error() {
    let Fixture { database, server, backend, .. } = Fixture::new().await;
    let gate = viewer(server.address).await;
    let mut subscription = gate.subscribe(from(WatchStart::Oldest));
    let mut cursors = Vec::new();
    for workspace in ["w1", "w2", "w3"] {
        backend.require(workspace, "delete_workspace").await;
        cursors.push(event(&mut subscription).await.1);
    }

    let ended = async |request: WatchApprovalsRequest| {
        let ended = timeout(TEST_TIMEOUT, async { gate.subscribe(request).next().await }).await;
        ended.unwrap().unwrap_err()
    };

    assert!(matches!(ended(after("no cursor")).await, SubscriptionError::CursorInvalid));
    let both = WatchApprovalsRequest { start: WatchStart::Oldest.into(), ..after(&cursors[0]) };
    assert!(matches!(ended(both).await, SubscriptionError::Refused(_)));

    let client = database.connect().await;
    let cut = "DELETE FROM approval_authority.events WHERE revision <= 2;
        UPDATE approval_authority.logs SET floor_revision = 2";
    client.batch_execute(cut).await.unwrap();
    assert!(matches!(ended(after(&cursors[0])).await, SubscriptionError::CursorExpired));

    let new_epoch = "UPDATE approval_authority.logs SET epoch = gen_random_uuid()";
    client.batch_execute(new_epoch).await.unwrap();
    assert!(matches!(ended(after(&cursors[2])).await, SubscriptionError::HistoryChanged));
}

/// Polls as a `select!` loop does, dropping the future each time.
async fn next_with_cancellation(subscription: &mut Subscription, turns: usize) -> Option<Message> {
    for _ in 0..turns {
        tokio::select! {
            next = subscription.next() => return Some(next.unwrap().0),
            () = tokio::time::sleep(Duration::from_millis(20)) => {}
        }
    }
    None
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropping_the_future_makes_no_extra_connection() {
    let Fixture { server, .. } = Fixture::new().await;
    let slow = Relay::new(server.address, Duration::from_millis(40)).await;
    let mut subscription = viewer(slow.address).await.subscribe(from(WatchStart::Oldest));
    let message = next_with_cancellation(&mut subscription, 1_500).await;
    assert!(matches!(message, Some(Message::Bookmark(_))), "{message:?}");
    assert_eq!(slow.connections(), 1);

    let gone = unused_address();
    let broken = Relay::new(gone, Duration::ZERO).await;
    let mut subscription = viewer(broken.address).await.subscribe(from(WatchStart::Oldest));
    assert!(next_with_cancellation(&mut subscription, 100).await.is_none());
    // Backoff delays of at least 50, 100, 200, 400 and 800 ms fit into these two seconds.
    assert!((1..40).contains(&broken.connections()), "{}", broken.connections());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_snapshot_is_marked() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let relay = Relay::of_a_hundred_pending(&server).await;
    let mut subscription = viewer(relay.address).await.subscribe(from(WatchStart::Pending));
    let (message, _) = subscription.next().await.unwrap();
    let Message::PendingApproval(first) = message else { panic!("{message:?}") };
    assert_eq!(subscription.snapshot_count(), 1);

    alice.deny(&first.id).await;
    relay.narrow_to(usize::MAX);
    relay.cut();

    let mut anew = Vec::new();
    loop {
        let next = timeout(TEST_TIMEOUT, subscription.next()).await.unwrap();
        match next.unwrap().0 {
            Message::PendingApproval(approval) if subscription.snapshot_count() == 2 => {
                anew.push(approval.id);
            }
            Message::PendingApproval(_) => assert!(anew.is_empty()),
            Message::Bookmark(bookmark) if bookmark.pending_complete => break,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(anew.len(), 99);
    assert!(!anew.contains(&first.id));
}
