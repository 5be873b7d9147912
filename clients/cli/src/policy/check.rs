//! `policy check`: prints a policy as tables, for auditors.

use std::{fmt, io::Write, path::Path};

use anyhow::{Context, Result, ensure};
use approval_api::{names::Action, selector::Selector};
use approval_command::files;
use approval_core::approval::describe_quorum;
use approval_policy::{
    ActionRefusal, Binding, CaseTerms, Confirmation, Policy, Role, Rule, SlackListing,
    condition::FieldType,
    file::{self, KnownNames},
    severity::Severity,
};
use approval_routes::{
    Effect, GateRule, RefuseRule, Routes,
    advice::ClosedPath,
    backend::{Backend, Mode},
};
use jiff::SignedDuration;

use super::config::Config;
use crate::output::table::Table;

/// The placeholder for an empty cell.
const EMPTY_CELL: &str = "-";

/// Checks the file, or the policy that the configuration names. With a configuration, also checks
/// that it matches the policy.
pub(super) fn check(file: Option<&Path>, config: Option<&Path>) -> Result<()> {
    let config = config.map(Config::load).transpose()?;
    let configured = config.as_ref().and_then(|config| config.policy.as_deref());
    let file = file.or(configured).context("the configuration does not set policy.file")?;
    let (text, policy) = files::read(file, |text| {
        file::parse_with(text, &files::named_by(file)).map(|policy| (text.to_owned(), policy))
    })?;
    if let Some(config) = &config {
        let missing = config.proxy.missing_settings(policy.backends());
        ensure!(missing.is_empty(), "{}", missing.join("\n"));
    }

    let mut printed = describe(&policy) + &notes(&policy);
    for warning in warnings(file, &text, &policy, config.as_ref()) {
        printed += &format!("\nwarning: {warning}\n");
    }
    Ok(std::io::stdout().write_all(printed.as_bytes())?)
}

/// Advice about settings that are valid, but probably incomplete.
fn notes(policy: &Policy) -> String {
    let mut printed = String::new();
    if policy.lacks_namespace_stop() {
        printed += "\nnote: nobody can stop a whole namespace in an emergency. Add a binding with \
             role = \"stopper\" and workspaces = [\"*\"]\n";
    }
    for (action, rule) in policy.actions() {
        if rule.diff.is_some() && rule.series_key.is_none() {
            printed += &format!(
                "\nnote: {action} has a diff but no series_key, so approvers get false warnings if \
                 a workspace has several targets. If a request replaces one target's whole state, \
                 set series_key to the fields that name the target\n"
            );
        }
        // No condition can read these types, so the author may have meant an exemption.
        for (field, kind) in &rule.fields {
            if matches!(kind, FieldType::List | FieldType::Object)
                && !rule.stored_as_sent.contains(field)
            {
                printed += &format!(
                    "\nnote: {action} declares {field}, which is still searched for secrets. To \
                     store it unchecked, set stored_as_sent = [\"{field}\"]\n"
                );
            }
        }
    }
    printed
}

/// `text` is the content of `file`, from which `policy` was parsed.
fn warnings(file: &Path, text: &str, policy: &Policy, config: Option<&Config>) -> Vec<String> {
    let mut warnings = file::warnings(text, policy);
    let mut unread = None;
    if let Some(config) = config {
        let tokens = config.token_names();
        unread = tokens.as_ref().err().map(|why| format!("the tokens were not checked: {why}"));
        let known = KnownNames {
            authenticators: config.authenticators.clone(),
            issuers_with_groups: config.issuers_with_groups.clone(),
            tokens: tokens.ok(),
        };
        warnings.extend(file::unknown_names(text, &known));
    }

    // Only a configuration can tell that `slack` is the name of a JWT issuer instead.
    let slack = config.map_or(Some(SlackListing::default()), |config| config.slack.clone());
    if let Some(listing) = &slack {
        warnings.extend(file::unlisted_slack_users(text, policy, listing));
    }

    let warnings = warnings.iter().map(|warning| format!("{}: {warning}", file.display()));
    let lacks_key = config.is_some_and(|config| config.proxy.redaction_key_file.is_none());
    let no_key = (lacks_key && policy.backends().gate_rules().next().is_some()).then(|| {
        "proxy.redaction_key_file is not set, so a gated request is refused if it carries a credential \
         that must be hidden, such as a password in its body"
            .to_owned()
    });
    let observed = policy.backends().observed().map(Backend::observed_warning);
    warnings.chain(unread).chain(no_key).chain(observed).collect()
}

fn describe(policy: &Policy) -> String {
    let rules = rule_table(policy);
    let cases = case_table(policy);
    let bindings = binding_table(policy);
    let people = people_table(policy);

    let distrusted = list(policy.people().distrusted.iter().map(name));
    let digest = policy.digest();
    let unlisted = policy.unlisted_actions().as_str();
    format!(
        "digest            {digest}\nunlisted actions  {unlisted}\ndistrusted        {distrusted}\n\n\
         {rules}{cases}\n{bindings}{people}{}",
        policy.backends().iter().map(backend).collect::<String>()
    )
}

fn rule_table(policy: &Policy) -> String {
    let mut rules = Table::new([
        "ACTION",
        "APPROVALS",
        "PENDING_TTL",
        "APPROVED_TTL",
        "DENY_COOLDOWN",
        "ESCALATE_AFTER",
        "MAX_PENDING",
        "OPTIONS",
        "DESCRIPTION",
    ]);
    for (action, rule) in policy.actions() {
        rules.row(rule_row(action.as_str(), rule));
    }
    // No action can have this name.
    rules.row(rule_row("(defaults)", policy.defaults()));
    rules.to_string()
}

/// The refusals and cases of all actions. Empty if there are none.
fn case_table(policy: &Policy) -> String {
    let mut cases = Table::new(["ACTION", "CASE", "APPROVALS", "WHEN"]);
    for (action, rule) in policy.actions() {
        for ActionRefusal { when, reason } in &rule.refusals {
            let refuse = format!("(refuse) {}", name(reason));
            cases.row([action.to_string(), EMPTY_CELL.to_owned(), refuse, when.text().to_string()]);
        }
    }

    let listed = policy.actions().iter().flat_map(|(action, rule)| {
        rule.cases.iter().enumerate().map(move |(index, case)| (action, index + 1, case))
    });
    for (action, number, case) in listed {
        let mut approvals = match &case.terms {
            CaseTerms::Allow => "(allow)".to_owned(),
            CaseTerms::Approvals { required, from, self_approval } => {
                describe_quorum(required, from)
                    + if *self_approval { "; self_approval" } else { "" }
            }
        };
        if case.reviewer {
            approvals += "; reviewer";
        }
        if !case.extra_fields.is_empty() {
            let others: Vec<String> = case.extra_fields.iter().map(name).collect();
            approvals += &format!(", extra_fields: {}", others.join(" "));
        }
        if let Some(budget) = &case.budget {
            approvals += &format!(", {budget}");
        }
        cases.row([
            action.to_string(),
            number.to_string(),
            approvals,
            case.when.text().to_string(),
        ]);
    }

    let has_cases =
        policy.actions().values().any(|rule| !rule.cases.is_empty() || !rule.refusals.is_empty());
    if has_cases { format!("\n{cases}") } else { String::new() }
}

fn binding_table(policy: &Policy) -> String {
    let mut bindings =
        Table::new(["ROLE", "PRINCIPALS", "GROUPS", "NAMESPACES", "WORKSPACES", "ACTIONS"]);
    for binding in policy.bindings() {
        bindings.row(binding_row(binding));
    }

    match policy.bindings() {
        [] => "no bindings: nobody has a role\n".to_owned(),
        _ if is_bound(policy, Role::Requester) && !is_bound(policy, Role::Approver) => {
            format!("{bindings}\nno approver: every request waits until it expires\n")
        }
        _ => format!("{bindings}{}", tight_quorums(policy)),
    }
}

fn is_bound(policy: &Policy, role: Role) -> bool {
    policy.bindings().iter().any(|binding| binding.role == role)
}

/// Empty if the policy lists no people.
fn people_table(policy: &Policy) -> String {
    let mut people = Table::new(["PERSON", "PRINCIPALS", "ALIASES"]);
    for person in policy.people().listed.iter() {
        let principals = person.principals.iter().map(name);
        let aliases = person.aliases.iter().map(name);
        people.row([person.name.to_string(), list(principals), list(aliases)]);
    }
    match &*policy.people().listed {
        [] => String::new(),
        _ => format!("\n{people}"),
    }
}

/// The actions whose requests may never reach their quorum.
fn tight_quorums(policy: &Policy) -> String {
    let tight = policy.quorums_of_all().into_iter().map(|(action, needed)| {
        let action = action.map_or("unlisted actions", Action::as_str);
        format!(
            "{action}: all named approvers must approve ({needed}). If one of them is the requester, \
             the request waits until it expires\n"
        )
    });
    let tight: String = tight.collect();
    if tight.is_empty() { tight } else { format!("\n{tight}") }
}

fn backend(backend: &Backend) -> String {
    let Backend { name, mode, namespace, principals, routes, .. } = backend;
    let mode = if *mode == Mode::Observe { ", only observed" } else { "" };
    let principals = selector(principals);
    format!("\nbackend {name}: namespace {namespace}, principals {principals}{mode}")
        + &requests(routes)
}

/// The routes and tools, in the order in which they are tried.
fn requests(routes: &Routes) -> String {
    let mut table =
        Table::new(["REQUEST", "ACTION", "NAMESPACE", "WORKSPACE", "CONTEXT", "OPTIONS"]);
    for route in routes.in_order() {
        let mut row = request_row(route.request.to_string(), &route.effect);
        if route.websocket {
            let [.., options] = &mut row;
            "websocket".clone_into(options);
        }
        table.row(row);
    }
    for tool in &routes.tools {
        table.row(request_row(format!("tool {}", name(&tool.tool)), &tool.effect));
    }
    if let Some(graphql) = &routes.graphql {
        for rule in &graphql.rules {
            let request = format!("{}: {}", graphql.endpoint, rule.tool);
            table.row(request_row(request, &rule.effect));
        }
    }
    for path in &routes.mcp_paths {
        let empty = EMPTY_CELL;
        table.row(
            [&path.to_string(), "(MCP server)", empty, empty, empty, empty].map(str::to_owned),
        );
    }
    format!("\n{table}{}", closed_paths(routes))
}

/// The requests that wildcards don't match because of a gated route, and the routes that would
/// allow them.
fn closed_paths(routes: &Routes) -> String {
    let closed = routes.closed_paths();
    if closed.is_empty() {
        return String::new();
    }
    let mut table = Table::new(["GATED ROUTE", "CLOSES ITS PATH TO", "ALLOW THIS TO OPEN IT"]);
    for ClosedPath { gated, wildcard, opener } in &closed {
        table.row([*gated, *wildcard, opener].map(ToString::to_string));
    }
    format!(
        "\n{table}\nThese requests are refused, even with extra segments before or between the \
         literal ones. Open a\npath only if the backend has a separate handler for that method.\n"
    )
}

fn request_row(request: String, effect: &Effect) -> [String; 6] {
    let empty = EMPTY_CELL;
    let gate = match effect {
        Effect::Allow => {
            return [&request, "(allow)", empty, empty, empty, empty].map(str::to_owned);
        }
        Effect::Refuse(RefuseRule { reason, enforce }) => {
            let options = format!("{}{}", name(reason), if *enforce { ", enforce" } else { "" });
            return [&request, "(refuse)", empty, empty, empty, &options].map(str::to_owned);
        }
        Effect::Gate(gate) => gate,
    };
    let context =
        gate.context.iter().map(|(member, source)| format!("{}={}", name(member), name(source)));
    [
        request,
        gate.action.to_string(),
        gate.namespace.to_string(),
        name(&gate.workspace_id),
        list(context),
        list(gate_options(gate)),
    ]
}

/// The keys of a route or tool that are unset by default.
fn gate_options(gate: &GateRule) -> impl Iterator<Item = String> {
    let reason = gate.reason.iter().map(|source| format!("reason={}", name(source)));
    let ignored = gate.ignore.iter().map(|source| format!("ignore={}", name(source)));
    let hidden = gate.redact.iter().map(|source| format!("redact={}", name(source)));
    let flags = [gate.idempotent.then_some("idempotent"), gate.enforce.then_some("enforce")];
    reason.chain(ignored).chain(hidden).chain(flags.into_iter().flatten().map(str::to_owned))
}

fn rule_row(name: &str, rule: &Rule) -> [String; 9] {
    [
        name.to_owned(),
        describe_quorum(rule.approvals_required, &rule.approvers_from),
        duration(&rule.pending_ttl),
        duration(&rule.approved_ttl),
        duration(&rule.deny_cooldown),
        list(rule.escalate_after.iter().map(duration)),
        rule.max_pending.to_string(),
        options(rule),
        rule.description.clone(),
    ]
}

/// The keys that are unset by default.
fn options(rule: &Rule) -> String {
    let context = rule.required_context.iter().map(name).collect::<Vec<_>>();
    let context = (!context.is_empty()).then(|| format!("required_context: {}", context.join(" ")));
    let reason = rule.require_reason.then(|| "require_reason".to_owned());
    let known = rule.require_known_person.then(|| "require_known_person".to_owned());
    let own = rule.self_approval.then(|| "self_approval".to_owned());
    let confirm = rule.confirm.map(|confirmation| match confirmation {
        Confirmation::Login => "confirm: login".to_owned(),
    });
    let severity = (rule.severity == Severity::High).then(|| "severity: high".to_owned());
    let series_key = rule.series_key.as_ref().map(|paths| {
        format!("series_key: [{}]", paths.iter().map(name).collect::<Vec<_>>().join(" "))
    });
    let series = rule.series.as_ref().map(|series| format!("series: {series}"));
    let diff = rule.diff.as_ref().map(|[old, new]| format!("diff: {old} {new}"));
    let highlight = rule.highlight.iter().map(name).collect::<Vec<_>>();
    let highlight = (!highlight.is_empty()).then(|| format!("highlight: {}", highlight.join(" ")));
    let money = rule.money.keys().map(|field| format!("money: {}", name(field)));
    let set = [severity, context, series_key, series, reason, known, own, confirm, diff, highlight];
    let stored = rule.stored_as_sent.iter().map(|path| format!("stored_as_sent: {}", name(path)));
    list(set.into_iter().flatten().chain(money).chain(stored))
}

fn binding_row(binding: &Binding) -> [String; 6] {
    [
        binding.role.as_str().to_owned(),
        list(binding.principals.iter().map(name)),
        list(binding.groups.iter().map(name).chain(binding.patterns.iter().map(name))),
        if binding.captures_namespace() {
            "{namespace}".to_owned()
        } else {
            selector(&binding.namespaces)
        },
        if binding.captures_workspace() {
            "{workspace}".to_owned()
        } else {
            selector(&binding.workspaces)
        },
        if binding.role.has_actions() { selector(&binding.actions) } else { EMPTY_CELL.to_owned() },
    ]
}

/// Formats a duration as it is written in the policy file.
fn duration(duration: &SignedDuration) -> String {
    format!("{duration:#}")
}

fn selector<T: fmt::Display>(selector: &Selector<T>) -> String {
    match selector {
        Selector::All => "*".to_owned(),
        Selector::Some(names) => list(names.iter().map(name)),
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { EMPTY_CELL.to_owned() } else { items.join(", ") }
}

/// A name, in quotes if it looks like several names or like an empty cell.
fn name(name: &impl fmt::Display) -> String {
    let name = name.to_string();
    let is_plain = name.chars().all(|c| !c.is_whitespace() && !matches!(c, ',' | '"'));
    if is_plain && name != EMPTY_CELL { name } else { format!("{name:?}") }
}
