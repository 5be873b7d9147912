//! The policy's `wait`, behind the built-in proxy and Envoy. `forward_auth` has nginx and Caddy.

use std::{fs, net::SocketAddr, time::Duration};

use approval_client::proto::{self, ApprovalState};
use nix::sys::signal::Signal;
use rcgen::SanType;
use test_support::{
    certificates::{Authority, ending_in},
    envoy::{Envoy, Front},
    metrics::{until_page, until_waiting},
    poll::until_some,
    program::approvalctl,
    raw_http::{Answer, send},
    relay::Relay,
    reverse_proxy::ReverseProxy,
    server::{ServerBuilder, policy_text, start, until},
};
use tokio::{
    io::AsyncWriteExt,
    task::JoinHandle,
    time::{Instant, sleep_until},
};

use super::{DELETE, ReverseProxyApi, read_to_close, request, status_url::wait_in_background};
use crate::envoy::HELD;

const ROUTES: &str = r#"
[[backends.api.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "delete_workspace"
wait = "50s"

[[backends.api.routes]]
request = "DELETE /brief/{workspace_id}"
action = "delete_workspace"
wait = "100ms"

[[backends.api.routes]]
request = "POST /tokens/{workspace_id}"
action = "org_token_mint"
wait = "100ms"

[[backends.api.routes]]
request = "POST /rpc"
action = "delete_workspace"
workspace_id = "rpc"
wait = "50s"

[[backends.api.routes]]
request = "GET /{rest...}"
allow = true

[backends.api.mcp]
path = "/mcp"

[[backends.api.tools]]
tool = "*"
allow = true
"#;

/// A configuration with two places for waiters.
const CONFIG: &str = r#"
[proxy]
on_behalf_of = "nobody"
[limits]
calls_per_principal = 8
"#;

/// A gated API, and the address of its metrics.
async fn gated_api() -> (ReverseProxyApi, SocketAddr) {
    let mut api = ReverseProxyApi::with(&(policy_text() + ROUTES), CONFIG).await;
    let admin = api.server.admin().await;
    (api, admin)
}

/// Aborting the task disconnects the client.
fn in_background(proxy: SocketAddr, line: &'static str) -> JoinHandle<Answer> {
    tokio::spawn(send(proxy, line, &[], ""))
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn one_of_two_equal_waiters_passes_and_nobody_is_asked_again() {
    for front in [Front::Envoy, Front::Builtin] {
        let (api, admin) = gated_api().await;
        let proxy = Envoy::or_builtin(front, api.server.address, api.backend.address).await;
        let [one, two] = [(); 2].map(|()| in_background(proxy.address, DELETE));
        until_waiting(admin, 2).await;
        let third = proxy.delete("w1").await;
        assert_eq!(third.outcome(), HELD, "there is no third place");
        assert_eq!(proxy.send("GET /", &[], "").await.status, 200);

        api.alice.approve(&third.id()).await;
        let mut outcomes = [one.await, two.await].map(|answer| answer.unwrap().outcome());
        outcomes.sort();
        assert_eq!(outcomes, ["200", "409 repeated"], "{front:?}");
        assert_eq!(api.backend.count(), 2);
        assert_eq!(api.backend.last().headers()["x-approval-id"], third.id());
        assert_eq!(api.alice.listed().await.len(), 1);
        until_waiting(admin, 0).await;
    }
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn approval_is_not_consumed_for_a_client_that_has_gone() {
    for front in [Front::Envoy, Front::Builtin] {
        let (api, admin) = gated_api().await;
        let proxy = Envoy::or_builtin(front, api.server.address, api.backend.address).await;
        let client = in_background(proxy.address, DELETE);
        until_waiting(admin, 1).await;
        client.abort();
        until_waiting(admin, 0).await;
        let id = api.alice.newest().await.id;
        api.alice.approve(&id).await;
        assert_eq!(proxy.delete("w1").await.status, 200, "{front:?}");
        assert_eq!(api.backend.count(), 1);
    }
}

#[tokio::test]
async fn disconnect_ends_the_wait_whatever_follows_the_request() {
    let (api, admin) = gated_api().await;
    let proxy = ReverseProxy::start(api.server.address, api.backend.address).await;

    for more in ["\r\n".to_owned(), request("GET /"), "x".repeat(300_000)] {
        for (at_once, later) in [(&*more, ""), ("", &*more)] {
            let mut client = proxy.open(&(request(DELETE) + at_once)).await;
            until_waiting(admin, 1).await;
            client.write_all(later.as_bytes()).await.unwrap();
            drop(client);
            until_waiting(admin, 0).await;
        }
    }

    // A client that stays gets its response, and has to send the pipelined request again.
    let mut client = proxy.open(&(request(DELETE) + "\r\n")).await;
    until_waiting(admin, 1).await;
    client.write_all(request("GET /").as_bytes()).await.unwrap();
    api.alice.approve(&api.alice.listed().await[0].id).await;

    let response = read_to_close(&mut client).await;
    assert!(response.starts_with("HTTP/1.1 200") && response.contains("connection: close"));
    assert_eq!(api.backend.count(), 1);
}

#[tokio::test]
async fn waiter_is_counted_as_held_when_its_client_gives_up() {
    let (api, admin) = gated_api().await;
    let proxy = ReverseProxy::start(api.server.address, api.backend.address).await;
    let client = in_background(proxy.address, DELETE);
    until_waiting(admin, 1).await;
    client.abort();
    let held = "approval_authority_proxy_requests_total{outcome=\"held\"}";
    until_page(admin, |page| page[held] >= 1.0).await;
}

#[tokio::test]
async fn result_of_a_waiter_is_reported_and_a_denial_or_a_stop_ends_the_wait() {
    let (api, admin) = gated_api().await;
    let proxy = ReverseProxy::start(api.server.address, api.backend.address).await;
    let waiter = async |line| {
        let client = in_background(proxy.address, line);
        until_waiting(admin, 1).await;
        (client, api.alice.newest().await.id)
    };
    let (client, id) = waiter(DELETE).await;
    api.alice.approve(&id).await;
    assert_eq!(client.await.unwrap().status, 200);
    assert_eq!(api.alice.until_reported(&id).await, proto::OperationResult::Succeeded);

    let (client, id) = waiter(DELETE).await;
    api.alice.deny(&id).await;
    assert_eq!(client.await.unwrap().outcome(), "403 denied");

    let (client, _) = waiter("DELETE /workspaces/w2").await;
    api.alice.stop("", "").await.unwrap();
    let answer = client.await.unwrap();
    assert_eq!(answer.outcome(), "403 refused");
    assert!(answer.body.contains("stopped"), "{answer:?}");
    assert_eq!(api.backend.count(), 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn request_keeps_waiting_when_the_certificate_of_the_proxy_is_renewed() {
    const NAME: &str = "proxy.test";
    const LIFETIME: Duration = Duration::from_secs(20);
    let (api, _) = gated_api().await;
    let ca = Authority::new("deployment");
    let shown = ca.certify_with(&["approvals.example.com"], |params| {
        params.subject_alt_names.push(SanType::IpAddress([127, 0, 0, 1].into()));
    });
    let server = ServerBuilder::new(&api.database.url).policy(&(policy_text() + ROUTES));
    let mut server = server.certificates(&shown, &ca, ("requester", NAME)).spawn().await;
    let admin = server.admin().await;

    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("ca.pem"), ca.pem()).unwrap();
    ca.certify_with(&[NAME], ending_in(LIFETIME)).write(dir.path());
    let expiry = Instant::now() + LIFETIME;
    let mut proxy = approvalctl();
    proxy.current_dir(dir.path()).args(["proxy", "--backend", "api", "--user", "agent"]);
    proxy.args(["--ca", "ca.pem", "--cert", "server.pem", "--key", "server.key"]);
    proxy.args(["--server", &format!("https://{}", server.address), "--listen", "127.0.0.1:0"]);
    proxy.args(["--to", &format!("http://{}", api.backend.address)]);
    let (_proxy, address) = start(proxy).await;

    let client = in_background(address, DELETE);
    until_waiting(admin, 1).await;
    ca.certify(&[NAME]).write(dir.path());
    sleep_until(expiry).await;
    api.alice.approve(&api.alice.listed().await[0].id).await;
    let answer = client.await.unwrap();
    assert_eq!(api.backend.count(), 1, "{answer:?}");
}

#[tokio::test]
async fn shutdown_of_the_proxy_or_the_authority_ends_the_wait() {
    let (api, admin) = gated_api().await;
    let mut proxy = ReverseProxy::start(api.server.address, api.backend.address).await;
    let client = in_background(proxy.address, DELETE);
    until_waiting(admin, 1).await;
    proxy.signal(Signal::SIGTERM);
    assert_eq!(client.await.unwrap().outcome(), "503 unavailable");
    assert!(proxy.child.wait().await.unwrap().success());
    until_waiting(admin, 0).await;
    assert_eq!(api.alice.listed().await[0].state(), ApprovalState::Pending);

    let proxy = ReverseProxy::start(api.server.address, api.backend.address).await;
    let client = in_background(proxy.address, DELETE);
    until_waiting(admin, 1).await;
    api.server.stop().await;
    assert_eq!(client.await.unwrap().outcome(), HELD);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn request_is_held_when_its_wait_is_over_or_the_deadline_is_near() {
    let (api, _) = gated_api().await;
    let short = [("timeout: 55s", "timeout: 3s")];
    let envoy = Envoy::with(api.server.address, api.backend.address, &short).await;
    assert_eq!(envoy.send("DELETE /brief/w1", &[], "").await.outcome(), HELD);
    assert_eq!(envoy.delete("w1").await.outcome(), HELD, "Envoy's timeout would give 503");
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn waiter_asks_again_after_a_failover_unless_it_has_an_idempotency_key() {
    for front in [Front::Envoy, Front::Builtin] {
        let (api, admin) = gated_api().await;
        let proxy = Envoy::or_builtin(front, api.server.address, api.backend.address).await;
        let plain = in_background(proxy.address, DELETE);
        until_waiting(admin, 1).await;
        let first = api.alice.newest().await.id;
        let keyed = send(proxy.address, "DELETE /workspaces/w2", &[("idempotency-key", "k1")], "");
        let keyed = tokio::spawn(keyed);
        until_waiting(admin, 2).await;

        api.database.change_timeline().await;

        assert_eq!(keyed.await.unwrap().outcome(), "403 refused", "{front:?}");
        let second = until_some("it has asked again", async || {
            Some(api.alice.newest().await).filter(|new| new.state() == ApprovalState::Pending)
        });
        api.alice.approve(&second.await.id).await;
        assert_eq!(plain.await.unwrap().status, 200, "{front:?}");
        assert_eq!(api.alice.state(&first).await, ApprovalState::Cancelled);
        assert_eq!(api.backend.count(), 1);
        assert_eq!(api.alice.listed().await.len(), 3);
    }
}

#[tokio::test]
async fn sender_reads_the_question_in_the_denial_and_when_it_repeats_the_request() {
    let (api, admin) = gated_api().await;
    let proxy = ReverseProxy::start(api.server.address, api.backend.address).await;
    let waiting = in_background(proxy.address, DELETE);
    until_waiting(admin, 1).await;
    api.alice.ask_for_change(&api.alice.newest().await.id, "Dump it first").await;
    let denial = waiting.await.unwrap();

    let first = proxy.send("DELETE /brief/w2", &[], "").await;
    api.alice.ask_for_change(&first.id(), "Dump it first").await;
    let repeated = proxy.send("DELETE /brief/w2", &[], "").await;

    for (answer, outcome) in [(denial, "403 denied"), (repeated, HELD)] {
        let body = answer.json();
        let message = body["message"].as_str().unwrap();
        assert_eq!(answer.outcome(), outcome);
        assert_eq!(body["change_requested"], true);
        assert!(message.contains("asked for a change: \"Dump it first\". Change"), "{message}");
        assert!(!message.contains("Repeat the same request"), "{message}");
    }
}

#[tokio::test]
async fn waiter_and_status_url_outlast_a_lost_connection_to_the_authority() {
    let (api, admin) = gated_api().await;
    let relay = Relay::new(api.server.address, Duration::ZERO).await;
    let mut proxy = ReverseProxy::start(relay.address, api.backend.address).await;
    let held = proxy.send("DELETE /brief/w2", &[], "").await;
    let status = wait_in_background(&proxy, &held);
    let client = in_background(proxy.address, DELETE);
    until_waiting(admin, 2).await;

    relay.cut();
    until(&mut proxy.log, "is failing").await;
    for approval in api.alice.listed().await {
        api.alice.approve(&approval.id).await;
    }

    assert_eq!(client.await.unwrap().status, 200);
    assert_eq!(status.await.unwrap().outcome(), "200 approved");
    assert_eq!(api.backend.count(), 1);
}

#[tokio::test]
async fn tool_call_does_not_wait_on_a_route_that_does() {
    let (api, admin) = gated_api().await;
    let proxy = ReverseProxy::start(api.server.address, api.backend.address).await;
    let call = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"wipe"}}"#;
    tokio::select! {
        held = proxy.send("POST /rpc", &[("content-type", "application/json")], call) => {
            assert!(held.body.contains("is pending"), "{held:?}");
        }
        () = until_waiting(admin, 1) => panic!("it waits"),
    }
}

#[tokio::test]
async fn held_request_says_how_many_approvals_it_has() {
    let (api, _) = gated_api().await;
    let proxy = ReverseProxy::start(api.server.address, api.backend.address).await;
    let first = proxy.send("POST /tokens/w1", &[], "").await;
    assert!(!first.body.contains("of 2 approvals"), "{first:?}");
    api.alice.approve(&first.id()).await;
    let second = proxy.send("POST /tokens/w1", &[], "").await;
    assert!(second.body.contains("an approval. It has 1 of 2 approvals. To"), "{second:?}");
}
