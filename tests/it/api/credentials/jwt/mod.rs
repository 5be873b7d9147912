//! Callers with JWTs, through the wire: issuers whose keys come from a URL or a file, beside the
//! tokens file.

use std::{sync::Arc, time::Duration};

use approval_client::proto::{ApprovalState, Decision, Outcome, WatchApprovalsRequest, WatchStart};
use approval_engine::auth::{
    jwks::{Keys, RefreshPolicy, RemoteKeys},
    jwt::{Issuer, Issuers},
};
use jiff::Timestamp;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tonic::Code;

use crate::{
    database::Database,
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, assert_error, id, outcome_and_state, refusal, request},
    issuer::{JwksServer, Key, issuer, key_set, published},
    metrics::until_failing,
    program::Person,
    server::{Process, ServerBuilder, TestServer, policy_text},
};

mod claimed_names;
mod forged_tokens;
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

#[tokio::test]
async fn a_new_key_is_fetched_once_and_unknown_ids_cause_no_more_fetches() {
    let old = Key::ec();
    let new = Key::ed();
    let keys = JwksServer::new(&[old.jwk("old")]).await;
    let process = serve(&keys).await;
    let good = claims("corp", "alice", &[]);
    assert_eq!(asks(&process, &old.token("old", &good)).await, Ok(Outcome::Pending));
    assert_eq!(keys.fetches(), 1, "at the start");

    keys.publish(&[new.jwk("new")]);
    assert_eq!(asks(&process, &new.token("new", &good)).await, Ok(Outcome::Pending));
    assert_eq!(keys.fetches(), 2, "the key was not known");
    let withdrawn = asks(&process, &old.token("old", &good)).await;
    assert_eq!(withdrawn, Err(Code::Unauthenticated), "its issuer does not publish it any more");
    for made_up in ["a", "b", "c"] {
        let refused = asks(&process, &new.token(made_up, &good)).await;
        assert_eq!(refused, Err(Code::Unauthenticated));
    }
    assert_eq!(keys.fetches(), 2, "once in a while");
    assert_eq!(asks(&process, &new.token("new", &good)).await, Ok(Outcome::Pending));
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

/// Refresh as often as possible, except for unknown keys.
const FAST_REFRESH: RefreshPolicy = RefreshPolicy {
    default_ttl: Duration::from_millis(5),
    min_ttl: Duration::from_millis(5),
    max_ttl: Duration::from_millis(5),
    retry_delay: Duration::from_millis(5),
    unknown_key_interval: Duration::from_hours(1),
};

#[tokio::test]
async fn keys_are_kept_while_the_issuer_is_unreachable() {
    let old = Key::ec();
    let new = Key::ed();
    let keys = JwksServer::new(&[old.jwk("old")]).await;
    let (_database, server, _) = server_with_refresh(&keys, FAST_REFRESH).await;
    let good = claims("corp", "alice", &[]);
    let caller = async |key: &Key, name: &str| {
        Caller::with_token(server.address, &key.token(name, &good)).await
    };
    let alice = caller(&old, "old").await;
    alice.require("w1", "secret_write").await;
    keys.fetched_again(3).await;
    alice.require("w1", "secret_write").await;

    // After a closed connection, an invalid response and one that is too large, the known keys
    // remain.
    keys.go_away();
    keys.fetched_again(3).await;
    alice.require("w1", "secret_write").await;
    keys.answer_with("<html>down for maintenance</html>");
    keys.fetched_again(3).await;
    alice.require("w1", "secret_write").await;
    keys.answer_with(&format!("{}{}", published(&[new.jwk("new")]), " ".repeat(300 * 1024)));
    keys.fetched_again(3).await;
    alice.require("w1", "secret_write").await;

    // The issuer returns with a new key, which is fetched before any token names it.
    keys.publish(&[new.jwk("new")]);
    keys.fetched_again(3).await;
    caller(&new, "new").await.require("w1", "secret_write").await;
    let refused = alice.ask(request("w1", "secret_write")).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unauthenticated);
    // If an issuer publishes no keys, all its tokens are refused.
    keys.publish(&[]);
    keys.fetched_again(3).await;
    let refused = caller(&new, "new").await.ask(request("w1", "secret_write")).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test]
async fn token_with_a_new_key_may_be_retried_while_the_issuer_is_unreachable() {
    let old = Key::ec();
    let new = Key::ed();
    let keys = JwksServer::new(&[old.jwk("old")]).await;
    let (_database, server, fetched) = server_with_refresh(&keys, FAST_REFRESH).await;
    let good = claims("corp", "alice", &[]);
    let alice = Caller::with_token(server.address, &new.token("new", &good)).await;
    let forger = Caller::with_token(server.address, &new.token("old", &good)).await;
    fetched.refresh().await;

    keys.go_away();
    fetched.refresh().await;
    let refused = alice.ask(request("w1", "secret_write")).await;
    assert_error(refused, Code::Unavailable, "ISSUER_KEYS_UNAVAILABLE");
    let refused = forger.ask(request("w1", "secret_write")).await.expect_err("the wrong key");
    assert_eq!(refused.code(), Code::Unauthenticated);

    keys.publish(&[new.jwk("new")]);
    fetched.refresh().await;
    alice.require("w1", "secret_write").await;
}

#[tokio::test]
async fn a_server_starts_without_its_issuer() {
    let key = Key::ec();
    let keys = JwksServer::new(&[key.jwk("k")]).await;
    keys.go_away();
    let (_database, server, fetched) = server_with_refresh(&keys, FAST_REFRESH).await;
    let token = key.token("k", &claims("corp", "alice", &[]));
    let alice = Caller::with_token(server.address, &token).await;
    let refused = alice.ask(request("w1", "secret_write")).await.expect_err("no key is known");
    assert_eq!(refusal(&refused), (Code::Unavailable, "ISSUER_KEYS_UNAVAILABLE".to_owned()));
    server.caller("backend").await.require("w1", "secret_write").await;

    keys.publish(&[]);
    keys.fetched_again(3).await;
    let refused = alice.ask(request("w1", "secret_write")).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);

    keys.publish(&[key.jwk("k")]);
    keys.fetched_again(3).await;
    assert!(!fetched.current().is_empty());
    alice.require("w1", "secret_write").await;
}

#[tokio::test]
async fn issuer_without_keys_is_logged_until_it_has_one() {
    const COMPONENT: &str = "fetching the keys of the issuer corp";
    let keys = JwksServer::new(&[]).await;
    let mut process = serve(&keys).await;
    until_failing(process.admin().await, "jwks").await;
    process.logs(&format!("{COMPONENT} is failing")).await;
    keys.publish(&[Key::ec().jwk("k")]);
    process.signal(Signal::SIGHUP);
    process.logs(&format!("{COMPONENT} has recovered")).await;
}

#[tokio::test]
async fn calls_with_the_same_new_key_share_one_fetch() {
    let old = Key::ec();
    let new = Key::ec();
    let keys = JwksServer::new(&[old.jwk("old")]).await;
    let (_database, server, _) = server_with_refresh(&keys, RefreshPolicy::default()).await;
    let good = claims("corp", "alice", &[]);
    // Its first call may come before the keys have: it waits for them.
    let alice = Caller::with_token(server.address, &old.token("old", &good)).await;
    alice.require("w1", "secret_write").await;
    assert_eq!(keys.fetches(), 1);

    keys.publish(&[new.jwk("new")]);
    let alice = Caller::with_token(server.address, &new.token("new", &good)).await;
    let asked = (0..20).map(|_| alice.ask(request("w1", "secret_write")));
    for answer in futures_util::future::join_all(asked).await {
        assert_eq!(answer.unwrap().outcome(), Outcome::Pending);
    }
    assert_eq!(keys.fetches(), 2);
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
    server.reload(&policy(), &crate::server::tokens_text()).await;
    let ended = tokio::time::timeout(Duration::from_secs(30), stream.message()).await;
    let ended = ended.unwrap().expect_err("nobody vouches for bob");
    assert_eq!(ended.code(), Code::Unauthenticated);
}

/// A thief of the key chose when its tokens expire.
#[tokio::test]
async fn a_withdrawn_key_ends_its_streams_and_calls_after_a_sighup() {
    let stolen = Key::ec();
    let new = Key::ed();
    let keys = JwksServer::new(&[stolen.jwk("stolen")]).await;
    let mut process = serve(&keys).await;
    let token = stolen.token("stolen", &claims("corp", "thief", &["org-admins"]));
    let thief = Caller::with_token(process.address, &token).await;
    let mut stream = thief.watch(WatchApprovalsRequest::default()).await.unwrap();
    stream.message().await.unwrap().unwrap();

    keys.publish(&[new.jwk("new")]);
    process.signal(Signal::SIGHUP);
    process.logs("reloaded the policy and the tokens").await;
    assert_eq!(keys.fetches(), 2, "at the start and after the signal");
    let refused = thief.watch(WatchApprovalsRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
    let ended = tokio::time::timeout(Duration::from_secs(30), stream.message()).await;
    let ended = ended.unwrap().expect_err("the key is gone");
    assert_eq!(ended.code(), Code::Unauthenticated);
    let token = new.token("new", &claims("corp", "alice", &[]));
    assert_eq!(asks(&process, &token).await, Ok(Outcome::Pending));

    // If the issuer is unreachable, its keys are kept and the reload still succeeds.
    keys.go_away();
    process.signal(Signal::SIGHUP);
    process.logs("reloaded the policy and the tokens").await;
    assert_eq!(asks(&process, &token).await, Ok(Outcome::Pending));
}

/// Any local user can listen on ::1, to which some systems resolve `localhost` first.
#[tokio::test]
async fn keys_from_localhost_come_from_127_0_0_1() {
    let key = Key::ec();
    let keys = JwksServer::new(&[key.jwk("k")]).await;
    let url = keys.url.must_replace("127.0.0.1", "localhost");
    let port = url.rsplit_once(':').and_then(|(_, rest)| rest.split('/').next()).unwrap();
    let thief = tokio::net::TcpListener::bind(format!("[::1]:{port}")).await;
    let fetched = RemoteKeys::start("corp", url.parse().unwrap(), RefreshPolicy::default());
    let fetched = fetched.unwrap();
    fetched.refresh().await;
    assert!(!fetched.current().is_empty());
    if let Ok(thief) = thief {
        use futures_util::FutureExt;
        assert!(thief.accept().now_or_never().is_none(), "nobody asks a stranger");
    }
}

#[tokio::test]
async fn a_file_of_keys_is_reloaded_with_the_policy() {
    let old = Key::ec();
    let new = Key::ed();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("corp.json");
    let write = |keys: &[Value]| std::fs::write(&file, published(keys)).unwrap();
    write(&[old.jwk("old")]);
    let table = table("corp", file.to_str().unwrap());
    let Fixture { server: mut process, .. } =
        Fixture::spawn_with(|server| server.policy(&policy()).config(&table)).await;
    let good = claims("corp", "alice", &[]);
    let old_token = old.token("old", &good);
    let new_token = new.token("new", &good);
    assert_eq!(asks(&process, &old_token).await, Ok(Outcome::Pending));
    assert_eq!(asks(&process, &new_token).await, Err(Code::Unauthenticated));

    // A file without a key changes nothing, and neither does a good one beside a bad policy.
    for (keys, policy, problem) in [
        (&[][..], policy(), "corp.json: contains no usable key"),
        (&[new.jwk("new")][..], "nonsense".to_owned(), "policy.toml: line 1"),
    ] {
        write(keys);
        process.write("policy.toml", &policy);
        process.signal(Signal::SIGHUP);
        let log = process.logs("kept the old policy and tokens").await;
        assert!(log.iter().any(|line| line.contains(problem)), "{log:#?}");
        assert_eq!(asks(&process, &old_token).await, Ok(Outcome::Pending));
        assert_eq!(asks(&process, &new_token).await, Err(Code::Unauthenticated));
    }

    process.write("policy.toml", &policy());
    process.signal(Signal::SIGHUP);
    process.logs("reloaded the policy and the tokens").await;
    assert_eq!(asks(&process, &new_token).await, Ok(Outcome::Pending));
    assert_eq!(asks(&process, &old_token).await, Err(Code::Unauthenticated));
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
