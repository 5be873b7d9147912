//! Reads `policy.toml` into a [`Policy`].

use std::{collections::BTreeMap, io, ops::Range};

use approval_api::{
    digest::{canonical, sha256_hex},
    names::{Action, BackendName, Principal},
};
use approval_core::{
    approval::{
        case_fold::fold,
        people::{People, Person},
        quorum::MAX_QUORUM,
    },
    duration::HumanDuration,
};
use approval_routes::Source;
use jiff::SignedDuration;
use serde::Deserialize;
use toml::Spanned;

use super::{
    Confirmation, Policy, Role, Rule, UnlistedActions, condition::FieldTypes,
    named_approvers::NamedApprovers, refusal::RefusalTable, severity::Severity, title::Title,
};
use crate::parse::document::{self, FileError, FileErrors};

mod backends;
mod bindings;
mod budgets;
mod cases;
mod descriptors;
mod names;
mod presentation;
mod routes;
mod series;
mod shell_rules;
mod warnings;

pub use self::{
    descriptors::{ReadFile, named_files},
    names::{KnownNames, TokenNames, unknown_names, unlisted_slack_users},
    warnings::{unbound_groups, warnings},
};

/// The only version of the file format.
const VERSION: i64 = 1;

/// Longest duration in a rule.
const MAX_DURATION: SignedDuration = SignedDuration::from_hours(24 * 366);

/// Maximum number of escalation steps.
const MAX_ESCALATION_STEPS: usize = 16;

/// The largest `max_pending`.
const MAX_PENDING: u32 = 10_000;

/// The span of an error that concerns the whole file.
const WHOLE_FILE: Range<usize> = 0..0;

type ActionTables = BTreeMap<Spanned<Action>, RuleTable>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PolicyFile {
    /// Read by [`check_version`].
    #[serde(rename = "version")]
    _version: Option<i64>,
    unlisted_actions: Option<Spanned<UnlistedActions>>,
    #[serde(default)]
    defaults: RuleTable,
    actions: Option<ActionTables>,
    #[serde(default)]
    bindings: Vec<Spanned<bindings::BindingTable>>,
    #[serde(default)]
    people: Vec<Spanned<Person>>,
    #[serde(default)]
    distrusted: Vec<Principal>,
    #[serde(default)]
    ignore: Vec<Source>,
    #[serde(default)]
    backends: BTreeMap<Spanned<BackendName>, backends::BackendTable>,
    #[serde(default)]
    link_hosts: Vec<Spanned<String>>,
    shell_rules: Option<Spanned<String>>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RuleTable {
    title: Option<Spanned<Title>>,
    description: Option<String>,
    severity: Option<Severity>,
    approvals_required: Option<Spanned<i64>>,
    approvers_from: Option<Spanned<Vec<Principal>>>,
    fields: FieldTypes,
    stored_as_sent: Vec<Spanned<String>>,
    refuse: Vec<RefusalTable>,
    cases: Vec<cases::CaseTable>,
    pending_ttl: Option<Spanned<HumanDuration>>,
    approved_ttl: Option<Spanned<HumanDuration>>,
    deny_cooldown: Option<Spanned<HumanDuration>>,
    escalate_after: Option<Spanned<Vec<HumanDuration>>>,
    max_pending: Option<Spanned<i64>>,
    required_context: Option<Vec<String>>,
    series_key: Option<Vec<String>>,
    series: Option<Action>,
    require_reason: Option<bool>,
    require_known_person: Option<bool>,
    self_approval: Option<bool>,
    confirm: Option<Confirmation>,
    diff: Option<Spanned<Vec<String>>>,
    highlight: Option<Spanned<Vec<String>>>,
    money: BTreeMap<Spanned<String>, presentation::MoneyTable>,
}

/// Parses a policy that names no other files. See [`parse_with`].
///
/// # Errors
///
/// The first syntax error, or all semantic errors.
pub fn parse(text: &str) -> Result<Policy, Vec<FileError>> {
    parse_with(text, &|_: &str| Err(io::ErrorKind::NotFound.into()))
}

/// Parses a policy and the descriptor sets and shell rules that it names.
///
/// # Errors
///
/// Fails with the first syntax error, or with all semantic errors.
pub fn parse_with(text: &str, read: ReadFile<'_>) -> Result<Policy, Vec<FileError>> {
    check_version(text)?;
    let file: PolicyFile = document::read(text)?;
    let mut errors = FileErrors::of(text);

    let people = People::new(listed(file.people, &mut errors), file.distrusted);
    let bindings = bindings::read(file.bindings, &people, &mut errors);
    let approvers_are_known = errors.is_empty();
    let tables = file.actions.iter().flat_map(|actions| actions.values()).chain([&file.defaults]);
    let required_groups: Vec<_> =
        tables.filter_map(|table| table.approvers_from.as_ref()).collect();
    bindings::check_required_groups(&required_groups, &bindings, &mut errors);

    let own_rules = file.shell_rules.and_then(|path| shell_rules::load(&path, read, &mut errors));
    let (shell_rules, shell_rules_hash) = own_rules.unzip();
    let base = Rule { shell_rules: shell_rules.unwrap_or_default(), ..Rule::default() };
    let defaults = file.defaults.rule(&base, &mut errors);
    check_defaults(&defaults, &mut errors);

    let unlisted = unlisted_actions(file.unlisted_actions, file.actions.as_ref(), &mut errors);
    let actions = rules(file.actions.unwrap_or_default(), &defaults, &mut errors);
    budgets::check_shared(&actions, &mut errors);
    series::check_shared(&actions, &mut errors);

    if people.listed.is_empty()
        && actions.values().chain([&defaults]).any(|rule| rule.require_known_person)
    {
        errors.add(&WHOLE_FILE, "require_known_person is set, but there are no [[people]]");
    }

    // A policy without approvers may be unfinished.
    let has_approvers = bindings.iter().any(|binding| binding.role == Role::Approver);
    if approvers_are_known && has_approvers {
        let approvers = NamedApprovers::new(&bindings, &people);
        for (name, rule) in &actions {
            check_enough_approvers(Some(name), rule, &approvers, &people, &mut errors);
        }
        if unlisted == UnlistedActions::Gate {
            check_enough_approvers(None, &defaults, &approvers, &people, &mut errors);
        }
    }

    let known = routes::ActionRules {
        listed: actions.iter().map(|(name, rule)| (name.get_ref(), rule)).collect(),
        defaults: &defaults,
        unlisted,
    };
    let descriptor_paths = descriptors::paths(&file.backends);
    let mut backends = backends::backends(file.backends, &file.ignore, &known, &mut errors);
    descriptors::load(descriptor_paths, &mut backends, read, &mut errors);
    let link_hosts = file.link_hosts.into_iter().map(|host| link_host(host, &mut errors)).collect();
    errors.finish()?;

    let actions = actions.into_iter().map(|(name, rule)| (name.into_inner(), rule)).collect();
    let digest = descriptors::digest(digest(text)?, &backends);
    let digest =
        shell_rules_hash.iter().fold(digest, |digest, hash| sha256_hex(digest + hash)).into();
    let policy = Policy::new(actions, defaults, unlisted, bindings, people, backends, link_hosts);
    Ok(Policy { digest, text: text.into(), ..policy })
}

/// Refuses the keys that only a listed action can have.
fn check_defaults(defaults: &Rule, errors: &mut FileErrors) {
    if !defaults.fields.is_empty() || !defaults.cases.is_empty() {
        errors.add(&WHOLE_FILE, "fields and cases belong to one action, not to [defaults]");
    }
    if !defaults.stored_as_sent.is_empty() {
        errors.add(&WHOLE_FILE, "stored_as_sent belongs to one action, not to [defaults]");
    }
    if !defaults.refusals.is_empty() {
        errors.add(&WHOLE_FILE, "refuse belongs to one action, not to [defaults]");
    }
    if defaults.series_key.is_some() || defaults.series.is_some() {
        errors.add(&WHOLE_FILE, "series_key and series belong to one action, not to [defaults]");
    }
    if defaults.diff.is_some() || !defaults.money.is_empty() {
        errors.add(&WHOLE_FILE, "diff and money belong to one action, not to [defaults]");
    }
}

/// Refuses a quorum that the named approvers cannot reach. `name` is `None` for unlisted actions.
fn check_enough_approvers(
    name: Option<&Spanned<Action>>,
    rule: &Rule,
    approvers: &NamedApprovers<'_>,
    people: &People,
    errors: &mut FileErrors,
) {
    let required = rule.approvals_required;
    let action = name.map(Spanned::get_ref);
    let Some(too_few) = approvers.if_fewer_than(required as usize, action) else { return };

    let action = action.map_or("unlisted actions", Action::as_str);
    let named = people.count(&too_few);
    let message = format!(
        "{action}: approvals_required is {required}, but the number of named approvers is {named}"
    );
    errors.add(&name.map_or(WHOLE_FILE, Spanned::span), message);
}

/// Runs first, because the keys of another version would be reported as typos.
fn check_version(text: &str) -> Result<(), Vec<FileError>> {
    #[derive(Deserialize)]
    struct Versioned {
        version: Spanned<i64>,
    }

    let mut errors = FileErrors::of(text);
    if let Ok(Versioned { version }) = document::parse::<Versioned>(text)
        && *version.get_ref() != VERSION
    {
        let message = format!("version must be {VERSION}: this release supports no other");
        errors.add(&version.span(), message);
    }
    errors.finish()
}

/// See [`Policy::digest`].
fn digest(text: &str) -> Result<String, Vec<FileError>> {
    let table: toml::Table = document::read(text)?;
    let json = serde_json::to_value(table);
    json.and_then(|json| canonical(&json))
        .map(sha256_hex)
        .map_err(|error| vec![FileError { line: 1, message: error.to_string() }])
}

/// The listed people. Two of them must not share a principal or a name.
fn listed(entries: Vec<Spanned<Person>>, errors: &mut FileErrors) -> Vec<Person> {
    let mut owners = BTreeMap::new();
    for (index, entry) in entries.iter().enumerate() {
        let person = entry.get_ref();
        let names = person.aliases.iter().chain([&person.name]);
        let names = names.map(|name| ("name", fold(name.as_str())));
        let principals = person.principals.iter().map(|one| ("principal", one.to_string()));
        for (kind, text) in names.chain(principals) {
            let (owner, name) = *owners.entry((kind, text)).or_insert((index, &person.name));
            if owner != index {
                let message = format!("{name} and {} have the same {kind}", person.name);
                errors.add(&entry.span(), message);
            }
        }
    }
    entries.into_iter().map(Spanned::into_inner).collect()
}

/// A file that was truncated before this key, or right after it, must not allow everything.
fn unlisted_actions(
    written: Option<Spanned<UnlistedActions>>,
    listed: Option<&ActionTables>,
    errors: &mut FileErrors,
) -> UnlistedActions {
    let Some(written) = written else { return UnlistedActions::Refuse };
    if *written.get_ref() == UnlistedActions::Allow && listed.is_none() {
        let message = "unlisted_actions is \"allow\" and there is no [actions] table, so nothing \
                       would need an approval; add [actions.NAME] for each action to gate";
        errors.add(&written.span(), message);
    }
    written.into_inner()
}

/// The rules of the listed actions. They inherit the defaults, except for title and description.
fn rules(
    listed: ActionTables,
    defaults: &Rule,
    errors: &mut FileErrors,
) -> BTreeMap<Spanned<Action>, Rule> {
    let base = Rule { title: None, description: String::new(), ..defaults.clone() };
    listed.into_iter().map(|(name, table)| (name, table.rule(&base, errors))).collect()
}

/// Reads a number between 1 and `max`. `None` if the key is unset or invalid.
fn read_count(
    key: &str,
    written: &Option<Spanned<i64>>,
    max: u32,
    errors: &mut FileErrors,
) -> Option<u32> {
    let written = written.as_ref()?;
    match u32::try_from(*written.get_ref()) {
        Ok(count) if (1..=max).contains(&count) => Some(count),
        _ => {
            errors.add(&written.span(), format!("{key} must be between 1 and {max}"));
            None
        }
    }
}

/// Reads a duration between `min_secs` and a year. `None` if the key is unset.
fn read_duration(
    key: &str,
    written: &Option<Spanned<HumanDuration>>,
    min_secs: i64,
    errors: &mut FileErrors,
) -> Option<SignedDuration> {
    let written = written.as_ref()?;
    let HumanDuration(duration) = *written.get_ref();
    let min = SignedDuration::from_secs(min_secs);
    if duration < min || duration > MAX_DURATION {
        let message = format!("{key} must be between {min:#} and a year");
        errors.add(&written.span(), message);
    }
    Some(duration)
}

impl RuleTable {
    /// The rule. Unset keys are taken from `base`.
    fn rule(&self, base: &Rule, errors: &mut FileErrors) -> Rule {
        let approvals_required =
            read_count("approvals_required", &self.approvals_required, MAX_QUORUM, errors)
                .unwrap_or(base.approvals_required);
        let max_pending = read_count("max_pending", &self.max_pending, MAX_PENDING, errors)
            .unwrap_or(base.max_pending);

        let approvers_from = match &self.approvers_from {
            Some(groups) => groups.get_ref().clone(),
            None => base.approvers_from.clone(),
        };
        let span = self.approvers_from.as_ref().map(Spanned::span);
        let span =
            span.or(self.approvals_required.as_ref().map(Spanned::span)).unwrap_or(WHOLE_FILE);
        cases::check_groups(&approvers_from, approvals_required, &span, errors);

        let severity = self.severity.unwrap_or(base.severity);
        let self_approval = self.self_approval.unwrap_or(base.self_approval);
        let confirm = self.confirm.or(base.confirm);
        let action_terms = cases::ActionTerms {
            approvals_required,
            approvers_from: &approvers_from,
            severity,
            self_approval,
            needs_confirmation: confirm.is_some(),
        };
        let cases = cases::cases(&self.cases, &self.fields, &action_terms, errors);

        let refusals = self
            .refuse
            .iter()
            .filter_map(|table| table.compile(&self.fields, &base.shell_rules, errors));
        let refusals: Vec<_> = refusals.collect();
        if refusals.iter().any(|refusal| refusal.when.reads_placement) {
            // No case may have `allow` or `reviewer`, because an admin could evade the refusal by
            // moving the workspace or changing its tags.
            cases::check_none_allows(&self.cases, errors);
        }

        let pending_ttl =
            read_duration("pending_ttl", &self.pending_ttl, 1, errors).unwrap_or(base.pending_ttl);
        let approved_ttl = read_duration("approved_ttl", &self.approved_ttl, 1, errors)
            .unwrap_or(base.approved_ttl);
        let deny_cooldown = read_duration("deny_cooldown", &self.deny_cooldown, 0, errors)
            .unwrap_or(base.deny_cooldown);

        let required_context = self.required_context.as_ref().unwrap_or(&base.required_context);
        // The fields of `series_key` are required, too. Add those that `required_context` lacks.
        let series_fields =
            self.series_key.iter().flatten().filter(|path| !required_context.contains(path));

        if let Some(title) = &self.title
            && let Some(field) =
                title.get_ref().fields().find(|name| !self.fields.contains_key(*name))
        {
            let message = format!("the title uses {{{field}}}, which is not in `fields`");
            errors.add(&title.span(), message);
        }
        let title = self.title.as_ref().map(Spanned::get_ref).or(base.title.as_ref());

        Rule {
            title: title.cloned(),
            description: self.description.as_ref().unwrap_or(&base.description).clone(),
            severity,
            approvals_required,
            approvers_from,
            fields: self.fields.clone(),
            stored_as_sent: self
                .stored_as_sent
                .iter()
                .map(|path| stored_path(path, errors))
                .collect(),
            shell_rules: base.shell_rules.clone(),
            refusals,
            cases,
            pending_ttl,
            approved_ttl,
            deny_cooldown,
            escalate_after: self.steps(errors).unwrap_or_else(|| base.escalate_after.clone()),
            max_pending,
            required_context: required_context.iter().chain(series_fields).cloned().collect(),
            series_key: self.series_key.clone(),
            series: self.series.clone(),
            require_reason: self.require_reason.unwrap_or(base.require_reason),
            require_known_person: self.require_known_person.unwrap_or(base.require_known_person),
            self_approval,
            confirm,
            diff: self.diff.as_ref().and_then(|paths| presentation::diff(paths, errors)),
            highlight: match &self.highlight {
                Some(texts) => presentation::highlight(texts, errors),
                None => base.highlight.clone(),
            },
            money: presentation::money(&self.money, &self.fields, title, errors),
        }
    }

    fn steps(&self, errors: &mut FileErrors) -> Option<Vec<SignedDuration>> {
        let written = self.escalate_after.as_ref()?;
        let steps: Vec<SignedDuration> =
            written.get_ref().iter().map(|HumanDuration(step)| *step).collect();
        let rising = steps.windows(2).all(|pair| pair[0] < pair[1]);
        if !rising
            || steps.iter().any(|step| !step.is_positive())
            || steps.len() > MAX_ESCALATION_STEPS
        {
            let message = format!(
                "escalate_after must be at most {MAX_ESCALATION_STEPS} positive durations in \
                 increasing order"
            );
            errors.add(&written.span(), message);
        }
        Some(steps)
    }
}

/// A path of `stored_as_sent`. One with an index or a wildcard would silently match nothing.
fn stored_path(path: &Spanned<String>, errors: &mut FileErrors) -> String {
    if path.get_ref().is_empty() || path.get_ref().contains(['[', '*']) {
        let message = "stored_as_sent must list fields or paths without indexes or wildcards, \
                       such as \"argv\" or \"env.value\"";
        errors.add(&path.span(), message);
    }
    path.get_ref().clone()
}

/// A host name without a port.
fn link_host(host: Spanned<String>, errors: &mut FileErrors) -> String {
    let name = host.get_ref();
    let has_valid_chars =
        name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-".contains(c));
    if name.is_empty() || !has_valid_chars {
        errors.add(&host.span(), "link_hosts must list host names, such as \"git.example.com\"");
    }
    host.into_inner()
}

#[cfg(test)]
pub(crate) mod tests;
