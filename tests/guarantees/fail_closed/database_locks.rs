//! Another session holds a lock or a connection. Only the calls that need it wait or fail.

use std::{future::pending, pin::pin, time::Duration};

use approval_api::names::{Namespace, WorkspaceId};
use approval_client::proto::Decision;
use approval_core::{
    approval::{self, Operation, gate::Require},
    error::Error,
};
use approval_store::approvals::{
    facts::FactsQuery,
    listing::{Filter, Selection},
};
use futures_util::future::join_all;
use test_support::{
    database::{self, Database},
    fixture::Fixture,
    held_lock::HeldLock,
    poll::eventually,
    relay::Relay,
    requests::{delete_workspace, write_secret},
    service::{Service, call, stop_of_everything},
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use super::database_outages::CALL_DEADLINE;
use crate::support::FrozenClock;

/// Regression: a row that another session had locked failed every command in the batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn locked_approval_fails_only_its_own_commands() {
    let Fixture { database, backend, alice, bob, .. } = Fixture::new().await;
    let locked_id = backend.require_pending(delete_workspace("w1")).await.id;
    let lock = HeldLock::on_approval(&database, &locked_id).await;

    // While Alice's verdict waits, Bob's verdict and four unrelated calls form the next batch.
    let next_batch = async {
        database.until_a_lock_is_waited_for().await;
        let unrelated_calls =
            ["w2", "w3", "w4", "w5"].map(|id| backend.require_pending(write_secret(id)));
        tokio::join!(bob.decide(&locked_id, Decision::Approve), join_all(unrelated_calls)).0
    };
    let (by_alice, by_bob) = tokio::join!(alice.decide(&locked_id, Decision::Approve), next_batch);

    assert_eq!(by_alice.unwrap_err().code(), Code::Unavailable);
    assert_eq!(by_bob.unwrap_err().code(), Code::Unavailable);

    lock.release().await;
    alice.approve(&locked_id).await;
}

/// PostgreSQL keeps waiting for a lock after its client has disconnected, so each retry would
/// occupy another connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn statement_that_timed_out_is_cancelled_in_the_database() {
    let service = Service::new().await;
    service.pending().await;
    let _lock = HeldLock::on_table(&service.database, "approvals").await;

    let (result, ()) =
        tokio::join!(service.require(call()), service.database.until_a_lock_is_waited_for());

    assert!(matches!(result, Err(Error::StoreUnavailable)), "{result:?}");
    let cancelled = eventually("nothing waits for the lock", async || {
        service.database.waiting_for_locks().await == 0
    });
    timeout(CALL_DEADLINE, cancelled).await.expect("the statement should have been cancelled");
}

/// Regression: the connection returned to the pool, and its next user waited behind that read.
#[tokio::test]
async fn cancelled_read_of_a_page_leaves_no_statement_to_the_next_call() {
    let service = Service::new().await;
    let id = service.pending().await;
    let namespace = Namespace::default_namespace();
    let relay = Relay::to_database(&service.database.url).await;
    let store = database::store(&relay.url);
    let approval = store.approval(&namespace, id).await.unwrap().unwrap();
    let _lock = HeldLock::on_table(&service.database, "denials").await;

    let query = FactsQuery { pending: vec![&approval.request], ..FactsQuery::default() };
    tokio::select! {
        _ = store.facts(&namespace, &query) => panic!("the read did not wait for the lock"),
        () = service.database.until_waiting_for_locks(1) => {}
    }
    store.log(&namespace).await.unwrap();

    assert_eq!(relay.connections(), 2, "the later read should have used a new connection");
}

/// Regression: a batch whose log was locked was split, and its commands took all connections to
/// wait for the lock, which starved other namespaces.
///
/// The test runs on one thread, so all calls are queued before the first batch starts.
#[tokio::test]
#[ignore = "slow"]
async fn locked_log_occupies_one_connection() {
    let service = Service::new().await;
    service.pending().await;
    let _lock = HeldLock::on_log(&service.database, "default").await;

    // The test counts the waiting statements over and over, until all calls have ended.
    let calls = (0..40).map(|number| service.require(call_in_workspace(&format!("x{number}"))));
    let mut calls = pin!(join_all(calls));
    let mut max_waiting = 0;
    let results = loop {
        tokio::select! {
            results = &mut calls => break results,
            waiting = service.database.waiting_for_locks() => max_waiting = max_waiting.max(waiting),
        }
    };

    assert_eq!(max_waiting, 1);
    for result in results {
        assert!(matches!(result, Err(Error::StoreUnavailable)), "{result:?}");
    }
}

fn call_in_workspace(workspace: &str) -> Require {
    let call = call();
    let workspace = WorkspaceId::parse(workspace).unwrap();
    let Operation { action, context, requested_by, .. } = call.operation;
    Require { operation: Operation::new(workspace, action, context, requested_by, None), ..call }
}

/// Regression: the statements of a list shared one timeout, so slow statements closed every
/// connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_statement_of_a_list_has_its_own_timeout() {
    /// One such delay is shorter than the timeout, but two are longer.
    const DELAY: Duration = Duration::from_millis(3500);
    let service = Service::new().await;
    service.pending().await;
    let locks = [
        HeldLock::on_table(&service.database, "logs").await,
        HeldLock::on_table(&service.database, "approvals").await,
    ];
    let namespace = Namespace::default_namespace();
    let filter = Filter { workspaces: Selection::All, ..Filter::default() };

    let release_slowly = async {
        for lock in locks {
            service.database.until_a_lock_is_waited_for().await;
            sleep(DELAY).await;
            lock.release().await;
        }
    };
    let list = service.store.approvals(&namespace, &filter, None, 10);
    let (page, ()) = tokio::join!(list, release_slowly);

    assert_eq!(page.unwrap().approvals.len(), 1);
}

/// Runs a call in which two labelled statements each wait for a lock. One such wait is shorter than
/// every timeout, but the two together are longer.
async fn with_two_slow_statements<T>(
    database: &Database,
    locks: [(&str, HeldLock); 2],
    call: impl Future<Output = T>,
) -> T {
    const DELAY: Duration = Duration::from_secs(5);
    let clock = FrozenClock::new();
    let start = Instant::now();

    let release_slowly = async {
        for (label, lock) in locks {
            clock.advance_while_blocked(database, label, DELAY).await;
            lock.release().await;
        }
        pending().await
    };
    let result = tokio::select! {
        result = call => result,
        never = release_slowly => never,
    };

    assert_eq!(start.elapsed(), 2 * DELAY, "both statements should have waited");
    result
}

#[tokio::test]
async fn timeout_of_a_read_excludes_the_wait_for_the_logs_lock() {
    let database = Database::new().await;
    let store = database.store();
    store.stop(stop_of_everything()).await.unwrap();
    let locks = [
        ("lock_logs", HeldLock::on_log(&database, "default").await),
        ("heads_and_time", HeldLock::on_table(&database, "logs").await),
    ];

    let stopped =
        with_two_slow_statements(&database, locks, store.stop(stop_of_everything())).await;

    stopped.unwrap();
}

#[tokio::test]
async fn timeout_of_a_rollback_excludes_the_reads_before_it() {
    // Both reads use `events`, so a table lock cannot delay them separately. This view makes the
    // first read wait for advisory lock 1, and the second for lock 2.
    const EVENTS_BEHIND_LOCKS: &str = "
        ALTER TABLE approval_authority.events RENAME TO stored_events;
        CREATE VIEW approval_authority.events AS SELECT * FROM approval_authority.stored_events
        WHERE pg_advisory_xact_lock_shared(
            CASE WHEN current_query() LIKE '%event_at()%' THEN 2 ELSE 1 END
        ) IS NOT NULL;
        GRANT SELECT ON approval_authority.events TO approval_authority_service";
    let database = Database::new().await;
    let store = database.store();
    store.stop(stop_of_everything()).await.unwrap();
    database.execute(EVENTS_BEHIND_LOCKS).await;
    let locks = [
        ("logs", HeldLock::advisory(&database, 1).await),
        ("event_at", HeldLock::advisory(&database, 2).await),
    ];

    let namespace = Namespace::default_namespace();
    let validate = store.validate_position(&namespace, 1, |_, _| Ok(()));
    let log = with_two_slow_statements(&database, locks, validate).await;

    assert_eq!(log.unwrap().head, 1);
}

/// Regression: lists and reconnecting subscribers delayed decisions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decision_and_its_reads_succeed_while_log_readers_hold_all_their_connections() {
    let service = Service::new().await;
    let request_id = service.pending().await;
    let namespace = Namespace::default_namespace();
    let workspace = WorkspaceId::parse("w1").unwrap();

    let mut readers = Vec::new();
    while let Ok(reader) = timeout(Duration::from_millis(500), service.store.log_reader()).await {
        readers.push(reader.unwrap());
    }
    assert!(!readers.is_empty());

    let approval = timeout(CALL_DEADLINE, service.store.approval(&namespace, request_id)).await;
    assert!(approval.unwrap().unwrap().is_some());
    let path = timeout(CALL_DEADLINE, service.store.path(&namespace, &workspace)).await;
    assert_eq!(path.unwrap().unwrap()[..], [workspace]);
    service.decide(request_id, approval::Decision::Approve).await.unwrap();
}
