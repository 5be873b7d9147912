//! A balancer's connections to the servers go silent, as when a firewall forgets them.

use std::time::{Duration, Instant};

use approval_client::proto::{Outcome, RequireApprovalRequest};
use futures_util::future::join_all;
use test_support::{
    database::Database,
    harness::{Caller, request},
    poll::Wait,
};
use tokio::time::timeout;

use super::deployment::{Balancers, Servers};

/// The longest wait that the API allows.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Without the settings in the examples, Caddy and Envoy keep a silent connection for minutes.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Enough to reach both servers twice.
const CALLS_IN_A_ROW: usize = 4;

/// Returns how many calls failed before that.
async fn until_calls_succeed(caller: &Caller) -> usize {
    let mut successes = 0;
    let mut failures = 0;
    let wait = Wait::until("calls succeed again");
    while successes < CALLS_IN_A_ROW {
        if let Ok(Ok(_)) = timeout(CALL_TIMEOUT, caller.ask(request("w1", "secret_write"))).await {
            successes += 1;
        } else {
            successes = 0;
            failures += 1;
            wait.pause().await;
        }
    }
    failures
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs nginx, Caddy and Envoy, and takes a minute"]
async fn balancers_replace_silent_connections_but_keep_those_of_waiting_calls() {
    let database = Database::new().await;
    let servers = Servers::new(&database.url).await;
    let _running = [servers.start(0).await, servers.start(1).await];
    let silenced = Balancers::start(&servers).await;
    // These have no connections yet, so the silence spares them.
    let spared = Balancers::start(&servers).await;
    let callers = join_all(silenced.http.iter().map(|it| it.caller("backend"))).await;
    join_all(callers.iter().map(until_calls_succeed)).await;
    servers.relays.iter().for_each(|relay| relay.silence());

    let start = Instant::now();
    let recoveries = silenced.http.iter().zip(&callers).map(async |(balancer, caller)| {
        let name = balancer.name;
        let failures = timeout(RECOVERY_TIMEOUT, until_calls_succeed(caller)).await.expect(name);
        println!("{name} recovered after {:.0?} and {failures} failed calls", start.elapsed());
        assert!(failures > 0, "{name} had no silent connection");
    });
    let waits = spared.http.iter().map(async |balancer| {
        let wait = Some(MAX_WAIT.try_into().unwrap());
        let waiting = RequireApprovalRequest { wait, ..request(balancer.name, "delete_workspace") };
        let answer = balancer.caller("backend").await.ask(waiting).await.expect(balancer.name);
        assert_eq!(answer.outcome(), Outcome::Pending);
        assert!(start.elapsed() >= MAX_WAIT, "{} ended the wait", balancer.name);
    });
    tokio::join!(join_all(recoveries), join_all(waits));
}
