//! A server that knows of a lost commit fails closed, and so do the others.

use approval_api::names::{IdempotencyKey, Namespace};
use approval_core::{approval::gate::Require, error::Error};
use approval_engine::auth::commit_permissions::CommitPermissions;
use test_support::{
    database::connect,
    fixture::Fixture,
    metrics::numbers,
    poll::{Wait, eventually},
    relay::CommitAction,
    server::{ServerBuilder, program, write_deployment},
    service::{Service, call},
    watch::{next, revision},
};
use tokio_postgres::error::SqlState;

use super::*;

#[tokio::test]
async fn approvals_do_not_work_again_on_a_promoted_asynchronous_standby() {
    let pair = Pair::start_asynchronous().await;
    let name = name_of(&pair).await;
    let mut server = ServerBuilder::new(&name.url).spawn().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let workspaces = ["w1", "w2", "w3", "w4", "w5"];
    for workspace in workspaces {
        alice.approve(&backend.require_pending_id(workspace, "delete_workspace").await).await;
    }

    pair.until_replicated().await;
    let (_old, promoted) = pair.promote().await;
    let new = database_of(&promoted);
    let other = ServerBuilder::new(&new.url).start().await;
    let others_backend = other.caller("backend").await;
    for workspace in workspaces {
        backend.require_approved(request(workspace, "delete_workspace")).await;
        // The log grows back to its length.
        others_backend.require_pending_id(&format!("other-{workspace}"), "delete_workspace").await;
    }

    name.redirect(&new.url);
    name.cut();
    for workspace in workspaces {
        backend.ask(request(workspace, "delete_workspace")).await.expect_err("it was used");
    }
    until_refused(&backend).await;
    until_refused(&others_backend).await;
    let refused = others_backend.ask(request("w1", "delete_workspace")).await.unwrap_err();
    assert!(refused.message().contains("--new-history"), "{refused}");
    assert_eq!(numbers(server.admin().await).await["approval_authority_lost_histories_total"], 1.0);

    let dir = tempfile::tempdir().unwrap();
    let config = write_deployment(dir.path(), &new.url, "");
    let restarted = program().args(["serve", "--config"]).arg(config).output().await.unwrap();
    assert!(String::from_utf8_lossy(&restarted.stderr).contains("has lost commits"));
}

/// The server neither polls nor reconnects here, as if it were behind a pooler.
#[tokio::test]
async fn batch_checks_its_own_log_and_the_latest_commit_of_any_tenant() {
    let in_namespace = |name| Require { namespace: Namespace::parse(name).unwrap(), ..call() };
    for lost in ["default", "latest"] {
        let service = Service::new().await;
        let pending = service.pending().await;
        service.hold(in_namespace("latest")).await;

        let replace = "UPDATE approval_authority.events SET batch_id = gen_random_uuid() WHERE namespace = $1";
        service.database.connect().await.execute(replace, &[&lost]).await.unwrap();

        let decided = service.decide(pending, approval_core::approval::Decision::Approve).await;
        assert_eq!(decided.err(), Some(Error::StoreUnavailable), "{lost}");
        assert_eq!(service.require(in_namespace("third")).await, Err(Error::StoreUnavailable));
    }
}

#[tokio::test]
async fn idle_server_notices_a_lost_stop_even_if_it_cannot_set_the_marker() {
    let database = Database::new().await;
    let backup = database.copy().await;
    let privilege = "INSERT (id) ON approval_authority.new_history";
    let revoke = format!("REVOKE {privilege} FROM approval_authority_service");
    backup.execute(&revoke).await;
    let server = ServerBuilder::new(&database.url).start().await;
    let backend = server.caller("backend").await;
    server.caller("alice").await.stop("", "").await.unwrap();

    database.replace_by(backup).await;
    eventually("the server notices the loss", async || {
        ungated(&backend).await.expect_err("never allowed").message().contains("--new-history")
    })
    .await;
    assert_eq!(database.count(MARKERS).await, 0);

    let grant = format!("GRANT {privilege} TO approval_authority_service");
    database.execute(&grant).await;
    database.until_count(MARKERS, 1..).await;
}

#[tokio::test]
async fn server_notices_the_loss_of_an_event_that_it_has_only_streamed() {
    let database = Database::new().await;
    let writer = ServerBuilder::new(&database.url).start().await;
    let reader = ServerBuilder::new(&database.url).start().await;
    let mut stream = reader.caller("viewer").await.watch(Default::default()).await.unwrap();
    writer.caller("backend").await.require_pending_id("w1", "delete_workspace").await;
    writer.drain().await;
    while revision(&next(&mut stream).await) == 0 {}

    database.replace_by(Database::new().await).await;
    until_refused(&reader.caller("backend").await).await;
}

#[tokio::test]
async fn doubtful_commit_counts_only_if_it_succeeded() {
    let database = Database::new().await;
    database.store().create_logs(&[Namespace::default_namespace()].into()).await.unwrap();
    let backup = database.copy().await;
    let relay = Relay::to_database(&database.url).await;
    let store = test_support::database::store(&relay.url);
    let executor = approval_engine::executor::Executor::new(store.clone());

    // The batch is rolled back, that is found out, and its second attempt commits.
    relay.next(&[CommitAction::Lost, CommitAction::Passed, CommitAction::AnswerLost]);
    let held =
        executor.submit_call(call(), CommitPermissions::unchecked(), &Default::default()).await;
    held.unwrap().or_fail().unwrap();
    assert_eq!(relay.disrupted(), 2);
    store.stop_changes(None).await.expect("nothing is missing");

    database.replace_by(backup).await;
    let wait = Wait::until("the store notices the loss");
    while !store.needs_new_history() {
        store.stop_changes(None).await.expect_err("the second attempt is missing");
        wait.pause().await;
    }
}

#[tokio::test]
async fn server_that_only_answered_a_retry_notices_the_loss_of_the_use() {
    let Fixture { database, server: first, .. } = Fixture::new().await;
    let held = first.caller("backend").await.require_pending_id("w1", "delete_workspace").await;
    first.caller("alice").await.approve(&held).await;
    first.drain().await;
    let backup = database.copy().await;

    let attempt = Require { key: IdempotencyKey::parse("attempt-1").ok(), ..call() };
    let stores = [database.store(), database.store()];
    for store in &stores {
        store.stop_changes(None).await.unwrap();
        let executor = approval_engine::executor::Executor::new(store.clone());
        executor
            .submit_call(attempt.clone(), CommitPermissions::unchecked(), &Default::default())
            .await
            .unwrap()
            .or_fail()
            .unwrap();
    }
    let used = "SELECT count(*) FROM approval_authority.approvals WHERE state = 'CONSUMED'";
    assert_eq!(database.count(used).await, 1);

    database.replace_by(backup).await;
    let [_, retried] = stores;
    let wait = Wait::until("the store notices the loss");
    while !retried.needs_new_history() {
        retried.stop_changes(None).await.expect_err("the use is missing");
        wait.pause().await;
    }
}

#[tokio::test]
async fn service_can_neither_clear_the_marker_nor_choose_the_time_of_a_restore() {
    let database = Database::new().await;
    let service = connect(&database.url).await;

    for (statement, code) in [
        ("INSERT INTO approval_authority.new_history (id) VALUES (true)", None),
        (
            "INSERT INTO approval_authority.new_history (id) VALUES (false)",
            Some(SqlState::CHECK_VIOLATION),
        ),
        (
            "INSERT INTO approval_authority.new_history (begin_time) VALUES ('epoch')",
            Some(SqlState::INSUFFICIENT_PRIVILEGE),
        ),
        (
            "UPDATE approval_authority.new_history SET begin_time = 'epoch'",
            Some(SqlState::INSUFFICIENT_PRIVILEGE),
        ),
        ("DELETE FROM approval_authority.new_history", Some(SqlState::INSUFFICIENT_PRIVILEGE)),
    ] {
        let error = service.batch_execute(statement).await.err();
        assert_eq!(error.and_then(|error| error.code().cloned()), code, "{statement}");
    }

    database.set_clock_offset("2 days").await;
    database.owners_store().begin_new_history().await.unwrap();
    let recent = "SELECT count(*) FROM approval_authority.restores WHERE restore_time > now()";
    assert_eq!(database.count(recent).await, 1);
}
