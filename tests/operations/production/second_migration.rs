//! A rehearsal of the first upgrade, with a migration that exists only here.

use std::{process::Stdio, time::Duration};

use approval_store::StoreError;
use test_support::{
    database::{Database, connect, installation},
    poll::Wait,
    pooler::{Pooler, TRANSACTION_POOLING},
    server::{ServerBuilder, log_of, program, until, write_deployment},
    tool::tool,
};
use tokio::{process::Command, task::JoinHandle};
use tokio_postgres::Client;

use super::{
    load::Load,
    migrations::shape,
    upgrades::{EXPAND, migrate, upgrade},
};

/// The file of [`EXPAND`] in `migrations/revert`.
const REVERT: &str = "
DROP TABLE approval_authority.tickets;
ALTER TABLE approval_authority.events DROP COLUMN ticket;
ALTER TABLE approval_authority.approvals DROP COLUMN ticket;
DELETE FROM approval_authority.schema_compatibility WHERE migration = 99;
DELETE FROM approval_authority.schema_history WHERE version = 99;
";

/// Runs for as long as the test holds the lock 7. It polls, because a wait would time out.
const SLOW_STATEMENT: &str = "DO $$ BEGIN WHILE NOT pg_try_advisory_xact_lock(7) LOOP PERFORM pg_sleep(0.02); END LOOP; END $$;";

/// An upgrade that stays in its last statement until `brake` is dropped.
struct SlowUpgrade {
    task: JoinHandle<Result<Vec<String>, StoreError>>,
    brake: Client,
}

impl SlowUpgrade {
    async fn start(database: &Database, url: &str) -> Self {
        let brake = database.connect().await;
        brake.batch_execute("SELECT pg_advisory_lock(7)").await.unwrap();
        let url = url.to_owned();
        let sql = format!("{EXPAND}{SLOW_STATEMENT}");
        let task = tokio::spawn(async move { upgrade(&url, &sql).await });
        let sleeping = "SELECT count(*) FROM pg_stat_activity
            WHERE datname = current_database() AND wait_event = 'PgSleep'";
        let wait = Wait::until("the migration sleeps");
        while database.count(sleeping).await == 0 {
            assert!(!task.is_finished(), "{:?}", task.await);
            wait.pause().await;
        }
        Self { task, brake }
    }
}

#[tokio::test]
async fn failed_migration_runs_once_and_has_the_reason() {
    let database = Database::empty().await;
    let conflict = "CREATE SCHEMA approval_authority; CREATE TABLE approval_authority.sessions ()";
    database.execute(conflict).await;
    let failed = migrate(&database.owner_url, &[]).await;
    assert_eq!(failed.code, Some(1), "{failed:?}");
    let expected = "V1__schema/09_logins.sql: relation \"sessions\" already exists";
    assert!(failed.err.contains(expected), "{failed:?}");

    // A rollback does not reset a sequence.
    let database = Database::new().await;
    database.execute("CREATE SEQUENCE attempts").await;
    let before = shape(&database).await;
    let sql = format!("SELECT nextval('attempts'); {EXPAND} SELECT 1 / 0;");
    let why = upgrade(&database.owner_url, &sql).await.unwrap_err().to_string();
    assert!(why.contains("V99__tickets.sql: division by zero"), "{why}");
    assert_eq!(database.count("SELECT last_value FROM attempts").await, 1);
    assert_eq!(shape(&database).await, before);
}

#[tokio::test]
async fn second_migrate_says_that_it_waits_for_the_first() {
    let database = Database::new().await;
    let first = SlowUpgrade::start(&database, &database.owner_url).await;
    let dir = tempfile::tempdir().unwrap();
    // The wait ignores the timeouts of the login.
    let impatient = format!("{} options=-clock_timeout=100", database.owner_url);
    write_deployment(dir.path(), &impatient, "");
    let mut command = program();
    command.arg("migrate").current_dir(dir.path()).env("RUST_LOG", "info");
    let mut second = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until(&mut log_of(&mut second), "waiting for another process").await;
    database.until_a_lock_is_waited_for().await;

    drop(first.brake);
    assert_eq!(first.task.await.unwrap().unwrap(), ["V99__tickets"]);
    let output = second.wait_with_output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8(output.stdout).unwrap().contains("newer    V99__tickets"));
}

#[tokio::test]
async fn killed_migration_changes_nothing_and_can_be_repeated() {
    let database = Database::new().await;
    let killed = SlowUpgrade::start(&database, &database.owner_url).await;
    killed.task.abort();
    killed.task.await.unwrap_err();
    // PostgreSQL notices the lost client only after the statement.
    let release = async {
        database.until_a_lock_is_waited_for().await;
        drop(killed.brake);
    };
    let (repeated, ()) = tokio::join!(upgrade(&database.owner_url, EXPAND), release);
    assert_eq!(repeated.unwrap(), ["V99__tickets"]);
}

#[tokio::test]
#[ignore = "needs PgBouncer"]
async fn migration_through_a_pooler_leaves_no_lock_and_no_setting() {
    let pgbouncer = tool("pgbouncer-new");
    let database = Database::new().await;
    let settings = format!("{TRANSACTION_POOLING}\ndefault_pool_size = 1");
    let pooler = Pooler::new(&pgbouncer, &database, &settings).await;
    let url = pooler.url_of("authority", &database.name);
    assert_eq!(upgrade(&url, EXPAND).await.unwrap(), ["V99__tickets"]);
    let leftovers = "SELECT current_setting('lock_timeout'),
        (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())";
    let row = connect(&url).await.query_one(leftovers, &[]).await.unwrap();
    assert_eq!(row.get::<_, &str>(0), "0");
    assert_eq!(row.get::<_, i64>(1), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn upgrade_outlasts_a_dump_beside_running_servers_and_is_reverted_by_the_runbook() {
    let database = Database::new().await;
    let before = shape(&database).await;
    let servers = vec![ServerBuilder::new(&database.url).spawn().await];
    let load = Load::start(&[servers[0].address], |gate| gate.wait(Duration::from_secs(2))).await;
    load.until_progress().await;

    // It keeps its locks until its output is read.
    let mut dump = Command::new(installation().bin().join("pg_dump"));
    dump.arg(&database.owner_url).stdout(Stdio::piped()).kill_on_drop(true);
    let dump = dump.spawn().unwrap();
    let locks = |condition: &str| {
        format!(
            "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
            WHERE datname = current_database() AND {condition}
                AND relation = 'approval_authority.approvals'::regclass"
        )
    };
    database.until_count(&locks("application_name = 'pg_dump'"), 1..).await;
    let finish_dump = async {
        database.until_count(&locks("mode = 'AccessExclusiveLock'"), 1..).await;
        // The migration has to give way.
        load.until_progress().await;
        assert!(dump.wait_with_output().await.unwrap().status.success());
    };
    let (upgraded, ()) = tokio::join!(upgrade(&database.owner_url, EXPAND), finish_dump);
    assert_eq!(upgraded.unwrap(), ["V99__tickets"]);
    load.until_progress().await;
    load.end(servers, &database.owner_url).await;

    let approvals = "SELECT count(*) FROM approval_authority.approvals";
    let count = database.count(approvals).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, REVERT).unwrap();
    let mut psql = Command::new(installation().bin().join("psql"));
    psql.arg(&database.owner_url).args(["-1", "-v", "ON_ERROR_STOP=1", "-f"]).arg(file.path());
    let reverted = psql.output().await.unwrap();
    assert!(reverted.status.success(), "{reverted:?}");
    let migrated = migrate(&database.owner_url, &[]).await;
    assert!(migrated.code == Some(0) && !migrated.out.contains("newer"), "{migrated:?}");
    assert_eq!(shape(&database).await, before);
    assert_eq!(database.count(approvals).await, count);
    let server = ServerBuilder::new(&database.url).start().await;
    server.caller("backend").await.require("after", "delete_workspace").await;
}
