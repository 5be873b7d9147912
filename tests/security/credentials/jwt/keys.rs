//! An issuer's keys: how they are fetched, kept during an outage, and replaced.

use std::time::Duration;

use approval_client::proto::{Outcome, WatchApprovalsRequest};
use approval_engine::auth::jwks::{RefreshPolicy, RemoteKeys};
use nix::sys::signal::Signal;
use serde_json::Value;
use test_support::{
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, assert_error, refusal, request},
    issuer::{JwksServer, Key, published},
    metrics::until_failing,
};
use tonic::Code;

use super::{asks, claims, policy, serve, server_with_refresh, table};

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
