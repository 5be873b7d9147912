//! Database errors.

use std::{borrow::Cow, time::Duration};

use approval_core::error::Error;
use approval_runtime::telemetry::outage::Outage;
use tokio_postgres::error::SqlState;

use crate::client::tls::explain_rejected_certificate;

/// Logs failures to reach the database.
pub static CONNECTION_OUTAGE: Outage =
    Outage::with_recovery_time("database", Cow::Borrowed("the database"), Duration::from_secs(2));

/// Logs writes that fail because the database is out of space.
pub static WRITE_OUTAGE: Outage = Outage::with_recovery_time(
    "database_writes",
    Cow::Borrowed("writing to the database"),
    Duration::from_secs(2),
);

/// The message prefix if the database rejects the user or the password.
const LOGIN_REFUSED: &str = "the login was refused";

#[derive(Debug)]
pub enum StoreError {
    /// The database cannot be reached, or cannot work now. Nothing was changed. Try again.
    Unavailable(String),
    /// The database has no space left. Nothing was changed.
    Full(String),
    /// The database refused a statement. Nothing was changed. Trying again does not help.
    Internal(String),
    /// The database holds a value that no server writes. Nothing was changed.
    Corrupt(String),
    /// The login lacks a privilege. Nothing was changed.
    Denied(String),
    /// Another transaction held a lock for too long. Nothing was changed.
    Busy(String),
    /// COMMIT was sent, and its outcome is unknown.
    Unknown,
    /// The database has lost commits, or its restore is unfinished. Nothing was changed.
    NeedsNewHistory,
    /// The namespace has no log yet.
    NoLog,
    /// An event cannot be hashed, because this version does not know its cancellation cause.
    NeedsNewerVersion { revision: u64 },
}

impl StoreError {
    /// A connection could not be made.
    pub(super) fn connecting(error: tokio_postgres::Error) -> Self {
        let why = explain_rejected_certificate(&error).unwrap_or_else(|| describe(&error));
        let is_refused = error.code().is_some_and(|code| code.code().starts_with("28"));
        Self::Unavailable(if is_refused { format!("{LOGIN_REFUSED}: {why}") } else { why })
    }

    /// The same error as PostgreSQL returns for a write to such a database.
    pub(super) fn read_only() -> Self {
        let code = SqlState::READ_ONLY_SQL_TRANSACTION;
        Self::Unavailable(format!("the database is read-only ({})", code.code()))
    }

    pub(super) fn is_read_only(&self) -> bool {
        let suffix = format!("({})", SqlState::READ_ONLY_SQL_TRANSACTION.code());
        matches!(self, Self::Unavailable(why) if why.ends_with(&suffix))
    }

    /// Logs a failure of work that will be retried.
    pub fn log(&self, work: &str) {
        match self {
            Self::Unavailable(why) if why.contains(LOGIN_REFUSED) => {
                CONNECTION_OUTAGE.record_refusal(why)
            }
            Self::Unavailable(why) => CONNECTION_OUTAGE.record_failure(why),
            Self::NeedsNewHistory => CONNECTION_OUTAGE.record_refusal(self),
            Self::Full(why) => WRITE_OUTAGE.record_refusal(why),
            failure => tracing::warn!(%failure, "{work}"),
        }
    }

    /// Adds the host, and the failures of the hosts before it.
    pub(super) fn of_host(self, host: &str, before: Option<&Self>) -> Self {
        let with_host = |why: &str| match before.and_then(Self::why) {
            Some(before) => format!("{before}; {host}: {why}"),
            None => format!("{host}: {why}"),
        };
        match self {
            Self::Unavailable(why) => Self::Unavailable(with_host(&why)),
            Self::Full(why) => Self::Full(with_host(&why)),
            Self::Internal(why) => Self::Internal(with_host(&why)),
            Self::Corrupt(why) => Self::Corrupt(with_host(&why)),
            Self::Denied(why) => Self::Denied(with_host(&why)),
            Self::Busy(why) => Self::Busy(with_host(&why)),
            Self::Unknown
            | Self::NoLog
            | Self::NeedsNewHistory
            | Self::NeedsNewerVersion { .. } => self,
        }
    }

    fn why(&self) -> Option<&str> {
        match self {
            Self::Unavailable(why)
            | Self::Full(why)
            | Self::Internal(why)
            | Self::Corrupt(why)
            | Self::Denied(why)
            | Self::Busy(why) => Some(why),
            Self::Unknown
            | Self::NoLog
            | Self::NeedsNewHistory
            | Self::NeedsNewerVersion { .. } => None,
        }
    }

    /// The error for a stored value that this server would never write.
    pub(super) fn corrupt(what: impl std::fmt::Display) -> Self {
        Self::Corrupt(format!("unexpected value in the database: {what}"))
    }
}

impl std::fmt::Display for StoreError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unavailable(why) => write!(f, "database unavailable: {why}"),
            Self::Full(why) => write!(f, "database full: {why}"),
            Self::Busy(why) => write!(f, "database busy: {why}"),
            Self::Internal(why) | Self::Corrupt(why) => write!(f, "database error: {why}"),
            Self::Denied(why) => write!(f, "not allowed in the database: {why}"),
            Self::Unknown => f.write_str("the outcome of COMMIT is unknown"),
            Self::NeedsNewHistory => write!(f, "{}", Error::NeedsNewHistory),
            Self::NoLog => f.write_str("the namespace has no log"),
            Self::NeedsNewerVersion { revision } => write!(
                f,
                "revision {revision} has an unknown cancellation cause: use a newer version of \
                 approval-authority. If no newer version has used this database, the event was altered"
            ),
        }
    }
}

impl std::error::Error for StoreError {}

impl From<tokio_postgres::Error> for StoreError {
    fn from(error: tokio_postgres::Error) -> Self {
        match error.code() {
            // No answer: the connection is gone.
            None => Self::Unavailable(describe(&error)),
            Some(&(SqlState::LOCK_NOT_AVAILABLE | SqlState::QUERY_CANCELED)) => {
                Self::Busy(describe(&error))
            }
            Some(&SqlState::DISK_FULL) => Self::Full(describe(&error)),
            Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Self::Denied(describe(&error)),
            Some(code) if is_transient(code) => Self::Unavailable(describe(&error)),
            Some(_) => Self::Internal(describe(&error)),
        }
    }
}

impl From<StoreError> for Error {
    fn from(failure: StoreError) -> Self {
        match failure {
            StoreError::Unavailable(_) | StoreError::Busy(_) => {
                failure.log("a call failed");
                Self::StoreUnavailable
            }
            StoreError::Full(_) => {
                failure.log("a call failed");
                Self::StoreFull
            }
            StoreError::NeedsNewHistory => Self::NeedsNewHistory,
            StoreError::Unknown => Self::OutcomeUnknown,
            StoreError::Internal(_)
            | StoreError::Corrupt(_)
            | StoreError::Denied(_)
            | StoreError::NoLog
            | StoreError::NeedsNewerVersion { .. } => Self::internal(failure),
        }
    }
}

/// Whether the same statement may succeed later or elsewhere (PostgreSQL documentation, appendix
/// A).
fn is_transient(code: &SqlState) -> bool {
    let class = code.code().get(..2).unwrap_or_default();
    // Connection exceptions, transaction rollbacks, insufficient resources, operator intervention
    // and system errors; a server that has become a standby.
    matches!(class, "08" | "40" | "53" | "57" | "58")
        || *code == SqlState::READ_ONLY_SQL_TRANSACTION
        // This server was frozen, and PostgreSQL has rolled back.
        || *code == SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT
        // The `transaction_timeout` of PostgreSQL 17 and newer.
        || code.code() == "25P04"
}

/// The server's message and code, without the statement's parameters.
fn describe(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(db) => format!("{} ({})", db.message(), db.code().code()),
        None => match std::error::Error::source(error) {
            Some(source) => format!("{error}: {source}"),
            None => error.to_string(),
        },
    }
}
