//! A server plans each statement once for each connection. These tests let it plan for nearly empty
//! tables, which then grow, and compare the blocks that its calls read with fresh statistics.

use approval_api::names::Namespace;
use approval_client::proto::{BudgetUses, ListApprovalsRequest, Outcome};
use approval_store::postgres::{Cluster, Keep};
use serde_json::Value;
use test_support::{
    database::{self, Database, cluster_dir, installation},
    documents::recipe,
    harness::{Caller, TestServer, request},
    requests::with_key,
    samples::{
        budgets::refund,
        series::{self, deploy, execute},
    },
    server::{RETENTION, ServerBuilder, policy_text},
};
use tokio_postgres::Client;

use super::{
    auto_explain::{blocks, explain},
    housekeeping,
};
use crate::performance::BACKGROUND_STATEMENTS;

/// Adds 10,000 earlier rows to each table that calls fill, as copies of real ones.
///
/// `added` is not a temporary table, because the first one creates a schema, and that makes every
/// session discard its plans.
const GROW: &str = "
    SET session_replication_role = replica;
    CREATE TABLE added AS
    SELECT n, head.revision + 2 * n AS revision, sha256(n::text::bytea) AS hash,
        now() - interval '2 days' + n * interval '1 second' AS time,
        (lpad(to_hex(extract(epoch FROM now() - interval '2 days')::bigint * 1000 + n), 12, '0')
            || '70008000000000000000')::uuid AS id
    FROM generate_series(1, 10000) AS n,
        (SELECT max(revision) AS revision FROM approval_authority.events) AS head;
    INSERT INTO approval_authority.approvals
    SELECT copy.* FROM added, approval_authority.approvals AS a,
        jsonb_populate_record(a, jsonb_build_object(
            'id', added.id, 'request_hash', hash, 'consumed_key', n, 'workspace_id', 'old-' || n % 50
        )) AS copy
    WHERE a.workspace_id = 'w1' AND a.state = 'CONSUMED';
    INSERT INTO approval_authority.events
    SELECT copy.* FROM added, approval_authority.events AS e,
        jsonb_populate_record(e, jsonb_build_object(
            'revision', added.revision - 1, 'approval_id', added.id
        )) AS copy
    WHERE e.workspace_id = 'w1' AND e.type = 'CONSUMED';
    INSERT INTO approval_authority.events
    SELECT copy.* FROM added, approval_authority.events AS e,
        jsonb_populate_record(e, jsonb_build_object(
            'revision', added.revision,
            'budget_use', e.budget_use || jsonb_build_object('id', added.id)
        )) AS copy
    WHERE e.workspace_id = 'w1' AND e.type = 'BUDGET_USED';
    INSERT INTO approval_authority.budget_uses
    SELECT copy.* FROM added, approval_authority.budget_uses AS u,
        jsonb_populate_record(u, jsonb_build_object(
            'revision', added.revision, 'id', added.id, 'key', n, 'request_hash', hash,
            'use_time', time
        )) AS copy
    WHERE u.workspace_id = 'w1';
    INSERT INTO approval_authority.first_requests
    SELECT 'default', hash, hash, time, hash, NULL, now() FROM added;
    INSERT INTO approval_authority.budget_blocks SELECT 'default', hash, time FROM added";

/// Adds 10,000 rows to each table that [`housekeeping::run`] changes. None is due for deletion.
const GROW_HOUSEKEEPING: &str = "
    CREATE TABLE added AS
    SELECT 'tenant-' || n AS name, gen_random_uuid() AS id, sha256(n::text::bytea) AS hash
    FROM generate_series(1, 10000) AS n;
    INSERT INTO approval_authority.logs (namespace, epoch) SELECT name, id FROM added;
    INSERT INTO approval_authority.log_locks (namespace) SELECT name FROM added;
    INSERT INTO approval_authority.trees (namespace, epoch, size, root)
    SELECT name, id, 0, hash FROM added;
    INSERT INTO approval_authority.request_groups
    SELECT name, 'shop', hash, 'ALLOWED', NULL, '', '', '', '', '[[], []]', 1, now(), now()
    FROM added;
    INSERT INTO approval_authority.sessions
        (key_hash, principal, groups, may_approve, create_time, use_time)
    SELECT hash, 'corp:' || name, '[]', true, now(), now() FROM added;
    INSERT INTO approval_authority.passkeys
        (id, principal, user_handle, invitation_hash, invite_time, expire_time)
    SELECT id, 'passkeys:' || name, id, hash, now(), now() FROM added;
    INSERT INTO approval_authority.used_challenges SELECT hash, now() FROM added";

/// Allows for a page split. A scan of 10,000 rows reads several times as many blocks.
const SPARE_BLOCKS: u64 = 20;

const WORK: [&str; 6] = [
    "a cycle",
    "a cycle in a series",
    "a request with a key",
    "GetApproval",
    "a use of a budget",
    "a page of budget uses",
];

/// How often each phase of a test repeats the [`WORK`]. It is odd, so one round is the median.
const ROUNDS: usize = 5;

/// The label of a statement, and its plan.
type Statement = (String, Value);

/// Starts a cluster for one test, without autovacuum. It stops when it is dropped.
///
/// In a shared cluster, many schema changes in another database make a session discard its plans
/// and caches. The catalog blocks that it then reads are counted as those of its next statement.
async fn isolated_database() -> (Cluster, Database) {
    let settings = ["autovacuum=off"];
    let cluster =
        Cluster::start(&installation(), &cluster_dir(), &settings, Keep::Nothing).await.unwrap();
    database::deploy(&cluster, "approvals").await;
    let database = Database::of(&cluster, "approvals");
    (cluster, database)
}

/// Calls a server, and marks the end of each kind of [`WORK`] in PostgreSQL's log.
struct Workload {
    marker: Client,
    rounds: usize,
}

impl Workload {
    async fn mark(&self) {
        self.marker.batch_execute("SELECT /* marker() */ 1").await.unwrap();
    }

    async fn run(&mut self, server: &TestServer) {
        for _round in 0..ROUNDS {
            self.run_round(server).await;
        }
    }

    async fn run_round(&mut self, server: &TestServer) {
        self.rounds += 1;
        let workspace = format!("w{}", self.rounds);
        let backend = server.caller("backend").await;
        let alice = server.caller("alice").await;
        self.mark().await;
        let used = cycle(&backend, &alice, &workspace).await;
        self.mark().await;
        execute(&backend, &alice, deploy("api", self.rounds)).await;
        self.mark().await;
        backend.ask(with_key(&workspace, request(&workspace, "secret_write"))).await.unwrap();
        self.mark().await;
        alice.get(&used).await.unwrap();
        self.mark().await;
        let allowed = backend.ask(refund(&workspace, 1.0)).await.unwrap();
        assert_eq!(allowed.outcome(), Outcome::NotRequired);
        self.mark().await;
        let budget_uses = BudgetUses::Only.into();
        let page = ListApprovalsRequest { budget_uses, page_size: 20, ..Default::default() };
        alice.list(page).await.unwrap();
        self.mark().await;
    }
}

async fn cycle(backend: &Caller, alice: &Caller, workspace: &str) -> String {
    execute(backend, alice, request(workspace, "delete_workspace")).await
}

fn total_blocks(statements: &[Statement]) -> u64 {
    statements.iter().map(|(_, plan)| blocks(plan)).sum()
}

/// Of several runs of the same work, returns the one that read the median number of blocks.
///
/// A bad plan shows in every run. A single run may also include a page split, a rare job such as
/// `prune_workspaces`, or the catalog reads of a new connection.
fn median<'a>(runs: impl Iterator<Item = &'a [Statement]>) -> &'a [Statement] {
    let mut runs: Vec<_> = runs.collect();
    runs.sort_by_key(|run| total_blocks(run));
    runs[runs.len() / 2]
}

/// `calls_before_analyze` is `None` for a database that nobody has analysed since its migration.
async fn check_growth(calls_before_analyze: Option<usize>) {
    let (_cluster, database) = isolated_database().await;
    // It connects before the logging starts, so its own statements are not logged.
    let owner = database.connect().await;
    let log = explain(&database).await;
    let mut workload = Workload { marker: database.connect().await, rounds: 0 };
    workload.marker.batch_execute("SET jit = off").await.unwrap();
    let policy = policy_text() + &recipe("Budgets") + &recipe(series::HEADING);
    let start = || ServerBuilder::new(&database.url).policy(&policy).start();

    let early_server = start().await;
    if let Some(calls) = calls_before_analyze {
        let backend = early_server.caller("backend").await;
        for number in 0..calls {
            backend.require_pending_id(&format!("first-{number}"), "delete_workspace").await;
        }
        owner.batch_execute("VACUUM ANALYZE").await.unwrap();
    }
    // Calls take turns among the connections of the pool, and each makes its own plans.
    workload.run(&early_server).await;
    owner.batch_execute(GROW).await.unwrap();
    workload.run(&early_server).await;
    early_server.drain().await;
    let late_server = start().await;
    workload.run(&late_server).await;
    owner.batch_execute("ANALYZE").await.unwrap();
    workload.run(&late_server).await;
    late_server.drain().await;

    let mut plans = log.plans(&database).await;
    plans.retain(|(label, _)| !BACKGROUND_STATEMENTS.contains(&label.as_str()));
    let spans: Vec<_> = plans.split(|(label, _)| label == "marker").skip(1).collect();
    let rounds: Vec<_> = spans.chunks(WORK.len() + 1).collect();
    let phases: Vec<_> = rounds.chunks(ROUNDS).collect();
    let [_before_growth, early, late, fresh] = phases[..] else {
        panic!("{} rounds", rounds.len())
    };

    let mut failures = Vec::new();
    for (index, work) in WORK.into_iter().enumerate() {
        let [early, late, fresh] =
            [early, late, fresh].map(|phase| median(phase.iter().map(|round| round[index])));
        let expected = total_blocks(fresh);
        assert!(expected > 0, "{work} has no statements");
        for (server, plans) in [("before", early), ("after", late)] {
            let read = total_blocks(plans);
            let line = format!("{work}, planned {server} the growth: {read} / {expected} blocks");
            println!("{line}");
            if read > 2 * expected {
                let worst = plans.iter().max_by_key(|(_, plan)| blocks(plan)).unwrap();
                failures.push(format!("{line}, most in {}: {}", worst.0, worst.1));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn plans_survive_growth_without_analyze() {
    check_growth(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn plans_survive_growth_after_analyze_of_no_call() {
    check_growth(Some(0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn plans_survive_growth_after_analyze_of_one_call() {
    check_growth(Some(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn plans_survive_growth_after_analyze_of_six_calls() {
    check_growth(Some(6)).await;
}

/// `check_growth` ignores the statements of timers, so this runs them directly.
async fn check_housekeeping_growth(database: &Database) {
    let owner = database.connect().await;
    let log = explain(database).await;
    let store = database.store();
    housekeeping::run(database, &store, "small").await;
    // The foreign keys would keep their own plans for empty tables, and slow down the inserts.
    owner.batch_execute("SET session_replication_role = replica").await.unwrap();
    owner.batch_execute(GROW_HOUSEKEEPING).await.unwrap();
    housekeeping::run(database, &store, "grown").await;
    owner.batch_execute("ANALYZE").await.unwrap();
    housekeeping::run(database, &store, "analysed").await;

    let plans = log.plans(database).await;
    for &label in housekeeping::LABELS {
        let runs: Vec<&Value> =
            plans.iter().filter(|(other, _)| other == label).map(|(_, plan)| plan).collect();
        assert!(runs.len() >= 3, "{label} ran {} times", runs.len());
        let per_round = runs.len() / 3;
        let early = runs[per_round];
        let expected = blocks(runs[2 * per_round]);
        assert!(
            blocks(early) <= 2 * expected + SPARE_BLOCKS,
            "{label} needs only {expected} blocks with a fresh plan: {early:#}"
        );
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn housekeeping_plans_survive_growth_without_analyze() {
    let (_cluster, database) = isolated_database().await;
    check_housekeeping_growth(&database).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn housekeeping_plans_survive_growth_after_analyze_of_one_log() {
    let (_cluster, database) = isolated_database().await;
    housekeeping::run(&database, &database.store(), "first").await;
    database.execute("VACUUM ANALYZE").await;
    check_housekeeping_growth(&database).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn first_requests_are_pruned_in_linear_time_without_statistics() {
    const ROWS: u64 = 1_000;
    let (_cluster, database) = isolated_database().await;
    let default = Namespace::default_namespace();
    database.store().create_logs(&[default.clone()].into()).await.unwrap();
    let fill = format!(
        "INSERT INTO approval_authority.first_requests
        SELECT 'default', hash, hash, 'epoch', hash, NULL, 'epoch'
        FROM generate_series(1, {ROWS}) AS n, sha256(n::text::bytea) AS hash;
        UPDATE pg_class SET reltuples = 0 WHERE relname LIKE 'first_requests%';
        DELETE FROM pg_statistic WHERE starelid = 'approval_authority.first_requests'::regclass"
    );
    database.execute(&fill).await;
    let log = explain(&database).await;
    database.store().prune_log(&default, RETENTION).await.unwrap();
    let plans = log.plans(&database).await;

    let (_, plan) = plans.iter().find(|(label, _)| label == "prune_log").unwrap();
    println!("{} blocks", blocks(plan));
    assert!(blocks(plan) < 20 * ROWS, "{} blocks", blocks(plan));
    let left = "SELECT count(*) FROM approval_authority.first_requests WHERE namespace <> '*'";
    assert_eq!(database.count(left).await, 0);
    let samples = "SELECT count(*) FROM approval_authority.first_requests WHERE namespace = '*'";
    assert!(database.count(samples).await > 0);
}
