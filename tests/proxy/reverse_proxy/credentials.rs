//! `--backend-headers` and `--client-token-file`.

use base64::{Engine, engine::general_purpose::STANDARD};
use nix::sys::signal::Signal;
use tempfile::TempDir;
use test_support::{
    metrics::until_waiting, program::approvalctl, raw_http::send, reverse_proxy::ReverseProxy,
    server::until,
};

use super::{DELETE, ReverseProxyApi};

const TOKEN: &str = "client-token-for-tests";
const BEARER: (&str, &str) = ("authorization", "Bearer client-token-for-tests");
const HEADERS: &str = "# The shop\nAuthorization: Bearer secret-one\n\nX-Tenant: secret-tenant\n";

struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        files.write(HEADERS, TOKEN);
        files
    }

    fn write(&self, headers: &str, token: &str) {
        std::fs::write(self.path("headers"), headers).unwrap();
        std::fs::write(self.path("token"), format!("{token}\n")).unwrap();
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    async fn proxy(&self, api: &ReverseProxyApi) -> ReverseProxy {
        let headers = self.path("headers");
        let token = self.path("token");
        let arguments =
            ["--user", "agent", "--backend-headers", &headers, "--client-token-file", &token];
        api.proxy_to(api.backend.address, &arguments).await
    }
}

#[tokio::test]
async fn only_the_backend_gets_its_credential() {
    let api = ReverseProxyApi::new().await;
    let files = Files::new();
    let mut proxy = files.proxy(&api).await;
    let own = [
        BEARER,
        ("grpcgateway-authorization", BEARER.1),
        ("x-tenant", "own"),
        ("X_Tenant", "own"),
        ("connection", "x-tenant"),
    ];
    let held = proxy.send(DELETE, &own, "").await;
    let approval = api.alice.approve(&held.id()).await;
    let status = super::status_url::status_request(&held);
    assert_eq!(proxy.send(&status, &[], "").await.status, 401);
    assert_eq!(proxy.send(&status, &[BEARER], "").await.outcome(), "200 approved");
    let context = String::from_utf8_lossy(approval.context.as_ref().unwrap().as_encoded());
    assert!(context.contains("/workspaces/w1") && !context.contains("tenant"), "{context}");

    let answer = proxy.send(DELETE, &own, "").await;
    assert!(answer.status == 200 && !answer.headers.contains("set-cookie"), "{answer:?}");
    let got = format!("{:?}", api.backend.last().headers());
    assert!(got.contains("\"authorization\": \"Bearer secret-one\""), "{got}");
    assert!(got.contains("\"x-tenant\": \"secret-tenant\""), "{got}");
    assert!(!got.contains("own") && !got.contains(TOKEN), "{got}");

    assert_eq!(proxy.send("GET /302", &[BEARER], "").await.status, 302);
    for line in ["TRACE /", "trace /", "TRACK /last"] {
        assert_eq!(proxy.send(line, &[BEARER], "").await.outcome(), "405 refused");
    }
    assert_eq!(api.backend.count(), 2, "no redirect was followed");
    let log = until(&mut proxy.log, "/last").await.concat();
    assert!(!log.contains("secret") && !log.contains(TOKEN), "{log}");
}

#[tokio::test]
async fn request_without_the_client_token_gets_401_and_is_not_checked() {
    let api = ReverseProxyApi::new().await;
    let files = Files::new();
    let proxy = files.proxy(&api).await;
    let basic = |pair: &str| format!("Basic {}", STANDARD.encode(pair));

    for headers in [
        &[][..],
        &[("authorization", "Bearer secret-one")],
        &[("authorization", "Bearer client-token-for-test")],
        &[("authorization", "Bearer client-token-for-tests2")],
        &[("authorization", &*basic(":"))],
        &[("x-other", TOKEN)],
    ] {
        let answer = proxy.send(DELETE, headers, "text").await;
        assert_eq!(answer.outcome(), "401 unauthenticated", "{headers:?}");
        assert!(answer.headers.contains("www-authenticate: basic"), "Git needs it");
    }
    assert!(api.alice.listed().await.is_empty());

    for header in [
        ("authorization", &*format!("token {TOKEN}")),
        ("authorization", &*format!("Token token={TOKEN}")),
        ("authorization", &*basic(&format!("agent:{TOKEN}"))),
        ("authorization", &*basic(&format!("{TOKEN}:"))),
        ("x-tenant", TOKEN),
    ] {
        assert_eq!(proxy.send("GET /", &[header], "").await.status, 200, "{header:?}");
    }
}

#[tokio::test]
async fn sighup_reloads_both_files_also_for_waiting_requests() {
    let mut api = ReverseProxyApi::new().await;
    let files = Files::new();
    let admin = api.server.admin().await;
    let mut proxy = files.proxy(&api).await;
    let rotated = "Authorization: Bearer secret-two";
    let new_token = "another-token-for-tests";

    for (headers, token, logged, status, sent) in [
        ("secret-two", new_token, "kept the old", 200, "Bearer secret-one"),
        (rotated, TOKEN, "reloaded", 200, "Bearer secret-two"),
        (HEADERS, new_token, "reloaded", 401, "Bearer secret-two"),
    ] {
        let waiter = send(proxy.address, "DELETE /waiting/w1", &[BEARER], "");
        let (answer, ()) = tokio::join!(waiter, async {
            until_waiting(admin, 1).await;
            files.write(headers, token);
            proxy.signal(Signal::SIGHUP);
            assert!(!until(&mut proxy.log, logged).await.concat().contains("secret"));
            api.alice.approve(&api.alice.listed().await[0].id).await;
        });

        assert_eq!(answer.status, status, "{headers}");
        assert_eq!(api.backend.last().headers()["authorization"], sent);
    }

    assert_eq!(proxy.send("GET /", &[("authorization", new_token)], "").await.status, 200);
}

#[tokio::test]
async fn proxy_does_not_start_with_unsafe_headers_or_without_a_client_token() {
    let files = Files::new();

    let error = async |has_token: bool| {
        let mut proxy = approvalctl();
        proxy.args([
            "proxy",
            "--backend",
            "api",
            "--to",
            "http://127.0.0.1:1",
            "--user-header",
            "x-user",
        ]);
        proxy.args(["--backend-headers", &files.path("headers")]);
        if has_token {
            proxy.args(["--client-token-file", &files.path("token")]);
        }
        let output = proxy.output().await.unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && !error.contains("secret"), "{error}");
        error
    };

    assert!(error(false).await.contains("--client-token-file"));

    let reserved = "Host Content-Length Transfer_Encoding Connection Upgrade Expect Content-Type \
        X-HTTP-Method-Override X-Original-URL X-Forwarded-Host Idempotency_Key X-Approval-Id X.User";
    let lines: Vec<_> = reserved.split(' ').map(|name| format!("{name}: secret\n")).collect();
    files.write(&lines.concat(), TOKEN);
    assert_eq!(error(true).await.matches("must not set").count(), lines.len());

    for (headers, token, expected) in [
        ("", TOKEN, "lists no headers"),
        ("Bearer secret", TOKEN, "line 1 must have the form"),
        ("A: secret\na: secret", TOKEN, "line 2 repeats"),
        (HEADERS, "secret", "at least 16"),
        ("A: Bearer secret-of-the-backend", "secret-of-the-backend", "the backend's credential"),
    ] {
        files.write(headers, token);
        assert!(error(true).await.contains(expected), "{expected}");
    }
}
