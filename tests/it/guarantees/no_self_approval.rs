//! No self-approval: nobody approves their own request, and nobody counts as two people.

use approval_client::proto::{ApprovalState, Decision};
use tonic::Code;

use crate::{
    fixture::Fixture,
    harness::{id, refusal, request},
    requests::for_person,
    server::{policy_text, tokens_text},
};

#[tokio::test]
async fn the_person_a_request_names_can_deny_it_and_not_approve_it() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let named = for_person("A. Smith <alice@corp.example>", request("w1", "delete_workspace"));
    let named = id(&backend.ask(named).await.expect("pending"));
    let refused = alice.decide(&named, Decision::Approve).await.expect_err("her own");
    assert_eq!(refusal(&refused), (Code::PermissionDenied, "SELF_APPROVAL".to_owned()));
    assert_eq!(alice.deny(&named).await.state(), ApprovalState::Denied);
}

#[tokio::test]
async fn two_principals_of_one_person_are_not_a_quorum() {
    let Fixture { server, backend, alice, bob, .. } = Fixture::new().await;
    let people = r#"
        [[people]]
        name = "alice"
        principals = ["tokens:alice", "tokens:bob"]
"#;
    server.reload(&(policy_text() + people), &tokens_text()).await;
    let minted = id(&backend.require("w1", "org_token_mint").await);
    alice.approve(&minted).await;
    let second = bob.decide(&minted, Decision::Approve).await;
    assert_eq!(refusal(&second.unwrap_err()).1, "ALREADY_COUNTED");
    let approved = server.caller("carol").await.approve(&minted).await;
    assert_eq!((approved.state(), approved.verdicts.len()), (ApprovalState::Approved, 2));
}
