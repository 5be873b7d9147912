//! Old data is deleted, and subscribers learn about every gap. The tests keep data for 90 days.

use approval_api::names::Namespace;
use approval_client::proto::{WatchApprovalsRequest, WatchStart};
use approval_core::{
    approval::{Decision, gate::GateOutcome},
    error::Error,
};
use approval_store::log::{Position, events::LoggedEvent};
use jiff::SignedDuration;
use test_support::{
    database::Database,
    documents::recipe,
    fixture::Fixture,
    harness::{Caller, assert_error},
    metrics::until_page,
    requests::delete_workspace,
    samples::budgets::refund,
    server::{RETENTION, ServerBuilder, policy_text},
    service::{Service, call},
    watch::{after, from, next},
};
use tonic::Code;

use crate::support::{COUNT_APPROVALS, COUNT_EVENTS};

const FLOOR_REVISION: &str = "SELECT floor_revision FROM approval_authority.logs";
const HEAD_REVISION: &str = "SELECT max(revision) FROM approval_authority.events";

const BEGINNING: Position = Position { revision: 0, tag: 0 };

/// Prunes all expired events, and returns their number.
async fn prune(service: &Service) -> u64 {
    let mut total = 0;
    loop {
        match service.store.prune_log(&Namespace::default_namespace(), RETENTION).await.unwrap() {
            0 => return total,
            count => total += count,
        }
    }
}

/// Requests, approves and consumes an approval, which writes three events.
async fn run_operation(service: &Service) {
    let id = service.pending().await;
    service.decide(id, Decision::Approve).await.unwrap();
    let outcome = service.require(call()).await.unwrap();
    assert!(matches!(outcome, GateOutcome::Approved { .. }), "{outcome:?}");
}

/// The positions of the events that follow a position.
async fn positions_after(service: &Service, position: Position) -> Result<Vec<Position>, Error> {
    let events = service.store.events_after(&Namespace::default_namespace(), position, 100).await?;
    Ok(events.iter().map(LoggedEvent::position).collect())
}

#[tokio::test]
async fn log_is_pruned_up_to_the_oldest_open_approval() {
    let service = Service::new().await;
    let database = &service.database;
    run_operation(&service).await;
    database.set_clock_offset("89 days 23 hours").await;
    assert_eq!(prune(&service).await, 0, "nothing is old enough");

    database.set_clock_offset("91 days").await;
    service.pending().await;
    database.set_clock_offset("200 days").await;

    // The request is old enough too, but nothing has recorded its expiry.
    assert_eq!(prune(&service).await, 3);
    assert_eq!(database.count(FLOOR_REVISION).await, 3);
    assert_eq!(database.count(COUNT_EVENTS).await, 1);
    assert_eq!(database.count(COUNT_APPROVALS).await, 1);
}

#[tokio::test]
async fn approval_is_kept_until_its_last_event_is_pruned() {
    let service = Service::new().await;
    let database = &service.database;
    let id = service.pending().await;

    // A late verdict records the expiry, so the approval has an old event and a recent one.
    database.set_clock_offset("100 days").await;
    service.decide(id, Decision::Approve).await.unwrap_err();
    assert_eq!(prune(&service).await, 1);
    assert_eq!(database.count(COUNT_APPROVALS).await, 1);

    database.set_clock_offset("200 days").await;
    assert_eq!(prune(&service).await, 1);
    assert_eq!(database.count(COUNT_APPROVALS).await, 0);
}

#[tokio::test]
async fn revisions_continue_after_pruning() {
    let service = Service::new().await;
    let database = &service.database;
    run_operation(&service).await;
    database.set_clock_offset("91 days").await;
    let id = service.pending().await;

    assert_eq!(prune(&service).await, 3);
    service.decide(id, Decision::Deny).await.unwrap();
    assert_eq!(database.count(HEAD_REVISION).await, 5);

    // They even continue when no event is left.
    database.set_clock_offset("200 days").await;
    assert_eq!(prune(&service).await, 2);
    service.pending().await;
    assert_eq!(database.count(HEAD_REVISION).await, 6);
}

#[tokio::test]
async fn denial_is_kept_during_its_cooldown() {
    let service = Service::new().await;
    let mut call = call();
    call.terms.deny_cooldown = SignedDuration::from_hours(24 * 200);
    let id = service.hold(call.clone()).await;
    service.decide(id, Decision::Deny).await.unwrap();

    service.database.set_clock_offset("199 days").await;
    assert_eq!(prune(&service).await, 0);
    let outcome = service.require(call).await.unwrap();
    assert!(matches!(outcome, GateOutcome::Denied { .. }), "{outcome:?}");

    service.database.set_clock_offset("201 days").await;
    assert_eq!(prune(&service).await, 2);
    assert_eq!(service.database.count(COUNT_APPROVALS).await, 0);
    let count_denials = "SELECT count(*) FROM approval_authority.denials WHERE namespace <> '*'";
    assert_eq!(service.database.count(count_denials).await, 0);
}

#[tokio::test]
async fn pruning_blocks_no_calls_and_never_runs_concurrently() {
    let service = Service::new().await;
    run_operation(&service).await;
    service.database.set_clock_offset("91 days").await;

    // This transaction stands for another server that is in the middle of pruning.
    let other_server = service.database.connect().await;
    let begin_pruning = "BEGIN;
        SELECT floor_revision FROM approval_authority.logs FOR NO KEY UPDATE;
        DELETE FROM approval_authority.events WHERE revision <= 3;
        DELETE FROM approval_authority.approvals;
        UPDATE approval_authority.logs SET floor_revision = 3";
    other_server.batch_execute(begin_pruning).await.unwrap();

    assert_eq!(prune(&service).await, 0);
    run_operation(&service).await;

    other_server.batch_execute("COMMIT").await.unwrap();
    assert_eq!(service.database.count(HEAD_REVISION).await, 6);
}

#[tokio::test]
async fn reader_either_continues_without_a_gap_or_gets_an_error() {
    let service = Service::new().await;
    for _ in 0..4 {
        run_operation(&service).await;
    }
    let mut old_positions = positions_after(&service, BEGINNING).await.unwrap();
    let last_old_position = old_positions.pop().unwrap();
    service.database.set_clock_offset("91 days").await;
    run_operation(&service).await;

    // Only a reader that has seen all twelve pruned events can continue.
    assert_eq!(prune(&service).await, 12);
    for position in old_positions.into_iter().chain([BEGINNING]) {
        assert_eq!(positions_after(&service, position).await, Err(Error::CursorExpired));
    }
    let remaining = positions_after(&service, last_old_position).await.unwrap();
    assert_eq!(remaining.iter().map(|it| it.revision).collect::<Vec<_>>(), [13, 14, 15]);

    // The same holds when no event is left.
    service.database.set_clock_offset("200 days").await;
    assert_eq!(prune(&service).await, 3);
    assert_eq!(positions_after(&service, BEGINNING).await, Err(Error::CursorExpired));
    assert_eq!(positions_after(&service, remaining[2]).await, Ok(vec![]));
}

async fn first_cursor(caller: &Caller, request: WatchApprovalsRequest) -> String {
    next(&mut caller.watch(request).await.unwrap()).await.cursor
}

#[tokio::test]
#[ignore = "slow"]
async fn server_prunes_old_events_and_their_cursors_expire() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let cursor_before = first_cursor(&alice, from(WatchStart::Oldest)).await;
    let id = backend.obtain_approval(&alice, delete_workspace("w1")).await;
    backend.require_approved(delete_workspace("w1")).await;
    let cursor_after = first_cursor(&alice, from(WatchStart::Unspecified)).await;

    // A new server runs retention at once, instead of within a minute.
    database.set_clock_offset("91 days").await;
    let _new_server = ServerBuilder::new(&database.url).start().await;
    database.until_none(COUNT_APPROVALS).await;

    assert_error(alice.get(&id).await, Code::NotFound, "APPROVAL_NOT_FOUND");
    assert_error(alice.watch(after(&cursor_before)).await, Code::OutOfRange, "CURSOR_EXPIRED");

    // The log now begins where it ended, so a subscriber that had seen everything can resume.
    assert_eq!(first_cursor(&alice, from(WatchStart::Oldest)).await, cursor_after);
    assert_eq!(first_cursor(&alice, after(&cursor_after)).await, cursor_after);
}

#[tokio::test]
async fn nothing_is_deleted_without_retention_except_old_request_counts() {
    let policy = policy_text() + &recipe("Budgets");
    let Fixture { database, server, backend, alice, .. } = Fixture::with_policy(&policy).await;
    backend.obtain_approval(&alice, delete_workspace("w1")).await;
    backend.require_approved(delete_workspace("w1")).await;
    backend.require_not_gated(refund("w1", 5.0)).await;
    server.drain().await;
    let count_request = "INSERT INTO approval_authority.request_groups
        VALUES ('default', 'shop', sha256(''), 'ALLOWED', NULL, '', '', '', '', '[[], []]', 1, now(), now())";
    database.execute(count_request).await;

    database.set_clock_offset("10 years").await;
    let mut server = ServerBuilder::new(&database.url).spawn().await;
    let last_run =
        "approval_authority_background_job_last_run_timestamp_seconds{task=\"retention\"}";
    until_page(server.admin().await, |page| page[last_run] > 0.0).await;

    for (table, rows) in
        [("approvals", 1), ("events", 4), ("budget_uses", 1), ("request_groups", 0)]
    {
        let count =
            format!("SELECT count(*) FROM approval_authority.{table} WHERE namespace <> '*'");
        assert_eq!(database.count(&count).await, rows, "{table}");
    }
}

/// The namespace `large` gets 50,001 expired events, and `small` gets one.
const CREATE_LARGE_AND_SMALL_LOG: &str = "INSERT INTO approval_authority.logs (namespace, epoch)
        SELECT unnest('{large,small}'::text[]), gen_random_uuid();

    INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context, request_hash,
        requested_by, on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest,
        create_time, state, version, expire_time)
    SELECT l.namespace, gen_random_uuid(), 'w1', 'delete_workspace', '{}', sha256(''), 'tokens:backend', '', '', 1, 1, 1,
        '', t.time, 'EXPIRED', CASE l.namespace WHEN 'large' THEN 50001 ELSE 1 END, t.time
    FROM approval_authority.logs AS l CROSS JOIN (SELECT clock_timestamp() - interval '121 days') AS t (time);

    INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state,
        verdicts, expire_time, event_time, batch_id)
    SELECT a.namespace, n, 'REVIEWED', 'w1', a.id, n, 'PENDING', '[]', a.create_time, a.create_time, gen_random_uuid()
    FROM approval_authority.approvals AS a
    CROSS JOIN LATERAL generate_series(1, CASE a.namespace WHEN 'large' THEN 50001 ELSE 1 END) AS n";

/// Regression: one log with a large backlog delayed retention for all others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_log_does_not_keep_others_from_being_pruned() {
    let database = Database::new().await;
    database.execute(CREATE_LARGE_AND_SMALL_LOG).await;

    let builder = ServerBuilder::new(&database.url).config("[retention]\nevents = '90d'\n");
    let mut server = builder.spawn().await;

    for (namespace, event_count) in [("large", "50000"), ("small", "1"), ("large", "1")] {
        let line = server.logs("deleted old events").await.pop().unwrap();
        let (_, fields) = line.split_once("namespace").unwrap();
        assert!(fields.contains(namespace), "{line}");
        assert!(fields.contains(event_count), "{line}");
    }
}

#[tokio::test]
async fn log_is_pruned_once_it_is_an_hour_overdue() {
    let service = Service::new().await;
    let retention = SignedDuration::from_hours(24);
    run_operation(&service).await;

    service.database.set_clock_offset("24 hours 30 minutes").await;
    assert_eq!(service.store.logs_to_prune(retention).await.unwrap().len(), 0);

    service.database.set_clock_offset("25 hours 1 minute").await;
    assert_eq!(service.store.logs_to_prune(retention).await.unwrap().len(), 1);
}
