//! Refuses a database in which row-level security applies to one of our tables. PostgreSQL would
//! silently leave out rows, and a stop or a denial that nobody sees prevents nothing.
//!
//! With `row_security = off`, such a read fails instead. Sessions and transactions both set that.
//! But behind a pooler, a read outside a transaction loses the setting. So a server also asks the
//! catalogue when it starts, and each time it polls the stops.

use tokio_postgres::Row;

use crate::{Store, StoreError};

/// The column `secured_tables`: the tables that row-level security filters for this login, or null.
/// `pg_depend` finds a schema's tables by index, whereas all of `pg_class` would have to be read.
macro_rules! secured_tables {
    () => {
        "(
        SELECT string_agg(d.objid::regclass::text, ', ') FROM pg_catalog.pg_depend AS d
        WHERE d.refclassid = 'pg_catalog.pg_namespace'::regclass
            AND d.refobjid = pg_catalog.to_regnamespace('approval_authority')
            AND d.classid = 'pg_catalog.pg_class'::regclass
            AND pg_catalog.row_security_active(d.objid)
    ) AS secured_tables"
    };
}
pub(crate) use secured_tables;

const CHECK: &str = concat!("SELECT /* check_row_security() */ ", secured_tables!());

impl Store {
    /// Fails if row-level security applies to one of our tables. The error names them.
    pub async fn check_row_security(&self) -> Result<(), StoreError> {
        let lease = self.connection().await?;
        self.record_row_security(&lease.with_timeout(lease.query_one(CHECK, &[])).await?)
    }

    /// The result of the latest check. It doesn't use the database.
    pub fn last_row_security_check(&self) -> Result<(), StoreError> {
        self.row_security_error.lock().clone().map_or(Ok(()), Err)
    }

    /// Completes a check, given a row with the column `secured_tables`.
    pub(crate) fn record_row_security(&self, row: &Row) -> Result<(), StoreError> {
        let Some(tables) = row.try_get::<_, Option<&str>>("secured_tables")? else {
            *self.row_security_error.lock() = None;
            return Ok(());
        };

        let error = StoreError::misconfigured(format!(
            "row-level security can hide rows of {tables} from the service; for each of these \
             tables, run: ALTER TABLE name DISABLE ROW LEVEL SECURITY"
        ));
        *self.row_security_error.lock() = Some(error.clone());
        Err(error)
    }
}
