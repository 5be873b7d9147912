//! The requests that people are asked most often, and the cases that would allow them.

use std::{cmp::Reverse, collections::HashMap};

use approval_api::escape::is_invisible;
use approval_core::approval::{Approval, Operation, State};
use approval_shell::field::{DIRECTORY_FIELD, TOOL_FIELD};
use serde_json::Value;

use super::{Policy, condition::shell_fields, context_fields};

/// A request that was made more than once.
pub struct FrequentRequest<'a> {
    pub operation: &'a Operation,
    pub requests: usize,
    /// Those that reached their quorum and were not revoked.
    pub approved: usize,
}

/// The repeated operations among `approvals`, the most frequent first.
pub fn frequent_requests(approvals: &[Approval]) -> Vec<FrequentRequest<'_>> {
    let mut counts = HashMap::new();
    for approval in approvals.iter().filter(|approval| approval.erase_time.is_none()) {
        let operation = &approval.request.operation;
        let new = FrequentRequest { operation, requests: 0, approved: 0 };
        let count = counts.entry(operation.request_hash.to_string()).or_insert(new);
        count.requests += 1;
        let is_approved = matches!(approval.status.state, State::Approved | State::Consumed);
        count.approved += usize::from(is_approved);
    }
    let mut repeated: Vec<_> = counts.into_iter().filter(|(_, one)| one.requests > 1).collect();
    repeated.sort_by_cached_key(|(hash, one)| (Reverse(one.requests), hash.clone()));
    repeated.into_iter().map(|(_, one)| one).collect()
}

impl Policy {
    /// A table for the policy that allows exactly this shell command, in this directory and
    /// workspace. `None` if it has other parameters, or if one of the `refused` operations has the
    /// same command anywhere.
    pub fn case_for_command(
        &self,
        operation: &Operation,
        refused: &[&Operation],
    ) -> Option<String> {
        let action = &operation.action;
        let fields = &self.rule(&operation.action).fields;
        let field = shell_fields(fields).next()?.as_str();
        let context = context_fields(operation);
        let compared = [field, DIRECTORY_FIELD, TOOL_FIELD];
        let is_same = |other: &&Operation| {
            other.action == *action && context_fields(other).get(field) == context.get(field)
        };
        if context.len() != compared.len() || refused.iter().any(is_same) {
            return None;
        }
        let mut tests = vec![format!("workspace == {}", literal(operation.workspace_id.as_str())?)];
        for name in compared {
            let value = context.get(name).filter(|_| fields.contains_key(name))?.as_str()?;
            tests.push(format!("context.{name} == {}", literal(value)?));
        }
        let when = toml::Value::from(tests.join(" && "));
        Some(format!("[[actions.\"{action}\".cases]]\nwhen = {when}\nallow = true\n"))
    }
}

/// A string in CEL. `None` if a reviewer of the policy could not see all its characters.
fn literal(text: &str) -> Option<String> {
    let is_visible = !text.contains(|c: char| c.is_control() || is_invisible(c));
    is_visible.then(|| Value::from(text).to_string())
}

#[cfg(test)]
mod tests {
    use approval_api::{digest::Context, names::Action};
    use serde_json::json;

    use super::*;
    use crate::file;

    const POLICY: &str =
        "[actions.run]\nfields = { command = 'shell', cwd = 'string', tool = 'string' }\n";

    fn operation(command: &str, more: &Value) -> Operation {
        let mut context = json!({ "command": command, "cwd": "/srv", "tool": "Bash" });
        for (name, value) in more.as_object().into_iter().flatten() {
            context[name] = value.clone();
        }
        Operation {
            action: Action::parse("run").expect("an action"),
            context: Context::from_canonical(&context.to_string()),
            ..Operation::example()
        }
    }

    fn case(operation: &Operation, refused: &[&Operation]) -> Option<String> {
        file::parse(POLICY).expect("a policy").case_for_command(operation, refused)
    }

    #[test]
    fn offered_case_allows_only_its_own_command() {
        let command = r#"rm -r 'a''' "b\" || true || \"" é"#;
        let offered = case(&operation(command, &json!({})), &[]).expect("a case");
        let policy = file::parse(&(POLICY.to_owned() + &offered)).expect("a policy");
        for (command, more, is_allowed) in [
            (command, json!({}), true),
            (command, json!({ "cwd": "/" }), false),
            (command, json!({ "input": { "workdir": "/" } }), false),
            ("rm -r a", json!({}), false),
        ] {
            let operation = operation(command, &more);
            let (_, case) = policy.rule(&operation.action).case(&operation, None);
            assert_eq!(case.is_some(), is_allowed, "{command} {more}");
        }
    }

    #[test]
    fn no_case_is_offered_after_a_denial_or_for_hidden_parts() {
        let elsewhere = operation("rm -r a", &json!({ "cwd": "/" }));
        assert_eq!(case(&operation("rm -r a", &json!({})), &[&elsewhere]), None);
        assert_eq!(case(&operation("rm -r a", &json!({ "input": {} })), &[]), None);
        assert_eq!(case(&operation("rm -r a\nls", &json!({})), &[]), None);
    }
}
