//! Subscriptions switch between the table and the in-memory tail. The tests poll them manually to
//! control the timing.

use std::{ops::Range, sync::Arc, time::Duration};

use approval_api::{
    digest::Context,
    names::{Action, Namespace, WorkspaceId},
};
use approval_core::approval::gate::{Permission, Require};
use approval_engine::feed::Subscription;
use approval_store::log::Position;
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::service::{Service, call, principal};

/// More than the tail keeps.
const EVENTS_BEYOND_TAIL: i64 = 1_500;

/// The messages before a subscription reads its first full page. It starts with small pages.
const SMALL_PAGES_TOTAL: i64 = 32 + 64 + 128 + 256;

const PAGE_SIZE: i64 = 512;

/// Much longer than anything here takes.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates one request, and so one event, in each of this many workspaces.
async fn write(service: &Service, revisions: Range<i64>) {
    let asked = revisions.map(|revision| async move {
        let workspace = WorkspaceId::parse(&*format!("w{revision}")).expect("a name");
        let action = Action::parse("delete_workspace").expect("a name");
        let context = Context::from_canonical("{}");
        let operation = approval_core::approval::Operation::new(
            workspace,
            action,
            context,
            principal("backend"),
            None,
        );
        let gate = service.require(Require { operation, ..call() }).await;
        assert!(matches!(gate, Ok(Permission::Pending(_))), "{gate:?}");
    });
    join_all(asked).await;
}

fn subscribe(service: &Service) -> Subscription {
    let beginning = Position { revision: 0, tag: 0 };
    service.feed.subscribe(&Namespace::default_namespace(), beginning)
}

/// Expects exactly these revisions.
async fn take(subscription: &mut Subscription, revisions: Range<i64>) {
    for revision in revisions {
        let next = timeout(TEST_TIMEOUT, subscription.next()).await.expect("not for ever");
        let logged: Arc<_> = next.expect("an event");
        assert_eq!(logged.revision, revision);
    }
}

/// Nobody reads the log as long as this is held.
async fn lock_log(service: &Service) -> tokio_postgres::Client {
    let client = service.database.connect().await;
    let lock = "BEGIN; LOCK TABLE approval_authority.events IN ACCESS EXCLUSIVE MODE";
    client.batch_execute(lock).await.expect("locked");
    client
}

#[tokio::test]
#[ignore = "slow"]
async fn a_slow_subscription_reads_the_table_until_it_reaches_the_tail() {
    let service = Service::new().await;
    let [mut slow, mut quick] = [(); 2].map(|()| subscribe(&service));
    for first in (1..EVENTS_BEYOND_TAIL).step_by(250) {
        write(&service, first..first + 250).await;
        take(&mut quick, first..first + 250).await;
    }
    let met = SMALL_PAGES_TOTAL + 1;
    assert!(met > EVENTS_BEYOND_TAIL - 1_024, "the tail holds what follows");
    take(&mut slow, 1..met).await;
    let _locked = lock_log(&service).await;
    take(&mut slow, met..EVENTS_BEYOND_TAIL + 1).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn events_read_ahead_are_not_delivered_twice() {
    let service = Service::new().await;
    let read = SMALL_PAGES_TOTAL + PAGE_SIZE;
    for first in (1..read).step_by(248) {
        write(&service, first..first + 248).await;
    }
    // The tail begins here.
    let mut quick = subscribe(&service);
    take(&mut quick, 1..read + 1).await;
    let mut slow = subscribe(&service);
    take(&mut slow, 1..read).await;
    // It reads ahead, and the tail has it all.
    write(&service, read + 1..read + 201).await;
    take(&mut quick, read + 1..read + 201).await;
    take(&mut slow, read..read + 101).await;
    // It falls behind again, further than the tail reaches.
    for first in (read + 201..read + 1_801).step_by(400) {
        write(&service, first..first + 400).await;
        take(&mut quick, first..first + 400).await;
    }
    take(&mut slow, read + 101..read + 1_801).await;
}
