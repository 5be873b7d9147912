//! The two moments at which a waiting call could miss a decision, reproduced on purpose.

use std::{pin::pin, time::Duration};

use approval_api::names::Namespace;
use approval_core::approval::{
    Decision,
    gate::{GateOutcome, Require},
};
use approval_engine::feed::{Feed, Topic};
use approval_service::rpc::wait::WaitingCall;
use approval_store::{Store, StoreConfig};
use futures_util::poll;
use tokio::time::{Instant, timeout};

use crate::service::{Service, call};

/// Longer than any of these tests lasts.
const LONG_WAIT: Duration = Duration::from_secs(60);

async fn wait(service: &Service, feed: &Feed) -> GateOutcome {
    let ask = || async { service.require(call()).await.map(Some) };
    let Require { namespace, operation, consumes, .. } = &call();
    let waiting = WaitingCall {
        namespace,
        operation,
        consumes: *consumes,
        until: Instant::now() + LONG_WAIT,
    };
    waiting.ask(feed, ask, std::future::pending()).await.expect("an answer").or_fail().unwrap()
}

fn let_through(gate: &GateOutcome) -> bool {
    matches!(gate, GateOutcome::Approved { .. })
}

#[tokio::test]
async fn a_decision_before_the_first_response_ends_the_wait() {
    let service = Service::new().await;
    let id = service.pending().await;
    let log = service.store.log(&Namespace::default_namespace()).await.expect("a log");
    let mut subscription =
        service.feed.subscribe(&Namespace::default_namespace(), log.end(), vec![Topic::All]);
    let mut waits = pin!(wait(&service, &service.feed));
    assert!(poll!(waits.as_mut()).is_pending(), "it has asked");
    // A later call has returned, so this one was processed too, and has not been woken.
    service.pending().await;
    service.decide(id, Decision::Approve).await.expect("approved");
    subscription.next().await.expect("the feed has told of it");
    let gate = timeout(LONG_WAIT / 2, waits).await.expect("woken");
    assert!(let_through(&gate), "{gate:?}");
}

#[tokio::test]
async fn a_decision_before_the_feed_begins_ends_the_wait() {
    let service = Service::new().await;
    let id = service.pending().await;
    // A feed whose only connection is taken, so that its tailer cannot begin.
    let config = StoreConfig::new(service.database.url.clone(), 1);
    let store = Store::new(&config).expect("a store");
    let taken = store.log_reader().await.expect("a connection");
    let feed = Feed::new(store);
    tokio::spawn(feed.clone().run());
    let mut waits = pin!(wait(&service, &feed));
    assert!(poll!(waits.as_mut()).is_pending(), "it has asked");
    service.pending().await;
    assert!(poll!(waits.as_mut()).is_pending(), "it was told, and waits");
    service.decide(id, Decision::Approve).await.expect("approved");
    drop(taken);
    let gate = timeout(LONG_WAIT / 2, waits).await.expect("woken");
    assert!(let_through(&gate), "{gate:?}");
}
