//! The server's side, without a backend: the check of the headers alone, and reloads.

use std::fs;

use approval_client::proto::{
    ApprovalState, CheckHttpRequestRequest, GetPolicyRequest, HttpHeader,
    check_http_request_request::BodyExtent::{self, Complete, Unread},
    check_http_request_response::Answer,
};
use nix::sys::signal::Signal;
use test_support::{
    documents::read,
    envoy::etcd_descriptors,
    fixture::Fixture,
    program::{bare, run},
};

use super::GrpcApi;

const DELETE: &str = "/etcdserverpb.KV/DeleteRange";

async fn gated_api() -> GrpcApi {
    GrpcApi::new("etcd", &read("examples/envoy/etcd.toml"), &etcd_descriptors()).await
}

/// Checks a call whose message has only a short `key`. The body is sent even if it is `Unread`.
async fn check(api: &GrpcApi, path: &str, key: &str, extent: BodyExtent) -> Answer {
    let length = key.len() as u8;
    let request = CheckHttpRequestRequest {
        backend: "etcd".to_owned(),
        on_behalf_of: "agent".to_owned(),
        http_method: "POST".to_owned(),
        target: path.to_owned(),
        headers: vec![HttpHeader { name: "content-type".into(), value: "application/grpc".into() }],
        body: [&[0, 0, 0, 0, length + 2, 0x0a, length][..], key.as_bytes()].concat().into(),
        body_extent: extent.into(),
        consume: true,
        ..Default::default()
    };
    api.server.caller("backend").await.check_http(request).await.unwrap()
}

fn outcome(answer: Answer) -> &'static str {
    match answer {
        Answer::Forward(_) => "passes",
        Answer::Reject(_) => "rejected",
        Answer::NeedsBody(_) => "needs the body",
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn check_of_headers_creates_and_consumes_nothing_and_applies_no_case() {
    let api = gated_api().await;
    let approvals = async || api.alice.listed().await;
    for (path, key, expected) in [
        ("/etcdserverpb.Watch/Watch", "", "passes"),
        ("/etcdserverpb.KV/Txn", "", "rejected"),
        (DELETE, "/prod", "needs the body"),
        (DELETE, "/lock", "needs the body"),
    ] {
        assert_eq!(outcome(check(&api, path, key, Unread).await), expected, "{path} {key}");
    }
    assert_eq!(outcome(check(&api, DELETE, "/lock", Complete).await), "passes");
    assert!(approvals().await.is_empty());

    assert_eq!(outcome(check(&api, DELETE, "/prod", Complete).await), "rejected");
    api.alice.approve(&approvals().await[0].id).await;
    assert_eq!(outcome(check(&api, DELETE, "/prod", Unread).await), "needs the body");
    assert_eq!(approvals().await[0].state(), ApprovalState::Approved);
    assert_eq!(outcome(check(&api, DELETE, "/prod", Complete).await), "passes");
}

#[tokio::test]
async fn descriptors_are_reloaded_with_the_policy() {
    let mut api = gated_api().await;
    let mut approvals = api.alice.approvals.clone();
    let mut digest =
        async || approvals.get_policy(GetPolicyRequest {}).await.unwrap().into_inner().digest;
    let first = digest().await;
    let file = api.server.file("etcd.binpb");

    fs::write(&file, "not descriptors").unwrap();
    api.server.signal(Signal::SIGHUP);
    let log = api.server.logs("kept the old policy").await.concat();
    assert!(log.contains("is not a binary descriptor set"), "{log}");
    assert_eq!(digest().await, first);

    // An unknown field changes the file, but not what it describes.
    fs::write(&file, [etcd_descriptors(), vec![0x78, 1]].concat()).unwrap();
    api.server.signal(Signal::SIGHUP);
    api.server.logs("reloaded the policy").await;
    let second = digest().await;
    assert_ne!(second, first);
    let policy = api.server.file("policy.toml");
    let checked = run(bare(&["policy", "check", policy.to_str().unwrap()])).await;
    assert!(checked.out.contains(&second), "{checked:?}");
}

/// Older clients, such as grpcurl 1.8.6, know only this version of reflection.
#[tokio::test]
async fn server_answers_v1alpha_reflection() {
    use tonic_reflection::pb::v1alpha::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
        server_reflection_request::MessageRequest,
    };

    let Fixture { server, .. } = Fixture::new().await;
    let endpoint = tonic::transport::Endpoint::try_from(format!("http://{}", server.address));
    let mut client = ServerReflectionClient::new(endpoint.unwrap().connect_lazy());
    let message_request = Some(MessageRequest::ListServices(String::new()));
    let request = ServerReflectionRequest { message_request, ..Default::default() };
    let responses = client.server_reflection_info(tokio_stream::once(request)).await.unwrap();
    let services = responses.into_inner().message().await.unwrap();
    assert!(format!("{services:?}").contains("approvals.v1.ApprovalService"), "{services:?}");
}

/// grpcurl tries the older reflection service only after this code.
#[tokio::test]
async fn method_that_the_descriptors_lack_is_unimplemented() {
    let policy = "
        [backends.etcd]
        descriptors = 'etcd.binpb'
        routes = [{ request = 'POST /{rest...}', action = 'secret_write', workspace_id = 'etcd' }]
";
    let api = GrpcApi::new("etcd", policy, &etcd_descriptors()).await;
    let reflection = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let response = format!("{:?}", check(&api, reflection, "", Unread).await);
    assert!(response.contains(r#""grpc-status", value: b"12""#), "{response}");
}
