//! How the current policy treats a request that was recorded earlier.
//!
//! This informs approvers, and is best effort. Only the gate sees the call itself.

use approval_core::{
    approval::{Operation, Proxied, Request, Terms, workspace::Placement},
    error::Error,
};

use super::{Policy, Requirement, groups_in};

/// Why a decision on a request no longer has its usual effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyChange {
    /// The next call cancels the request, because its terms are too weak.
    Stricter,
    /// The operation is refused for this reason.
    Refused(String),
    /// The operation needs no approval, so a denial does not prevent it.
    Allowed,
    /// Whether it needs one depends on facts about a proxied request that are not stored.
    MaybeAllowed,
}

impl PolicyChange {
    /// The error for approving the request, if it could never run.
    pub fn into_error(self) -> Option<Error> {
        match self {
            Self::Stricter => Some(Error::TermsOutdated),
            Self::Refused(reason) => Some(Error::Refused { reason }),
            Self::Allowed | Self::MaybeAllowed => None,
        }
    }
}

impl Policy {
    /// How the policy has changed for a request. `placement` is as for [`Policy::requirement`].
    pub fn change_since(
        &self,
        request: &Request,
        placement: Option<&Placement>,
    ) -> Option<PolicyChange> {
        if request.policy_digest == self.digest {
            return None;
        }

        let operation = &request.operation;
        if self.has_refusals()
            && let Some(reason) = self.refusal(operation, placement)
        {
            return Some(PolicyChange::Refused(reason));
        }

        let is_proxied = operation.own_denial_hash().is_some();
        match self.mildest_requirement(operation, is_proxied, placement) {
            Ok(Requirement::Gated(terms)) => {
                // An ambiguous request gets the action's own terms. If it meets those, the gate may
                // keep it, so approvers must be able to approve it.
                let may_be_kept = is_proxied && !are_stricter(self.base_terms(operation), request);
                if are_stricter(terms, request) && !may_be_kept {
                    Some(PolicyChange::Stricter)
                } else {
                    None
                }
            }
            // The routes decide what happens to the requests of a removed action.
            Ok(Requirement::Unlisted | Requirement::Exempt) | Err(Error::ActionUnknown(_))
                if is_proxied =>
            {
                Some(PolicyChange::MaybeAllowed)
            }
            Ok(Requirement::Unlisted | Requirement::Exempt) => Some(PolicyChange::Allowed),
            Err(Error::ActionUnknown(_)) => {
                Some(PolicyChange::Refused("the action is no longer listed".to_owned()))
            }
            Err(error) => Some(PolicyChange::Refused(error.to_string())),
        }
    }

    /// The mildest requirement that the next call for an operation can have. That call can bring a
    /// reason, even if the recorded request has none.
    fn mildest_requirement(
        &self,
        operation: &Operation,
        is_proxied: bool,
        placement: Option<&Placement>,
    ) -> Result<Requirement, Error> {
        let Some(rule) = self.gating_rule(&operation.action)? else {
            return Ok(Requirement::Unlisted);
        };
        self.check_operation(rule, operation)?;
        let proxied = is_proxied.then(|| Proxied { is_fully_declared: true, ..Proxied::default() });
        Ok(self.choose_terms(rule, operation, proxied.as_ref(), placement))
    }

    /// Whether [`Policy::change_since`] may forbid approving a request, whatever its placement is.
    pub fn may_have_outdated(&self, request: &Request) -> bool {
        request.policy_digest != self.digest
            && (self.reads_placement(&request.operation.action)
                || self.change_since(request, None).and_then(PolicyChange::into_error).is_some())
    }
}

/// Compares the terms with those of a request, after replacing `{namespace}` in their groups.
fn are_stricter(terms: Terms, request: &Request) -> bool {
    let approvers_from = groups_in(&terms.approvers_from, &request.namespace);
    let terms = Terms { approvers_from, ..terms };
    terms.are_stricter_than(request)
}

#[cfg(test)]
mod tests {
    use approval_api::digest::RequestHash;
    use approval_core::approval::Approval;

    use super::{PolicyChange::*, *};

    #[test]
    fn only_certain_changes_are_claimed_for_a_proxied_request() {
        let direct = Approval::example();
        let proxied = Approval::example().with_request(|request| {
            request.operation.denial_hash = RequestHash::from_bytes(&[7; 32]).unwrap();
        });
        let removed = Refused("the action is no longer listed".to_owned());

        for (text, expected) in [
            ("[actions.delete_workspace]", [None, None]),
            (
                "[actions.delete_workspace]\napprovals_required = 2",
                [Some(Stricter), Some(Stricter)],
            ),
            (
                "[[actions.delete_workspace.cases]]\nwhen = \"workspace == 'ws-1'\"\nallow = true",
                [Some(Allowed), Some(MaybeAllowed)],
            ),
            ("unlisted_actions = 'refuse'\n[actions.other]", [Some(removed), Some(MaybeAllowed)]),
        ] {
            let policy: Policy = crate::file::parse(&format!("{text}\n")).unwrap();
            let changes = [&direct, &proxied].map(|one| policy.change_since(&one.request, None));
            assert_eq!(changes, expected, "{text}");
        }
    }
}
