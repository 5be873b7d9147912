//! Every client behind real load balancers. In each scene, all clients wait for a decision and
//! follow its events through every balancer at once, so the fault happens only once.

use std::{
    fs,
    net::SocketAddr,
    time::{Duration, Instant},
};

use approval_client::proto::{
    Approval, ApprovalState, EventType, ListApprovalsRequest, WatchApprovalsRequest,
};
use futures_util::future::join_all;
use test_support::{
    certificates::ending_in,
    database::Database,
    harness::{Caller, refusal},
    poll::Wait,
    program::Token,
    server::{Process, ServerBuilder},
    tool::tool,
};
use tokio::{process::Command, time::timeout};

use self::{
    deployment::{Balancer, Balancers, CLIENT_NAME, Servers},
    drivers::{Client, Credential, Settings},
};

mod deployment;
mod drivers;
mod full_load;
mod neighbours;
mod silence;
mod single_address;

/// Long enough for every client to connect twice on a busy machine.
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(20);

const SCENE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug)]
enum Scene {
    /// Both servers are killed, and start again.
    Restart,
    /// The connections to the servers break after the approvals were consumed.
    LostResponse,
    /// One server after the other drains, and starts again.
    RollingRestart,
    /// The client certificate is replaced, and the old one expires.
    RenewedCertificate,
}

struct Stage {
    clients: Vec<Client>,
    servers: Servers,
    balancers: Balancers,
    token: Token,
    /// An approver at a third server, which the faults don't affect.
    alice: Caller,
}

/// One client behind one balancer, with its own workspace.
#[derive(Clone)]
struct Part<'a> {
    client: &'a Client,
    gate: Settings,
    workspace: String,
    /// `None` behind the TCP balancer.
    balancer: Option<&'a Balancer>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs nginx, Caddy, Envoy, Go, Python and Node.js"]
async fn every_client_survives_each_scene_behind_each_balancer() {
    let (clients, database) = tokio::join!(Client::all(), Database::new());
    let observer = ServerBuilder::new(&database.url).policy(&deployment::policy()).start().await;
    let servers = Servers::new(&database.url).await;
    let mut running = vec![servers.start(0).await, servers.start(1).await];
    let balancers = Balancers::start(&servers).await;
    let alice = observer.caller("alice").await;
    let stage = Stage { clients, servers, balancers, token: Token::of("backend"), alice };

    for scene in [Scene::Restart, Scene::LostResponse, Scene::RollingRestart] {
        stage.play(scene, &mut running).await;
    }
    // Both take their time, and neither disturbs the other.
    let checks = stage.balancers.http.iter().map(|balancer| stage.check_configuration(balancer));
    tokio::join!(stage.play(Scene::RenewedCertificate, &mut running), join_all(checks));
}

impl Stage {
    /// Every client must be permitted by the one approval that it requested, and see each of its
    /// events once.
    async fn play(&self, scene: Scene, running: &mut Vec<Process>) {
        let parts = self.parts(scene);
        let expiry = Instant::now() + CERTIFICATE_LIFETIME;
        let expiring =
            self.servers.ca.certify_with(&[CLIENT_NAME], ending_in(CERTIFICATE_LIFETIME));
        fs::write(self.balancers.file("client.pem"), expiring.cert).unwrap();
        fs::write(self.balancers.file("client.key"), expiring.key).unwrap();
        let calls = join_all(parts.iter().map(async |part| {
            let mut result = "pending".to_owned();
            // A server that drains ends the wait.
            while result == "pending" {
                result = part.client.require(&part.gate, &part.workspace).await;
            }
            assert_eq!(result, "permitted", "{}", part.workspace);
        }));
        let fault = async {
            self.until(&parts, ApprovalState::Pending).await;
            match scene {
                Scene::Restart => self.restart(&parts, running).await,
                Scene::LostResponse => self.lose_responses(&parts).await,
                Scene::RollingRestart => self.restart_in_turn(&parts, running).await,
                Scene::RenewedCertificate => self.renew_certificate(&parts, expiry).await,
            }
            expect_event(&parts, EventType::Approved).await;
            expect_event(&parts, EventType::Consumed).await;
        };
        let played = timeout(SCENE_TIMEOUT, async { tokio::join!(calls, fault) }).await;
        played.unwrap_or_else(|_| panic!("{scene:?} timed out"));
        self.until(&parts, ApprovalState::Consumed).await;
    }

    async fn restart(&self, parts: &[Part<'_>], running: &mut Vec<Process>) {
        expect_event(parts, EventType::Requested).await;
        for mut server in running.drain(..) {
            server.child.kill().await.unwrap();
        }
        // Meanwhile, the waiting calls get the same answers.
        join_all(parts.iter().map(async |part| {
            let impatient = Settings { deadline: 5, wait: 0, ..part.gate.clone() };
            let error = part.client.require(&impatient, "outage").await;
            let words = ["the authority is unavailable", part.balancer.unwrap().outage];
            assert!(words.iter().all(|words| error.contains(words)), "{}: {error}", part.workspace);
        }))
        .await;
        running.extend([self.servers.start(0).await, self.servers.start(1).await]);
        self.approve(parts).await;
    }

    async fn lose_responses(&self, parts: &[Part<'_>]) {
        expect_event(parts, EventType::Requested).await;
        self.servers.relays.iter().for_each(|relay| relay.pause(true));
        self.approve(parts).await;
        // The others lose the response that ends their wait.
        let consuming = parts.iter().filter(|part| part.client.consumes_while_waiting()).cloned();
        self.until(&Vec::from_iter(consuming), ApprovalState::Consumed).await;
        for relay in &self.servers.relays {
            relay.cut();
            relay.pause(false);
        }
    }

    async fn restart_in_turn(&self, parts: &[Part<'_>], running: &mut Vec<Process>) {
        expect_event(parts, EventType::Requested).await;
        for server in 0..running.len() {
            running.remove(0).stop().await;
            running.push(self.servers.start(server).await);
        }
        self.approve(parts).await;
    }

    async fn renew_certificate(&self, parts: &[Part<'_>], expiry: Instant) {
        let renewed = self.servers.ca.certify(&[CLIENT_NAME]);
        fs::write(self.balancers.file("client.key"), renewed.key).unwrap();
        // Each subscription makes a new connection, while the files don't match.
        expect_event(parts, EventType::Requested).await;
        fs::write(self.balancers.file("client.pem"), renewed.cert).unwrap();
        tokio::time::sleep_until(expiry.into()).await;
        self.approve(parts).await;
    }

    /// A long token fits nginx's buffers, `buf curl` works, and a stream outlives Envoy's default
    /// timeout. Our clients would hide the end of a stream, so this uses the generated one.
    async fn check_configuration(&self, balancer: &Balancer) {
        let channel = balancer.connect().await;
        let caller =
            |token: &str| Caller::over(channel.clone(), format!("Bearer {token}").parse().ok());
        let refused = caller(&"X".repeat(14_000)).list(Default::default()).await.unwrap_err();
        assert_eq!(refusal(&refused).1, "UNAUTHENTICATED", "{}: {refused:?}", balancer.name);

        // It finds the method by reflection.
        let mut buf = Command::new(tool("buf"));
        buf.args(["curl", "--protocol", "grpc", "--data", "{}", "--cacert"])
            .arg(self.balancers.file("ca.pem"));
        buf.args(["--header", "authorization: Bearer alice-token-for-tests"]);
        buf.arg(format!("https://{}/approvals.v1.ApprovalService/GetStatus", balancer.address));
        let output = buf.output().await.unwrap();
        assert!(output.status.success(), "{}: {output:?}", balancer.name);

        let opened = caller("alice-token-for-tests").watch(WatchApprovalsRequest::default()).await;
        let mut stream = opened.unwrap();
        let start = Instant::now();
        while start.elapsed() < Duration::from_secs(16) {
            stream.message().await.expect(balancer.name).expect(balancer.name);
        }
    }

    fn parts(&self, scene: Scene) -> Vec<Part<'_>> {
        let file = |name| self.balancers.file(name);
        let (credential, routes): (_, Vec<(SocketAddr, Option<&Balancer>)>) = match scene {
            Scene::Restart | Scene::LostResponse | Scene::RollingRestart => (
                Credential::Token { token_file: self.token.path() },
                self.balancers.http.iter().map(|it| (it.address, Some(it))).collect(),
            ),
            Scene::RenewedCertificate => (
                Credential::Certificate { cert: file("client.pem"), key: file("client.key") },
                vec![(self.balancers.tcp, None)],
            ),
        };
        let mut parts = Vec::new();
        for (address, balancer) in routes {
            let url = format!("https://{address}");
            let credential = credential.clone();
            let gate = Settings { url, ca: file("ca.pem"), credential, deadline: 120, wait: 60 };
            for client in &self.clients {
                let via = balancer.map_or("tcp", |balancer| balancer.name);
                let workspace = format!("{scene:?}-{}-{via}", client.name).to_lowercase();
                parts.push(Part { client, gate: gate.clone(), workspace, balancer });
            }
        }
        parts
    }

    /// Waits until each part has an approval in this state, and returns them.
    async fn until(&self, parts: &[Part<'_>], state: ApprovalState) -> Vec<Approval> {
        let workspace_ids = parts.iter().map(|part| part.workspace.clone()).collect();
        let request = ListApprovalsRequest { workspace_ids, ..Default::default() };
        let wait = Wait::until("all approvals have the state");
        loop {
            let all = self.alice.list(request.clone()).await.unwrap().approvals;
            assert!(all.len() <= parts.len(), "an approval was wasted: {all:#?}");
            if all.len() == parts.len() && all.iter().all(|approval| approval.state() == state) {
                return all;
            }
            wait.pause().await;
        }
    }

    async fn approve(&self, parts: &[Part<'_>]) {
        let pending = self.until(parts, ApprovalState::Pending).await;
        join_all(pending.iter().map(|approval| self.alice.approve(&approval.id))).await;
    }
}

async fn expect_event(parts: &[Part<'_>], expected: EventType) {
    join_all(parts.iter().map(async |part| {
        if let Some(event) = part.client.next_event(&part.gate, &part.workspace).await {
            assert_eq!(event, i32::from(expected).to_string(), "{}: {expected:?}", part.workspace);
        }
    }))
    .await;
}
