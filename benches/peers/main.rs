//! Compares a whole cycle on the authority, on DBOS and on Restate. It takes about three minutes,
//! and `make bench BENCH=peers` runs it alone.
//!
//! This file starts PostgreSQL and the authority, with proofs. The Go program in `callers` uses
//! each system through its Go client, measures them by turns, and prints the figures.
//! `BASELINE` adds another build of the server, with its own PostgreSQL.

#![allow(clippy::unwrap_used)]

use std::{env, path::Path, time::Duration};

use approval_store::postgres::PRIVATE_OWNER;
use tokio::process::Command;

#[path = "../bench/mod.rs"]
mod bench;

use bench::{Bench, CURRENT_BINARY, Deployment, is_selected, path_from_env};

const ROUND_TRIP: Duration = Duration::from_millis(1);

/// On two cores, 8 connections were faster than 20 or 64. The relay does not understand a request
/// for TLS.
const DBOS_OPTIONS: &str = "pool_max_conns=8 sslmode=disable";

#[tokio::main]
async fn main() {
    if !is_selected("peers") {
        return;
    }

    if let Some(callers) = path_from_env("PEERS_CALLERS") {
        compare_with_local_database(&callers).await;
        compare_with_distant_database(&callers).await;
    } else {
        // The script builds the callers, and starts this program again without a network.
        let script = Path::new(env!("CARGO_WORKSPACE_DIR")).join("benches/peers/run");
        run(Command::new(script).arg(env::current_exe().unwrap())).await;
    }
}

async fn compare_with_local_database(callers: &Path) {
    let bench = deploy().await;
    let baseline = match path_from_env("BASELINE") {
        Some(program) => Some(Bench::deploy(&program, &Deployment::with_proofs()).await),
        None => None,
    };
    let restate_dir = tempfile::tempdir().unwrap();

    println!("PostgreSQL on the same machine, and Restate with its embedded store");
    let mut command = callers_command(callers, &bench, &bench.url);
    if let Some(baseline) = &baseline {
        command.arg("-baseline").arg(&baseline.servers[0].address);
    }
    run(command.arg("-restate").arg(restate_dir.path())).await;
}

/// Restate is left out, because its store is embedded.
async fn compare_with_distant_database(callers: &Path) {
    let mut bench = deploy().await;
    let relay = bench.restart_behind_relay(ROUND_TRIP).await;
    let url = format!("{} user={PRIVATE_OWNER}", relay.url);

    println!("\nPostgreSQL {} ms away", ROUND_TRIP.as_millis());
    run(&mut callers_command(callers, &bench, &url)).await;
}

/// DBOS gets a database in the authority's cluster, so both have the same settings.
async fn deploy() -> Bench {
    let bench = Bench::deploy(Path::new(CURRENT_BINARY), &Deployment::with_proofs()).await;
    bench.connect().await.batch_execute("CREATE DATABASE dbos").await.unwrap();
    bench
}

/// `owner_url` reaches the authority's database as the cluster's owner.
fn callers_command(callers: &Path, bench: &Bench, owner_url: &str) -> Command {
    let dbos_url = owner_url.replace("dbname=bench", "dbname=dbos");
    let mut command = Command::new(callers);
    command.arg("-authority").arg(&bench.servers[0].address);
    command.args(["-backend-token", "backend-token-for-benches"]);
    command.args(["-approver-token", "alice-token-for-benches"]);
    command.arg("-dbos").arg(format!("{dbos_url} {DBOS_OPTIONS}"));
    command
}

async fn run(command: &mut Command) {
    let status = command.status().await.unwrap();
    assert!(status.success(), "{command:?}: {status}");
}
