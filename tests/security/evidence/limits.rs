//! Events whose data is gone: erased, deleted by retention, or written without proofs. The rest
//! still verifies.

use approval_evidence::VerifyError;
use test_support::{
    evidence::CONFIG,
    server::{ServerBuilder, program, write_deployment},
};

use super::{SigningDeployment, one_operation};

/// Runs `erase` as the owner. Returns the exit code and the errors.
pub(super) async fn erase(site: &SigningDeployment, approval: &str) -> (Option<i32>, String) {
    let dir = tempfile::tempdir().unwrap();
    let config = write_deployment(dir.path(), &site.database.owner_url, CONFIG);
    let mut erase = program();
    erase.args(["erase", approval, "--config"]).arg(config);
    let done = erase.output().await.unwrap();
    (done.status.code(), String::from_utf8(done.stderr).unwrap())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_erased_approval_names_nobody_and_its_proofs_stay_valid() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let approval = one_operation(&server, "w1").await;
    let open = server.caller("backend").await.require_pending_id("w2", "delete_workspace").await;
    let tree = site.until_signed().await;
    let write = ["receipt", &approval, "--output"];
    assert!(site.run(&[&write[..], &["before.json"]].concat()).await.status.success());

    let (code, why) = erase(&site, &open).await;
    assert!(code == Some(1) && why.contains("is open"), "{why}");
    let as_service = site.run(&["erase", &approval]).await;
    let why = String::from_utf8(as_service.stderr).unwrap();
    assert!(why.contains("needs the schema owner's login"), "{why}");
    assert_eq!(erase(&site, &approval).await, (Some(0), String::new()));
    let (code, why) = erase(&site, &approval).await;
    assert!(code == Some(1) && why.contains("already erased"), "{why}");

    let names = ["tokens:alice", "sam@example.com", "because", "as discussed", "attempt-1"];
    let shown = server.caller("viewer").await.get(&approval).await.unwrap();
    assert!(names.iter().all(|name| !format!("{shown:?}").contains(name)), "{shown:?}");
    let left = "SELECT count(*) FROM (SELECT e::text AS row FROM approval_authority.events AS e WHERE e.approval_id::text = $1
        UNION ALL SELECT a::text FROM approval_authority.approvals AS a WHERE a.id::text = $1) AS r WHERE r.row ~ $2";
    let owner = site.database.connect().await;
    let left = owner.query_one(left, &[&approval, &names.join("|")]).await.unwrap();
    assert_eq!(left.get::<_, i64>(0), 0);

    assert!(site.run(&[&write[..], &["after.json"]].concat()).await.status.success());
    for file in ["before.json", "after.json"] {
        let check = site.verify(&[file, "--key", &site.key]).await;
        let text = String::from_utf8(check.stdout).unwrap();
        assert_eq!(check.status.code(), Some(0), "{file}: {text}");
        assert_eq!(text.contains("tokens:alice"), file == "before.json", "{text}");
        assert_eq!(text.contains("the name is not in this file"), file == "after.json", "{text}");
        assert!(text.contains("requested delete_workspace in w1"), "{text}");
    }
    let store = site.database.store();
    let counts = site.audit(&store, &tree).await.unwrap();
    assert_eq!(counts.verified, 5);
    assert_eq!(counts.erased, 4);
    assert!(!counts.is_complete());
    assert_eq!(site.run(&["audit"]).await.status.code(), Some(3));

    let forge = "SET session_replication_role = replica;
        UPDATE approval_authority.events SET actor = 'tokens:carol' WHERE revision = 2";
    owner.batch_execute(forge).await.unwrap();
    let forged = site.audit(&store, &tree).await;
    assert!(matches!(forged, Err(VerifyError::Altered(_))), "{forged:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_log_verifies_after_retention_has_deleted_its_beginning() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let old = one_operation(&server, "w1").await;
    site.until_signed().await;
    // The retention job deletes what is older than 120 days.
    site.database.set_clock_offset("121 days").await;
    let new = one_operation(&server, "w2").await;
    // A new server runs retention at once, instead of within a minute.
    server.stop().await;
    let server = site.server().await;
    let events = "SELECT count(*) FROM approval_authority.events";
    site.database.until_count(events, 4..=4).await;
    let tree = site.until_signed().await;
    let counts = site.audit(&site.database.store(), &tree).await.unwrap();
    assert_eq!(counts.verified, 4);
    assert_eq!(counts.deleted, 4);
    assert_eq!(site.run(&["audit"]).await.status.code(), Some(3));
    assert_eq!(site.run(&["receipt", &new, "--output", "r.json"]).await.status.code(), Some(0));
    let check = site.verify(&["r.json", "--key", &site.key]).await;
    assert_eq!(check.status.code(), Some(0), "{check:?}");
    assert_eq!(site.run(&["receipt", &old]).await.status.code(), Some(1));
    drop(server);

    // Retention explains no approval without events, however old it is.
    for change in [
        "'state', 'APPROVED', 'consume_time', NULL, 'consumed_by', NULL, 'consumed_key', NULL, 'result', NULL",
        "'consumed_key', 'another', 'create_time', approval_authority.clock() + interval '2 minutes'",
    ] {
        let forge = format!(
            "INSERT INTO approval_authority.approvals
            SELECT (jsonb_populate_record(a, jsonb_build_object('id', gen_random_uuid(), {change}))).*
            FROM approval_authority.approvals AS a ORDER BY a.id LIMIT 1"
        );
        let forged = site.audit_altered(&tree, &forge).await.unwrap_err();
        assert!(forged.to_string().contains("it has no events"), "{forged}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn events_left_unsigned_too_long_make_the_audit_incomplete() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    one_operation(&server, "w1").await;
    let tree = site.until_signed().await;
    drop(server);
    one_operation(&ServerBuilder::new(&site.database.url).spawn().await, "w2").await;
    for (clock, unsigned, late) in [("0 seconds", 4, 0), ("2 minutes", 0, 4)] {
        site.database.set_clock_offset(clock).await;
        let counts = site.audit(&site.database.store(), &tree).await.unwrap();
        assert_eq!(counts.unsigned, unsigned);
        assert_eq!(counts.late, late);
        assert_eq!(counts.is_complete(), late == 0);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn events_from_before_the_proofs_are_counted_and_not_verified() {
    let site = SigningDeployment::new().await;
    assert_eq!(site.run(&["audit"]).await.status.code(), Some(2), "there is nothing to verify");

    let without = ServerBuilder::new(&site.database.url).spawn().await;
    let old = one_operation(&without, "w1").await;
    assert_eq!(site.run(&["audit"]).await.status.code(), Some(2), "nothing is signed");

    let server = site.server().await;
    one_operation(&server, "w2").await;
    // During a rollout, servers with and without proofs write one log.
    one_operation(&without, "w3").await;

    let tree = site.until_signed().await;
    let counts = site.audit(&site.database.store(), &tree).await.unwrap();
    assert_eq!(counts.verified, 4);
    assert_eq!(counts.without_leaf, 8);

    let none = site.run(&["receipt", &old]).await;
    let why = String::from_utf8(none.stderr).unwrap();
    assert!(none.status.code() == Some(1) && why.contains("without `[evidence]`"), "{why}");
}
