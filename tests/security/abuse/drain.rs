//! A draining server exits, even if clients stay connected.

use std::time::Duration;

use nix::sys::signal::Signal;
use test_support::{
    certificates::Authority,
    database::Database,
    fixture::Fixture,
    server::{Process, ServerBuilder, write_deployment},
};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};

use super::{
    TEST_TIMEOUT,
    peer::{HEADERS, INITIAL_WINDOW_SIZE, PING, Peer, frame},
};

const DRAIN_GRACE: (&str, &str) = ("SERVER__DRAIN_GRACE", "2s");

async fn ends(process: &mut Process) {
    process.signal(Signal::SIGTERM);
    let exited = timeout(TEST_TIMEOUT, process.child.wait()).await.unwrap();
    assert_eq!(exited.unwrap().code(), Some(0));
}

#[tokio::test]
#[ignore = "slow"]
async fn drain_finishes_despite_silent_and_stalled_peers() {
    let database = Database::new().await;
    let mut process = ServerBuilder::new(&database.url).settings(&[DRAIN_GRACE]).spawn().await;

    let _silent = TcpStream::connect(process.address).await.unwrap();

    let mut reads_nothing = Peer::new(process.address, &[]).await;
    let pings = frame(PING, 0, 0, &[0; 8]).repeat(10_000);
    while let Ok(sent) = timeout(Duration::from_millis(500), reads_nothing.send(&pings)).await {
        sent.expect("not closed yet");
    }

    let mut takes_nothing = Peer::new(process.address, &[(INITIAL_WINDOW_SIZE, 0)]).await;
    for (stream, call) in [(1, "GetPolicy"), (3, "WatchApprovals")] {
        takes_nothing.call(stream, call, "viewer").await;
        takes_nothing.read_to(HEADERS).await.expect("the beginning of an answer");
    }

    let mut says_half = Peer::new(process.address, &[]).await;
    says_half.begin(1, "RequireApproval", "backend").await;

    ends(&mut process).await;
    process.logs("the grace period is over").await;
}

#[tokio::test]
async fn drain_finishes_despite_an_unfinished_handshake() {
    let database = Database::new().await;
    let dir = tempfile::tempdir().unwrap();
    let tls = r#"
        [server.tls]
        cert = "server.pem"
        key = "server.key"
"#;
    write_deployment(dir.path(), &database.url, tls);
    Authority::new("servers").certify(&["authority.test"]).write(dir.path());
    let mut process = Process::of(dir).await;
    let mut begins = TcpStream::connect(process.address).await.unwrap();
    begins.write_all(&[0x16, 0x03, 0x01, 0x02, 0x00, 0x01]).await.unwrap();
    ends(&mut process).await;
}

/// Such connections don't delay the drain, so it completes.
#[tokio::test]
async fn drain_does_not_wait_for_connections_without_a_preface() {
    use approval_service::server::Drained;
    let Fixture { server, .. } = Fixture::new().await;
    let _silent = TcpStream::connect(server.address).await.unwrap();
    super::assert_others_are_served(server.address).await;
    assert_eq!(server.drain().await, Drained::Completely);
}
