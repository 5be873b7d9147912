//! Errors reach generated clients and grpcurl, and say enough to correct the call.

use approval_api::proto::v1alpha::{GetStatsRequest, GetTrafficRequest};
use approval_client::proto::{ListApprovalsRequest, StopRequest, WatchApprovalsRequest};
use test_support::{
    fixture::Fixture,
    harness::{Caller, assert_error, refusal, request},
    program::{Person, run},
    tool::tool,
};
use tokio::process::Command;
use tonic::{Code, transport::Endpoint};

#[tokio::test]
async fn longest_stop_reason_fits_the_usual_limit_of_trailers() {
    let Fixture { server, mut alice, .. } = Fixture::new().await;
    let stop = StopRequest { reason: "止".repeat(2_000), ..Default::default() };
    alice.approvals.stop(stop).await.unwrap();

    let endpoint = Endpoint::from_shared(format!("http://{}", server.address)).unwrap();
    let channel = endpoint.http2_max_header_list_size(8 * 1024).connect().await.unwrap();
    let backend = Caller::over(channel, "Bearer backend-token-for-tests".parse().ok());
    let refused = backend.ask(request("w1", "delete_workspace")).await;
    let refused = assert_error(refused, Code::FailedPrecondition, "STOPPED");
    let message = refused.message();
    assert!(message.len() <= 1_000 && message.ends_with("止止…"), "{message}");
}

#[tokio::test]
#[ignore = "needs grpcurl"]
async fn grpcurl_says_how_to_send_a_token() {
    let Fixture { server, .. } = Fixture::new().await;
    for arguments in [
        &["describe", "approvals.v1.ApprovalService"][..],
        &["describe", "approvals.v1.WorkspaceService"],
        &["approvals.v1.ApprovalService/GetStatus"],
    ] {
        let mut grpcurl = Command::new(tool("grpcurl"));
        grpcurl.args(["-plaintext", &server.address.to_string()]).args(arguments);
        let ran = run(grpcurl).await;
        let printed = ran.out + &ran.err;
        assert!(printed.contains("authorization: Bearer TOKEN"), "{arguments:?}: {printed}");
    }
}

#[tokio::test]
async fn missing_approval_names_the_namespace_of_the_call() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let held = backend.in_namespace("acme").require_pending_id("w1", "delete_workspace").await;
    for refused in [alice.get(&held).await, alice.revoke(&held, "a slip").await] {
        assert_eq!(refused.unwrap_err().message(), "no such approval in the namespace \"default\"");
    }
}

#[tokio::test]
async fn wildcard_is_refused_as_a_filter() {
    let Fixture { mut alice, .. } = Fixture::new().await;
    let all = || vec!["*".to_owned()];
    let list = ListApprovalsRequest { workspace_ids: all(), ..Default::default() };
    let watch = WatchApprovalsRequest { workspace_ids: all(), ..Default::default() };
    let stats = GetStatsRequest { workspace_ids: all(), ..Default::default() };
    for refused in [
        alice.list(list).await.unwrap_err(),
        alice.watch(watch).await.unwrap_err(),
        alice.reports.get_stats(stats).await.unwrap_err(),
    ] {
        assert_eq!(refusal(&refused), (Code::InvalidArgument, "FIELD_INVALID".to_owned()));
        assert!(refused.message().contains("leave the field empty"), "{refused:?}");
    }
}

/// Otherwise a requester could keep approvers from reading and denying its request in a terminal.
#[tokio::test]
async fn request_in_a_workspace_named_like_the_wildcard_can_be_shown() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    let held = backend.require_pending_id("*", "delete_workspace").await;
    let ran = Person::of("alice", server.address).runs(&["show", &held]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[tokio::test]
async fn times_just_outside_their_range_are_invalid_fields() {
    let Fixture { backend, mut viewer, .. } = Fixture::new().await;
    let mut call = request("w1", "delete_workspace");
    call.wait = Some(prost_types::Duration { seconds: 0, nanos: 1_000_000_000 });
    let max_age = Some(prost_types::Duration { seconds: 315_576_000_001, nanos: 0 });
    let traffic = GetTrafficRequest { max_age, ..Default::default() };
    let end_time = Some(prost_types::Timestamp { seconds: 253_402_300_800, nanos: 0 });
    for error in [
        backend.ask(call).await.unwrap_err(),
        viewer.reports.get_traffic(traffic).await.unwrap_err(),
        viewer.list(ListApprovalsRequest { end_time, ..Default::default() }).await.unwrap_err(),
    ] {
        assert_eq!(refusal(&error).1, "FIELD_INVALID", "{error:?}");
    }
}
