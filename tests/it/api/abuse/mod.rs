//! Malicious and broken clients: their resource use is bounded, and other clients are still served.

use std::{net::SocketAddr, time::Duration};

use tokio::time::timeout;
use tonic::transport::Endpoint;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use crate::{harness::Caller, poll::eventually};

mod answers;
mod calls;
mod connections;
mod drain;
mod frames;
mod memory;
mod peer;
mod streams;

/// Longer than anything here takes, the server's peer timeouts included.
const TEST_TIMEOUT: Duration = Duration::from_secs(240);

/// An honest caller on a connection of its own, and a health check on another, are answered.
async fn assert_others_are_served(address: SocketAddr) {
    let served = timeout(TEST_TIMEOUT, async {
        Caller::new(address, "backend-2").await.require("honest", "delete_workspace").await;
        check_health(address).await;
    });
    served.await.expect("served while it goes on");
}

/// Uses a new connection, as a probe does.
async fn check_health(address: SocketAddr) {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address");
    let channel = endpoint.connect().await.expect("a connection");
    HealthClient::new(channel).check(HealthCheckRequest::default()).await.expect("healthy");
}

/// Waits until a condition is true. Also fails if one check hangs.
async fn until(what: &str, holds: impl AsyncFnMut() -> bool) {
    let waited = timeout(TEST_TIMEOUT, eventually(what, holds));
    waited.await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}
