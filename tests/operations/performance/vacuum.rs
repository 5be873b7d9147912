//! Dead rows and statistics of the planner. An old snapshot, as of a dump, keeps PostgreSQL from
//! removing dead rows. Appends must not leave any that later appends have to read.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use approval_service::server::Drained;
use approval_store::postgres::{Cluster, Keep};
use futures_util::future::join_all;
use test_support::{
    database::{Database, cluster_dir, deploy, installation},
    harness::id,
    server::ServerBuilder,
};
use tokio::time::timeout;

use super::plans::fill;

const WRITERS: usize = 8;

/// Operations of each writer in a third of the run. Each has three events: requested, approved and
/// consumed.
const OPERATIONS: usize = 60;

/// How much the reads of blocks may grow. A B-tree can grow by a level.
const MAX_GROWTH_FACTOR: f64 = 1.5;
const MAX_EXTRA_BLOCKS: f64 = 3.0;

const TAKEN_FOR_EMPTY: &str = "SELECT count(*) FROM pg_class
    WHERE relnamespace = 'approval_authority'::regnamespace AND reltuples < 1000
        AND relname IN ('approvals', 'open_approvals', 'denials', 'events', 'workspaces', 'budget_uses',
            'first_requests')";

/// Reads of blocks so far, by table.
async fn visits(database: &Database) -> BTreeMap<String, i64> {
    let query = "SELECT relname::text, heap_blks_hit + heap_blks_read
            + coalesce(idx_blks_hit + idx_blks_read, 0)
        FROM pg_statio_user_tables WHERE schemaname = 'approval_authority'";
    let rows = database.connect().await.query(query, &[]).await.unwrap();
    rows.iter().map(|row| (row.get(0), row.get(1))).collect()
}

/// Runs a third of the operations on a server of its own, since sessions report their statistics
/// when they end.
async fn third(database: &Database, number: usize) -> Duration {
    let server = ServerBuilder::new(&database.url).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let began = Instant::now();
    let writers = (0..WRITERS).map(|writer| {
        let backend = backend.clone();
        let alice = alice.clone();
        async move {
            for operation in 0..OPERATIONS {
                let workspace = format!("w{number}-{writer}-{operation}");
                let held = backend.require(&workspace, "secret_write").await;
                alice.approve(&id(&held)).await;
                backend.require(&workspace, "secret_write").await;
            }
        }
    });
    join_all(writers).await;
    let took = began.elapsed();
    drop((backend, alice));
    assert_eq!(server.drain().await, Drained::Completely);
    let sessions = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = 'approval-authority'";
    database.until_none(sessions).await;
    took
}

/// The planner must not take the tables of a new schema for empty. Else it reads a whole namespace
/// to find one row.
#[tokio::test]
#[ignore = "slow"]
async fn the_planner_expects_rows_in_a_new_schema() {
    let database = Database::new().await;
    assert_eq!(database.count(TAKEN_FOR_EMPTY).await, 0);
}

/// The first automatic VACUUM must skip the new tables, or the planner takes them for empty. It
/// comes at once in this cluster. If an operator runs VACUUM that early, PostgreSQL has to look
/// again soon.
#[tokio::test]
#[ignore = "slow"]
async fn stale_empty_table_statistics_are_refreshed_soon() {
    let dir = cluster_dir();
    let settings = &["autovacuum_naptime=1s"];
    let cluster = Cluster::start(&installation(), &dir, settings, Keep::Nothing).await;
    let cluster = cluster.unwrap();
    deploy(&cluster, "approvals").await;
    let database = Database::of(&cluster, "approvals");
    let beside = "CREATE TABLE public.beside AS SELECT n FROM generate_series(1, 4000) AS n; DELETE FROM public.beside";
    database.execute(beside).await;
    let looked_after =
        "SELECT vacuum_count + autovacuum_count FROM pg_stat_user_tables WHERE relname = 'beside'";
    database.until_count(looked_after, 1..).await;
    let due = "SELECT count(*) FROM pg_stat_user_tables
        WHERE schemaname = 'approval_authority' AND relname IN ('approvals', 'open_approvals', 'events', 'workspaces')
            AND (autovacuum_count > 0 OR autoanalyze_count > 0 OR n_dead_tup > 4000 OR n_ins_since_vacuum > 4000
                OR n_mod_since_analyze > 4000)";
    assert_eq!(database.count(due).await, 0);

    let client = database.connect().await;
    client.batch_execute("VACUUM ANALYZE").await.unwrap();
    assert_eq!(
        database.count(TAKEN_FOR_EMPTY).await,
        2,
        "only approvals and events keep no sample rows"
    );
    client.batch_execute(&fill("default", 5_000, 5_000, 8)).await.unwrap();
    let looked_again = async {
        database.until_none(TAKEN_FOR_EMPTY).await;
    };
    timeout(Duration::from_secs(60), looked_again).await.expect("PostgreSQL looks again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn appends_do_not_slow_down_under_an_old_snapshot() {
    let database = Database::new().await;
    let mut analyst = database.connect().await;
    let old = analyst
        .build_transaction()
        .isolation_level(tokio_postgres::IsolationLevel::RepeatableRead)
        .start()
        .await
        .unwrap();
    let events = "SELECT count(*) FROM approval_authority.events";
    assert_eq!(old.query_one(events, &[]).await.unwrap().get::<_, i64>(0), 0);

    let mut took = Vec::new();
    let mut visited = Vec::new();
    for number in 0..3 {
        let before = visits(&database).await;
        took.push(third(&database, number).await);
        let mut visits = visits(&database).await;
        visits.iter_mut().for_each(|(table, visits)| *visits -= before[table]);
        visited.push(visits);
    }
    assert_eq!(old.query_one(events, &[]).await.unwrap().get::<_, i64>(0), 0);
    let appended = (WRITERS * OPERATIONS * 3) as f64;
    assert_eq!(database.count(events).await as f64, 3.0 * appended);
    println!(
        "{appended} events a third under an old snapshot: {took:?}, the last against the first {:.2}",
        took[2].as_secs_f64() / took[0].as_secs_f64()
    );
    for (table, first) in &visited[0] {
        let [first, last] = [*first, visited[2][table]].map(|visits| visits as f64 / appended);
        println!("{table}: {first:.2} visits to blocks for an event, then {last:.2}");
        assert!(
            last < MAX_GROWTH_FACTOR * first + MAX_EXTRA_BLOCKS,
            "{table}: from {first:.2} to {last:.2}"
        );
    }
}
