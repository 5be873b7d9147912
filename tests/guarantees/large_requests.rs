//! A requester chooses the size of its contexts and reasons, but not how much of them a batch
//! reads.

use std::sync::Arc;

use approval_api::{
    digest::Context,
    names::{Namespace, OnBehalfOf, Text, WorkspaceId},
};
use approval_core::{
    approval::{
        Approval, Decision, Operation, PartialApproval, State,
        gate::{Consumes, GateOutcome, Require},
        series::{Membership, SeriesHash},
    },
    error::Error,
};
use approval_store::{
    StoreError,
    batch::{LockMode, Subjects},
};
use futures_util::future::join_all;
use test_support::{
    poll::until_some,
    server::ServerBuilder,
    service::{Service, call, jobs, principal},
};

/// A call with 65 KB of context and the longest reason.
fn large_call(number: usize, person: &str) -> Require {
    let mut call = call();
    let context = format!(r#"{{"data":"{}","number":{number}}}"#, "x".repeat(65_000));
    let Operation { workspace_id, action, requested_by, .. } = call.operation;
    let context = Context::from_canonical(&context);
    let person = Some(OnBehalfOf::parse(person).unwrap());
    call.terms.max_pending = 10_000;
    Require {
        operation: Operation::new(workspace_id, action, context, requested_by, person),
        reason: Text::parse("👍".repeat(Text::MAX_CHARS).as_str()).unwrap(),
        ..call
    }
}

fn large_call_of_another_requester(number: usize) -> Require {
    let call = large_call(number, "sam");
    let Operation { workspace_id, action, context, .. } = call.operation.clone();
    let requester = principal(&format!("backend-{number}"));
    Require { operation: Operation::new(workspace_id, action, context, requester, None), ..call }
}

async fn pending(service: &Service, call: Require) -> Approval {
    match service.require(call).await.unwrap() {
        GateOutcome::Pending { approval, .. } => approval,
        other => panic!("{other:?}"),
    }
}

fn subjects<'a>() -> Subjects<'a> {
    Subjects { namespaces: [Namespace::default_namespace()].into(), ..Subjects::default() }
}

#[tokio::test]
async fn denial_neither_reads_nor_changes_the_context_and_reasons_of_a_duplicate() {
    let service = Service::new().await;
    let denied = pending(&service, large_call(0, "sam")).await;
    pending(&service, large_call(0, "kim")).await;
    let again = Require { reason: Text::parse("again").unwrap(), ..large_call(0, "kim") };
    let duplicate = pending(&service, again).await;
    assert_eq!(duplicate.additional_reasons.len(), 1);

    let denial = Subjects { targets: vec![denied.key()], denied: vec![denied.key()], ..subjects() };
    let (tx, reads) = service.store.lock_and_read(&denial, LockMode::Wait).await.unwrap();
    tx.rollback().await.unwrap();
    assert_eq!(reads.snapshot.whole(&denied.key()).as_ref(), Ok(&denied));
    assert!(matches!(reads.snapshot.whole(&duplicate.key()), Err(Error::Internal(_))));
    let part = &reads.snapshot.approvals[&duplicate.key()];
    let expected = PartialApproval::from(duplicate.clone());
    assert_eq!(part.request, expected.request);
    assert_eq!(part.status, expected.status);

    service.decide(denied.id(), Decision::Deny).await.unwrap();
    let stored = service.store.approval(&duplicate.request.namespace, duplicate.id()).await;
    let stored = stored.unwrap().unwrap().approval;
    assert_eq!(stored.state(), State::Cancelled);
    assert_eq!(stored, Approval { status: stored.status.clone(), ..duplicate });
}

#[tokio::test]
async fn calls_that_name_one_approval_share_a_copy_of_it() {
    let service = Service::new().await;
    let large = pending(&service, large_call(0, "sam")).await;
    let naming = Require { consumes: Consumes::Only(large.id()), ..call() };

    // As copies, they would take 9 MB.
    let calls = jobs([&naming; 128]);
    let found = service.store.look_up(&calls).await.unwrap();
    let named = Vec::from_iter(found.inputs.into_values().map(|inputs| inputs.named.unwrap()));
    assert!(named.iter().all(|one| Arc::ptr_eq(&one.request, &named[0].request)));

    let batch = Subjects { calls, ..subjects() };
    let (tx, reads) = service.store.lock_and_read(&batch, LockMode::Wait).await.unwrap();
    tx.rollback().await.unwrap();
    let named = reads.inputs.into_values().filter_map(|inputs| inputs.named);
    assert_eq!(named.filter(|named| *named == large).count(), 128);
}

#[tokio::test]
async fn other_requester_passes_a_backlog_of_large_calls() {
    let service = Service::new().await;
    // This creates the log, so that no batch is repeated for that.
    service.pending().await;
    let mut calls: Vec<_> = (0..12).map(|number| large_call(number, "sam")).collect();
    calls.push(large_call_of_another_requester(12));
    join_all(calls.into_iter().map(|call| pending(&service, call))).await;

    let in_its_batch = "SELECT count(*) FROM approval_authority.events WHERE batch_id = (
        SELECT batch_id FROM approval_authority.events WHERE actor = 'tokens:backend-12')";
    assert_eq!(service.database.count(in_its_batch).await, 9 + 1);
}

/// On one thread, all calls are queued before the executor takes the first.
#[tokio::test]
#[ignore = "slow"]
async fn lookup_and_batch_that_are_too_large_run_in_halves() {
    let service = Service::new().await;
    // One requester's large calls would not share a lookup.
    let calls: Vec<_> = (0..128).map(large_call_of_another_requester).collect();
    let ask_all = || join_all(calls.iter().map(|call| pending(&service, call.clone())));
    let requests = ask_all().await;

    let together = service.store.look_up(&jobs(&calls)).await;
    assert!(matches!(together, Err(StoreError::TooLarge)));
    assert_eq!(ask_all().await, requests);

    let denials = requests.iter().map(|held| service.decide(held.id(), Decision::Deny));
    for denied in join_all(denials).await {
        assert_eq!(denied.unwrap().state(), State::Denied);
    }
    let batches =
        "SELECT count(DISTINCT batch_id) FROM approval_authority.events WHERE type = 'DENIED'";
    assert_eq!(service.database.count(batches).await, 2);
}

#[tokio::test]
#[ignore = "slow"]
async fn related_requests_count_towards_the_limit_unless_a_command_is_alone() {
    let service = Service::new().await;
    let small = service.pending().await;
    let first = pending(&service, large_call(0, "sam")).await;

    // Each duplicate has a verdict of 8 KB, which its event must repeat.
    let duplicates = format!(
        "INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context,
            request_hash, requested_by, on_behalf_of, reason, approvals_required, approved_ttl_ms,
            deny_cooldown_ms, policy_digest, create_time, state, version,
            expire_time, verdicts)
        SELECT namespace, gen_random_uuid(), workspace_id, action, '{{}}', request_hash,
            requested_by, 'person ' || n, '', 2, approved_ttl_ms, deny_cooldown_ms, policy_digest,
            create_time, state, version, expire_time, jsonb_build_array(jsonb_build_object(
                'approver', 'tokens:bob', 'decision', 'APPROVE', 'reason', reason,
                'time', create_time))
        FROM approval_authority.approvals, generate_series(1, 1100) AS n WHERE id = '{}'",
        first.id()
    );
    service.database.execute(&duplicates).await;

    let keys = vec![first.key(), (Namespace::default_namespace(), small)];
    let two = Subjects { targets: keys.clone(), denied: keys, ..subjects() };
    let read = service.store.lock_and_read(&two, LockMode::Wait).await;
    assert!(matches!(read, Err(StoreError::TooLarge)));

    // The other command reads no related requests, so a half would need as many.
    let one = Subjects { denied: vec![first.key()], ..two };
    let (_, reads) = service.store.lock_and_read(&one, LockMode::Wait).await.unwrap();
    assert_eq!(reads.snapshot.approvals.len(), 1102);
}

#[tokio::test]
#[ignore = "slow"]
async fn calls_of_one_large_series_share_one_read() {
    let service = Service::new().await;
    let in_series = |series: u8, number: usize| {
        let mut call = call();
        let Operation { action, requested_by, .. } = call.operation;
        let workspace = WorkspaceId::parse("w".repeat(512)).unwrap();
        let context = Context::from_canonical(&format!(r#"{{"number":{number}}}"#));
        call.operation = Operation::new(workspace, action, context, requested_by, None);
        let series = SeriesHash::new([series; 32]);
        call.terms.series = Some(Arc::new(Membership { series, title: String::new() }));
        call.terms.max_pending = 10_000;
        call
    };

    pending(&service, in_series(1, 0)).await;
    let fill = "INSERT INTO approval_authority.approvals
        SELECT copy.* FROM approval_authority.approvals AS a, generate_series(1, 9900) AS n,
            jsonb_populate_record(a, jsonb_build_object(
                'id', gen_random_uuid(), 'on_behalf_of', rpad(n::text, 256, 'p'))) AS copy";
    service.database.execute(fill).await;

    let mut calls: Vec<Require> = (1..=64).map(|number| in_series(1, number)).collect();
    calls.push(call());
    let one_series = Subjects { calls: jobs(&calls), ..subjects() };
    assert_eq!(count_read_approvals(&service, &one_series).await.unwrap(), 9901);

    calls.push(in_series(2, 65));
    let two_series = Subjects { calls: jobs(&calls), ..subjects() };
    let read = count_read_approvals(&service, &two_series).await;
    assert!(matches!(read, Err(StoreError::TooLarge)));
}

/// Retries as a caller would, because a read of thousands of rows can time out on a busy machine.
async fn count_read_approvals(
    service: &Service,
    subjects: &Subjects<'_>,
) -> Result<usize, StoreError> {
    until_some("the read ends in time", async || {
        match service.store.lock_and_read(subjects, LockMode::Wait).await {
            Err(StoreError::Busy(_)) => None,
            // No rollback: PostgreSQL ends the idle transaction if a debug build decodes slowly.
            read => Some(read.map(|(_, reads)| reads.snapshot.approvals.len())),
        }
    })
    .await
}

#[tokio::test]
#[ignore = "slow"]
async fn move_cancels_requests_that_are_too_large_together_in_halves() {
    let service = Service::new().await;
    let server = ServerBuilder::new(&service.database.url).start().await;
    let admin = server.caller("admin").await;
    admin.put_tree(&[("old", ""), ("new", ""), ("w1", "old")]).await;
    join_all((0..128).map(|number| pending(&service, large_call(number, "sam")))).await;

    admin.put_workspace("w1", "new").await.unwrap();

    let chunks_of_64 = "SELECT count(*) FROM (
        SELECT FROM approval_authority.events WHERE type = 'CANCELLED'
        GROUP BY batch_id HAVING count(*) = 64
    ) AS chunks";
    assert_eq!(service.database.count(chunks_of_64).await, 2);
}
