//! Measures processor time when many other tenants are stopped, and memory when one tenant has
//! many stops.

use std::{path::Path, time::Duration};

use approval_client::proto::{GetStatusRequest, RequireApprovalRequest};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::{
    bench::{Bench, resources::counter},
    table::Row,
};

const CALLING_TIME: Duration = Duration::from_secs(1);
const IDLE_SECONDS: u32 = 3;

pub async fn measure(program: &Path) -> Vec<Row> {
    let mut bench = Bench::start_build(program).await;
    // The tenants exist in both runs, so that only the stops differ.
    let tenants = "INSERT INTO approval_authority.logs (namespace, epoch)
        SELECT 't' || n, gen_random_uuid() FROM generate_series(1, 10000) AS n;
        INSERT INTO approval_authority.log_locks (namespace) SELECT namespace FROM approval_authority.logs ON CONFLICT DO NOTHING";
    bench.connect().await.batch_execute(tenants).await.unwrap();
    add_stops(&mut bench, "SELECT 't1', '*', NULL, 'a restore'").await;
    let one = costs(&bench).await;
    add_stops(
        &mut bench,
        "SELECT 't' || n, '*', NULL, 'a restore' FROM generate_series(2, 10000) AS n",
    )
    .await;
    let many = costs(&bench).await;
    let mut rows = Vec::new();
    for (index, work) in ["an ungated call", "`GetStatus`", "an idle second"].iter().enumerate() {
        let work = format!("processor time of {work}: 10,000 other tenants stopped / one");
        let [many, one] = [many, one].map(|costs| costs[index].as_secs_f64() * 1e6);
        rows.push(Row::ratio(&work, many, one, "µs"));
    }
    rows
}

/// The stops cover the callers' workspace, but name other requesters.
pub async fn measure_memory(program: &Path) -> Vec<Row> {
    let mut bench = Bench::start_build(program).await;
    let none = peak_mib(&bench).await;
    let stops =
        "SELECT 'acme', 'w1', 'agent-' || n, repeat('x', 2000) FROM generate_series(1, 1000) AS n";
    add_stops(&mut bench, stops).await;
    let work = "peak memory with 64 callers: 1,000 stops in their workspace / none";
    vec![Row::ratio(work, peak_mib(&bench).await, none, "MiB")]
}

/// `rows` selects the namespace, the workspace, the requester and the reason of each stop.
async fn add_stops(bench: &mut Bench, rows: &str) {
    // This trigger demands an event for each stop.
    let insert = format!(
        "ALTER TABLE approval_authority.stops DISABLE TRIGGER stops_changes;
        INSERT INTO approval_authority.stops (namespace, workspace_id, requester, reason, id, aliases, stopped_by, stop_time, is_swept)
        SELECT s.*, gen_random_uuid(), '{{}}', 'tokens:alice', now(), true FROM ({rows}) AS s"
    );
    let owner = bench.connect().await;
    owner.batch_execute(&insert).await.unwrap();
    owner.batch_execute("ANALYZE").await.unwrap();
    bench.restart_server().await;
}

/// The processor time of an ungated call, of `GetStatus` and of an idle second.
async fn costs(bench: &Bench) -> [Duration; 3] {
    let mut backend = bench.caller("backend").await.0;
    let call = RequireApprovalRequest {
        workspace_id: "w1".to_owned(),
        action: "unlisted".to_owned(),
        ..Default::default()
    };
    // The background jobs visit every log after the start.
    sleep(Duration::from_secs(2)).await;
    let ungated =
        cost_of(bench, async || drop(backend.require_approval(call.clone()).await.unwrap())).await;
    let status = cost_of(bench, async || {
        drop(backend.get_status(GetStatusRequest::default()).await.unwrap())
    })
    .await;
    let idle = cost_of(bench, async || sleep(Duration::from_secs(IDLE_SECONDS.into())).await).await;
    [ungated, status, idle / IDLE_SECONDS]
}

/// The mean processor time that the server and the database use during some work.
async fn cost_of(bench: &Bench, mut work: impl AsyncFnMut()) -> Duration {
    let used = || bench.server_cpu() + bench.database_cpu();
    let before = used();
    let end = Instant::now() + CALLING_TIME;
    let mut count = 0_u32;
    while count == 0 || Instant::now() < end {
        work().await;
        count += 1;
    }
    used().saturating_sub(before) / count
}

async fn peak_mib(bench: &Bench) -> f64 {
    let backend = bench.caller("backend").await;
    backend.require("acme", "w1").await;
    for _ in 0..3 {
        // A call that times out has used its memory too.
        join_all((0..64).map(|_| backend.ask("acme", "w1"))).await;
    }
    counter(bench.server_pid(), "status", "VmHWM:") as f64 / 1024.0
}
