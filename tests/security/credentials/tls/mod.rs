//! TLS and client certificates: handshakes, the principal of a certificate, and changed files.

use std::{net::SocketAddr, process::Stdio, sync::Arc, time::Duration};

use approval_client::proto::WatchApprovalsRequest;
use rustls::{
    ClientConfig, HandshakeKind, RootCertStore,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};
use tempfile::TempDir;
use test_support::{
    certificates::{Authority, Certified, ending_in, expired, for_servers, not_yet},
    database::Database,
    harness::{Caller, refusal, request},
    metrics::{until_failing, until_page},
    poll::eventually,
    server::{Process, policy_text, program, tokens_text, write_deployment},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::Command,
    time::timeout,
};
use tokio_rustls::TlsConnector;
use tonic::{
    Code, Status,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity},
};

mod handshakes;

/// The name in the server's certificate.
const SERVER_NAME: &str = "authority.test";

/// A client with a role, by its URI and by its DNS name, and a client without one.
const BACKEND: &str = "spiffe://test/backend";
const BACKEND_DNS: &str = "backend.test";
const STRANGER: &str = "spiffe://test/stranger";

/// Longer than anything here takes, even the server's timeout for handshakes.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The log line for changed files that are valid, and for invalid ones.
const RELOADED_MESSAGE: &str = "reloaded the certificates";
const KEPT_OLD_MESSAGE: &str = "kept the old certificates";

fn mtls(subject: &str) -> String {
    format!(
        r#"
        [server.tls]
        cert = "server.pem"
        key = "server.key"
        client_ca = "clients.pem"
        [auth.mtls]
        subject = "{subject}"
"#
    )
}

/// A server with TLS, and the authorities of its certificate and of the clients' certificates.
struct TlsServer {
    process: Process,
    authority: Authority,
    clients: Authority,
}

impl TlsServer {
    async fn new(subject: &str) -> Self {
        let database = Database::new().await;
        let authority = Authority::new("servers");
        let clients = Authority::new("clients");
        let dir = deployment(&database, &mtls(subject));
        authority.certify(&[SERVER_NAME]).write(dir.path());
        std::fs::write(dir.path().join("clients.pem"), clients.pem()).unwrap();
        let process = Process::of(dir).await;
        Self { process, authority, clients }
    }

    /// Makes a call, with or without a client certificate and a token.
    async fn ask(&self, shown: Option<&Certified>, token: Option<&str>) -> Result<(), Status> {
        let channel = channel(self.process.address, &self.authority, shown).await?;
        ask(channel, token).await
    }

    /// Makes a call that must fail. Returns the code and the reason.
    async fn refused(&self, shown: Option<&Certified>, token: Option<&str>) -> (Code, String) {
        refusal(&self.ask(shown, token).await.unwrap_err())
    }
}

fn deployment(database: &Database, more: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &database.url, more);
    let binding = format!(
        r#"
        [[bindings]]
        role = "requester"
        principals = ["mtls:{BACKEND}", "mtls:{BACKEND_DNS}"]
        workspaces = ["*"]

        [[bindings]]
        role = "viewer"
        principals = ["mtls:{BACKEND}"]
        workspaces = ["*"]
"#
    );
    std::fs::write(dir.path().join("policy.toml"), policy_text() + &binding).unwrap();
    dir
}

async fn channel(
    address: SocketAddr,
    authority: &Authority,
    shown: Option<&Certified>,
) -> Result<Channel, Status> {
    let mut tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(authority.pem()))
        .domain_name(SERVER_NAME);
    if let Some(Certified { cert, key }) = shown {
        tls = tls.identity(Identity::from_pem(cert, key));
    }
    let endpoint = Endpoint::from_shared(format!("https://{address}")).unwrap();
    let connected = endpoint.tls_config(tls).unwrap().connect().await;
    connected.map_err(|error| Status::from_error(Box::new(error)))
}

async fn ask(channel: Channel, token: Option<&str>) -> Result<(), Status> {
    let token = token.map(|token| format!("Bearer {token}").parse().unwrap());
    let answer = Caller::over(channel, token).ask(request("w1", "secret_write")).await;
    answer.map(|_| ())
}

/// The handshake failed. Else the service would have given a reason.
fn assert_kept_out(asked: Result<(), Status>, who: &str) {
    let refused = asked.expect_err(who);
    assert_eq!(refusal(&refused).1, "", "{who}: {refused:?}");
    assert_ne!(refused.code(), Code::Unauthenticated, "{who}");
}

const TOKEN: Option<&str> = Some("backend-token-for-tests");

fn unauthenticated() -> (Code, String) {
    (Code::Unauthenticated, "UNAUTHENTICATED".to_owned())
}

fn role_missing() -> (Code, String) {
    (Code::PermissionDenied, "ROLE_MISSING".to_owned())
}

#[tokio::test]
async fn plaintext_is_refused() {
    let secured = TlsServer::new("uri").await;
    let address = secured.process.address;
    secured.ask(None, TOKEN).await.unwrap();
    assert_eq!(secured.refused(None, None).await, unauthenticated());

    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let plain = match endpoint.connect().await {
        Ok(channel) => ask(channel, TOKEN).await,
        Err(error) => Err(Status::from_error(Box::new(error))),
    };
    assert_kept_out(plain, "plaintext");
    // A client that trusts another authority does not accept this server.
    let other = channel(address, &Authority::new("others"), None).await;
    assert_kept_out(other.map(|_| ()), "another authority's name");
}

/// A client that offers some protocols and can resume sessions.
fn client(authority: &Authority, protocols: &[&str]) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    let authority = CertificateDer::from_pem_slice(authority.pem().as_bytes());
    roots.add(authority.unwrap()).unwrap();
    let mut config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    TlsConnector::from(Arc::new(config))
}

/// The first bytes of an HTTP/2 client.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// The kind of the handshake, if the server speaks HTTP/2 after it.
async fn negotiated_handshake(client: &TlsConnector, address: SocketAddr) -> Option<HandshakeKind> {
    let socket = TcpStream::connect(address).await.unwrap();
    let name = ServerName::try_from(SERVER_NAME).unwrap();
    let mut stream = client.connect(name, socket).await.ok()?;
    stream.write_all(PREFACE).await.ok()?;
    let read = timeout(TEST_TIMEOUT, stream.read_u8()).await.unwrap();
    read.ok().and_then(|_| stream.get_ref().1.handshake_kind())
}

#[tokio::test]
async fn an_invalid_certificate_fails_the_handshake() {
    let secured = TlsServer::new("uri").await;
    let clients = &secured.clients;
    let names = &[BACKEND];

    secured.ask(Some(&clients.certify(names)), None).await.unwrap();

    for (who, shown) in [
        ("another authority's", Authority::new("clients").certify(names)),
        ("the server's own authority's", secured.authority.certify(names)),
        ("expired", clients.certify_with(names, expired)),
        ("not yet valid", clients.certify_with(names, not_yet)),
        ("for servers", clients.certify_with(names, for_servers)),
    ] {
        // A token does not help.
        assert_kept_out(secured.ask(Some(&shown), None).await, who);
        assert_kept_out(secured.ask(Some(&shown), TOKEN).await, who);
    }
}

#[tokio::test]
async fn the_principal_is_the_only_uri_in_a_certificate() {
    let mut secured = TlsServer::new("uri").await;
    let certify = |names: &[&str]| secured.clients.certify(names);
    for named in [&[BACKEND][..], &[BACKEND_DNS, BACKEND]] {
        secured.ask(Some(&certify(named)), None).await.unwrap();
    }
    assert_eq!(secured.refused(Some(&certify(&[STRANGER])), None).await, role_missing());
    for nobody in [&[][..], &[BACKEND_DNS], &[BACKEND, STRANGER], &[BACKEND, BACKEND]] {
        let shown = certify(nobody);
        assert_eq!(secured.refused(Some(&shown), None).await, unauthenticated(), "{nobody:?}");
        // Such a certificate does not count as a credential, so a token beside it is accepted.
        secured.ask(Some(&shown), TOKEN).await.expect("let in by the token");
    }
    secured.process.logs("its certificate does not have exactly one name of the type set in").await;
}

#[tokio::test]
async fn the_principal_is_the_only_dns_name_in_a_certificate() {
    let secured = TlsServer::new("dns").await;
    let certify = |names: &[&str]| secured.clients.certify(names);
    for named in [&[BACKEND_DNS][..], &["Backend.TEST"], &[BACKEND_DNS, BACKEND, STRANGER]] {
        secured.ask(Some(&certify(named)), None).await.unwrap();
    }
    assert_eq!(secured.refused(Some(&certify(&["stranger.test"])), None).await, role_missing());
    for nobody in [&[][..], &[BACKEND], &[BACKEND_DNS, "other.test"], &["*.test"]] {
        let shown = certify(nobody);
        assert_eq!(secured.refused(Some(&shown), None).await, unauthenticated(), "{nobody:?}");
    }
}

#[tokio::test]
async fn two_credentials_are_refused() {
    let secured = TlsServer::new("uri").await;
    let backend = secured.clients.certify(&[BACKEND]);
    let stranger = secured.clients.certify(&[STRANGER]);
    for (shown, token) in [
        (&backend, TOKEN),
        (&stranger, TOKEN),
        (&backend, Some("a-token-that-nobody-knows")),
        (&backend, Some("")),
    ] {
        assert_eq!(secured.refused(Some(shown), token).await, unauthenticated());
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn connection_and_its_calls_end_when_its_certificate_expires() {
    let secured = TlsServer::new("uri").await;
    let short = ending_in(Duration::from_secs(6));
    let shown = secured.clients.certify_with(&[BACKEND], short);
    let channel = channel(secured.process.address, &secured.authority, Some(&shown)).await;
    let caller = Caller::over(channel.unwrap(), None);
    let mut stream = caller.watch(WatchApprovalsRequest::default()).await.unwrap();
    stream.message().await.unwrap().unwrap();

    // At once, and not only with the permission check once a minute.
    let ended = timeout(Duration::from_secs(45), async {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some(), "it ends with a status"),
                Err(ended) => break ended,
            }
        }
    });
    let mut waiting = request("w1", "secret_write");
    waiting.wait = Duration::from_secs(60).try_into().ok();

    let (ended, waited) =
        tokio::join!(ended, timeout(Duration::from_secs(45), caller.ask(waiting)));

    let expired = (Code::Unavailable, "CERTIFICATE_EXPIRED".to_owned());
    assert_eq!(refusal(&ended.unwrap()), expired);
    assert_eq!(refusal(&waited.unwrap().unwrap_err()), expired);

    // Only a new connection can fail its handshake.
    let ask = async || caller.ask(request("w1", "secret_write")).await.unwrap_err();
    eventually("the old connection has closed", async || refusal(&ask().await) != expired).await;
    assert_kept_out(Err(ask().await), "an expired certificate");
}

#[tokio::test]
#[ignore = "slow"]
async fn new_connections_use_changed_certificates_if_they_are_valid() {
    let mut secured = TlsServer::new("uri").await;
    let address = secured.process.address;
    let before = channel(address, &secured.authority, None).await.unwrap();
    ask(before.clone(), TOKEN).await.unwrap();

    let (next, next_clients) = (Authority::new("next servers"), Authority::new("next clients"));
    next.certify(&[SERVER_NAME]).write(secured.process.file("").as_path());
    secured.process.logs(RELOADED_MESSAGE).await;
    let shown = channel(address, &next, None).await.expect("the new one is shown");
    ask(shown, TOKEN).await.unwrap();
    assert_kept_out(secured.ask(None, TOKEN).await, "who trusts the old one");
    ask(before, TOKEN).await.expect("the connection goes on");

    let bad = Authority::new("bad").certify(&[SERVER_NAME]);
    for (file, text) in [
        ("server.key", bad.key.as_str()),
        ("server.key", "no key"),
        ("server.pem", "no certificate"),
        ("server.pem", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"),
        ("clients.pem", ""),
    ] {
        let good = std::fs::read_to_string(secured.process.file(file)).unwrap();
        secured.process.write(file, text);
        let log = secured.process.logs(KEPT_OLD_MESSAGE).await;
        assert!(!log.iter().any(|line| line.contains(RELOADED_MESSAGE)), "{log:#?}");
        let shown = channel(address, &next, None).await.unwrap();
        ask(shown, TOKEN).await.unwrap();
        secured.process.write(file, &good);
        secured.process.logs(RELOADED_MESSAGE).await;
    }
    std::fs::remove_file(secured.process.file("server.pem")).unwrap();
    let log = secured.process.logs(KEPT_OLD_MESSAGE).await;
    assert!(log.iter().any(|line| line.contains("server.pem cannot be read")), "{log:#?}");
    channel(address, &next, None).await.unwrap();
    next.certify(&[SERVER_NAME]).write(secured.process.file("").as_path());
    secured.process.logs(RELOADED_MESSAGE).await;

    // The server reads the clients' authorities again, too.
    secured.authority = next;
    let old = secured.clients.certify(&[BACKEND]);
    let new = next_clients.certify(&[BACKEND]);
    secured.ask(Some(&old), None).await.unwrap();
    assert_kept_out(secured.ask(Some(&new), None).await, "not yet trusted");
    secured.process.write("clients.pem", &next_clients.pem());
    secured.process.logs(RELOADED_MESSAGE).await;
    secured.ask(Some(&new), None).await.unwrap();
    assert_kept_out(secured.ask(Some(&old), None).await, "trusted no more");
}

#[tokio::test]
async fn expired_certificate_is_logged_and_not_loaded() {
    let mut secured = TlsServer::new("uri").await;
    let dir = secured.process.file("");
    let admin = secured.process.admin().await;
    secured.authority.certify_with(&[SERVER_NAME], expired).write(&dir);
    let log = secured.process.logs("cert expired at 2020-01-01").await;
    assert!(log.last().is_some_and(|line| line.contains("ERROR")), "{log:?}");
    secured.ask(None, TOKEN).await.expect("the good one is shown");
    until_failing(admin, "certificate_reload").await;
    let next_week = ending_in(Duration::from_hours(7 * 24));
    secured.authority.certify_with(&[SERVER_NAME], next_week).write(&dir);
    secured.process.logs(RELOADED_MESSAGE).await;
    secured.process.logs("a certificate expires soon").await;

    let database = Database::new().await;
    let tls_config = r#"
        [server.tls]
        cert = "server.pem"
        key = "server.key"
"#;
    let dir = deployment(&database, tls_config);
    secured.authority.certify_with(&[SERVER_NAME], expired).write(dir.path());
    let tokens = tokens_text() + "expires = 2021-01-01T00:00:00Z\n";
    std::fs::write(dir.path().join("tokens.toml"), tokens).unwrap();
    let mut process = Process::of(dir).await;
    let admin = process.admin().await;
    for (credential, end) in [("certificate", 1_577_836_800.0), ("token", 1_609_459_200.0)] {
        let series = "approval_authority_expires_timestamp_seconds";
        let series = format!("{series}{{credential=\"{credential}\"}}");
        until_page(admin, |page| page.get(&series) == Some(&end)).await;
    }
    let log = process.stop().await;
    for words in
        ["a certificate has expired name=\"server.tls.cert\"", "a token has expired name=\"tokens:"]
    {
        assert!(log.iter().any(|line| line.contains("ERROR") && line.contains(words)), "{log:#?}");
    }
}

#[tokio::test]
async fn the_server_does_not_start_without_valid_certificate_files() {
    let database = Database::new().await;
    let dir = deployment(&database, &mtls("uri"));
    let authority = Authority::new("servers");
    let refuses = async || {
        let mut command = program();
        command.arg("serve").arg("--config").arg(dir.path().join("approval-authority.toml"));
        let output = command.stderr(Stdio::piped()).output().await.unwrap();
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8(output.stderr).unwrap()
    };

    assert!(refuses().await.contains("server.pem cannot be read"));

    authority.certify(&[SERVER_NAME]).write(dir.path());
    assert!(refuses().await.contains("clients.pem cannot be read"));

    std::fs::write(dir.path().join("clients.pem"), authority.pem()).unwrap();
    let other = authority.certify(&[SERVER_NAME]);
    std::fs::write(dir.path().join("server.key"), other.key).unwrap();
    assert!(refuses().await.contains("do not match"));
}

#[tokio::test]
#[ignore = "needs curl"]
async fn a_client_certificate_works_over_plain_http_too() {
    let server = TlsServer::new("uri").await;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("ca.pem"), server.authority.pem()).unwrap();
    server.clients.certify(&[BACKEND]).write(dir.path());

    let port = server.process.address.port();
    let found = format!("{SERVER_NAME}:{port}:{}", server.process.address.ip());
    let call = "approvals.v1.ApprovalService/RequireApproval";
    let url = format!("https://{SERVER_NAME}:{port}/{call}");
    let operation = r#"{"workspaceId":"w1","action":"secret_write"}"#;
    let shown = ["--cert", "server.pem", "--key", "server.key"];

    for (version, shown, outcome) in [
        ("--http1.1", &shown[..], "OUTCOME_PENDING"),
        ("--http2", &shown[..], "OUTCOME_PENDING"),
        ("--http1.1", &[][..], "unauthenticated"),
        ("--http2", &[][..], "unauthenticated"),
    ] {
        // A response that is sent before the request is read may or may not arrive.
        for _ in 0..30 {
            let mut curl = Command::new("curl");
            curl.current_dir(dir.path()).args(["-sS", version, "--cacert", "ca.pem"]);
            curl.args(shown).args(["--resolve", &found, "-H", "content-type: application/json"]);

            let output = curl.args(["-d", operation, &url]).output().await.unwrap();
            let printed = String::from_utf8_lossy(&output.stdout);
            let is_whole = output.status.success() && printed.contains(outcome);
            assert!(is_whole, "{version} {outcome}: {output:?}");
        }
    }
}
