//! The background work for the same number of events, in many tenants and in one.

use std::{ops::Range, path::Path, time::Duration};

use approval_evidence::note::PrivateKey;
use axum::{Router, body::Bytes};
use futures_util::{StreamExt, stream};
use tokio::net::TcpListener;
use tokio_postgres::Client;

use crate::{
    bench::{Bench, Deployment, place::Place},
    table::Row,
};

const CALLERS: usize = 64;
const DELIVERED_EVENTS: usize = 200;
const SIGNED_EVENTS: usize = 500;

/// The results are averages of this many rounds, after one to warm up.
const ROUNDS: usize = 3;

/// Long, because the database's processor time includes the polling.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const WEBHOOK: &str = r#"
[[notify]]
name = "platform"
kind = "webhook"
url_file = "webhook-url"
keys_file = "webhook-keys"
events = ["REQUESTED", "ESCALATED"]
namespaces = ["*"]
"#;

const COUNT_CURSORS: &str = "SELECT count(*) FROM approval_authority.endpoint_cursors";
const COUNT_DELIVERED: &str =
    "SELECT coalesce(sum(revision), 0)::bigint FROM approval_authority.endpoint_cursors";
const COUNT_SIGNED: &str =
    "SELECT coalesce(sum(signed_size), 0)::bigint FROM approval_authority.trees";

pub async fn measure_webhooks(program: &Path) -> Vec<Row> {
    let many = statements_with_webhook(program, DELIVERED_EVENTS).await;
    let one = statements_with_webhook(program, 1).await;
    let work = "statements to create and deliver 200 events of 200 tenants / of one tenant";
    vec![Row::ratio(work, many, one, "statements")]
}

pub async fn measure_proofs(program: &Path) -> Vec<Row> {
    let many = cpu_ms_with_proofs(program, SIGNED_EVENTS).await;
    let one = cpu_ms_with_proofs(program, 1).await;
    let work = "processor time with proofs: 500 requests in 500 tenants / in one";
    vec![Row::ratio(work, many, one, "ms")]
}

async fn statements_with_webhook(program: &Path, tenants: usize) -> f64 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut deployment = Deployment::default();
    deployment.config.push_str(WEBHOOK);
    deployment.files.extend([
        ("webhook-url", format!("http://{}", listener.local_addr().unwrap())),
        ("webhook-keys", format!("whsec_{}", "A".repeat(32))),
    ]);
    let receiver: Router = Router::new().fallback(|_: Bytes| async {});
    tokio::spawn(async move { axum::serve(listener, receiver).await });

    let mut bench = Bench::deploy(program, &deployment).await;
    let place = Place::new(&bench, "tenant", CALLERS, tenants).await;
    let client = bench.connect().await;
    until_count(&client, COUNT_CURSORS, 1).await;
    let relay = bench.restart_behind_relay(Duration::ZERO).await;
    // The killed server did not release its lease.
    let release = "UPDATE approval_authority.endpoints SET lease_end = '-infinity'";
    client.batch_execute(release).await.unwrap();
    let statements = || relay.statements() as f64;
    cost_of_round(&bench, &place, DELIVERED_EVENTS, COUNT_DELIVERED, statements).await
}

/// The processor time of the server and PostgreSQL together.
async fn cpu_ms_with_proofs(program: &Path, tenants: usize) -> f64 {
    let (_, key) = PrivateKey::new("bench", &[7; 32]).unwrap();
    let mut deployment = Deployment::default();
    deployment.config.push_str("[evidence]\nkey_file = \"evidence.key\"\n");
    deployment.files.push(("evidence.key", key));
    let mut bench = Bench::deploy(program, &deployment).await;
    let place = Place::new(&bench, "tenant", CALLERS, tenants).await;
    // The interval of the sweeps depends on the number of logs, which the server caches.
    bench.restart_server().await;
    let cpu_ms = || (bench.server_cpu() + bench.database_cpu()).as_secs_f64() * 1000.0;
    cost_of_round(&bench, &place, SIGNED_EVENTS, COUNT_SIGNED, cpu_ms).await
}

/// How much `total_cost` grows from the first request until `progress` counts all events.
async fn cost_of_round(
    bench: &Bench,
    place: &Place,
    requests: usize,
    progress: &str,
    total_cost: impl Fn() -> f64,
) -> f64 {
    let client = bench.connect().await;
    let backend = bench.caller("backend").await;
    // The workspaces have no parents, so each request appends one event.
    let ask = async |number: usize| {
        backend.require(&place.operation(number).namespace, &format!("root-{number}")).await;
    };
    let run = async |numbers: Range<usize>| {
        let events = numbers.end as i64;
        stream::iter(numbers).for_each_concurrent(CALLERS, &ask).await;
        until_count(&client, progress, events).await;
    };
    run(0..requests).await;
    let before = total_cost();
    for round in 1..=ROUNDS {
        run(round * requests..(round + 1) * requests).await;
    }
    (total_cost() - before) / ROUNDS as f64
}

async fn until_count(client: &Client, query: &str, expected: i64) {
    while client.query_one(query, &[]).await.unwrap().get::<_, i64>(0) < expected {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
