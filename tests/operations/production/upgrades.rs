//! A schema that becomes newer than the servers on it.

use std::time::Duration;

use approval_client::proto::ApprovalState;
use approval_store::{
    StoreError,
    schema::{Migration, own_migrations},
};
use test_support::{
    database::{Database, store},
    program::{CommandOutput, refuses, run},
    server::{ServerBuilder, program, write_deployment},
};

use super::{
    load::Load,
    restarts::{start_again, stop},
};

/// A migration of a future version. It only adds, and allows servers of this version to continue.
pub(super) const EXPAND: &str = "
ALTER TABLE approval_authority.approvals ADD COLUMN ticket text;
ALTER TABLE approval_authority.events ADD COLUMN ticket text;
CREATE TABLE approval_authority.tickets (name text PRIMARY KEY, opened timestamptz NOT NULL DEFAULT now());
CREATE INDEX approvals_by_ticket ON approval_authority.approvals (namespace, ticket);
INSERT INTO approval_authority.schema_compatibility (migration, oldest_server) VALUES (99, '0.1.0');
";

/// `migrate` of a future release, whose last migration has this text.
pub(super) async fn upgrade(owner_url: &str, sql: &str) -> Result<Vec<String>, StoreError> {
    let mut migrations = own_migrations();
    migrations.push(Migration::new(99, "tickets", sql));
    store(owner_url).migrate_to(&migrations).await
}

async fn expand(owner_url: &str) {
    assert_eq!(upgrade(owner_url, EXPAND).await.unwrap(), ["V99__tickets"]);
}

/// `migrate` of this release.
pub(super) async fn migrate(owner_url: &str, flags: &[&str]) -> CommandOutput {
    let dir = tempfile::tempdir().unwrap();
    let config = write_deployment(dir.path(), owner_url, "");
    let mut command = program();
    command.arg("migrate").arg("--config").arg(config).args(flags);
    run(command).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn servers_run_and_start_during_a_migration() {
    let database = Database::new().await;
    let mut servers = vec![ServerBuilder::new(&database.url).spawn().await];
    let load = Load::start(&[servers[0].address], |gate| gate.wait(Duration::from_secs(2))).await;
    load.until_progress().await;
    let migrated = migrate(&database.owner_url, &[]).await;
    assert_eq!(migrated.code, Some(0), "{migrated:?}");
    load.until_progress().await;
    expand(&database.owner_url).await;
    load.until_progress().await;
    stop(&mut servers[0]).await;
    start_again(&mut servers[0], &database.url).await;
    load.until_progress().await;
    assert_eq!(load.faults(), [""; 0]);
    load.end(servers, &database.owner_url).await;

    let contract = "UPDATE approval_authority.schema_compatibility SET oldest_server = '99.0.0' WHERE migration = 99";
    database.execute(contract).await;
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &database.url, "");
    assert!(refuses(dir.path()).await.contains("99.0.0"), "it is too old for the schema now");
}

/// Everything that `migrate` could change.
const SCHEMA: &str = "SELECT string_agg(o.line, E'\\n' ORDER BY o.line) FROM (
    SELECT format('%s %s', c.relname, c.relacl) FROM pg_class AS c
    WHERE c.relnamespace = 'approval_authority'::regnamespace
    UNION ALL SELECT format('migration %s', h.version) FROM approval_authority.schema_history AS h
    UNION ALL SELECT format('epoch %s', l.epoch) FROM approval_authority.logs AS l
) AS o (line)";

/// Rolls back a release, including the steps that its deployment runs before serving.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_release_works_on_a_newer_schema_if_allowed() {
    let database = Database::new().await;
    expand(&database.owner_url).await;
    let owner = database.connect().await;
    let used = "GRANT SELECT, INSERT ON approval_authority.tickets TO approval_authority_service";
    owner.batch_execute(used).await.unwrap();
    let schema = async || -> String { owner.query_one(SCHEMA, &[]).await.unwrap().get(0) };

    let itself = [("DATABASE__MIGRATE_ON_START", "true")];
    let server = ServerBuilder::new(&database.owner_url).settings(&itself).spawn().await;
    let held = server.caller("backend").await.require_pending_id("w1", "delete_workspace").await;
    let before = schema().await;
    for flags in [&[][..], &["--status"]] {
        let ran = migrate(&database.owner_url, flags).await;
        assert_eq!(ran.code, Some(0), "{flags:?}: {ran:?}");
        for line in ["applied  V1__schema\n", "newer    V99__tickets\n"] {
            assert!(ran.out.contains(line), "{flags:?}: {ran:?}");
        }
        assert_eq!(schema().await, before, "{flags:?}");
    }

    let contract = "UPDATE approval_authority.schema_compatibility SET oldest_server = '99.0.0' WHERE migration = 99";
    owner.batch_execute(contract).await.unwrap();
    let why = "the schema needs a server of version 99.0.0 or newer";
    for (flags, code) in [(&[][..], 1), (&["--new-history"], 1), (&["--status"], 1)] {
        let ran = migrate(&database.owner_url, flags).await;
        assert_eq!(ran.code, Some(code), "{flags:?}: {ran:?}");
        assert!(format!("{}{}", ran.out, ran.err).contains(why), "{flags:?}: {ran:?}");
        assert_eq!(schema().await, before, "{flags:?}");
    }
    let alice = server.caller("alice").await;
    assert_eq!(alice.state(&held).await, ApprovalState::Pending);
}
