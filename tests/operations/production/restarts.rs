//! A rolling restart.

use std::time::Duration;

use nix::sys::signal::Signal;
use test_support::{
    database::Database,
    server::{Process, ServerBuilder},
};

use super::load::Load;

/// Stops a server, as an orchestrator does.
pub async fn stop(server: &mut Process) {
    server.signal(Signal::SIGTERM);
    let status = tokio::time::timeout(Duration::from_secs(30), server.child.wait()).await;
    let status = status.expect("within its grace").unwrap();
    assert!(status.success(), "it drains: {status}");
}

/// Starts a server at the address of the one before.
pub async fn start_again(server: &mut Process, url: &str) {
    let listen = server.address.to_string();
    *server = ServerBuilder::new(url).settings(&[("SERVER__LISTEN", &listen)]).spawn().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_rolling_restart_fails_no_operation() {
    let database = Database::new().await;
    let (one, two) = tokio::join!(
        ServerBuilder::new(&database.url).spawn(),
        ServerBuilder::new(&database.url).spawn()
    );
    let mut servers = vec![one, two];
    let addresses: Vec<_> = servers.iter().map(|server| server.address).collect();
    // The gates wait for the approver, so some calls are in progress whenever a server stops.
    let load = Load::start(&addresses, |gate| gate.wait(Duration::from_secs(2))).await;

    for server in [0, 1, 0, 1] {
        load.until_progress().await;
        stop(&mut servers[server]).await;
        load.until_progress().await;
        start_again(&mut servers[server], &database.url).await;
    }
    load.until_progress().await;

    assert_eq!(load.faults(), [""; 0]);
    load.end(servers, &database.owner_url).await;
}
