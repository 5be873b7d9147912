//! The moments at which a waiting call could miss a decision, reproduced on purpose.

use std::{cell::Cell, future, time::Duration};

use approval_api::names::Namespace;
use approval_core::approval::{
    Decision,
    gate::{GateOutcome, Require},
};
use approval_engine::feed::{Feed, Topic};
use approval_service::rpc::wait::WaitingCall;
use approval_store::{Store, StoreConfig};
use futures_util::FutureExt;
use test_support::service::{Service, call};
use tokio::time::Instant;

/// Longer than any of these tests lasts.
const LONG_WAIT: Duration = Duration::from_secs(60);

/// Runs a waiting call. `meanwhile` runs after the gate's first answer, but before the call
/// receives it.
async fn wait(service: &Service, feed: &Feed, meanwhile: impl Future<Output = ()>) -> GateOutcome {
    let meanwhile = Cell::new(Some(meanwhile));
    let ask_gate = |_| async {
        let outcome = service.require(call()).await;
        if let Some(meanwhile) = meanwhile.take() {
            meanwhile.await;
        }
        outcome.map(Some)
    };

    let Require { namespace, operation, consumes, .. } = &call();
    let waiting = WaitingCall {
        namespace,
        operation,
        consumes: *consumes,
        until: Instant::now() + LONG_WAIT,
    };
    waiting.ask(feed, ask_gate, future::pending()).await.unwrap().or_fail().unwrap()
}

#[tokio::test]
async fn decision_that_is_published_before_the_first_answer_ends_the_wait() {
    let service = Service::new().await;
    let id = service.pending().await;
    let namespace = Namespace::default_namespace();
    let log = service.store.log(&namespace).await.unwrap();
    let mut subscription = service.feed.subscribe(&namespace, log.end(), vec![Topic::All]);

    let approve_and_publish = async {
        service.decide(id, Decision::Approve).await.unwrap();
        subscription.next().await.unwrap();
    };
    let outcome = wait(&service, &service.feed, approve_and_publish).await;

    assert!(matches!(outcome, GateOutcome::Approved { .. }), "{outcome:?}");
}

#[tokio::test]
async fn decision_before_the_feeds_first_read_ends_the_wait() {
    let service = Service::new().await;
    let id = service.pending().await;
    // The test takes this feed's only connection, so that the feed cannot read yet.
    let store = Store::new(&StoreConfig::new(service.database.url.clone(), 1)).unwrap();
    let only_connection = store.log_reader().await.unwrap();
    let feed = Feed::new(store);
    tokio::spawn(feed.clone().run());

    let approve_and_unblock_feed = async {
        service.decide(id, Decision::Approve).await.unwrap();
        drop(only_connection);
    };
    let outcome = wait(&service, &feed, approve_and_unblock_feed).await;

    assert!(matches!(outcome, GateOutcome::Approved { .. }), "{outcome:?}");
}

/// A call that is woken asks the gate again. Just after a denial or a withdrawal, that could create
/// a second request.
#[tokio::test]
async fn first_read_of_a_log_does_not_wake_the_call_that_waited_for_it() {
    let service = Service::new().await;
    let id = service.pending().await;
    let mut waiter = service.feed.wait_for(&Namespace::default_namespace(), &call().operation);

    waiter.ready().await;

    assert!(waiter.wake(id).now_or_never().is_none());
}
