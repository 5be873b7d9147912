//! Commands of many namespaces in one batch. The tests' runtimes have one thread, so concurrent
//! commands are all queued before the executor takes the first.

use std::pin::pin;

use approval_api::names::{Namespace, OnBehalfOf};
use approval_core::{
    approval::{
        Decision, State,
        gate::{GateOutcome, Require},
    },
    error::Error,
};
use futures_util::future::{join_all, try_join_all};
use test_support::{
    held_lock::HeldLock,
    service::{Service, call, principal, verdict},
};
use uuid::Uuid;

use crate::support::{COUNT_APPROVALS, COUNT_BATCHES};

fn namespace(org: usize) -> Namespace {
    Namespace::parse(format!("org-{org}")).unwrap()
}

fn call_in(org: usize) -> Require {
    Require { namespace: namespace(org), ..call() }
}

fn for_person(person: &str, mut call: Require) -> Require {
    call.operation.on_behalf_of = Some(OnBehalfOf::parse(person).unwrap());
    call
}

/// Gives Alice's verdict in a namespace, and returns the approval's new state.
async fn decide(
    service: &Service,
    org: usize,
    id: Uuid,
    decision: Decision,
) -> Result<State, Error> {
    let verdict = verdict(principal("alice"), decision);
    Ok(service.command_in(&namespace(org), id, verdict).await?.state())
}

#[tokio::test]
async fn batch_numbers_each_log_independently() {
    const ORGS: usize = 40;
    let service = Service::new().await;

    // All namespaces request together, approve together, and consume together.
    let ids = join_all((0..ORGS).map(|org| service.hold(call_in(org)))).await;
    let verdicts = (0..ORGS).map(|org| decide(&service, org, ids[org], Decision::Approve));
    try_join_all(verdicts).await.unwrap();
    let outcomes = try_join_all((0..ORGS).map(|org| service.require(call_in(org)))).await.unwrap();

    for outcome in outcomes {
        assert!(matches!(outcome, GateOutcome::Approved { .. }), "{outcome:?}");
    }
    assert!(service.database.count(COUNT_BATCHES).await <= 6, "they should share their batches");
    let count_correct_logs = "SELECT count(*) FROM (
        SELECT namespace FROM approval_authority.events GROUP BY namespace
        HAVING string_agg(revision || type, ' ' ORDER BY revision) = '1REQUESTED 2APPROVED 3CONSUMED'
    ) AS logs";
    assert_eq!(service.database.count(count_correct_logs).await, ORGS as i64);
}

#[tokio::test]
async fn command_cannot_reach_an_approval_that_the_batch_has_read_for_another_namespace() {
    let service = Service::new().await;
    let id_in_org_1 = service.hold(call_in(1)).await;
    let id_in_org_2 = service.hold(call_in(2)).await;

    let (from_org_1, from_org_2) = tokio::join!(
        decide(&service, 1, id_in_org_1, Decision::Deny),
        decide(&service, 2, id_in_org_1, Decision::Approve),
    );

    assert_eq!(from_org_1, Ok(State::Denied));
    assert_eq!(from_org_2, Err(Error::ApprovalNotFound));
    assert_eq!(decide(&service, 2, id_in_org_2, Decision::Approve).await, Ok(State::Approved));
}

#[tokio::test]
async fn denial_revokes_nothing_in_another_namespace() {
    let service = Service::new().await;
    let id_in_org_1 = service.hold(call_in(1)).await;
    let id_in_org_2 = service.hold(call_in(2)).await;
    decide(&service, 2, id_in_org_2, Decision::Approve).await.unwrap();

    // The repeated verdict brings the second namespace's approval into the denial's batch.
    let (denial, repeated_verdict) = tokio::join!(
        decide(&service, 1, id_in_org_1, Decision::Deny),
        decide(&service, 2, id_in_org_2, Decision::Approve),
    );

    assert_eq!(denial, Ok(State::Denied));
    assert_eq!(repeated_verdict, Ok(State::Approved));
    let outcome = service.require(call_in(2)).await.unwrap();
    assert!(matches!(outcome, GateOutcome::Approved { .. }), "{outcome:?}");
}

#[tokio::test]
async fn locked_log_delays_no_other_namespace() {
    let service = Service::new().await;
    service.hold(call_in(1)).await;
    service.hold(call_in(2)).await;

    let lock = HeldLock::on_log(&service.database, "org-1").await;
    let mut blocked = pin!(service.hold(for_person("sam", call_in(1))));

    // Twenty requests in the other namespace finish first.
    for number in 0..20 {
        tokio::select! {
            biased;
            _ = &mut blocked => panic!("the call ended although its log is locked"),
            _ = service.hold(for_person(&format!("agent-{number}"), call_in(2))) => {}
        }
    }

    lock.release().await;
    blocked.await;
}

/// Calls that meet a lock leave their batch. The remaining calls must not get each other's answers.
#[tokio::test]
async fn calls_get_their_own_answers_beside_a_locked_log_and_a_locked_approval() {
    const ORGS: usize = 6;
    let service = Service::new().await;
    let mut approved_ids = Vec::new();
    for org in 0..ORGS {
        let id = service.hold(call_in(org)).await;
        decide(&service, org, id, Decision::Approve).await.unwrap();
        approved_ids.push(id);
    }
    let log_lock = HeldLock::on_log(&service.database, "org-1").await;
    let approval_lock =
        HeldLock::on_approval(&service.database, &approved_ids[3].to_string()).await;

    // The four namespaces without a lock consume their approvals in one batch.
    let release_after_first_batch = async {
        let count_consumed = format!("{COUNT_APPROVALS} WHERE state = 'CONSUMED'");
        service.database.until_count(&count_consumed, 4..).await;
        let count_batches = format!("{COUNT_BATCHES} WHERE type = 'CONSUMED'");
        assert_eq!(service.database.count(&count_batches).await, 1);
        log_lock.release().await;
        approval_lock.release().await;
    };
    let calls = (0..ORGS).map(|org| assert_own_answers(&service, org, approved_ids[org]));
    tokio::join!(join_all(calls), release_after_first_batch);
}

/// Makes a namespace's approved call, followed by one for Sam that nobody has approved.
async fn assert_own_answers(service: &Service, org: usize, approved_id: Uuid) {
    let sams_call = for_person("sam", call_in(org));

    let (approved, for_sam) =
        tokio::join!(biased; service.require(call_in(org)), service.require(sams_call.clone()));

    let Ok(GateOutcome::Approved { approval, replayed: false }) = approved else {
        panic!("{approved:?}")
    };
    assert_eq!(approval.id(), approved_id);

    let Ok(GateOutcome::Pending { approval, .. }) = for_sam else { panic!("{for_sam:?}") };
    assert_eq!(approval.request.namespace, sams_call.namespace);
    assert!(approval.request.operation.is_same_as(&sams_call.operation));
}
