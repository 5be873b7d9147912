//! Migrations and their reversals, and the schema's comments and constraints.

use std::{fs, path::Path};

use approval_store::{
    StoreError,
    postgres::{Cluster, Keep},
    schema::{MigrationState, SchemaStatus},
};
use test_support::{
    database::{Database, cluster_dir, connect, deploy, installation, store},
    fixture::Fixture,
    harness::{id, request},
    server::ServerBuilder,
};

/// Everything that makes up the schema, as text that can be compared.
const DESCRIBE_SCHEMA: &str = "
SELECT coalesce(string_agg(line, E'\\n' ORDER BY line), '') FROM (
    SELECT format('column %s.%s %s %s %s', table_name, column_name, data_type, is_nullable, column_default)
    FROM information_schema.columns WHERE table_schema = 'approval_authority'
    UNION ALL SELECT format('constraint %s %s', conname, pg_get_constraintdef(oid))
    FROM pg_constraint WHERE connamespace = to_regnamespace('approval_authority')
    UNION ALL SELECT indexdef FROM pg_indexes WHERE schemaname = 'approval_authority'
    UNION ALL SELECT pg_get_functiondef(oid) FROM pg_proc
    WHERE pronamespace = to_regnamespace('approval_authority')
    UNION ALL SELECT format('options %s %s', relname, reloptions) FROM pg_class
    WHERE relnamespace = to_regnamespace('approval_authority') AND reloptions IS NOT NULL
) AS shape (line)
WHERE line NOT LIKE '%schema_history%'";

pub async fn shape(database: &Database) -> String {
    database.connect().await.query_one(DESCRIBE_SCHEMA, &[]).await.unwrap().get(0)
}

/// The reversals, newest first.
fn reversals() -> Vec<(u32, String)> {
    let dir = Path::new(env!("CARGO_WORKSPACE_DIR")).join("migrations/revert");
    let mut files: Vec<(u32, String)> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| {
            let path = entry.unwrap().path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap();
            let number = name.split("__").next().and_then(|n| n.parse().ok()).unwrap();
            (number, fs::read_to_string(&path).unwrap())
        })
        .collect();
    files.sort();
    files.reverse();
    files
}

#[tokio::test]
async fn migrations_can_be_reverted_and_applied_again() {
    let database = Database::new().await;
    let up = shape(&database).await;
    assert!(up.contains("open_approvals_operation_key"));
    let store = database.owners_store();
    let known = store.migrations().await.unwrap();
    assert_eq!(known.len(), reversals().len(), "each has its reversal");

    let client = database.connect().await;
    for (number, sql) in reversals() {
        client.batch_execute(&sql).await.unwrap();
        let left = store.migrations().await.unwrap();
        let applied: Vec<bool> =
            left.iter().map(|migration| migration.state == MigrationState::Applied).collect();
        let expected: Vec<bool> = (1..=known.len() as u32).map(|n| n < number).collect();
        assert_eq!(applied, expected, "after taking back {number}");
    }
    assert_eq!(shape(&database).await, "", "nothing is left");
    let status = store.schema_status().await.unwrap();
    assert_eq!(status, SchemaStatus::TooOld(known.len() as i32));

    assert_eq!(store.migrate().await.unwrap().len(), known.len());
    assert_eq!(shape(&database).await, up);
    assert_eq!(store.schema_status().await.unwrap(), SchemaStatus::Compatible);
}

#[tokio::test]
async fn two_migrations_at_once_both_succeed() {
    let database = Database::new().await;
    let client = database.connect().await;
    for (_, sql) in reversals() {
        client.batch_execute(&sql).await.unwrap();
    }
    let one = store(&database.owner_url);
    let two = store(&database.owner_url);
    let (first, second) = tokio::join!(one.migrate(), two.migrate());
    first.unwrap();
    second.unwrap();
    assert_eq!(one.schema_status().await.unwrap(), SchemaStatus::Compatible);
}

#[tokio::test]
async fn a_schema_for_a_newer_server_is_refused() {
    let database = Database::new().await;
    let newer = "INSERT INTO approval_authority.schema_compatibility VALUES (99, '99.0.0')";
    let client = database.connect().await;
    client.batch_execute(newer).await.unwrap();
    let status = database.store().schema_status().await.unwrap();
    assert_eq!(status, SchemaStatus::NeedsNewerServer("99.0.0".to_owned()));
    let as_new = "UPDATE approval_authority.schema_compatibility SET oldest_server = '0.1.0'";
    client.batch_execute(as_new).await.unwrap();
    let status = database.store().schema_status().await.unwrap();
    assert_eq!(status, SchemaStatus::Compatible, "an old server goes on with a newer schema");
}

#[tokio::test]
async fn every_check_has_a_name() {
    let database = Database::new().await;
    let misnamed = "SELECT count(*) FROM pg_constraint
        WHERE connamespace = 'approval_authority'::regnamespace AND contype = 'c'
            AND conname !~ ('^' || (SELECT relname FROM pg_class WHERE oid = conrelid) || '_.+_check$')";
    assert_eq!(database.count(misnamed).await, 0);
}

/// With the collation of the operating system, an update of that can break a unique index.
#[tokio::test]
async fn no_index_depends_on_the_operating_system() {
    let database = Database::new().await;
    let others = "SELECT count(*) FROM pg_catalog.pg_index AS i
        JOIN pg_catalog.pg_class AS c ON c.oid = i.indrelid AND c.relnamespace = 'approval_authority'::regnamespace
        CROSS JOIN unnest(i.indcollation) AS used (id) LEFT JOIN pg_catalog.pg_collation AS n ON n.oid = used.id
        WHERE used.id <> 0 AND n.collname <> 'C'";
    assert_eq!(database.count(others).await, 0);
}

#[tokio::test]
async fn the_schema_refuses_impossible_states() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    let held = backend.require("w1", "delete_workspace").await;
    let client = database.connect().await;
    // It would refuse some of these changes first.
    let disable = "ALTER TABLE approval_authority.approvals DISABLE TRIGGER approvals_changes";
    client.batch_execute(disable).await.unwrap();

    for (set, constraint) in [
        ("state = 'CONSUMED'", "approvals_consume_time_check"),
        ("state = 'APPROVED'", "approvals_decide_time_check"),
        ("decide_time = expire_time", "approvals_pending_undecided_check"),
        ("approvals_required = 0", "approvals_quorum_check"),
        ("result = 'SUCCEEDED'", "approvals_result_state_check"),
        ("consumed_key = 'k'", "approvals_consumed_key_check"),
        ("state = 'GRANTED'", "approvals_state_check"),
    ] {
        let update =
            format!("UPDATE approval_authority.approvals SET {set} WHERE id = $1::text::uuid");
        let refused = client.execute(&update, &[&id(&held)]).await.expect_err(set);
        let refused = refused.as_db_error().and_then(|db| db.constraint()).map(str::to_owned);
        // Where several are broken, `check_approvals` names the first.
        assert_eq!(refused.as_deref(), Some(constraint), "{set}");
    }

    // A second open approval for the operation, whoever writes it and however.
    let duplicate = "INSERT INTO approval_authority.approvals
        SELECT (jsonb_populate_record(a, jsonb_build_object('id', gen_random_uuid()))).*
        FROM approval_authority.approvals AS a";
    let refused = client.execute(duplicate, &[]).await.unwrap_err();
    let refused = refused.as_db_error().and_then(|db| db.constraint()).map(str::to_owned);
    assert_eq!(refused.as_deref(), Some("open_approvals_operation_key"));
}

#[tokio::test]
async fn a_database_that_can_lose_commits_is_refused() {
    let database = Database::new().await;
    let name: String =
        database.connect().await.query_one("SELECT current_database()", &[]).await.unwrap().get(0);
    let forget = format!("ALTER DATABASE {name} SET synchronous_commit = off");
    database.execute(&forget).await;
    match database.store().schema_status().await {
        Err(StoreError::Unavailable { message: why, .. }) => {
            assert!(why.contains("synchronous_commit"), "{why}")
        }
        other => panic!("{other:?}"),
    }
}

/// Regression: settings were checked only on new connections, so a running server kept responding.
#[tokio::test]
#[ignore = "slow"]
async fn a_database_that_can_lose_commits_from_now_on_is_noticed() {
    let dir = cluster_dir();
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.unwrap();
    let server = ServerBuilder::new(&deploy(&cluster, "approvals").await).start().await;
    let backend = server.caller("backend").await;
    backend.require("w1", "delete_workspace").await;

    let admin = connect(&cluster.url("postgres")).await;
    admin.batch_execute("ALTER SYSTEM SET synchronous_commit = off").await.unwrap();
    admin.batch_execute("SELECT pg_reload_conf()").await.unwrap();

    // A session takes the new setting up between two statements, so the next answer may still be an
    // old one.
    let mut refused = None;
    for number in 0..100 {
        let ask = request(&format!("x{number}"), "delete_workspace");
        refused = backend.ask(ask).await.err();
        if refused.is_some() {
            break;
        }
    }

    assert_eq!(refused.unwrap().code(), tonic::Code::Unavailable);
    cluster.stop();
}

/// All migrations after V1, reverted and applied again under an approval.
#[tokio::test]
async fn later_migrations_keep_the_approvals() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let held = backend.require("w1", "delete_workspace").await;
    let client = database.connect().await;
    let later: Vec<_> = reversals().into_iter().filter(|(number, _)| *number > 1).collect();
    for (_, reversal) in &later {
        client.batch_execute(reversal).await.unwrap();
    }
    let again = database.owners_store().migrate().await.unwrap();
    assert_eq!(again.len(), later.len());
    alice.approve(&id(&held)).await;
}

#[tokio::test]
async fn a_migration_that_was_edited_later_is_refused() {
    let database = Database::new().await;
    let edit = "UPDATE approval_authority.schema_history SET checksum = '1' WHERE version = 1";
    database.execute(edit).await;
    let store = database.owners_store();
    let migrations = store.migrations().await.unwrap();
    assert_eq!(migrations[0].state, MigrationState::Changed);
    let Err(StoreError::Internal(why)) = store.migrate().await else { panic!("refused") };
    assert!(why.contains("V1__schema"), "{why}");
}
