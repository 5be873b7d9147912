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

/// Why the database is unavailable, where that changes what the server does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The database accepts no writes, like a demoted primary. All sessions have to leave it.
    ReadOnly,
    /// The database rejects the user or the password.
    LoginRefused,
    /// The service cannot use it safely until an administrator changes it.
    Misconfigured,
    Other,
}

impl Cause {
    fn of(error: &tokio_postgres::Error) -> Self {
        match error.code() {
            Some(&SqlState::READ_ONLY_SQL_TRANSACTION) => Self::ReadOnly,
            _ => Self::Other,
        }
    }
}

#[derive(Clone, Debug)]
pub enum StoreError {
    /// The database cannot be reached, or cannot work now. Nothing was changed. Try again.
    Unavailable { cause: Cause, message: String },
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
    /// The approvals of several commands are too large to read together. Nothing was changed.
    TooLarge,
    /// COMMIT was sent, and its outcome is unknown.
    Unknown,
    /// The database has lost commits, or its restore is unfinished. Nothing was changed.
    NeedsNewHistory,
    /// The database was loaded from a dump, and its owner has not said why. Nothing was changed.
    Restored,
    /// The open approvals are from [an earlier history](crate::log::history), and must be cancelled
    /// first. For a batch that cancels them, that is done already. Nothing was changed.
    OtherHistory,
    /// The namespace has no log yet.
    NoLog,
    /// An event cannot be hashed, because this version does not know its cancellation cause.
    NeedsNewerVersion { revision: u64 },
}

impl StoreError {
    /// [`Unavailable`](Self::Unavailable), with a cause that needs no special handling.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::Unavailable { cause: Cause::Other, message: message.into() }
    }

    /// `message` must name the remedy.
    pub(super) fn misconfigured(message: String) -> Self {
        Self::Unavailable { cause: Cause::Misconfigured, message }
    }

    /// A connection could not be made.
    pub(super) fn connecting(error: tokio_postgres::Error) -> Self {
        let message = explain_rejected_certificate(&error).unwrap_or_else(|| describe(&error));
        // Class 28 is "invalid authorization specification".
        if error.code().is_some_and(|code| code.code().starts_with("28")) {
            let message = format!("the login was refused: {message}");
            return Self::Unavailable { cause: Cause::LoginRefused, message };
        }
        Self::Unavailable { cause: Cause::of(&error), message }
    }

    /// The same error as PostgreSQL returns for a write to such a database.
    pub(super) fn read_only() -> Self {
        let code = SqlState::READ_ONLY_SQL_TRANSACTION;
        let message = format!("the database is read-only ({})", code.code());
        Self::Unavailable { cause: Cause::ReadOnly, message }
    }

    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::Unavailable { cause: Cause::ReadOnly, .. })
    }

    /// Logs a failure of work that will be retried.
    pub fn log(&self, work: &str) {
        match self {
            Self::Unavailable { cause: Cause::LoginRefused | Cause::Misconfigured, message } => {
                CONNECTION_OUTAGE.record_refusal(message)
            }
            Self::Unavailable { message, .. } => CONNECTION_OUTAGE.record_failure(message),
            Self::NeedsNewHistory | Self::Restored => CONNECTION_OUTAGE.record_refusal(self),
            Self::Full(why) => WRITE_OUTAGE.record_refusal(why),
            failure => tracing::warn!(%failure, "{work}"),
        }
    }

    /// Combines the failures of several hosts. The last one decides the variant and the cause,
    /// except that a refused login counts on any host, because the others may be standbys.
    pub(super) fn of_hosts<'a>(failures: impl Iterator<Item = (&'a str, Self)>) -> Self {
        let mut all = None;
        let mut is_refused = false;
        for (host, failure) in failures {
            is_refused |= matches!(failure, Self::Unavailable { cause: Cause::LoginRefused, .. });
            all = Some(failure.of_host(host, all.as_ref()));
        }
        match all {
            Some(Self::Unavailable { message, .. }) if is_refused => {
                Self::Unavailable { cause: Cause::LoginRefused, message }
            }
            Some(all) => all,
            None => Self::unavailable("the URL has no host"),
        }
    }

    /// Adds the name of the file whose statement has failed.
    pub(super) fn within(self, file: &str) -> Self {
        self.of_host(file, None)
    }

    /// Adds the host, and the failures of the hosts before it.
    fn of_host(self, host: &str, before: Option<&Self>) -> Self {
        let with_host = |why: &str| match before.and_then(Self::why) {
            Some(before) => format!("{before}; {host}: {why}"),
            None => format!("{host}: {why}"),
        };
        match self {
            Self::Unavailable { cause, message } => {
                Self::Unavailable { cause, message: with_host(&message) }
            }
            Self::Full(why) => Self::Full(with_host(&why)),
            Self::Internal(why) => Self::Internal(with_host(&why)),
            Self::Corrupt(why) => Self::Corrupt(with_host(&why)),
            Self::Denied(why) => Self::Denied(with_host(&why)),
            Self::Busy(why) => Self::Busy(with_host(&why)),
            Self::Unknown
            | Self::TooLarge
            | Self::NoLog
            | Self::NeedsNewHistory
            | Self::Restored
            | Self::OtherHistory
            | Self::NeedsNewerVersion { .. } => self,
        }
    }

    fn why(&self) -> Option<&str> {
        match self {
            Self::Unavailable { message: why, .. }
            | Self::Full(why)
            | Self::Internal(why)
            | Self::Corrupt(why)
            | Self::Denied(why)
            | Self::Busy(why) => Some(why),
            Self::Unknown
            | Self::TooLarge
            | Self::NoLog
            | Self::NeedsNewHistory
            | Self::Restored
            | Self::OtherHistory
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
            Self::Unavailable { message, .. } => write!(f, "database unavailable: {message}"),
            Self::Full(why) => write!(f, "database full: {why}"),
            Self::Busy(why) => write!(f, "database busy: {why}"),
            Self::Internal(why) | Self::Corrupt(why) => write!(f, "database error: {why}"),
            Self::Denied(why) => write!(f, "not allowed in the database: {why}"),
            Self::TooLarge => f.write_str("the approvals are too large to read together"),
            Self::Unknown => f.write_str("the outcome of COMMIT is unknown"),
            Self::NeedsNewHistory => write!(f, "{}", Error::NeedsNewHistory),
            Self::Restored => write!(f, "{}", Error::DatabaseRestored),
            Self::OtherHistory => f.write_str("the database has failed over"),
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
            None => Self::unavailable(describe(&error)),
            Some(&(SqlState::LOCK_NOT_AVAILABLE | SqlState::QUERY_CANCELED)) => {
                Self::Busy(describe(&error))
            }
            Some(&SqlState::DISK_FULL) => Self::Full(describe(&error)),
            Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Self::Denied(describe(&error)),
            Some(code) if is_transient(code) => {
                Self::Unavailable { cause: Cause::of(&error), message: describe(&error) }
            }
            Some(_) => Self::Internal(describe(&error)),
        }
    }
}

impl From<StoreError> for Error {
    fn from(failure: StoreError) -> Self {
        match failure {
            StoreError::Unavailable { .. } | StoreError::Busy(_) => {
                failure.log("a call failed");
                Self::StoreUnavailable
            }
            StoreError::Full(_) => {
                failure.log("a call failed");
                Self::StoreFull
            }
            StoreError::NeedsNewHistory => Self::NeedsNewHistory,
            StoreError::Restored => Self::DatabaseRestored,
            StoreError::OtherHistory => Self::StoreUnavailable,
            StoreError::Unknown => Self::OutcomeUnknown,
            StoreError::Internal(_)
            | StoreError::Corrupt(_)
            | StoreError::Denied(_)
            | StoreError::TooLarge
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
        // Another statement of the pipeline has failed, usually with a timeout. On a new
        // connection, preparing the statements changes their order, so we may see this error first.
        || *code == SqlState::IN_FAILED_SQL_TRANSACTION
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

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio_postgres::{Config, NoTls};

    use super::*;

    /// The driver's error for an `ErrorResponse` with this code. It has no public constructor.
    async fn server_error(code: &str) -> tokio_postgres::Error {
        let fields = format!("SFATAL\0C{code}\0Mno\0\0");
        let (client, mut server) = tokio::io::duplex(1024);
        server.write_u8(b'E').await.unwrap();
        server.write_u32(4 + u32::try_from(fields.len()).unwrap()).await.unwrap();
        server.write_all(fields.as_bytes()).await.unwrap();
        Config::new().user("u").connect_raw(client, NoTls).await.map(drop).unwrap_err()
    }

    fn cause(error: StoreError) -> Cause {
        match error {
            StoreError::Unavailable { cause, .. } => cause,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn read_only_database_is_recognised_by_its_code() {
        assert!(StoreError::read_only().is_read_only());
        assert!(StoreError::from(server_error("25006").await).is_read_only());
        assert!(StoreError::connecting(server_error("25006").await).is_read_only());
        assert!(!StoreError::from(server_error("57P01").await).is_read_only());
    }

    #[test]
    fn message_does_not_decide_the_cause() {
        assert!(!StoreError::unavailable("the database is read-only (25006)").is_read_only());
    }

    #[test]
    fn cause_of_the_last_host_is_kept() {
        let failures = [("a", StoreError::unavailable("down")), ("b", StoreError::read_only())];
        let all = StoreError::of_hosts(failures.into_iter());
        assert_eq!(all.why(), Some("a: down; b: the database is read-only (25006)"));
        assert_eq!(cause(all), Cause::ReadOnly);
    }

    #[tokio::test]
    async fn refused_login_counts_on_any_host() {
        let failures = [
            ("a", StoreError::connecting(server_error("28P01").await)),
            ("b", StoreError::Internal("broken".to_owned())),
            ("c", StoreError::unavailable("down")),
        ];
        assert_eq!(cause(StoreError::of_hosts(failures.into_iter())), Cause::LoginRefused);
    }
}
