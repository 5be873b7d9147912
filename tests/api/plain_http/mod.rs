//! Calls over plain HTTP with the Connect protocol, from third-party clients.

use std::process::Output;

use approval_client::proto::ApprovalState;
use approval_service::proto::DESCRIPTORS;
use serde_json::{Value, json};
use test_support::{
    fixture::Fixture,
    harness::{TestServer, request},
    tool::tool,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::Command,
};

mod every_field;

const REQUIRE: &str = "/approvals.v1.ApprovalService/RequireApproval";
const OPERATION: &str = r#"{"workspaceId":"w1","action":"delete_workspace","reason":"unused"}"#;
const JSON: &str = "content-type: application/json";

/// The token of the requester `backend`.
const TOKEN: &str = "backend-token-for-tests";

async fn run(command: &mut Command) -> Output {
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output
}

/// The status of the response to curl, and its body.
async fn curl(server: &TestServer, path: &str, arguments: &[&str]) -> (u16, Value) {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "-w", "\n%{http_code}", &format!("http://{}{path}", server.address)]);
    let output = run(curl.args(arguments)).await.stdout;
    let text = String::from_utf8(output).unwrap();
    let (body, status) = text.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
}

fn credential() -> String {
    format!("authorization: Bearer {TOKEN}")
}

#[tokio::test]
#[ignore = "needs curl"]
async fn curl_asks_and_is_allowed_once() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let token = credential();
    let ask = async |http: &str| {
        let arguments = [http, "-H", &token, "-H", JSON, "-d", OPERATION];
        curl(&server, REQUIRE, &arguments).await
    };
    let (status, held) = ask("--http1.1").await;
    assert_eq!(status, 200, "{held}");
    assert_eq!(held["outcome"], json!("OUTCOME_PENDING"), "{held}");
    let approval = held["approval"]["id"].as_str().unwrap();
    alice.approve(approval).await;
    assert_eq!(ask("--http2-prior-knowledge").await.1["outcome"], "OUTCOME_APPROVED");
    assert_eq!(ask("--http1.1").await.1["outcome"], "OUTCOME_PENDING");
}

/// The client sends no more while its call waits for the log. The server ends the connection, so
/// the call has ended when the client notices.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disconnected_client_consumes_no_approval() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let approved = backend.require_pending_id("w1", "delete_workspace").await;
    alice.approve(&approved).await;

    let mut client = database.connect().await;
    let holder = client.transaction().await.unwrap();
    let lock = "SELECT l.namespace FROM approval_authority.log_locks AS l FOR UPDATE";
    holder.execute(lock, &[]).await.unwrap();

    let operation = r#"{"workspaceId":"w1","action":"delete_workspace"}"#;
    let request = format!(
        "POST {REQUIRE} HTTP/1.1\r\nhost: x\r\n{}\r\n{JSON}\r\ncontent-length: {}\r\n\r\n{operation}",
        credential(),
        operation.len()
    );
    let mut socket = TcpStream::connect(server.address).await.unwrap();
    socket.write_all(request.as_bytes()).await.unwrap();
    database.until_a_lock_is_waited_for().await;

    socket.shutdown().await.unwrap();
    assert_eq!(socket.read_to_end(&mut Vec::new()).await.unwrap(), 0, "no response");
    holder.rollback().await.unwrap();

    // This queues behind the first call, if that still runs.
    backend.require("w3", "delete_workspace").await;
    assert_eq!(alice.state(&approved).await, ApprovalState::Approved);
}

#[tokio::test]
#[ignore = "needs curl"]
async fn only_calls_reach_the_services() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let token = credential();
    let stream = "/approvals.v1.ApprovalService/WatchApprovals";
    let twice = r#"{"workspaceId":"w1","workspace_id":"w2","action":"delete_workspace"}"#;

    for (path, arguments, status, code) in [
        (REQUIRE, &["-H", JSON, "-d", "{}"][..], 401, "unauthenticated"),
        (
            REQUIRE,
            &["-H", "cookie: __Host-session=x", "-H", JSON, "-d", "{}"],
            401,
            "unauthenticated",
        ),
        (REQUIRE, &["-H", &token, "-H", JSON, "-d", "{}"], 400, "invalid_argument"),
        (REQUIRE, &["-H", &token, "-H", JSON, "-d", twice], 400, "invalid_argument"),
        (REQUIRE, &["-H", &token, "-H", JSON, "-d", r#"{"work":1}"#], 400, "invalid_argument"),
        (
            REQUIRE,
            &["-H", &token, "-H", "content-type: text/plain", "-d", OPERATION],
            415,
            "invalid_argument",
        ),
        (REQUIRE, &["-H", &token, "-H", "content-type:", "-d", OPERATION], 415, "invalid_argument"),
        (
            REQUIRE,
            &["-H", &token, "-H", "origin: https://x", "-H", JSON, "-d", OPERATION],
            403,
            "permission_denied",
        ),
        (
            REQUIRE,
            &["-H", &token, "-H", "connect-timeout-ms: 1", "-H", JSON, "-d", OPERATION],
            504,
            "deadline_exceeded",
        ),
        (REQUIRE, &["-H", &token], 405, "unimplemented"),
        (stream, &["-H", &token, "-H", JSON, "-d", "{}"], 415, "unimplemented"),
        (
            "/approvals.v1.ApprovalService/Other",
            &["-H", &token, "-H", JSON, "-d", "{}"],
            404,
            "unimplemented",
        ),
        ("/grpc.health.v1.Health/Check", &["-H", JSON, "-d", "{}"], 404, "unimplemented"),
    ] {
        let (found, body) = curl(&server, path, arguments).await;
        assert_eq!(found, status, "{path} {arguments:?}: {body}");
        assert_eq!(body["code"], json!(code), "{path} {arguments:?}: {body}");
    }

    let pending = alice.listed().await;
    assert_eq!(pending.len(), 0, "nothing was requested");
}

#[tokio::test]
#[ignore = "needs Node.js and Python"]
async fn official_connect_clients_work() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    backend.require_pending(request("w2", "delete_workspace")).await;
    let dir = tempfile::tempdir().unwrap();
    let descriptors = dir.path().join("approvals.bin");
    std::fs::write(&descriptors, DESCRIPTORS).unwrap();
    let url = format!("http://{}", server.address);
    let dir = concat!(env!("CARGO_WORKSPACE_DIR"), "tests/api/plain_http");
    let read = |output: Output| serde_json::from_slice::<Value>(&output.stdout).unwrap();

    let details = "google.rpc.ErrorInfo google.rpc.BadRequest";
    let one = ["OUTCOME_PENDING", "InvalidArgument", details, "Unimplemented"];
    for version in ["1.1", "2"] {
        let mut node = Command::new("node");
        node.arg(format!("{dir}/node.mjs")).arg(tool("node-client")).arg(&descriptors);
        let outcomes = read(run(node.args([&url, TOKEN, version])).await);
        assert_eq!(outcomes, json!([one, one].concat()), "HTTP/{version}");
    }
    let mut python = Command::new(tool("python-tests"));
    let outcomes = read(run(python.arg(format!("{dir}/python.py")).args([&url, TOKEN])).await);
    assert_eq!(outcomes, json!(["OUTCOME_PENDING", "unauthenticated"]));
}
