//! Envoy's check, without an Envoy.

use approval_service::proto::envoy::{
    AttributeContext, CheckRequest, CheckResponse, Header, HttpRequest, Request,
};
use http::uri::PathAndQuery;
use tonic::{client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

/// Asks as Envoy does. Returns whether the request may pass.
pub async fn check(channel: &Channel, token: &str, user: &str, request: &str, body: &str) -> bool {
    let (method, path) = request.split_once(' ').unwrap();
    let length = body.len().to_string();
    let headers = [
        ("accept", "application/json"),
        ("content-length", &length),
        ("content-type", "application/json"),
        ("user-agent", "curl/8.5.0"),
        ("x-forwarded-proto", "https"),
        ("x-user", user),
    ];
    let http = HttpRequest {
        method: method.to_owned(),
        path: path.to_owned(),
        host: "api.example.com".to_owned(),
        headers: headers
            .map(|(key, value)| Header { key: key.into(), value: value.to_owned().into() })
            .into(),
        raw_body: body.to_owned().into(),
        ..Default::default()
    };
    let request = Some(Request { http: Some(http) });
    let attributes = Some(AttributeContext {
        request,
        context_extensions: [("backend".into(), "api".into())].into(),
        ..Default::default()
    });
    let mut request = tonic::Request::new(CheckRequest { attributes });
    let bearer = format!("Bearer {token}").parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let path = PathAndQuery::from_static("/envoy.service.auth.v3.Authorization/Check");
    let codec = ProstCodec::<CheckRequest, CheckResponse>::default();
    let response = grpc.unary(request, path, codec).await.unwrap().into_inner();
    response.status.unwrap().code == 0
}
