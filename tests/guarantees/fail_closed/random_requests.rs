//! Sends random bodies to every method of a real server. Each call must end with a status, and the
//! server must survive. The decoders have fuzz tests of their own.

use std::{collections::HashSet, time::Duration};

use approval_client::proto;
use approval_engine::auth::permissions::Rpc;
use fastrand::Rng;
use http_body_util::{BodyExt, Full};
use proptest::test_runner::Config;
use prost::Message;
use test_support::{
    fixture::Fixture, harness::context, requests::delete_workspace, rng::seeded_rng,
};
use tokio::time::timeout;
use tonic::{
    Code, Status,
    body::Body,
    codegen::{Bytes, Service, http},
    transport::{Channel, Endpoint},
};

/// Longer than a call with a deadline of 2 s takes.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A subject with the role for a method. Without the role, the server would not read the body.
fn subject_for(path: &str) -> &'static str {
    match path.rsplit('/').next() {
        Some("RequireApproval" | "WithdrawApproval" | "ReportResult") => "backend",
        Some("PutWorkspace" | "DeleteWorkspace") => "admin",
        _ => "alice",
    }
}

/// A valid request of the method, or sometimes of another one.
fn valid_message(rng: &mut Rng, path: &str, approval_id: &str) -> Vec<u8> {
    let namespace = String::new();
    let approval_id = approval_id.to_owned();
    let methods = ["RequireApproval", "Decide", "PutWorkspace", "ListApprovals", "WatchApprovals"];
    let own_method =
        methods.iter().position(|method| path.ends_with(method)).filter(|_| rng.u8(..8) != 0);

    match own_method.unwrap_or_else(|| rng.usize(0..methods.len())) {
        0 => proto::RequireApprovalRequest {
            workspace_id: format!("w{}", rng.u64(0..4)),
            action: "secret_write".to_owned(),
            context: Some(context(&[("a", 1.0), ("b", -0.5)])),
            wait: Some(prost_types::Duration { seconds: 0, nanos: 1_000_000 }),
            ..Default::default()
        }
        .encode_to_vec(),
        1 => proto::DecideRequest {
            namespace,
            approval_id,
            decision: proto::Decision::Approve.into(),
            reason: "because".to_owned(),
            ..Default::default()
        }
        .encode_to_vec(),
        2 => {
            let workspace = proto::Workspace { id: "w1".to_owned(), ..Default::default() };
            proto::PutWorkspaceRequest { workspace: Some(workspace) }.encode_to_vec()
        }
        3 => proto::ListApprovalsRequest {
            workspace_ids: vec!["w1".to_owned()],
            states: vec![1, 2],
            page_size: 3,
            ..Default::default()
        }
        .encode_to_vec(),
        _ => proto::WatchApprovalsRequest { start: 2, event_types: vec![1], ..Default::default() }
            .encode_to_vec(),
    }
}

fn random_bytes(rng: &mut Rng, max_length: u64) -> Vec<u8> {
    (0..rng.u64(0..max_length)).map(|_| rng.u8(..)).collect()
}

/// A valid message, a damaged one, or random bytes, mostly in valid gRPC framing.
fn random_body(rng: &mut Rng, path: &str, approval_id: &str) -> Vec<u8> {
    let mut message = valid_message(rng, path, approval_id);
    for _ in 0..rng.u64(0..4) {
        let at = rng.usize(0..message.len() + 1);
        match rng.u64(0..4) {
            0 => message.truncate(at),
            1 => drop(message.splice(at..at, random_bytes(rng, 8))),
            2 => drop(message.splice(at..at, valid_message(rng, path, approval_id))),
            _ => {
                if let Some(byte) = message.get_mut(at) {
                    *byte ^= 1 << rng.u64(0..8);
                }
            }
        }
    }
    if rng.u8(..8) == 0 {
        message = random_bytes(rng, 1_000);
    }

    // The framing is sometimes wrong too.
    let mut length = u32::try_from(message.len()).unwrap();
    if rng.u8(..16) == 0 {
        length = rng.u32(..) >> rng.u64(0..32);
    }
    let is_compressed = u8::from(rng.u8(..32) == 0);
    let body = [&[is_compressed], &length.to_be_bytes()[..], &message].concat();
    if rng.u8(..16) == 0 { random_bytes(rng, 1_000) } else { body }
}

/// Sends a body, and returns the call's status. A stream that has begun counts as OK.
async fn send(channel: &mut Channel, path: &str, body: Vec<u8>) -> Status {
    let call = http::Request::post(path)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("grpc-timeout", "2S")
        .header("authorization", format!("Bearer {}-token-for-tests", subject_for(path)))
        .body(Body::new(Full::new(Bytes::from(body))))
        .unwrap();
    std::future::poll_fn(|cx| channel.poll_ready(cx)).await.unwrap();
    let (head, mut body) = channel.call(call).await.unwrap().into_parts();

    if let Some(status) = Status::from_header_map(&head.headers) {
        return status;
    }
    while let Some(frame) = body.frame().await {
        match frame.unwrap().into_trailers() {
            Ok(trailers) => return Status::from_header_map(&trailers).unwrap(),
            Err(_) if path.ends_with("WatchApprovals") => return Status::ok("it has begun"),
            Err(_) => {}
        }
    }
    panic!("{path} ended without a status");
}

#[tokio::test]
#[ignore = "slow"]
async fn every_request_body_gets_a_status() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let approval_id = backend.require_pending(delete_workspace("w0")).await.id;
    let endpoint = Endpoint::from_shared(format!("http://{}", server.address)).unwrap();
    let mut channel = endpoint.connect().await.unwrap();
    let mut rng = seeded_rng();

    let mut seen_codes = HashSet::new();
    for rpc in Rpc::ALL.iter().cycle().take(Config::default().cases as usize * 4) {
        let path = rpc.path();
        let body = random_body(&mut rng, path, &approval_id);

        let status = timeout(TEST_TIMEOUT, send(&mut channel, path, body.clone())).await;

        let status = status.unwrap_or_else(|_| panic!("{path} is not answered: {body:?}"));
        let is_a_bug =
            matches!(status.code(), Code::Unknown | Code::Internal | Code::Unauthenticated);
        assert!(!is_a_bug, "{path}: {status:?}: {body:?}");
        seen_codes.insert(status.code());
    }

    // The bodies included valid and invalid ones, and the server still works.
    assert!(seen_codes.contains(&Code::Ok), "{seen_codes:?}");
    assert!(seen_codes.contains(&Code::InvalidArgument), "{seen_codes:?}");
    backend.obtain_approval(&alice, delete_workspace("honest")).await;
}
