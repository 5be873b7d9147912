//! What the layer does if a response breaks off, or its client disconnects.

use std::{future::ready, io, net::SocketAddr, sync::Arc, time::Duration};

use approval_client::{
    Gate,
    layer::GateLayer,
    proto::{
        ApprovalState,
        OperationResult::{self, Failed, Succeeded, Unknown},
    },
};
use axum::{
    Router,
    body::{Body, Bytes},
    http::{HeaderMap, Method, Request, Response, header::CONTENT_LENGTH},
};
use futures_util::{StreamExt, stream};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use reqwest::Client;
use test_support::{
    fixture::Fixture,
    gate::gate_of,
    harness::request,
    metrics::until_waiting,
    poll::eventually,
    relay::Relay,
    result_cases::{self, assert_result},
};
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tower::{Layer, Service, service_fn};

use super::{
    gate,
    http::{serve, write_secret},
};

type FrameSender = UnboundedSender<io::Result<Frame<Bytes>>>;

/// A response that has sent "progress", and continues with the frames that the test sends.
fn streamed(status: u16) -> (Response<Body>, FrameSender) {
    let (sender, frames) = mpsc::unbounded_channel();
    let progress = stream::iter([Ok(Frame::data(Bytes::from("progress")))]);
    let body = StreamBody::new(progress.chain(UnboundedReceiverStream::new(frames)));
    (Response::builder().status(status).body(Body::new(body)).unwrap(), sender)
}

async fn approve_secret_write(fixture: &Fixture) -> String {
    let id = fixture.backend.require_pending(request("w1", "secret_write")).await.id;
    fixture.alice.approve(&id).await;
    id
}

/// Approves a request, and answers it through the layer and a real server. Returns the approval's
/// id, and the client's side of the response.
async fn answer(
    fixture: &Fixture,
    method: Method,
    response: Response<Body>,
) -> (String, reqwest::Response) {
    let id = approve_secret_write(fixture).await;
    let response = Arc::new(Mutex::new(Some(response)));
    let layer = GateLayer::new(gate(fixture.server.address).await, write_secret);
    let router = Router::new().fallback(move || ready(response.lock().take().unwrap()));
    let url = serve(router.layer(layer)).await;

    (id, Client::new().request(method, url).send().await.unwrap())
}

async fn result(fixture: &Fixture, id: &str) -> OperationResult {
    fixture.alice.until_reported(id).await
}

#[tokio::test]
async fn response_that_breaks_off_is_reported_as_the_conformance_cases_say() {
    let fixture = Fixture::new().await;
    let mut cases = result_cases::all();
    cases.retain(|case| case.breaks_off);
    assert!(!cases.is_empty());

    for case in cases {
        let (response, frames) = streamed(case.status);
        let (id, _received) = answer(&fixture, Method::POST, response).await;

        frames.send(Err(io::Error::other("the disk is full"))).unwrap();

        result(&fixture, &id).await;
        assert_result(fixture.alice.get(&id).await.unwrap(), case.status, &case.middleware);
    }
}

#[tokio::test]
async fn stream_succeeds_at_its_end() {
    let fixture = Fixture::new().await;
    let (response, frames) = streamed(200);
    let (id, received) = answer(&fixture, Method::POST, response).await;

    drop(frames);

    assert_eq!(received.text().await.unwrap(), "progress");
    assert_eq!(result(&fixture, &id).await, Succeeded);
}

#[tokio::test]
async fn stream_succeeds_with_its_trailers() {
    let fixture = Fixture::new().await;
    let (response, frames) = streamed(200);
    let (id, _received) = answer(&fixture, Method::POST, response).await;

    frames.send(Ok(Frame::trailers(HeaderMap::new()))).unwrap();

    assert_eq!(result(&fixture, &id).await, Succeeded);
}

/// The server never reads beyond the length, so it does not see the stream end.
#[tokio::test]
async fn stream_succeeds_when_it_reaches_its_content_length() {
    let fixture = Fixture::new().await;
    let (mut response, _frames) = streamed(200);
    response.headers_mut().insert(CONTENT_LENGTH, "progress".len().into());

    let (id, _received) = answer(&fixture, Method::POST, response).await;

    assert_eq!(result(&fixture, &id).await, Succeeded);
}

#[tokio::test]
async fn stream_that_ends_before_its_content_length_is_unknown() {
    let fixture = Fixture::new().await;
    let (mut response, frames) = streamed(200);
    response.headers_mut().insert(CONTENT_LENGTH, 100.into());
    let (id, _received) = answer(&fixture, Method::POST, response).await;

    drop(frames);

    assert_eq!(result(&fixture, &id).await, Unknown);
}

#[tokio::test]
async fn stream_whose_client_disconnects_is_unknown() {
    let fixture = Fixture::new().await;
    let (response, _frames) = streamed(200);
    let (id, received) = answer(&fixture, Method::POST, response).await;

    drop(received);

    assert_eq!(result(&fixture, &id).await, Unknown);
}

#[tokio::test]
async fn only_a_success_with_a_body_waits_for_the_end() {
    let fixture = Fixture::new().await;
    for (method, status, expected) in [
        (Method::HEAD, 200, Succeeded),
        (Method::POST, 204, Succeeded),
        (Method::POST, 404, Failed),
        (Method::POST, 500, Unknown),
    ] {
        let (response, _frames) = streamed(status);

        let (id, _received) = answer(&fixture, method, response).await;

        assert_eq!(result(&fixture, &id).await, expected, "HTTP {status}");
    }
}

#[tokio::test]
async fn body_in_memory_succeeds_before_it_is_read_and_stays_intact() {
    let fixture = Fixture::new().await;
    let id = approve_secret_write(&fixture).await;
    let handler =
        service_fn(|_: Request<String>| ready(Response::builder().body(Body::from("done"))));
    let layer = GateLayer::new(gate(fixture.server.address).await, write_secret);

    let body = layer.layer(handler).call(Request::default()).await.unwrap().into_body();

    assert_eq!(result(&fixture, &id).await, Succeeded);
    assert_eq!(body.size_hint().exact(), Some(4));
    assert!(!body.is_end_stream());
    assert_eq!(body.collect().await.unwrap().to_bytes(), "done");
}

async fn waiting_gate(authority: SocketAddr) -> Gate {
    let wait = Duration::from_secs(60);
    gate_of("backend", &[authority], |gate| gate.wait(wait).deadline(wait * 2)).await
}

/// Serves a handler behind a gate that waits for a decision, and returns its URL.
async fn serve_with_wait(authority: SocketAddr) -> String {
    let gate = waiting_gate(authority).await;
    serve(Router::new().fallback(|| ready("done")).layer(GateLayer::new(gate, write_secret))).await
}

#[tokio::test]
async fn disconnect_ends_the_wait_and_leaves_the_approval_for_the_retry() {
    let Fixture { mut server, alice, .. } = Fixture::spawn().await;
    let admin = server.admin().await;
    let url = serve_with_wait(server.address).await;
    let client = tokio::spawn(Client::new().post(&url).send());
    until_waiting(admin, 1).await;

    client.abort();
    until_waiting(admin, 0).await;
    alice.approve(&alice.newest().await.id).await;

    let retry = Client::new().post(&url).send().await.unwrap();
    assert_eq!(retry.text().await.unwrap(), "done");
}

#[tokio::test]
async fn waiting_client_gets_its_response_after_the_approval() {
    let Fixture { mut server, alice, .. } = Fixture::spawn().await;
    let admin = server.admin().await;
    let url = serve_with_wait(server.address).await;
    let client = tokio::spawn(Client::new().post(&url).send());
    until_waiting(admin, 1).await;

    alice.approve(&alice.newest().await.id).await;

    let response = client.await.unwrap().unwrap();
    assert_eq!(response.text().await.unwrap(), "done");
}

#[tokio::test]
async fn disconnect_does_not_cancel_the_call_that_consumes_an_approval() {
    let fixture = Fixture::new().await;
    let id = approve_secret_write(&fixture).await;
    let relay = Relay::new(fixture.server.address, Default::default()).await;
    let gate = waiting_gate(relay.address).await;
    gate.get_policy().await.unwrap();
    let handler = service_fn(|_: Request<String>| ready(Response::builder().body(String::new())));
    let mut gated = GateLayer::new(gate, write_secret).layer(handler);

    // Servers drop the future when the client disconnects.
    relay.pause(true);
    let is_consumed = async || fixture.alice.state(&id).await == ApprovalState::Consumed;
    tokio::select! {
        () = eventually("the approval is used", is_consumed) => {}
        response = gated.call(Request::default()) => panic!("too early: {response:?}"),
    }
    relay.pause(false);

    assert_eq!(result(&fixture, &id).await, Succeeded);
}
