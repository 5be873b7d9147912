//! Compares the Python, TypeScript and Go clients with raw gRPC: `make bench ARGS="-- clients"`.
//!
//! A raw call builds its request from the same values, and hashes their JSON without any check. A
//! raw subscription only reads the stream. The target is at most three times the raw time.
//!
//! Each client has a driver, which reads the settings below from a file and prints its rows. The
//! first run also compiles Go's gRPC with optimisations.

#![allow(clippy::unwrap_used)]

use std::path::Path;

use serde_json::{Value, json};
use tokio::process::Command;

mod bench;

use bench::{Bench, contexts, is_selected};

const DRIVERS: [&str; 3] =
    ["clients/python/bench/run", "clients/typescript/bench/run", "clients/go/internal/bench/run"];

const NAMESPACE: &str = "subscribers";
const EVENTS: usize = 2_000;

#[tokio::main]
async fn main() {
    if !is_selected("clients") {
        return;
    }

    let bench = Bench::start().await;
    bench.fill_log(NAMESPACE, EVENTS).await;

    let settings = json!({
        "url": format!("http://{}", bench.servers[0].address),
        "backendToken": "backend-token-for-benches",
        "viewerToken": "viewer-token-for-benches",
        "calls": calls(),
        "namespace": NAMESPACE,
        "events": EVENTS,
        "minRounds": 3,
        "rowSeconds": 0.5,
    });
    let file = bench.config.with_file_name("clients.json");
    std::fs::write(&file, settings.to_string()).unwrap();

    println!("{:<56} {:>8} {:>8} {:>12}", "ms, median", "client", "raw", "client / raw");
    for driver in DRIVERS {
        let program = Path::new(env!("CARGO_WORKSPACE_DIR")).join(driver);
        let status = Command::new(program).arg(&file).status().await.unwrap();
        assert!(status.success(), "{driver} failed");
    }
}

/// The server does least for an action that is not gated, so those rows have the highest ratios.
fn calls() -> Vec<Value> {
    let shapes = [
        ("3 fields", json!({ "force": true, "name": "staging", "ids": [1, 2, 3] })),
        ("60 KB, a Terraform plan", contexts::terraform_plan(0)),
        ("60 KB, text beyond ASCII", json!({ "text": "Größe 日本語 🙂\n".repeat(2_500) })),
        ("60 KB, 250 manifests", contexts::manifests(0)),
        ("60 KB, 30,000 digits", contexts::digits(0)),
    ];

    let mut calls = Vec::new();
    for (outcome, action) in [("not gated", "read_workspace"), ("pending", "delete_workspace")] {
        for (shape, context) in &shapes {
            let name = format!("{outcome}, {shape}");
            calls.push(json!({ "name": name, "action": action, "context": context }));
        }
    }
    calls
}
