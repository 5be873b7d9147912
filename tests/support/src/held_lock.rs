use tokio_postgres::Client;

use crate::database::Database;

/// A lock that the test holds in an open transaction, as a person with `psql` could. Dropping it
/// releases the lock too, but doesn't wait for that.
pub struct HeldLock {
    pub session: Client,
}

impl HeldLock {
    /// Blocks every write in a namespace, which must already have a log.
    pub async fn on_log(database: &Database, namespace: &str) -> Self {
        Self::on_row(database, &format!("log_locks WHERE namespace = '{namespace}'")).await
    }

    /// Blocks every change of one approval.
    pub async fn on_approval(database: &Database, id: &str) -> Self {
        Self::on_row(database, &format!("approvals WHERE id = '{id}'")).await
    }

    /// Blocks every statement that uses a table, including reads.
    pub async fn on_table(database: &Database, table: &str) -> Self {
        let session = database.connect().await;
        let lock = format!("BEGIN; LOCK TABLE approval_authority.{table} IN ACCESS EXCLUSIVE MODE");
        session.batch_execute(&lock).await.unwrap();
        Self { session }
    }

    /// Blocks every statement that takes the advisory lock with this key.
    pub async fn advisory(database: &Database, key: i64) -> Self {
        let session = database.connect().await;
        let lock = format!("BEGIN; SELECT pg_advisory_xact_lock({key})");
        session.batch_execute(&lock).await.unwrap();
        Self { session }
    }

    async fn on_row(database: &Database, table_and_condition: &str) -> Self {
        let session = database.connect().await;
        session.batch_execute("BEGIN").await.unwrap();

        let lock = format!("SELECT FROM approval_authority.{table_and_condition} FOR UPDATE");
        let locked_rows = session.execute(&lock, &[]).await.unwrap();
        assert_eq!(locked_rows, 1, "{lock}");
        Self { session }
    }

    pub async fn release(&self) {
        self.session.batch_execute("ROLLBACK").await.unwrap();
    }
}
