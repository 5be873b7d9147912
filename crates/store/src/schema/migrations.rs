//! Applies the files in `migrations/`.
//!
//! Each migration has its own transaction, which takes a lock before it reads the schema's
//! version. So any number of processes can migrate at once. The lock ends with the transaction, so
//! it works through a pooler, and outlives a killed process for as long as its statement runs.

use std::{collections::BTreeMap, time::Duration};

use tokio_postgres::{Client, error::SqlState};

use super::{CREATE_SCHEMA, Migration, check_encoding, has_schema, own_migrations, role};
use crate::{Store, StoreError, client::transaction::commit_migration};

/// Key of the advisory lock. Running servers hold another one.
const MIGRATION_LOCK_KEY: i64 = 1_835_624_306;

/// How often a migration is attempted while other sessions lock its tables.
const MAX_ATTEMPTS: usize = 10;

/// The delay between two attempts, in which the servers catch up.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Overrides the defaults of the login, because another migration can take any time. But a
/// migration never pauses between statements, so an idle session is frozen and must lose the lock.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; \
    SET LOCAL statement_timeout = 0; \
    SET LOCAL lock_timeout = 0; \
    SET LOCAL idle_in_transaction_session_timeout = '30s'";

const TRY_LOCK: &str =
    "SELECT /* try_migration_lock() */ pg_try_advisory_xact_lock($1) AS is_locked";

const LOCK: &str = "SELECT /* migration_lock() */ pg_advisory_xact_lock($1)";

/// A migration that waits for a table blocks every query behind it, so it gives up quickly.
const SET_LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '2s'";

const CREATE_HISTORY: &str = "\
CREATE TABLE IF NOT EXISTS approval_authority.schema_history (
    version integer PRIMARY KEY, name varchar(255), applied_on varchar(255), checksum varchar(255)
)";

const RECORD: &str = r#"
INSERT /* record_migration() */ INTO approval_authority.schema_history
    (version, name, applied_on, checksum)
VALUES ($1, $2,
    to_char(approval_authority.clock() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"'), $3)"#;

/// The migrations that the database has, named like their files.
const APPLIED: &str = "\
SELECT /* migrations() */ h.version, format('V%s__%s', h.version, h.name) AS name, h.checksum
FROM approval_authority.schema_history AS h";

/// The problem and the remedy for a V1 that no migration continues.
const TOO_OLD: &str = "is from a development build before 0.1.0, and only the databases of commit \
    8bee3c0d and of 0.1.0 or newer can be upgraded. Nothing was changed, so that build still works \
    with it. Use that build to save your records, with `approvalctl list --output json` and \
    `approval-authority receipt`. Then start this version with an empty database";

#[derive(Clone, Debug)]
pub struct MigrationStatus {
    /// The name of its file or directory: `V1__schema`.
    pub name: String,
    pub state: MigrationState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationState {
    /// The database has it.
    Applied,
    /// The database lacks it.
    Missing,
    /// The database has it, but its file has changed since.
    Changed,
    /// The database has it, and this release does not know it.
    Newer,
}

/// The result of one transaction.
enum Step {
    Applied(String),
    /// The transaction has changed nothing, because another session holds a lock that it needs.
    Blocked(StoreError),
    /// No migration is missing.
    Finished,
}

impl Store {
    /// All known migrations with their states, then unknown ones.
    pub async fn migrations(&self) -> Result<Vec<MigrationStatus>, StoreError> {
        let client = self.unpooled().await?;
        check_encoding(&client).await?;
        statuses(&client, &own_migrations()).await
    }

    /// Applies missing migrations and returns their names. Waits while another process migrates,
    /// and leaves a schema of a newer release as it is.
    ///
    /// # Errors
    ///
    /// The error names the file that failed and has PostgreSQL's reason. Earlier migrations stay
    /// applied. It is [`StoreError::Busy`] if a table has stayed locked for about 40 seconds.
    pub async fn migrate(&self) -> Result<Vec<String>, StoreError> {
        self.migrate_to(&own_migrations()).await
    }

    /// Like [`Self::migrate`], for a release with these migrations, oldest first.
    pub async fn migrate_to(&self, known: &[Migration]) -> Result<Vec<String>, StoreError> {
        let client = self.unpooled().await?;
        check_encoding(&client).await?;
        // Create the role before anything else, so that no schema is left without it.
        role::ensure(&client).await?;
        let mut applied = Vec::new();
        let mut attempts = 0;
        loop {
            match step(&client, known).await? {
                Step::Applied(name) => {
                    applied.push(name);
                    attempts = 0;
                }
                Step::Blocked(failure) => {
                    client.batch_execute("ROLLBACK").await?;
                    attempts += 1;
                    if attempts == MAX_ATTEMPTS {
                        return Err(failure);
                    }
                    tracing::info!(%failure, "retrying the migration");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Step::Finished => return Ok(applied),
            }
        }
    }
}

/// Applies the next migration, or else the grants. Unless it succeeds, its transaction stays open.
async fn step(client: &Client, known: &[Migration]) -> Result<Step, StoreError> {
    client.batch_execute(BEGIN).await?;
    if !client.query_one(TRY_LOCK, &[&MIGRATION_LOCK_KEY]).await?.try_get("is_locked")? {
        tracing::info!("waiting for another process that is migrating this database");
        client.execute(LOCK, &[&MIGRATION_LOCK_KEY]).await?;
    }
    client.batch_execute(SET_LOCK_TIMEOUT).await?;
    let statuses = statuses(client, known).await?;
    let mut step = Step::Finished;
    if let Some(index) = next_missing(&statuses)? {
        if let Err((file, error)) = apply(client, &known[index]).await {
            return failed(&file, error);
        }
        step = Step::Applied(statuses[index].name.clone());
    } else if statuses.iter().all(|it| it.state != MigrationState::Newer) {
        // On a newer schema, this would revoke privileges that its servers need.
        if let Err(error) = role::grant(client).await {
            return failed("grants.sql", error);
        }
    }
    commit_migration(client).await?;
    Ok(step)
}

/// Only a busy lock is worth another attempt.
fn failed(name: &str, error: tokio_postgres::Error) -> Result<Step, StoreError> {
    match error.code() {
        Some(&(SqlState::LOCK_NOT_AVAILABLE | SqlState::T_R_DEADLOCK_DETECTED)) => {
            Ok(Step::Blocked(StoreError::Busy(format!(
                "{name} needs a table that another session has locked, such as that of a pg_dump"
            ))))
        }
        _ => Err(StoreError::from(error).within(name)),
    }
}

/// The index of the migration to apply. Refuses a history that this release cannot continue.
fn next_missing(statuses: &[MigrationStatus]) -> Result<Option<usize>, StoreError> {
    let mut missing = None;
    for (index, MigrationStatus { name, state }) in statuses.iter().enumerate() {
        let problem = match (state, missing) {
            (MigrationState::Applied | MigrationState::Newer, None) => continue,
            (MigrationState::Missing, _) => {
                missing.get_or_insert(index);
                continue;
            }
            (MigrationState::Changed, _) if index == 0 => TOO_OLD,
            (MigrationState::Changed, _) => {
                "differs from the file of this release, so an unreleased build has applied it. Run \
                 that build's file in migrations/revert, and then migrate again"
            }
            (MigrationState::Applied | MigrationState::Newer, Some(_)) => {
                "was applied, but an earlier one is missing"
            }
        };
        return Err(StoreError::Internal(format!("the database's migration {name} {problem}")));
    }
    Ok(missing)
}

/// Runs a migration's parts and records it. An error comes with the name of the file that failed.
async fn apply(
    client: &Client,
    migration: &Migration,
) -> Result<(), (String, tokio_postgres::Error)> {
    for statement in [CREATE_SCHEMA, CREATE_HISTORY] {
        client.batch_execute(statement).await.map_err(|error| (migration.to_string(), error))?;
    }

    for part in &migration.parts {
        client.batch_execute(&part.sql).await.map_err(|error| (part.path.clone(), error))?;
    }

    let recorded = client
        .execute(RECORD, &[&migration.version, &migration.subject, &migration.checksum()])
        .await;
    recorded.map(drop).map_err(|error| (migration.to_string(), error))
}

/// The states of the `known` migrations in their order, then those of the database's others.
async fn statuses(
    client: &Client,
    known: &[Migration],
) -> Result<Vec<MigrationStatus>, StoreError> {
    let rows =
        if has_schema(client).await? { client.query(APPLIED, &[]).await? } else { Vec::new() };
    let mut applied: BTreeMap<i32, (String, String)> = BTreeMap::new();
    for row in rows {
        applied.insert(row.try_get("version")?, (row.try_get("name")?, row.try_get("checksum")?));
    }

    let mut all = Vec::new();
    for known in known {
        let state = match applied.remove(&known.version) {
            Some((_, checksum)) if known.accepts(&checksum) => MigrationState::Applied,
            Some(_) => MigrationState::Changed,
            None => MigrationState::Missing,
        };
        all.push(MigrationStatus { name: known.to_string(), state });
    }
    for (name, _) in applied.into_values() {
        all.push(MigrationStatus { name, state: MigrationState::Newer });
    }
    Ok(all)
}
