//! A write that followed COMMIT would succeed without the log's lock, and report no error. So these
//! tests check the order of the statements on the wire.

use std::collections::BTreeSet;

use approval_api::names::{Namespace, Text};
use approval_core::approval::{Decision, people::Actor, transition::Command};
use approval_engine::executor::Executor;
use test_support::{
    database::store,
    documents::recipe,
    edit::Edit,
    relay::Relay,
    service::{Service, call_under, principal},
};

/// The labels of the statements with which a batch writes.
const WRITES: [&str; 10] = [
    "append_and_insert",
    "append_and_update",
    "append_events",
    "update_approvals",
    "insert_approvals",
    "reschedule",
    "end_budget_blocks",
    "start_budget_blocks",
    "write_series",
    "insert_lifted_denials",
];

/// Causes every kind of write. `before_batch` runs before each batch.
async fn write_everything(service: &mut Service, before_batch: impl Fn(&mut Service)) {
    let budget = recipe("Budgets").set("actions.refund.cases.0.budget.max_calls", 1);
    let refund = call_under(&budget, "refund", r#"{"amount":1,"currency":"EUR"}"#);
    let deploy = call_under(&recipe("Series"), "deploy", r#"{"service":"api","version":1}"#);

    // The deployment starts a series, and the first refund uses up the budget.
    for call in [deploy, refund.clone()] {
        before_batch(service);
        service.require(call).await.unwrap();
    }

    // The second refund exceeds the budget, so its denial starts a budget block.
    before_batch(service);
    let id = service.hold(refund.clone()).await;
    before_batch(service);
    service.executor.apply_deadlines(&Namespace::default_namespace(), id).await.unwrap();
    before_batch(service);
    service.decide(id, Decision::Deny).await.unwrap();

    // Bob lifts the denial.
    before_batch(service);
    let approver = Actor::new(principal("bob"), None);
    let lift = Command::LiftDenial { approver, reason: Text::empty(), passkeys: Vec::new() };
    service.command(id, lift).await.unwrap();

    // An approved run ends the block.
    before_batch(service);
    let id = service.hold(refund.clone()).await;
    before_batch(service);
    service.decide(id, Decision::Approve).await.unwrap();
    before_batch(service);
    service.require(refund).await.unwrap();

    // One batch closes an expired request and records a new one. A batch with two events writes
    // each table in a separate statement.
    before_batch(service);
    service.pending().await;
    service.database.set_clock_offset("400 days").await;
    before_batch(service);
    service.pending().await;
}

/// Asserts that every kind of write ran, and only while its transaction held the lock.
fn assert_writes_are_locked(relay: &Relay) {
    let mut seen = BTreeSet::new();
    for session in relay.statements() {
        let mut has_lock = false;
        for statement in &session {
            if let Some(write) = WRITES.into_iter().find(|write| write == statement) {
                assert!(has_lock, "{write} ran without the lock: {session:?}");
                seen.insert(write);
            } else if statement.ends_with("lock_logs") {
                has_lock = true;
            } else if statement == "COMMIT" || statement == "ROLLBACK" {
                has_lock = false;
            }
        }
    }

    assert_eq!(seen, WRITES.into());
}

#[tokio::test]
async fn every_write_runs_between_the_lock_and_commit() {
    let mut service = Service::new().await;
    let relay = Relay::to_database(&service.database.url).await;
    service.executor = Executor::new(store(&relay.url));

    write_everything(&mut service, |_| {}).await;

    assert_writes_are_locked(&relay);
}

/// A new connection must prepare its statements first, which could change their order.
#[tokio::test]
async fn every_write_runs_between_the_lock_and_commit_on_a_new_connection() {
    let mut service = Service::new().await;
    let relay = Relay::to_database(&service.database.url).await;

    write_everything(&mut service, |service| service.executor = Executor::new(store(&relay.url)))
        .await;

    assert_writes_are_locked(&relay);
}
