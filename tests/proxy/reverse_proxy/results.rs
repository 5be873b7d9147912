//! An approval that a check has consumed never disappears in silence.

use std::{sync::Arc, time::Duration};

use approval_client::proto::{self, ApprovalState};
use approval_runtime::tls;
use nix::sys::signal::Signal;
use test_support::{
    certificates::Authority,
    database::Database,
    http_backend::Backend,
    metrics::numbers,
    poll::eventually,
    port::unused_address,
    program::Person,
    relay::{CommitAction, Relay},
    result_cases::{self, assert_result},
    reverse_proxy::ReverseProxy,
    server::{ServerBuilder, admin_of, policy_text, until},
};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};

use super::{DELETE, ROUTES, RawBackend, ReverseProxyApi, read_until};
use crate::envoy::HELD;

const KEY: (&str, &str) = ("idempotency-key", "k1");

/// A proxy whose checks pass through a relay.
async fn relayed(api: &ReverseProxyApi) -> (ReverseProxy, Relay) {
    let relay = Relay::new(api.server.address, Default::default()).await;
    let to = format!("http://{}", api.backend.address);
    let arguments = ["--backend", "api", "--to", &to, "--user", "agent"];
    (ReverseProxy::with(relay.address, &arguments).await, relay)
}

/// Sends an approved request, and returns when the relay holds back the response to its check.
async fn consume(
    api: &ReverseProxyApi,
    (proxy, relay): &(ReverseProxy, Relay),
    ending: &str,
) -> (TcpStream, String) {
    let id = api.approve(proxy, DELETE).await;
    relay.pause(true);
    let client = proxy.open(&format!("{DELETE} HTTP/1.1\r\nhost: api\r\n{ending}")).await;
    eventually("the approval is used", async || {
        api.alice.state(&id).await == ApprovalState::Consumed
    })
    .await;
    (client, id)
}

async fn assert_not_sent(api: &ReverseProxyApi, id: &str) {
    assert_eq!(api.alice.until_reported(id).await, proto::OperationResult::Failed);
    let notes = "SELECT count(*) FROM approval_authority.events WHERE note LIKE 'not sent: %'";
    assert_eq!(api.database.count(&format!("{notes} AND approval_id = '{id}'")).await, 1);
}

#[tokio::test]
async fn approval_that_is_consumed_as_its_client_disconnects_is_reported_as_not_sent() {
    let api = ReverseProxyApi::new().await;
    let mut relayed = relayed(&api).await;
    for ending in ["\r\n", "\r\n\r\n"] {
        let (mut client, id) = consume(&api, &relayed, ending).await;
        client.shutdown().await.unwrap();
        relayed.1.pause(false);
        assert_not_sent(&api, &id).await;
        until(&mut relayed.0.log, &format!("outcome=not_sent status=502 approval={id}")).await;
    }
    assert_eq!(api.backend.count(), 0);
}

#[tokio::test]
async fn check_is_retried_after_a_lost_response_and_the_request_runs_at_most_once() {
    let api = ReverseProxyApi::new().await;
    let mut relayed = relayed(&api).await;
    let (mut client, id) = consume(&api, &relayed, "x-request-id: 1\r\n\r\n").await;
    relayed.1.cut();
    relayed.1.pause(false);
    read_until(&mut client, "done").await;
    assert_eq!(api.alice.until_reported(&id).await, proto::OperationResult::Succeeded);

    // The authority stores the client's key instead, so the retry looks like another request.
    let (mut client, _) = consume(&api, &relayed, "idempotency-key: k1\r\n\r\n").await;
    relayed.1.cut();
    relayed.1.pause(false);
    let response = read_until(&mut client, "}").await;
    assert!(response.contains("x-approval-status: outcome_unknown"), "{response}");
    until(&mut relayed.0.log, "may have consumed an approval").await;
    assert_eq!(api.backend.count(), 1);
}

/// The authority cannot find out whether the commit of a repeated answer has succeeded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_is_retried_after_an_unknown_outcome_and_the_request_runs_at_most_once() {
    let database = Database::new().await;
    let commits = Relay::to_database(&database.url).await;
    let mut server =
        ServerBuilder::new(&commits.url).policy(&(policy_text() + ROUTES)).spawn().await;
    let admin = server.admin().await;
    let backend = Backend::start(None).await;
    let alice = server.caller("alice").await;
    let api = ReverseProxyApi { server, backend, alice, database };
    let relayed = relayed(&api).await;
    let unknown = async || numbers(admin).await["approval_authority_unknown_outcomes_total"];
    let recover_after = async |earlier: f64| {
        let counted = async {
            eventually("an outcome is unknown", async || unknown().await > earlier).await;
        };
        timeout(Duration::from_secs(60), counted).await.unwrap();
        commits.next(&[]);
    };

    // Only the request id of the check that has consumed the approval can still pass.
    let (mut client, id) = consume(&api, &relayed, "\r\n").await;
    commits.each(|| CommitAction::AnswerLost);
    relayed.1.cut();
    relayed.1.pause(false);
    recover_after(0.0).await;
    read_until(&mut client, "done").await;
    assert_eq!(api.alice.until_reported(&id).await, proto::OperationResult::Succeeded);
    assert_eq!(api.backend.count(), 1);

    // A lost check leaves its approval without a result, so the key's next check is a repeated one.
    let (mut client, _) = consume(&api, &relayed, "idempotency-key: k1\r\n\r\n").await;
    relayed.1.cut();
    relayed.1.pause(false);
    read_until(&mut client, "}").await;

    // Here the first answer is the unknown one. Without a retry, the client would get 503.
    let earlier = unknown().await;
    commits.each(|| CommitAction::AnswerLost);
    let (answer, ()) = tokio::join!(relayed.0.send(DELETE, &[KEY], ""), recover_after(earlier));
    assert_eq!(answer.outcome(), "409 outcome_unknown");
    assert_eq!(api.backend.count(), 1);
}

#[tokio::test]
async fn untrusted_certificate_is_reported_as_not_sent() {
    let api = ReverseProxyApi::new().await;
    let dir = tempfile::tempdir().unwrap();
    let certified = Authority::new("servers").certify(&["localhost"]);
    let config = tls::server(certified.cert.as_bytes(), certified.key.as_bytes(), None);
    let backend = Backend::start(Some(Arc::new(config.unwrap()).into())).await;
    let ca = dir.path().join("other.pem").display().to_string();
    std::fs::write(&ca, Authority::new("other").pem()).unwrap();
    let to = format!("https://localhost:{}", backend.address.port());
    let arguments = ["--backend", "api", "--user", "agent", "--to", &to, "--to-ca", &ca];
    let proxy = ReverseProxy::with(api.server.address, &arguments).await;

    let id = api.approve(&proxy, DELETE).await;
    assert_eq!(proxy.send(DELETE, &[], "").await.outcome(), "502 not_sent");
    assert_not_sent(&api, &id).await;
    assert_eq!(backend.count(), 0);
}

#[tokio::test]
async fn refused_connection_is_reported_as_not_sent_unless_another_request_can_pass() {
    let api = ReverseProxyApi::new().await;
    let arguments = ["--user", "agent", "--admin-listen", "127.0.0.1:0"];
    let mut proxy = api.proxy_to(unused_address(), &arguments).await;
    let admin = admin_of(&mut proxy.log).await;
    let idempotent = "DELETE /idempotent/w1";

    for (line, headers) in [(DELETE, &[][..]), (DELETE, &[KEY]), (idempotent, &[])] {
        let id = api.approve(&proxy, line).await;
        assert_eq!(proxy.send(line, headers, "").await.outcome(), "502 not_sent");
        assert_not_sent(&api, &id).await;
    }

    let id = api.approve(&proxy, idempotent).await;
    let answer = proxy.send(idempotent, &[("idempotency-key", "k2")], "").await;
    assert_eq!(answer.outcome(), "502 not_sent");
    assert_eq!(numbers(admin).await["approval_proxy_approvals_in_doubt_total"], 1.0);

    // It makes all its reports before it exits.
    proxy.signal(Signal::SIGTERM);
    proxy.child.wait().await.unwrap();
    assert_eq!(api.alice.get(&id).await.unwrap().result(), proto::OperationResult::Unspecified);
}

#[tokio::test]
async fn refused_duplicate_does_not_hide_the_success_of_the_request_with_its_key() {
    let api = ReverseProxyApi::new().await;
    let backend = RawBackend::start().await;
    let proxy = api.proxy_to(backend.address(), &["--user", "agent"]).await;
    let line = "DELETE /idempotent/w1";
    let id = api.approve(&proxy, line).await;
    let head = format!("{line} HTTP/1.1\r\nhost: api\r\nidempotency-key: k1\r\n\r\n");
    let _first = proxy.open(&head).await;
    let (mut running, _) = backend.accept("\r\n\r\n").await;
    let _second = proxy.open(&head).await;
    let (mut duplicate, _) = backend.accept("\r\n\r\n").await;

    let conflict = b"HTTP/1.1 409 Conflict\r\ncontent-length: 0\r\n\r\n";
    duplicate.write_all(conflict).await.unwrap();
    assert_eq!(api.alice.until_reported(&id).await, proto::OperationResult::Unknown);
    running.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    eventually("the success is reported", async || {
        api.alice.until_reported(&id).await == proto::OperationResult::Succeeded
    })
    .await;
}

#[tokio::test]
async fn success_reads_as_the_backends_answer_and_a_location_around_the_proxy_is_logged() {
    let api = ReverseProxyApi::new().await;
    let backend = RawBackend::start().await;
    let mut proxy = api.proxy_to(backend.address(), &["--user", "agent"]).await;
    let id = api.approve(&proxy, DELETE).await;
    let _client = proxy.open(&super::request(DELETE)).await;
    let (mut running, _) = backend.accept("\r\n\r\n").await;
    let location = format!("location: http://{}/jobs/1", backend.address());
    let response = format!("HTTP/1.1 201 Created\r\n{location}\r\ncontent-length: 0\r\n\r\n");
    running.write_all(response.as_bytes()).await.unwrap();
    until(&mut proxy.log, "leads clients around the proxy").await;
    assert_eq!(api.alice.until_reported(&id).await, proto::OperationResult::Succeeded);
    let shown = Person::of("alice", api.server.address).runs(&["show", &id]).await;
    let (_, below) = shown.out.split_once("result: the backend answered OK\n").unwrap();
    assert!(below.lines().next().unwrap().ends_with(": HTTP 201 Created"), "{shown:?}");
}

#[tokio::test]
async fn tool_call_never_succeeds_by_its_http_status() {
    let tools = r#"
        [backends.api.mcp]
        path = "/mcp"

        [[backends.api.tools]]
        tool = "wipe"
        action = "delete_workspace"
        workspace_id = "w1""#;
    let api = ReverseProxyApi::with(&(policy_text() + tools + "\n"), "").await;
    let backend = RawBackend::start().await;
    let proxy = api.proxy_to(backend.address(), &["--user", "agent"]).await;
    let call = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"wipe"}}"#;
    let send = || proxy.send("POST /mcp", &[("content-type", "application/json")], call);
    let tool_error = r#"{"jsonrpc":"2.0","id":1,"result":{"content":[],"isError":true}}"#;
    let rpc_error = r#"{"jsonrpc":"2.0","id":1,"error":{"code":-32603,"message":"no"}}"#;
    for (status, body, expected) in [
        ("200 OK", tool_error, proto::OperationResult::Unknown),
        ("200 OK", rpc_error, proto::OperationResult::Unknown),
        ("202 Accepted", "", proto::OperationResult::Unknown),
        ("404 Not Found", "", proto::OperationResult::Failed),
    ] {
        send().await;
        let id = api.alice.newest().await.id;
        api.alice.approve(&id).await;
        let respond = async {
            let (mut running, _) = backend.accept(call).await;
            let length = body.len();
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
            running.write_all(response.as_bytes()).await.unwrap();
        };
        let (answer, ()) = tokio::join!(send(), respond);
        assert_eq!(answer.body.as_str(), body, "{status}");
        assert_eq!(api.alice.until_reported(&id).await, expected, "{status}");
    }
}

#[tokio::test]
async fn retry_after_a_502_is_told_only_that_this_attempt_did_not_run() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;
    let line = "DELETE /workspaces/502";
    api.approve(&proxy, line).await;
    assert_eq!(proxy.send(line, &[], "").await.status, 502);
    let retry = proxy.send(line, &[], "").await.json();
    let message = retry["message"].as_str().unwrap();
    assert!(message.starts_with("This attempt was not executed"), "{message}");
    assert_eq!(api.backend.count(), 1);
}

#[tokio::test]
async fn connect_stream_and_cancelled_call_have_an_unknown_result() {
    use proto::OperationResult::{Failed, Succeeded, Unknown};
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;

    for (content_type, status, expected) in [
        ("application/connect+proto", 200, Unknown),
        ("Application/Connect+Proto", 200, Unknown),
        ("application/connect+proto", 404, Unknown),
        ("application/proto", 499, Unknown),
        ("application/proto", 404, Failed),
        ("application/proto", 200, Succeeded),
    ] {
        let line = format!("DELETE /workspaces/{status}");
        let headers = [("content-type", content_type)];
        let id = proxy.send(&line, &headers, "\0\0\0\0\0").await.id();
        api.alice.approve(&id).await;

        assert_eq!(proxy.send(&line, &headers, "\0\0\0\0\0").await.status, status);
        assert_eq!(api.alice.until_reported(&id).await, expected, "{content_type} {status}");
    }
}

#[tokio::test]
async fn proxy_reports_each_status_as_the_conformance_cases_say() {
    let api = ReverseProxyApi::new().await;
    let mut proxy = api.proxy().await;
    let mut sent = Vec::new();
    // `response_ends` has the cases that break off.
    for case in result_cases::all().into_iter().filter(|case| !case.breaks_off) {
        for (route, result) in
            [("workspaces", case.proxy), ("idempotent", case.proxy_not_exclusive)]
        {
            let line = format!("DELETE /{route}/{}", case.status);
            let id = api.approve(&proxy, &line).await;
            let answer = proxy.send(&line, &[("idempotency-key", id.as_str())], "").await;
            assert_eq!(answer.status, case.status);
            sent.push((id, case.status, result));
        }
    }

    // It makes all its reports before it exits.
    proxy.signal(Signal::SIGTERM);
    proxy.child.wait().await.unwrap();

    for (id, status, result) in sent {
        assert_result(api.alice.get(&id).await.unwrap(), status, &result);
    }
}

#[tokio::test]
async fn queued_job_is_not_in_doubt_and_its_idempotent_retry_passes_until_it_reports() {
    let api = ReverseProxyApi::new().await;
    let arguments = ["--user", "agent", "--admin-listen", "127.0.0.1:0"];
    let mut proxy = api.proxy_to(api.backend.address, &arguments).await;
    let admin = admin_of(&mut proxy.log).await;
    let line = "DELETE /idempotent/202";
    let id = api.approve(&proxy, line).await;
    for _ in 0..2 {
        assert_eq!(proxy.send(line, &[KEY], "").await.status, 202);
    }

    let job = api.server.caller("backend").await;
    job.report(&id, proto::OperationResult::Failed, "exit code 1").await.unwrap();

    assert_eq!(proxy.send(line, &[KEY], "").await.outcome(), "409 repeated");
    assert_eq!(api.backend.count(), 2);
    assert_eq!(numbers(admin).await["approval_proxy_approvals_in_doubt_total"], 0.0);
}

#[tokio::test]
async fn no_other_retry_of_a_queued_job_passes() {
    let api = ReverseProxyApi::new().await;
    let proxy = api.proxy().await;
    let request_id = ("x-request-id", "r1");
    for (line, first, retry, expected) in [
        ("DELETE /workspaces/202", request_id, request_id, HELD),
        ("DELETE /workspaces/202", KEY, KEY, "409 repeated"),
        ("DELETE /idempotent/202", request_id, request_id, HELD),
        ("DELETE /idempotent/202", ("idempotency-key", "k2"), ("idempotency-key", "k3"), HELD),
    ] {
        api.approve(&proxy, line).await;
        assert_eq!(proxy.send(line, &[first], "").await.status, 202);
        assert_eq!(proxy.send(line, &[retry], "").await.outcome(), expected, "{line} {retry:?}");
    }
    assert_eq!(api.backend.count(), 4);
}
