//! A primary dies, and its synchronous standby takes over.

use std::time::Duration;

use futures_util::FutureExt;
use test_support::{
    database::service_url,
    edit::Edit,
    history::record::{Answer, Ask},
    metrics::get,
    replication::Pair,
    server::ServerBuilder,
};
use tonic::transport::Endpoint;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use super::load::Load;

/// A URL for both hosts. The service uses the primary.
fn either(pair: &Pair) -> String {
    let url = service_url(&pair.primary, "approvals");
    let host = |url: &str| url.split('\'').nth(1).unwrap().to_owned();
    let one = host(&url);
    let two = host(&service_url(&pair.standby, "approvals"));
    url.must_replace(&one, &format!("{one},{two}")) + " target_session_attrs=read-write"
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn without_a_primary_all_operations_are_held_until_the_standby_takes_over() {
    let pair = Pair::start().await;
    let url = either(&pair);
    let spawn = || ServerBuilder::new(&url).synchronous_failover().spawn();
    let (one, two) = tokio::join!(spawn(), spawn());
    let mut servers = vec![one, two];
    let addresses: Vec<_> = servers.iter().map(|server| server.address).collect();
    let admin = servers[0].admin().await;
    let endpoint = Endpoint::from_shared(format!("http://{}", addresses[0])).unwrap();
    let mut health = HealthClient::new(endpoint.connect().await.unwrap());
    let all = HealthCheckRequest { service: String::new() };
    let mut status = health.watch(all).await.unwrap().into_inner();
    let first = status.message().await.unwrap().unwrap();
    assert_eq!(first.status(), ServingStatus::Serving);

    // Short times, so that operations are held soon.
    let short_timeout = |gate: approval_client::Builder| {
        gate.wait(Duration::from_millis(300)).deadline(Duration::from_secs(1))
    };
    let load = Load::start(&addresses, short_timeout).await;
    load.until_progress().await;
    pair.lose_primary();
    let lost = load.now();
    load.is_held().await;
    assert_eq!(get(admin, "/readyz").await, (200, "ready\n".to_owned()));
    let restored = load.now();
    let (dead, promoted) = pair.promote().await;
    load.until_progress().await;
    assert_eq!(get(admin, "/readyz").await, (200, "ready\n".to_owned()));
    assert!(status.message().now_or_never().is_none(), "health has not changed meanwhile");
    drop((status, health));

    let calls = load.end(servers, &promoted.url("approvals")).await;
    let between = calls.iter().filter(|call| {
        matches!(call.ask, Ask::Require { .. }) && call.began > lost && call.ended < restored
    });
    let answers: Vec<&Answer> = between.map(|call| &call.answer).collect();
    assert!(
        !answers.is_empty() && answers.iter().all(|answer| **answer == Answer::Unknown),
        "{answers:?}"
    );
    promoted.stop();
    drop(dead);
}
