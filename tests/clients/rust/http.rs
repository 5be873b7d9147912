//! The layer in front of HTTP routes: the documented example, and requests without an operation.

use std::{convert::Infallible, future::ready, net::SocketAddr, sync::Arc, time::Duration};

use approval_client::{
    Gate, Operation, User,
    layer::{GateLayer, Gating, RequestPermit},
    proto::{self, EventType, watch_approvals_response::Message},
};
use axum::{
    Router,
    http::{Request, Response, StatusCode, request::Parts},
    routing::post,
};
use reqwest::Client;
use serde_json::Value;
use test_support::{
    documents::read,
    fake::{Fake, approved_response},
    fixture::Fixture,
    harness::Caller,
    result_cases::{self, assert_result},
    watch,
};
use tokio::{
    net::TcpListener,
    sync::{Notify, mpsc},
    time::timeout,
};
use tonic::Code;
use tonic_types::{ErrorDetails, StatusExt};
use tower::{Layer, Service, service_fn};

use super::gate;
use crate::workspace_server;

/// Serves it on a port of its own; returns its URL.
pub(super) async fn serve(app: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, app).await });
    format!("http://{address}")
}

/// Sam's call to the example: the status of the response, and its body as JSON.
async fn delete(url: &str) -> (StatusCode, Value) {
    let request = Client::new().delete(url).bearer_auth("sam-secret").header("x-reason", "unused");
    let answer = request.send().await.unwrap();
    let status = answer.status();
    let body = answer.text().await.unwrap();
    (status, serde_json::from_str(&body).unwrap_or_default())
}

async fn list(url: &str) -> String {
    let request = Client::new().get(format!("{url}/workspaces")).bearer_auth("kim-secret");
    let answer = request.send().await.unwrap();
    answer.text().await.unwrap()
}

/// The first reported result of an approval. Streams never go idle, so the timeout covers the whole
/// search.
async fn reported(viewer: &Caller, id: &str) -> proto::OperationResult {
    let mut request = watch::from(proto::WatchStart::Oldest);
    request.event_types = vec![EventType::ResultReported.into()];
    let mut stream = viewer.watch(request).await.unwrap();
    let search = async {
        loop {
            if let Some(Message::Event(event)) = watch::next(&mut stream).await.message
                && let Some(approval) = event.approval()
                && approval.id == id
            {
                return approval.result();
            }
        }
    };
    let found = timeout(Duration::from_secs(30), search).await;
    found.unwrap_or_else(|_| panic!("nothing was reported of {id}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_example_deletes_a_workspace_after_an_approval() {
    let Fixture { mut server, alice, viewer, .. } = Fixture::spawn().await;
    let app = workspace_server::app(gate(server.address).await, ["w1", "w2", "a b"]);
    let url = serve(app).await;

    let (status, body) = delete(&format!("{url}/workspaces/w1")).await;
    assert_eq!(status, StatusCode::ACCEPTED);
    let id = body["approval_id"].as_str().unwrap().to_owned();
    let expected = serde_json::json!({
        "status": "pending_approval", "approval_id": id, "action": "delete_workspace", "reason": "unused",
    });
    assert_eq!(body, expected);
    assert_eq!(list(&url).await, "a b\nw1\nw2\n", "and nothing was deleted");
    assert_eq!(alice.approve(&id).await.on_behalf_of, "sam@example.com");
    for (credential, refused) in
        [("kim-secret", StatusCode::FORBIDDEN), ("made-up", StatusCode::UNAUTHORIZED)]
    {
        let request = Client::new().delete(format!("{url}/workspaces/w1")).bearer_auth(credential);
        assert_eq!(request.send().await.unwrap().status(), refused);
    }
    let deleted = delete(&format!("{url}/workspaces/w1")).await.0;
    assert_eq!(deleted, StatusCode::OK, "whoever was refused used up no approval");
    assert_eq!(list(&url).await, "a b\nw2\n");
    assert_eq!(reported(&viewer, &id).await, proto::OperationResult::Succeeded);

    // The deleted workspace is the approved one, in any encoding of its name.
    let (_, body) = delete(&format!("{url}/workspaces/a%20b")).await;
    let id = body["approval_id"].as_str().unwrap().to_owned();
    assert_eq!(alice.approve(&id).await.workspace_id, "a b");
    assert_eq!(delete(&format!("{url}/workspaces/%61%20b")).await.0, StatusCode::OK);
    assert_eq!(list(&url).await, "w2\n");
    for unclear in ["%FF", "%00", &"x".repeat(513)] {
        let (status, body) = delete(&format!("{url}/workspaces/{unclear}")).await;
        assert_eq!(status, StatusCode::BAD_REQUEST);
        assert_eq!(body["status"], "invalid");
    }

    let (_, body) = delete(&format!("{url}/workspaces/w2")).await;
    alice.deny(body["approval_id"].as_str().unwrap()).await;
    let request = Client::new().delete(format!("{url}/workspaces/w2")).bearer_auth("sam-secret");
    let denied = request.send().await.unwrap();
    assert_eq!(denied.status(), StatusCode::FORBIDDEN);
    let seconds: u64 = denied.headers()["retry-after"].to_str().unwrap().parse().unwrap();
    assert!((600..=900).contains(&seconds), "{seconds}");
    let denied: Value = serde_json::from_str(&denied.text().await.unwrap()).unwrap();
    assert_eq!(denied["status"], "denied");
    assert_eq!(denied["reason"], "as discussed");

    server.child.kill().await.unwrap();
    let (status, body) = delete(&format!("{url}/workspaces/w2")).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(body["status"], "unavailable");
    assert_eq!(list(&url).await, "w2\n", "what is not gated needs no authority");
}

/// A gate without a reachable server.
async fn nowhere() -> Gate {
    let address: SocketAddr = ([127, 0, 0, 1], 1).into();
    gate(address).await
}

#[tokio::test]
async fn ungated_requests_pass_unchanged() {
    async fn echo(request: axum::extract::Request) -> (StatusCode, axum::body::Body) {
        assert!(request.extensions().get::<RequestPermit>().is_none());
        (StatusCode::IM_A_TEAPOT, request.into_body())
    }
    let layer = GateLayer::new(nowhere().await, |_: &Parts| Gating::Ungated);
    let url = serve(Router::new().route("/", post(echo)).layer(layer)).await;
    let body = "x".repeat(100_000);
    let answer = Client::new().post(url).body(body.clone()).send().await.unwrap();
    assert_eq!(answer.status(), StatusCode::IM_A_TEAPOT);
    assert!(answer.text().await.unwrap() == body);
}

pub(super) fn write_secret(_: &Parts) -> Gating {
    Gating::Gated(Operation::new("w1", "secret_write", User::nobody()))
}

#[tokio::test]
async fn query_or_body_needs_a_context() {
    let Fixture { server, .. } = Fixture::new().await;
    let gate = gate(server.address).await;
    let cases: Vec<Value> =
        serde_json::from_str(&read("clients/conformance/coverage.json")).unwrap();

    for case in cases {
        let mut operation = Operation::new("w1", "secret_write", User::nobody());
        if !case["context"].is_null() {
            operation = operation.context(&case["context"]);
        }
        let layer = GateLayer::new(gate.clone(), move |_: &Parts| Gating::Gated(operation.clone()));
        let url = serve(Router::new().fallback(|| ready("executed")).layer(layer)).await;
        let mut request =
            Client::new().delete(format!("{url}/{}", case["query"].as_str().unwrap()));
        if let Some(body) = case["body"].as_str() {
            request = request.body(body.to_owned());
        }
        if case["chunked"] == true {
            request = request.header("transfer-encoding", "chunked");
        }

        let response = request.send().await.unwrap();

        assert_eq!(case["status"], response.status().as_u16(), "{case}");
        let names_remedy = response.text().await.unwrap().contains("empty context");
        assert_eq!(names_remedy, case["status"] == 400, "{case}");
    }
}

#[tokio::test]
async fn layer_holds_requests_wherever_axum_mounts_it() {
    let refuse_with_path = |parts: &Parts| Gating::Invalid(parts.uri.path().to_owned());
    let layer = GateLayer::new(nowhere().await, refuse_with_path);
    let handler = || axum::routing::delete(|| ready("executed"));
    let routes = |path| Router::new().route(path, handler());

    for (router, seen_path) in [
        (routes("/api/w1").layer(layer.clone()), "/api/w1"),
        (routes("/api/w1").route_layer(layer.clone()), "/api/w1"),
        (Router::new().route("/api/w1", handler().layer(layer.clone())), "/api/w1"),
        (Router::new().nest("/api", routes("/w1")).layer(layer.clone()), "/api/w1"),
        (Router::new().nest("/api", routes("/w1").layer(layer)), "/w1"),
    ] {
        let (status, body) = delete(&format!("{}/api/w1", serve(router).await)).await;
        assert_eq!(status, StatusCode::BAD_REQUEST);
        assert_eq!(body["message"], seen_path);
    }
}

/// The approval is consumed when the authority has answered, so the handler must run.
#[tokio::test]
async fn handlers_finish_without_their_client_and_a_permit_works_once() {
    let asked = Arc::new(Notify::new());
    let is_asked = asked.clone();
    let fake = Fake::new(move |request| {
        is_asked.notify_one();
        Ok(approved_response(request))
    })
    .await;

    let (sender, mut taken) = mpsc::unbounded_channel();
    let handler = service_fn(move |request: Request<String>| {
        let permit = request.extensions().get::<RequestPermit>().unwrap();
        let again = permit.clone();
        sender.send([permit.take(), again.take()].map(|taken| taken.is_some())).unwrap();
        ready(Ok::<_, Infallible>(Response::new(String::new())))
    });
    let mut gated = GateLayer::new(gate(fake.address).await, write_secret).layer(handler);

    // Servers drop the future when the client disconnects.
    tokio::select! {
        biased;
        () = asked.notified() => {}
        response = gated.call(Request::default()) => panic!("too early: {response:?}"),
    }

    let taken = timeout(Duration::from_secs(30), taken.recv()).await.expect("the handler runs");
    assert_eq!(taken, Some([true, false]));
}

#[tokio::test]
async fn refusal_is_403_and_outage_is_503() {
    let refused = ["refused", "STOPPED", "the approval authority refused the call"];
    let unavailable = ["unavailable", "UNAVAILABLE", "the approval authority is unavailable"];

    for (code, reason, status, body) in [
        (Code::FailedPrecondition, "STOPPED", 403, refused),
        (Code::Internal, "INTERNAL", 503, unavailable),
        (Code::Unauthenticated, "UNAUTHENTICATED", 503, unavailable),
    ] {
        let metadata = std::collections::HashMap::new();
        let details = ErrorDetails::with_error_info(reason, "approvals.v1", metadata);
        let error = tonic::Status::with_error_details(code, "for the log only", details);
        let fake = Fake::new(move |_| Err(error.clone())).await;
        let layer = GateLayer::new(gate(fake.address).await, write_secret);
        let router = Router::new().fallback(|| ready("executed")).layer(layer);

        let (actual, json) = delete(&serve(router).await).await;
        assert_eq!(actual.as_u16(), status);
        assert_eq!(
            json,
            serde_json::json!({"status": body[0], "code": body[1], "message": body[2]})
        );
    }
}

/// An outer layer that responds itself, after a timeout or with a replay, drops the future.
#[tokio::test]
async fn authority_is_not_asked_after_an_outer_layer_has_responded() {
    let asked = Arc::new(Notify::new());
    let is_asked = asked.clone();
    let fake = Fake::new(move |_| {
        is_asked.notify_one();
        Err(tonic::Status::unavailable("try again"))
    })
    .await;

    let (sender, mut executed) = mpsc::unbounded_channel();
    let handler = service_fn(move |_: Request<String>| {
        sender.send(()).unwrap();
        ready(Ok::<_, Infallible>(Response::new(String::new())))
    });
    let mut gated = GateLayer::new(gate(fake.address).await, write_secret).layer(handler);

    let never_polled = gated.call(Request::default());
    tokio::select! {
        biased;
        () = asked.notified() => {}
        response = gated.call(Request::default()) => panic!("too early: {response:?}"),
    }
    drop((never_polled, gated));

    // The channel closes when the layer's tasks have dropped their handlers.
    assert_eq!(executed.recv().await, None);
    assert_eq!(fake.keys().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panic_is_reported_as_unknown_without_its_message() {
    async fn handler() -> StatusCode {
        panic!("as a test wants it")
    }
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let layer = GateLayer::new(gate(server.address).await, write_secret);
    let url = serve(Router::new().route("/", post(handler)).layer(layer)).await;
    let id = backend.require_pending_id("w1", "secret_write").await;
    alice.approve(&id).await;

    // A panic closes the connection without a response.
    let _ = Client::new().post(&url).send().await;

    assert_eq!(reported(&alice, &id).await, proto::OperationResult::Unknown);
    let report = alice.get(&id).await.unwrap().follow_up.unwrap();
    assert_eq!(report.note, "the handler did not respond");
}

#[tokio::test]
async fn layer_reports_each_status_as_the_conformance_cases_say() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let mut cases = vec![
        ("application/grpc", 200, "UNKNOWN".to_owned()),
        ("application/connect+json", 200, "UNKNOWN".to_owned()),
    ];
    // `http_endings` has the cases that break off.
    for case in result_cases::all().into_iter().filter(|case| !case.breaks_off) {
        cases.push(("application/json", case.status, case.middleware));
    }

    for (content_type, status, expected) in cases {
        let id = backend.require_pending_id("w1", "secret_write").await;
        alice.approve(&id).await;
        let gate = gate(server.address).await;
        let handler = service_fn(move |_: Request<String>| {
            ready(Response::builder().status(status).body(String::new()))
        });
        let request =
            Request::post("/").header("content-type", content_type).body(String::new()).unwrap();
        GateLayer::new(gate.clone(), write_secret).layer(handler).call(request).await.unwrap();

        // The response does not wait for the report, but this does.
        gate.close().await;
        assert_result(alice.get(&id).await.unwrap(), status, &expected);
    }
}
