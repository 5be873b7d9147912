//! Compares `CheckHttpRequest`, and the `/check` of nginx and Caddy, with Envoy's check of the same
//! request. It needs no approval.

use approval_client::proto::{
    CheckHttpRequestRequest, CheckHttpRequestResponse, HttpHeader, Struct,
    check_http_request_request::BodyExtent, check_http_request_response::Answer,
};
use http::{HeaderMap, HeaderValue, StatusCode, uri::PathAndQuery};
use prost::Message;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use crate::{
    CALLERS_PER_CONNECTION, HEADERS, ROUNDS,
    bench::{
        Bench,
        measure::{Figures, measure},
    },
    check,
};

const HOST: &str = "api.example.com";
const TARGET: &str = "/workspaces/w1/files?page=2";

pub async fn compare(bench: &Bench) {
    for callers in [1, 64] {
        let mut ratios = Vec::new();
        for _ in 0..ROUNDS {
            let envoy = check(bench, callers).await;
            let others =
                [check_http_request(bench, callers).await, forward_auth(bench, callers).await];
            println!("{}\n{}\n{}", envoy.line(), others[0].line(), others[1].line());
            ratios.push(others.map(|other| other.per_second / envoy.per_second));
        }

        for (place, name) in ["CheckHttpRequest", "/check"].iter().enumerate() {
            ratios.sort_by(|one, two| one[place].total_cmp(&two[place]));
            let median = ratios[ROUNDS / 2][place];
            println!(
                "{name}: {median:.2} of the rate of Envoy's check, the median of {ROUNDS} turns"
            );
        }
    }
}

/// The client's headers, without those of HTTP/2 that only Envoy passes on.
fn client_headers() -> impl Iterator<Item = (&'static str, &'static str)> {
    HEADERS.into_iter().filter(|(name, _)| !name.starts_with(':'))
}

async fn check_http_request(bench: &Bench, count: usize) -> Figures {
    let mut connections = Vec::new();
    for _ in 0..count.div_ceil(CALLERS_PER_CONNECTION) {
        connections.push(Grpc::new(bench.channel_of(&bench.servers[0], "backend").await));
    }
    let callers = (0..count).map(|number| connections[number % connections.len()].clone());

    let headers =
        client_headers().map(|(name, value)| HttpHeader { name: name.into(), value: value.into() });
    let request = CheckHttpRequestRequest {
        backend: "api".to_owned(),
        on_behalf_of: "sam".to_owned(),
        http_method: "GET".to_owned(),
        host: HOST.to_owned(),
        target: TARGET.to_owned(),
        headers: headers.collect(),
        body_extent: BodyExtent::Complete.into(),
        consume: true,
        ..Default::default()
    };
    // Encoded beforehand, like Envoy's check.
    let asked = Struct::from_encoded(request.encode_to_vec());

    measure("CheckHttpRequest", callers.collect(), usize::MAX, move |mut caller, _| {
        let request = tonic::Request::new(asked.clone());
        let path = PathAndQuery::from_static("/approvals.v1.HttpCheckService/CheckHttpRequest");
        let codec = ProstCodec::<Struct, CheckHttpRequestResponse>::default();
        async move {
            caller.ready().await.unwrap();
            let answer = caller.unary(request, path, codec).await.unwrap().into_inner().answer;
            assert!(matches!(answer, Some(Answer::Forward(_))), "{answer:?}");
        }
    })
    .await
}

/// Like nginx, this uses HTTP/1.1, and keeps a connection for each concurrent check.
async fn forward_auth(bench: &Bench, count: usize) -> Figures {
    let proxy_headers = [
        ("authorization", "Bearer backend-token-for-benches"),
        ("x-forwarded-method", "GET"),
        ("x-forwarded-host", HOST),
        ("x-forwarded-uri", TARGET),
    ];
    let mut headers = HeaderMap::new();
    for (name, value) in client_headers().chain(proxy_headers) {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let client = reqwest::Client::builder().default_headers(headers).build().unwrap();
    let url = format!("http://{}/check/api", bench.servers[0].address);

    measure("/check", vec![client; count], usize::MAX, move |client, _| {
        let request = client.get(&url);
        async move { assert_eq!(request.send().await.unwrap().status(), StatusCode::OK) }
    })
    .await
}
