//! Compares what single operations of two builds cost: round trips, transactions and buffers.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use approval_client::proto::{
    DecideRequest, Decision, Outcome, RequireApprovalRequest, WatchApprovalsResponse, WatchStart,
    watch_approvals_response::Message,
};
use approval_store::postgres::{Installation, postgres_search_paths};
use tokio::{process::Command, time::sleep};
use tonic::Streaming;

use crate::{
    bench::{Bench, percentile, place::Place},
    remote::print_row,
};

/// The simulated round trip. It is so long that all other time is negligible.
const ROUND_TRIP: Duration = Duration::from_millis(25);

const ROWS: [&str; 5] = [
    "buffers of a denial after 10,000 others / after none",
    "transactions that prune one approval",
    "round trips from Decide to a subscriber",
    "round trips from Decide to a waiting caller",
    "round trips of a join, with a synchronous standby",
];

pub async fn compare(baseline: &Path) {
    let new = measure(Bench::start().await).await;
    let old = measure(Bench::start_build(baseline).await).await;
    println!("{:<56} {:>8} {:>8} {:>9}", "counts", "new", "old", "new / old");
    for (index, name) in ROWS.into_iter().enumerate() {
        print_row(name, [new[index], old[index]]);
    }
}

async fn measure(mut bench: Bench) -> [f64; 5] {
    let transactions = pruning_transactions(&mut bench).await;
    let after_none = denial_buffers(&bench, 0).await;
    let after_many = denial_buffers(&bench, 10_000).await;
    bench.restart_behind_relay(ROUND_TRIP).await;
    let [subscriber, caller] = round_trips(&bench).await;
    [after_many / after_none, transactions, subscriber, caller, join_round_trips(&bench).await]
}

/// A session reports its statistics at the latest when it ends.
async fn statistic(bench: &Bench, query: &str) -> f64 {
    let client = bench.connect().await;
    let end =
        "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'service'";
    client.batch_execute(end).await.unwrap();
    client.query_one(query, &[]).await.unwrap().get(0)
}

async fn denial_buffers(bench: &Bench, earlier: i32) -> f64 {
    let place = Place::new(bench, &format!("denials {earlier}"), 1, 1).await;
    let fill = "INSERT INTO approval_authority.denials
            (namespace, denial_hash, approval_id, workspace_id, action, deny_time, cooldown_end)
        SELECT $1, sha256(int4send(n)), gen_random_uuid(), 'w' || n, 'other', now(), now()
        FROM generate_series(1, $2) AS n";
    bench.connect().await.execute(fill, &[&place.namespace(), &earlier]).await.unwrap();
    let backend = bench.caller("backend").await;
    let mut alice = bench.caller("alice").await;
    let mut pending = Vec::new();
    for number in 0..200 {
        pending.extend(backend.ask_about(&place.operation(number)).await.approval);
    }
    let buffers =
        "SELECT sum(heap_blks_read + heap_blks_hit + idx_blks_read + idx_blks_hit)::float8
        FROM pg_statio_user_tables";
    let before = statistic(bench, buffers).await;
    for approval in pending {
        let denial = DecideRequest {
            namespace: approval.namespace,
            approval_id: approval.id,
            decision: Decision::Deny.into(),
            reason: "no".to_owned(),
            ..Default::default()
        };
        alice.0.decide(denial).await.unwrap();
    }
    statistic(bench, buffers).await - before
}

pub async fn set_clock_offset(bench: &Bench, minutes: u32) {
    let clock = format!(
        "CREATE OR REPLACE FUNCTION approval_authority.clock() RETURNS timestamptz LANGUAGE sql
        AS $$ SELECT clock_timestamp() + interval '{minutes} minutes' $$"
    );
    bench.connect().await.batch_execute(&clock).await.unwrap();
}

/// The approval's events are minutes apart, and retention looks as each comes of age.
async fn pruning_transactions(bench: &mut Bench) -> f64 {
    const RETENTION_MINUTES: u32 = 90 * 24 * 60;
    let operation = Place::new(bench, "retention", 1, 1).await.operation(0);
    let backend = bench.caller("backend").await;
    let held = backend.ask_about(&operation).await;
    set_clock_offset(bench, 2).await;
    bench.caller("alice").await.approve(&held).await;
    set_clock_offset(bench, 4).await;
    backend.ask_about(&operation).await;

    let client = bench.connect().await;
    client.batch_execute("ALTER DATABASE bench SET track_functions = 'all'").await.unwrap();
    let calls = async |function: &str| -> f64 {
        let query = "SELECT coalesce(sum(calls), 0)::float8 FROM pg_stat_user_functions WHERE funcname = $1";
        client.query_one(query, &[&function]).await.unwrap().get(0)
    };
    for overdue in [1, 3, 5, 120] {
        let rounds = calls("prune_workspaces").await;
        set_clock_offset(bench, RETENTION_MINUTES + overdue).await;
        // A server starts with a round, and each round ends with the workspaces.
        bench.restart_server().await;
        while calls("prune_workspaces").await == rounds {
            sleep(ROUND_TRIP).await;
        }
    }
    set_clock_offset(bench, 0).await;
    statistic(
        bench,
        "SELECT calls::float8 FROM pg_stat_user_functions WHERE funcname = 'prune_log'",
    )
    .await
}

async fn next_event(stream: &mut Streaming<WatchApprovalsResponse>) -> String {
    loop {
        if let Some(Message::Event(event)) = stream.message().await.unwrap().unwrap().message {
            return event.approval().unwrap().id.clone();
        }
    }
}

/// The fastest of several attempts, because a new connection first prepares its statements.
async fn round_trips(bench: &Bench) -> [f64; 2] {
    let mut stream = bench.caller("alice").await.watch("trips", WatchStart::Unspecified).await;
    let mut backend = bench.caller("backend").await;
    let mut alice = bench.caller("alice").await;
    let mut times = [Vec::new(), Vec::new()];
    for number in 0..12 {
        let call = RequireApprovalRequest {
            namespace: "trips".to_owned(),
            workspace_id: format!("w{number}"),
            action: "delete_workspace".to_owned(),
            wait: Duration::from_secs(30).try_into().ok(),
            ..Default::default()
        };
        let waiting = async {
            let response = backend.0.require_approval(call).await.unwrap();
            assert_eq!(response.get_ref().outcome(), Outcome::Approved);
            Instant::now()
        };
        let deciding = async {
            let verdict = DecideRequest {
                namespace: "trips".to_owned(),
                approval_id: next_event(&mut stream).await,
                decision: Decision::Approve.into(),
                ..Default::default()
            };
            let start = Instant::now();
            alice.0.decide(verdict).await.unwrap();
            next_event(&mut stream).await;
            times[0].push(start.elapsed());
            start
        };
        let (allowed, start) = tokio::join!(waiting, deciding);
        times[1].push(allowed - start);
        next_event(&mut stream).await;
    }
    times.map(|mut times| percentile(&mut times, 0).div_duration_f64(ROUND_TRIP))
}

/// A join is confirmed only if there is a standby, so `pg_receivewal` serves as one.
async fn join_round_trips(bench: &Bench) -> f64 {
    let (pg_bin, path) = postgres_search_paths();
    let wal = tempfile::tempdir().unwrap();
    let _standby =
        Command::new(Installation::find(pg_bin, &path).unwrap().bin().join("pg_receivewal"))
            .args(["--synchronous", "--dbname", &bench.url, "--directory"])
            .arg(wal.path())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
    let client = bench.connect().await;
    client.batch_execute("ALTER SYSTEM SET synchronous_standby_names = '*'").await.unwrap();
    client.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    let synchronous = "SELECT FROM pg_stat_replication WHERE sync_state = 'sync'";
    while client.query_opt(synchronous, &[]).await.unwrap().is_none() {
        sleep(ROUND_TRIP).await;
    }

    let backend = bench.caller("backend").await;
    backend.require("joins", "w1").await;
    let mut fastest = Duration::MAX;
    for _ in 0..12 {
        let start = Instant::now();
        backend.require("joins", "w1").await;
        fastest = fastest.min(start.elapsed());
    }
    fastest.div_duration_f64(ROUND_TRIP)
}
