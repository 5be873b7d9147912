//! Tokens have opaque subjects and there is no `alias_claim`, but one person is still one person.

use std::sync::Arc;

use approval_api::names::Namespace;
use approval_client::proto::{ApprovalState, Decision};
use approval_engine::auth::jwks::Keys;
use serde_json::{Value, json};
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, assert_error, assert_stopped},
    issuer::{Key, issuer, key_set},
    requests::{delete_workspace, for_person, mint_token, ungated},
    server::policy_text,
};
use tonic::Code;

use super::claims;

/// All staff may request, approve and resume.
const BINDINGS: &str = r#"
[[bindings]]
role = "requester"
groups = ["corp:staff"]
workspaces = ["*"]

[[bindings]]
role = "approver"
groups = ["corp:staff"]
workspaces = ["*"]
actions = ["*"]

[[bindings]]
role = "admin"
groups = ["corp:staff"]
workspaces = ["*"]
"#;

struct Company {
    fixture: Fixture,
    key: Key,
}

impl Company {
    async fn new() -> Self {
        Self::with_policy(&policy_text()).await
    }

    async fn with_policy(policy: &str) -> Self {
        let key = Key::ed();
        let corp = issuer("corp", Keys::Static(Arc::new(key_set(&[key.jwk("1")]))));
        let fixture = Fixture::start_with(|server| {
            server.policy(&format!("{policy}{BINDINGS}")).issuers([corp].into_iter().collect())
        });
        Self { fixture: fixture.await, key }
    }

    /// A member of staff whose token has these further claims.
    async fn login(&self, subject: &str, more: Value) -> Caller {
        let mut claims = claims("corp", subject, &["staff"]);
        claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        Caller::with_token(self.fixture.server.address, &self.key.token("1", &claims)).await
    }

    async fn sam(&self) -> Caller {
        self.login("00u1", json!({ "email": "sam@example.com" })).await
    }

    async fn request_for(&self, person: &str, workspace: &str) -> String {
        let call = for_person(person, delete_workspace(workspace));
        self.fixture.backend.require_pending(call).await.id
    }
}

#[tokio::test]
async fn nobody_approves_a_request_for_a_name_in_their_token() {
    let company = Company::new().await;
    let id = company.request_for("sam@example.com", "w1").await;

    for claims in [
        json!({ "email": "Sam@Example.com" }),
        json!({ "email": 7, "upn": "sam@example.com" }),
        json!({ "preferred_username": "sam" }),
    ] {
        let result = company.login("00u1", claims).await.decide(&id, Decision::Approve).await;
        let error = assert_error(result, Code::PermissionDenied, "SELF_APPROVAL");
        assert!(error.message().contains("[[people]]"), "{error:?}");
    }

    let namesake = company.login("00u2", json!({ "email": "sam@other.example" })).await;
    assert_eq!(namesake.approve(&id).await.state(), ApprovalState::Approved);
}

#[tokio::test]
async fn token_without_any_name_approves_for_an_id_but_not_for_an_address() {
    let company = Company::new().await;
    let nameless = company.login("00u2", json!({})).await;
    let for_address = company.request_for("sam@example.com", "w1").await;
    let for_id = company.request_for("00u1", "w2").await;

    let result = nameless.decide(&for_address, Decision::Approve).await;

    let error = assert_error(result, Code::PermissionDenied, "SELF_APPROVAL");
    assert!(error.message().contains("alias_claim"), "{error:?}");
    assert_eq!(nameless.deny(&for_address).await.state(), ApprovalState::Denied);
    assert_eq!(nameless.approve(&for_id).await.state(), ApprovalState::Approved);
}

#[tokio::test]
async fn two_credentials_of_one_person_are_not_a_quorum() {
    let company = Company::new().await;
    let Fixture { backend, alice: static_token, bob, .. } = &company.fixture;
    let id_token = &company.login("00u3", json!({ "email": "alice@example.com" })).await;
    // The subject of Okta's access token is the login name.
    let access_token = &company.login("alice@example.com", json!({ "uid": "00u3" })).await;

    for (first, second) in [
        (id_token, static_token),
        (static_token, id_token),
        (id_token, access_token),
        (access_token, id_token),
    ] {
        let id = backend.require_pending(mint_token("w1")).await.id;
        first.approve(&id).await;

        let result = second.decide(&id, Decision::Approve).await;

        assert_error(result, Code::FailedPrecondition, "ALREADY_COUNTED");
        bob.approve(&id).await;
        backend.require_approved(mint_token("w1")).await;
    }
}

#[tokio::test]
async fn requester_cannot_approve_or_lift_a_denial_with_another_credential() {
    let company = Company::new().await;
    let id = company.sam().await.require_pending(delete_workspace("w1")).await.id;
    let access_token = company.login("sam@example.com", json!({})).await;

    let approval = access_token.decide(&id, Decision::Approve).await;
    assert_error(approval, Code::PermissionDenied, "SELF_APPROVAL");

    company.fixture.alice.deny(&id).await;
    assert_error(access_token.lift(&id).await, Code::PermissionDenied, "SELF_APPROVAL");
}

#[tokio::test]
async fn lifter_is_recognised_when_they_confirm_their_own_request() {
    let policy = policy_text().add_key("actions.delete_workspace.self_approval", true);
    let company = Company::with_policy(&policy).await;
    let kims = company.request_for("kim@example.com", "w1").await;
    company.fixture.alice.deny(&kims).await;
    company.sam().await.lift(&kims).await.unwrap();
    let own = company.request_for("sam@example.com", "w1").await;

    let access_token = company.login("sam@example.com", json!({})).await;
    let result = access_token.decide(&own, Decision::Approve).await;

    assert_error(result, Code::PermissionDenied, "SELF_APPROVAL");
}

#[tokio::test]
async fn stop_of_an_address_reaches_its_token_which_cannot_resume() {
    let company = Company::new().await;
    let alice = &company.fixture.alice;
    let sam = company.sam().await;
    let approved_id = sam.obtain_approval(alice, delete_workspace("w1")).await;

    let stop_id = alice.stop("", "sam@example.com").await.unwrap();

    alice.until_state(&approved_id, ApprovalState::Cancelled).await;
    assert_stopped(sam.ask(delete_workspace("w2")).await);
    assert_stopped(sam.ask(ungated("w2")).await);
    assert_error(sam.resume(&stop_id).await, Code::PermissionDenied, "OWN_STOP");

    let namesake = company.login("00u2", json!({ "email": "sam@other.example" })).await;
    namesake.require_pending(delete_workspace("w2")).await;
    namesake.resume(&stop_id).await.unwrap();
}

#[tokio::test]
async fn policy_separates_two_people_with_the_same_claim() {
    let people = r#"
        [[people]]
        name = "sam"
        principals = ["corp:00u1"]
        [[people]]
        name = "samira"
        principals = ["corp:00u2"]
"#;
    let company = Company::with_policy(&(policy_text() + people)).await;
    let id = company.request_for("sam", "w1").await;

    let samira = company.login("00u2", json!({ "email": "sam@example.com" })).await;

    assert_eq!(samira.approve(&id).await.state(), ApprovalState::Approved);
}

#[tokio::test]
async fn distrusted_address_matches_the_issuers_spelling() {
    let policy = policy_text().add_key("distrusted", inline("['corp:carol.diaz@example.com']"));
    let company = Company::with_policy(&policy).await;
    let id = company.request_for("sam@example.com", "w1").await;

    let carol = company.login("Carol.Diaz@example.com", json!({})).await;
    let result = carol.decide(&id, Decision::Approve).await;

    assert_error(result, Code::PermissionDenied, "NOT_AN_APPROVER");
}

#[tokio::test]
async fn claimed_names_are_never_shown_and_erase_removes_them() {
    let company = Company::new().await;
    let Fixture { database, viewer, .. } = &company.fixture;
    let sam = company.sam().await;
    let kim = company.login("00u2", json!({ "email": "kim@example.com" })).await;
    let id = sam.obtain_approval(&kim, delete_workspace("w1")).await;
    sam.require_approved(delete_workspace("w1")).await;
    let rows_with_names = async |table: &str| {
        let query = format!(
            "SELECT count(*) FROM approval_authority.{table} AS t WHERE t::text LIKE '%@example.com%'"
        );
        database.count(&query).await
    };

    let shown = format!("{:?}", viewer.get(&id).await.unwrap());
    assert!(!shown.contains("@example.com"), "{shown}");
    assert_eq!(rows_with_names("events").await, 0);
    assert_eq!(rows_with_names("used_aliases").await, 0);
    assert_eq!(rows_with_names("approvals").await, 1);

    let owner = database.owners_store();
    owner.erase(&Namespace::default_namespace(), id.parse().unwrap()).await.unwrap().unwrap();

    assert_eq!(rows_with_names("approvals").await, 0);
}
