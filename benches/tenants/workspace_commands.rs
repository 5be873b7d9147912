//! Measures the commands that name one workspace, in a large tree and in a tiny one.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use tokio::process::Command;

use crate::{
    bench::{Bench, Deployment, approvalctl, percentile, place::Place},
    table::Row,
};

const LARGE_TREE_WORKSPACES: usize = 10_000;

const ROUNDS: usize = 21;

const ADMIN_BINDING: &str = r#"
[[bindings]]
role = "admin"
principals = ["tokens:lead"]
namespaces = ["*"]
workspaces = ["*"]
"#;

/// In the tiny tree, each command makes two calls with any build: one list, and its own.
pub async fn measure(program: &Path) -> Vec<Row> {
    let mut deployment = Deployment::default();
    deployment.policy.push_str(ADMIN_BINDING);
    let bench = Bench::deploy(program, &deployment).await;
    Place::begin(&bench, &["large".to_owned()], LARGE_TREE_WORKSPACES).await;
    Place::begin(&bench, &["tiny".to_owned()], 1).await;

    let mut rows = Vec::new();
    for command in ["workspace put w0", "list --workspace w0", "stats --workspace w0"] {
        let mut large = Vec::new();
        let mut tiny = Vec::new();
        for _ in 0..ROUNDS {
            large.push(run(&bench, "large", command).await);
            tiny.push(run(&bench, "tiny", command).await);
        }

        let work = format!("`{command}` among 10,000 workspaces / among two, which is two calls");
        rows.push(Row::ratio(&work, median_ms(&mut large), median_ms(&mut tiny), "ms"));
    }
    rows
}

/// The time from the start of `approvalctl` until its exit.
async fn run(bench: &Bench, namespace: &str, arguments: &str) -> Duration {
    let mut command = Command::new(approvalctl(&bench.program));
    command
        .args(arguments.split(' '))
        .args(["--namespace", namespace, "--server", &bench.servers[0].address])
        .env("APPROVAL_AUTHORITY_TOKEN", "lead-token-for-benches");

    let started = Instant::now();
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    started.elapsed()
}

fn median_ms(times: &mut [Duration]) -> f64 {
    percentile(times, 50).as_secs_f64() * 1000.0
}
