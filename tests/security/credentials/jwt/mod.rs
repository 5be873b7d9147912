//! Callers with JWTs, through the wire: issuers whose keys come from a URL or a file, beside the
//! tokens file.

use std::{sync::Arc, time::Duration};

use approval_client::proto::{ApprovalState, Decision, Outcome, WatchApprovalsRequest, WatchStart};
use approval_engine::auth::{
    jwks::{Keys, RefreshPolicy, RemoteKeys},
    jwt::{Issuer, Issuers},
};
use jiff::Timestamp;
use serde_json::{Value, json};
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::{Caller, assert_error, id, outcome_and_state, refusal, request},
    issuer::{JwksServer, Key, issuer, key_set, published},
    program::Person,
    server::{Process, ServerBuilder, TestServer, policy_text},
};
use tonic::Code;

mod claimed_names;
mod forged_tokens;
mod keys;
mod kubernetes;

/// Two issuers each have a requester named Alice. A group of the first issuer decides.
const BINDINGS: &str = r#"
[[bindings]]
role = "requester"
principals = ["corp:alice", "partner:alice"]
workspaces = ["*"]

[[bindings]]
role = "approver"
groups = ["corp:org-admins"]
workspaces = ["*"]
actions = ["*"]
"#;

fn policy() -> String {
    policy_text() + BINDINGS
}

/// The table of an issuer.
fn table(name: &str, jwks: &str) -> String {
    format!(
        r#"
        [auth.jwt.{name}]
        issuer = "https://{name}.example"
        audience = "approval-authority"
        jwks = {jwks:?}
        groups_claim = "groups"
"#
    )
}

/// Claims with these groups, valid for this many seconds plus the leeway.
fn claims_for(issuer: &str, subject: &str, groups: &[&str], seconds: i64) -> Value {
    json!({
        "iss": format!("https://{issuer}.example"), "aud": "approval-authority", "sub": subject,
        "groups": groups, "exp": Timestamp::now().as_second() + seconds,
    })
}

fn claims(issuer: &str, subject: &str, groups: &[&str]) -> Value {
    claims_for(issuer, subject, groups, 3600)
}

/// A server that fetches the keys of the issuer `corp`.
async fn serve(keys: &JwksServer) -> Process {
    let config = table("corp", &keys.url);
    Fixture::spawn_with(|server| server.policy(&policy()).config(&config)).await.server
}

/// Makes a request with this token.
async fn asks(process: &Process, token: &str) -> Result<Outcome, Code> {
    let caller = Caller::with_token(process.address, token).await;
    let asked = caller.ask(request("w1", "secret_write")).await;
    asked.map(|answer| answer.outcome()).map_err(|status| status.code())
}

#[tokio::test]
async fn equal_names_from_different_sources_are_different_principals() {
    let of_corp = Key::ec();
    let of_partner = Key::ed();
    let keys = JwksServer::new(&[of_corp.jwk("k")]).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("partner.json");
    std::fs::write(&file, published(&[of_partner.jwk("k")])).unwrap();
    let issuers = table("corp", &keys.url) + &table("partner", file.to_str().unwrap());
    let Fixture { server: process, .. } =
        Fixture::spawn_with(|server| server.policy(&policy()).config(&issuers)).await;
    let caller = async |key: &Key, claims: Value| {
        Caller::with_token(process.address, &key.token("k", &claims)).await
    };

    // Both request the same operation, and get separate approvals.
    let of_corp_alice = caller(&of_corp, claims("corp", "alice", &["org-admins"])).await;
    let of_partner_alice = caller(&of_partner, claims("partner", "alice", &["org-admins"])).await;
    let held = of_corp_alice.require("w1", "secret_write").await;
    assert_eq!(held.approval.as_ref().unwrap().requested_by, "corp:alice");
    let others = of_partner_alice.require("w1", "secret_write").await;
    assert_eq!(others.approval.as_ref().unwrap().requested_by, "partner:alice");
    assert_ne!(id(&held), id(&others));
    let backends = process.caller("backend").await.require("w1", "secret_write").await;
    assert_ne!(id(&held), id(&backends));

    // The partner's org-admins are no org-admins of corp's.
    let decide = async |caller: &Caller, id: &str| {
        refusal(&caller.decide(id, Decision::Approve).await.unwrap_err()).1
    };
    let of_partner_bob = caller(&of_partner, claims("partner", "bob", &["org-admins"])).await;
    assert_eq!(decide(&of_partner_bob, &id(&held)).await, "NOT_AN_APPROVER");
    let of_corp_dave = caller(&of_corp, claims("corp", "dave", &["staff"])).await;
    assert_eq!(decide(&of_corp_dave, &id(&held)).await, "NOT_AN_APPROVER");
    // Requesters cannot approve their own requests.
    assert_eq!(decide(&of_corp_alice, &id(&held)).await, "SELF_APPROVAL");
    let of_corp_bob = caller(&of_corp, claims("corp", "bob", &["staff", "org-admins"])).await;
    let approved = of_corp_bob.approve(&id(&held)).await;
    assert_eq!(approved.state(), ApprovalState::Approved);
    assert_eq!(approved.verdicts[0].approver, "corp:bob");
    let through = of_corp_alice.require("w1", "secret_write").await;
    assert_eq!(outcome_and_state(&through), (Outcome::Approved, ApprovalState::Consumed));
    // Static tokens still work.
    process.caller("alice").await.approve(&id(&backends)).await;
}

#[tokio::test]
async fn the_reason_for_a_refused_token_is_logged_and_not_sent() {
    let key = Key::ec();
    let other = Key::ec();
    let keys = JwksServer::new(&[key.jwk("k")]).await;
    let mut process = serve(&keys).await;
    let good = claims("corp", "alice", &[]);
    let unknown = Caller::with_token(process.address, "a token that nobody knows").await;
    let unknown = unknown.ask(request("w1", "secret_write")).await.unwrap_err();
    let expired = claims_for("corp", "alice", &[], -31);

    for (token, reason) in [
        (other.token("k", &good), "the signature is invalid"),
        (key.token("k", &expired), "it has expired"),
        (key.token("k", &claims("evil", "alice", &[])), "no issuer \"https://evil.example\""),
        (key.token("k\u{1b}[2J\n", &good), "the issuer has no key \"k\\u{1b}[2J\\n\""),
        ("a.b.c".to_owned(), "it is malformed"),
    ] {
        let caller = Caller::with_token(process.address, &token).await;
        let refused = caller.ask(request("w1", "secret_write")).await;
        let refused = assert_error(refused, Code::Unauthenticated, "UNAUTHENTICATED");

        assert_eq!(refused.message(), unknown.message());
        assert_eq!(refused.details(), unknown.details());

        let log = process.logs("refused a JWT").await;
        let last = log.last().unwrap();
        assert!(last.contains(reason) && last.contains("INFO"), "{last}");
        for part in token.split('.').filter(|part| part.len() > 1) {
            assert!(!log.iter().any(|line| line.contains(part)), "{log:#?}");
        }
    }

    assert_eq!(asks(&process, &key.token("k", &good)).await, Ok(Outcome::Pending));
}

/// An in-process server with one issuer, whose keys are fetched at the given intervals.
async fn server_with_refresh(
    keys: &JwksServer,
    refresh: RefreshPolicy,
) -> (Database, TestServer, RemoteKeys) {
    let url = keys.url.parse().unwrap();
    let fetched = RemoteKeys::start("corp", url, refresh).unwrap();
    let issuer = issuer("corp", Keys::Remote(fetched.clone()));
    let database = Database::new().await;
    let issuers = [issuer].into_iter().collect();
    let server = ServerBuilder::new(&database.url).policy(&policy()).issuers(issuers).start().await;
    (database, server, fetched)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_watch_ends_when_its_token_expires() {
    let key = Key::ec();
    let keys = JwksServer::new(&[key.jwk("k")]).await;
    let (_database, server, _) = server_with_refresh(&keys, RefreshPolicy::default()).await;

    // Expired, but within the leeway.
    let token = key.token("k", &claims_for("corp", "bob", &["org-admins"], -22));
    let bob = Caller::with_token(server.address, &token).await;
    let watch =
        WatchApprovalsRequest { start: WatchStart::Unspecified.into(), ..Default::default() };
    let mut stream = bob.watch(watch).await.unwrap();
    stream.message().await.unwrap().unwrap();

    let ended = async {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some(), "it does not just end"),
                Err(status) => break status,
            }
        }
    };
    let ended = tokio::time::timeout(Duration::from_secs(30), ended).await.unwrap();

    assert_eq!(refusal(&ended), (Code::Unauthenticated, "UNAUTHENTICATED".to_owned()));

    let refused = bob.ask(request("w1", "secret_write")).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
}

/// Alice has two accounts at the issuer, with one address.
#[tokio::test]
async fn a_claim_identifies_the_person_behind_a_principal() {
    let key = Key::ec();
    let keys = Keys::Static(Arc::new(key_set(&[key.jwk("k")])));
    let corp = Issuer { alias_claim: Some("email".to_owned()), ..issuer("corp", keys) };
    let database = Database::new().await;
    let issuers: Issuers = [corp].into_iter().collect();
    let server = ServerBuilder::new(&database.url).policy(&policy()).issuers(issuers).start().await;

    let caller = async |subject: &str, email: Option<&str>| {
        let mut claims = claims("corp", subject, &["org-admins"]);
        claims["email"] = json!(email);
        Caller::with_token(server.address, &key.token("k", &claims)).await
    };

    let alice = caller("alice", Some("alice@corp.example")).await;
    let held = alice.require_pending_id("w1", "secret_write").await;
    let refused = async |caller: &Caller| {
        refusal(&caller.decide(&held, Decision::Approve).await.unwrap_err()).1
    };

    let alice_again = caller("7", Some("Alice@corp.example")).await;
    assert_eq!(refused(&alice_again).await, "SELF_APPROVAL");

    let somebody = caller("bob", None).await;
    assert_eq!(refused(&somebody).await, "NOT_AN_APPROVER");

    // Everything else is open to a token without the claim.
    assert_eq!(somebody.deny(&held).await.state(), ApprovalState::Denied);
}

#[tokio::test]
async fn a_stream_ends_when_its_issuer_is_removed() {
    let key = Key::ec();
    let keys = Keys::Static(Arc::new(key_set(&[key.jwk("k")])));
    let issuers: Issuers = [issuer("corp", keys)].into_iter().collect();
    let Fixture { server, .. } =
        Fixture::start_with(|server| server.policy(&policy()).issuers(issuers.clone())).await;
    let token = key.token("k", &claims("corp", "bob", &["org-admins"]));
    let bob = Caller::with_token(server.address, &token).await;
    let mut stream = bob.watch(WatchApprovalsRequest::default()).await.unwrap();
    stream.message().await.unwrap().unwrap();
    server.reload(&policy(), &test_support::server::tokens_text()).await;
    let ended = tokio::time::timeout(Duration::from_secs(30), stream.message()).await;
    let ended = ended.unwrap().expect_err("nobody vouches for bob");
    assert_eq!(ended.code(), Code::Unauthenticated);
}

#[tokio::test]
async fn refusal_explains_that_the_token_has_no_groups() {
    let key = Key::ec();
    let keys = JwksServer::new(&[key.jwk("k")]).await;
    let process = serve(&keys).await;
    let mut claims = claims("corp", "bob", &[]);
    claims["groups"] = Value::Null;
    claims["hasgroups"] = true.into();
    let token = key.token("k", &claims);

    let bob = Person::of("bob", process.address);
    bob.token.replace(&token);
    let ran = bob.runs(&["status"]).await;
    assert_eq!(ran.code, Some(5), "{ran:?}");
    assert!(ran.err.contains("too many groups") && !ran.err.contains("--namespace"), "{ran:?}");

    let held = process.caller("backend").await.require_pending_id("w1", "secret_write").await;
    let bob = Caller::with_token(process.address, &token).await;
    let refused = bob.decide(&held, Decision::Approve).await.unwrap_err();
    assert!(refused.message().contains("your token has no groups"), "{refused:?}");
}
