//! Conditions under which an action is refused without asking anybody: `[[actions.NAME.refuse]]`.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use approval_api::names::{Action, Text};
use approval_core::approval::{Operation, Proxied, workspace::Placement};
use approval_routes::{
    Cause, HttpRequest, REQUEST_FIELD, Refusal, Settings, Treatment, backend::Backends,
};
use approval_shell::RuleSet;
use serde::Deserialize;
use toml::Spanned;

use super::{
    Policy, Rule,
    case::context_fields,
    condition::{Condition, ConditionInputs, FieldTypes},
};
use crate::parse::document::FileErrors;

/// A condition under which no case, budget or approval allows an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionRefusal {
    pub when: Condition,
    /// The explanation that the requester reads. Never blank.
    pub reason: Text,
}

/// A refusal as the policy file writes it.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RefusalTable {
    when: Spanned<String>,
    reason: Text,
}

impl RefusalTable {
    pub(super) fn compile(
        &self,
        fields: &FieldTypes,
        shell_rules: &Arc<RuleSet>,
        errors: &mut FileErrors<'_>,
    ) -> Option<ActionRefusal> {
        let span = self.when.span();
        check_reason(&self.reason, &span, errors);
        let when = Condition::parse_refusal(self.when.get_ref(), fields, shell_rules);
        let when = when.map_err(|why| errors.add(&span, format!("the condition {why}"))).ok()?;
        Some(ActionRefusal { when, reason: self.reason.clone() })
    }
}

pub(super) fn check_reason(reason: &Text, span: &Range<usize>, errors: &mut FileErrors<'_>) {
    if reason.is_blank() {
        errors.add(span, "a refusal needs a reason, which the requester reads");
    }
}

impl Rule {
    /// The reason of the first refusal whose condition is true, or cannot be evaluated.
    ///
    /// Like a stop, a refusal applies to each of [`Operation::workspaces`]. The context of an
    /// [ambiguous](Proxied::is_ambiguous) request may not be what the backend reads, so no
    /// condition on it can be evaluated.
    pub(super) fn refusal(
        &self,
        operation: &Operation,
        proxied: Option<&Proxied>,
        placement: Option<&Placement>,
    ) -> Option<String> {
        if self.refusals.is_empty() {
            return None;
        }

        let context = context_fields(operation);
        // GraphQL's further arguments rule out cases, but cannot change one that the rule names.
        let is_graphql =
            context.get(REQUEST_FIELD).is_some_and(|request| request["field"].is_string());
        let is_ambiguous = proxied.is_some_and(|proxied| proxied.is_ambiguous);

        self.refusals.iter().find_map(|ActionRefusal { when, reason }| {
            let mut results = operation.workspaces(proxied).map(|workspace| {
                when.holds(
                    &ConditionInputs { workspace, placement, context: &context },
                    &self.fields,
                )
            });
            let is_unreliable = is_ambiguous && !is_graphql && !when.reads.is_empty();
            match results.find(|result| *result != Some(false)) {
                Some(Some(_)) => Some(reason.to_string()),
                None if !is_unreliable => None,
                Some(None) | None => {
                    Some(format!("{reason} (the condition cannot be evaluated for this request)"))
                }
            }
        })
    }
}

impl Policy {
    /// Whether any action, route, tool or GraphQL rule refuses anything.
    pub fn has_refusals(&self) -> bool {
        self.has_refusals
    }

    pub(super) fn any_refusal(actions: &BTreeMap<Action, Rule>, backends: &Backends) -> bool {
        let mut effects = backends.iter().flat_map(|backend| backend.routes.effects());
        actions.values().any(|rule| !rule.refusals.is_empty())
            || effects.any(|effect| effect.refuse_rule().is_some())
    }

    /// Why this policy refuses a recorded operation, which may predate it. `placement` is as for
    /// [`Policy::requirement`].
    pub fn refusal(&self, operation: &Operation, placement: Option<&Placement>) -> Option<String> {
        let of_action = self.rule(&operation.action).refusal(operation, None, placement);
        of_action.or_else(|| self.route_refusal(operation))
    }

    /// The reason of the route, tool or GraphQL rule that would refuse a recorded operation, if it
    /// came through a proxy. Only its method, path, tool and top-level field are matched.
    pub fn route_refusal(&self, operation: &Operation) -> Option<String> {
        let context = context_fields(operation);
        let text = |name: &str| context.get(REQUEST_FIELD)?.get(name)?.as_str();
        let routes = &self.backends().get(text("backend")).ok()?.routes;

        if let Some(tool) = text("tool") {
            return routes.tool_refusal(tool).map(|refuse| refuse.reason.to_string());
        }
        let rule = text("field").and_then(|field| routes.graphql.as_ref()?.rule(field));
        if let Some(refuse) = rule.and_then(|rule| rule.effect.refuse_rule()) {
            return Some(refuse.reason.to_string());
        }

        let method = text("method")?;
        let target = text("path")?;
        let request = HttpRequest { method, target, ..HttpRequest::default() };
        match routes.gating(&request, &Settings::default()).0 {
            Treatment::Refused(Refusal { cause: Cause::Policy, message }) => Some(message),
            Treatment::Refused(_) | Treatment::Gated(_) | Treatment::Ungated => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use approval_api::{
        digest::Context,
        names::{Action, Principal, WorkspaceId},
    };

    use super::*;
    use crate::{Requirement, file};

    const POLICY: &str = r#"
[actions.refund]
fields = { amount = "number" }
[[actions.refund.cases]]
when = "context.amount < 20"
allow = true
[[actions.refund.refuse]]
when = "context.amount < 0"
reason = "negative"
[[actions.refund.refuse]]
when = "workspace == 'prod'"
reason = "not in prod"

[[actions.drop.refuse]]
when = "'prod' in path"
reason = "below prod"
"#;

    fn id(name: &str) -> WorkspaceId {
        WorkspaceId::parse(name).unwrap()
    }

    fn below(parent: &str) -> Placement {
        Placement { path: vec![id("w1"), id(parent)], ..Placement::default() }
    }

    fn operation(workspace: &str, action: &str, amount: i32) -> Operation {
        let context = Context::from_canonical(&format!(r#"{{"amount":{amount}}}"#));
        let requester = Principal::parse("tokens:agent").unwrap();
        Operation::new(id(workspace), Action::parse(action).unwrap(), context, requester, None)
    }

    fn outcome(operation: &Operation, placement: Option<&Placement>) -> String {
        proxied_outcome(operation, None, placement)
    }

    fn proxied_outcome(
        operation: &Operation,
        proxied: Option<&Proxied>,
        placement: Option<&Placement>,
    ) -> String {
        match file::parse(POLICY)
            .unwrap()
            .requirement(operation, proxied, &Text::empty(), placement)
            .unwrap()
        {
            Requirement::Gated(terms) => terms.refusal.unwrap_or("held".to_owned()),
            Requirement::Unlisted | Requirement::Exempt => "allowed".to_owned(),
        }
    }

    #[test]
    fn first_matching_refusal_comes_before_every_case() {
        for (workspace, amount, expected) in [
            ("w1", 5, "allowed"),
            ("w1", 50, "held"),
            ("w1", -5, "negative"),
            ("prod", 5, "not in prod"),
            ("prod", -5, "negative"),
        ] {
            assert_eq!(outcome(&operation(workspace, "refund", amount), None), expected);
        }
    }

    #[test]
    fn condition_that_cannot_be_evaluated_refuses() {
        let drop = operation("w1", "drop", 0);
        assert!(file::parse(POLICY).unwrap().reads_placement(&drop.action));
        assert_eq!(outcome(&drop, Some(&below("test"))), "held");
        assert_eq!(outcome(&drop, Some(&below("prod"))), "below prod");
        assert!(outcome(&drop, None).starts_with("below prod (the condition cannot be evaluated"));
    }

    #[test]
    fn path_variant_does_not_evade_a_refusal() {
        let refund = |workspace, proxied| {
            proxied_outcome(&operation(workspace, "refund", 5), Some(&proxied), None)
        };
        let variant = Proxied { other_workspaces: vec![id("prod")], ..Proxied::default() };
        assert_eq!(refund("PROD", variant), "not in prod");
        let ambiguous = Proxied { is_ambiguous: true, ..Proxied::default() };
        assert!(refund("w1", ambiguous).starts_with("negative (the condition cannot"));
    }

    #[test]
    fn recorded_request_is_matched_against_refused_routes_tools_and_fields() {
        let text = r#"
backends.api.routes = [{ request = "DELETE /orders", refuse = "no route" }]
backends.db.tools = [{ tool = "drop", refuse = "no tool" }]
backends.api.graphql.path = "/graphql"
backends.api.graphql.rules = [{ field = "mutation drop*", refuse = "no field" }]
"#;
        let policy = file::parse(text).unwrap();

        for (request, expected) in [
            (r#"{"backend":"api","method":"DELETE","path":"/orders"}"#, Some("no route")),
            (r#"{"backend":"api","method":"DELETE","path":"/users"}"#, None),
            (r#"{"backend":"db","tool":"drop"}"#, Some("no tool")),
            (r#"{"tool":"drop"}"#, None),
            (r#"{"backend":"api","field":"mutation dropAll"}"#, Some("no field")),
            (r#"{"backend":"api","field":"query dropAll"}"#, None),
        ] {
            let context = Context::from_canonical(&format!(r#"{{"request":{request}}}"#));
            let recorded = Operation { context, ..operation("w1", "drop", 0) };
            assert_eq!(policy.route_refusal(&recorded).as_deref(), expected, "{request}");
        }
    }

    #[test]
    fn invalid_refusals_are_rejected() {
        let allow = "[[actions.drop.cases]]\nwhen = \"true\"\nallow = true\n";
        for (text, why) in [
            (POLICY.replace("negative", " "), "needs a reason"),
            (POLICY.replace("amount < 0", "sum < 0"), "declare it"),
            (POLICY.replace("actions.drop.refuse", "defaults.refuse"), "not to [defaults]"),
            (format!("{POLICY}{allow}"), "an admin can move a workspace"),
        ] {
            let errors = file::parse(&text).expect_err(why);
            assert!(errors[0].message.contains(why), "{errors:?}");
        }
    }
}
