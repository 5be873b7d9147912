//! A pooled connection parses and plans each statement once.

use test_support::{
    database::{self, Database},
    evidence,
    harness::request,
    poll::eventually,
    relay::Relay,
    samples::series::execute,
    server::{Process, write_deployment},
};
use uuid::Uuid;

use super::housekeeping;

const UNCACHED_STATEMENTS: &[&str] = &[
    // These two share their message with transaction control.
    "check_standby",
    "confirm",
    // A cached plan would not survive the table's growth.
    "delete_old_request_groups",
    // The connection for LISTEN is not pooled.
    "ping",
];

fn assert_only_exceptions(mut reparsed: Vec<String>) {
    reparsed.retain(|label| !UNCACHED_STATEMENTS.contains(&label.as_str()));
    assert!(reparsed.is_empty(), "parsed again: {reparsed:?}");
}

/// Whether one connection has run a statement more than once.
fn is_repeated(relay: &Relay, label: &str) -> bool {
    relay.statements().iter().any(|session| session.iter().filter(|run| *run == label).count() > 1)
}

#[tokio::test]
async fn housekeeping_statements_are_parsed_once() {
    let database = Database::new().await;
    let relay = Relay::to_database(&database.url).await;
    let store = database::store(&relay.url);
    housekeeping::run(&database, &store, "first").await;
    housekeeping::run(&database, &store, "second").await;
    for label in housekeeping::LABELS {
        assert!(is_repeated(&relay, label), "no connection has repeated {label}");
    }
    let reparsed = relay.take_reparsed();
    assert!(!reparsed.is_empty(), "the relay has missed the uncached statement");
    assert_only_exceptions(reparsed);
}

#[tokio::test]
#[ignore = "slow"]
async fn server_with_proofs_parses_no_statement_again() {
    let database = Database::new().await;
    let relay = Relay::to_database(&database.url).await;
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &relay.url, evidence::CONFIG);
    evidence::new_key(dir.path()).await;
    let server = Process::of(dir).await;
    // The checks at startup are not cached.
    relay.take_reparsed();

    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    eventually("connections have repeated the background statements", async || {
        let workspace = Uuid::new_v4().to_string();
        execute(&backend, &alice, request(&workspace, "delete_workspace")).await;
        ["clock", "store_roots", "publish_checkpoints"]
            .into_iter()
            .all(|label| is_repeated(&relay, label))
    })
    .await;
    assert_only_exceptions(relay.take_reparsed());
}
