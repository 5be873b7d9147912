//! Subscriptions switch between the table and the shared cache. The tests poll them manually to
//! control the timing.

use std::{ops::RangeInclusive, time::Duration};

use approval_api::{
    digest::Context,
    names::{Action, Namespace, WorkspaceId},
};
use approval_core::approval::{Operation, gate::Require};
use approval_engine::feed::{Subscription, Topic};
use approval_store::log::Position;
use futures_util::{FutureExt, future::join_all};
use test_support::{
    held_lock::HeldLock,
    service::{Service, call, principal},
};
use tokio::time::timeout;

/// Much longer than anything here takes.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes one event for each revision, by requesting an operation in the workspace `w{revision}`.
async fn write(service: &Service, revisions: RangeInclusive<i64>, context_bytes: usize) {
    let context = format!(r#"{{"a":"{}"}}"#, "x".repeat(context_bytes));
    let requests = revisions.map(|revision| {
        let workspace = WorkspaceId::parse(format!("w{revision}")).unwrap();
        let action = Action::parse("delete_workspace").unwrap();
        let context = Context::from_canonical(&context);
        let operation = Operation::new(workspace, action, context, principal("backend"), None);
        service.hold(Require { operation, ..call() })
    });
    join_all(requests).await;
}

fn subscribe(service: &Service) -> Subscription {
    let beginning = Position { revision: 0, tag: 0 };
    service.feed.subscribe(&Namespace::default_namespace(), beginning, vec![Topic::All])
}

fn subtree(id: &str) -> Topic {
    Topic::Subtree(WorkspaceId::parse(id).unwrap())
}

async fn assert_receives(subscription: &mut Subscription, revisions: RangeInclusive<i64>) {
    for revision in revisions {
        let event = timeout(TEST_TIMEOUT, subscription.next()).await.unwrap().unwrap();
        assert_eq!(event.revision, revision);
    }
}

/// Blocks every read of events from the database, because those reads join the approvals.
async fn block_reads(service: &Service) -> HeldLock {
    HeldLock::on_table(&service.database, "approvals").await
}

#[tokio::test]
async fn subscribers_share_the_pages_that_one_of_them_has_read() {
    let service = Service::new().await;
    write(&service, 1..=199, 0).await;
    let mut first = subscribe(&service);
    assert_receives(&mut first, 1..=199).await;

    let _lock = block_reads(&service).await;

    assert_receives(&mut subscribe(&service), 1..=199).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_subscription_reads_evicted_events_from_the_table() {
    let service = Service::new().await;
    let mut slow = subscribe(&service);
    let mut quick = subscribe(&service);
    // These events have 12 MB, of which the cache keeps 8.
    for first in (1..=200).step_by(20) {
        write(&service, first..=first + 19, 60_000).await;
        assert_receives(&mut quick, first..=first + 19).await;
    }

    // Waiting for the lock shows that the subscription reads from the database.
    let lock = block_reads(&service).await;
    let release = async {
        service.database.until_a_lock_is_waited_for().await;
        lock.release().await;
    };
    tokio::join!(assert_receives(&mut slow, 1..=200), release);
}

#[tokio::test]
async fn position_skips_other_topics_but_no_undelivered_event() {
    let service = Service::new().await;
    let mut all = subscribe(&service);
    let mut narrow = subscribe(&service);
    narrow.set_topics(vec![subtree("w1"), subtree("w3")]);
    write(&service, 1..=1, 0).await;
    assert_receives(&mut all, 1..=1).await;
    assert_receives(&mut narrow, 1..=1).await;

    // The narrow subscription sleeps through revisions 2 to 4, of which only 3 is for it.
    assert!(narrow.next().now_or_never().is_none());
    for revision in 2..=4 {
        write(&service, revision..=revision, 0).await;
    }
    assert_receives(&mut all, 2..=4).await;
    assert_eq!(narrow.position().revision, 2);
    assert_receives(&mut narrow, 3..=3).await;

    // A reload may add a topic just after an event that the subscription has slept through.
    assert!(narrow.next().now_or_never().is_none());
    write(&service, 5..=5, 0).await;
    assert_receives(&mut all, 5..=5).await;
    narrow.set_topics(vec![subtree("w5")]);
    assert_receives(&mut narrow, 5..=5).await;
}
