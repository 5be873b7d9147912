//! Secrets that their shapes give away, in the path, the body, the reason and the log.

use approval_client::proto::context::context;
use test_support::server::{policy_text, until};

use super::{HELD, ReverseProxyApi};

/// In two parts, so that scanners of repositories don't report it.
const TOKEN: &str = concat!("ghp", "_0123456789abcdefghijABCDEFGHIJ012345");

const ROUTE: &str = r#"
[[backends.api.routes]]
request = "PUT /hooks/{rest...}"
action = "secret_write"
workspace_id = "w1"
reason = "header:x-reason"
"#;

#[tokio::test]
async fn secrets_are_covered_but_reach_neither_approvers_nor_the_log() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "0123456789abcdefghijklmnopqrstuvwxyz").unwrap();
    let config = format!("[proxy]\nredaction_key_file = '{}'", key.path().display());
    let api = ReverseProxyApi::with(&(policy_text() + ROUTE), &config).await;
    let mut proxy = api.proxy().await;
    let send = async |token: &str, password: &str| {
        let headers = [("Content-Type", "application/json"), ("x-reason", TOKEN)];
        let body = format!(r#"{{"url":"postgres://sam:{password}@db/shop"}}"#);
        proxy.send(&format!("PUT /hooks/{token}/run"), &headers, &body).await
    };

    let held = send(TOKEN, "hunter2").await;
    let approval = api.alice.approve(&held.id()).await;

    let context = context(approval.context.as_ref().unwrap()).unwrap();
    let shown = format!("{approval:?} {}", context.as_str());
    assert!(!shown.contains(TOKEN) && !shown.contains("hunter2"), "{shown}");
    assert!(shown.contains("@db/shop") && shown.contains("/hooks/hidden "), "{shown}");
    assert_eq!(approval.reason, "api: PUT /hooks/***/run. Not part of the approval: ***");

    assert_eq!(send(TOKEN, "hunter3").await.outcome(), HELD);
    assert_eq!(send(&format!("{TOKEN}6"), "hunter2").await.outcome(), HELD);
    assert_eq!(send(TOKEN, "hunter2").await.status, 200);

    let log = until(&mut proxy.log, "PUT /hooks/***/run").await;
    assert!(!log.concat().contains(TOKEN), "{log:?}");
}
