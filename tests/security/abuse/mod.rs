//! Malicious and broken clients: their resource use is bounded, and other clients are still served.

use std::{net::SocketAddr, time::Duration};

use approval_service::transport::limits::Limits;
use test_support::{
    database::Database,
    harness::Caller,
    server::{ServerBuilder, TestServer},
};
use tokio::time::timeout;
use tonic::transport::Endpoint;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

mod answers;
mod calls;
mod connections;
mod drain;
mod frames;
mod memory;
mod peer;
mod shared_connection;
mod streams;
mod unauthenticated;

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
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let channel = endpoint.connect().await.unwrap();
    HealthClient::new(channel).check(HealthCheckRequest::default()).await.unwrap();
}

async fn server(limits: Limits) -> TestServer {
    ServerBuilder::new(&Database::new().await.url).limits(limits).start().await
}
