//! One `[[tests]]` table: an input of `policy explain`, and its expected outcome.

use std::{collections::BTreeMap, fmt::Debug, path::Path};

use anyhow::{Context, Result, anyhow, bail};
use approval_api::names::{Action, Namespace, Principal, Tag, WorkspaceId};
use approval_command::files;
use approval_policy::Policy;
use serde::Deserialize;
use toml::{Spanned, Value};

use crate::policy::{
    config::Config,
    explain::{Explanation, OperationInput, Outcome, RequestInput, parse_context},
};

/// docs/guides/test-a-policy.md describes the keys.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Example {
    pub(super) name: Spanned<String>,
    #[serde(default)]
    tags: Vec<Tag>,

    action: Option<Action>,
    workspace: Option<WorkspaceId>,
    below: Option<Vec<WorkspaceId>>,
    context: Option<Value>,
    namespace: Option<Namespace>,

    method: Option<String>,
    path: Option<String>,
    backend: Option<String>,
    headers: Option<BTreeMap<String, String>>,
    body: Option<String>,

    expect: Outcome,
    approvals_required: Option<u32>,
    approvers_from: Option<Vec<Principal>>,
    self_approval: Option<bool>,
    /// Always compared for a held operation, so that a test notices if a program can approve it.
    reviewer: Option<bool>,
    within_budget: Option<bool>,
    /// Always compared, because a test with a misspelt action could otherwise pass without
    /// reaching the rule that it is meant to protect.
    #[serde(default)]
    unlisted: bool,
}

impl Example {
    /// A message for each key that would have no effect, or could never match.
    pub(super) fn key_errors(&self) -> Vec<String> {
        let operation = (self.action.is_some(), "action");
        let request = (self.method.is_some(), "method");
        let hold = (self.expect == Outcome::Hold, "expect = \"hold\"");
        let allow = (self.expect == Outcome::Allow, "expect = \"allow\"");

        let mut errors = Vec::new();
        for (key, is_set, (applies, condition)) in [
            ("workspace", self.workspace.is_some(), operation),
            ("below", self.below.is_some(), operation),
            ("context", self.context.is_some(), operation),
            ("namespace", self.namespace.is_some(), operation),
            ("path", self.path.is_some(), request),
            ("backend", self.backend.is_some(), request),
            ("headers", self.headers.is_some(), request),
            ("body", self.body.is_some(), request),
            ("expect = \"pass\"", self.expect == Outcome::Pass, request),
            ("approvals_required", self.approvals_required.is_some(), hold),
            ("approvers_from", self.approvers_from.is_some(), hold),
            ("self_approval", self.self_approval.is_some(), hold),
            ("reviewer", self.reviewer.is_some(), hold),
            ("within_budget", self.within_budget.is_some(), allow),
        ] {
            if is_set && !applies {
                errors.push(format!("{key} applies only to a test with {condition}"));
            }
        }

        if self.approvals_required == Some(0) {
            errors.push("approvals_required must be at least 1".to_owned());
        }
        errors
    }

    /// A body's file name is relative to the directory of `test_file`.
    pub(super) fn explain(
        &self,
        policy: &Policy,
        config: Option<&Config>,
        test_file: &Path,
    ) -> Result<Explanation> {
        match (&self.action, &self.workspace, &self.method, &self.path) {
            (Some(action), Some(workspace_id), None, None) => {
                let operation = OperationInput {
                    namespace: self.namespace.clone().unwrap_or(Namespace::parse("default")?),
                    workspace_id: workspace_id.clone(),
                    ancestors: self.below.clone().unwrap_or_default(),
                    action: action.clone(),
                    context: parse_context(&self.context_json()?)
                        .map_err(|why| anyhow!("context: {why}"))?,
                };
                operation.explain(policy, &self.tags)
            }
            (None, None, Some(method), Some(path)) => {
                let request = RequestInput {
                    method: method.clone(),
                    path: path.clone(),
                    backend: self.backend.clone(),
                    headers: self.headers.clone().unwrap_or_default().into_iter().collect(),
                    body: self.read_body(test_file)?,
                };
                request.explain(policy, config, &self.tags, "backend")
            }
            _ => bail!("a test needs either action and workspace, or method and path"),
        }
    }

    fn context_json(&self) -> Result<String> {
        match &self.context {
            None => Ok("{}".to_owned()),
            Some(Value::String(json)) => Ok(json.clone()),
            Some(value) if has_json_form(value) => Ok(serde_json::to_string(value)?),
            Some(_) => bail!("context: JSON has no dates, inf or nan, so put the value in quotes"),
        }
    }

    fn read_body(&self, test_file: &Path) -> Result<Vec<u8>> {
        let body = self.body.as_deref().unwrap_or_default();
        match body.strip_prefix('@') {
            Some(name) => std::fs::read(files::path_beside(test_file, name))
                .with_context(|| format!("cannot read {name}")),
            None => Ok(body.as_bytes().to_vec()),
        }
    }

    /// Returns the expected and the actual value of each failed expectation.
    pub(super) fn differences(&self, actual: &Explanation) -> Vec<(String, String)> {
        if self.expect != actual.outcome {
            return vec![(self.expect.as_str().to_owned(), actual.outcome.as_str().to_owned())];
        }
        let mut differences = vec![
            difference("unlisted", Some(self.unlisted), actual.is_unlisted),
            difference("within_budget", self.within_budget, actual.terms.is_some()),
        ];
        if let Some(terms) = &actual.terms {
            let groups = self.approvers_from.as_deref().map(sorted);
            // An operation that is over its budget always needs a person.
            let has_reviewer = terms.allows_reviewer && terms.charges.is_empty();
            differences.extend([
                difference("approvals_required", self.approvals_required, terms.approvals_required),
                difference("approvers_from", groups, sorted(&terms.approvers_from)),
                difference("self_approval", self.self_approval, terms.self_approval),
                difference("reviewer", self.reviewer.or(Some(false)), has_reviewer),
            ]);
        }
        differences.into_iter().flatten().collect()
    }
}

fn difference<T: Debug + PartialEq>(
    key: &str,
    expected: Option<T>,
    actual: T,
) -> Option<(String, String)> {
    let expected = expected.filter(|expected| *expected != actual)?;
    Some((format!("{key} = {expected:?}"), format!("{key} = {actual:?}")))
}

fn sorted(groups: &[Principal]) -> Vec<Principal> {
    let mut groups = groups.to_vec();
    groups.sort();
    groups
}

/// Serialising any other value would silently turn it into an object or null.
fn has_json_form(value: &Value) -> bool {
    match value {
        Value::String(_) | Value::Integer(_) | Value::Boolean(_) => true,
        Value::Float(number) => number.is_finite(),
        Value::Datetime(_) => false,
        Value::Array(items) => items.iter().all(has_json_form),
        Value::Table(fields) => fields.values().all(has_json_form),
    }
}
