//! Runs cycles as on a quiet server with proofs, which signs each call separately.

use std::time::Duration;

use approval_client::proto::Outcome;
use tokio::time::{Instant, interval, sleep};
use tokio_postgres::Client;

use crate::bench::{Bench, place::Place};

/// A server signs only once a second, so several take turns to shorten the run.
const SIGNERS: u32 = 8;
const SIGNING_INTERVAL: Duration = Duration::from_secs(1);
const SIGNING_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Replaces the server with several whose signing rounds are spread evenly over each second.
pub async fn add_signers(bench: &mut Bench) {
    let mut starts = interval(SIGNING_INTERVAL + SIGNING_INTERVAL / SIGNERS);
    starts.tick().await;
    bench.restart_server().await;
    for _ in 1..SIGNERS {
        starts.tick().await;
        bench.add_server().await;
    }
}

/// Runs one cycle for each number, and waits for a checkpoint after every call.
pub async fn run_signed_cycles(bench: &Bench, place: &Place, numbers: impl Iterator<Item = usize>) {
    let client = bench.connect().await;
    let backend = bench.caller("backend").await;
    let alice = bench.caller("alice").await;
    for number in numbers {
        let operation = place.operation(number);
        let held = backend.ask_about(&operation).await;
        until_signed(&client, place).await;
        alice.approve(&held).await;
        until_signed(&client, place).await;
        assert_eq!(backend.ask_about(&operation).await.outcome(), Outcome::Approved);
        until_signed(&client, place).await;
    }
}

pub async fn until_signed(client: &Client, place: &Place) {
    let signed = "SELECT FROM approval_authority.trees WHERE namespace = $1 AND signed_size =
        (SELECT max(revision) FROM approval_authority.events WHERE namespace = $1)";
    let deadline = Instant::now() + SIGNING_TIMEOUT;
    while client.query_opt(signed, &[&place.namespace()]).await.unwrap().is_none() {
        assert!(Instant::now() < deadline, "no server has signed the log");
        sleep(POLL_INTERVAL).await;
    }
}
