//! No secret appears in the most verbose log, responses, metrics, spans or process titles. The test
//! runs the binary through successes and failures, and searches its output for every secret.

use std::{fs, path::Path, process::Stdio, time::Duration};

use approval_client::proto::{GetPolicyRequest, WatchApprovalsRequest};
use approval_engine::auth::tokens;
use jiff::Timestamp;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use tempfile::TempDir;
use test_support::{
    certificates::{Authority, Certified},
    collector::Collector,
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, context, request},
    issuer::{Key, published},
    metrics::get,
    program::approvalctl,
    server::{policy_text, program, tokens_text},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::{Child, Command},
    sync::watch,
};
use tonic::{
    Code, Status,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity},
};

use crate::credentials::database_tls::{self, TlsDatabase};

/// The name that the service's certificate is for.
const SERVER_NAME: &str = "authority.test";

/// The output of all commands, and all responses to callers.
#[derive(Clone)]
struct Transcript(watch::Sender<String>);

impl Transcript {
    fn add(&self, text: &str) {
        self.0.send_modify(|transcript| transcript.extend([text, "\n"]));
    }

    /// The complete status, including its details.
    fn add_refusal<T: std::fmt::Debug>(&self, answer: Result<T, Status>, code: Code) {
        let status = answer.unwrap_err();
        assert_eq!(status.code(), code, "{status:?}");
        self.add(&format!("{status:?} {}", String::from_utf8_lossy(status.details())));
    }

    /// Collects the output of a stream.
    fn follow(&self, stream: impl AsyncRead + Unpin + Send + 'static) {
        let transcript = self.clone();
        let mut lines = BufReader::new(stream).lines();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                transcript.add(&line);
            }
        });
    }

    /// Waits until something has been printed so many times.
    async fn until(&self, words: &str, times: usize) {
        let mut transcript = self.0.subscribe();
        let there = transcript.wait_for(|transcript| transcript.matches(words).count() >= times);
        let there = tokio::time::timeout(Duration::from_secs(30), there).await;
        assert!(there.is_ok(), "{words:?} is not printed {times} times");
    }
}

/// A deployment with a secret of every kind in it.
struct Deployment {
    dir: TempDir,
    database: TlsDatabase,
    authority: Authority,
    clients: Authority,
    issuer: Key,
    shown: Certified,
    transcript: Transcript,
    collector: Collector,
    /// The name and the text of each secret.
    secrets: Vec<(&'static str, String)>,
}

const VALID_TOKEN: &str = "backend-token-for-tests";
const UNKNOWN_TOKEN: &str = "aa_unknown-token-for-tests";
const RAW_TOKEN: &str = "aa_raw-token-for-tests-where-a-hash-belongs";
const WRONG_PASSWORD: &str = "another-password-for-tests";
const COLLECTOR_TOKEN: &str = "collector-token-for-tests";
const CONTEXT: &str = "what-is-written-for-tests";

impl Deployment {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let database = TlsDatabase::new().await;
        database.show(&database.authority.certify(&[database_tls::NAME])).await;
        let authority = Authority::new("servers");
        let clients = Authority::new("clients");
        let shown = authority.certify(&[SERVER_NAME]);
        let issuer = Key::ed();
        shown.write(dir.path());
        let write = |file: &str, text: &str| {
            fs::write(dir.path().join(file), text).unwrap();
        };
        write("clients.pem", &clients.pem());
        write("keys.json", &published(&[issuer.jwk("k")]));
        write("tokens.toml", &tokens_text());
        write("policy.toml", &policy_text());
        let url = database.url(database_tls::NAME, "");
        let ca = database.ca();
        let collector = Collector::new().await;
        write(
            "approval-authority.toml",
            &format!(
                r#"
                [server]
                listen = "127.0.0.1:0"
                [server.tls]
                cert = "server.pem"
                key = "server.key"
                client_ca = "clients.pem"
                [admin]
                listen = "127.0.0.1:0"
                [database]
                url = {url:?}
                ca = {ca:?}
                [auth.tokens]
                file = "tokens.toml"
                [auth.mtls]
                subject = "uri"
                [auth.jwt.corp]
                issuer = "https://corp.example"
                audience = "a"
                jwks = "keys.json"
                [policy]
                file = "policy.toml"
                {}
"#,
                collector.config()
            ),
        );
        let mut secrets = vec![
            ("a token", VALID_TOKEN.to_owned()),
            ("a token that is wrong", UNKNOWN_TOKEN.to_owned()),
            ("a token in a file where a hash belongs", RAW_TOKEN.to_owned()),
            ("the database's password", database_tls::PASSWORD.to_owned()),
            ("a password that is wrong", WRONG_PASSWORD.to_owned()),
            ("what an approval is about", CONTEXT.to_owned()),
            ("the collector's token", COLLECTOR_TOKEN.to_owned()),
        ];
        let lines = shown.key.lines().filter(|line| !line.starts_with("-----"));
        secrets.extend(lines.map(|line| ("the key", line.to_owned())));
        let transcript = Transcript(watch::Sender::new(String::new()));
        Self { dir, database, authority, clients, issuer, shown, transcript, collector, secrets }
    }

    fn file(&self, name: &str) -> std::path::PathBuf {
        self.dir.path().join(name)
    }

    fn command(&self, arguments: &[&str], file: &Path) -> Command {
        let mut command = if arguments[0] == "policy" { approvalctl() } else { program() };
        command.args(arguments).arg(file).env("RUST_LOG", "trace").kill_on_drop(true);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a command to its end.
    async fn run(&self, mut command: Command, succeeds: bool) {
        let output = command.output().await.unwrap();
        for printed in [&output.stdout, &output.stderr] {
            self.transcript.add(&String::from_utf8_lossy(printed));
        }
        assert_eq!(
            output.status.success(),
            succeeds,
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    /// Runs commands that report mistakes in their input.
    async fn run_invalid_commands(&self) {
        let config = self.file("approval-authority.toml");
        let wrong = self.database.url(database_tls::NAME, "");
        let wrong = wrong.must_replace(database_tls::PASSWORD, WRONG_PASSWORD);
        for (key, value) in [
            ("DATABASE__URL", wrong.clone()),
            ("DATABASE__URL", format!("{wrong} sslmode=verify-ca")),
            ("DATABASE__URL", format!("postgres://u:{WRONG_PASSWORD}@h:port/d")),
            ("SERVER__LISTEN", wrong.clone()),
            ("DATABASE__PASSWORD", WRONG_PASSWORD.to_owned()),
        ] {
            let mut command = self.command(&["migrate", "--config"], &config);
            command.env(format!("APPROVAL_AUTHORITY_{key}"), value);
            self.run(command, false).await;
        }
        for (arguments, file) in [
            (&["policy", "check"][..], "approval-authority.toml"),
            (&["policy", "check"], "server.key"),
            (&["serve", "--config"], "server.key"),
            (&["migrate", "--config"], "keys.json"),
        ] {
            self.run(self.command(arguments, &self.file(file)), false).await;
        }
        let entry = tokens::entry("ci", RAW_TOKEN, &[]).unwrap();
        let hash = entry.split('"').find(|text| text.len() == 64).unwrap();
        fs::write(self.file("tokens.toml"), entry.must_replace(hash, RAW_TOKEN)).unwrap();
        self.run(self.command(&["serve", "--config"], &config), false).await;
        fs::write(self.file("tokens.toml"), tokens_text()).unwrap();
    }

    async fn channel(&self, port: u16, certified: Option<&Certified>) -> Result<Channel, Status> {
        let mut tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(self.authority.pem()))
            .domain_name(SERVER_NAME);
        if let Some(Certified { cert, key }) = certified {
            tls = tls.identity(Identity::from_pem(cert, key));
        }
        let endpoint = Endpoint::from_shared(format!("https://127.0.0.1:{port}"));
        let endpoint = endpoint.unwrap().tls_config(tls).unwrap();
        endpoint.connect().await.map_err(|error| Status::from_error(error.into()))
    }

    /// Successful and failing calls.
    async fn calls(&mut self, port: u16) {
        let plain = self.channel(port, None).await.unwrap();
        let with = |authorization: &[u8]| {
            let value = http_value(authorization);
            Caller::over(plain.clone(), Some(value))
        };
        let backend = with(format!("Bearer {VALID_TOKEN}").as_bytes());
        let alice = with(b"Bearer alice-token-for-tests");
        let mut ask = request("w1", "secret_write");
        ask.context = Some(context(&[(CONTEXT, 1.0)]));
        ask.reason = CONTEXT.to_owned();
        let held = backend.require_pending(ask.clone()).await.id;
        alice.approve(&held).await;
        backend.require_approved(ask.clone()).await;
        let mut stream = alice.watch(WatchApprovalsRequest::default()).await.unwrap();
        stream.message().await.unwrap().unwrap();
        self.transcript.add_refusal(alice.ask(ask.clone()).await, Code::PermissionDenied);
        let misplaced = request(VALID_TOKEN, VALID_TOKEN.to_uppercase().as_str());
        self.transcript.add_refusal(backend.ask(misplaced).await, Code::InvalidArgument);

        let claims = |seconds: i64| {
            let exp = Timestamp::now().as_second() + seconds;
            json!({"iss": "https://corp.example", "aud": "a", "sub": "alice", "exp": exp})
        };
        let good = self.issuer.token("k", &claims(60));
        let jwts = [
            self.issuer.token("k", &claims(-60)),
            self.issuer.token("another", &claims(60)),
            Key::ed().token("k", &claims(60)),
            format!("{good}="),
            good.replacen("eyJ", "e", 1),
        ];
        let answer = with(format!("Bearer {good}").as_bytes()).ask(ask.clone()).await;
        self.transcript.add_refusal(answer, Code::PermissionDenied);
        let refused = jwts.iter().map(|jwt| format!("Bearer {jwt}"));
        let malformed = [UNKNOWN_TOKEN, &UNKNOWN_TOKEN[..9], "aa.raw token.for-tests"]
            .map(|it| format!("Bearer {it}"));
        let others = [
            format!("Basic {UNKNOWN_TOKEN}"),
            UNKNOWN_TOKEN.to_owned(),
            format!("Bearer{UNKNOWN_TOKEN}"),
        ];
        let headers = refused.chain(malformed).chain(others).map(String::into_bytes);
        let no_text = [b"Bearer \xff", UNKNOWN_TOKEN.as_bytes()].concat();
        for header in headers.chain([no_text]) {
            let answer = with(&header).approvals.get_policy(GetPolicyRequest {}).await;
            self.transcript.add_refusal(answer, Code::Unauthenticated);
        }
        for jwt in [good].into_iter().chain(jwts) {
            let signature = jwt.rsplit('.').next().unwrap().trim_end_matches('=').to_owned();
            self.secrets.extend([("a JWT", jwt), ("a JWT's signature", signature)]);
        }

        // Two credentials; a certificate without a principal; no TLS.
        let certified = self.clients.certify(&["spiffe://test/backend"]);
        let channel = self.channel(port, Some(&certified)).await.unwrap();
        let two =
            Caller::over(channel, Some(http_value(format!("Bearer {VALID_TOKEN}").as_bytes())));
        self.transcript.add_refusal(two.ask(ask.clone()).await, Code::Unauthenticated);
        let nobodys = Authority::new("nobody").certify(&["spiffe://test/backend"]);
        if let Ok(channel) = self.channel(port, Some(&nobodys)).await {
            let answer = Caller::over(channel, None).ask(ask).await;
            answer.expect_err("its handshake fails");
        }
        let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let plain = format!("GET / HTTP/1.1\r\nauthorization: Bearer {VALID_TOKEN}\r\n\r\n");
        socket.write_all(plain.as_bytes()).await.unwrap();
    }

    /// Files that become invalid while the server runs.
    async fn reloads(&self, server: Pid) {
        let stay = "kept the old policy and tokens";
        let entry = |line: &str| {
            format!(
                r#"
                [[tokens]]
                subject = "ci"
                {line}
"#
            )
        };
        let wrong = ["sha256 = \"RAW\"", "sha256 = RAW", "token = \"RAW\"", "expires = \"RAW\""];
        for (index, line) in wrong.iter().enumerate() {
            let text = entry(&line.must_replace("RAW", RAW_TOKEN));
            fs::write(self.file("tokens.toml"), text).unwrap();
            kill(server, Signal::SIGHUP).unwrap();
            self.transcript.until(stay, index + 1).await;
        }
        fs::write(self.file("tokens.toml"), tokens_text()).unwrap();
        kill(server, Signal::SIGHUP).unwrap();
        self.transcript.until("reloaded the policy and the tokens", 1).await;
        let Certified { cert, key } = &self.shown;
        let stay = "kept the old certificates";
        fs::write(self.file("server.key"), key.must_replace("PRIVATE KEY", "KEY")).unwrap();
        self.transcript.until(stay, 1).await;
        fs::write(self.file("server.pem"), format!("{key}{cert}{key}")).unwrap();
        self.transcript.until(stay, 2).await;
    }

    /// Everything that other users of the machine or the database can see of a running service.
    async fn titles(&self, server: &Child) {
        let pid = server.id().unwrap().to_string();
        let activity = "SELECT pid, application_name || ' ' || query FROM pg_stat_activity
            WHERE application_name = 'approval-authority'";
        let sessions = self.database.admin().await.query(activity, &[]).await.unwrap();
        assert!(!sessions.is_empty(), "it has sessions");
        let mut pids = vec![pid];
        for session in sessions {
            pids.push(session.get::<_, i32>(0).to_string());
            self.transcript.add(session.get(1));
        }
        for pid in pids {
            for file in ["cmdline", "comm"] {
                let title = fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
                self.transcript.add(&String::from_utf8_lossy(&title));
            }
        }
    }
}

fn http_value(bytes: &[u8]) -> tonic::metadata::MetadataValue<tonic::metadata::Ascii> {
    tonic::metadata::MetadataValue::try_from(bytes).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn nothing_secret_is_printed_in_a_whole_run() {
    let mut deployment = Deployment::new().await;
    let config = deployment.file("approval-authority.toml");
    deployment.run(deployment.command(&["migrate", "--config"], &config), true).await;
    deployment.run_invalid_commands().await;

    let mut server = deployment.command(&["serve", "--config"], &config);
    server.env("OTEL_EXPORTER_OTLP_HEADERS", format!("authorization=Bearer%20{COLLECTOR_TOKEN}"));
    let mut server = server.spawn().unwrap();
    deployment.transcript.follow(server.stdout.take().unwrap());
    deployment.transcript.follow(server.stderr.take().unwrap());
    deployment.transcript.until("listening on ", 1).await;
    let port = {
        let transcript = deployment.transcript.0.borrow();
        let (_, after) = transcript.split_once("listening on 127.0.0.1:").unwrap();
        after.lines().next().and_then(|port| port.trim().parse().ok()).unwrap()
    };
    let pid = Pid::from_raw(server.id().unwrap().cast_signed());
    deployment.calls(port).await;
    deployment.reloads(pid).await;
    deployment.titles(&server).await;
    let admin = {
        let transcript = deployment.transcript.0.borrow();
        let (_, after) = transcript.rsplit_once("readiness on http://").unwrap();
        after.lines().next().and_then(|address| address.trim().parse().ok()).unwrap()
    };
    deployment.transcript.add(&get(admin, "/metrics").await.1);
    kill(pid, Signal::SIGTERM).unwrap();
    server.wait().await.unwrap();
    deployment.transcript.until("drained", 1).await;
    deployment.transcript.add(&String::from_utf8_lossy(&deployment.collector.bytes()));

    let transcript = deployment.transcript.0.borrow();
    // The log was at its most detailed level, and has each of these messages.
    for heard in [
        "TRACE",
        "h2::",
        "approval_service::transport::auth_layer",
        "refused a JWT",
        "is malformed",
        "password authentication failed",
        "sha256 must be",
        "kept the old policy and tokens",
        "a connection handshake failed",
        "refused a call with both a bearer token and a client certificate",
        "grpc_server_handled_total",
        "rpc.grpc.status_code",
    ] {
        assert!(transcript.contains(heard), "nothing is said of {heard:?}");
    }
    for (what, secret) in &deployment.secrets {
        let lines: Vec<&str> = transcript.lines().filter(|line| line.contains(secret)).collect();
        assert!(lines.is_empty(), "{what} is printed: {lines:#?}");
    }
    println!(
        "{} lines were searched for {} secrets",
        transcript.lines().count(),
        deployment.secrets.len()
    );
}

/// The log shows all characters of a name, in their order.
#[tokio::test]
async fn names_from_callers_are_escaped_in_the_log() {
    let Fixture { server: mut process, admin, .. } = Fixture::spawn().await;
    let root = "root\u{202e}toor";
    let leaf = "leaf\u{200b}\u{3164}";
    admin.put_workspace(root, "").await.unwrap();
    admin.put_workspace(leaf, root).await.unwrap();
    admin.delete_workspace(leaf, false).await.unwrap();
    let log = process.logs("workspace deleted").await.join("\n");
    for (name, times) in [("root\\u{202e}toor", 2), ("leaf\\u{200b}\\u{3164}", 2)] {
        assert_eq!(log.matches(name).count(), times, "{log}");
    }
    assert!(!log.contains(['\u{202e}', '\u{200b}', '\u{3164}']), "{log}");
}
