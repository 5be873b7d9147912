//! Errors as gRPC statuses with rich details. [`approval_core::error`] has the table.

use std::{collections::HashMap, time::Duration};

use approval_core::error::{Error, Kind, Violation};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};
use uuid::Uuid;

use crate::telemetry::traces;

/// The domain of every `google.rpc.ErrorInfo`.
pub const DOMAIN: &str = "approvals.v1";

/// When to try again after a failure that passes.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The status has an `ErrorInfo`, a `RetryInfo` if a retry can succeed, and a `BadRequest` that names
/// the invalid fields.
pub fn to_status(error: Error) -> Status {
    let (kind, reason) = error.kind_and_reason();
    let mut details = ErrorDetails::new();
    let metadata = error.metadata().map(|(key, value)| (key.to_owned(), value));
    details.set_error_info(reason, DOMAIN, HashMap::from_iter(metadata));
    if kind == Kind::Unavailable || error == Error::TooManyCalls {
        details.set_retry_info(Some(RETRY_AFTER));
    }
    for Violation { field, description } in violations(&error) {
        details.add_bad_request_violation(field, description);
    }
    Status::with_error_details(code(kind), message(&error), details)
}

/// The text of an error for clients. A fault of this service goes into the log, and clients get
/// only the id of the trace, or a new id if there is none.
pub(crate) fn message(error: &Error) -> String {
    let Error::Internal(fault) = error else { return error.to_string() };
    let trace_id = traces::id().unwrap_or_else(|| Uuid::new_v4().to_string());
    tracing::error!(%trace_id, %fault, "internal error");
    format!("internal error {trace_id}; nothing was allowed")
}

/// The fields that are to blame, for an error that blames fields.
fn violations(error: &Error) -> Vec<Violation> {
    let blame =
        |field: &str| vec![Violation { field: field.to_owned(), description: error.to_string() }];
    match error {
        Error::Invalid(violations) => violations.clone(),
        Error::CursorInvalid => blame("after_cursor"),
        Error::WorkspaceCycle => blame("workspace.parent_id"),
        _ => Vec::new(),
    }
}

fn code(kind: Kind) -> Code {
    match kind {
        Kind::InvalidArgument => Code::InvalidArgument,
        Kind::Unauthenticated => Code::Unauthenticated,
        Kind::PermissionDenied => Code::PermissionDenied,
        Kind::NotFound => Code::NotFound,
        Kind::FailedPrecondition => Code::FailedPrecondition,
        Kind::Aborted => Code::Aborted,
        Kind::OutOfRange => Code::OutOfRange,
        Kind::ResourceExhausted => Code::ResourceExhausted,
        Kind::Unavailable => Code::Unavailable,
        Kind::Internal => Code::Internal,
    }
}

#[cfg(test)]
mod tests;
