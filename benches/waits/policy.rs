//! How long a server takes to start with a large policy.

use std::{path::Path, time::Instant};

use crate::bench::{Bench, Deployment, inbox::Inbox, percentile, table::Row};

const BINDINGS: usize = 10_000;

/// Every deployment has these sample actions.
const SAMPLE_ACTIONS: usize = 4;

const STARTS: usize = 3;

pub async fn measure(program: &Path) -> Vec<Row> {
    let many = start_ms(program, 100).await;
    let few = start_ms(program, SAMPLE_ACTIONS).await;
    vec![Row::ratio("a start with 10,000 bindings and 100 actions / 4 actions", many, few, "ms")]
}

async fn start_ms(program: &Path, actions: usize) -> f64 {
    let mut deployment = Deployment::default();
    // Without passkeys, the server would warn about each principal.
    Inbox::add_to(&mut deployment);
    for number in SAMPLE_ACTIONS..actions {
        deployment.policy += &format!("[actions.action_{number}]\n");
    }
    for number in 0..BINDINGS {
        deployment.policy += &format!(
            "[[bindings]]\nrole = 'approver'\nprincipals = ['passkeys:person-{number}']\n\
             workspaces = ['team-{number}']\nactions = ['*']\n"
        );
    }
    let mut bench = Bench::deploy(program, &deployment).await;

    let mut times = Vec::new();
    for _ in 0..STARTS {
        let start = Instant::now();
        bench.restart_server().await;
        times.push(start.elapsed());
    }
    percentile(&mut times, 50).as_secs_f64() * 1e3
}
