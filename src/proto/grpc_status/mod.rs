//! Errors as gRPC statuses with rich details. [`approval_core::error`] has the table.

use std::{collections::HashMap, time::Duration};

use approval_api::{
    escape::quoted,
    names::{Namespace, Principal},
};
use approval_core::error::{Error, ErrorKind, Violation};
use approval_engine::auth::permissions::Grant;
use approval_runtime::telemetry::traces;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};
use uuid::Uuid;

/// The domain of every `google.rpc.ErrorInfo`.
pub const DOMAIN: &str = "approvals.v1";

/// When to try again after a transient failure.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The status has an `ErrorInfo`, a `RetryInfo` if a retry can succeed, and a `BadRequest` that
/// names the invalid fields.
pub fn to_status(error: Error) -> Status {
    with_message(&error, message(&error))
}

/// Like [`to_status`], for a caller, the grants of its method and the namespace of its request. A
/// missing role is explained by these alone. The cause could reveal whether a workspace exists, or
/// where it is.
pub(crate) fn to_status_for(
    error: Error,
    principal: &Principal,
    grants: &[Grant],
    namespace: Option<&Namespace>,
) -> Status {
    let roles: Vec<&str> = grants.iter().map(|(role, _)| role.as_str()).collect();
    let roles = match (&error, &roles[..]) {
        (Error::RoleMissing, [only]) => (*only).to_owned(),
        (Error::RoleMissing, [others @ .., last]) => format!("{} or {last}", others.join(", ")),
        _ => return to_status(error),
    };
    let principal = quoted(principal.as_str());
    let place = namespace.map(|name| format!(" in the namespace \"{name}\"")).unwrap_or_default();
    let message = format!("{error}: you are {principal}, and it needs the role {roles}{place}");
    with_message(&error, message)
}

/// Whether a status is that of [`Error::RoleMissing`].
pub(crate) fn is_role_missing(status: &Status) -> bool {
    let (kind, reason) = Error::RoleMissing.kind_and_reason();
    status.code() == code(kind)
        && status.get_details_error_info().is_some_and(|info| info.reason == reason)
}

fn with_message(error: &Error, message: String) -> Status {
    let (kind, reason) = error.kind_and_reason();
    let mut details = ErrorDetails::new();
    let metadata = error.metadata().map(|(key, value)| (key.to_owned(), value));
    details.set_error_info(reason, DOMAIN, HashMap::from_iter(metadata));
    if kind == ErrorKind::Unavailable || *error == Error::TooManyCalls {
        details.set_retry_info(Some(RETRY_AFTER));
    }
    for Violation { field, description } in violations(error) {
        details.add_bad_request_violation(field, description);
    }
    Status::with_error_details(code(kind), message, details)
}

/// The error message for clients. An internal error is logged, and clients get only the trace id,
/// or a new id if there is no trace.
pub fn message(error: &Error) -> String {
    let Error::Internal(cause) = error else { return error.to_string() };
    let trace_id = traces::id().unwrap_or_else(|| Uuid::new_v4().to_string());
    tracing::error!(%trace_id, %cause, "internal error");
    format!("internal error {trace_id}; nothing was allowed")
}

/// The invalid fields. Empty for an error that is not about fields.
fn violations(error: &Error) -> Vec<Violation> {
    let violation_of =
        |field: &str| vec![Violation { field: field.to_owned(), description: error.to_string() }];
    match error {
        Error::Invalid(violations) => violations.clone(),
        Error::CursorInvalid => violation_of("after_cursor"),
        Error::WorkspaceCycle => violation_of("workspace.parent_id"),
        _ => Vec::new(),
    }
}

fn code(kind: ErrorKind) -> Code {
    match kind {
        ErrorKind::InvalidArgument => Code::InvalidArgument,
        ErrorKind::Unauthenticated => Code::Unauthenticated,
        ErrorKind::PermissionDenied => Code::PermissionDenied,
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::FailedPrecondition => Code::FailedPrecondition,
        ErrorKind::Aborted => Code::Aborted,
        ErrorKind::OutOfRange => Code::OutOfRange,
        ErrorKind::ResourceExhausted => Code::ResourceExhausted,
        ErrorKind::Unavailable => Code::Unavailable,
        ErrorKind::Internal => Code::Internal,
    }
}

#[cfg(test)]
mod tests;
