//! The secrets in a direct context. The formula of its hash is fixed, so they cannot be hidden.

use approval_api::escape::Sentence;
use approval_core::{approval::Operation, error::Violation};
use approval_secrets::{SecretField, in_context};
use approval_shell::field::is_from_hook;

use crate::Rule;

/// The fields that must not be stored.
///
/// Routes and the hook have already hidden what they safely can. They leave visible whatever could
/// run, and a refusal would make such an operation impossible to approve.
pub(super) fn refused_fields(rule: &Rule, operation: &Operation) -> Vec<Violation> {
    let Operation { action, context, .. } = operation;
    let is_proxied = operation.own_denial_hash().is_some();
    if is_proxied || is_from_hook(action.as_str(), |name| context.has(name)) {
        return Vec::new();
    }

    let found =
        in_context(context.as_str(), |name| rule.fields.contains_key(name), &rule.stored_as_sent);
    let mut violations = Vec::new();
    for SecretField { path, exemption, kind } in found {
        let remedy = if exemption == "argv" {
            "pass it in the environment or in a file instead"
        } else {
            "send a digest instead"
        };
        violations.push(Violation {
            field: format!("context.{}", Sentence(&path)),
            description: format!(
                "holds {kind}, which would be stored and shown: {remedy}, or if it is no secret, \
                 add \"{}\" to the `stored_as_sent` of {action}",
                Sentence(&exemption)
            ),
        });
    }
    violations
}

#[cfg(test)]
mod tests;
