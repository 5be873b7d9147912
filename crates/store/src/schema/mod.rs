//! The schema: migrations, and the checks before a server uses a database.

use std::collections::BTreeMap;

use futures_util::StreamExt;
use refinery::{Migration, Runner};
use tokio_postgres::Row;

use self::role::LogPrivileges;
use super::{Connection, Store, StoreError};

pub mod forgeries;
pub mod new_history;
pub mod role;

mod embedded {
    //! `migrations/`, compiled in.
    #![allow(missing_docs)]
    refinery::embed_migrations!("../../migrations");
}

/// The table of applied migrations.
const HISTORY_TABLE: &str = "approval_authority.schema_history";

/// Without a suffix such as `-rc1`: a release candidate can use the schema of its release.
const OWN_VERSION: &str = concat!(
    env!("CARGO_PKG_VERSION_MAJOR"),
    ".",
    env!("CARGO_PKG_VERSION_MINOR"),
    ".",
    env!("CARGO_PKG_VERSION_PATCH")
);

/// How many times migrations are retried. If two servers migrate at once, one of them fails on the
/// table's primary key.
const MAX_RETRIES: usize = 5;

/// Whether the server's commits are durable.
const CHECK_SERVER: &str = "\
SELECT /* check_server() */ current_setting('fsync') AS fsync,
    current_setting('synchronous_commit') AS synchronous_commit,
    current_setting('server_version_num')::integer AS version, pg_is_in_recovery() AS is_standby,
    current_setting('transaction_read_only')::boolean AS is_read_only";

/// Works without any privilege on the schema.
const HAS_SCHEMA: &str = "\
SELECT /* has_schema() */ count(*) > 0 AS has_schema FROM pg_catalog.pg_class AS c
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
WHERE n.nspname = 'approval_authority' AND c.relname = 'schema_compatibility'";

/// Creates the schema, unless an administrator has. `IF NOT EXISTS` would need the privilege to
/// create schemas even then.
pub const CREATE_SCHEMA: &str = "DO $$ BEGIN
    IF pg_catalog.to_regnamespace('approval_authority') IS NULL THEN
        CREATE SCHEMA approval_authority;
    END IF;
END $$";

/// Whether there are neither our tables nor anybody else's.
const IS_EMPTY: &str = "\
SELECT /* is_empty() */
    NOT EXISTS (SELECT t.relid FROM pg_catalog.pg_stat_user_tables AS t) AS is_empty";

/// The server version that each migration requires.
const COMPATIBILITY: &str = "\
SELECT /* compatibility() */ c.migration, c.oldest_server
FROM approval_authority.schema_compatibility AS c";

/// The migrations that the database has, named like their files.
const APPLIED: &str = "\
SELECT /* migrations() */ h.version, format('V%s__%s', h.version, h.name) AS name, h.checksum
FROM approval_authority.schema_history AS h";

/// The oldest PostgreSQL that is supported, in the format of `server_version_num`.
const MIN_POSTGRES_VERSION: i32 = 150_000;

/// Whether a server can use the schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaStatus {
    Compatible,
    /// Migrations up to this number are missing.
    TooOld(i32),
    /// A migration requires this version of the server.
    NeedsNewerServer(String),
    /// The named login lacks the service's privileges.
    NotGranted(String),
    /// `migrate --new-history` is under way or was interrupted.
    HistoryUnfinished,
}

#[derive(Clone, Debug)]
pub struct MigrationStatus {
    /// The name of its file: `V1__schema`.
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

/// Refuses a server that is too old, accepts no writes, or loses acknowledged changes. Checked for
/// each new connection, because a failover may switch to another server.
pub(super) async fn check_server(connection: &Connection) -> Result<(), StoreError> {
    let row = connection.query_one(CHECK_SERVER, &[]).await?;
    let version: i32 = row.get("version");
    let is_standby: bool = row.get("is_standby");
    if version < MIN_POSTGRES_VERSION {
        return refuse(format!("PostgreSQL 15 or newer is needed; this is {version}"));
    }
    check_durability(row.get("fsync"), row.get("synchronous_commit"))?;
    if is_standby {
        return refuse("the server is a standby".to_owned());
    }
    if row.get("is_read_only") {
        return Err(StoreError::read_only());
    }
    Ok(())
}

/// Refuses settings that lose acknowledged changes. They can change at any time.
pub(super) fn check_durability(fsync: &str, synchronous_commit: &str) -> Result<(), StoreError> {
    if fsync != "on" {
        return refuse(format!("fsync is {fsync}; approvals could be used twice after a crash"));
    }
    match synchronous_commit {
        "on" | "remote_apply" => Ok(()),
        weaker => refuse(format!("synchronous_commit is {weaker}; it must be on or remote_apply")),
    }
}

fn refuse(why: String) -> Result<(), StoreError> {
    Err(StoreError::unavailable(why))
}

impl Store {
    /// Whether this server can use the schema.
    pub async fn schema_status(&self) -> Result<SchemaStatus, StoreError> {
        let needed = last_migration();
        let lease = self.connection().await?;
        if !lease.with_timeout(lease.query_one(HAS_SCHEMA, &[])).await?.try_get("has_schema")? {
            return Ok(SchemaStatus::TooOld(needed));
        }
        if let LogPrivileges::Insufficient(name) = role::privileges(&lease).await? {
            return Ok(SchemaStatus::NotGranted(name));
        }
        let rows = lease.with_timeout(lease.query(COMPATIBILITY, &[])).await?;
        if let Some(newer) = newer_server(&rows)? {
            return Ok(SchemaStatus::NeedsNewerServer(newer));
        }
        let mut newest = 0;
        for row in &rows {
            newest = newest.max(row.try_get("migration")?);
        }
        if newest < needed {
            return Ok(SchemaStatus::TooOld(needed));
        }
        let unfinished = lease.with_timeout(lease.query_one(new_history::UNFINISHED, &[])).await?;
        Ok(if unfinished.try_get("is_unfinished")? {
            SchemaStatus::HistoryUnfinished
        } else {
            SchemaStatus::Compatible
        })
    }

    /// The version that the schema requires, if this server is older. For the owner's login.
    pub async fn needs_newer_server(&self) -> Result<Option<String>, StoreError> {
        let client = self.unpooled().await?;
        if !has_schema(&client).await? {
            return Ok(None);
        }
        newer_server(&client.query(COMPATIBILITY, &[]).await?)
    }

    /// Applies missing migrations and returns their names. Leaves a schema of a newer release as it
    /// is.
    pub async fn migrate(&self) -> Result<Vec<String>, StoreError> {
        let mut applied = Vec::new();
        // If two servers migrate at once, one may lose at each migration.
        let max_attempts = runner().get_migrations().len() + MAX_RETRIES;
        for attempt in 1.. {
            match self.try_migrate().await {
                Ok(names) => {
                    applied.extend(names);
                    break;
                }
                Err(failure @ (StoreError::Unavailable { .. } | StoreError::Denied(_))) => {
                    return Err(failure);
                }
                Err(failure) if attempt < max_attempts => {
                    tracing::info!(%failure, "retrying the migration");
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(applied)
    }

    /// Whether the database has no table in any schema.
    pub async fn is_empty(&self) -> Result<bool, StoreError> {
        Ok(self.unpooled().await?.query_one(IS_EMPTY, &[]).await?.try_get("is_empty")?)
    }

    /// All known migrations with their states, then unknown ones.
    pub async fn migrations(&self) -> Result<Vec<MigrationStatus>, StoreError> {
        migrations(&self.unpooled().await?).await
    }

    async fn try_migrate(&self) -> Result<Vec<String>, StoreError> {
        let mut client = self.unpooled().await?;
        let statuses = migrations(&client).await?;
        let any = |state| statuses.iter().any(|migration| migration.state == state);
        let differs = any(MigrationState::Missing) || any(MigrationState::Changed);
        if any(MigrationState::Newer) && !differs {
            return Ok(Vec::new());
        }
        // A migration that waits for a lock blocks every query behind it, so it times out quickly
        // and retries.
        client.batch_execute("SET lock_timeout = '2s'").await?;
        // Create the role before anything else, so that no schema is left without it.
        role::ensure(&client).await?;
        client.batch_execute(CREATE_SCHEMA).await?;
        let report = runner().run_async(&mut client).await.map_err(migration_error)?;
        role::grant(&client).await?;
        Ok(report.applied_migrations().iter().map(ToString::to_string).collect())
    }

    /// A connection without the service's timeouts. Migrations may take a long time.
    pub(super) async fn unpooled(&self) -> Result<tokio_postgres::Client, StoreError> {
        let (client, mut messages) = self.connector.connect_unchecked().await?;
        tokio::spawn(async move { while let Some(Ok(_)) = messages.next().await {} });
        Ok(client)
    }
}

async fn has_schema(client: &tokio_postgres::Client) -> Result<bool, StoreError> {
    Ok(client.query_one(HAS_SCHEMA, &[]).await?.try_get("has_schema")?)
}

async fn migrations(client: &tokio_postgres::Client) -> Result<Vec<MigrationStatus>, StoreError> {
    let rows =
        if has_schema(client).await? { client.query(APPLIED, &[]).await? } else { Vec::new() };
    let mut applied: BTreeMap<i32, (String, String)> = BTreeMap::new();
    for row in rows {
        applied.insert(row.try_get("version")?, (row.try_get("name")?, row.try_get("checksum")?));
    }
    let status = |name: String, state| MigrationStatus { name, state };
    let mut all = Vec::new();
    // Refinery sorts by file name: V10 before V2.
    let mut ours = runner().get_migrations().clone();
    ours.sort_by_key(Migration::version);
    for known in &ours {
        let state = match applied.remove(&known.version()) {
            Some((_, checksum)) if checksum == known.checksum().to_string() => {
                MigrationState::Applied
            }
            Some(_) => MigrationState::Changed,
            None => MigrationState::Missing,
        };
        all.push(status(known.to_string(), state));
    }
    all.extend(applied.into_values().map(|(name, _)| status(name, MigrationState::Newer)));
    Ok(all)
}

fn runner() -> Runner {
    let mut runner = embedded::migrations::runner();
    runner.set_migration_table_name(HISTORY_TABLE);
    runner
}

fn last_migration() -> i32 {
    let versions = runner().get_migrations().iter().map(Migration::version).max();
    versions.unwrap_or(0)
}

fn migration_error(error: refinery::Error) -> StoreError {
    StoreError::Internal(error.to_string())
}

/// The newest version that a row requires, if this server is older.
fn newer_server(rows: &[Row]) -> Result<Option<String>, StoreError> {
    let own = version(OWN_VERSION)?;
    for row in rows {
        let oldest_server: &str = row.try_get("oldest_server")?;
        if version(oldest_server)? > own {
            return Ok(Some(oldest_server.to_owned()));
        }
    }
    Ok(None)
}

fn version(text: &str) -> Result<(u64, u64, u64), StoreError> {
    let numbers: Vec<u64> = text.split('.').filter_map(|n| n.parse().ok()).collect();
    match numbers[..] {
        [major, minor, patch] => Ok((major, minor, patch)),
        _ => Err(StoreError::corrupt(format!("version {text}"))),
    }
}
