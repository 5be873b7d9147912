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
use tokio::time::Instant;

use crate::service::{Service, call};

/// Longer than any of these tests lasts.
const LONG_WAIT: Duration = Duration::from_secs(60);

/// Runs a waiting call. `meanwhile` runs after the gate's first answer, but before the call
/// receives it.
async fn wait(service: &Service, feed: &Feed, meanwhile: impl Future<Output = ()>) -> GateOutcome {
    let meanwhile = Cell::new(Some(meanwhile));
    let ask = |_| async {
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
    waiting.ask(feed, ask, future::pending()).await.unwrap().or_fail().unwrap()
}

#[tokio::test]
async fn a_decision_before_the_first_response_ends_the_wait() {
    let service = Service::new().await;
    let id = service.pending().await;
    let log = service.store.log(&Namespace::default_namespace()).await.expect("a log");
    let mut subscription =
        service.feed.subscribe(&Namespace::default_namespace(), log.end(), vec![Topic::All]);
    let approve = async {
        service.decide(id, Decision::Approve).await.expect("approved");
        subscription.next().await.expect("the feed has published the verdict");
    };
    let outcome = wait(&service, &service.feed, approve).await;
    assert!(matches!(outcome, GateOutcome::Approved { .. }), "{outcome:?}");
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
    let approve = async {
        service.decide(id, Decision::Approve).await.expect("approved");
        drop(taken);
    };
    let outcome = wait(&service, &feed, approve).await;
    assert!(matches!(outcome, GateOutcome::Approved { .. }), "{outcome:?}");
}

/// Its second question could arrive just after a denial or a withdrawal, and repeat the request.
#[tokio::test]
async fn first_read_of_a_log_does_not_wake_the_call_that_waited_for_it() {
    let service = Service::new().await;
    service.pending().await;
    let mut waiter = service.feed.wait_for(&Namespace::default_namespace(), &call().operation);
    waiter.ready().await;
    assert!(waiter.wake().now_or_never().is_none());
}
