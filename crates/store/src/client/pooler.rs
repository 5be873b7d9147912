//! Detects which session state a connection pooler drops.
//!
//! A pooler in transaction mode can run each transaction in a different session. Session settings,
//! locks and notifications are then lost. Before PgBouncer 1.21, so are prepared statements.

use std::time::Duration;

use futures_util::StreamExt;
use tokio::time::timeout;
use tokio_postgres::{AsyncMessage, Client, SimpleQueryMessage, error::SqlState};
use uuid::Uuid;

use super::connection::SETTINGS;
use crate::{Store, StoreError};

/// How long to wait for a notification, or for a session from the pooler.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// How many transactions are begun to take the session away from another client.
const COMPETING_TRANSACTIONS: usize = 3;

/// Which session state survives between transactions, if there is a pooler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionMode {
    /// Each connection keeps its own session.
    Dedicated,
    /// Everything that the service needs survives, but a new session lacks the settings. Holds the
    /// statements that set them on the login.
    WithoutSettings(String),
    /// Each transaction can run in a different session, which has everything that it needs.
    Pooled,
    /// Notifications do not arrive.
    WithoutNotifications,
    /// Prepared statements are lost.
    WithoutStatements,
}

impl Store {
    /// Probes which session state survives between transactions. Like a running server, it needs
    /// only one connection besides the pool.
    pub async fn session_mode(&self) -> Result<SessionMode, StoreError> {
        if !self.receives_notifications().await? {
            return Ok(SessionMode::WithoutNotifications);
        }
        let client = self.unpooled().await?;
        // Another server may have given its own statement the same name.
        let mark = Uuid::new_v4().to_string();
        let marked =
            client.prepare(&format!("SELECT /* session_mode() */ '{mark}'::text AS mark")).await;
        if !is_pooled(self, &client).await? {
            return Ok(SessionMode::Dedicated);
        }
        let row = match &marked {
            Ok(marked) => client.query_one(marked, &[]).await,
            Err(_) => return Ok(SessionMode::WithoutStatements),
        };
        let found = row.and_then(|row| row.try_get::<_, String>("mark"));
        if !found.is_ok_and(|found| found == mark) {
            return Ok(SessionMode::WithoutStatements);
        }
        let missing = query_string(&client, &missing_settings()).await?;
        Ok(missing.map_or(SessionMode::Pooled, SessionMode::WithoutSettings))
    }

    /// Whether the listening connection receives a notification from another connection. If no
    /// notification can be sent, checks only for a stable session, which the server lock needs.
    async fn receives_notifications(&self) -> Result<bool, StoreError> {
        let channel = format!("approval_authority_{}", Uuid::new_v4().simple());
        let (listener, mut messages) = self.listener.connect_unchecked().await?;
        let received = tokio::spawn(async move {
            while let Some(Ok(message)) = messages.next().await {
                if matches!(message, AsyncMessage::Notification(_)) {
                    return true;
                }
            }
            false
        });
        listener.batch_execute(&format!("LISTEN {channel}")).await?;
        let other = self.connection().await?;
        let is_sent = other.with_timeout(try_notify(&other, &channel)).await?;
        drop(other);
        if !is_sent {
            tracing::warn!(
                "PostgreSQL's notification queue is full, so servers poll for events: end the \
                 session that PostgreSQL's log names, and run SELECT pg_notification_queue_usage()"
            );
            return Ok(!is_pooled(self, &listener).await?);
        }
        Ok(matches!(timeout(PROBE_TIMEOUT, received).await, Ok(Ok(true))))
    }
}

/// Returns false if the notification queue is full. All databases of a cluster share that queue.
async fn try_notify(client: &Client, channel: &str) -> Result<bool, tokio_postgres::Error> {
    match client.batch_execute(&format!("NOTIFY {channel}")).await {
        Ok(()) => Ok(true),
        Err(error) if error.code() == Some(&SqlState::PROGRAM_LIMIT_EXCEEDED) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether a client's session changes while another client is in a transaction.
async fn is_pooled(store: &Store, client: &Client) -> Result<bool, StoreError> {
    const SESSION: &str = "SELECT /* is_pooled() */ pg_backend_pid() AS value";
    let session = query_string(client, SESSION).await?;
    for _ in 0..COMPETING_TRANSACTIONS {
        let other = store.begin_snapshot().await?;
        if query_string(client, SESSION).await? != session {
            // Without a rollback, the pooler closes that session, so the client cannot get it back.
            return Ok(true);
        }
        other.rollback().await?;
    }
    Ok(false)
}

/// A query that generates the statements for setting the missing session settings on the login.
fn missing_settings() -> String {
    let needed = SETTINGS.map(|(name, value)| format!("('{name}', '{value}')")).join(", ");
    format!(
        "SELECT /* missing_settings() */
            string_agg(format('ALTER ROLE %I SET %s = %s', current_user, n.name, n.value), '; ')
                AS value
        FROM (VALUES {needed}) AS n (name, value)
        JOIN pg_catalog.pg_settings AS s ON s.name = n.name AND s.reset_val <> n.value"
    )
}

/// The column `value` of the first row. Without a prepared statement.
async fn query_string(client: &Client, query: &str) -> Result<Option<String>, StoreError> {
    let messages = timeout(PROBE_TIMEOUT, client.simple_query(query)).await;
    let messages = messages.map_err(|_| StoreError::unavailable("the pooler has no session"))??;
    Ok(messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get("value").map(str::to_owned),
        _ => None,
    }))
}
