//! Reads `[[routes]]`, `[[tools]]` and `[[graphql.rules]]`.

use std::{collections::BTreeMap, ops::Range};

use approval_api::names::{Action, BackendName, Namespace, Text};
use approval_core::duration;
use approval_routes::{
    Effect, GateRule, InvalidValue, OperationType, REQUEST_FIELD, RefuseRule, Route, Routes,
    Source, Template, Tool, Wait, glob_matches,
};
use serde::Deserialize;
use toml::Spanned;

use crate::{
    Rule, UnlistedActions, condition::FieldType, parse::document::FileErrors, refusal::check_reason,
};

/// The field of a template that names the workspace if the route does not.
const WORKSPACE_ID: &str = "workspace_id";

/// A table of `[[routes]]`, `[[tools]]` or `[[graphql.rules]]`. They differ in their first key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct GateTable {
    /// Parsed later, so that one run reports every malformed template.
    request: Option<Spanned<String>>,
    tool: Option<String>,
    field: Option<String>,
    action: Option<Action>,
    #[serde(default)]
    allow: bool,
    refuse: Option<Text>,
    namespace: Option<Namespace>,
    workspace_id: Option<Source>,
    #[serde(default)]
    context: BTreeMap<String, Source>,
    reason: Option<Source>,
    #[serde(default)]
    ignore: Vec<Source>,
    #[serde(default)]
    redact: Vec<Source>,
    wait: Option<WaitValue>,
    #[serde(default)]
    idempotent: bool,
    #[serde(default)]
    enforce: bool,
    #[serde(default)]
    websocket: bool,
}

/// A [`Wait`] as the policy file writes it, such as `"45s"`.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct WaitValue(pub(super) Wait);

impl TryFrom<String> for WaitValue {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        let duration = duration::parse(&text).map_err(|error| error.to_string())?;
        Wait::try_from(duration).map(Self)
    }
}

/// The rules of the policy that a route's action needs.
pub(super) struct ActionRules<'a> {
    pub(super) listed: BTreeMap<&'a Action, &'a Rule>,
    pub(super) defaults: &'a Rule,
    pub(super) unlisted: UnlistedActions,
}

/// The settings that routes and tools inherit from their backend.
pub(super) struct GateDefaults<'a> {
    pub(super) backend: &'a BackendName,
    pub(super) wait: Wait,
    pub(super) namespace: &'a Namespace,
    pub(super) ignore: &'a [Source],
    pub(super) secret_fields: &'a [String],
}

pub(super) fn routes(
    routes: Vec<Spanned<GateTable>>,
    tools: Vec<Spanned<GateTable>>,
    defaults: &GateDefaults<'_>,
    actions: &ActionRules<'_>,
    errors: &mut FileErrors<'_>,
) -> Routes {
    let mut read = Routes::default();
    for table in routes {
        add_route(&mut read, table, defaults, actions, errors);
    }
    for table in tools {
        add_tool(&mut read, table, defaults, actions, errors);
    }
    read
}

fn add_route(
    read: &mut Routes,
    table: Spanned<GateTable>,
    defaults: &GateDefaults<'_>,
    actions: &ActionRules<'_>,
    errors: &mut FileErrors<'_>,
) {
    let span = table.span();
    let mut table = table.into_inner();
    table.ignore.extend_from_slice(defaults.ignore);

    let (Some(request), None) = (table.request.take(), table.tool.take().or(table.field.take()))
    else {
        errors.add(&span, "a route must set request, and not tool or field");
        return;
    };
    let request = match Template::try_from(request.get_ref().clone()) {
        Ok(template) => template,
        Err(why) => {
            errors.add(&request.span(), format!("request {why}"));
            return;
        }
    };
    if read.shadows(&request) {
        let message = "this route is unreachable: an earlier route matches all its requests, so \
                       move this one up";
        errors.add(&span, message);
    }

    if table.workspace_id.is_none() && request.has(WORKSPACE_ID) {
        table.workspace_id = Some(Source::field(WORKSPACE_ID));
    }
    table.wait.get_or_insert(WaitValue(defaults.wait));

    let websocket = table.websocket;
    if websocket && !(table.allow && request.is_for("GET")) {
        let message = "websocket = true needs a GET route with allow = true, because the gate \
             sees no message on a socket";
        errors.add(&span, message);
    }

    let effect = table.effect(Some(&request), defaults, actions, &span, errors);
    read.add_route(Route { request, effect, websocket });
}

fn add_tool(
    read: &mut Routes,
    table: Spanned<GateTable>,
    defaults: &GateDefaults<'_>,
    actions: &ActionRules<'_>,
    errors: &mut FileErrors<'_>,
) {
    let span = table.span();
    let mut table = table.into_inner();
    table.ignore.extend_from_slice(defaults.ignore);
    let (Some(tool), None, None) = (table.tool.take(), &table.request, &table.field) else {
        errors.add(&span, "a tool must set tool, and not request or field");
        return;
    };

    if read.tools.iter().any(|earlier| glob_matches(&earlier.tool, &tool)) {
        let message = "this tool is unreachable: an earlier entry matches all its calls, so move \
                       this one up";
        errors.add(&span, message);
    }
    if table.websocket {
        errors.add(&span, "only a route can set websocket");
    }
    if table.wait.is_some() {
        // The call could run after the client has told its model that it failed.
        errors.add(&span, "a tool cannot wait, because MCP clients give up without disconnecting");
    }

    let effect = table.effect(None, defaults, actions, &span, errors);
    read.add_tool(Tool { tool, effect });
}

pub(super) fn graphql_rules(
    tables: Vec<Spanned<GateTable>>,
    defaults: &GateDefaults<'_>,
    actions: &ActionRules<'_>,
    errors: &mut FileErrors<'_>,
) -> Vec<Tool> {
    let mut rules: Vec<Tool> = Vec::new();
    for table in tables {
        let span = table.span();
        let mut table = table.into_inner();
        table.ignore.extend_from_slice(defaults.ignore);
        table.wait.get_or_insert(WaitValue(defaults.wait));
        let (Some(field), None, None, false) =
            (table.field.take(), &table.request, &table.tool, table.websocket)
        else {
            errors.add(&span, "a GraphQL rule must set field, and not request, tool or websocket");
            continue;
        };

        if !is_graphql_field_pattern(&field) {
            let message = "field must be query, mutation or subscription, a space and a name, as \
                 in \"mutation volume*\"";
            errors.add(&span, message);
        }
        if rules.iter().any(|earlier| glob_matches(&earlier.tool, &field)) {
            let message = "this rule is unreachable: an earlier one matches all its fields, so \
                 move this one up";
            errors.add(&span, message);
        }

        let effect = table.effect(None, defaults, actions, &span, errors);
        rules.push(Tool { tool: field, effect });
    }
    rules
}

fn is_graphql_field_pattern(field: &str) -> bool {
    let Some((kind, name)) = field.split_once(' ') else { return false };
    kind.parse::<OperationType>().is_ok()
        && !name.is_empty()
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '*')
}

impl GateTable {
    fn effect(
        self,
        template: Option<&Template>,
        defaults: &GateDefaults<'_>,
        actions: &ActionRules<'_>,
        span: &Range<usize>,
        errors: &mut FileErrors<'_>,
    ) -> Effect {
        // Stands in for an invalid table, so that the rest of the file can be checked.
        let invalid = Effect::Refuse(RefuseRule { reason: Text::empty(), enforce: false });
        match (self.refuse.clone(), self.action.clone(), self.allow) {
            (Some(reason), action, allow) => {
                check_reason(&reason, span, errors);
                if action.is_some() || allow {
                    errors.add(span, "refuse cannot be combined with an action or allow = true");
                }
                Effect::Refuse(RefuseRule { reason, enforce: self.enforce })
            }
            (None, Some(action), false) => {
                let rule = self.gate_rule(action, template, defaults, actions, span, errors);
                rule.map_or(invalid, |rule| Effect::Gate(Box::new(rule)))
            }
            (None, None, true) => {
                if self.enforce {
                    errors.add(span, "enforce = true needs an action: allow = true gates nothing");
                }
                Effect::Allow
            }
            (None, Some(_), true) | (None, None, false) => {
                errors.add(span, "set either an action or allow = true, or refuse with a reason");
                invalid
            }
        }
    }

    /// `None`, with an error, if the table names no workspace.
    fn gate_rule(
        self,
        action: Action,
        template: Option<&Template>,
        defaults: &GateDefaults<'_>,
        actions: &ActionRules<'_>,
        span: &Range<usize>,
        errors: &mut FileErrors<'_>,
    ) -> Option<GateRule> {
        let rule = match (actions.listed.get(&action), actions.unlisted) {
            (Some(rule), _) => rule,
            (None, UnlistedActions::Gate) => actions.defaults,
            (None, UnlistedActions::Allow | UnlistedActions::Refuse) => {
                errors.add(span, format!("{action} is not in [actions]"));
                actions.defaults
            }
        };

        self.check_against_action(&action, rule, span, errors);
        self.check_sources(template, span, errors);
        let Some(workspace_id) = self.workspace_id else {
            errors.add(span, "set workspace_id, or name a field {workspace_id} in the request");
            return None;
        };

        let numbers = rule.fields.iter().filter(|(_, kind)| **kind == FieldType::Number);
        Some(GateRule {
            action,
            backend: defaults.backend.clone(),
            namespace: self.namespace.unwrap_or_else(|| defaults.namespace.clone()),
            workspace_id,
            context: self.context,
            numbers: numbers.map(|(name, _)| name.clone()).collect(),
            series_fields: rule.series_key.clone().unwrap_or_default(),
            reason: self.reason,
            require_reason: rule.require_reason,
            has_refusals: !rule.refusals.is_empty(),
            ignore: self.ignore,
            redact: self.redact,
            secret_fields: defaults.secret_fields.to_vec(),
            wait: self.wait.unwrap_or_default().0,
            idempotent: self.idempotent,
            enforce: self.enforce,
        })
    }

    /// Checks that the table supplies everything that its action requires.
    fn check_against_action(
        &self,
        action: &Action,
        rule: &Rule,
        span: &Range<usize>,
        errors: &mut FileErrors<'_>,
    ) {
        let Self { context, reason, .. } = self;
        for (name, kind) in &rule.fields {
            let is_text = context.get(name).is_some_and(Source::is_text);
            if is_text && matches!(kind, FieldType::Boolean | FieldType::List | FieldType::Object) {
                let message = format!(
                    "{action} requires {} in context.{name}, which must come from JSON",
                    kind.with_article()
                );
                errors.add(span, message);
            }
        }

        for field in rule.required_context.iter().chain(rule.fields.keys()) {
            // For a path such as `plan.summary`, the route sets the first field.
            let first = field.split('.').next().unwrap_or_default();
            if field != REQUEST_FIELD
                && ![field.as_str(), first].iter().any(|name| context.contains_key(*name))
            {
                errors.add(span, format!("{action} requires context.{field}"));
            }
        }

        if rule.cases.iter().any(|case| case.extra_fields.iter().any(|name| name == REQUEST_FIELD))
        {
            errors.add(
                span,
                format!(
                    "a case of {action} lists {REQUEST_FIELD} in extra_fields, which would allow any \
                 value that this route does not map"
                ),
            );
        }

        if rule.require_reason && reason.is_none() {
            errors.add(
                span,
                format!("{action} requires a reason: set reason to its location in the request"),
            );
        }
    }

    /// Checks that each source exists in the request, and that none hides another.
    fn check_sources(
        &self,
        template: Option<&Template>,
        span: &Range<usize>,
        errors: &mut FileErrors<'_>,
    ) {
        let Self { workspace_id, context, reason, ignore, redact, .. } = self;
        if context.contains_key(REQUEST_FIELD) {
            errors.add(span, format!("context.{REQUEST_FIELD} is reserved for the request itself"));
        }

        let covered: Vec<&Source> = workspace_id.iter().chain(context.values()).collect();
        let shown: Vec<&Source> = covered.iter().copied().chain(reason).collect();
        for pattern in shown.iter().filter(|source| source.is_pattern()) {
            errors
                .add(span, format!("{pattern} is a pattern, which only ignore and redact support"));
        }

        let uncovered = ignore.iter().chain(reason.iter().filter(|source| !source.is_pattern()));
        for source in uncovered.filter(|source| source.selects_operation()) {
            errors.add(
                span,
                format!("an approval must cover {source}: x-amz-target selects the operation"),
            );
        }

        let mut report = |key: &str, checked: Result<(), InvalidValue>| {
            if let Err(why) = checked {
                errors.add(span, format!("{key} {why}"));
            }
        };
        if let Some(source) = workspace_id {
            report(WORKSPACE_ID, source.check(template));
        }
        for (name, source) in context {
            report(&format!("context.{name}"), source.check(template));
        }
        for source in ignore {
            let others = if source.is_pattern() { &shown } else { &covered };
            report("ignore", source.check(template).and(source.check_unread(others)));
        }
        if let Some(source) = reason {
            report("reason", source.check(template).and(source.check_unread(&covered)));
        }
        for source in redact {
            report("redact", source.check(template).and(source.check_unread(&shown)));
        }
    }
}
