//! Idle connections, and too many connections.

use std::{net::SocketAddr, process::Stdio, time::Duration};

use approval_client::proto::{RequireApprovalRequest, WatchApprovalsRequest};
use approval_service::transport::limits::Limits;
use futures_util::future::join_all;
use nix::sys::signal::Signal;
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::{Caller, TestServer, request},
    poll::eventually,
    server::{LIMITS, ServerBuilder, start, write_deployment},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::Command,
    time::timeout,
};
use tonic::transport::Endpoint;

use super::{
    TEST_TIMEOUT, assert_others_are_served, check_health,
    peer::{HEADERS, INITIAL_WINDOW_SIZE, PING, Peer, SETTINGS},
};

async fn server(connections: usize) -> TestServer {
    super::server(Limits { connections, ..LIMITS }).await
}

fn is_open(socket: &TcpStream) -> bool {
    match socket.try_read(&mut [0; 4096]) {
        Ok(read) => read > 0,
        Err(error) => error.kind() == std::io::ErrorKind::WouldBlock,
    }
}

async fn connect(address: SocketAddr) -> TcpStream {
    TcpStream::connect(address).await.unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn connections_without_a_complete_request_are_closed() {
    let server = server(100).await;
    let mut sockets = Vec::new();
    for sent in ["", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r", "PR"] {
        let mut socket = connect(server.address).await;
        socket.write_all(sent.as_bytes()).await.unwrap();
        sockets.push(socket);
    }
    assert_others_are_served(server.address).await;
    for mut socket in sockets {
        let end = timeout(TEST_TIMEOUT, socket.read(&mut [0])).await.unwrap();
        assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
    }
}

/// A subscriber's machine is gone, but its TCP connection is still open.
#[tokio::test]
#[ignore = "slow"]
async fn connections_without_a_ping_response_are_closed() {
    let database = Database::new().await;
    let limits = Limits { ping_interval: Duration::from_secs(3), ..LIMITS };
    let server = ServerBuilder::new(&database.url).limits(limits).start().await;

    let [mut gone, mut quiet] =
        [Peer::new(server.address, &[]).await, Peer::new(server.address, &[]).await];
    for peer in [&mut gone, &mut quiet] {
        peer.call(1, "WatchApprovals", "viewer").await;
        peer.read_to(HEADERS).await.expect("the beginning of the stream");
    }

    let alive = async {
        for _ in 0..3 {
            quiet.read_to(PING).await.unwrap();
        }
    };
    let closed = async { while gone.read_silently().await.is_some() {} };
    timeout(TEST_TIMEOUT, async { tokio::join!(alive, closed) }).await.unwrap();
}

/// Connections that send nothing, and HTTP/2 connections without a credential.
#[tokio::test]
async fn idle_connections_are_evicted_for_new_ones() {
    const MAX_CONNECTIONS: usize = 10;
    let server = server(MAX_CONNECTIONS).await;
    let viewer = server.caller("viewer").await;
    let mut stream = viewer.watch(WatchApprovalsRequest::default()).await.unwrap();
    stream.message().await.unwrap().unwrap();

    let idle = server.caller("backend").await;
    idle.require("w1", "delete_workspace").await;

    let mut flood = Vec::new();
    for number in 0..10 * MAX_CONNECTIONS {
        if number % 2 == 0 {
            flood.push(connect(server.address).await);
        } else {
            let mut peer = Peer::new(server.address, &[]).await;
            // It may have been evicted already.
            let _ = peer.read_to(SETTINGS).await;
            flood.push(peer.socket);
        }
        if number % MAX_CONNECTIONS == 0 {
            assert_others_are_served(server.address).await;
        }
    }

    eventually("there are no more than there are seats for", async || {
        flood.iter().filter(|socket| is_open(socket)).count() < MAX_CONNECTIONS
    })
    .await;

    // Connections that never made a call did not evict those with a current or earlier call.
    idle.require("w2", "delete_workspace").await;
    let event = stream.message().await.unwrap().unwrap();
    assert!(event.message.is_some());
}

#[tokio::test]
async fn a_new_connection_is_refused_if_all_others_are_in_use() {
    const MAX_CONNECTIONS: usize = 5;
    let server = server(MAX_CONNECTIONS).await;

    let wait = Some(prost_types::Duration { seconds: 60, nanos: 0 });
    let mut callers = Vec::new();
    // Streams alone cannot fill the server, so these are calls whose responses nobody reads.
    for _ in 0..MAX_CONNECTIONS {
        let mut peer = Peer::new(server.address, &[(INITIAL_WINDOW_SIZE, 0)]).await;
        peer.call(1, "GetPolicy", "viewer").await;
        peer.read_to(HEADERS).await.unwrap();
        callers.push(peer);
    }

    let mut one_more = connect(server.address).await;
    let end = timeout(Duration::from_secs(5), one_more.read(&mut [0])).await;
    assert!(matches!(end, Ok(Ok(0) | Err(_))), "it is not left waiting: {end:?}");

    let asked = RequireApprovalRequest { wait, ..request("w1", "delete_workspace") };
    let endpoint = Endpoint::from_shared(format!("http://{}", server.address)).unwrap();
    let refused = match endpoint.connect().await {
        Ok(channel) => Caller::over(channel, None).ask(asked).await.is_err(),
        Err(_) => true,
    };
    assert!(refused);

    drop(callers.pop());
    eventually("there is room again", async || {
        let endpoint = endpoint.clone();
        endpoint.connect().await.is_ok()
            && timeout(TEST_TIMEOUT, probe(&endpoint)).await.is_ok_and(|ok| ok)
    })
    .await;
}

async fn probe(endpoint: &Endpoint) -> bool {
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
    match endpoint.connect().await {
        Ok(channel) => {
            HealthClient::new(channel).check(HealthCheckRequest::default()).await.is_ok()
        }
        Err(_) => false,
    }
}

/// After a restart, nginx opens a connection for each stream at once.
#[tokio::test]
async fn burst_of_connections_waits_for_a_busy_server() {
    let Fixture { server, .. } = Fixture::spawn().await;
    server.signal(Signal::SIGSTOP);

    let burst = join_all((0..300).map(|_| connect(server.address)));

    timeout(Duration::from_secs(30), burst).await.expect("the backlog should hold them all");
}

/// A process may open fewer files than the configuration has connections.
#[tokio::test]
#[ignore = "slow"]
async fn a_server_survives_running_out_of_file_descriptors() {
    const MAX_OPEN_FILES: usize = 100;
    let database = Database::new().await;
    let dir = tempfile::tempdir().unwrap();
    let config = write_deployment(dir.path(), &database.url, "");

    let mut command = Command::new("sh");
    command
        .arg("-c")
        .arg(format!("ulimit -Sn 64 && ulimit -Hn {MAX_OPEN_FILES} && exec \"$@\""))
        .arg("sh");
    command.arg(test_support::program::server_path()).arg("serve").arg("--config").arg(config);
    command.kill_on_drop(true).stderr(Stdio::null());
    let (_child, address) = start(command).await;

    let mut flood = Vec::new();
    for _ in 0..3 * MAX_OPEN_FILES {
        flood.push(connect(address).await);
    }

    assert_others_are_served(address).await;
    check_health(address).await;
}
