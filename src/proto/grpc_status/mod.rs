//! Errors as gRPC statuses with rich details. [`approval_core::error`] has the table.

use std::{collections::HashMap, time::Duration};

use approval_api::{
    escape::quoted,
    names::{Namespace, Principal},
};
use approval_core::error::{Error, ErrorKind, Violation};
use approval_engine::auth::{Caller, permissions::Grant};
use approval_runtime::telemetry::traces;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};
use uuid::Uuid;

/// The domain of every `google.rpc.ErrorInfo`.
pub const DOMAIN: &str = "approvals.v1";

/// When to try again after a transient failure.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A message is in the trailers twice, once percent-encoded and once in base64. Most gRPC runtimes
/// accept 8 KiB of trailers, and report more as a transport error without the reason.
/// grpcio 1.86.1 does so at random between 8 and 16 KiB.
const MAX_MESSAGE_BYTES: usize = 1_000;

const MAX_LISTED_GROUPS: usize = 5;

/// The status has an `ErrorInfo`, a `RetryInfo` if a retry can succeed, and a `BadRequest` that
/// names the invalid fields.
pub fn to_status(error: Error) -> Status {
    let message = match error {
        Error::Unauthenticated => {
            format!("{error}, such as the header \"authorization: Bearer TOKEN\"")
        }
        _ => message(&error),
    };
    with_message(&error, message)
}

/// The facts about a caller that explain a missing role.
pub(crate) struct CallerSummary {
    principal: Principal,
    /// The grants of the method that it calls.
    grants: &'static [Grant],
    /// See [`Caller::missing_groups_reason`].
    missing_groups_reason: Option<String>,
    /// See [`groups_without_role`].
    groups_without_role: Option<String>,
}

impl CallerSummary {
    pub(crate) fn of(caller: &Caller) -> Self {
        Self {
            principal: caller.principal().clone(),
            grants: caller.accepted_grants(),
            missing_groups_reason: caller.missing_groups_reason().map(str::to_owned),
            groups_without_role: groups_without_role(caller),
        }
    }

    /// `requester, viewer or admin`. `None` if no role permits the method.
    fn needed_roles(&self) -> Option<String> {
        let roles: Vec<&str> = self.grants.iter().map(|(role, _)| role.as_str()).collect();
        match &roles[..] {
            [] => None,
            [only] => Some((*only).to_owned()),
            [others @ .., last] => Some(format!("{} or {last}", others.join(", "))),
        }
    }
}

/// Lists the first few groups of a caller without any role, so that the caller can spot a
/// different spelling: `corp:Finance, corp:staff`. `None` if the caller has a role, or no groups.
pub fn groups_without_role(caller: &Caller) -> Option<String> {
    let groups = caller.groups();
    if groups.is_empty() || caller.bindings().next().is_some() {
        return None;
    }
    let first = groups.iter().take(MAX_LISTED_GROUPS);
    let names = first.map(|group| quoted(group.as_str())).collect::<Vec<_>>().join(", ");
    Some(match groups.len().saturating_sub(MAX_LISTED_GROUPS) {
        0 => names,
        others => format!("{names} and {others} more"),
    })
}

/// Like [`to_status`], for a caller and the namespace of its request. A missing role or approval
/// is explained by these alone. The cause could reveal whether a workspace exists, or where it is.
pub(crate) fn to_status_for(
    error: Error,
    caller: &CallerSummary,
    namespace: Option<&Namespace>,
) -> Status {
    let place = namespace.map(|name| format!(" in the namespace \"{name}\"")).unwrap_or_default();
    let groups = match (&caller.missing_groups_reason, &caller.groups_without_role) {
        (Some(why), _) => format!("; your token has no groups, because {why}"),
        (None, Some(names)) => format!("; your groups are {names}"),
        (None, None) => String::new(),
    };
    let message = match (&error, caller.needed_roles()) {
        (Error::RoleMissing, Some(roles)) => {
            let principal = quoted(caller.principal.as_str());
            format!("{error}: you are {principal}, and it needs the role {roles}{place}{groups}")
        }
        (Error::NotAnApprover, _) => format!("{error}{groups}"),
        (Error::ApprovalNotFound, _) => format!("{error}{place}"),
        _ => return to_status(error),
    };
    with_message(&error, message)
}

/// The error of a status, if its message should name the call's namespace. Handlers don't add that
/// themselves, so that it reads the same for all of them.
pub(crate) fn error_about_namespace(status: &Status) -> Option<Error> {
    [Error::RoleMissing, Error::ApprovalNotFound].into_iter().find(|error| {
        let (kind, reason) = error.kind_and_reason();
        status.code() == code(kind)
            && status.get_details_error_info().is_some_and(|info| info.reason == reason)
    })
}

fn with_message(error: &Error, mut message: String) -> Status {
    if message.len() > MAX_MESSAGE_BYTES {
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES - '…'.len_utf8()));
        message.push('…');
    }
    let (kind, reason) = error.kind_and_reason();
    let mut details = ErrorDetails::new();
    let cause = error.cancellation().map(|cause| ("cause", cause.to_owned()));
    let metadata = error.metadata().into_iter().chain(cause);
    let metadata: HashMap<_, _> = metadata.map(|(key, value)| (key.to_owned(), value)).collect();
    details.set_error_info(reason, DOMAIN, metadata);
    if kind == ErrorKind::Unavailable || matches!(error, Error::TooManyCalls(_)) {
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
    let field = match error {
        Error::Invalid(violations) => return violations.clone(),
        Error::CursorInvalid => "after_cursor",
        Error::WorkspaceCycle => "workspace.parent_id",
        _ => return Vec::new(),
    };
    vec![Violation { field: field.to_owned(), description: error.to_string() }]
}

fn code(kind: ErrorKind) -> Code {
    match kind {
        ErrorKind::InvalidArgument => Code::InvalidArgument,
        ErrorKind::DeadlineExceeded => Code::DeadlineExceeded,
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
