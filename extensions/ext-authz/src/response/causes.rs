//! The rejection for each refusal of the routes, and for each error of the gate.

use approval_api::{
    ext_authz::{PENDING_RETRY_SECONDS, RejectionKind},
    next_step::NextStep,
};
use approval_core::error::Error;
use approval_routes::{Refusal, RefusalKind};
use approval_service::proto::grpc_status;

use super::Rejection;
use crate::wait::request_end;

impl From<Refusal> for Rejection {
    fn from(Refusal { cause, message }: Refusal) -> Self {
        let kind = match cause.kind() {
            RefusalKind::Invalid => RejectionKind::Invalid,
            RefusalKind::Incomplete => RejectionKind::Incomplete,
            RefusalKind::ByPolicy => RejectionKind::RefusedByPolicy,
            RefusalKind::Unlisted => RejectionKind::Refused,
        };
        Self { cause: Some(cause), ..Self::plain(kind, message) }
    }
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Self {
        let why = grpc_status::message(&error);
        let request_end = request_end(&error);
        let next_step = NextStep::after_error(error.kind_and_reason().1, error.cancellation());
        let rejection = match error {
            Error::Invalid(_) => Self::plain(RejectionKind::Invalid, why),
            // The wrapper gets the error, which names the role. A proxy's clients must not read it.
            Error::RoleMissing => Self {
                failure: Some(Box::new(Error::RoleMissing)),
                ..Self::plain(RejectionKind::Refused, why)
            },
            Error::ActionUnknown(_)
            | Error::Stopped { .. }
            | Error::Cancelled(_)
            | Error::WorkspaceDeleted => Self::plain(RejectionKind::Refused, why),
            Error::Refused { reason } => Self::plain(RejectionKind::RefusedByPolicy, reason),
            // The call names an approval that it cannot use. For example, an MCP client names one
            // when it repeats a call after showing the approval's page to its user.
            Error::NotApproved(_) | Error::ApprovalNotFound | Error::OtherOperation => {
                Self::plain(RejectionKind::Repeated, why)
            }
            Error::TooManyPending { .. } => Self {
                retry_after: Some(PENDING_RETRY_SECONDS),
                ..Self::plain(RejectionKind::TooMany, why)
            },
            // Every error refuses the request. The arms above only choose a better message.
            error => Self { failure: Some(Box::new(error)), ..Self::unavailable(why) },
        };
        Self { next_step, request_end, ..rejection }
    }
}
