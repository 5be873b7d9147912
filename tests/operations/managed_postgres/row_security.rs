//! Somebody enables row-level security on our tables, which hides all their rows from the service.

use approval_store::{
    StoreError,
    batch::{LockMode, Subjects},
};
use test_support::{
    database::{Database, store},
    evidence::{self, new_key},
    harness::{assert_error, request},
    poll::eventually,
    pooler::{Pooler, TRANSACTION_POOLING},
    program::{refuses, run},
    server::{Process, ServerBuilder, program, write_deployment},
    service::{Service, stop_of_everything},
    tool::tool,
};
use tonic::Code;

/// `change` is `ENABLE` or `DISABLE`.
async fn set_row_security(database: &Database, table: &str, change: &str) {
    let statement = format!("ALTER TABLE approval_authority.{table} {change} ROW LEVEL SECURITY");
    database.execute(&statement).await;
}

/// A pooler that forgets the session's settings after each transaction.
async fn forgetful_pooler(database: &Database) -> Pooler {
    let settings = format!(
        "{TRANSACTION_POOLING}\nserver_reset_query = RESET ALL\nserver_reset_query_always = 1"
    );
    Pooler::new(&tool("pgbouncer-new"), database, &settings).await
}

#[tokio::test]
async fn every_table_is_checked_but_not_those_of_other_schemas() {
    let database = Database::new().await;
    let store = database.store();
    database.execute("CREATE TABLE stops (); ALTER TABLE stops ENABLE ROW LEVEL SECURITY").await;
    store.schema_status().await.unwrap();

    let list = "SELECT tablename::text FROM pg_tables WHERE schemaname = 'approval_authority'";
    let tables = database.connect().await.query(list, &[]).await.unwrap();
    assert!(tables.len() > 10);
    for table in tables.iter().map(|row| row.get::<_, &str>(0)) {
        set_row_security(&database, table, "ENABLE").await;
        let at_start = store.schema_status().await.unwrap_err();
        let in_poll = store.stop_changes(None).await.unwrap_err();
        for error in [at_start, in_poll] {
            assert!(error.to_string().contains(&format!("approval_authority.{table} ")), "{error}");
        }
        set_row_security(&database, table, "DISABLE").await;
    }
}

#[tokio::test]
async fn serve_and_audit_refuse_row_level_security() {
    let database = Database::new().await;
    set_row_security(&database, "stops", "ENABLE").await;
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &database.url, evidence::CONFIG);
    new_key(dir.path()).await;

    let mut audit = program();
    audit.current_dir(dir.path()).arg("audit");
    let audited = run(audit).await;
    assert!(audited.err.starts_with("cannot verify"), "{audited:?}");

    for message in [audited.err, refuses(dir.path()).await] {
        assert!(message.contains("DISABLE ROW LEVEL SECURITY"), "{message}");
    }
}

async fn assert_hidden_stop_allows_nothing(database: &Database, mut server: Process) {
    let backend = server.caller("backend").await;
    backend.require("w1", "unlisted").await;

    set_row_security(database, "stops", "ENABLE").await;
    database.owners_store().stop(stop_of_everything()).await.unwrap();
    server.logs("DISABLE ROW LEVEL SECURITY").await;
    for action in ["unlisted", "delete_workspace"] {
        let refused = backend.ask(request("w1", action)).await.unwrap_err();
        assert_eq!(refused.code(), Code::Unavailable, "{refused:?}");
    }

    set_row_security(database, "stops", "DISABLE").await;
    eventually("the server sees the stop", async || {
        let answer = backend.ask(request("w1", "unlisted")).await;
        answer.is_err_and(|refused| refused.code() != Code::Unavailable)
    })
    .await;
    let stopped = backend.ask(request("w1", "unlisted")).await;
    assert_error(stopped, Code::FailedPrecondition, "STOPPED");
}

#[tokio::test]
async fn hidden_stop_allows_nothing() {
    let database = Database::new().await;
    let server = ServerBuilder::new(&database.url).spawn().await;
    assert_hidden_stop_allows_nothing(&database, server).await;
}

#[tokio::test]
#[ignore = "needs PgBouncer"]
async fn hidden_stop_allows_nothing_behind_a_pooler() {
    let database = Database::new().await;
    let pooler = forgetful_pooler(&database).await;
    let server = ServerBuilder::new(&pooler.url(&database))
        .settings(&[("DATABASE__NOTIFY_URL", &database.url)])
        .spawn()
        .await;
    assert_hidden_stop_allows_nothing(&database, server).await;
}

#[tokio::test]
#[ignore = "needs PgBouncer"]
async fn batch_behind_a_pooler_fails_before_any_poll() {
    let service = Service::new().await;
    service.pending().await;
    let pooler = forgetful_pooler(&service.database).await;
    set_row_security(&service.database, "stops", "ENABLE").await;

    let namespaces = [approval_api::names::Namespace::default_namespace()].into();
    let subjects = Subjects { namespaces, ..Subjects::default() };
    let read = store(&pooler.url(&service.database)).lock_and_read(&subjects, LockMode::Wait).await;
    assert!(matches!(read, Err(StoreError::Denied(_))));
}
