//! Subscriptions switch between the table and the shared cache. The tests poll them manually to
//! control the timing.

use std::{ops::Range, sync::Arc, time::Duration};

use approval_api::{
    digest::Context,
    names::{Action, Namespace, WorkspaceId},
};
use approval_core::approval::gate::{GateOutcome, Require};
use approval_engine::feed::{Subscription, Topic};
use approval_store::log::Position;
use futures_util::{FutureExt, future::join_all};
use tokio::time::timeout;

use crate::service::{Service, call, principal};

/// Much longer than anything here takes.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates one request, and so one event, in each of this many workspaces.
async fn write(service: &Service, revisions: Range<i64>, context_bytes: usize) {
    let asked = revisions.map(|revision| async move {
        let workspace = WorkspaceId::parse(&*format!("w{revision}")).expect("a name");
        let action = Action::parse("delete_workspace").expect("a name");
        let context =
            Context::from_canonical(&format!(r#"{{"a":"{}"}}"#, "x".repeat(context_bytes)));
        let operation = approval_core::approval::Operation::new(
            workspace,
            action,
            context,
            principal("backend"),
            None,
        );
        let gate = service.require(Require { operation, ..call() }).await;
        assert!(matches!(gate, Ok(GateOutcome::Pending { .. })), "{gate:?}");
    });
    join_all(asked).await;
}

fn subscribe(service: &Service) -> Subscription {
    let beginning = Position { revision: 0, tag: 0 };
    service.feed.subscribe(&Namespace::default_namespace(), beginning, vec![Topic::All])
}

/// Expects exactly these revisions.
async fn take(subscription: &mut Subscription, revisions: Range<i64>) {
    for revision in revisions {
        let next = timeout(TEST_TIMEOUT, subscription.next()).await.expect("not for ever");
        let logged: Arc<_> = next.expect("an event");
        assert_eq!(logged.revision, revision);
    }
}

/// Nobody can read a page of events as long as this is held.
async fn lock_log(service: &Service) -> tokio_postgres::Client {
    let client = service.database.connect().await;
    let lock = "BEGIN; LOCK TABLE approval_authority.approvals IN ACCESS EXCLUSIVE MODE";
    client.batch_execute(lock).await.expect("locked");
    client
}

#[tokio::test]
async fn subscribers_share_the_pages_that_one_of_them_has_read() {
    let service = Service::new().await;
    write(&service, 1..200, 0).await;
    let mut first = subscribe(&service);
    take(&mut first, 1..200).await;
    let _locked = lock_log(&service).await;
    take(&mut subscribe(&service), 1..200).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_subscription_reads_evicted_events_from_the_table() {
    let service = Service::new().await;
    let [mut slow, mut quick] = [(); 2].map(|()| subscribe(&service));
    // 12 MB, of which the cache keeps 8.
    for first in (1..201).step_by(20) {
        write(&service, first..first + 20, 60_000).await;
        take(&mut quick, first..first + 20).await;
    }
    let locked = lock_log(&service).await;
    let unlock = async {
        service.database.until_a_lock_is_waited_for().await;
        drop(locked);
    };
    tokio::join!(take(&mut slow, 1..201), unlock);
}

#[tokio::test]
async fn position_skips_other_topics_but_no_undelivered_event() {
    let service = Service::new().await;
    let mut all = subscribe(&service);
    let mut narrow = subscribe(&service);
    let topic = |id| Topic::Subtree(WorkspaceId::parse(id).unwrap());
    narrow.set_topics(vec![topic("w1"), topic("w3")]);
    write(&service, 1..2, 0).await;
    take(&mut all, 1..2).await;
    take(&mut narrow, 1..2).await;
    assert!(narrow.next().now_or_never().is_none());
    for revision in 2..5 {
        write(&service, revision..revision + 1, 0).await;
    }
    take(&mut all, 2..5).await;
    assert_eq!(narrow.position().revision, 2);
    take(&mut narrow, 3..4).await;

    // A reload may add a topic just before an event that the subscriber sleeps through.
    assert!(narrow.next().now_or_never().is_none());
    write(&service, 5..6, 0).await;
    take(&mut all, 5..6).await;
    narrow.set_topics(vec![topic("w5")]);
    take(&mut narrow, 5..6).await;
}
