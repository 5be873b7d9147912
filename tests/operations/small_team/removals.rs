//! Permissions stay removed: despite a quorum, on a lost phone, and after a restore.

use std::fs;

use approval_client::proto::{CancellationCause, NoticeKind};
use test_support::{
    database::FAIL_UPDATES,
    edit::Edit,
    harness::request,
    poll::eventually,
    port::unused_address,
    program::{RESUME_RESTORE, run},
    receiver::Receiver,
    server::start,
};
use tonic::Code;

use super::{
    Installation,
    backups::{ARCHIVE, assert_refused},
    people::{succeeded, topic_of, with_admin},
    private_database::terminate,
};

impl Installation {
    /// Registers a passkey that is named `Phone`. The server must be running.
    async fn add_passkey(&self, person: &str) {
        let invited = self.succeeds(&["passkeys", "invite", person]).await;
        let link = invited.trim().rsplit('/').next().unwrap();
        let (id, secret) = link.split_once('#').unwrap();
        let register = format!(
            "SELECT approval_authority.register_passkey('{id}', '{secret}', '{id}', '{{}}', 'Phone')"
        );
        self.connect_as_owner().await.batch_execute(&register).await.unwrap();
    }

    async fn until_endpoints_have_started(&self, count: i64) {
        let database = self.connect_as_owner().await;
        let cursors = "SELECT count(DISTINCT endpoint) FROM approval_authority.endpoint_cursors
            WHERE endpoint <> '*coverage'";
        eventually("the endpoints have started", async || {
            database.query_one(cursors, &[]).await.unwrap().get::<_, i64>(0) >= count
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn person_whom_a_quorum_needs_loses_all_credentials_and_requests() {
    let site = Installation::new(&["--ntfy", "http://127.0.0.1:1"]).await;
    let rules = r#"
        [actions.drop]
        approvals_required = 2
"#;
    let policy = site.read("policy.toml") + rules;
    fs::write(site.dir.join("policy.toml"), &policy).unwrap();
    let admin = unused_address();
    let person = |change, name| run(with_admin(&site, admin, &["person", change, name]));
    let (_server, address) = start(with_admin(&site, admin, &["serve"])).await;
    site.add_passkey("bob").await;
    let agent = site.caller(address, "bob-agent").await;
    let held = agent.require_pending_id("bob", "deploy").await;
    let others = site.caller(address, "backend").await.require_pending_id("bob", "deploy").await;

    let printed = succeeded(person("remove", "bob").await);
    assert!(printed.contains("drop: approvals_required is 2"), "{printed}");
    assert!(printed.contains("reloaded policy.toml, tokens.toml, ntfy-topics.toml:"), "{printed}");
    assert_eq!(site.read("policy.toml"), policy);
    assert!(!site.read("ntfy-topics.toml").contains("bob"));
    assert!(site.succeeds(&["passkeys", "list"]).await.starts_with("No passkeys"));
    assert_eq!(
        agent.ask(request("bob", "deploy")).await.unwrap_err().code(),
        Code::Unauthenticated
    );
    let viewer = site.caller(address, "viewer").await;
    let cancellation = viewer.get(&held).await.unwrap().cancellation.unwrap();
    assert_eq!(cancellation.cause(), CancellationCause::RequesterRemoved);
    assert_eq!(viewer.get(&others).await.unwrap().cancellation, None);

    succeeded(person("add", "carol").await);
    succeeded(person("remove", "bob").await);
    assert!(!site.read("policy.toml").contains("bob"));

    let with_login = site.read("policy.toml").must_replace("passkeys:carol", "corp:c");
    fs::write(site.dir.join("policy.toml"), with_login).unwrap();
    assert_refused(&person("remove", "carol").await, "corp:c keeps the role approver");
    assert!(!site.read("tokens.toml").contains("carol"));
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_repeats_removals_and_erasures_and_warns_of_unrecorded_runs() {
    let old = Installation::new(&["--ntfy", "http://127.0.0.1:1"]).await;
    let policy =
        old.read("policy.toml").must_replace("\"passkeys:bob\"", "\"passkeys:bob\", \"corp:bob\"");
    fs::write(old.dir.join("policy.toml"), policy).unwrap();
    let admin = unused_address();
    let (server, address) = start(with_admin(&old, admin, &["serve"])).await;
    for person in ["alice", "bob"] {
        old.add_passkey(person).await;
    }
    let backend = old.caller(address, "backend").await;
    let erased = backend.require_pending_id("w1", "deploy").await;
    backend.require("w2", "deploy").await;
    old.succeeds(&["backup", ARCHIVE]).await;
    backend.withdraw(&erased).await.unwrap();
    old.succeeds(&["erase", &erased]).await;
    succeeded(run(with_admin(&old, admin, &["person", "remove", "bob"])).await);
    terminate(server).await;

    let new = Installation::empty();
    fs::write(new.dir.join(ARCHIVE), old.archive()).unwrap();
    let printed = new.succeeds(&["restore", ARCHIVE]).await;
    for line in ["The backup ends at 20", "removals.jsonl is missing", "passkeys:bob: approver"] {
        assert!(printed.contains(line), "{line}: {printed}");
    }

    fs::remove_dir_all(new.dir.join("postgres")).unwrap();
    fs::write(new.dir.join("removals.jsonl"), old.read("removals.jsonl")).unwrap();
    let printed = new.succeeds(&["restore", ARCHIVE]).await;
    let (_, access) = printed.split_once("Applied the removals").expect(&printed);
    assert!(access.contains("passkeys:alice: approver") && !access.contains("bob"), "{printed}");
    assert!(!new.read("ntfy-topics.toml").contains("bob"));
    new.succeeds(RESUME_RESTORE).await;
    let (_server, address) = new.serve().await;
    let keys = new.succeeds(&["passkeys", "list"]).await;
    assert!(keys.contains("alice  passkey Phone") && !keys.contains("bob"), "{keys}");
    let refused = new.caller(address, "bob-agent").await.ask(request("bob", "deploy")).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unauthenticated);
    let viewer = new.caller(address, "viewer").await;
    assert!(viewer.get(&erased).await.unwrap().erase_time.is_some());

    let backend = new.caller(address, "backend").await;
    for (workspace, expected) in [("w2", vec![NoticeKind::Restored]), ("w3", Vec::new())] {
        let held =
            viewer.get(&backend.require_pending_id(workspace, "deploy").await).await.unwrap();
        let notices = held.reader_view.unwrap().notices;
        assert_eq!(notices.iter().map(|notice| notice.kind()).collect::<Vec<_>>(), expected);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_does_not_give_a_name_back_to_its_former_holder() {
    let old = Installation::new(&[]).await;
    let (server, _) = old.serve().await;
    for person in ["alice", "bob"] {
        old.add_passkey(person).await;
    }
    old.succeeds(&["backup", ARCHIVE]).await;

    // A server does this after a day without a role. Then another Bob joins.
    let remove = "UPDATE approval_authority.passkeys SET remove_time = approval_authority.clock()
        WHERE principal = 'passkeys:bob'";
    old.connect_as_owner().await.batch_execute(remove).await.unwrap();
    old.add_passkey("bob").await;
    terminate(server).await;

    let new = Installation::empty();
    fs::write(new.dir.join(ARCHIVE), old.archive()).unwrap();
    fs::write(new.dir.join("removals.jsonl"), old.read("removals.jsonl")).unwrap();
    new.succeeds(&["restore", ARCHIVE]).await;

    let _server = new.serve().await;
    let keys = new.succeeds(&["passkeys", "list"]).await;
    assert!(keys.contains("alice  passkey Phone") && !keys.contains("bob"), "{keys}");
}

#[tokio::test]
#[ignore = "slow"]
async fn lost_phone_loses_its_topic_and_other_topics_are_not_disturbed() {
    let mut ntfy = Receiver::new().await;
    ntfy.accepts_clearing();
    let site = Installation::new(&["--ntfy", &format!("http://{}", ntfy.address)]).await;
    let admin = unused_address();
    let (server, address) = start(with_admin(&site, admin, &["serve"])).await;
    site.succeeds(&["backup", ARCHIVE]).await;
    let [alice, lost] = ["alice", "bob"].map(|name| topic_of(&site, name));
    site.until_endpoints_have_started(2).await;
    site.add_passkey("bob").await;
    let backend = site.caller(address, "backend").await;
    let held = backend.require_pending_id("w1", "deploy").await;
    // Both topics get the passkey and the request.
    for _ in 0..4 {
        ntfy.next().await;
    }

    let printed = succeeded(run(with_admin(&site, admin, &["passkeys", "remove", "bob"])).await);
    let new = topic_of(&site, "bob");
    assert!(new != lost && printed.contains(&new) && printed.contains('█'), "{printed}");
    site.until_endpoints_have_started(3).await;
    backend.withdraw(&held).await.unwrap();
    let cleared = ntfy.next().await.path;
    assert!(cleared.contains(&alice) && cleared.ends_with("/clear"), "{cleared}");

    site.add_passkey("alice").await;
    for _ in 0..2 {
        let message = ntfy.next().await.json();
        assert!(message["topic"] != lost && message.to_string().contains("alice"), "{message}");
    }

    terminate(server).await;
    fs::remove_dir_all(site.dir.join("postgres")).unwrap();
    fs::remove_file(site.dir.join("ntfy-topics.toml")).unwrap();
    assert!(site.succeeds(&["restore", ARCHIVE]).await.contains("Send bob their new topic"));
    assert!(topic_of(&site, "bob") != lost && topic_of(&site, "alice") == alice);
}

#[tokio::test]
async fn token_and_roles_are_removed_without_the_database() {
    let site = Installation::new(&[]).await;
    // The database is missing, as if its volume were not mounted.
    fs::write(site.dir.join("postgres.used"), "").unwrap();
    let removed = run(with_admin(&site, unused_address(), &["person", "remove", "bob"])).await;
    assert_refused(&removed, "cannot remove the passkeys");
    assert!(!site.read("tokens.toml").contains("bob"));
    let policy = approval_policy::file::parse(&site.read("policy.toml")).unwrap();
    assert!(policy.named_roles().keys().all(|one| !one.as_str().contains("bob")));
    assert_eq!(policy.people().listed.len(), 2, "a repeated command needs his entry");
}

#[tokio::test]
async fn failed_removal_says_what_was_done_and_can_be_repeated() {
    let site = Installation::new(&[]).await;
    let admin = unused_address();
    let (_server, address) = start(with_admin(&site, admin, &["serve"])).await;
    site.caller(address, "bob-agent").await.require("bob", "deploy").await;
    let owner = site.connect_as_owner().await;
    owner.batch_execute(FAIL_UPDATES).await.unwrap();
    let remove = || run(with_admin(&site, admin, &["person", "remove", "bob"]));
    let failed = remove().await;
    assert_refused(&failed, "out of disk space. This run removed: the tokens");

    owner.batch_execute("DROP FUNCTION approval_authority.fail CASCADE").await.unwrap();
    let repeated = succeeded(remove().await);
    assert!(repeated.contains("cancelled: 1") && repeated.contains("Removed bob."), "{repeated}");
    let policy = approval_policy::file::parse(&site.read("policy.toml")).unwrap();
    assert_eq!(policy.people().listed.len(), 1);
}
