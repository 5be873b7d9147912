//! The schema's owner alters `stops`, `denials` or `budget_uses`, and the audit reports it.

use approval_api::names::Namespace;
use approval_client::proto::RequireApprovalRequest;
use approval_evidence::VerifyError;
use approval_store::evidence::trees::Tree;
use jiff::SignedDuration;
use test_support::{
    documents::recipe,
    edit::Edit,
    evidence::CONFIG,
    samples::budgets::refund,
    server::{Process, policy_text, program, write_deployment},
};

use super::{
    SigningDeployment,
    alterations::{DISABLE_PROTECTIONS, another, columns},
};

async fn server(site: &SigningDeployment) -> Process {
    // Uses outlive the events that retention deletes after a day.
    site.server_with(
        &(policy_text() + &recipe("Budgets").set("actions.refund.cases.0.budget.window", "30d")),
    )
    .await
}

/// Writes two rows to each table. One stop and one denial are lifted. Returns the other denial.
async fn fill(site: &SigningDeployment, server: &Process, name: &str) -> String {
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    for (key, amount) in [(format!("key-{name}"), 0.1), (String::new(), 19.9)] {
        let on_behalf_of = key.clone();
        let asked =
            RequireApprovalRequest { idempotency_key: key, on_behalf_of, ..refund(name, amount) };
        backend.require_not_gated(asked).await;
    }
    let [denied, lifted] = [
        alice.deny(&backend.require_pending_id(name, "delete_workspace").await).await.id,
        alice.deny(&backend.require_pending_id(name, "secret_write").await).await.id,
    ];
    alice.lift(&lifted).await.unwrap();
    alice.stop("", &format!("{name}@example.com")).await.unwrap();
    alice.resume(&alice.stop("elsewhere", "").await.unwrap()).await.unwrap();
    site.database.until_swept().await;
    denied
}

/// Runs a statement on `TABLE` as the owner, audits, and restores the table. Returns the error.
async fn reported(
    site: &SigningDeployment,
    tree: &Tree,
    table: &str,
    alter: &str,
) -> Option<String> {
    let owner = site.database.connect().await;
    let name = format!("approval_authority.{table}");
    let alter = alter.replace("TABLE", &name);
    let save = format!(
        "SET session_replication_role = replica; CREATE TEMPORARY TABLE saved AS TABLE {name}"
    );
    owner.batch_execute(&save).await.unwrap();
    assert!(owner.execute(&alter, &[]).await.expect(&alter) > 0, "{alter}");
    let found = site.audit(&site.database.store(), tree).await;
    let restore = format!("DELETE FROM {name}; INSERT INTO {name} TABLE saved");
    owner.batch_execute(&restore).await.unwrap();
    match found {
        Ok(_) => None,
        Err(VerifyError::Altered(why)) => Some(why),
        Err(other) => panic!("{alter}: {other}"),
    }
}

async fn disable_protections(site: &SigningDeployment) {
    let owner = site.database.connect().await;
    owner.batch_execute(DISABLE_PROTECTIONS).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn audit_reports_each_altered_column_and_each_added_or_deleted_row() {
    let site = SigningDeployment::new().await;
    let server = server(&site).await;
    fill(&site, &server, "w1").await;
    let tree = site.until_signed().await;
    drop(server);
    disable_protections(&site).await;
    let store = site.database.store();
    let owner = site.database.connect().await;
    let unchanged = site.audit(&store, &tree).await.expect("nothing is altered yet");
    assert!(unchanged.is_complete());

    for (table, order, subject, new_key) in [
        ("stops", "stop_time", "stop ", "'id', gen_random_uuid()"),
        ("denials", "deny_time", "the denial ", "'approval_id', gen_random_uuid()"),
        (
            "budget_uses",
            "revision",
            "budget use ",
            "'id', gen_random_uuid(), 'revision', 99, 'key', NULL",
        ),
    ] {
        for row in 0..2 {
            let one = format!(
                "ctid = (SELECT ctid FROM TABLE WHERE namespace = 'default' ORDER BY {order} OFFSET {row} LIMIT 1)"
            );
            let copy = format!("(jsonb_populate_record(t, jsonb_build_object({new_key}))).*");
            let mut alterations = vec![
                (format!("DELETE FROM TABLE WHERE {one}"), "is missing".to_owned()),
                (
                    format!("INSERT INTO TABLE SELECT {copy} FROM TABLE AS t WHERE {one}"),
                    "was added".to_owned(),
                ),
            ];
            for (column, kind) in columns(&owner, table).await {
                let expected = match (table, &*column) {
                    (_, "namespace") => "is missing".to_owned(),
                    ("stops", "id") | (_, "approval_id" | "revision") => "was added".to_owned(),
                    // Repeating a sweep changes nothing. The next test skips one.
                    (_, "is_swept") => continue,
                    // No event has a copy, so that receipts keep their format.
                    ("stops", "people") => continue,
                    _ => format!("its {column} is"),
                };
                let value = another(&column, &kind);
                alterations
                    .push((format!("UPDATE TABLE SET {column} = {value} WHERE {one}"), expected));
            }
            for (alter, expected) in alterations {
                let why = reported(&site, &tree, table, &alter).await.unwrap_or_default();
                assert!(why.starts_with(subject) && why.contains(&expected), "{alter}: {why}");
            }
        }
    }
    for (table, alter, expected) in [
        ("stops", "UPDATE TABLE SET resume_time = NULL", "its resume_time is null"),
        ("stops", "UPDATE TABLE SET aliases = '{}'", "its aliases is []"),
        ("stops", "UPDATE TABLE SET stop_time = 'infinity'", "a row of stops"),
        ("budget_uses", "UPDATE TABLE SET total_amount = 'NaN'", "not a total"),
    ] {
        let why = reported(&site, &tree, table, alter).await.unwrap_or_default();
        assert!(why.contains(expected), "{alter}: {why}");
    }
    let alter = "UPDATE TABLE SET stop_aliases = '[]' WHERE stop_aliases IS NOT NULL";
    let why = reported(&site, &tree, "events", alter).await.unwrap_or_default();
    assert!(why.contains("STOPPED was altered"), "{why}");
    assert_eq!(site.audit(&store, &tree).await, Ok(unchanged), "all is as it was");
}

#[tokio::test]
#[ignore = "slow"]
async fn audit_reports_a_sweep_that_was_skipped() {
    let site = SigningDeployment::new().await;
    let server = server(&site).await;
    let held = server.caller("backend").await.require_pending_id("w1", "delete_workspace").await;

    // The sweep waits for this lock.
    let lock = site.database.connect().await;
    lock.batch_execute("BEGIN; SELECT 1 FROM approval_authority.approvals FOR UPDATE")
        .await
        .unwrap();
    server.caller("alice").await.stop("w1", "tokens:backend").await.unwrap();
    let tree = site.until_signed().await;
    drop(server);

    assert!(site.audit(&site.database.store(), &tree).await.is_ok(), "the sweep is in progress");

    let skip = "UPDATE approval_authority.stops SET is_swept = true";
    site.database.execute(skip).await;
    let why = site.audit(&site.database.store(), &tree).await.unwrap_err().to_string();
    assert!(why.contains(&format!("approval {held} is still open")), "{why}");
}

#[tokio::test]
#[ignore = "slow"]
async fn audit_reports_a_denial_that_was_erased_during_its_cooldown() {
    let site = SigningDeployment::new().await;
    let server = server(&site).await;
    let denied = fill(&site, &server, "w1").await;
    let tree = site.until_signed().await;
    server.stop().await;
    // `erase` refuses an active denial, but the schema's owner controls the clock.
    site.database.set_clock_offset("1 hour").await;
    let owner = site.database.owners_store();
    let namespace = Namespace::default_namespace();
    let erased = owner.erase(&namespace, denied.parse().unwrap()).await;
    assert_eq!(erased.unwrap(), Ok(()));
    site.database.set_clock_offset("0 seconds").await;
    let why = site.audit(&site.database.store(), &tree).await.unwrap_err().to_string();
    assert!(why.contains(&format!("approval {denied} was erased while")), "{why}");
}

#[tokio::test]
#[ignore = "slow"]
async fn erasure_retention_and_a_restore_raise_no_alarm_and_hide_nothing_newer() {
    let site = SigningDeployment::new().await;
    let owner = site.database.owners_store();
    let namespace = Namespace::default_namespace();
    let verified = async |site: &SigningDeployment, after: &str| {
        let tree = site.until_signed().await;
        site.audit(&site.database.store(), &tree)
            .await
            .unwrap_or_else(|why| panic!("after {after}: {why}"))
    };
    let running = server(&site).await;
    let denied = fill(&site, &running, "w1").await;
    let alice = running.caller("alice").await;
    let outliving = alice.stop("old", "").await.unwrap();

    // This use belongs before the others, so their totals change.
    site.database.set_clock_offset("-30 seconds").await;
    running.caller("backend").await.require_not_gated(refund("w1", 7.0)).await;
    verified(&site, "a step of the clock").await;

    site.database.set_clock_offset("1 hour").await;
    let first_use = "SELECT id FROM approval_authority.budget_uses WHERE namespace <> '*' ORDER BY revision LIMIT 1";
    let first_use = site.database.connect().await.query_one(first_use, &[]).await.unwrap().get(0);
    for id in [denied.parse().unwrap(), first_use] {
        assert_eq!(owner.erase(&namespace, id).await.unwrap(), Ok(()));
    }
    assert!(verified(&site, "erasure").await.erased > 0);

    site.database.set_clock_offset("3 days").await;
    alice.resume(&outliving).await.unwrap();
    fill(&site, &running, "w2").await;
    verified(&site, "later denials").await;
    owner.prune_log(&namespace, SignedDuration::from_hours(24)).await.unwrap();
    assert!(verified(&site, "retention").await.deleted > 0);
    let tree = site.until_signed().await;
    running.stop().await;

    let restored = SigningDeployment::on(site.database.restore_dump().await).await;
    let dir = tempfile::tempdir().unwrap();
    let config = write_deployment(dir.path(), &restored.database.owner_url, CONFIG);
    std::fs::copy(restored.file("evidence.key"), dir.path().join("evidence.key")).unwrap();
    let mut migrate = program();
    migrate.args(["migrate", "--new-history", "--config"]).arg(config);
    let migrated = migrate.output().await.unwrap();
    assert!(migrated.status.success(), "{migrated:?}");
    let _server = server(&restored).await;
    verified(&restored, "a restore").await;

    disable_protections(&site).await;
    let recent = "approval_authority.clock() - interval '1 day'";
    for (table, alter) in [
        ("stops", format!("DELETE FROM TABLE WHERE stop_time > {recent}")),
        ("stops", "DELETE FROM TABLE WHERE workspace_id = 'old'".to_owned()),
        ("stops", "UPDATE TABLE SET workspace_id = 'new' WHERE workspace_id = 'old'".to_owned()),
        (
            "stops",
            "UPDATE TABLE SET resume_time = approval_authority.clock() WHERE requester LIKE 'w1@%'"
                .to_owned(),
        ),
        ("denials", "DELETE FROM TABLE WHERE namespace = 'default'".to_owned()),
        ("budget_uses", format!("DELETE FROM TABLE WHERE use_time > {recent}")),
        ("budget_uses", "UPDATE TABLE SET amount = 0 WHERE revision = 2".to_owned()),
    ] {
        assert!(reported(&site, &tree, table, &alter).await.is_some(), "{alter}");
    }
}
