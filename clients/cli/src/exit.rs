//! Command failures: a message for people and an exit code for scripts.

use std::{
    fmt::Display,
    io::{self, Write},
    process::ExitCode,
};

use approval_api::escape::{Sentence, Visible};
use approval_client::{self, Error, proto::ErrorReason};
use approval_command::files::FileErrors;
use approval_display::suggested_command;
use tonic::{Code, Status};

use super::output::wrap::wrapped;

const KEY_ADVICE: &str = "use a new key for each execution, and the same key for its retries";

/// Exit codes. 0 means done, or permitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Failure = 1,
    /// The request is invalid.
    Usage = 2,
    /// The approval is pending.
    Held = 3,
    /// The credential is missing, unknown or expired, or a fresh login is needed.
    Credential = 4,
    /// An approver denied it, or the policy or a missing role forbids it.
    Refused = 5,
    /// The approval's state has changed.
    StateChanged = 6,
    TryAgain = 7,
    /// `run` started its command, which exited with a code other than 0.
    CommandFailed = 8,
    /// `run` started its command, which a signal ended or interrupted.
    ResultUnknown = 9,
}

impl Exit {
    pub(super) fn code(self) -> ExitCode {
        ExitCode::from(self as u8)
    }
}

#[derive(Debug)]
pub struct CommandFailure {
    pub(super) exit: Exit,
    /// Empty if the message was already printed.
    message: String,
    /// Set if no authority answered.
    unreachable: Option<ConnectionProblem>,
    /// Set if the authority has refused the call.
    pub(super) reason: Option<ErrorReason>,
}

/// Why no authority answered, as far as the types of the errors reveal it.
#[derive(Clone, Copy, Debug)]
enum ConnectionProblem {
    Refused,
    /// A reverse proxy responded in its place.
    NotRunning,
    /// The server's certificate is from an untrusted CA.
    UnknownIssuer,
    /// The server's certificate is expired or for another name.
    Certificate,
    /// rustls has no variant for the problem. Usually the certificate is a CA's.
    UnusableCertificate,
    Timeout,
    /// Includes TLS on only one side, whose symptoms depend on timing.
    Other,
}

impl ConnectionProblem {
    fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        let code = error.downcast_ref::<Status>().map(Status::code);
        if code == Some(Code::DeadlineExceeded) || error.is::<tonic::TimeoutExpired>() {
            return Self::Timeout;
        }
        if let Some(rustls::Error::InvalidCertificate(problem)) = error.downcast_ref() {
            return match problem {
                rustls::CertificateError::UnknownIssuer => Self::UnknownIssuer,
                rustls::CertificateError::Other(_) => Self::UnusableCertificate,
                _ => Self::Certificate,
            };
        }
        match error.downcast_ref::<io::Error>().map(|error| (error.kind(), error.get_ref())) {
            Some((io::ErrorKind::ConnectionRefused, _)) => Self::Refused,
            Some((io::ErrorKind::TimedOut, _)) => Self::Timeout,
            // The `source` of an I/O error skips the error that it wraps.
            Some((_, Some(wrapped))) => Self::of(wrapped),
            _ => error.source().map_or(Self::Other, Self::of),
        }
    }

    fn advice(self, server: &str) -> &'static str {
        match self {
            Self::Refused => "check --server",
            Self::NotRunning => "the service is not running behind the proxy",
            Self::UnknownIssuer => "if the certificate is private, pass its CA with --ca",
            Self::Certificate => "check --server and --ca",
            Self::UnusableCertificate => {
                "if the server uses a CA certificate, create one with basicConstraints=CA:FALSE"
            }
            Self::Timeout => {
                "the server may be busy, so try again, or check --server and the network"
            }
            Self::Other if server.starts_with("https:") => {
                "check --server, and that the server uses TLS"
            }
            Self::Other => "check --server; if the server uses TLS, start its URL with https://",
        }
    }
}

impl CommandFailure {
    pub fn new(exit: Exit, message: impl Display) -> Self {
        Self { exit, message: message.to_string(), unreachable: None, reason: None }
    }

    /// A failure with the exit code and the advice for one of the authority's error reasons. `code`
    /// decides for the reasons that have no exit code of their own.
    pub(super) fn of_reason(code: Code, reason: ErrorReason, message: impl Display) -> Self {
        let failure = match classify(code, reason) {
            (exit, "") => Self::new(exit, message),
            (exit, advice) => Self::new(exit, message).with_advice(advice),
        };
        Self { reason: Some(reason), ..failure }
    }

    /// A failure whose message was already printed.
    pub(super) fn already_reported(exit: Exit) -> Self {
        Self::new(exit, "")
    }

    /// Adds what failed.
    pub(super) fn about(self, what: &str) -> Self {
        if self.message.is_empty() {
            return self;
        }
        Self { message: format!("{what}: {}", self.message), ..self }
    }

    /// Whether no authority answered.
    pub(super) fn is_unreachable(&self) -> bool {
        self.unreachable.is_some()
    }

    /// Adds the advice that depends on the authority's address or namespace.
    pub(super) fn at(self, server: &str, namespace: &str) -> Self {
        if matches!(self.reason, Some(ErrorReason::Stopped | ErrorReason::StopNotFound)) {
            return self.with_advice(&format!("see `{}`", suggested_command(namespace, "stops")));
        }
        let Some(problem) = self.unreachable else { return self };
        let advice = problem.advice(server);
        Self { message: format!("{}: {}; {advice}", Visible(server), self.message), ..self }
    }

    /// Adapts the error of a read that only prepares a write. If the caller lacks a role, the
    /// server names the roles that may read, so this replaces them with the `role` that the write
    /// needs.
    pub(super) fn for_write(self, role: &str) -> Self {
        if self.reason != Some(ErrorReason::RoleMissing) {
            return self;
        }
        let message = format!(
            "this command needs the role {role}; check --namespace, and your roles in \
             `approvalctl status`"
        );
        Self { message, ..self }
    }

    /// Adds what to do about it.
    pub(super) fn with_advice(self, advice: &str) -> Self {
        Self { message: format!("{}; {advice}", self.message), ..self }
    }

    pub(super) fn message(&self) -> &str {
        &self.message
    }

    pub(super) fn report(&self) {
        if !self.message.is_empty() {
            let text = format!("approvalctl: {}\n", self.message);
            // If stderr is closed, only the exit code remains.
            let _ = io::stderr().write_all(wrapped(&text, io::stderr()).as_bytes());
        }
    }
}

/// Prints the failure, if any, and returns the exit code.
pub fn exit_code(done: Result<(), CommandFailure>) -> ExitCode {
    let Err(failure) = done else { return ExitCode::SUCCESS };
    failure.report();
    failure.exit.code()
}

/// Prints an error of a command that has no exit codes of its own, and returns 1.
pub(crate) fn report_error(error: anyhow::Error) -> ExitCode {
    let _ = writeln!(io::stderr(), "{}", describe_error(&error));
    Exit::Failure.code()
}

pub(crate) fn describe_error(error: &anyhow::Error) -> String {
    // Each of these errors names its file.
    let prefix = if error.is::<FileErrors>() { "" } else { "approvalctl: " };
    format!("{prefix}{error:#}")
}

impl From<io::Error> for CommandFailure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            // The reader of the output has closed it.
            io::ErrorKind::BrokenPipe => Self::already_reported(Exit::Failure),
            _ => Self::new(Exit::Failure, error),
        }
    }
}

impl From<Error> for CommandFailure {
    fn from(error: Error) -> Self {
        match error {
            Error::InvalidOperation(_) => Self::new(Exit::Usage, error),
            Error::InvalidResponse(_) => Self::new(Exit::Failure, error),
            Error::Refused(status)
            | Error::Unauthenticated(status)
            | Error::Unavailable(status) => status.into(),
        }
    }
}

impl From<Status> for CommandFailure {
    fn from(status: Status) -> Self {
        let name = format!("ERROR_REASON_{}", approval_client::reason(&status));
        let message = Sentence(status.message());
        match ErrorReason::from_str_name(&name) {
            Some(reason) => Self::of_reason(status.code(), reason, message),
            // The error is not from the authority, or from a newer version.
            None if approval_client::is_temporary(&status) => {
                if let Some(code) = approval_client::http_status(&status) {
                    let why =
                        format!("the authority cannot be reached: its proxy returned HTTP {code}");
                    let unreachable = Some(ConnectionProblem::NotRunning);
                    return Self { unreachable, ..Self::new(Exit::TryAgain, why) };
                }
                let why = root_cause(&status).unwrap_or_else(|| message.to_string());
                let why = format!("the authority cannot be reached: {}", Sentence(&why));
                let unreachable = Some(ConnectionProblem::of(&status));
                Self { unreachable, ..Self::new(Exit::TryAgain, why) }
            }
            None => Self::new(Exit::Failure, message),
        }
    }
}

/// The root cause of a failed connection.
pub(super) fn root_cause(error: &impl std::error::Error) -> Option<String> {
    let mut cause = error.source()?;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    Some(cause.to_string())
}

/// The exit code for each `ErrorReason`, and advice if the authority's message has none.
/// Most reasons have the exit code of their status code.
fn classify(code: Code, reason: ErrorReason) -> (Exit, &'static str) {
    match reason {
        ErrorReason::Unspecified => (Exit::Failure, ""),
        ErrorReason::Unauthenticated => (
            Exit::Credential,
            "yours is unknown or has expired: log in again, or ask for a new token",
        ),
        ErrorReason::RoleMissing => {
            (Exit::Refused, "check --namespace, or ask the policy's maintainer")
        }
        ErrorReason::NotAnApprover => (Exit::Refused, "someone else has to decide"),
        ErrorReason::SelfApproval | ErrorReason::OwnStop => {
            (Exit::Refused, "someone else has to decide")
        }
        ErrorReason::LoginRequired => {
            (Exit::Credential, "run `approvalctl login --again`, then decide")
        }
        ErrorReason::ApprovalNotFound => {
            (Exit::Failure, "check the id and --namespace, and that your role can see it")
        }
        ErrorReason::HashMismatch | ErrorReason::ApprovalStale => {
            (Exit::StateChanged, "nothing was decided: review it again with `show`")
        }
        ErrorReason::IdempotencyKeyReused => (Exit::Usage, KEY_ADVICE),
        ErrorReason::IdempotencyKeySpent => (Exit::StateChanged, KEY_ADVICE),
        ErrorReason::TooManyPending => (Exit::TryAgain, "wait until some are decided"),
        ErrorReason::ActionUnknown
        | ErrorReason::NoRoutes
        | ErrorReason::TooManyStops
        | ErrorReason::WorkspaceDeleted
        | ErrorReason::GroupRequired
        | ErrorReason::NotReviewable
        | ErrorReason::AlreadyCounted => (Exit::Refused, ""),
        ErrorReason::RefusedByPolicy => {
            (Exit::Refused, "nobody can approve it, so do not repeat it or work around it")
        }
        ErrorReason::Stopped => (Exit::Refused, ""),
        ErrorReason::StoppedAfterUse | ErrorReason::RefusedAfterUse => {
            (Exit::Refused, "check whether the operation ran")
        }
        ErrorReason::StopNotFound => (Exit::Failure, ""),
        ErrorReason::ParentNotFound => (Exit::Failure, ""),
        ErrorReason::StoreUnavailable | ErrorReason::OutcomeUnknown | ErrorReason::Internal => {
            (Exit::TryAgain, "try again")
        }
        _ => match code {
            Code::InvalidArgument => (Exit::Usage, ""),
            Code::PermissionDenied => (Exit::Refused, ""),
            Code::FailedPrecondition | Code::Aborted | Code::OutOfRange => (Exit::StateChanged, ""),
            Code::ResourceExhausted | Code::Unavailable | Code::DeadlineExceeded => {
                (Exit::TryAgain, "")
            }
            _ => (Exit::Failure, ""),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn timeout_is_not_blamed_on_tls() {
        for status in [
            Status::deadline_exceeded("no answer in time"),
            Status::from_error(Box::new(tonic::TimeoutExpired(()))),
        ] {
            let failure = CommandFailure::from(status).at("https://approvals.example.com", "");
            assert!(failure.message().contains("may be busy"), "{failure:?}");
        }
    }

    /// The status tests check that every reason is listed here.
    #[test]
    fn documented_exit_codes_match_the_code() {
        let text = include_str!("../../../docs/reference/errors.md");
        let rows = text.lines().filter_map(|line| line.strip_prefix("| "));
        let rows = rows.map(|row| row.split('|').map(str::trim).collect::<Vec<_>>());

        let mut reached = BTreeSet::from([
            0,
            Exit::Held as u8,
            Exit::CommandFailed as u8,
            Exit::ResultUnknown as u8,
        ]);
        let mut described = BTreeSet::new();
        for row in rows {
            match row[..] {
                [code, reason, _, _, exit, ..] if reason.starts_with('`') => {
                    let name = format!("ERROR_REASON_{}", reason.trim_matches('`'));
                    let reason = ErrorReason::from_str_name(&name).expect(&name);
                    let is_named = |one: &Code| {
                        format!("`{one:?}`").eq_ignore_ascii_case(&code.replace('_', ""))
                    };
                    let code = (0..=16).map(Code::from).find(is_named).expect(code);
                    let code = classify(code, reason).0 as u8;
                    assert_eq!(exit, code.to_string(), "{name}");
                    reached.insert(code);
                }
                [exit, _, ""] if exit != "exit" => {
                    described.insert(exit.parse().unwrap());
                }
                _ => {}
            }
        }

        assert_eq!(described, reached);
    }
}
