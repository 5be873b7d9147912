//! The typed methods, against the real server and the fake.

use approval_client::{
    ApprovalError, Error, Gate, OperationResult, Parent, ShownApproval, Token, Verdict,
    WorkspaceSpec,
    proto::{self, Approval, ApprovalState},
    subscribe::SubscriptionError,
    testing::FakeGate,
};
use futures_util::{StreamExt, TryStreamExt};
use serde_json::json;
use test_support::fixture::Fixture;

use super::{call_error, gate, operation, pending};

const APPROVE: Verdict = Verdict::Approve { reason: None };

fn deny() -> Verdict {
    Verdict::Deny { reason: "not now".into(), allow_retry: false }
}

fn as_subject(gate: &Gate, subject: &str) -> Gate {
    gate.with_token(Token::fixed(&format!("{subject}-token-for-tests")).unwrap())
}

async fn request(backend: &Gate) -> Approval {
    let approval_id = pending(backend.require(operation("w")).await);
    let get = proto::GetApprovalRequest { approval_id, ..Default::default() };
    backend.get_approval(get).await.expect("its own request")
}

async fn closed_state(backend: &Gate, approval: &Approval) -> String {
    let outcome = backend.require(operation("w")).approval_id(&approval.id).await;
    call_error(outcome).state().unwrap()
}

async fn scenario(backend: Gate) -> Result<(), ApprovalError> {
    let admin = as_subject(&backend, "admin");
    let approver = as_subject(&backend, "alice");
    let child = |id: &str, parent: &str| WorkspaceSpec::new(id, Parent::Id(parent));
    admin.put_workspace(WorkspaceSpec::new("a", Parent::Root)).await?;
    admin.put_workspace(WorkspaceSpec::new("b", Parent::Root)).await?;
    admin.put_workspace(child("w", "a")).await?;
    for (parent, reason) in [("unknown", "PARENT_NOT_FOUND"), ("w", "WORKSPACE_CYCLE"), ("", "")] {
        let error = admin.put_workspace(child("a", parent)).await.expect_err(parent);
        assert_eq!(error.reason(), reason);
    }
    let list = proto::ListWorkspacesRequest { page_size: 1, ..Default::default() };
    // Boxing proves that the stream is `Send`.
    let workspaces = admin.list_workspaces(list).boxed();
    let ids: Vec<String> = workspaces.map_ok(|workspace| workspace.id).try_collect().await?;
    assert_eq!(ids, ["a", "b", "w"]);
    let workspace_ids = vec!["w".to_owned(), "unknown".to_owned()];
    let list = proto::ListWorkspacesRequest { workspace_ids, ..Default::default() };
    let workspaces = admin.list_workspaces(list).boxed();
    let ids: Vec<String> = workspaces.map_ok(|workspace| workspace.id).try_collect().await?;
    assert_eq!(ids, ["w"]);

    let withdrawn = request(&backend).await;
    let withdrawal =
        proto::WithdrawApprovalRequest { approval_id: withdrawn.id.clone(), ..Default::default() };
    backend.withdraw_approval(withdrawal).await?;
    assert_eq!(closed_state(&backend, &withdrawn).await, "WITHDRAWN");

    let moved = request(&backend).await;
    let renamed = admin.put_workspace(child("w", "a").display_name("New\tname")).await?;
    assert_eq!(renamed.display_name, "New name");
    assert_eq!(request(&backend).await.id, moved.id);
    admin.put_workspace(child("w", "b")).await?;
    assert_eq!(closed_state(&backend, &moved).await, "CANCELLED");
    let error = call_error(backend.require(operation("w")).approval_id(&moved.id).await);
    assert_eq!(error.cancellation_cause().as_deref(), Some("WORKSPACE_MOVED"));
    assert_eq!(approver.decide(&moved, APPROVE).await.unwrap_err().reason(), "NOT_PENDING");

    let shown = request(&backend).await;
    let with_hash = |request_hash| ShownApproval { request_hash, ..ShownApproval::from(&shown) };
    let no_hash = approver.decide(with_hash(String::new()), APPROVE).await;
    assert!(matches!(no_hash, Err(Error::InvalidOperation(_))), "{no_hash:?}");
    let wrong_hash = approver.decide(with_hash("0".repeat(64)), APPROVE).await;
    assert_eq!(wrong_hash.unwrap_err().reason(), "HASH_MISMATCH");
    approver.decide(&shown, APPROVE).await?;
    let with_key = || backend.require(operation("w")).approval_id(&shown.id).idempotency_key("key");
    assert!(!with_key().await?.replayed());
    let permit = with_key().await?;
    assert!(permit.replayed());
    permit.report(OperationResult::Succeeded).await?;
    assert_eq!(call_error(with_key().await).reason(), "IDEMPOTENCY_KEY_SPENT");

    approver.decide(&request(&backend).await, deny()).await?;
    assert!(matches!(backend.require(operation("w")).await, Err(ApprovalError::Denied(_))));
    let listed = approver.list_approvals(proto::ListApprovalsRequest {
        workspace_ids: vec!["b".into()],
        include_descendants: true,
        page_size: 1,
        ..Default::default()
    });
    let states: Vec<ApprovalState> = listed.map_ok(|one| one.state()).try_collect().await?;
    assert_eq!(format!("{states:?}"), "[Denied, Consumed, Cancelled, Withdrawn]");

    let deletion = proto::DeleteWorkspaceRequest { workspace_id: "b".into(), ..Default::default() };
    let error = admin.delete_workspace(deletion.clone()).await.unwrap_err();
    assert_eq!(error.reason(), "WORKSPACE_HAS_CHILDREN");
    admin.delete_workspace(proto::DeleteWorkspaceRequest { force: true, ..deletion }).await?;
    let another = || backend.require(operation("w").context(json!({})));
    assert_eq!(call_error(another().await).reason(), "WORKSPACE_DELETED");
    admin.put_workspace(child("w", "a")).await?;
    let before_tags = pending(another().await);

    admin.put_workspace(child("w", "a").tags(vec!["trial".into()])).await?;
    assert_ne!(pending(another().await), before_tags);
    let kept = admin.put_workspace(child("w", "a")).await?;
    assert_eq!(kept.tags.unwrap_or_default().names, ["trial"]);
    let cleared = admin.put_workspace(child("w", "a").tags(Vec::new())).await?;
    assert!(cleared.tags.unwrap_or_default().names.is_empty());

    let Err(ApprovalError::Pending(first)) = another().await else { panic!("it is pending") };
    let question = Verdict::Deny { reason: "Dump it first".into(), allow_retry: true };
    approver.decide(&*first.approval, question).await?;
    let Err(ApprovalError::Pending(next)) = another().await else { panic!("it is pending") };
    assert_eq!(first.requested_change(), None);
    assert_eq!(next.requested_change(), Some("Dump it first"));
    Ok(())
}

#[tokio::test]
async fn fake_passes_the_scenario() -> Result<(), ApprovalError> {
    scenario(FakeGate::default().gate()).await
}

#[tokio::test]
async fn real_server_passes_the_scenario() -> Result<(), ApprovalError> {
    let Fixture { server, .. } = Fixture::new().await;
    scenario(gate(server.address).await).await
}

#[tokio::test]
async fn approver_revokes_lifts_stops_and_resumes() -> Result<(), Error> {
    let Fixture { server, .. } = Fixture::new().await;
    let backend = gate(server.address).await;
    let alice = as_subject(&backend, "alice");
    let reason = || "a mistake".to_owned();
    assert_eq!(alice.get_status(Default::default()).await?.principal, "tokens:alice");
    assert!(!alice.get_policy().await?.actions.is_empty());

    let approval_id = alice.decide(&request(&backend).await, APPROVE).await?.id;
    let revoke =
        proto::RevokeApprovalRequest { approval_id, reason: reason(), ..Default::default() };
    assert_eq!(alice.revoke_approval(revoke).await?.state(), ApprovalState::Revoked);

    let approval_id = alice.decide(&request(&backend).await, deny()).await?.id;
    let lift = proto::LiftDenialRequest { approval_id, reason: reason(), ..Default::default() };
    alice.lift_denial(lift).await?;

    for reason in ["an incident", "another incident"] {
        alice.stop(proto::StopRequest { reason: reason.to_owned(), ..Default::default() }).await?;
    }
    let mut stops =
        alice.list_stops(proto::ListStopsRequest { page_size: 1, ..Default::default() });
    while let Some(proto::Stop { id: stop_id, .. }) = stops.try_next().await? {
        alice
            .resume(proto::ResumeRequest { stop_id, reason: reason(), ..Default::default() })
            .await?;
    }
    request(&backend).await;
    Ok(())
}

#[tokio::test]
async fn oversized_headers_are_a_refusal() {
    let Fixture { server, .. } = Fixture::new().await;
    let gate = gate(server.address).await.with_token(Token::fixed(&"x".repeat(16_384)).unwrap());
    let error = call_error(gate.require(operation("w")).await);
    assert!(matches!(error, Error::Refused(_)), "{error:?}");
    let ended = gate.subscribe(Default::default()).next_or_interruption().await;
    assert!(matches!(ended, Err(SubscriptionError::Refused(_))), "{ended:?}");
}

#[tokio::test]
async fn closing_a_gate_closes_those_derived_from_it_but_not_its_origin() {
    let Fixture { server, .. } = Fixture::new().await;
    let backend = gate(server.address).await;
    let alice = as_subject(&backend, "alice");
    as_subject(&backend, "viewer").close().await;
    let mut subscription = alice.subscribe(Default::default());
    subscription.next().await.unwrap();
    request(&backend).await;
    backend.close().await;
    assert!(matches!(subscription.next().await, Err(SubscriptionError::Closed)));
    assert!(alice.get_policy().await.unwrap_err().to_string().ends_with("the gate is closed"));
}
