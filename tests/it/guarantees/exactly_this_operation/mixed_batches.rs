//! Commands of many namespaces in one batch.

use approval_api::names::{Namespace, OnBehalfOf, Text};
use approval_core::{
    approval::{
        Approval, Decision, State,
        gate::{GateOutcome, Require},
        people::Actor,
        transition::Command,
    },
    error::Error,
};
use approval_engine::auth::commit_permissions::CommitPermissions;
use futures_util::future::join_all;
use uuid::Uuid;

use crate::service::{Service, call, principal};

const NAMESPACES: usize = 40;

fn namespace(number: usize) -> Namespace {
    Namespace::parse(format!("org-{number}")).expect("a name")
}

fn call_in(number: usize) -> Require {
    Require { namespace: namespace(number), ..call() }
}

async fn pending(service: &Service, number: usize) -> Uuid {
    match service.require(call_in(number)).await.expect("an answer") {
        GateOutcome::Pending { approval, .. } => approval.id(),
        other => panic!("{other:?}"),
    }
}

/// A verdict of alice's in a namespace.
async fn decide(
    service: &Service,
    number: usize,
    id: Uuid,
    decision: Decision,
) -> Result<Approval, Error> {
    let approver = Actor { principal: principal("alice"), alias: None };
    let reason = Text::empty();
    let request_hash = None;
    let verdict = Command::Decide {
        approver,
        decision,
        reason,
        request_hash,
        last_run: None,
        groups: Vec::new(),
        allow_retry: false,
        signature: None,
        passkeys: Vec::new(),
    };
    let permissions = CommitPermissions::unchecked();
    Ok(service
        .executor
        .command(&namespace(number), id, verdict, permissions)
        .await?
        .or_fail()?
        .approval)
}

/// On one thread, all of them wait before the first batch begins.
#[tokio::test]
async fn batch_numbers_each_log_independently() {
    let service = Service::new().await;
    let ids = join_all((0..NAMESPACES).map(|number| pending(&service, number))).await;
    let approvals = ids.iter().enumerate();
    let decided =
        join_all(approvals.map(|(number, id)| decide(&service, number, *id, Decision::Approve)));
    assert!(decided.await.iter().all(Result::is_ok));
    let consumed = join_all((0..NAMESPACES).map(|number| service.require(call_in(number)))).await;
    assert!(consumed.iter().all(|one| matches!(one, Ok(GateOutcome::Approved { .. }))));
    let batches = "SELECT count(DISTINCT e.batch_id) FROM approval_authority.events AS e";
    assert!(service.database.count(batches).await <= 6, "they share their batches");
    let whole = "SELECT count(*) FROM (
        SELECT e.namespace FROM approval_authority.events AS e GROUP BY e.namespace
        HAVING string_agg(e.revision || e.type, ' ' ORDER BY e.revision) = '1REQUESTED 2APPROVED 3CONSUMED') AS n";
    assert_eq!(service.database.count(whole).await, NAMESPACES as i64);
}

/// The id of another namespace's approval was sent while that one was being decided.
#[tokio::test]
async fn command_reaches_no_approval_of_another_namespace() {
    let service = Service::new().await;
    let theirs = pending(&service, 1).await;
    let ours = pending(&service, 2).await;
    let (decided, stolen) = tokio::join!(
        decide(&service, 1, theirs, Decision::Deny),
        decide(&service, 2, theirs, Decision::Approve),
    );
    assert_eq!(decided.expect("theirs").state(), State::Denied);
    assert_eq!(stolen.expect_err("not ours"), Error::ApprovalNotFound);
    decide(&service, 2, ours, Decision::Approve).await.expect("untouched");
}

/// A denial revokes approvals of the same operation, but only in its own namespace.
#[tokio::test]
async fn denial_revokes_nothing_in_another_namespace() {
    let service = Service::new().await;
    let one = pending(&service, 1).await;
    let two = pending(&service, 2).await;
    decide(&service, 2, two, Decision::Approve).await.expect("approved");
    let (denied, repeated) = tokio::join!(
        decide(&service, 1, one, Decision::Deny),
        decide(&service, 2, two, Decision::Approve),
    );
    assert_eq!(denied.expect("denied").state(), State::Denied);
    assert_eq!(repeated.expect("as before").state(), State::Approved);
    let answer = service.require(call_in(2)).await.expect("an answer");
    assert!(matches!(answer, GateOutcome::Approved { .. }), "{answer:?}");
}

/// A lock on a log delays only that namespace.
#[tokio::test]
async fn locked_log_delays_no_other_namespace() {
    let service = Service::new().await;
    for number in 0..2 {
        pending(&service, number).await;
    }
    let mut other = service.database.connect().await;
    let held = other.transaction().await.expect("begun");
    let lock = "SELECT l.namespace FROM approval_authority.log_locks AS l WHERE l.namespace = 'org-0' FOR UPDATE";
    held.execute(lock, &[]).await.expect("locked");
    let elsewhere = |number: usize, context: &str| {
        let mut call = call_in(number);
        call.operation.on_behalf_of =
            Some(approval_api::names::OnBehalfOf::parse(context).expect("a name"));
        call
    };
    let mut stuck = Box::pin(service.require(elsewhere(0, "stuck")));
    for number in 0..20 {
        let free = service.require(elsewhere(1, &number.to_string()));
        tokio::select! {
            biased;
            answer = &mut stuck => panic!("its log is locked: {answer:?}"),
            answer = free => assert!(matches!(answer, Ok(GateOutcome::Pending { .. })), "{answer:?}"),
        }
    }
    held.rollback().await.expect("released");
    assert!(matches!(stuck.await, Ok(GateOutcome::Pending { .. })));
}

/// Each namespace has an approved call, followed by one for Sam that nobody has approved. On one
/// thread, all of them are queued before the executor takes the first.
#[tokio::test]
async fn calls_get_their_own_answers_beside_a_locked_log_and_a_locked_approval() {
    const LOCKED_LOG: usize = 1;
    const LOCKED_APPROVAL: usize = 3;
    let service = Service::new().await;
    let mut approved = Vec::new();
    for number in 0..6 {
        let id = pending(&service, number).await;
        approved.push(decide(&service, number, id, Decision::Approve).await.unwrap().id());
    }
    let holder = service.database.connect().await;
    let lock = format!(
        "BEGIN; SELECT FROM approval_authority.log_locks WHERE namespace = '{}' FOR UPDATE;
        SELECT FROM approval_authority.approvals WHERE id = '{}' FOR UPDATE",
        namespace(LOCKED_LOG),
        approved[LOCKED_APPROVAL]
    );
    holder.batch_execute(&lock).await.unwrap();

    let ask_both = async |number: usize| {
        let mut for_sam = call_in(number);
        for_sam.operation.on_behalf_of = Some(OnBehalfOf::parse("sam").unwrap());
        let (own, other) = tokio::join!(biased; service.require(call_in(number)), service.require(for_sam.clone()));
        let Ok(GateOutcome::Approved { approval, replayed: false }) = own else {
            panic!("{own:?}")
        };
        assert_eq!(approval.id(), approved[number]);
        let Ok(GateOutcome::Pending { approval, .. }) = other else { panic!("{other:?}") };
        assert_eq!(approval.request.namespace, for_sam.namespace);
        assert!(approval.request.operation.is_same_as(&for_sam.operation));
    };
    let unlock = async {
        let used = "SELECT count(*) FROM approval_authority.approvals WHERE state = 'CONSUMED'";
        service.database.until_count(used, 4..).await;
        let batches = "SELECT count(DISTINCT batch_id) FROM approval_authority.events WHERE type = 'CONSUMED'";
        assert_eq!(service.database.count(batches).await, 1);
        holder.batch_execute("ROLLBACK").await.unwrap();
    };
    tokio::join!(join_all((0..6).map(ask_both)), unlock);
}
