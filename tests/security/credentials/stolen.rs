//! Approvals end when the trust they rest on ends: a stolen credential is withdrawn, an approver is
//! distrusted, or two approvers turn out to be one person.

use approval_client::proto::{
    ApprovalState, DecideRequest, DecideResponse, Decision, EventType, GetPolicyRequest, Outcome,
    RequireApprovalResponse, WatchApprovalsRequest, WatchStart,
};
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, context, id, request},
    server::{policy_text, tokens_text},
    watch::events,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, codegen::http::uri::PathAndQuery, transport::Endpoint};
use tonic_types::StatusExt;

/// The tests' policy with more at its beginning.
fn policy_with(more: &str) -> String {
    format!("{more}\n{}", policy_text())
}

/// The token is withdrawn between the headers of a call and its body.
#[tokio::test]
async fn removed_token_cannot_decide() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    let pending = backend.require_pending_id("w1", "delete_workspace").await;

    let endpoint = Endpoint::from_shared(format!("http://{}", server.address)).unwrap();
    let channel = endpoint.connect().await.unwrap();
    let (body, messages) = mpsc::channel(1);
    let mut call = Request::new(ReceiverStream::new(messages));
    let token = "Bearer alice-token-for-tests".parse().unwrap();
    call.metadata_mut().insert("authorization", token);
    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let decide = PathAndQuery::from_static("/approvals.v1.ApprovalService/Decide");
    let codec = tonic_prost::ProstCodec::<DecideRequest, DecideResponse>::default();
    let answer = tokio::spawn(async move { client.client_streaming(call, decide, codec).await });
    // The server accepts a connection's calls in order, so this response proves that the other call
    // was authenticated.
    let same_connection =
        Caller::over(channel, Some("Bearer backend-token-for-tests".parse().unwrap()));
    same_connection.approvals.clone().get_policy(GetPolicyRequest {}).await.unwrap();

    let without_alice = tokens_text().must_replace("subject = \"alice\"", "subject = \"alice-2\"");
    server.reload(&policy_text(), &without_alice).await;
    let approve = DecideRequest {
        approval_id: pending.clone(),
        decision: Decision::Approve.into(),
        ..Default::default()
    };
    body.send(approve).await.unwrap();
    drop(body);
    let refused = answer.await.unwrap().expect_err("the token was withdrawn");
    assert_eq!(refused.code(), Code::Unauthenticated);
    let still = backend.get(&pending).await.unwrap();
    assert_eq!(still.state(), ApprovalState::Pending);
}

#[tokio::test]
async fn approvals_of_a_distrusted_principal_are_revoked() {
    let Fixture { server, backend, alice, bob, .. } = Fixture::new().await;
    let by_alice = backend.require_pending_id("w1", "delete_workspace").await;
    let by_bob = backend.require_pending_id("w2", "delete_workspace").await;
    let denied = backend.require_pending_id("w3", "delete_workspace").await;
    alice.approve(&by_alice).await;
    bob.approve(&by_bob).await;
    alice.deny(&denied).await;

    let distrust = policy_with("distrusted = [\"tokens:alice\"]");
    server.reload(&distrust, &tokens_text()).await;
    let start = WatchApprovalsRequest { start: WatchStart::Oldest.into(), ..Default::default() };
    let received = events(&bob, start, 7).await;
    let last = received.last().unwrap();
    assert_eq!(last.r#type(), EventType::Revoked);
    assert_eq!(last.actor.as_str(), "");
    assert_eq!(last.approval().map(|approval| &approval.id), Some(&by_alice));

    let again = backend.require("w1", "delete_workspace").await;
    assert_eq!(outcome_and_is_new(&again, &by_alice), (Outcome::Pending, true));
    assert_eq!(backend.require("w2", "delete_workspace").await.outcome(), Outcome::Approved);
    assert_eq!(backend.require("w3", "delete_workspace").await.outcome(), Outcome::Denied);
    let refused = alice.decide(&id(&again), Decision::Approve).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
}

/// The outcome, and whether it is about another approval than before.
fn outcome_and_is_new(answer: &RequireApprovalResponse, before: &str) -> (Outcome, bool) {
    (answer.outcome(), id(answer) != before)
}

/// Two approvals count as one after the policy says that both principals are one person.
#[tokio::test]
async fn verdicts_are_counted_again_before_an_approval_is_consumed() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    let minted = backend.require_pending_id("w1", "org_token_mint").await;
    for approver in ["alice", "bob"] {
        server.caller(approver).await.approve(&minted).await;
    }
    let people = r#"
        [[people]]
        name = "alice"
        principals = ["tokens:alice", "tokens:bob"]
"#;
    server.reload(&(policy_text() + people), &tokens_text()).await;
    let again = backend.require("w1", "org_token_mint").await;
    assert_eq!(outcome_and_is_new(&again, &minted), (Outcome::Pending, true));
    assert_eq!(backend.state(&minted).await, ApprovalState::Revoked);
}

#[tokio::test]
async fn request_that_misses_its_actions_requirements_is_refused() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    let people = r#"
        [[people]]
        name = "sam"
        principals = ["corp:sam"]
"#;
    let policy = policy_text()
        .add_key("actions.secret_write.required_context", inline("['name', 'value']"))
        .add_key("actions.secret_write.require_known_person", true)
        .add_key("actions.secret_write.require_reason", true)
        + people;
    server.reload(&policy, &tokens_text()).await;

    let mut asked = request("w1", "secret_write");
    asked.context = Some(context(&[("value", 1.0)]));
    asked.reason = " \u{200b}\u{2800}\u{3164}\u{ad}".to_owned();

    let refused = backend.ask(asked.clone()).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    let details = refused.get_error_details();
    let fields = &details.bad_request().unwrap().field_violations;
    let fields: Vec<&str> = fields.iter().map(|violation| violation.field.as_str()).collect();
    assert_eq!(fields, ["context.name", "reason", "on_behalf_of"]);

    asked.reason = "the old one leaked".to_owned();
    asked.context = Some(context(&[("name", 1.0), ("value", 1.0)]));
    asked.on_behalf_of = "sam@corp.example".to_owned();
    assert_eq!(backend.ask(asked).await.unwrap().outcome(), Outcome::Pending);
}
