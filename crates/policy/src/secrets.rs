//! The secrets in a direct context. The formula of its hash is fixed, so they cannot be hidden.

use approval_api::escape::Sentence;
use approval_core::{approval::Operation, error::Violation};
use approval_secrets::{SecretField, in_context};
use approval_shell::field::is_from_hook;

use crate::condition::FieldTypes;

/// The fields that must not be stored. The action's `declared` fields are never among them.
///
/// Routes and the hook have already hidden what they safely can. They leave visible whatever could
/// run, and a refusal would make such an operation impossible to approve.
pub(super) fn refused_fields(declared: &FieldTypes, operation: &Operation) -> Vec<Violation> {
    let Operation { action, context, .. } = operation;
    let is_proxied = operation.own_denial_hash().is_some();
    if is_proxied || is_from_hook(action.as_str(), |name| context.has(name)) {
        return Vec::new();
    }

    let mut violations = Vec::new();
    for SecretField { path, kind } in
        in_context(context.as_str(), |name| declared.contains_key(name))
    {
        violations.push(Violation {
            field: format!("context.{}", Sentence(&path)),
            description: format!(
                "holds {kind}, which would be stored and shown: send its name or a digest instead, \
                 or if it is no secret, declare the top-level field in the `fields` of {action}"
            ),
        });
    }
    violations
}
