//! Compares two builds on cycles with contexts of 60 KB, which the server searches for secrets.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use approval_api::digest::Context;
use approval_client::proto::{Outcome, RequireApprovalRequest, context::object};

use crate::{
    bench::{Bench, contexts, percentile},
    remote::print_row,
};

const CYCLES: usize = 200;

pub async fn compare(baseline: &Path) {
    let builds = [Bench::start().await, Bench::start_build(baseline).await];
    println!("{:<56} {:>8} {:>8} {:>9}", "ms of a cycle, median", "new", "old", "new / old");
    for (name, generate) in [
        ("a Terraform plan", contexts::terraform_plan as contexts::Generator),
        ("250 manifests", contexts::manifests),
        ("30,000 digits", contexts::nested_digits),
    ] {
        let mut times = [Vec::new(), Vec::new()];
        for number in 0..CYCLES {
            let context = Context::new(generate(number).as_object().unwrap().clone()).unwrap();
            // The builds take turns, so that other load on the machine affects both.
            for (bench, times) in builds.iter().zip(&mut times) {
                times.push(cycle(bench, &context).await);
            }
        }
        print_row(name, times.map(|mut times| percentile(&mut times, 50).as_secs_f64() * 1e3));
    }
}

async fn cycle(bench: &Bench, context: &Context) -> Duration {
    let mut backend = bench.caller("backend").await.0;
    let alice = bench.caller("alice").await;
    let request = RequireApprovalRequest {
        workspace_id: "w1".to_owned(),
        action: "delete_workspace".to_owned(),
        context: Some(object(context).unwrap()),
        ..Default::default()
    };

    let start = Instant::now();
    let held = backend.require_approval(request.clone()).await.unwrap().into_inner();
    alice.approve(&held).await;
    let allowed = backend.require_approval(request).await.unwrap().into_inner();
    let elapsed = start.elapsed();

    assert_eq!(allowed.outcome(), Outcome::Approved);
    elapsed
}
