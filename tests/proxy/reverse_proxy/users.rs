//! `--user` and `--user-header`.

use test_support::{program::approvalctl, server::policy_text};

use super::{DELETE, ROUTES, ReverseProxyApi};
use crate::envoy::HELD;

/// This header's name sounds secret, and the authority has no redaction key.
const HEADER: &str = "x-auth-request-user";

#[tokio::test]
async fn client_cannot_choose_another_user_than_the_fixed_one() {
    let config = r#"
        [proxy]
        on_behalf_of = "header:x-user"
"#;
    let api = ReverseProxyApi::with(&(policy_text() + ROUTES), config).await;
    let proxy = api.proxy().await;
    let held = proxy.send(DELETE, &[("x-user", "admin")], "").await;
    assert_eq!(api.alice.get(&held.id()).await.unwrap().on_behalf_of, "agent");

    let arguments = ["--user", "agent", "--user-header", "X-User"];
    let proxy = api.proxy_to(api.backend.address, &arguments).await;
    let forged = [("x-user", "admin"), ("x-user", "root"), ("connection", "x-user")];
    assert_eq!(proxy.send("GET /", &forged[..2], "").await.status, 200);
    assert_eq!(
        api.backend.last().headers().get_all("x-user").iter().collect::<Vec<_>>(),
        ["agent"]
    );
    assert_eq!(proxy.send("GET /", &forged, "").await.status, 200);
    assert_eq!(api.backend.last().headers()["x-user"], "agent");
    assert_eq!(proxy.send("GET /", &[("x_user", "admin")], "").await.outcome(), "403 refused");
}

#[tokio::test]
async fn approval_belongs_to_the_user_in_the_header() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy_to(api.backend.address, &["--user-header", HEADER]).await;
    let sam = (HEADER, "sam");
    let kim = (HEADER, "kim");

    let held = proxy.send(DELETE, &[sam], "").await;
    assert_eq!(api.alice.approve(&held.id()).await.on_behalf_of, "sam");

    assert_eq!(proxy.send(DELETE, &[kim], "").await.outcome(), HELD);
    for headers in [
        &[][..],
        &[(HEADER, "")],
        &[sam, kim],
        &[sam, ("x_auth_request_user", "kim")],
        &[sam, ("connection", HEADER)],
    ] {
        for line in [DELETE, "GET /"] {
            assert_eq!(proxy.send(line, headers, "").await.outcome(), "403 refused", "{headers:?}");
        }
    }
    assert_eq!(api.backend.count(), 0);

    assert_eq!(proxy.send(DELETE, &[sam], "").await.status, 200);
    assert_eq!(api.backend.last().headers()[HEADER], "sam");

    let small = proxy.send("POST /refunds/w1?amount=5", &[sam], "").await;
    assert_eq!(small.status, 200, "a case need not name the header: {small:?}");
}

#[tokio::test]
async fn proxy_does_not_start_without_a_user_or_with_a_path() {
    for (arguments, expected) in [
        (&["--to", "http://127.0.0.1:1"][..], "--user"),
        (&["--to", "http://127.0.0.1:1/api", "--user", "agent"], "without a path"),
        (&["--to", "127.0.0.1:1", "--user", "agent"], "must be http://"),
        (&["--to", "http://127.0.0.1:1", "--user", "agent"], "--token-file is required"),
    ] {
        let output = approvalctl()
            .env_clear()
            .args(["proxy", "--backend", "api"])
            .args(arguments)
            .output()
            .await;

        let output = output.unwrap();
        let why = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && why.contains(expected), "{why}");
    }
}

#[tokio::test]
async fn hash_of_a_secret_differs_between_senders_but_a_denial_covers_all() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "0123456789abcdefghijklmnopqrstuvwxyz").unwrap();
    let config = format!(
        r#"
        [proxy]
        redaction_key_file = '{}'
"#,
        key.path().display()
    );
    let route = "
        [[backends.api.routes]]
        request = 'PUT /{workspace_id}'
        action = 'secret_write'
";
    let api = ReverseProxyApi::with(&(test_support::server::policy_text() + route), &config).await;

    let send = async |user| {
        let proxy = api.proxy_to(api.backend.address, &["--user", user]).await;
        proxy
            .send("PUT /w1", &[("Content-Type", "application/json")], r#"{"password":"4711"}"#)
            .await
    };

    let first = api.alice.get(&send("sam").await.id()).await.unwrap();
    let second = api.alice.get(&send("kim").await.id()).await.unwrap();
    assert_ne!(first.request_hash, second.request_hash);

    api.alice.deny(&first.id).await;
    assert_eq!(send("lee").await.outcome(), "403 denied");
}
