//! Checks that no statement reads more rows than it needs in a large database. Each runs in a
//! namespace that is missing from the statistics, beside a larger one, and PostgreSQL logs its plan
//! (auto_explain).

use std::collections::BTreeMap;

use approval_api::names::Namespace;
use approval_client::proto::WatchStart;
use approval_store::{
    batch::{LockMode, Subjects},
    postgres::{Cluster, Keep},
};
use jiff::SignedDuration;
use serde_json::Value;

mod auto_explain;
mod growth;
mod housekeeping;
mod proofs;
mod statement_cache;
mod tenants;
mod uses;

use auto_explain::{UNPLANNED_STATEMENTS, blocks, explain, rows_read};
use test_support::{
    database::{Database, installation, label},
    documents::{root, texts},
    poll::eventually,
    server::{RETENTION, ServerBuilder},
    service::{Service, call, jobs},
};
use uses::use_all;

/// The number of approvals and of workspaces, both in the tested namespace and in the one that the
/// statistics cover.
const APPROVALS: usize = 8_000;
const WORKSPACES: usize = 1_499;
const OTHER_NAMESPACE_ROWS: usize = 20_000;

/// Workspaces of a tree in which only some of the oldest approvals are.
const RARE_WORKSPACES: usize = 1_200;

/// The most rows that one statement may read from a table: a page of the feed, a lookup in each
/// namespace, a thousand approvals of each state for a list of a large tree, and the ancestors of
/// their workspaces.
const MAX_ROWS_READ: f64 = 4_000.0;

/// The same among millions, where a list walks down a tree of thousands of workspaces before it
/// gives up looking at each.
const MAX_ROWS_READ_OF_MILLIONS: f64 = 15_000.0;

/// The blocks that an index scan may read for each row of its limit: a few levels of the index, and
/// the table.
const MAX_BLOCKS_PER_ROW: f64 = 5.0;

/// Adds approvals in all states with two events each. Some workspaces lie below others. Two fifths
/// of the approvals are consumed and belong to one workspace. The oldest five hundred are past
/// their retention, and some pending ones have expired.
pub(super) fn fill(
    namespace: &str,
    approvals: usize,
    workspaces: usize,
    below_each: usize,
) -> String {
    format!(
        "CREATE TEMPORARY TABLE filled AS
        SELECT n, t.time, (lpad(to_hex((extract(epoch FROM t.time) * 1000)::bigint), 12, '0') || '7'
                || substr(md5(n::text), 1, 3) || '8' || substr(md5(n::text), 4, 15))::uuid AS id,
            CASE WHEN n <= 500 OR n % 100 < 60 THEN 'CONSUMED' WHEN n % 100 < 70 THEN 'DENIED' WHEN n % 100 < 74
                THEN 'EXPIRED' WHEN n % 100 < 94 THEN 'PENDING' ELSE 'APPROVED' END AS state,
            CASE WHEN n BETWEEN 501 AND 700 THEN 'r' || n ELSE 'w' || CASE WHEN n % 100 < 40 THEN 80 ELSE n % {workspaces} END END
                AS workspace_id
        FROM generate_series(1, {approvals}) AS n
        CROSS JOIN LATERAL (SELECT clock_timestamp() - CASE WHEN n <= 500 THEN interval '200 days'
            ELSE ({approvals} - n) * interval '10 seconds' END AS time) AS t;
        INSERT INTO approval_authority.logs (namespace, epoch) VALUES ('{namespace}', gen_random_uuid());
        INSERT INTO approval_authority.log_locks (namespace) VALUES ('{namespace}');
        INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
        SELECT '{namespace}', 'root', NULL, '' UNION ALL
        SELECT '{namespace}', 'w' || n, CASE n / {below_each} WHEN 0 THEN 'root' ELSE 'w' || n / {below_each} END, ''
        FROM generate_series(1, {workspaces} - 1) AS n;
        INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
        SELECT '{namespace}', 'rare', NULL, '' UNION ALL
        SELECT '{namespace}', 'r' || n, 'rare', '' FROM generate_series(1, {RARE_WORKSPACES}) AS n;
        INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context, request_hash,
            requested_by, on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms,
            policy_digest, create_time, state, version, verdicts, expire_time, decide_time, consume_time,
            consumed_by, consumed_key, cooldown_end, close_time)
        SELECT '{namespace}', f.id, f.workspace_id, 'delete_workspace', '{{}}', sha256(convert_to(f.n::text, 'UTF8')),
            'tokens:backend', '', '', 1, 4320000000, 1, '', f.time, f.state, 2,
            CASE WHEN f.state IN ('PENDING', 'EXPIRED') THEN '[]' ELSE jsonb_build_array(jsonb_build_object('approver', 'tokens:alice',
                'decision', CASE f.state WHEN 'DENIED' THEN 'DENY' ELSE 'APPROVE' END, 'reason', '', 'time', f.time)) END,
            f.time + CASE WHEN f.n % 400 = 93 THEN interval '1 second' ELSE interval '50 days' END,
            CASE WHEN f.state NOT IN ('PENDING', 'EXPIRED') THEN f.time END,
            CASE WHEN f.state = 'CONSUMED' THEN f.time END,
            CASE WHEN f.state = 'CONSUMED' THEN 'tokens:backend' END,
            CASE WHEN f.state = 'CONSUMED' THEN f.n::text END,
            CASE WHEN f.state = 'DENIED' THEN f.time END,
            CASE WHEN f.state = 'EXPIRED' THEN f.time END
        FROM filled AS f;
        INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state,
            verdicts, expire_time, event_time, batch_id)
        SELECT '{namespace}', 2 * f.n - 2 + v, CASE v WHEN 1 THEN 'REQUESTED' ELSE 'REVIEWED' END,
            f.workspace_id, f.id, v,
            'PENDING', '[]', f.time, f.time, gen_random_uuid()
        FROM filled AS f CROSS JOIN generate_series(1, 2) AS v;
        DROP TABLE filled;"
    )
}

/// As many namespaces with one row per table, so that the average namespace is almost empty.
const INSERT_SMALL_NAMESPACES: &str = "
    INSERT INTO approval_authority.logs (namespace, epoch)
    SELECT 'small-' || n, gen_random_uuid() FROM generate_series(1, 1000) AS n;
    INSERT INTO approval_authority.workspaces (namespace, id, display_name)
    SELECT 'small-' || n, 'w1', '' FROM generate_series(1, 1000) AS n;
    INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context, request_hash, requested_by,
        on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest,
        create_time, state, version, expire_time, close_time)
    SELECT 'small-' || n, gen_random_uuid(), 'w1', 'delete_workspace', '{}', sha256(''), 'tokens:backend', '', '', 1, 1, 1,
        '', clock_timestamp(), 'EXPIRED', 1, clock_timestamp(), clock_timestamp() FROM generate_series(1, 1000) AS n;
    INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state, verdicts,
        expire_time, event_time, batch_id)
    SELECT a.namespace, 1, 'EXPIRED', 'w1', a.id, 1, 'EXPIRED', '[]', a.create_time, a.create_time, gen_random_uuid()
    FROM approval_authority.approvals AS a WHERE a.namespace LIKE 'small-%'";

const NO_AUTOVACUUM: &str = "
    ALTER TABLE approval_authority.approvals SET (autovacuum_enabled = off);
    ALTER TABLE approval_authority.open_approvals SET (autovacuum_enabled = off);
    ALTER TABLE approval_authority.events SET (autovacuum_enabled = off);
    ALTER TABLE approval_authority.workspaces SET (autovacuum_enabled = off)";

/// Collects the nodes of a plan that read too much.
fn collect_excessive_reads(node: &Value, max_rows: f64, found: &mut Vec<String>) {
    let number = |key: &str| {
        node[key].as_f64().unwrap_or(0.0) * node["Actual Loops"].as_f64().unwrap_or(1.0)
    };
    let [kind, relation] =
        ["Node Type", "Relation Name"].map(|key| node[key].as_str().unwrap_or(""));
    let passed_over = number("Rows Removed by Filter") + number("Rows Removed by Join Filter");
    let large = ["approvals", "open_approvals", "events", "workspaces"].contains(&relation);
    if large && kind == "Seq Scan" {
        found.push(format!("reads all of {relation}"));
    }
    // Each lookup of an open approval has an index that finds it at once.
    if passed_over + number("Actual Rows") > max_rows
        || relation == "open_approvals" && passed_over > 100.0
    {
        found.push(format!(
            "{kind} {relation}: {} rows, {passed_over} passed over",
            number("Actual Rows")
        ));
    }
    // A condition that skips a column of the index is checked inside it. The entries that fail it
    // are not counted as rows, so only the blocks show them.
    if let Some(index) = node["Index Name"].as_str()
        && blocks(node) as f64 > max_rows * MAX_BLOCKS_PER_ROW
    {
        found.push(format!("{kind} {index}: {} blocks", blocks(node)));
    }
    for below in node["Plans"].as_array().into_iter().flatten() {
        collect_excessive_reads(below, max_rows, found);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_statement_reads_too_much_of_a_namespace_without_statistics() {
    let database = Database::new().await;
    let client = database.connect().await;
    client.batch_execute(NO_AUTOVACUUM).await.expect("no ANALYZE but this test's");
    client
        .batch_execute(&fill(
            "beside",
            OTHER_NAMESPACE_ROWS,
            OTHER_NAMESPACE_ROWS,
            OTHER_NAMESPACE_ROWS,
        ))
        .await
        .unwrap();
    client.batch_execute(INSERT_SMALL_NAMESPACES).await.unwrap();

    // Most of the time hardly anything is open.
    let close = "DELETE FROM approval_authority.open_approvals WHERE namespace <> '*' AND ctid <>
        (SELECT max(o.ctid) FROM approval_authority.open_approvals AS o)";
    client.batch_execute(close).await.unwrap();
    client.batch_execute("VACUUM ANALYZE").await.unwrap();
    client.batch_execute(&fill("default", APPROVALS, WORKSPACES, 8)).await.unwrap();

    examine(&database, RETENTION, WatchStart::Pending, MAX_ROWS_READ).await;
}

/// A dump has no statistics. `migrate --new-history` makes them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_statement_reads_too_much_after_a_restore() {
    let filled = Database::new().await;
    let client = filled.connect().await;
    client.batch_execute(NO_AUTOVACUUM).await.expect("no ANALYZE but that of the command");
    client.batch_execute(INSERT_SMALL_NAMESPACES).await.unwrap();
    client.batch_execute(&fill("default", APPROVALS, WORKSPACES, 8)).await.unwrap();
    let restored = filled.restore_dump().await;
    let started = restored.owners_store().begin_new_history().await.unwrap();
    started.end().await.unwrap();
    // The command also cancels the open approvals, but this test needs them.
    let keep_open =
        "UPDATE approval_authority.history SET (system_identifier, events_oid, timeline) =
        (SELECT system_identifier, events_oid, timeline FROM approval_authority.current_history())";
    restored.execute(keep_open).await;

    examine(&restored, RETENTION, WatchStart::Pending, MAX_ROWS_READ).await;
}

/// Somebody may vacuum a new database before it is used. The planner then takes its tables for
/// empty until the next ANALYZE.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_statement_reads_too_much_after_an_early_vacuum() {
    let database = Database::new().await;
    let client = database.connect().await;
    client.batch_execute(NO_AUTOVACUUM).await.expect("no ANALYZE but this test's");
    client.batch_execute("VACUUM ANALYZE").await.unwrap();
    client.batch_execute(INSERT_SMALL_NAMESPACES).await.unwrap();
    client.batch_execute(&fill("default", APPROVALS, WORKSPACES, 8)).await.unwrap();
    examine(&database, RETENTION, WatchStart::Pending, MAX_ROWS_READ).await;
}

/// The same with ten million closed approvals, fifty million events and a million open approvals:
/// `BENCH_DATABASE=dir make bench ARGS="-- full 10000000"`, and then with the same directory
/// `make test ARGS=no_statement_reads_too_much_of_millions`. Fill the database again before each
/// run, because the test deletes all that retention may delete.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes a database that benches/full.rs has filled"]
async fn no_statement_reads_too_much_of_millions() {
    let dir = std::env::var_os("BENCH_DATABASE").expect("where benches/full.rs keeps it");
    let dir = root().join(dir);
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Data).await;
    let cluster = cluster.unwrap();
    let database = Database::of(&cluster, "bench");

    let lapse = "SET session_replication_role = replica;
        WITH woken AS (
            UPDATE approval_authority.open_approvals SET wake_time = clock_timestamp()
            WHERE namespace = 'default' AND approval_id IN (
                SELECT o.approval_id FROM approval_authority.open_approvals AS o
                WHERE o.namespace = 'default' ORDER BY o.namespace, o.approval_id LIMIT 10)
            RETURNING approval_id)
        UPDATE approval_authority.approvals SET expire_time = clock_timestamp()
        WHERE namespace = 'default' AND id IN (SELECT w.approval_id FROM woken AS w)";
    database.execute(lapse).await;

    // An age that only some approvals have reached.
    let age = SignedDuration::from_hours(30 * 24);
    // With a million escalations and plan logging, this query would exceed the call timeout.
    examine(&database, age, WatchStart::Oldest, MAX_ROWS_READ_OF_MILLIONS).await;
}

/// A database after a bulk delete, before any VACUUM.
async fn filled_and(cut: &str) -> Database {
    let database = Database::new().await;
    let client = database.connect().await;
    for statements in [NO_AUTOVACUUM, &fill("default", OTHER_NAMESPACE_ROWS, WORKSPACES, 8), cut] {
        client.batch_execute(statements).await.unwrap();
    }
    database
}

/// Until VACUUM runs, index scans visit all deleted rows.
#[tokio::test]
#[ignore = "slow"]
async fn retention_does_not_read_deleted_rows() {
    let cut = "DELETE FROM approval_authority.events WHERE revision <= 20000;
        UPDATE approval_authority.logs SET floor_revision = 20000";
    let database = filled_and(cut).await;

    let log = explain(&database).await;
    let store = database.store();
    let age = RETENTION;

    store.logs_to_prune(age).await.unwrap();
    let default = Namespace::default_namespace();
    assert_eq!(store.prune_log(&default, age).await.unwrap(), 0, "the rest is new");

    let plans = log.plans(&database).await;
    for (which, max_rows) in [("logs_to_prune", 30), ("SELECT e.revision, e.batch_id", 100)] {
        let plan = plans.iter().find(|(label, _)| label.starts_with(which));
        let (_, plan) = plan.unwrap_or_else(|| panic!("{which} is not told of"));
        let blocks = blocks(plan);
        assert!(blocks < max_rows, "{which} reads {blocks} blocks");
    }
}

/// Regression: an old snapshot keeps the dead rows of once pending approvals, and every call
/// scanned them.
#[tokio::test]
#[ignore = "slow"]
async fn pending_approvals_are_counted_once_for_a_batch() {
    const PENDING: u32 = 90;
    let service = Service::new().await;
    service.pending().await;
    let more = format!(
        "INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context, request_hash, requested_by,
            on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest,
            create_time, state, version, expire_time, decide_time, cooldown_end)
        SELECT a.namespace, gen_random_uuid(), a.workspace_id, a.action, '{{}}', sha256(convert_to(n::text, 'UTF8')),
            a.requested_by, '', '', 1, 1, 1, '', a.create_time, s.state, 1, a.expire_time,
            CASE s.state WHEN 'DENIED' THEN a.create_time END, CASE s.state WHEN 'DENIED' THEN a.create_time END
        FROM approval_authority.approvals AS a CROSS JOIN generate_series(2, {PENDING}) AS n
        CROSS JOIN (VALUES ('PENDING'), ('DENIED')) AS s (state)"
    );
    service.database.execute(&more).await;

    let plan_log = explain(&service.database).await;
    let store = service.database.store();
    let call = call();
    let subjects = Subjects {
        namespaces: [Namespace::default_namespace()].into(),
        calls: jobs([&call; 100]),
        ..Subjects::default()
    };

    let (tx, found) = store.lock_and_read(&subjects, LockMode::SkipLocked).await.unwrap();
    tx.rollback().await.unwrap();

    assert_eq!(found.inputs.len(), subjects.calls.len());
    for inputs in found.inputs.values() {
        assert_eq!(inputs.pending, PENDING);
    }

    let plans = plan_log.plans(&service.database).await;
    let (_, counts) = plans.iter().find(|(label, _)| label == "request_counts").unwrap();
    assert_eq!(rows_read(counts, "approvals"), f64::from(PENDING), "{counts:#}");
}

/// Exercises the whole service on a database, and checks the plan of each statement.
async fn examine(database: &Database, age: SignedDuration, of_subtree: WatchStart, max_rows: f64) {
    let plan_log = explain(database).await;
    assert_eq!(database.store().due(5).await.unwrap().len(), 5);
    let server = ServerBuilder::new(&database.url).start().await;
    use_all(database, &server, of_subtree).await;
    server.drain().await;
    let store = database.store();
    let new = format!("new-{}", uuid::Uuid::new_v4());
    store.create_logs(&[Namespace::parse(&new).unwrap()].into()).await.unwrap();
    // The server may have been drained before its background jobs ran all their statements, and its
    // last transaction may still hold a log's lock.
    eventually("each log with old events is pruned", async || {
        let mut is_pruned = true;
        for namespace in store.logs_to_prune(age).await.unwrap() {
            is_pruned &= store.prune_log(&namespace, age).await.unwrap() > 0;
        }
        is_pruned
    })
    .await;
    store.blocking_denial(&Namespace::default_namespace(), age).await.unwrap();
    store.prune_workspaces().await.unwrap();
    store.sweep_interval().await.unwrap();
    store.count_pending().await.unwrap();

    let plans = plan_log.plans(database).await;
    let mut all: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (label, plan) in &plans {
        collect_excessive_reads(plan, max_rows, all.entry(label).or_default());
    }
    let labels: Vec<&str> = all.keys().copied().collect();
    println!("{} statements of {} kinds", plans.len(), labels.len());
    for nested in
        ["DELETE FROM approval_authority.events", "DELETE FROM approval_authority.approvals"]
    {
        assert!(labels.iter().any(|label| label.starts_with(nested)), "{nested} is not told of");
    }
    all.retain(|_, problems| !problems.is_empty());
    assert!(all.is_empty(), "{all:#?}");
    let mut unseen = store_labels();
    unseen.retain(|label| {
        !labels.contains(&&label[..]) && !UNPLANNED_STATEMENTS.contains(&&label[..])
    });
    assert!(unseen.is_empty(), "these were not carried out: {unseen:?}");
}

/// The labels of all statements.
fn store_labels() -> Vec<String> {
    let text = texts(&root().join("crates/store/src"));
    let found = text.lines().filter_map(label).map(str::to_owned).collect::<Vec<_>>();
    assert!(!found.is_empty());
    found
}
