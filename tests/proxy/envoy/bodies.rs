//! An approval covers the complete body. Ungated requests have no limit on its size.

use approval_client::proto::Struct;
use http::uri::PathAndQuery;
use serde_json::json;
use test_support::envoy::Envoy;
use tonic::{
    Code, Request, Status,
    body::Body,
    codegen::Bytes,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;
use tonic_types::StatusExt;
use tower::ServiceExt;

use super::{FrontedApi, HELD};

/// More than Envoy sends to the authority.
const UPLOAD_BYTES: usize = 5_000_000;

async fn http2(envoy: &Envoy) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{}", envoy.address)).unwrap();
    endpoint.connect().await.unwrap()
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn an_upload_passes_where_nothing_is_gated() {
    let api = FrontedApi::new().await;
    let upload = "x".repeat(UPLOAD_BYTES);
    assert_eq!(api.envoy.send("POST /uploads/file", &[], &upload).await.status, 200);

    let client = http2(&api.envoy).await;
    for (method, path, expected) in [
        ("POST", "/uploads/file", 200),
        ("DELETE", "/workspaces/w1", 413),
        ("POST", "/unlisted", 403),
    ] {
        let body = Body::new(http_body_util::Full::new(upload.clone().into()));
        let request = http::Request::builder().method(method).uri(format!("http://api{path}"));
        let request = request.body(body).unwrap();
        let answer = client.clone().oneshot(request).await.unwrap();
        assert_eq!(answer.status(), expected, "{method} {path}");
    }
    assert_eq!(api.backend.lines(), ["POST /uploads/file", "POST /uploads/file"]);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn gated_request_with_an_incomplete_body_is_refused() {
    let partial = [("max_request_bytes: 262144", "max_request_bytes: 10")];
    let api = FrontedApi::with(&partial, 0).await;
    assert_eq!(api.envoy.send("DELETE /workspaces/w1", &[], "0123456789").await.outcome(), HELD);
    let partial = api.envoy.send("DELETE /workspaces/w1", &[], "0123456789x").await;
    assert_eq!(partial.status, 413);
    assert_eq!(partial.json()["approval_status"], json!("incomplete"));

    let body = "with_request_body: { max_request_bytes: 262144, allow_partial_message: true, pack_as_bytes: true }";
    let without = Envoy::with(api.server.address, api.backend.address, &[(body, "")]).await;
    // Envoy does not pass on that a body comes in chunks. Its type announces it too.
    let chunked = [("transfer-encoding", "chunked"), ("content-type", "text/plain")];
    for (headers, body) in [(&[][..], "abc"), (&chunked, "3\r\nabc\r\n0\r\n\r\n")] {
        let refused = without.send("POST /idempotent/w1", headers, body).await;
        assert_eq!(refused.status, 413, "{refused:?}");
    }
    let forged = [("x-envoy-auth-partial-body", "false")];
    assert_eq!(without.send("DELETE /workspaces/w1", &forged, "abc").await.status, 413);
    assert_eq!(api.backend.lines(), [] as [&str; 0]);
}

/// .NET and Node.js send JSON this way.
#[tokio::test]
#[ignore = "needs Envoy"]
async fn json_without_a_length_is_complete_if_it_ends_with_its_bracket() {
    let api = FrontedApi::new().await;
    let chunked = [("transfer-encoding", "chunked"), ("content-type", "application/json")];
    let send = async |json: &str| {
        let body = format!("{:x}\r\n{json}\r\n0\r\n\r\n", json.len());
        api.envoy.send("POST /idempotent/w1", &chunked, &body).await.outcome()
    };
    assert_eq!(send(r#"{"a":1}"#).await, HELD);
    for json in [r#"{"a":1}{"#, r#"{"a":1"#, "1"] {
        assert!(["400 invalid", "413 incomplete"].contains(&&*send(json).await), "{json}");
    }
    // Envoy sends that many bytes and does not say that there are more.
    let full = format!("[{}]", " ".repeat(262_142));
    assert_eq!(send(&full).await, "413 incomplete");
    assert_eq!(send(&(full + "[]")).await, "413 incomplete");
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn text_bodies_work_without_pack_as_bytes() {
    let api = FrontedApi::with(&[(", pack_as_bytes: true", "")], 0).await;
    let held = api.envoy.send("DELETE /workspaces/w1", &[], "Grüße").await;
    api.alice.approve(&held.id()).await;
    assert_eq!(api.envoy.send("DELETE /workspaces/w1", &[], "Grüße").await.status, 200);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn a_grpc_call_gets_a_grpc_status() {
    let api = FrontedApi::new().await;
    let client = http2(&api.envoy).await;
    let call = async |path: &'static str| -> Status {
        let mut client = tonic::client::Grpc::new(client.clone());
        client.ready().await.unwrap();
        let codec = ProstCodec::<Struct, Struct>::default();
        let path = PathAndQuery::from_static(path);
        client.unary(Request::new(Struct::default()), path, codec).await.unwrap_err()
    };
    let held = call("/shop.v1.Orders/Delete").await;
    assert_eq!(held.code(), Code::FailedPrecondition, "{held:?}");
    assert!(held.message().contains("needs an approval"), "{held:?}");
    let about = held.get_details_error_info().unwrap();
    assert_eq!(about.reason, "PENDING_APPROVAL");
    assert_eq!(about.domain, "approvals.v1");
    assert!(held.get_details_retry_info().is_some());
    assert_eq!(call("/shop.v1.Orders/Create").await.code(), Code::PermissionDenied);
    assert_eq!(api.backend.lines(), [] as [&str; 0]);

    api.alice.approve(&about.metadata["approval_id"]).await;
    call("/shop.v1.Orders/Delete").await;
    assert_eq!(api.backend.lines(), ["POST /shop.v1.Orders/Delete"], "the backend speaks no gRPC");
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn a_grpc_stream_passes_on_a_route_without_buffering() {
    let unbuffered = "{ backend: api }, disable_request_body_buffering: true";
    let api = FrontedApi::with(&[("{ backend: api }", unbuffered)], 0).await;
    let client = http2(&api.envoy).await;
    for path in ["/uploads/Stream", "/shop.v1.Orders/Delete"] {
        let open = futures_util::stream::pending::<Result<http_body::Frame<Bytes>, Status>>();
        let request = http::Request::post(format!("http://api{path}"))
            .header("content-type", "application/grpc")
            .body(Body::new(http_body_util::StreamBody::new(open)));
        client.clone().oneshot(request.unwrap()).await.unwrap();
    }
    assert_eq!(api.backend.lines(), ["POST /uploads/Stream"]);
}
