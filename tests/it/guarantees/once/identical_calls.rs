//! Identical calls that arrive together share a commit, and each still counts on its own.

use approval_api::names::{IdempotencyKey, Namespace, Text};
use approval_core::approval::{
    Decision,
    budget::{Amount, Budget, Charge},
    gate::{Allowance, GateOutcome, Require},
};
use futures_util::future::join_all;
use jiff::SignedDuration;

use crate::service::{Service, call};

/// The test's runtime has one thread, so all calls are queued before the executor takes any.
async fn together(service: &Service, calls: impl Iterator<Item = Require>) -> Vec<GateOutcome> {
    let answers = join_all(calls.map(|call| service.require(call))).await;
    answers.into_iter().map(|answer| answer.expect("an answer")).collect()
}

fn within_budget(max_calls: u32) -> Require {
    let window = SignedDuration::from_hours(1);
    let budget = Budget { name: "deletions".to_owned(), max_sum: None, max_calls, window };
    let mut call = call();
    call.terms.charges = vec![Charge { budget, amount: Amount::from(0) }];
    call
}

#[tokio::test]
async fn identical_calls_share_a_commit_and_stay_within_their_budget() {
    let service = Service::new().await;
    let reason = |n| Text::parse(format!("attempt {n}")).expect("text");
    let calls = (0..100).map(|n| Require { reason: reason(n), ..within_budget(90) });
    let mut used = 0;
    let mut held = Vec::new();
    for answer in together(&service, calls).await {
        match answer {
            GateOutcome::Allowed(Allowance::Used(_)) => used += 1,
            GateOutcome::Pending { approval, .. } => held.push(approval.id()),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((used, &held), (90, &vec![held[0]; 10]));
    let count = async |query| service.database.count(query).await;
    assert!(count("SELECT count(DISTINCT batch_id) FROM approval_authority.events").await <= 2);
    assert_eq!(
        count("SELECT max(total_calls)::bigint FROM approval_authority.budget_uses WHERE namespace <> '*'").await,
        90
    );
    let stored = service.store.approval(&Namespace::default_namespace(), held[0]).await;
    let reasons = stored.expect("read").expect("the request").approval.additional_reasons;
    assert_eq!(reasons.len(), 4, "added in the batch that created the request");
}

#[tokio::test]
async fn simultaneous_retries_of_one_attempt_count_once() {
    let key = IdempotencyKey::parse("attempt").ok();
    let service = Service::new().await;
    service.decide(service.pending().await, Decision::Approve).await.expect("approved");
    let answers = together(&service, (0..20).map(|_| Require { key: key.clone(), ..call() })).await;
    let count = |replay| {
        let is_counted = |answer: &&GateOutcome| matches!(answer, GateOutcome::Approved { replayed, .. } if *replayed == replay);
        answers.iter().filter(is_counted).count()
    };
    assert_eq!((count(false), count(true)), (1, 19));

    let key = IdempotencyKey::parse("another attempt").ok();
    let calls = (0..20).map(|_| Require { key: key.clone(), ..within_budget(90) });
    let answers = together(&service, calls).await;
    let replayed = GateOutcome::Allowed(Allowance::Replayed);
    assert_eq!(answers.iter().filter(|answer| **answer == replayed).count(), 19);
}
