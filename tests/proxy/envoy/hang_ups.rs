//! Envoy sends all its checks on one connection, and cancels the check of a sender that hangs up.

use std::time::Duration;

use futures_util::future::join_all;
use nix::sys::signal::Signal;
use test_support::{backend::Backend, database::Database, envoy::Envoy, server::ServerBuilder};
use tokio::time::timeout;

use super::{CONFIG, policy};

const SENDER_TIMEOUT: Duration = Duration::from_millis(300);

/// The server is frozen, so it finds the checks already cancelled, as a busy server does.
#[tokio::test]
#[ignore = "needs Envoy"]
async fn senders_that_hang_up_fail_no_other_request() {
    let database = Database::new().await;
    let server = ServerBuilder::new(&database.url).policy(&policy()).config(CONFIG).spawn().await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;
    assert_eq!(envoy.send("GET /first", &[], "").await.status, 200);

    server.signal(Signal::SIGSTOP);
    let hang_ups = async {
        for _ in 0..3 {
            join_all((0..50).map(|_| timeout(SENDER_TIMEOUT, envoy.delete("w1")))).await;
        }
        server.signal(Signal::SIGCONT);
    };
    let (patient, ()) = tokio::join!(envoy.send("GET /second", &[], ""), hang_ups);

    assert_eq!(patient.status, 200);
}
