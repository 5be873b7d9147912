//! Reporting a loss causes an outage, so nothing else may look like one. Most of these tests poll
//! by themselves, and so know that the server has looked.

use approval_api::names::Namespace;
use approval_core::approval::Decision;
use approval_engine::{auth::commit_permissions::CommitPermissions, executor::Executor};
use approval_store::{Store, log::confirmed::ConfirmedEvent};
use test_support::{
    database::{connect, store},
    fixture::Fixture,
    poll::Wait,
    server::ServerBuilder,
    service::{Service, call},
    watch::after,
};

use super::*;
use crate::nothing_is_lost::failover::CANCEL;

async fn assert_no_alarm(store: &Store, database: &Database) {
    let wait = Wait::until("the store works again");
    while store.stop_changes(None).await.is_err() {
        assert!(!store.needs_new_history());
        wait.pause().await;
    }
    assert_eq!(database.count(MARKERS).await, 0);
}

/// Commits a request, and returns its event.
pub(super) async fn commit(store: &Store) -> ConfirmedEvent {
    let executor = Executor::new(store.clone());
    let held =
        executor.submit_call(call(), CommitPermissions::unchecked(), &Default::default()).await;
    held.unwrap().or_fail().unwrap();
    let namespace = Namespace::default_namespace();
    let log = store.log(&namespace).await.unwrap();
    ConfirmedEvent { namespace, epoch: log.epoch, position: log.end(), after_restore: None }
}

#[tokio::test]
async fn erasure_and_retention_are_no_loss() {
    let service = Service::new().await;
    let database = &service.database;
    // This store's event will be below the log's floor, and the denial will be the floor.
    let other = database.store();
    commit(&other).await;
    let id = service.pending().await;
    service.decide(id, Decision::Deny).await.unwrap();

    database.set_clock_offset("10 days").await;
    database.owners_store().erase(&Namespace::default_namespace(), id).await.unwrap().unwrap();
    assert_no_alarm(&service.store, database).await;

    let prune = "SELECT approval_authority.prune_log('default', 86400000, 1000)";
    database.execute(prune).await;
    assert_eq!(database.count("SELECT count(*) FROM approval_authority.events").await, 0);
    assert_no_alarm(&service.store, database).await;
    assert_no_alarm(&other, database).await;
}

/// The server was cut off while the operator restored a backup.
#[tokio::test]
async fn only_commits_since_the_latest_restore_count() {
    let database = Database::new().await;
    let backup = database.copy().await;
    let store = database.store();
    assert_no_alarm(&store, &database).await;
    commit(&store).await;

    backup.owners_store().begin_new_history().await.unwrap().end().await.unwrap();
    let restored = backup.copy().await;
    database.replace_by(backup).await;
    assert_no_alarm(&store, &database).await;

    commit(&store).await;
    database.replace_by(restored).await;
    let wait = Wait::until("the loss is marked");
    while database.count(MARKERS).await == 0 {
        store.stop_changes(None).await.expect_err("the new log is lost");
        wait.pause().await;
    }
}

#[tokio::test]
async fn old_session_on_a_deposed_primary_is_replaced() {
    let pair = Pair::start_asynchronous().await;
    let name = name_of(&pair).await;
    let store = store(&name.url);
    let (old, new) = pair.promote().await;
    assert_no_alarm(&store, &database_of(&old)).await;

    name.redirect(&database_of(&new).url);
    commit(&store.on_new_connection().unwrap()).await;

    store.stop_changes(None).await.expect_err("the old session lacks the commit");
    assert_no_alarm(&store, &database_of(&new)).await;
    assert_eq!(database_of(&old).count(MARKERS).await, 0);
}

#[tokio::test]
async fn new_connection_to_a_primary_without_its_synchronous_standby_proves_nothing() {
    let pair = Pair::start().await;
    let name = name_of(&pair).await;
    let store = store(&name.url);
    let (old, new) = pair.promote().await;
    name.redirect(&database_of(&new).url);
    assert_no_alarm(&store, &database_of(&new)).await;
    let event = commit(&store).await;

    name.redirect(&database_of(&old).url);
    let verifying = tokio::spawn({
        let store = store.clone();
        async move { store.verify_event(&event).await }
    });
    let admin = connect(&old.url("postgres")).await;
    let wait = Wait::until("the verification has ended");
    while !verifying.is_finished() {
        admin.batch_execute(CANCEL).await.unwrap();
        wait.pause().await;
    }
    verifying.await.unwrap().expect_err("not confirmed");

    name.redirect(&database_of(&new).url);
    assert_no_alarm(&store, &database_of(&new)).await;
}

#[tokio::test]
async fn synchronous_failover_is_no_loss() {
    let pair = Pair::start().await;
    let name = name_of(&pair).await;
    let store = store(&name.url);
    assert_no_alarm(&store, &database_of(&pair.primary)).await;
    commit(&store).await;

    pair.lose_primary();
    let (_old, new) = pair.promote().await;
    name.redirect(&database_of(&new).url);

    assert_no_alarm(&store, &database_of(&new)).await;
}

#[tokio::test]
async fn poll_with_an_older_snapshot_expects_no_newer_commit() {
    let database = Database::new().await;
    let store = database.store();
    let owner = database.connect().await;
    // Only the poll reads this table. It now waits there, after it has taken its snapshot.
    let pause = "ALTER TABLE approval_authority.stop_changes RENAME TO real_changes;
        CREATE VIEW approval_authority.stop_changes AS SELECT * FROM approval_authority.real_changes
            WHERE (SELECT pg_advisory_xact_lock_shared(1)::text) = '';
        GRANT SELECT ON approval_authority.stop_changes TO PUBLIC;
        SELECT pg_advisory_lock(1)";
    owner.batch_execute(pause).await.unwrap();

    let meanwhile = async {
        database.until_a_lock_is_waited_for().await;
        commit(&store).await;
        drop(owner);
    };
    let (polled, ()) = tokio::join!(store.stop_changes(None), meanwhile);

    polled.expect("nothing is missing");
}

#[tokio::test]
async fn cursor_from_a_longer_log_is_no_loss() {
    let Fixture { database, server: longer, backend, .. } = Fixture::new().await;
    backend.require_pending_id("w1", "delete_workspace").await;
    let shorter = database.copy().await;
    until_held(&backend, "w2").await;
    let cursor = longer.caller("viewer").await.list(Default::default()).await.unwrap().watch_cursor;

    let server = ServerBuilder::new(&shorter.url).start().await;
    let result = server.caller("viewer").await.watch(after(&cursor)).await;

    assert_error(result, Code::FailedPrecondition, "HISTORY_CHANGED");
    server.caller("backend").await.require_pending_id("w3", "delete_workspace").await;
    assert_eq!(shorter.count(MARKERS).await, 0);
}
