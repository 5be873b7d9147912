//! A call that runs out of time is told whose fault that is.

use std::net::SocketAddr;

use approval_engine::auth::permissions::Rpc;
use approval_limits::Limit::Reads;
use test_support::{
    database::Database, fixture::Fixture, harness::refusal, poll::eventually, raw_http,
    relay::Relay, server::ServerBuilder,
};
use tonic::{Code, Status};

use super::{AliceTurns, start};

const ALICE: &str = "Bearer alice-token-for-tests";

/// The error's reason. It uses plain HTTP, because a gRPC client would enforce the deadline itself.
async fn get_policy_within(address: SocketAddr, milliseconds: &str) -> String {
    let line = format!("POST {}", Rpc::GetPolicy.path());
    let headers = [
        ("authorization", ALICE),
        ("content-type", "application/json"),
        ("connect-timeout-ms", milliseconds),
    ];
    let error = raw_http::send(address, &line, &headers, "{}").await.json();
    let mut details = error["details"].as_array().unwrap().iter();
    details.find_map(|detail| detail["debug"]["reason"].as_str()).unwrap().to_owned()
}

#[tokio::test]
async fn call_behind_its_principals_reads_gets_too_many_calls() {
    let (Fixture { server, .. }, turns) = start().await;
    let _held = turns.hold(&[Reads]).await;

    // On a busy machine, the server's poll can be late.
    eventually("the caller is blamed", async || {
        get_policy_within(server.address, "50").await == "TOO_MANY_CALLS"
    })
    .await;
}

#[tokio::test]
async fn queued_call_gets_store_unavailable_once_the_database_stalls() {
    let database = Database::new().await;
    let relay = Relay::to_database(&database.url).await;
    let server = ServerBuilder::new(&relay.url).start().await;
    let turns = AliceTurns(server.service().await);
    let _held = turns.hold(&[Reads]).await;
    eventually("the poll succeeds", async || turns.0.stops().is_poll_succeeding()).await;

    relay.swallow();

    eventually("the database is blamed", async || {
        get_policy_within(server.address, "50").await == "STORE_UNAVAILABLE"
    })
    .await;
}

#[tokio::test]
async fn nearly_spent_deadline_is_exceeded_over_plain_http() {
    let Fixture { server, .. } = Fixture::new().await;

    assert_eq!(get_policy_within(server.address, "4").await, "DEADLINE_TOO_SHORT");
}

#[tokio::test]
async fn nearly_spent_deadline_is_exceeded_over_grpc() {
    let Fixture { server, .. } = Fixture::new().await;
    // A bare HTTP/2 client, because tonic's would enforce the deadline itself.
    let socket = tokio::net::TcpStream::connect(server.address).await.unwrap();
    let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let request =
        http::Request::post(format!("http://{}{}", server.address, Rpc::GetPolicy.path()))
            .header("authorization", ALICE)
            .header("content-type", "application/grpc")
            .header("grpc-timeout", "4500u")
            .body(())
            .unwrap();

    let (response, _) = client.send_request(request, true).unwrap();

    let status = Status::from_header_map(response.await.unwrap().headers()).unwrap();
    assert_eq!(refusal(&status), (Code::DeadlineExceeded, "DEADLINE_TOO_SHORT".to_owned()));
}
