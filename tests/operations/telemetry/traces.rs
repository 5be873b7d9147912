//! The spans that a server sends to a collector.

use std::time::Duration;

use approval_client::proto::{Outcome, RequireApprovalRequest};
use opentelemetry_proto::tonic::trace::v1::{Span, span::SpanKind, status::StatusCode};
use test_support::{
    collector::{Collector, attribute, endpoint},
    database::Database,
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, context, request},
    server::ServerBuilder,
};
use tokio::net::{TcpListener, TcpSocket};
use tonic::{Code, Request, Status};

use super::SERVICE;

/// The server sends all spans when it drains.
const EXPORT_ON_DRAIN: (&str, &str) = ("OTEL_BSP_SCHEDULE_DELAY", "600000");

const CALLERS_SPAN: &str = "b7ad6b7169203331";

/// The id of a trace that a caller began.
fn trace(number: u8) -> String {
    format!("0af7651916cd43dd8448eb211c8031{number:02x}")
}

/// A `traceparent` header.
fn parent(number: u8) -> String {
    format!("00-{}-{CALLERS_SPAN}-01", trace(number))
}

fn hex(id: &[u8]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Calls RequireApproval with some headers.
async fn ask(
    caller: &Caller,
    ask: RequireApprovalRequest,
    headers: &[(&'static str, String)],
) -> Result<Outcome, Status> {
    let mut ask = Request::new(ask);
    for (name, value) in headers {
        ask.metadata_mut().append(*name, value.parse().unwrap());
    }
    Ok(caller.approvals.clone().require_approval(ask).await?.into_inner().outcome())
}

/// The spans of a trace, by name.
fn of_trace(spans: &[Span], trace: &str, name: &str) -> Vec<Span> {
    let of_it = spans.iter().filter(|span| hex(&span.trace_id) == trace && span.name == name);
    of_it.cloned().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_span_of_a_call_is_a_child_of_its_callers_span() {
    let database = Database::new().await;
    let collector = Collector::new().await;
    let process = ServerBuilder::new(&database.url)
        .config(&collector.config())
        .variables(&[EXPORT_ON_DRAIN])
        .spawn()
        .await;
    let backend = process.caller("backend").await;
    let attempt = RequireApprovalRequest {
        context: Some(context(&[("context-for-tests", 1.0)])),
        reason: "reason-for-tests".to_owned(),
        idempotency_key: "key-for-tests".to_owned(),
        ..request("workspace-for-tests", "delete_workspace")
    };
    let state = ("tracestate", "vendor=1".to_owned());
    let first = ask(&backend, attempt, &[("traceparent", parent(1)), state]).await;
    assert_eq!(first.unwrap(), Outcome::Pending);
    let invalid = ask(&backend, request("", ""), &[("traceparent", parent(2))]).await;
    assert_eq!(invalid.unwrap_err().code(), Code::InvalidArgument);
    let unsampled = parent(3).must_replace("-01", "-00");
    let outcome = ask(&backend, request("w", "delete_workspace"), &[("traceparent", unsampled)])
        .await
        .unwrap();
    assert_eq!(outcome, Outcome::Pending);

    // A malformed header is ignored, and so are two.
    let malformed = [
        "secret-for-tests".to_owned(),
        parent(4).to_uppercase(),
        parent(4).must_replace(&trace(4), &"0".repeat(32)),
        parent(4).must_replace("00-", "ff-"),
        format!("{}-00", parent(4)),
    ];
    for header in malformed.clone() {
        let outcome = ask(&backend, request("w", "delete_workspace"), &[("traceparent", header)])
            .await
            .unwrap();
        assert_eq!(outcome, Outcome::Pending);
    }
    let two = [5, 6].map(|number| ("traceparent", parent(number)));
    let outcome = ask(&backend, request("w", "delete_workspace"), &two).await.unwrap();
    assert_eq!(outcome, Outcome::Pending);
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", process.address));
    let channel = endpoint.unwrap().connect().await.unwrap();
    let mut unknown = tonic::client::Grpc::new(channel);
    unknown.ready().await.unwrap();
    let path = tonic::codegen::http::uri::PathAndQuery::from_static("/path-for-tests/Thing");
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    unknown.unary(Request::new(()), path, codec).await.expect_err("no such call");
    process.stop().await;

    let spans = collector.spans();
    let name = format!("{SERVICE}/RequireApproval");
    let calls = of_trace(&spans, &trace(1), &name);
    let [call] = &calls[..] else { panic!("{spans:#?}") };
    assert_eq!(hex(&call.parent_span_id), CALLERS_SPAN);
    assert_eq!(call.kind(), SpanKind::Server);
    assert_eq!(call.trace_state.as_str(), "vendor=1");
    let rpc_attributes = ["rpc.system", "rpc.service", "rpc.method", "rpc.grpc.status_code"]
        .map(|key| attribute(&call.attributes, key).unwrap_or_default());
    assert_eq!(rpc_attributes, ["grpc", SERVICE, "RequireApproval", "0"]);
    assert_eq!(call.attributes.len(), 4, "and nothing else");
    assert!(call.end_time_unix_nano > call.start_time_unix_nano);

    let refused = &of_trace(&spans, &trace(2), &name)[0];
    assert_eq!(attribute(&refused.attributes, "rpc.grpc.status_code").as_deref(), Some("3"));
    let is_error =
        |span: &Span| span.status.as_ref().is_some_and(|it| it.code() == StatusCode::Error);
    assert!(!is_error(refused), "the fault is the caller's");
    let unknown: Vec<&Span> = spans.iter().filter(|span| span.name == "unknown/unknown").collect();
    assert_eq!(unknown.len(), 1, "whatever callers write");
    assert!(is_error(unknown[0]), "nobody has implemented it");

    let traces: Vec<String> = spans.iter().map(|span| hex(&span.trace_id)).collect();
    assert!(!(3..=6).any(|number| traces.contains(&trace(number))));
    let roots = spans.iter().filter(|span| span.name == name && span.parent_span_id.is_empty());
    assert_eq!(roots.count(), malformed.len() + 1);
    let bytes = collector.bytes();
    for word in ["for-tests", "tokens:", "delete_workspace"] {
        let there = bytes.windows(word.len()).any(|window| window == word.as_bytes());
        assert!(!there, "{word} is exported");
    }
}

/// A lookup would find nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_call_for_an_operation_is_not_looked_up() {
    let database = Database::new().await;
    let collector = Collector::new().await;
    let process = ServerBuilder::new(&database.url)
        .config(&collector.config())
        .variables(&[EXPORT_ON_DRAIN])
        .spawn()
        .await;
    let backend = process.caller("backend").await;

    for number in 1..=2 {
        let it = request("w1", "delete_workspace");
        let outcome = ask(&backend, it, &[("traceparent", parent(number))]).await.unwrap();
        assert_eq!(outcome, Outcome::Pending);
    }
    process.stop().await;

    let spans = collector.spans();
    for (number, work) in [(1, "executor.commit"), (2, "executor.lookup")] {
        let call = &of_trace(&spans, &trace(number), &format!("{SERVICE}/RequireApproval"))[0];
        let work_done: Vec<&str> = call.events.iter().map(|event| event.name.as_str()).collect();
        assert_eq!(work_done, [work], "call {number}");
    }
}

/// Calls that arrive while another transaction waits for a lock share the next one. The caller of
/// every other call asks for no trace of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_spans_of_a_batch_and_its_calls_have_links_to_each_other() {
    let database = Database::new().await;
    let collector = Collector::new().await;
    let process = ServerBuilder::new(&database.url)
        .config(&collector.config())
        .variables(&[EXPORT_ON_DRAIN])
        .spawn()
        .await;
    let backend = process.caller("backend").await;
    let alice = process.caller("alice").await;
    let held = backend.require_pending_id("w0", "delete_workspace").await;

    let mut other = database.connect().await;
    let lock = other.transaction().await.unwrap();
    let log = "SELECT FROM approval_authority.log_locks FOR UPDATE";
    lock.execute(log, &[]).await.unwrap();
    let decide = tokio::spawn(async move { alice.approve(&held).await });
    database.until_a_lock_is_waited_for().await;
    let calls: Vec<_> = (1..=20)
        .map(|number| {
            let flags = if number % 2 == 0 { "-00" } else { "-01" };
            let parent = parent(number).replace("-01", flags);
            let backend = backend.clone();
            let it = request(&format!("w{number}"), "delete_workspace");
            async move { ask(&backend, it, &[("traceparent", parent)]).await }
        })
        .collect();
    let unlock = async {
        // The response comes without a transaction, after those before it have been looked up.
        backend.require("w0", "delete_workspace").await;
        lock.rollback().await.unwrap();
    };
    let (outcomes, ()) = tokio::join!(biased; futures_util::future::join_all(calls), unlock);
    decide.await.unwrap();
    for outcome in outcomes {
        assert_eq!(outcome.unwrap(), Outcome::Pending);
    }
    process.stop().await;

    let spans = collector.spans();
    let batches = spans.iter().filter(|span| span.name == "executor.commit");
    let batch = batches.max_by_key(|batch| batch.links.len()).unwrap();
    let linked = |call: &&Span| batch.links.iter().any(|link| link.span_id == call.span_id);
    let calls: Vec<&Span> = spans.iter().filter(linked).collect();
    assert!(calls.len() >= 2 && calls.len() == batch.links.len(), "{batch:?}");
    let size = attribute(&batch.attributes, "batch.size").and_then(|size| size.parse().ok());
    assert!(size > Some(calls.len()), "it was for calls without a trace, too: {batch:?}");
    assert!(calls.iter().any(|call| batch.parent_span_id == call.span_id), "it is in a trace");
    let mut events = calls.iter().flat_map(|call| &call.events);
    assert!(events.any(|event| event.name == "executor.lookup"));
    for call in calls {
        assert_eq!(call.name, format!("{SERVICE}/RequireApproval"));
        let back = call.links.iter().find(|link| link.span_id == batch.span_id);
        assert_eq!(back.unwrap().trace_id, batch.trace_id);
        let began = call.events.iter().find(|event| event.name == "executor.commit");
        let began = began.unwrap().time_unix_nano;
        assert!(call.start_time_unix_nano < began && began < call.end_time_unix_nano);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_internal_error_is_logged_with_the_trace_id_of_its_call() {
    let database = Database::new().await;
    let collector = Collector::new().await;
    let mut process = ServerBuilder::new(&database.url)
        .config(&collector.config())
        .variables(&[EXPORT_ON_DRAIN])
        .spawn()
        .await;
    let backend = process.caller("backend").await;
    // This call creates the log, so that the next one fails in its batch.
    backend.require("w1", "delete_workspace").await;

    let broken = "ALTER TABLE approval_authority.events RENAME TO elsewhere";
    database.execute(broken).await;

    let attempt =
        ask(&backend, request("w2", "delete_workspace"), &[("traceparent", parent(1))]).await;
    let attempt = attempt.expect_err("nowhere to write it");
    assert_eq!(attempt.code(), Code::Internal, "{attempt:?}");
    assert!(attempt.message().contains(&trace(1)), "{attempt:?}");

    let log = process.logs("internal error").await;
    assert!(log.last().unwrap().contains(&format!("trace_id={}", trace(1))), "{log:?}");

    process.stop().await;
    let spans = collector.spans();
    for name in [&format!("{SERVICE}/RequireApproval"), "executor.commit"] {
        let status = of_trace(&spans, &trace(1), name)[0].status.clone().unwrap();
        assert_eq!(status.code(), StatusCode::Error, "{name}");
        assert_eq!(status.message, "", "{name} must send no details to the collector");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_spans_are_sent_without_an_endpoint() {
    let nowhere = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", nowhere.local_addr().unwrap());
    let variables = [("OTEL_EXPORTER_OTLP_ENDPOINT", address.as_str())];
    let Fixture { server: process, backend, .. } =
        Fixture::spawn_with(|server| server.variables(&variables)).await;
    let it = request("w1", "delete_workspace");
    let outcome = ask(&backend, it, &[("traceparent", parent(1))]).await.unwrap();
    assert_eq!(outcome, Outcome::Pending);
    process.stop().await;
    let nowhere = nowhere.into_std().unwrap();
    let connected = nowhere.accept().unwrap_err();
    assert_eq!(connected.kind(), std::io::ErrorKind::WouldBlock);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standard_variables_name_the_service_and_disable_the_export() {
    let database = Database::new().await;
    let attributes = ("OTEL_RESOURCE_ATTRIBUTES", "service.name=other");
    for (variables, names) in [
        ([("OTEL_SERVICE_NAME", "staging"), attributes], &["staging"][..]),
        ([("OTEL_SERVICE_NAME", ""), ("OTEL_SDK_DISABLED", "false")], &["approval-authority"]),
        ([("OTEL_SDK_DISABLED", "TRUE"), attributes], &[]),
    ] {
        let collector = Collector::new().await;
        let builder = ServerBuilder::new(&database.url).config(&collector.config());
        let process = builder.variables(&[EXPORT_ON_DRAIN]).variables(&variables).spawn().await;
        process.caller("backend").await.require("w1", "delete_workspace").await;
        process.stop().await;
        assert_eq!(collector.service_names(), names, "{variables:?}");
    }
}

/// The server logs the failure once, and sends spans when the collector is back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_succeed_without_the_collector() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let config = endpoint(socket.local_addr().unwrap());
    let variables = [("OTEL_BSP_SCHEDULE_DELAY", "20")];
    let Fixture { server: mut process, backend, .. } =
        Fixture::spawn_with(|server| server.config(&config).variables(&variables)).await;

    backend.require("w1", "delete_workspace").await;
    process.logs("the collector of traces is failing").await;
    backend.require("w2", "delete_workspace").await;

    let mut collector = Collector::on(socket.listen(16).unwrap());
    let again = async {
        loop {
            backend.require("w1", "delete_workspace").await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = collector.first() => {}
        () = again => {}
    }

    let log = process.logs("the collector of traces has recovered").await;
    assert!(!log.concat().contains("takes no spans"), "{log:?}");
    process.stop().await;
}

/// The collector accepts connections and does not respond.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_silent_collector_does_not_delay_the_end_of_a_drain() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = endpoint(silent.local_addr().unwrap());
    let variables =
        [("OTEL_BSP_SCHEDULE_DELAY", "20"), ("APPROVAL_AUTHORITY_SERVER__DRAIN_GRACE", "1s")];
    let Fixture { server: process, backend, .. } =
        Fixture::spawn_with(|server| server.config(&config).variables(&variables)).await;
    backend.require("w1", "delete_workspace").await;
    let (_socket, _) = silent.accept().await.expect("the spans begin to be sent");
    for number in 0..20 {
        backend.require(&format!("w{number}"), "delete_workspace").await;
    }
    let log = process.stop().await.join("\n");
    assert!(log.contains("drained: all calls have finished"), "{log}");
    assert!(log.contains("cannot export the last spans"), "{log}");
}
