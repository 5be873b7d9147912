//! The authority, the database or the backend fails. Nothing runs without an approval, or twice.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use approval_store::postgres::{Cluster, Keep};
use futures_util::{StreamExt, stream};
use nix::sys::signal::Signal;
use test_support::{
    backend::Backend,
    database::{cluster_dir, deploy, installation},
    envoy::{Envoy, Front},
    harness::Caller,
    poll::eventually,
    processes::{processes, signal},
    server::ServerBuilder,
};

use super::{CONFIG, FrontedApi, HELD, policy, with_each_front};

/// Gated requests, of which every second is approved.
const REQUESTS: usize = 1_000;

const CONCURRENCY: usize = 32;

/// The second endpoint of the authority, in Envoy's configuration.
fn two_endpoints(port: u16) -> String {
    let address = |port| {
        format!(
            "- endpoint: {{ address: {{ socket_address: {{ address: 127.0.0.1, port_value: {port} }} }} }}"
        )
    };
    format!("{}\n        {}", address(50051), address(port))
}

/// Sends a request until neither the authority nor the database is missing.
async fn send_with_retries(envoy: &Envoy, workspace: usize) -> String {
    let until = Instant::now() + Duration::from_secs(60);
    loop {
        let answer = envoy.delete(&format!("w{workspace}")).await;
        if answer.status != 503 {
            return answer.outcome();
        }
        assert!(Instant::now() < until, "w{workspace} stays unavailable");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Envoy"]
async fn nothing_runs_unapproved_or_twice_while_server_and_database_are_killed() {
    let dir = cluster_dir();
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Data).await.unwrap();
    let url = deploy(&cluster, "approvals").await;
    let policy = policy();
    let server = async || ServerBuilder::new(&url).policy(&policy).config(CONFIG).spawn().await;
    let (first, second) = tokio::join!(server(), server());
    let backend = Backend::start().await;
    let one =
        "- endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 50051 } } }";
    let both = two_endpoints(second.address.port());
    let envoy = Envoy::with(first.address, backend.address, &[(one, &both)]).await;
    let alice = Caller::new(second.address, "alice").await;

    let held = stream::iter(0..REQUESTS).map(async |number| {
        let held = envoy.delete(&format!("w{number}")).await;
        assert_eq!(held.outcome(), HELD, "{held:?}");
        if number % 2 == 0 {
            alice.approve(&held.id()).await;
        }
        (number, held.id())
    });
    let held: BTreeMap<usize, String> = held.buffer_unordered(CONCURRENCY).collect().await;

    let answered = AtomicUsize::new(0);
    let storm = stream::iter(0..REQUESTS).map(async |number| {
        let status = send_with_retries(&envoy, number).await;
        answered.fetch_add(1, Ordering::Relaxed);
        (number, status)
    });
    let storm = storm.buffer_unordered(CONCURRENCY).collect::<BTreeMap<usize, String>>();
    let reach = async |share: usize| {
        eventually("enough requests are answered", async || {
            answered.load(Ordering::Relaxed) >= REQUESTS * share / 4
        })
        .await;
    };
    let kill = async {
        reach(1).await;
        first.signal(Signal::SIGKILL);
        reach(2).await;
        signal(&processes(&cluster), Signal::SIGKILL);
        drop(cluster);
        Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.unwrap()
    };
    let (statuses, restarted) = tokio::join!(storm, kill);

    let executed = backend.executed();
    let mut approvals: Vec<&String> = executed.iter().flat_map(|one| &one.approvals).collect();
    approvals.sort();
    approvals.dedup();
    assert_eq!(approvals.len(), executed.len(), "each with its own approval");
    for (number, status) in &statuses {
        let line = format!("DELETE /workspaces/w{number}");
        let runs: Vec<_> = executed.iter().filter(|one| one.line == line).collect();
        assert_eq!(runs.len(), usize::from(status == "200"), "{line}: {status}");
        assert!(runs.iter().all(|run| run.approvals == [held[number].clone()]), "{line}");
        assert!(number % 2 == 0 || status == HELD, "{line} is not approved: {status}");
    }
    // An approval whose consumption was not answered in time is spent. That happens to few.
    let spent = REQUESTS / 2 - executed.len();
    assert!(spent <= 2 * CONCURRENCY, "{spent}");
    restarted.stop();
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn proxy_that_times_out_first_executes_nothing() {
    let api = FrontedApi::new().await;
    let short = [("timeout: 55s", "timeout: 1s")];
    let short_timeout = Envoy::with(api.server.address, api.backend.address, &short).await;
    let held = api.envoy.delete("w1").await;
    api.alice.approve(&held.id()).await;

    let mut client = api.database.connect().await;
    let holder = client.transaction().await.unwrap();
    let lock = "SELECT FROM approval_authority.log_locks WHERE namespace = 'default' FOR UPDATE";
    holder.batch_execute(lock).await.unwrap();

    let late = short_timeout.delete("w1").await;
    assert_eq!(late.status, 503, "{late:?}");
    holder.rollback().await.unwrap();

    assert_eq!(api.backend.lines(), [] as [&str; 0]);
    let again = send_with_retries(&api.envoy, 1).await;
    assert_eq!(api.backend.executed().len(), usize::from(again == "200"), "{again}");
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn a_failed_operation_is_not_repeated() {
    let api = FrontedApi::with(&[], 1).await;
    let held = api.envoy.delete("w1").await;
    api.alice.approve(&held.id()).await;
    assert_eq!(api.envoy.delete("w1").await.status, 503, "the backend's own response");
    assert_eq!(api.envoy.delete("w1").await.outcome(), HELD);
    assert_eq!(api.backend.executed().len(), 1);
}

async fn without_the_authority_nothing_passes(front: Front) {
    let api = FrontedApi::behind(front).await;
    let FrontedApi { envoy, backend, server, .. } = api;
    assert_eq!(envoy.send("GET /", &[], "").await.status, 200);
    drop(api.alice);
    server.drain().await;
    for line in ["GET /", "DELETE /workspaces/w1"] {
        assert_eq!(envoy.send(line, &[], "").await.status, 503, "{line}");
    }
    assert_eq!(backend.lines(), ["GET /"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Envoy"]
async fn without_the_database_only_ungated_requests_pass() {
    let dir = cluster_dir();
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.unwrap();
    let url = deploy(&cluster, "approvals").await;
    let server = ServerBuilder::new(&url).policy(&policy()).start().await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;
    let held = envoy.delete("w1").await;
    server.caller("alice").await.approve(&held.id()).await;
    cluster.stop();
    assert_eq!(envoy.send("GET /workspaces/w1", &[], "").await.status, 200);
    let refused = envoy.delete("w1").await;
    assert_eq!(refused.status, 503);
    assert_eq!(refused.json()["approval_status"], "unavailable");
    assert_eq!(backend.lines(), ["GET /workspaces/w1"]);
}

with_each_front!(without_the_authority_nothing_passes,);
