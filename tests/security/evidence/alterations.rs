//! Somebody who owns the database alters it. The audit reports every alteration.

use approval_evidence::VerifyError;
use approval_store::evidence::trees::Tree;
use test_support::{
    documents::recipe,
    program::refuses,
    samples::{
        budgets::{refund, use_190},
        series::{HEADING, deploy, execute},
    },
    server::{Process, policy_text},
};
use tokio_postgres::Client;

use super::{SigningDeployment, one_operation, until_checkpoint};

/// The owner of a database can switch off all that keeps it consistent.
pub(super) const DISABLE_PROTECTIONS: &str = "
    SET session_replication_role = replica;
    DO $$
    DECLARE c record;
    BEGIN
        FOR c IN SELECT conrelid::regclass AS t, conname FROM pg_constraint
            WHERE contype = 'c' AND connamespace = 'approval_authority'::regnamespace
        LOOP EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', c.t, c.conname); END LOOP;
        FOR c IN SELECT attrelid::regclass AS t, attname FROM pg_attribute
            WHERE attrelid IN ('approval_authority.events'::regclass, 'approval_authority.approvals'::regclass)
                AND attnum > 0 AND attnotnull AND attname NOT IN ('namespace', 'id', 'revision', 'approval_id')
        LOOP EXECUTE format('ALTER TABLE %s ALTER COLUMN %I DROP NOT NULL', c.t, c.attname); END LOOP;
    END $$";

/// The columns of `approvals` that are not part of the recorded history.
const UNRECORDED_COLUMNS: [&str; 4] =
    ["erase_time", "requester_names", "approver_names", "needs_confirmation"];

/// Another value for a column of each type.
pub(super) fn another(column: &str, kind: &str) -> String {
    match kind {
        "boolean" => format!("NOT {column}"),
        "ARRAY" => format!("{column} || '{{x}}'"),
        "integer" | "bigint" | "numeric" => format!("{column} + 1000"),
        "timestamp with time zone" => {
            format!("coalesce({column} + interval '1 microsecond', '2026-01-01')")
        }
        "text" => format!("coalesce({column}, '') || 'x'"),
        "uuid" => "gen_random_uuid()".to_owned(),
        "bytea" => format!("sha256(coalesce({column}, ''))"),
        "jsonb" => format!("coalesce({column}, '[]') || '[1]'"),
        other => panic!("a column of type {other}"),
    }
}

/// The columns of a table, with their types.
pub(super) async fn columns(client: &Client, table: &str) -> Vec<(String, String)> {
    let columns = "SELECT column_name::text, data_type::text FROM information_schema.columns
        WHERE table_schema = 'approval_authority' AND table_name = $1 ORDER BY ordinal_position";
    let rows = client.query(columns, &[&table]).await.unwrap();
    rows.iter().map(|row| (row.get(0), row.get(1))).collect()
}

#[tokio::test]
#[ignore = "slow"]
async fn an_audit_reports_every_column_of_every_row_that_was_altered() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    one_operation(&server, "w1").await;
    let tree = site.until_signed().await;
    drop(server);
    let store = site.database.store();
    let owner = site.database.connect().await;
    owner.batch_execute(DISABLE_PROTECTIONS).await.unwrap();
    let unchanged = site.audit(&store, &tree).await.expect("nothing is altered yet");
    assert_eq!(unchanged.verified, 4);
    assert!(unchanged.is_complete());

    let mut altered = 0;
    for (table, rows) in [("events", 4), ("approvals", 1)] {
        let copy =
            format!("CREATE TABLE {table}_before AS SELECT * FROM approval_authority.{table}");
        owner.batch_execute(&copy).await.unwrap();
        for (column, kind) in columns(&owner, table).await {
            if UNRECORDED_COLUMNS.contains(&column.as_str()) {
                continue;
            }
            for row in 0..rows {
                let value = another(&column, &kind);
                let alter = format!(
                    "UPDATE approval_authority.{table} SET {column} = {value} WHERE ctid =
                        (SELECT ctid FROM approval_authority.{table} ORDER BY {} OFFSET {row} LIMIT 1)",
                    if table == "events" { "revision" } else { "namespace" }
                );
                assert_eq!(owner.execute(&alter, &[]).await.expect(&alter), 1, "{alter}");
                let found = site.audit(&store, &tree).await;
                assert!(
                    matches!(found, Err(VerifyError::Altered(_))),
                    "{table}.{column}, row {row}: {found:?}"
                );
                let restore = format!(
                    "TRUNCATE approval_authority.{table} CASCADE; INSERT INTO approval_authority.{table} SELECT * FROM {table}_before"
                );
                let restore = match table {
                    "events" => restore.replace(" CASCADE", ""),
                    // The other tables refer to it.
                    "approvals" => {
                        restore.replace("TRUNCATE", "DELETE FROM").replace(" CASCADE", "")
                    }
                    _ => restore,
                };
                owner.batch_execute(&restore).await.unwrap();
                altered += 1;
            }
        }
    }
    assert!(altered > 100, "{altered}");
    assert_eq!(site.audit(&store, &tree).await, Ok(unchanged), "all is as it was");
}

/// Rows that are removed, added and swapped, and the events and the tree altered together.
const ROW_ALTERATIONS: &[(&str, &str)] = &[
    ("revision 2 is missing", "DELETE FROM approval_authority.events WHERE revision = 2"),
    ("revision 8 is missing", "DELETE FROM approval_authority.events WHERE revision = 8"),
    ("revision 1 is missing", "DELETE FROM approval_authority.events"),
    ("revision 0, REQUESTED", "UPDATE approval_authority.events SET revision = 0 WHERE revision = 1"),
    ("approval", "DELETE FROM approval_authority.approvals"),
    ("verdicts", "UPDATE approval_authority.approvals SET verdicts = '[]'"),
    ("revision 1, REQUESTED", "UPDATE approval_authority.events SET revision = 6 - revision + 100 WHERE revision IN (1, 5);
        UPDATE approval_authority.events SET revision = revision - 100 WHERE revision > 100"),
    ("it has no events", "INSERT INTO approval_authority.approvals SELECT (jsonb_populate_record(a,
        jsonb_build_object('id', gen_random_uuid(), 'consumed_key', 'another'))).* FROM approval_authority.approvals AS a LIMIT 1"),
    ("revision 4, RESULT_REPORTED", "UPDATE approval_authority.logs SET floor_revision = 4;
        DELETE FROM approval_authority.events WHERE revision < 4"),
    ("from revision 1 to 8 was altered together", "UPDATE approval_authority.tree_tiles SET hashes = sha256('\\x00') || substr(hashes, 33);
        UPDATE approval_authority.events SET leaf_hash = NULL WHERE revision = 1"),
];

#[tokio::test]
#[ignore = "slow"]
async fn an_audit_names_the_first_row_that_is_missing_added_or_moved() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    one_operation(&server, "w1").await;
    one_operation(&server, "w2").await;
    let tree = site.until_signed().await;
    drop(server);
    site.database.execute(DISABLE_PROTECTIONS).await;
    for (expected, alter) in ROW_ALTERATIONS {
        match site.audit_altered(&tree, alter).await {
            Err(VerifyError::Altered(why)) => assert!(why.contains(expected), "{alter}: {why}"),
            other => panic!("{alter}: {other:?}"),
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn an_audit_names_a_column_that_does_not_belong_in_its_event() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let admin = server.caller("admin").await;
    // A new root has no event, so the first event is about "w1".
    for (workspace, parent) in [("team", ""), ("w1", "team")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
    one_operation(&server, "w1").await;
    let tree = site.until_signed().await;
    drop(server);

    site.database.execute(DISABLE_PROTECTIONS).await;

    for (revision, column, value) in
        [(1, "consumed_by", "'x'"), (2, "requester", "'x'"), (2, "is_merged_stop", "true")]
    {
        let alter = format!(
            "UPDATE approval_authority.events SET {column} = {value} WHERE revision = {revision}"
        );
        match site.audit_altered(&tree, &alter).await {
            Err(VerifyError::Altered(why)) => assert!(why.contains(column), "{alter}: {why}"),
            other => panic!("{alter}: {other:?}"),
        }
    }
}

/// Makes each change to the only event. The audit reports it.
async fn reports_each(site: &SigningDeployment, server: Process, changes: &[&str]) {
    let tree = site.until_signed().await;
    drop(server);
    site.database.execute(DISABLE_PROTECTIONS).await;
    for change in changes {
        let alter = format!("UPDATE approval_authority.events SET {change}");
        match site.audit_altered(&tree, &alter).await {
            Err(VerifyError::Altered(why)) => {
                assert!(why.starts_with("revision 1"), "{change}: {why}")
            }
            other => panic!("{change}: {other:?}"),
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn an_audit_checks_who_moved_a_workspace() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let admin = server.caller("admin").await;
    for (workspace, parent) in [("team", ""), ("w1", "team")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }

    reports_each(
        &site,
        server,
        &[
            "actor = 'tokens:bob'",
            "workspace_id = 'w2'",
            "parent_id = 'w2'",
            "type = 'WORKSPACE_DELETED'",
            "tags = '[\"sandbox\"]'",
            "event_time = event_time - interval '1 hour'",
            "note = 'x'",
        ],
    )
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn an_audit_checks_who_stopped_what() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    server.caller("alice").await.stop("", "sam").await.unwrap();

    reports_each(
        &site,
        server,
        &[
            "actor = 'tokens:bob'",
            "workspace_id = 'w2'",
            "requester = 'kim'",
            "note = 'x'",
            "stop_id = gen_random_uuid()",
            "type = 'RESUMED'",
        ],
    )
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_log_that_was_emptied_is_noticed() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    one_operation(&server, "w1").await;
    site.until_signed().await;
    until_checkpoint(&server, " 4 ").await;
    std::fs::copy(server.file("evidence.checkpoints"), site.file("evidence.checkpoints")).unwrap();
    drop(server);
    assert_eq!(site.run(&["audit"]).await.status.code(), Some(0));
    let empty = "TRUNCATE approval_authority.events, approval_authority.approvals CASCADE";
    site.database.execute(empty).await;
    assert_eq!(site.run(&["audit"]).await.status.code(), Some(1));
    let why = refuses(site.dir.path()).await;
    assert!(why.contains("the database was restored"), "{why}");
}

/// A thief of the database writes events before their checkpoint is signed. The tree and the tables
/// agree with them.
#[tokio::test]
async fn an_audit_finds_an_approval_that_was_consumed_and_that_nobody_approved() {
    for (kinds, expected) in [
        ("'CONSUMED'", "CONSUMED, cannot follow"),
        ("'APPROVED', 'CONSUMED'", "with too few verdicts"),
    ] {
        let site = SigningDeployment::new().await;
        let server = site.server().await;
        server.caller("backend").await.require("w1", "delete_workspace").await;
        server.stop().await;

        let consume = format!(
            "SET session_replication_role = replica;
            INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state, verdicts,
                expire_time, decide_time, consume_time, consumed_by, actor, event_time, batch_id)
            SELECT a.namespace, a.version + n, type, a.workspace_id, a.id, a.version + n, type, '[]',
                a.create_time + interval '1 minute', a.create_time,
                CASE type WHEN 'CONSUMED' THEN a.create_time END, CASE type WHEN 'CONSUMED' THEN a.requested_by END,
                a.requested_by, a.create_time, gen_random_uuid()
            FROM approval_authority.approvals AS a CROSS JOIN unnest(ARRAY[{kinds}]) WITH ORDINALITY AS u (type, n);
            UPDATE approval_authority.approvals SET state = 'CONSUMED', version = version + cardinality(ARRAY[{kinds}]),
                escalate_time = NULL, decide_time = create_time, consume_time = create_time, consumed_by = requested_by,
                expire_time = create_time + interval '1 minute'"
        );
        site.database.execute(&consume).await;

        let _server = site.server().await;
        let tree = site.until_signed().await;
        let found = site.audit(&site.database.store(), &tree).await.unwrap_err();
        assert!(found.to_string().contains(expected), "{found}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_pending_approval_escalates_next_at_one_of_its_steps() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    server.caller("backend").await.require("w1", "delete_workspace").await;
    let store = site.database.store();
    let owner = site.database.connect().await;
    let next = "SELECT coalesce(extract(hour FROM a.escalate_time - a.create_time), 0)::bigint FROM approval_authority.approvals AS a";

    for (clock, step) in [("0 hours", 1), ("2 hours", 4), ("5 hours", 0)] {
        site.database.set_clock_offset(clock).await;
        site.database.until_count(next, step..=step).await;
        let tree = site.until_signed().await;
        assert!(site.audit(&store, &tree).await.is_ok(), "after {clock}");
    }

    drop(server);
    let tree = site.until_signed().await;

    for (time, is_right) in [
        ("a.create_time + interval '4 hours'", false),
        ("a.create_time + interval '3 hours'", false),
        ("NULL", true),
    ] {
        let alter = format!("UPDATE approval_authority.approvals AS a SET escalate_time = {time}");
        owner.batch_execute(&alter).await.unwrap();
        assert_eq!(site.audit(&store, &tree).await.is_ok(), is_right, "{time}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn flipping_any_bit_of_a_checkpoint_is_detected() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    one_operation(&server, "w1").await;
    let tree = site.until_signed().await;
    let store = site.database.store();
    let (size, head) = tree.signed.clone().unwrap();
    for at in 0..head.len() {
        let mut bytes = head.clone().into_bytes();
        bytes[at] ^= 1 << (at % 8);
        let Ok(flipped) = String::from_utf8(bytes) else { continue };
        let flipped = Tree { signed: Some((size, flipped)), ..tree.clone() };
        assert!(site.audit(&store, &flipped).await.is_err(), "byte {at}");
    }
    assert!(site.audit(&store, &tree).await.is_ok());
}

#[tokio::test]
#[ignore = "slow"]
async fn audit_covers_budgets_and_stale_requests() {
    let site = SigningDeployment::new().await;
    let server = site.server_with(&(policy_text() + &recipe("Budgets") + &recipe(HEADING))).await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;

    use_190(&backend).await;
    for asked in [refund("w1", 15.0), deploy("api", 41)] {
        backend.require_pending(asked).await;
    }
    execute(&backend, &alice, deploy("api", 42)).await;

    let tree = site.until_signed().await;
    drop(server);

    for alter in [
        r#"events SET budget_use = budget_use || '{"amount": "1"}'"#,
        "approvals SET budget_excess = NULL",
        "approvals SET series_hash = NULL",
        "approvals SET stale_time = NULL",
        "approvals SET denial_hash = request_hash",
    ] {
        let found = site.audit_altered(&tree, &format!("UPDATE approval_authority.{alter}")).await;
        assert!(matches!(found, Err(VerifyError::Altered(_))), "{alter}: {found:?}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn an_audit_compares_the_tags_of_workspaces_with_their_events() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let admin = server.caller("admin").await;

    for (workspace, tags) in [("plain", &[][..]), ("w1", &["a"]), ("w1", &["b"]), ("gone", &["a"])]
    {
        admin.put_tagged(workspace, "", tags).await.unwrap();
    }
    admin.delete_workspace("gone", false).await.unwrap();

    let tree = site.until_signed().await;
    drop(server);
    site.audit(&site.database.store(), &tree).await.expect("nothing is altered yet");

    for alter in [
        r#"UPDATE approval_authority.workspaces SET tags = '["a"]' WHERE id = 'plain'"#,
        r#"UPDATE approval_authority.workspaces SET tags = '["a"]', revision = 1 WHERE id = 'w1'"#,
        "UPDATE approval_authority.workspaces SET tags = '[]' WHERE id = 'w1'",
        "DELETE FROM approval_authority.workspaces WHERE id = 'w1'",
    ] {
        match site.audit_altered(&tree, alter).await {
            Err(VerifyError::Altered(why)) => assert!(why.contains("workspace"), "{alter}: {why}"),
            other => panic!("{alter}: {other:?}"),
        }
    }
}
