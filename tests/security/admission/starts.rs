//! A platform restarts, and opens all its streams at once.

use std::{pin::pin, time::Duration};

use approval_api::names::Namespace;
use approval_client::proto::{GetPolicyRequest, WatchStart, watch_approvals_response::Message};
use approval_limits::Limit::{Reads, StreamStarts};
use approval_service::transport::limits::Limits;
use futures_util::{
    FutureExt,
    future::{join_all, try_join_all},
};
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::refusal,
    held_lock::HeldLock,
    poll::eventually,
    relay::Relay,
    server::{LIMITS, ServerBuilder},
    service::principal,
    watch,
};
use tokio::time::timeout;

use super::{AliceTurns, start};

/// More than the first page of a snapshot.
const PENDING_REQUESTS: usize = 20;

#[tokio::test]
async fn open_streams_hold_no_turn() {
    let (Fixture { backend, alice, .. }, turns) = start().await;
    backend.require_pending_id("w1", "delete_workspace").await;

    let starts = (0..10).map(|_| alice.watch(watch::from(WatchStart::Pending)));
    let _unread = try_join_all(starts).await.unwrap();

    assert_eq!(turns.queue(StreamStarts).available(), 2);
}

#[tokio::test]
async fn queued_starts_leave_room_for_lists_and_live_events() {
    let limits = Limits { calls_per_principal: 2, ..LIMITS };
    let Fixture { server, backend, alice, .. } =
        Fixture::start_with(|server| server.limits(limits)).await;
    let turns = AliceTurns(server.service().await);
    let mut live = alice.watch(Default::default()).await.unwrap();
    let held = turns.hold(&[StreamStarts]).await;

    let starts = try_join_all((0..50).map(|_| alice.watch(Default::default())));
    let meanwhile = async {
        turns.until_waiting(50).await;
        backend.require_pending_id("w1", "delete_workspace").await;

        assert_eq!(alice.listed().await.len(), 1);
        while watch::event(&watch::next(&mut live).await).is_none() {}
        drop(held);
    };
    let (streams, ()) = tokio::join!(starts, meanwhile);

    assert_eq!(streams.unwrap().len(), 50);
}

#[tokio::test]
async fn list_waits_behind_only_two_streams_that_catch_up() {
    let store = Database::new().await.store().for_reader(&principal("alice"));
    let namespace = Namespace::default_namespace();
    let both_connections = try_join_all([store.log_reader(), store.log_reader()]).await.unwrap();

    // The first two streams finish their reads, and the others never do.
    let mut streams = pin!(join_all((0..10).map(async |number| {
        let reader = store.log_reader().await.unwrap();
        if number >= 2 {
            std::future::pending::<()>().await;
        }
        drop(reader);
    })));
    assert!(streams.as_mut().now_or_never().is_none());
    let mut list = pin!(store.log(&namespace));
    assert!(list.as_mut().now_or_never().is_none());

    drop(both_connections);

    tokio::select! {
        _ = streams => unreachable!(),
        listed = timeout(Duration::from_secs(60), list) => {
            listed.unwrap().unwrap();
        }
    }
}

#[tokio::test]
async fn start_that_is_cancelled_in_the_queue_reads_nothing() {
    let database = Database::new().await;
    let relay = Relay::to_database(&database.url).await;
    let server = ServerBuilder::new(&relay.url).start().await;
    let alice = server.caller("alice").await;
    let turns = AliceTurns(server.service().await);
    let held = turns.hold(&[StreamStarts]).await;

    tokio::select! {
        _ = join_all((0..50).map(|_| alice.watch(watch::from(WatchStart::Pending)))) => {
            panic!("the starts took no turn");
        }
        () = turns.until_waiting(50) => {}
    }
    turns.until_waiting(0).await;
    drop(held);
    alice.watch(watch::from(WatchStart::Pending)).await.unwrap();

    assert_eq!(relay.runs_of("pending_approvals"), 1);
}

#[tokio::test]
async fn cancelled_start_keeps_its_turn_until_its_read_has_ended() {
    let (Fixture { database, alice, .. }, turns) = start().await;
    let lock = HeldLock::on_table(&database, "workspaces").await;
    let mut request = watch::from(WatchStart::Pending);
    request.workspace_ids = vec!["w1".to_owned()];
    let queue = turns.queue(StreamStarts);

    tokio::select! {
        _ = alice.watch(request) => panic!("the start read no workspace"),
        () = eventually("the start has begun", async || queue.available() == 1) => {}
    }
    // The server has seen the cancellation once it answers a later call on the same connection.
    alice.approvals.clone().get_policy(GetPolicyRequest::default()).await.unwrap();
    assert_eq!(queue.available(), 1);

    lock.release().await;
    turns.hold(&[StreamStarts]).await;
}

#[tokio::test]
async fn later_pages_of_a_snapshot_wait_for_a_turn() {
    let (Fixture { backend, alice, .. }, turns) = start().await;
    for number in 0..PENDING_REQUESTS {
        backend.require_pending_id(&format!("w{number}"), "delete_workspace").await;
    }
    let mut held = turns.hold(&[StreamStarts]).await;
    let mut starting = pin!(alice.watch(watch::from(WatchStart::Pending)));
    turns.assert_waits("the start", &mut starting).await;

    turns.lend(StreamStarts, &mut held).await;
    let mut stream = starting.await.unwrap();
    watch::next(&mut stream).await;
    turns.until_waiting(1).await;
    drop(held);

    for _ in 1..PENDING_REQUESTS {
        let message = watch::next(&mut stream).await.message;
        assert!(matches!(message, Some(Message::PendingApproval(_))), "{message:?}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn start_that_queues_too_long_fails_as_a_read_does() {
    let (Fixture { alice, .. }, turns) = start().await;
    let _held = turns.hold(&[StreamStarts, Reads]).await;

    let (started, listed) =
        tokio::join!(alice.watch(Default::default()), alice.list(Default::default()));

    assert_eq!(refusal(&started.unwrap_err()), refusal(&listed.unwrap_err()));
}
