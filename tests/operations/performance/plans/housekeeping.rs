//! Runs the statements of the signer, retention and logins, without waiting for a server's timers.

use std::time::Duration;

use approval_api::names::{Namespace, Principal};
use approval_store::{
    Store,
    evidence::growth::Growth,
    passkeys::{PasskeyUse, UseOutcome},
    sessions::Session,
};
use jiff::Timestamp;
use sha2::{Digest, Sha256};
use test_support::{database::Database, server::RETENTION, service::principal};

/// Statements that each [`run`] executes equally often.
pub const LABELS: &[&str] = &[
    "create_logs",
    "create_log_locks",
    "begin_trees",
    "store_roots",
    "publish_checkpoints",
    "clock",
    "check_clock",
    "prune_log",
    "prune_workspaces",
    "delete_old_request_groups",
    "delete_expired_sessions",
    "begin_session",
    "use_session",
    "session_keys",
    "end_session",
    "register_passkey",
    "review_passkeys",
    "use_challenge",
    "use_passkey",
    "delete_old_challenges",
];

/// Runs one statement at a time, so `store` opens only one connection. `name` must be new.
pub async fn run(database: &Database, store: &Store, name: &str) {
    let namespace = Namespace::parse(name).unwrap();
    store.create_logs(&[namespace.clone()].into()).await.unwrap();
    sign(store, &namespace).await;
    store.logs_to_prune(RETENTION).await.unwrap();
    store.prune_log(&namespace, RETENTION).await.unwrap();
    store.prune_workspaces().await.unwrap();
    store.delete_old_request_groups(RETENTION).await.unwrap();
    use_session(database, store).await;
    use_passkey(database, store, name).await;
}

async fn sign(store: &Store, namespace: &Namespace) {
    let tree = store.trees(Some(namespace)).await.unwrap().remove(0);
    let results = store.grow_trees(&[(&tree, None)]).await.unwrap();
    let [Growth::Grown(root)] = results[..] else { panic!("{results:?}") };
    store.publish_checkpoints(&[(&tree, root, "a checkpoint".to_owned())]).await.unwrap();
}

async fn use_session(database: &Database, store: &Store) {
    let key = [7; 32];
    let session = Session {
        principal: principal("alice"),
        groups: Vec::new(),
        alias: None,
        claimed_names: Default::default(),
        may_approve: true,
        login_time: None,
        login_for: None,
        passkey: None,
        expire_time: Timestamp::MAX,
    };
    store.logins().begin_session(&key, &session).await.unwrap();
    let backdate = "-- the test's own
        UPDATE approval_authority.sessions SET use_time = use_time - interval '2 minutes'
        WHERE principal = 'tokens:alice'";
    database.execute(backdate).await;
    assert!(store.logins().session(&key, true).await.unwrap().is_some());
    assert!(store.logins().session_keys().await.unwrap().contains(&key));
    store.logins().end_session(&key).await.unwrap();
}

async fn use_passkey(database: &Database, store: &Store, name: &str) {
    let person = Principal::new("passkeys", name).unwrap();
    let owner = database.owners_store();
    let id = owner.invite(&person, &Sha256::digest("secret").into()).await.unwrap();
    let logins = store.logins();
    let credential = serde_json::json!({});
    logins.register_passkey(id, "secret", id.as_bytes(), &credential, "Phone").await.unwrap();
    let used = PasskeyUse {
        passkey: id,
        sign_count: 0,
        challenge_hash: Sha256::digest(id).into(),
        challenge_expire_time: Timestamp::now() + Duration::from_mins(5),
    };
    assert_eq!(logins.use_passkey(&used).await.unwrap(), UseOutcome::Accepted);
    store.review_passkeys(&[&person], true).await.unwrap();
}
