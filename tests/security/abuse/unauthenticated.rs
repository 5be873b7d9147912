//! Health and reflection, which anybody can call. A load balancer puts all such calls on one
//! connection.

use approval_service::transport::limits::Limits;
use futures_util::{FutureExt, StreamExt, stream};
use test_support::{
    fixture::Fixture,
    harness::{TestServer, assert_error},
    poll::eventually,
    server::LIMITS,
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{
    Code, Status, Streaming,
    transport::{Channel, Endpoint},
};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus,
    health_client::HealthClient,
};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, ServerReflectionResponse,
    server_reflection_client::ServerReflectionClient, server_reflection_request::MessageRequest,
};

use super::{
    check_health,
    peer::{END_HEADERS, HEADERS, Peer, frame, headers},
    server,
};

/// The memory of a server that has the Helm chart's 512 MiB.
const CHART_MEMORY_BYTES: usize = 512 * 1024 * 1024 / 10;

async fn connect(server: &TestServer) -> Channel {
    Endpoint::from_shared(format!("http://{}", server.address)).unwrap().connect().await.unwrap()
}

async fn watch_health(channel: &Channel) -> Result<Streaming<HealthCheckResponse>, Status> {
    let mut client = HealthClient::new(channel.clone());
    let mut statuses = client.watch(HealthCheckRequest::default()).await?.into_inner();
    statuses.message().await?.unwrap();
    Ok(statuses)
}

/// Lists the services this many times, and keeps the call open until the result is dropped.
async fn reflect(
    channel: &Channel,
    host: &str,
    times: usize,
) -> Result<(Streaming<ServerReflectionResponse>, DropGuard), Status> {
    let request = ServerReflectionRequest {
        host: host.to_owned(),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let end = CancellationToken::new();
    let requests = stream::repeat(request).take(times).chain(stream::pending());
    let requests = requests.take_until(end.clone().cancelled_owned());
    let mut client = ServerReflectionClient::new(channel.clone());
    let mut responses = client.server_reflection_info(requests).await?.into_inner();
    for _ in 0..times {
        responses.message().await?.unwrap();
    }
    Ok((responses, end.drop_guard()))
}

#[tokio::test]
async fn health_watchers_are_limited_for_the_whole_server() {
    let server = server(Limits { connections: 100, ..LIMITS }).await;
    let balancer = connect(&server).await;
    let mut watchers = Vec::new();
    for _ in 0..100 {
        watchers.push(watch_health(&balancer).await.unwrap());
    }

    assert_error(watch_health(&balancer).await, Code::Unavailable, "OVERLOADED");
    assert_error(watch_health(&connect(&server).await).await, Code::Unavailable, "OVERLOADED");
    check_health(server.address).await;

    watchers.pop();
    eventually("there is room again", async || watch_health(&balancer).await.is_ok()).await;
    assert_error(watch_health(&balancer).await, Code::Unavailable, "OVERLOADED");
}

#[tokio::test]
async fn reflection_calls_are_limited_for_the_whole_server() {
    let server = server(Limits { memory: CHART_MEMORY_BYTES, ..LIMITS }).await;
    let balancer = connect(&server).await;
    let mut calls = Vec::new();
    for _ in 0..128 {
        calls.push(reflect(&balancer, "", 1).await.unwrap());
    }

    assert_error(reflect(&balancer, "", 1).await, Code::Unavailable, "OVERLOADED");
    assert_error(reflect(&connect(&server).await, "", 1).await, Code::Unavailable, "OVERLOADED");
    watch_health(&balancer).await.unwrap();

    calls.pop();
    eventually("there is room again", async || reflect(&balancer, "", 1).await.is_ok()).await;
}

#[tokio::test]
async fn health_checks_that_never_end_do_not_block_a_probe() {
    let server = server(Limits { memory: 1024 * 1024, ..LIMITS }).await;
    let mut balancer = Peer::new(server.address, &[]).await;
    balancer.call(1, "ListApprovals", "bob").await;
    balancer.read_to(HEADERS).await.unwrap();
    let block = headers("/grpc.health.v1.Health/Check", None);
    for stream in (3..).step_by(2).take(100) {
        balancer.send(&frame(HEADERS, END_HEADERS, stream, &block)).await.unwrap();
    }
    balancer.assert_open().await;

    check_health(server.address).await;

    balancer.assert_open().await;
}

#[tokio::test]
async fn requests_of_one_reflection_call_are_limited() {
    let server = server(LIMITS).await;
    let channel = connect(&server).await;
    let host = "h".repeat(4_000);

    reflect(&channel, &host, 16).await.unwrap();
    assert_error(reflect(&channel, &host, 17).await, Code::InvalidArgument, "FIELD_INVALID");
}

/// No valid name is long.
#[tokio::test]
async fn unauthenticated_requests_have_a_small_size_limit() {
    let server = server(LIMITS).await;
    let mut health = HealthClient::new(connect(&server).await);
    let mut check = async |bytes| {
        let service = "x".repeat(bytes);
        health.check(HealthCheckRequest { service }).await.unwrap_err().code()
    };

    assert_eq!(check(4_000).await, Code::NotFound);
    assert_eq!(check(4_200).await, Code::OutOfRange);
}

#[tokio::test]
async fn unknown_service_can_be_watched_but_not_checked() {
    let Fixture { server, .. } = Fixture::new().await;
    let mut health = HealthClient::new(connect(&server).await);
    let unknown = HealthCheckRequest { service: "shop.Orders".to_owned() };

    let mut statuses = health.watch(unknown.clone()).await.unwrap().into_inner();
    assert_eq!(statuses.message().await.unwrap().unwrap().status(), ServingStatus::ServiceUnknown);
    assert_eq!(health.check(unknown).await.unwrap_err().code(), Code::NotFound);
    assert!(statuses.message().now_or_never().is_none(), "the call stays open");
}
