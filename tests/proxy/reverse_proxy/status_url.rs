//! The status URL of a held request.

use nix::sys::signal::Signal;
use test_support::{
    metrics::until_waiting,
    poll::eventually,
    raw_http::{Answer, send},
    reverse_proxy::ReverseProxy,
    server::policy_text,
};
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::{DELETE, ROUTES, ReverseProxyApi};
use crate::envoy::HELD;

const PENDING: &str = "200 pending_approval";

/// The request line for the status URL of a held response.
pub(super) fn status_request(held: &Answer) -> String {
    assert_eq!(held.outcome(), HELD, "{held:?}");
    let url = held.json()["status_url"].as_str().unwrap().to_owned();
    assert!(held.json()["message"].as_str().unwrap().contains(&url), "{held:?}");
    format!("GET {}", url.strip_prefix("http://api").unwrap())
}

pub(super) fn wait_in_background(proxy: &ReverseProxy, held: &Answer) -> JoinHandle<Answer> {
    let line = format!("{}?wait=50", status_request(held));
    let address = proxy.address;
    tokio::spawn(async move { send(address, &line, &[], "").await })
}

#[tokio::test]
async fn status_waits_for_the_approval_and_never_consumes_it() {
    let mut api = ReverseProxyApi::new().await;
    let admin = api.server.admin().await;
    let proxy = api.proxy().await;
    let held = proxy.send("DELETE /workspaces/payroll?force=yes", &[], "").await;
    let status = status_request(&held);

    let pending = proxy.send(&status, &[], "").await;
    assert_eq!(pending.outcome(), PENDING);
    assert!(pending.headers.contains("cache-control: no-store"), "{pending:?}");
    assert!(!pending.body.contains("payroll") && !pending.body.contains("force"), "{pending:?}");
    assert!(pending.headers.contains("retry-after: 10"), "{pending:?}");
    assert!(pending.body.contains("?wait=50"), "{pending:?}");
    let waited = proxy.send(&format!("{status}?wait=1"), &[], "").await;
    assert_eq!(waited.outcome(), PENDING);
    assert!(waited.headers.contains("retry-after: 9"), "{waited:?}");

    let waiter = wait_in_background(&proxy, &held);
    until_waiting(admin, 1).await;
    api.alice.approve(&held.id()).await;
    assert_eq!(waiter.await.unwrap().outcome(), "200 approved");
    let approved = proxy.send(&status, &[], "").await;
    assert_eq!(approved.outcome(), "200 approved");
    assert!(!approved.headers.contains("retry-after"), "{approved:?}");
    assert_eq!(api.backend.count(), 0);

    assert_eq!(proxy.send("DELETE /workspaces/payroll?force=yes", &[], "").await.status, 200);
    api.alice.until_reported(&held.id()).await;
    let used = proxy.send(&status, &[], "").await;
    assert_eq!(used.outcome(), "200 used");
    assert!(used.body.contains("do not send it again. It succeeded."), "{used:?}");
    assert_eq!(api.backend.count(), 1);
    assert_eq!(api.alice.listed().await.len(), 1);
}

#[tokio::test]
async fn every_other_ending_wakes_the_status_and_is_named() {
    let mut api = ReverseProxyApi::new().await;
    let admin = api.server.admin().await;
    let proxy = api.proxy().await;

    for (ending, outcome, words) in [
        ("denial", "200 denied", "as discussed"),
        ("question", "200 change_requested", "Dump it first"),
        ("revocation", "200 closed", "was revoked"),
        ("stop", "200 closed", "it was stopped"),
        ("failover", "200 closed", "check whether it took effect"),
    ] {
        let held = proxy.send(&format!("DELETE /workspaces/{ending}"), &[], "").await;
        let waiter = wait_in_background(&proxy, &held);
        until_waiting(admin, 1).await;

        match ending {
            "denial" => drop(api.alice.deny(&held.id()).await),
            "question" => drop(api.alice.ask_for_change(&held.id(), "Dump it first").await),
            "revocation" => drop(api.alice.revoke(&held.id(), "not now").await.unwrap()),
            "stop" => drop(api.alice.stop("stop", "").await.unwrap()),
            _ => api.database.change_timeline().await,
        }

        let answer = waiter.await.unwrap();
        assert_eq!(answer.outcome(), outcome, "{answer:?}");
        assert!(answer.json()["message"].as_str().unwrap().contains(words), "{answer:?}");
        until_waiting(admin, 0).await;
    }
    assert_eq!(api.alice.listed().await.len(), 5);
}

#[tokio::test]
async fn status_invites_no_repeat_while_the_database_has_lost_commits() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;
    let held = proxy.send(DELETE, &[], "").await;
    api.alice.approve(&held.id()).await;

    api.database.execute("INSERT INTO approval_authority.new_history DEFAULT VALUES").await;

    let status = status_request(&held);
    eventually("the status is unavailable", async || {
        proxy.send(&status, &[], "").await.status == 503
    })
    .await;
}

#[tokio::test]
async fn every_mismatch_gets_the_same_404() {
    let other_backend = r#"
        [[backends.other.routes]]
        request = "GET /{rest...}"
        allow = true
"#;
    let api = ReverseProxyApi::with(&(policy_text() + ROUTES + other_backend), "").await;
    let proxy = api.proxy_to(api.backend.address, &["--user-header", "x-user"]).await;
    let to = format!("http://{}", api.backend.address);
    let arguments = ["--backend", "other", "--to", &to, "--user", "sam"];
    let other = ReverseProxy::with(api.server.address, &arguments).await;
    let sam = [("x-user", "sam")];
    let held = proxy.send(DELETE, &sam, "").await;
    let status = status_request(&held);
    let direct =
        api.server.caller("backend").await.require_pending_id("w1", "delete_workspace").await;

    let unknown = status.replace(&held.id(), &Uuid::max().to_string());
    let unknown = proxy.send(&unknown, &sam, "").await;
    assert_eq!(unknown.outcome(), "404 not_found");
    assert!(unknown.headers.contains("cache-control: no-store"), "{unknown:?}");
    for mismatch in [
        proxy.send(&format!("{status}?wait=50"), &[("x-user", "kim")], "").await,
        other.send(&status, &[], "").await,
        proxy.send(&status.replace(&held.id(), &direct), &sam, "").await,
        proxy.send(&status.replace("default", "acme"), &sam, "").await,
        proxy.send(&status.replace("default", "no-role-here"), &sam, "").await,
        proxy.send(&status.replace("default", "*"), &sam, "").await,
        proxy.send("GET /_approvals/default/7", &sam, "").await,
    ] {
        assert_eq!(mismatch.status, 404, "{mismatch:?}");
        assert_eq!(mismatch.body, unknown.body);
    }

    assert_eq!(proxy.send(&status, &[], "").await.outcome(), "403 refused");
    assert_eq!(proxy.send(&format!("{status}?wait=soon"), &sam, "").await.outcome(), "400 invalid");
    assert_eq!(proxy.send(&status.replace("GET", "DELETE"), &sam, "").await.status, 405);
    assert_eq!(proxy.send(&status, &sam, "").await.outcome(), PENDING);
    assert_eq!(api.backend.count(), 0);
}

#[tokio::test]
async fn disconnect_and_shutdown_end_the_wait() {
    let mut api = ReverseProxyApi::new().await;
    let admin = api.server.admin().await;
    let mut proxy = api.proxy().await;
    let held = proxy.send(DELETE, &[], "").await;

    let waiter = wait_in_background(&proxy, &held);
    until_waiting(admin, 1).await;
    waiter.abort();
    until_waiting(admin, 0).await;

    let waiter = wait_in_background(&proxy, &held);
    until_waiting(admin, 1).await;
    proxy.signal(Signal::SIGTERM);
    assert_eq!(waiter.await.unwrap().outcome(), "503 unavailable");
    assert!(proxy.child.wait().await.unwrap().success());
}
