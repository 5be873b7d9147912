//! Validates the authority's response. It permits an operation only if every field is known and
//! matches the request.

use std::time::Duration;

use super::{Denied, Fault, operation::ValidOperation};
use crate::proto::{Approval, ApprovalState, Outcome, RequireApprovalResponse};

/// A valid answer.
#[derive(Debug)]
pub enum Answer {
    /// Permission, with the approval that was used, or with none if the policy requires none.
    Through(Option<Box<Approval>>),
    /// The approval is pending.
    Pending(Box<Approval>),
    /// An approver denied the request.
    Denied(Denied),
}

/// Validates the response to a request. Fails with [`Fault::Untrue`] if it is inconsistent.
pub fn read(validated: &ValidOperation, answer: RequireApprovalResponse) -> Result<Answer, Fault> {
    let untrue = |why: &str| Fault::Untrue(why.to_owned());
    let outcome = Outcome::try_from(answer.outcome)
        .map_err(|_| Fault::Untrue(format!("unknown outcome {}", answer.outcome)))?;
    let Some(approval) = answer.approval.map(Box::new) else {
        return match outcome {
            Outcome::NotRequired => Ok(Answer::Through(None)),
            _ => Err(untrue("it has no approval")),
        };
    };
    if !matches_operation(&approval, validated) {
        return Err(untrue("its approval is for another operation"));
    }
    let named = &validated.message.approval_id;
    match outcome {
        Outcome::Approved if !named.is_empty() && *named != approval.id => {
            Err(untrue("its approval is not the requested one"))
        }
        Outcome::Approved if approval.state() != ApprovalState::Consumed => {
            Err(untrue("its approval was not consumed"))
        }
        // Anyone who requests the same operation sees its denial, but only the requester sees a
        // permission.
        Outcome::Approved if approval.on_behalf_of != validated.message.on_behalf_of => {
            Err(untrue("its approval was requested on behalf of someone else"))
        }
        Outcome::Approved => Ok(Answer::Through(Some(approval))),
        Outcome::Pending => Ok(Answer::Pending(approval)),
        Outcome::Denied => {
            let retry_after = answer.retry_after.and_then(|after| Duration::try_from(after).ok());
            Ok(Answer::Denied(Denied { approval, retry_after: retry_after.unwrap_or_default() }))
        }
        Outcome::NotRequired => Err(untrue("it includes an approval, although none is required")),
        Outcome::Unspecified => Err(untrue("it has no outcome")),
    }
}

/// Whether an approval is for this operation.
pub(super) fn matches_operation(approval: &Approval, validated: &ValidOperation) -> bool {
    approval.namespace == validated.namespace.as_str()
        && approval.workspace_id == validated.message.workspace_id
        && approval.action == validated.message.action
        && approval.request_hash == validated.hash.to_string()
        && !approval.id.is_empty()
}
