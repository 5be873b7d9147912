//! The gate over TLS.

use std::time::Duration;

use approval_client::{Builder, Error, Gate};
use test_support::{
    certificates::Authority,
    database::Database,
    program::{Token, bare, run},
    server::ServerBuilder,
};
use tokio::{io::AsyncReadExt, net::TcpListener, time::timeout};

use super::{call_error, operation, pending};

const SERVER_NAME: &str = "approvals.test";

#[tokio::test]
#[ignore = "slow"]
async fn gate_verifies_the_server_and_presents_its_own_certificate() {
    let database = Database::new().await;
    let authority = Authority::new("servers");
    let clients = Authority::new("clients");
    let shown = authority.certify(&[SERVER_NAME, "localhost"]);
    let requester = ("requester", "backend.test");
    let server =
        ServerBuilder::new(&database.url).certificates(&shown, &clients, requester).spawn().await;

    let to = || Gate::builder(format!("https://{}", server.address)).server_name(SERVER_NAME);
    let trusting = || to().ca_certificates(authority.pem()).deadline(Duration::from_secs(30));
    let ask = async |builder: Builder| {
        let gate = builder.connect().await.unwrap();
        gate.require(operation("w1")).await
    };
    let token = Token::of("backend");
    pending(ask(trusting().token_file(token.path())).await);
    let localhost = Gate::builder(format!("https://localhost:{}", server.address.port()));
    pending(ask(localhost.ca_certificates(authority.pem()).token_file(token.path())).await);
    let own = clients.certify(&["backend.test"]);
    pending(ask(trusting().identity(&own.cert, &own.key)).await);
    assert_eq!(call_error(ask(trusting()).await).reason(), "UNAUTHENTICATED");

    let other = Authority::new("others");
    for untrusted in [to(), to().ca_certificates(other.pem()), trusting().server_name("other.test")]
    {
        let untrusted = untrusted.deadline(Duration::from_secs(2));
        let error = call_error(ask(untrusted.token_file(token.path())).await);
        assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    }
}

#[tokio::test]
async fn ca_is_trusted_after_a_byte_order_mark_or_a_missing_newline() {
    let database = Database::new().await;
    let authority = Authority::new("servers");
    let other = Authority::new("others");
    let shown = authority.certify(&["localhost"]);
    let requester = ("requester", "backend.test");
    let server =
        ServerBuilder::new(&database.url).certificates(&shown, &other, requester).spawn().await;
    let url = format!("https://localhost:{}", server.address.port());
    let token = Token::of("backend");

    let ca = authority.pem();
    for bundle in [format!("\u{feff}{ca}"), format!("{}{ca}", other.pem().trim_end())] {
        let builder = Gate::builder(&url).ca_certificates(&bundle).token_file(token.path());
        let gate = builder.deadline(Duration::from_secs(30)).connect().await.unwrap();
        pending(gate.require(operation("w1")).await);

        server.write("bundle.pem", &bundle);
        let mut require = bare(&["require", "w1", "delete_workspace", "--server", &url]);
        require.arg("--ca").arg(server.file("bundle.pem")).arg("--token-file").arg(token.path());
        let held = run(require).await;
        assert_eq!(held.code, Some(3), "{bundle}: {held:?}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_handshake_is_not_abandoned() {
    let balancer = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gate = Gate::builder(format!("https://{}", balancer.local_addr().unwrap()))
        .ca_certificates(Authority::new("servers").pem())
        .deadline(Duration::from_secs(60));
    let gate = gate.connect().await.unwrap();
    let stays_open = async {
        let (mut connection, _) = balancer.accept().await.unwrap();
        let mut hello = Vec::new();
        timeout(Duration::from_secs(3), connection.read_to_end(&mut hello)).await.is_err()
    };

    tokio::select! {
        answer = async { gate.require(operation("w1")).await } => panic!("{:?}", answer.err()),
        stays_open = stays_open => assert!(stays_open),
    }
}
