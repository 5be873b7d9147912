//! The secrets in a context that cannot be hidden. The formula of a direct context's hash is fixed,
//! and conditions, series and reviewers must see the values that a route reads.

use std::borrow::Cow;

use approval_api::escape::Sentence;
use approval_core::{approval::Operation, error::Violation};
use approval_routes::REQUEST_FIELD;
use approval_secrets::{SecretField, in_context};
use approval_shell::field::is_from_hook;

use crate::Rule;

/// The fields that must not be stored.
///
/// The hook's context and a route's field `request` are not searched, because their secrets are
/// already hidden as far as that is safe. Commands are still visible, and a refusal would
/// make such an operation impossible to approve.
pub(super) fn refused_fields(rule: &Rule, operation: &Operation) -> Vec<Violation> {
    let Operation { action, context, .. } = operation;
    let is_proxied = operation.own_denial_hash().is_some();
    if !is_proxied && is_from_hook(action.as_str(), |name| context.has(name)) {
        return Vec::new();
    }

    let mut exempt = Cow::Borrowed(rule.stored_as_sent.as_slice());
    if is_proxied {
        exempt.to_mut().push(REQUEST_FIELD.to_owned());
    }
    let found = in_context(context.as_str(), |name| rule.fields.contains_key(name), &exempt);

    let mut violations = Vec::new();
    for SecretField { path, exemption, kind } in found {
        let exempt_it =
            format!("add \"{}\" to the `stored_as_sent` of {action}", Sentence(&exemption));
        let remedy = if is_proxied {
            // The backend would take a digest for the secret itself.
            format!("an operator can {exempt_it}, or take the value out of `context` in the policy")
        } else if exemption == "argv" {
            format!(
                "pass it in the environment or in a file instead, or if it is no secret, \
                 {exempt_it}"
            )
        } else {
            format!("send a digest instead, or if it is no secret, {exempt_it}")
        };
        violations.push(Violation {
            field: format!("context.{}", Sentence(&path)),
            description: format!("holds {kind}, which would be stored and shown: {remedy}"),
        });
    }
    violations
}

#[cfg(test)]
mod tests;
