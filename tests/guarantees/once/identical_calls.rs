//! Identical calls that arrive together share a commit, and each still counts on its own.

use approval_api::names::{IdempotencyKey, Namespace, Text};
use approval_core::approval::{
    Decision,
    budget::{Amount, Budget, Charge},
    gate::{Allowance, GateOutcome, Require},
};
use futures_util::future::try_join_all;
use jiff::SignedDuration;
use test_support::service::{Service, call};

use crate::support::COUNT_BATCHES;

/// The test's runtime has one thread, so all calls are queued before the executor takes any.
async fn require_together(service: &Service, calls: Vec<Require>) -> Vec<GateOutcome> {
    try_join_all(calls.into_iter().map(|call| service.require(call))).await.unwrap()
}

/// A call that needs no approval until its budget has allowed `max_calls` calls.
fn budgeted_call(max_calls: u32) -> Require {
    let window = SignedDuration::from_hours(1);
    let budget = Budget { name: "deletions".to_owned(), max_sum: None, max_calls, window };

    let mut call = call();
    call.terms.charges = vec![Charge { budget, amount: Amount::from(0) }];
    call
}

fn with_key(call: Require) -> Require {
    Require { key: Some(IdempotencyKey::parse("execution-1").unwrap()), ..call }
}

#[tokio::test]
async fn identical_calls_share_a_commit_and_stay_within_their_budget() {
    let service = Service::new().await;
    let calls = (0..100).map(|number| Require {
        reason: Text::parse(format!("attempt {number}")).unwrap(),
        ..budgeted_call(90)
    });

    let mut allowed_count = 0;
    let mut request_ids = Vec::new();
    for outcome in require_together(&service, calls.collect()).await {
        match outcome {
            GateOutcome::Allowed(Allowance::Used(_)) => allowed_count += 1,
            GateOutcome::Pending { approval, .. } => request_ids.push(approval.id()),
            other => panic!("{other:?}"),
        }
    }

    // The budget allows 90 calls, and records each of them.
    assert_eq!(allowed_count, 90);
    let recorded_calls = "SELECT max(total_calls)::bigint FROM approval_authority.budget_uses
        WHERE namespace <> '*'";
    assert_eq!(service.database.count(recorded_calls).await, 90);
    assert!(service.database.count(COUNT_BATCHES).await <= 2);

    // The other ten share one request, which takes their reasons up to its limit.
    let request_id = request_ids[0];
    assert_eq!(request_ids, [request_id; 10]);
    let stored = service.store.approval(&Namespace::default_namespace(), request_id).await;
    assert_eq!(stored.unwrap().unwrap().approval.additional_reasons.len(), 4);
}

#[tokio::test]
async fn simultaneous_retries_consume_an_approval_once() {
    let service = Service::new().await;
    service.decide(service.pending().await, Decision::Approve).await.unwrap();

    let outcomes = require_together(&service, vec![with_key(call()); 20]).await;

    let consumed =
        outcomes.iter().filter(|it| matches!(it, GateOutcome::Approved { replayed: false, .. }));
    let replayed =
        outcomes.iter().filter(|it| matches!(it, GateOutcome::Approved { replayed: true, .. }));
    assert_eq!(consumed.count(), 1);
    assert_eq!(replayed.count(), 19);
}

#[tokio::test]
async fn simultaneous_retries_use_a_budget_once() {
    let service = Service::new().await;

    let outcomes = require_together(&service, vec![with_key(budgeted_call(90)); 20]).await;

    let used = outcomes.iter().filter(|it| matches!(it, GateOutcome::Allowed(Allowance::Used(_))));
    let replayed = outcomes.iter().filter(|it| **it == GateOutcome::Allowed(Allowance::Replayed));
    assert_eq!(used.count(), 1);
    assert_eq!(replayed.count(), 19);
}
