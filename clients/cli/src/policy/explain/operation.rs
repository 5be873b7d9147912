//! `policy explain --action`: prints the terms of an operation, who can approve it, and why.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow};
use approval_api::{
    digest::Context,
    escape::Sentence,
    json,
    names::{Action, Namespace, OnBehalfOf, Principal, Tag, Text, WorkspaceId},
};
use approval_core::{
    approval::{Operation, Terms, describe_quorum, workspace::Placement},
    error::Error,
};
use approval_policy::{Case, CaseMatch, CaseTerms, Policy, Requirement, groups_in};
use approval_routes::{GatedRequest, REQUEST_FIELD};
use serde_json::Value;

use super::{Explanation, Outcome, budgets};

/// The operation on the command line.
#[derive(clap::Args)]
#[group(skip)]
pub(super) struct OperationArgs {
    /// Explain an operation with this action, instead of an HTTP request.
    #[arg(long, value_name = "NAME", requires = "workspace", value_parser = |name: &str| Action::parse(name))]
    action: Option<Action>,
    /// The workspace of the operation.
    #[arg(long, value_name = "ID", requires = "action", value_parser = |id: &str| WorkspaceId::parse(id))]
    workspace: Option<WorkspaceId>,
    /// An ancestor of the workspace, nearest first; can be repeated.
    #[arg(long = "below", value_name = "ID", requires = "action", value_parser = |id: &str| WorkspaceId::parse(id))]
    above: Vec<WorkspaceId>,
    /// The context of the operation, as JSON.
    #[arg(long, value_name = "JSON", default_value = "{}", hide_default_value = true)]
    context: String,
    /// The namespace of the operation.
    #[arg(long, default_value = "default", value_parser = |name: &str| Namespace::parse(name))]
    namespace: Namespace,
}

impl OperationArgs {
    /// `None` if the command line names no operation.
    pub(super) fn input(self) -> Result<Option<OperationInput>> {
        let (Some(action), Some(workspace_id)) = (self.action, self.workspace) else {
            return Ok(None);
        };
        let context = parse_context(&self.context).map_err(|why| anyhow!("--context {why}"))?;
        Ok(Some(OperationInput {
            namespace: self.namespace,
            workspace_id,
            ancestors: self.above,
            action,
            context,
        }))
    }
}

/// The error continues a sentence that starts with the name of the option.
pub(in crate::policy) fn parse_context(text: &str) -> Result<Context> {
    let value = json::parse(text.as_bytes())?;
    let fields = value.as_object().cloned().ok_or_else(|| anyhow!("must be an object"))?;
    Ok(Context::new(fields)?)
}

pub(in crate::policy) struct OperationInput {
    pub namespace: Namespace,
    pub workspace_id: WorkspaceId,
    /// Nearest first.
    pub ancestors: Vec<WorkspaceId>,
    pub action: Action,
    pub context: Context,
}

impl OperationInput {
    pub(in crate::policy) fn explain(self, policy: &Policy, tags: &[Tag]) -> Result<Explanation> {
        let Self { namespace, workspace_id, ancestors, action, context } = self;
        let nobody = Principal::parse("tokens:nobody").map_err(|error| anyhow!(error))?;
        let operation =
            Operation::new(workspace_id.clone(), action, context, nobody, example_person(policy));
        let path = [vec![workspace_id], ancestors].concat();
        let placement = Placement { path, tags: tags.iter().cloned().collect() };
        Ok(explain(policy, &namespace, &operation, &placement))
    }
}

fn explain(
    policy: &Policy,
    namespace: &Namespace,
    operation: &Operation,
    placement: &Placement,
) -> Explanation {
    let Operation { action, workspace_id, .. } = operation;
    let path = &placement.path;
    let what = format!("{action} in {}", Sentence(workspace_id.as_str()));
    // Whether there is a reason does not matter here.
    let reason = Text::parse("any").unwrap_or_else(|_| Text::empty());

    let mut explanation = match policy.requirement(operation, None, &reason, Some(placement)) {
        Ok(Requirement::Gated(Terms { refusal: Some(why), .. })) => {
            let text = format!("refuse: {what}, because the policy refuses it: {}", Sentence(&why));
            return Explanation::new(Outcome::Refuse, text);
        }
        Ok(Requirement::Gated(terms)) if !terms.secret_fields.is_empty() => {
            let text = format!("refuse: {what}. {}", Error::Invalid(terms.secret_fields));
            return Explanation::new(Outcome::Invalid, text);
        }
        Ok(Requirement::Gated(terms)) => {
            let terms =
                Terms { approvers_from: groups_in(&terms.approvers_from, namespace), ..terms };
            let hold =
                format!("until {}\n{}", people(&terms), approvers(policy, namespace, action, path));
            budgets::explain(policy, operation, terms, &what, &hold)
        }
        Ok(Requirement::Exempt) => {
            Explanation::new(Outcome::Allow, format!("allow: {what} needs no approval"))
        }
        Ok(Requirement::Unlisted) => {
            let text =
                format!("allow: {what} needs no approval, because the policy does not list it");
            return Explanation::unlisted(Outcome::Allow, text);
        }
        Err(Error::ActionUnknown(_)) => {
            let text = format!("refuse: {what}, because the policy does not list the action");
            return Explanation::unlisted(Outcome::Refuse, text);
        }
        Err(error) => {
            let text = format!("refuse: {what}. {}", Sentence(&error.to_string()));
            return Explanation::new(Outcome::Invalid, text);
        }
    };

    let text = &mut explanation.text;
    if path.len() == 1 && placement.tags.is_empty() && policy.reads_placement(action) {
        text.push_str("\nassuming the workspace has no ancestors or tags: see --below and --tags");
    }
    text.push_str(&amounts(policy, operation));
    text.push_str(&case_explanation(policy, operation, placement, None));
    explanation
}

/// A line for each amount of money, so that the policy's author can check its scale.
pub(super) fn amounts(policy: &Policy, operation: &Operation) -> String {
    let amounts = policy.amounts(operation).into_iter();
    amounts.map(|(name, amount)| format!("\n{name} is shown as {amount}")).collect()
}

/// The case that sets the terms, or why none does. Each sentence is on its own line. `gated` is set
/// for a proxied request.
pub(super) fn case_explanation(
    policy: &Policy,
    operation: &Operation,
    placement: &Placement,
    gated: Option<&GatedRequest>,
) -> String {
    let Some(rule) = policy.actions().get(&operation.action).filter(|rule| !rule.cases.is_empty())
    else {
        return String::new();
    };

    let mut text = String::new();
    let mut has_budget = false;
    let proxied = gated.map(GatedRequest::proxied);
    for (number, (case, fit)) in rule
        .cases
        .iter()
        .zip(rule.match_cases(operation, proxied.as_ref(), Some(placement)))
        .enumerate()
    {
        let number = number + 1;
        let when = case.when.text();
        match (fit, &case.terms) {
            (CaseMatch::No, _) => {
                let values = values_read(case, operation);
                text += &format!("\ncase {number} does not match{}: {when}", Sentence(&values));
            }
            (CaseMatch::Unread(fields), _) => {
                let effect = if case.reviewer { "let a reviewer decide" } else { "allow it" };
                // `rest` is the field with the remaining parts of a proxied request.
                let (rest, named): (Vec<&str>, Vec<&str>) =
                    fields.iter().map(String::as_str).partition(|name| {
                        *name == REQUEST_FIELD && operation.own_denial_hash().is_some()
                    });
                if !named.is_empty() {
                    text += &format!(
                        "\ncase {number} would {effect}, but does not read these context \
                         fields: {}. If they do not matter, list them in extra_fields",
                        Sentence(&named.join(", "))
                    );
                }
                if !rest.is_empty()
                    && let Some(gated) = gated
                {
                    text += &format!(
                        "\ncase {number} would {effect}, but the route neither reads nor ignores {}",
                        Sentence(&gated.undeclared.join(", "))
                    );
                }
            }
            (CaseMatch::Yes, CaseTerms::Allow) if case.budget.is_some() => {
                text += &format!("\ncase {number} allows it within a budget: {when}");
                has_budget = true;
            }
            (CaseMatch::Yes, CaseTerms::Allow) => {
                return format!("{text}\nbecause case {number} allows it: {when}");
            }
            (CaseMatch::Yes, CaseTerms::Approvals { self_approval, .. }) => {
                if *self_approval {
                    text += "\nthe person in on_behalf_of may approve it too";
                }
                return format!("{text}\nbecause case {number} applies: {when}");
            }
            (CaseMatch::Unknown, _) => break,
        }
    }

    if has_budget {
        return format!("{text}\nover the budget, the action's own rule applies");
    }
    let count = rule.cases.len();
    format!("{text}\nbecause none of the {count} cases matches, so the action's own rule applies")
}

/// The context fields that a case reads or sums, as in ` with amount = 50`.
fn values_read(case: &Case, operation: &Operation) -> String {
    let context: Value = serde_json::from_str(operation.context.as_str()).unwrap_or_default();
    let sum = case.budget.as_ref().and_then(|budget| budget.sum.as_ref());
    let names: BTreeSet<&String> = case.when.reads.iter().chain(sum).collect();
    let values: Vec<String> =
        names.iter().map(|name| format!("{name} = {}", context[name])).collect();
    if values.is_empty() { String::new() } else { format!(" with {}", values.join(", ")) }
}

/// An example of a person on whose behalf an operation may be requested.
pub(super) fn example_person(policy: &Policy) -> Option<OnBehalfOf> {
    let listed = policy.people().listed.first().map(|person| person.name.as_str());
    OnBehalfOf::parse(listed.unwrap_or("somebody")).ok()
}

/// How many people must approve, and of which groups.
pub(super) fn people(terms: &Terms) -> String {
    let count = match terms.approvals_required {
        1 if terms.allows_reviewer && terms.charges.is_empty() => {
            "1 person or a reviewer program has approved it".to_owned()
        }
        1 => "1 person has approved it".to_owned(),
        count => format!("{count} people have approved it"),
    };
    describe_quorum(count, &terms.approvers_from)
}

/// The principals and groups that can approve.
fn approvers(
    policy: &Policy,
    namespace: &Namespace,
    action: &Action,
    path: &[WorkspaceId],
) -> String {
    let (principals, groups) = policy.approvers(namespace, action, path);
    let groups = groups.iter().map(|group| format!("the group {group}"));
    let mut names: Vec<String> = groups.chain(principals.iter().map(ToString::to_string)).collect();
    names.sort();
    match names.as_slice() {
        [] => "approvers: none, so it waits until it expires".to_owned(),
        names => format!("approvers: {}", names.join(", ")),
    }
}
