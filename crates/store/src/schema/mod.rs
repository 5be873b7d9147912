//! The schema: migrations, and the checks before a server uses a database.

use futures_util::StreamExt;
use tokio_postgres::Row;

use self::role::LogPrivileges;
pub use self::{
    migration_files::{Migration, own_migrations},
    migrations::{MigrationState, MigrationStatus},
};
use super::{Connection, Store, StoreError};

pub mod forgeries;
mod migration_files;
mod migrations;
pub mod new_history;
pub mod role;
pub(crate) mod row_security;

/// This release's version, without a suffix such as `-rc1`: a release candidate can use the schema
/// of its release.
const OWN_VERSION: &str = concat!(
    env!("CARGO_PKG_VERSION_MAJOR"),
    ".",
    env!("CARGO_PKG_VERSION_MINOR"),
    ".",
    env!("CARGO_PKG_VERSION_PATCH")
);

/// Whether the server's commits are durable.
const CHECK_SERVER: &str = "\
SELECT /* check_server() */ current_setting('fsync') AS fsync,
    current_setting('synchronous_commit') AS synchronous_commit,
    current_setting('server_version_num')::integer AS version, pg_is_in_recovery() AS is_standby,
    current_setting('transaction_read_only')::boolean AS is_read_only";

const ENCODING: &str =
    "SELECT /* check_encoding() */ current_setting('server_encoding') AS encoding";

/// Works without any privilege on the schema.
const HAS_SCHEMA: &str = "\
SELECT /* has_schema() */ count(*) > 0 AS has_schema FROM pg_catalog.pg_class AS c
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
WHERE n.nspname = 'approval_authority' AND c.relname = 'schema_compatibility'";

/// Creates the schema, unless an administrator has. `IF NOT EXISTS` would need the privilege to
/// create schemas even then.
///
/// If the login may not create it, the error names the statement that an administrator must run.
/// The service's login gets PostgreSQL's own error instead, because it must not own the schema.
pub const CREATE_SCHEMA: &str = "DO $$ BEGIN
    IF pg_catalog.to_regnamespace('approval_authority') IS NOT NULL THEN
        RETURN;
    END IF;
    IF NOT pg_catalog.has_database_privilege(pg_catalog.current_database(), 'CREATE')
        AND pg_catalog.pg_has_role(pg_catalog.to_regrole('approval_authority_service'), 'USAGE')
            IS NOT TRUE
    THEN
        RAISE 'the schema approval_authority does not exist, and this login may not create it; \
            ask a database administrator to run `CREATE SCHEMA approval_authority AUTHORIZATION %`',
            pg_catalog.quote_ident(current_user);
    END IF;
    CREATE SCHEMA approval_authority;
END $$";

/// Whether there are neither our tables nor anybody else's.
const IS_EMPTY: &str = "\
SELECT /* is_empty() */
    NOT EXISTS (SELECT t.relid FROM pg_catalog.pg_stat_user_tables AS t) AS is_empty";

/// The server version that each migration requires.
const COMPATIBILITY: &str = "\
SELECT /* compatibility() */ c.migration, c.oldest_server
FROM approval_authority.schema_compatibility AS c";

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

/// Refuses a database that cannot store every character. A stop would fail there because of an
/// apostrophe in its reason.
async fn check_encoding(client: &tokio_postgres::Client) -> Result<(), StoreError> {
    let encoding: String = client.query_one(ENCODING, &[]).await?.try_get("encoding")?;
    if encoding == "UTF8" {
        return Ok(());
    }
    Err(StoreError::misconfigured(format!(
        "the database's encoding is {encoding}, but the service needs UTF8; create another one \
         with: CREATE DATABASE approvals ENCODING 'UTF8' LOCALE 'C' TEMPLATE template0"
    )))
}

fn refuse(why: String) -> Result<(), StoreError> {
    Err(StoreError::unavailable(why))
}

impl Store {
    /// Whether this server can use the schema.
    pub async fn schema_status(&self) -> Result<SchemaStatus, StoreError> {
        self.check_row_security().await?;

        let needed = own_migrations().last().map_or(0, |last| last.version);
        let lease = self.connection().await?;
        // These statements are not cached, because they run only at startup.
        lease.with_timeout(check_encoding(&lease)).await?;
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

    /// Whether the database has no table in any schema. Fails unless its encoding is UTF8.
    pub async fn is_empty(&self) -> Result<bool, StoreError> {
        let client = self.unpooled().await?;
        check_encoding(&client).await?;
        Ok(client.query_one(IS_EMPTY, &[]).await?.try_get("is_empty")?)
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
