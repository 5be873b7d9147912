//! Counts the statements of each kind of call. A measurement on a busy machine would not show one
//! statement too many.

use std::{path::PathBuf, time::Duration};

use approval_api::names::WorkspaceId;
use approval_client::proto::{ListApprovalsRequest, OperationResult};
use approval_core::approval::{Operation, gate::GateOutcome};
use approval_engine::{auth::commit_permissions::CommitPermissions, executor::Executor};
use futures_util::future::join_all;
use test_support::{
    database::{Database, label},
    harness::Caller,
    server::ServerBuilder,
    service::call,
};
use tokio_postgres::Client;

use super::BACKGROUND_STATEMENTS;

const CONCURRENT_CALLS: usize = 64;

const BEGIN: &str = "BEGIN";
const COMMIT: &str = "COMMIT";
const ROLLBACK: &str = "ROLLBACK";
const LOCK_APPROVALS: &str = "lock_approvals";
const LOCK_LOGS: &str = "lock_logs";
const TRY_LOCK_LOGS: &str = "try_lock_logs";
const HEADS_AND_TIME: &str = "heads_and_time";

const TIMEOUT_ERROR: &str = "canceling statement due to statement timeout";

/// The statements in a database, from PostgreSQL's log.
struct Statements {
    log: PathBuf,
    seen: usize,
    /// The test's own session. Its statements are logged, too.
    client: Client,
    fences: usize,
}

impl Statements {
    async fn of(database: &Database) -> Self {
        let client = database.connect().await;
        let enable_logging = "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET log_statement = ''all''', current_database()); END $$";
        client.batch_execute(enable_logging).await.expect("sessions tell from now on");
        let log = database.server_log().await;
        let mut statements = Self { log, seen: 0, client: database.connect().await, fences: 0 };
        statements.since().await;
        statements
    }

    /// The statements of calls since the last time.
    async fn since(&mut self) -> Vec<String> {
        // The log has all earlier statements before this one.
        self.fences += 1;
        let fence = format!("fence {}.", self.fences);
        self.client.batch_execute(&format!("SELECT '{fence}'")).await.unwrap();
        let new = loop {
            let log = std::fs::read(&self.log).unwrap();
            let new = String::from_utf8_lossy(&log[self.seen..]).into_owned();
            if let Some(end) = new.find(&fence) {
                self.seen += end;
                break new[..end].to_owned();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        };
        let statements = new.lines().filter_map(|line| {
            let (_, rest) = line.split_once("LOG:  ")?;
            let (how, text) = rest.split_once(": ")?;
            (how == "statement" || how.starts_with("execute ")).then(|| first_words(text))
        });
        let mut statements = statements
            .filter(|text| text != "SELECT" && !BACKGROUND_STATEMENTS.contains(&text.as_str()))
            .collect();

        for _timeout in new.matches(TIMEOUT_ERROR) {
            remove_lock_retry(&mut statements);
        }
        statements
    }
}

/// Rewrites a batch whose lock statement timed out, as if its first attempt had succeeded.
///
/// That statement has 100 ms, and then the batch begins again with `try_lock_logs`. On a busy
/// machine, PostgreSQL can need that long even though the lock is free.
fn remove_lock_retry(statements: &mut Vec<String>) {
    let retry = [ROLLBACK, BEGIN, TRY_LOCK_LOGS];
    let Some(rollback) = statements.windows(retry.len()).position(|window| window == retry) else {
        return;
    };
    let begin = statements[..rollback].iter().rposition(|text| text == BEGIN).unwrap();

    statements.splice(begin..rollback + retry.len(), [BEGIN, LOCK_LOGS].map(str::to_owned));
}

/// The label of a statement, or its first word if it has none.
fn first_words(text: &str) -> String {
    label(text).or_else(|| text.split([' ', ';']).next()).unwrap_or(text).to_owned()
}

/// Makes each kind of call, so that the server has connections with prepared statements.
async fn warm_up(backend: &Caller, alice: &Caller) {
    for number in 0..20 {
        let workspace = format!("warm-{number}");
        let held = backend.require_pending_id(&workspace, "delete_workspace").await;
        alice.approve(&held).await;
        backend.require(&workspace, "delete_workspace").await;
    }
}

/// This is one test, because all databases of the cluster share one log.
#[tokio::test]
#[ignore = "slow"]
async fn statements_per_call_do_not_regress() {
    let database = Database::new().await;
    let mut statements = Statements::of(&database).await;
    let server = ServerBuilder::new(&database.url).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    warm_up(&backend, &alice).await;
    statements.since().await;

    let held = backend.require_pending_id("w1", "delete_workspace").await;
    let inputs = ["look_up_and_lock", "request_counts", HEADS_AND_TIME];
    let new = ["append_and_insert", COMMIT];
    let created = [&[BEGIN, LOCK_LOGS][..], &inputs, &new].concat();
    assert_eq!(statements.since().await, created, "nobody has asked before");

    backend.require("w1", "delete_workspace").await;
    assert_eq!(statements.since().await, ["look_up"], "to join is to read");

    alice.approve(&held).await;
    let locks = [BEGIN, LOCK_LOGS, LOCK_APPROVALS];
    let changed = ["append_and_update", COMMIT];
    let decided = [&locks[..], &[HEADS_AND_TIME], &changed].concat();
    assert_eq!(statements.since().await, decided, "who may decide everything needs no lookup");

    backend.require("w1", "delete_workspace").await;
    let consumed = [&[BEGIN, LOCK_LOGS][..], &inputs, &changed].concat();
    assert_eq!(statements.since().await, consumed, "this server has seen the approval");

    backend.report(&held, OperationResult::Succeeded, "").await.unwrap();
    assert_eq!(statements.since().await, decided, "this server knows the approval's requester");

    let held = backend.require_pending_id("w2", "delete_workspace").await;
    alice.approve(&held).await;
    let other_server = Executor::new(database.store());
    let mut call = call();
    call.operation = Operation::new(
        WorkspaceId::parse("w2").unwrap(),
        call.operation.action,
        call.operation.context,
        call.operation.requested_by,
        None,
    );
    statements.since().await;
    let used =
        other_server.submit_call(call, CommitPermissions::unchecked(), &Default::default()).await;
    assert!(matches!(used.unwrap().or_fail(), Ok(GateOutcome::Approved { .. })));
    assert_eq!(statements.since().await, consumed, "another server needs no second attempt");

    // Each transaction waits for the disk, so calls that arrive together must share them.
    let crowd = (0..CONCURRENT_CALLS).map(|number| {
        let backend = backend.clone();
        async move { backend.require(&format!("crowd-{number}"), "delete_workspace").await }
    });
    join_all(crowd).await;
    let commits = statements.since().await.iter().filter(|text| *text == COMMIT).count();
    // The first call has its own transaction. Calls that arrive meanwhile share the next one.
    assert!(
        (1..=CONCURRENT_CALLS / 4).contains(&commits),
        "{commits} transactions for {CONCURRENT_CALLS} calls"
    );

    let mut lists = Vec::new();
    for page_size in [2, 50] {
        alice.list(ListApprovalsRequest { page_size, ..Default::default() }).await.unwrap();
        lists.push(statements.since().await);
    }
    assert_eq!(lists[0], lists[1], "a list makes no query for each row");
}
