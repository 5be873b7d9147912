//! Validates the authority's response. It permits an operation only if every field is known and
//! matches the request.

use approval_api::proto::checked_duration;

use super::{Denied, Error, operation::ValidOperation};
use crate::proto::{Approval, ApprovalState, Outcome, RequireApprovalResponse};

/// The meaning of a valid response.
#[derive(Debug)]
pub enum Answer {
    /// Permission, with the approval that was used, or with none if the policy requires none.
    Permitted(Option<Box<Approval>>),
    /// The approval is pending.
    Pending(Box<Approval>),
    /// An approver denied the request.
    Denied(Denied),
}

/// Validates the response to a request.
///
/// # Errors
///
/// Fails with [`Error::InvalidResponse`] if it is inconsistent.
pub fn validate(
    validated: &ValidOperation,
    response: RequireApprovalResponse,
) -> Result<Answer, Error> {
    let outcome = Outcome::try_from(response.outcome)
        .map_err(|_| Error::InvalidResponse(format!("unknown outcome {}", response.outcome)))?;
    let Some(approval) = response.approval.map(Box::new) else {
        return match outcome {
            Outcome::NotRequired => Ok(Answer::Permitted(None)),
            _ => Err(invalid("it has no approval")),
        };
    };
    if !matches_operation(&approval, validated) {
        return Err(invalid("its approval is for another operation"));
    }

    let approval_id = &validated.message.approval_id;
    match outcome {
        Outcome::Approved if !approval_id.is_empty() && *approval_id != approval.id => {
            Err(invalid("its approval is not the requested one"))
        }
        Outcome::Approved if approval.state() != ApprovalState::Consumed => {
            Err(invalid("its approval was not consumed"))
        }
        // Anyone who requests the same operation sees its denial, but only the requester sees a
        // permission.
        Outcome::Approved if approval.on_behalf_of != validated.message.on_behalf_of => {
            Err(invalid("its approval was requested on behalf of someone else"))
        }
        Outcome::Approved => Ok(Answer::Permitted(Some(approval))),
        Outcome::Pending => Ok(Answer::Pending(approval)),
        Outcome::Denied => {
            let retry_after = response.retry_after.and_then(checked_duration);
            Ok(Answer::Denied(Denied { approval, retry_after: retry_after.unwrap_or_default() }))
        }
        Outcome::NotRequired => Err(invalid("it includes an approval, although none is required")),
        Outcome::Unspecified => Err(invalid("it has no outcome")),
    }
}

fn invalid(why: &str) -> Error {
    Error::InvalidResponse(why.to_owned())
}

/// Whether an approval is for this operation.
pub(super) fn matches_operation(approval: &Approval, validated: &ValidOperation) -> bool {
    approval.namespace == validated.namespace.as_str()
        && approval.workspace_id == validated.message.workspace_id
        && approval.action == validated.message.action
        && approval.request_hash == validated.hash.to_string()
        && !approval.id.is_empty()
}
