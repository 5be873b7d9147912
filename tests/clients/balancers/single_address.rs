//! Each library with the address of a single server, over TLS and without a balancer.

use std::{fs, net::SocketAddr, time::Duration};

use approval_client::proto::ApprovalState;
use tempfile::NamedTempFile;
use test_support::{
    database::Database, fixture::Fixture, poll::eventually, program::Token, relay::Relay,
};

use super::{
    deployment::{self, Servers},
    drivers::{Client, Credential, Settings},
};

const DEFAULT_DEADLINE_SECONDS: u64 = 10;

/// Makes three of every four new requests fail, as if the database were restarting.
const FAIL_MOST_REQUESTS: &str = "
    CREATE SEQUENCE public.attempts;
    CREATE FUNCTION approval_authority.fail() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
    BEGIN
        IF nextval('public.attempts') % 4 <> 0 THEN RAISE cannot_connect_now; END IF;
        RETURN NEW;
    END $$;
    CREATE TRIGGER fail BEFORE INSERT ON approval_authority.approvals
        FOR EACH ROW EXECUTE FUNCTION approval_authority.fail()";

/// The files that a gate reads.
struct GateFiles {
    ca: NamedTempFile,
    token: Token,
}

impl GateFiles {
    fn new(servers: &Servers) -> Self {
        let ca = NamedTempFile::new().unwrap();
        fs::write(&ca, servers.ca.pem()).unwrap();
        Self { ca, token: Token::of("backend") }
    }

    fn settings(&self, address: SocketAddr, deadline: u64) -> Settings {
        Settings {
            url: format!("https://{address}"),
            ca: self.ca.path().to_owned(),
            credential: Credential::Token { token_file: self.token.path() },
            deadline,
            wait: 0,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go, Python and Node.js"]
async fn approved_answer_survives_a_silent_connection() {
    let Fixture { database, alice, .. } = Fixture::with_policy(&deployment::policy()).await;
    let servers = Servers::new(&database.url).await;
    let server = servers.start(0).await;
    let files = GateFiles::new(&servers);
    for client in Client::libraries().await {
        let name = client.name;
        let relay = Relay::new(server.address, Duration::ZERO).await;
        let gate = files.settings(relay.address, DEFAULT_DEADLINE_SECONDS);
        assert_eq!(client.require(&gate, name).await, "pending", "{name}");
        let approval = alice.approve(&alice.newest().await.id).await;

        relay.pause(true);
        let lose_answer = async {
            alice.until_state(&approval.id, ApprovalState::Consumed).await;
            relay.silence();
            relay.pause(false);
        };
        let (result, ()) = tokio::join!(client.require(&gate, name), lose_answer);
        assert_eq!(result, "permitted", "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go, Python and Node.js"]
async fn error_from_the_authority_opens_no_second_connection() {
    let database = Database::new().await;
    database.execute(FAIL_MOST_REQUESTS).await;
    let servers = Servers::new(&database.url).await;
    let server = servers.start(0).await;
    let files = GateFiles::new(&servers);
    for client in Client::libraries().await {
        let name = client.name;
        let relay = Relay::new(server.address, Duration::ZERO).await;
        let gate = files.settings(relay.address, 120);
        assert_eq!(client.require(&gate, name).await, "pending", "{name}");
        assert_eq!(relay.connections(), 1, "{name}");
    }
}

/// One client at a time, because a Python process with an asyncio channel also drives the
/// connections of its synchronous channels.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go, Python and Node.js"]
async fn clients_reconnect_after_a_restart() {
    let database = Database::new().await;
    let servers = Servers::new(&database.url).await;
    let mut server = servers.start(0).await;
    let files = GateFiles::new(&servers);
    let gate = files.settings(server.address, DEFAULT_DEADLINE_SECONDS);
    for client in Client::libraries().await {
        let name = client.name;
        assert_eq!(client.require(&gate, name).await, "pending", "{name}");
        server.child.kill().await.unwrap();
        let error = client.require(&gate, name).await;
        assert!(error.contains("the authority is unavailable"), "{name}: {error}");

        server = servers.start(0).await;
        eventually(&format!("{name} has reconnected"), async || {
            client.require(&gate, name).await == "pending"
        })
        .await;
    }
}
