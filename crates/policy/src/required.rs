//! What the rule of an action requires of a request.

use approval_api::{digest::Context, escape::is_blank, json, names::Text};
use approval_core::{
    approval::Operation,
    error::{Error, Violation},
};
use serde_json::Value;

use super::{Policy, Rule, context_fields};

impl Policy {
    /// Checks that a call has the context fields, the reason and the person that the rule requires.
    pub(super) fn check_required(
        &self,
        rule: &Rule,
        operation: &Operation,
        reason: &Text,
    ) -> Result<(), Error> {
        let mut missing = missing_context(rule, operation);
        if rule.require_reason && reason.is_blank() {
            missing.push(Violation {
                field: "reason".to_owned(),
                description: format!("is required for {}", operation.action),
            });
        }
        missing.extend(self.missing_person(rule, operation));
        check_none(missing)
    }

    /// Like [`check_required`](Self::check_required), but without the reason, which is no part of
    /// the operation.
    pub(super) fn check_operation(&self, rule: &Rule, operation: &Operation) -> Result<(), Error> {
        let mut missing = missing_context(rule, operation);
        missing.extend(self.missing_person(rule, operation));
        check_none(missing)
    }

    fn missing_person(&self, rule: &Rule, operation: &Operation) -> Option<Violation> {
        let person = operation.on_behalf_of.as_ref();
        if !rule.require_known_person
            || person.is_some_and(|name| self.people.mentions_listed(name))
        {
            return None;
        }
        Some(Violation {
            field: "on_behalf_of".to_owned(),
            description: format!(
                "must name a person listed in the policy for {}",
                operation.action
            ),
        })
    }
}

fn missing_context(rule: &Rule, operation: &Operation) -> Vec<Violation> {
    let action = &operation.action;
    let fields = rule.required_context.iter().filter(|path| !has(&operation.context, path));
    let mut missing: Vec<Violation> = fields
        .map(|field| Violation {
            field: format!("context.{field}"),
            description: format!("is required for {action}"),
        })
        .collect();
    if !rule.fields.is_empty() {
        let context = context_fields(operation);
        let wrong = rule.fields.iter().filter(|(name, kind)| !kind.matches(context.get(*name)));
        missing.extend(wrong.map(|(name, kind)| Violation {
            field: format!("context.{name}"),
            description: format!("must be {} for {action}", kind.with_article()),
        }));
    }
    missing
}

fn check_none(missing: Vec<Violation>) -> Result<(), Error> {
    if missing.is_empty() { Ok(()) } else { Err(Error::Invalid(missing)) }
}

/// Whether a context has a value at a path. A field's own name can contain dots too.
fn has(context: &Context, path: &str) -> bool {
    context.has(path) || path.contains('.') && has_nested(context, path) == Some(true)
}

/// Whether the value at a dotted path is neither null nor blank. `None` if there is no value.
fn has_nested(context: &Context, path: &str) -> Option<bool> {
    let mut value = json::written(context.as_str().as_bytes()).ok()?;
    for step in path.split('.') {
        value = json::members(value)?.remove(step)?;
    }
    Some(match serde_json::from_str(value.get()).ok()? {
        Value::Null => false,
        Value::String(text) => !is_blank(&text),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => true,
    })
}
