//! The database role that has the service's privileges, and no others (`migrations/grants.sql`).

use tokio_postgres::{Client, error::SqlState};
use uuid::Uuid;

use crate::{Lease, Store, StoreConfig, StoreError, client::url::Url};

/// A role without a login. The service's login is a member of it.
pub const ROLE: &str = "approval_authority_service";

const GRANTS: &str = include_str!("../../../../migrations/grants.sql");

const ROLE_EXISTS: &str = "\
SELECT /* role_exists() */ count(*) > 0 AS has_role FROM pg_catalog.pg_roles AS r
WHERE r.rolname = 'approval_authority_service'";

const CREATE_ROLE: &str = "CREATE ROLE approval_authority_service NOLOGIN";

/// Whether this login can append events, and whether it can change them.
const PRIVILEGES: &str = "\
SELECT /* privileges() */ current_user::text AS login,
    has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(e.oid, 'INSERT') AS may_append,
    has_any_column_privilege(e.oid, 'UPDATE')
        OR has_table_privilege(e.oid, 'DELETE, TRUNCATE, TRIGGER') AS may_rewrite
FROM pg_catalog.pg_namespace AS n
JOIN pg_catalog.pg_class AS e ON e.relnamespace = n.oid AND e.relname = 'events'
WHERE n.nspname = 'approval_authority'";

/// Checks the privilege for the function that `confirm` calls. The function's signature depends on
/// the version of PostgreSQL.
const MISSING_GRANT: &str = "\
SELECT /* missing_grant() */
    format('GRANT EXECUTE ON FUNCTION %s TO approval_authority_service', p.oid::regprocedure)
        AS statement
FROM pg_catalog.pg_proc AS p
WHERE p.pronamespace = 'pg_catalog'::regnamespace AND p.proname = 'pg_logical_emit_message'
    AND p.proargtypes[2] = 'text'::regtype AND NOT has_function_privilege(p.oid, 'EXECUTE')";

/// The privileges of a login on the event log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogPrivileges {
    /// The login can append, as the service must.
    Append,
    /// The login can also change or delete events. Holds the login's name.
    Rewrite(String),
    /// The login cannot even append. Holds the login's name.
    Insufficient(String),
}

/// Creates the role if it is missing. Roles belong to the whole cluster: when two databases are
/// migrated at once, the other one may create it first.
pub(super) async fn ensure(client: &Client) -> Result<(), StoreError> {
    if client.query_one(ROLE_EXISTS, &[]).await?.try_get("has_role")? {
        return Ok(());
    }
    let Err(error) = client.batch_execute(CREATE_ROLE).await else { return Ok(()) };
    match error.code() {
        Some(&(SqlState::DUPLICATE_OBJECT | SqlState::UNIQUE_VIOLATION)) => Ok(()),
        // Not `Denied`, whose remedy is the owner's login: the owner can lack this privilege too.
        Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Err(StoreError::Internal(format!(
            "this login lacks the privilege CREATEROLE; ask a database administrator to run: \
             {CREATE_ROLE}"
        ))),
        _ => Err(error.into()),
    }
}

/// Migrates a database as its owner, and creates a login that has only the service's privileges.
/// Returns the URL of that login, after connecting with it. A login that cannot connect is dropped.
///
/// The name is random, because roles belong to the whole cluster and an existing one must not
/// change.
pub async fn create_service_login(owner: &StoreConfig) -> anyhow::Result<String> {
    let store = Store::new(owner)?;
    store.migrate().await?;
    let name = format!("approvals_server_{:08x}", Uuid::new_v4().as_fields().0);
    let password = Uuid::new_v4().simple().to_string();
    let url = Url::parse("database.url", &owner.url, owner.ca.clone())?.for_login(&name, &password);
    let service = StoreConfig { ca: owner.ca.clone(), ..StoreConfig::new(url.clone(), 1) };
    let service = Store::new(&service)?;
    let client = store.unpooled().await?;
    let create = format!("CREATE ROLE {name} LOGIN PASSWORD '{password}' IN ROLE {ROLE}");
    client.batch_execute(&create).await.map_err(StoreError::from)?;
    if let Err(failure) = service.privileges().await {
        client.batch_execute(&format!("DROP ROLE {name}")).await.map_err(StoreError::from)?;
        return Err(
            anyhow::Error::new(failure).context("a new login cannot connect with a password")
        );
    }
    Ok(url)
}

/// Grants the role its privileges, and revokes all others.
pub(super) async fn grant(client: &Client) -> Result<(), tokio_postgres::Error> {
    client.batch_execute(GRANTS).await
}

/// The privileges of a session in a schema that exists.
pub(crate) async fn privileges(lease: &Lease) -> Result<LogPrivileges, StoreError> {
    // Not cached, because it runs only at startup.
    let row = lease.with_timeout(lease.query_one(PRIVILEGES, &[])).await?;
    let name = row.try_get("login")?;
    Ok(match (row.try_get("may_append")?, row.try_get("may_rewrite")?) {
        (false, _) => LogPrivileges::Insufficient(name),
        (true, true) => LogPrivileges::Rewrite(name),
        (true, false) => LogPrivileges::Append,
    })
}

impl Store {
    /// The statement that an administrator must run, if this login may not confirm that its reads
    /// are durable. PostgreSQL checks that privilege even without a standby.
    pub async fn missing_grant(&self) -> Result<Option<String>, StoreError> {
        let lease = self.connection().await?;
        // Not cached, because it runs only at startup.
        let row = lease.with_timeout(lease.query_opt(MISSING_GRANT, &[])).await?;
        Ok(row.map(|row| row.try_get("statement")).transpose()?)
    }

    /// The privileges of this store's login in a schema that exists.
    pub async fn privileges(&self) -> Result<LogPrivileges, StoreError> {
        privileges(&self.connection().await?).await
    }
}
