//! The admin listener, the metrics, the traces and the log.

use std::process::Stdio;

use approval_store::postgres::{Cluster, Keep};
use nix::sys::signal::Signal;
use test_support::{
    database::{Database, cluster_dir, deploy, installation},
    fixture::Fixture,
    harness::{id, request},
    metrics::{get, numbers, until_page},
    processes::{FrozenCluster, send_signal},
    server::{ServerBuilder, admin_of, log_of, program, until, write_deployment},
};
use tokio::{io::AsyncReadExt, net::TcpStream};
use tonic::{Code, transport::Endpoint};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

mod background;
mod documents;
mod log_output;
mod metrics;
mod outages;
mod traces;

fn series(name: &str, method: &str, kind: &str, code: &str) -> String {
    let service = if method == "Check" { "grpc.health.v1.Health" } else { SERVICE };
    let code = if code.is_empty() { String::new() } else { format!("grpc_code=\"{code}\",") };
    format!(
        "{name}{{{code}grpc_method=\"{method}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"}}"
    )
}

const SERVICE: &str = "approvals.v1.ApprovalService";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_server_is_ready_from_its_first_connection_to_the_database_until_it_drains() {
    let dir = cluster_dir();
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Data).await.unwrap();
    let url = deploy(&cluster, "approvals").await;
    cluster.stop();

    let deployment = tempfile::tempdir().unwrap();
    let config = write_deployment(deployment.path(), &url, "");
    let mut command = program();
    command.arg("serve").arg("--config").arg(config).env("RUST_LOG", "approval=info");
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut log = log_of(&mut child);
    let admin = admin_of(&mut log).await;
    until(&mut log, "the database is failing").await;
    let page = numbers(admin).await;
    assert!(page["approval_authority_database_connection_failures_total"] >= 1.0);
    assert_eq!(page["approval_authority_ready"], 0.0);
    let denied = "approval_authority_gate_outcomes_total{outcome=\"denied\"}";
    assert_eq!(page[denied], 0.0, "counters are there before they count");
    let unsigned = "approval_authority_evidence_unsigned_seconds";
    assert!(!page.contains_key(unsigned), "a server without [evidence] signs nothing");
    assert_eq!(get(admin, "/livez").await, (200, "alive\n".to_owned()));
    assert_eq!(get(admin, "/readyz").await, (503, "starting\n".to_owned()));
    assert_eq!(get(admin, "/metrics").await.0, 200);
    assert_eq!(get(admin, "/").await.0, 404);

    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.unwrap();
    let mut lines =
        tokio::io::AsyncBufReadExt::lines(tokio::io::BufReader::new(child.stdout.take().unwrap()));
    let line = lines.next_line().await.unwrap().unwrap();
    let address = line.strip_prefix("listening on ").unwrap().to_owned();
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let mut health = HealthClient::new(endpoint.connect().await.unwrap());
    let service = HealthCheckRequest { service: String::new() };
    let mut status = health.watch(service.clone()).await.unwrap().into_inner();
    let first = status.message().await.unwrap().unwrap();
    assert_eq!(first.status(), ServingStatus::Serving);
    assert_eq!(get(admin, "/readyz").await, (200, "ready\n".to_owned()));

    // If the database stops responding, calls fail, and the server stays ready.
    let frozen = FrozenCluster::of(&cluster);
    let backend = test_support::harness::Caller::new(address.parse().unwrap(), "backend").await;
    let refused = backend.ask(request("w1", "delete_workspace")).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert_eq!(get(admin, "/livez").await.0, 200);
    assert_eq!(get(admin, "/readyz").await.0, 200);
    let asked = health.check(service).await.unwrap().into_inner();
    assert_eq!(asked.status(), ServingStatus::Serving);
    drop(frozen);
    let held = loop {
        match backend.ask(request("w1", "delete_workspace")).await {
            Ok(answer) => break id(&answer),
            Err(refused) => assert_eq!(refused.code(), Code::Unavailable),
        }
    };

    // The health stream is a call in progress, so the server drains until the test closes the
    // stream.
    send_signal(&child, Signal::SIGTERM);
    let second = status.message().await.unwrap().unwrap();
    assert_eq!(second.status(), ServingStatus::NotServing);
    assert_eq!(get(admin, "/readyz").await, (503, "draining\n".to_owned()));
    assert_eq!(get(admin, "/livez").await.0, 200, "a server that drains is not to be killed");
    assert!(!held.is_empty());
    drop((status, health, backend));
    child.wait().await.unwrap();
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_counted_by_method_and_status() {
    let Fixture { server: mut process, backend, alice, .. } = Fixture::spawn().await;
    let admin = process.admin().await;
    let nobody = process.caller("").await;

    let held = backend.require_pending_id("w1", "delete_workspace").await;
    alice.approve(&held).await;
    backend.require("w1", "delete_workspace").await;
    nobody.ask(request("w1", "delete_workspace")).await.unwrap_err();
    alice.get("no-id").await.unwrap_err();
    let stream = alice.watch(Default::default()).await.unwrap();
    let mut unknown = tonic::client::Grpc::new(
        Endpoint::from_shared(format!("http://{}", process.address))
            .unwrap()
            .connect()
            .await
            .unwrap(),
    );
    for path in ["/approvals.v1.ApprovalService/Nothing", "/some.Other/Thing"] {
        unknown.ready().await.unwrap();
        let codec = tonic_prost::ProstCodec::<HealthCheckRequest, HealthCheckRequest>::default();
        let request = tonic::Request::new(HealthCheckRequest { service: String::new() });
        let path = tonic::codegen::http::uri::PathAndQuery::from_static(path);
        unknown.unary(request, path, codec).await.expect_err("no such call");
    }

    let unknown = "grpc_server_handling_seconds_count{grpc_method=\"unknown\",grpc_service=\"unknown\",grpc_type=\"unary\"}";
    // All unknown methods are one series. A call can be counted after its response.
    until_page(admin, |page| page.get(unknown) == Some(&2.0)).await;
    let page = numbers(admin).await;
    let handled =
        |method, kind, code| page[&series("grpc_server_handled_total", method, kind, code)];
    assert_eq!(handled("RequireApproval", "unary", "OK"), 2.0);
    assert_eq!(handled("RequireApproval", "unary", "Unauthenticated"), 1.0);
    assert_eq!(handled("GetApproval", "unary", "InvalidArgument"), 1.0);
    assert_eq!(handled("Decide", "unary", "OK"), 1.0);
    let seconds = series("grpc_server_handling_seconds_count", "Decide", "unary", "");
    assert_eq!(page[&seconds], 1.0);
    assert_eq!(handled("WatchApprovals", "server_stream", "OK"), 0.0, "it goes on");
    assert!(!page.keys().any(|name| name.contains("w1") || name.contains("alice")));

    drop(stream);
    let gone = series("grpc_server_handled_total", "WatchApprovals", "server_stream", "Canceled");
    until_page(admin, |page| page[&gone] == 1.0).await;
}

/// Idle connections must not keep others from the admin listener.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_listener_closes_the_oldest_idle_connections() {
    let Fixture { server: mut process, .. } = Fixture::spawn().await;
    let admin = process.admin().await;
    let mut first = TcpStream::connect(admin).await.unwrap();
    let mut silent = Vec::new();
    for _ in 0..80 {
        silent.push(TcpStream::connect(admin).await.unwrap());
    }
    assert_eq!(get(admin, "/livez").await.0, 200);
    let mut end = [0];
    let closed = first.read(&mut end).await;
    assert!(matches!(closed, Ok(0) | Err(_)), "the oldest has given way");
    let page = numbers(admin).await;
    assert!(page["process_open_fds"] < 64.0 + 60.0, "{}", page["process_open_fds"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_json_log_has_an_object_on_each_line() {
    let database = Database::new().await;
    let json = r#"
        [log]
        format = "json"
"#;
    let mut process = ServerBuilder::new(&database.url).config(json).spawn().await;
    let admin = process.admin().await;
    assert_eq!(get(admin, "/livez").await.0, 200);

    let caller = process.caller("admin").await;
    caller.put_workspace("a \"quoted\"\u{202e} name", "").await.unwrap();
    caller.delete_workspace("a \"quoted\"\u{202e} name", false).await.unwrap();

    let lines = process.logs("workspace deleted").await;
    for line in &lines {
        let object: serde_json::Value =
            serde_json::from_str(line).unwrap_or_else(|why| panic!("{why}: {line}"));
        for key in ["timestamp", "level", "target", "message"] {
            assert!(object[key].is_string(), "{key} in {line}");
        }
    }
    assert!(!lines.concat().contains('\u{202e}'), "{lines:?}");
}
