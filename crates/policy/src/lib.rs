//! The policy: which actions are gated, on which terms, and who holds which role. Like the
//! core, this crate has no async runtime, no I/O and no clock. `approval-routes` applies the routes
//! and tools that the file lists.
//!
//! | module | content |
//! |---|---|
//! | [`mod@file`] | reads `policy.toml` into a [`Policy`] |
//! | [`condition`] | the CEL conditions of cases and refusals |
//! | [`parse`] | parsers for TOML files and durations |
//! | [`lint`] | finds cases that behave differently from what their author intended |

use std::{collections::BTreeMap, sync::Arc};

use approval_api::{
    money::Money,
    names::{Action, Principal, Text},
};
use approval_core::{
    approval::{
        Operation, Proxied, Request, Terms, people::People, series::Membership,
        workspace::Placement,
    },
    error::Error,
};
use approval_shell::RuleSet;
use jiff::SignedDuration;

mod approvers;
mod binding;
mod binding_index;
mod case;
mod change;
pub mod condition;
mod display_settings;
pub mod file;
pub mod frequent;
mod group_pattern;
mod lapses;
pub mod lint;
mod money;
mod named_approvers;
pub mod parse;
pub mod proxy_config;
mod refusal;
mod required;
#[cfg(test)]
mod route_tests;
mod secrets;
mod series;
pub mod severity;
mod slack;
mod stoppers;
#[cfg(any(test, feature = "test-util"))]
pub mod test_util;
pub mod title;
pub mod unshown;

use approval_routes::backend::Backends;

pub use self::{
    binding::{Binding, Role},
    case::{Case, CaseBudget, CaseMatch, CaseTerms},
    change::PolicyChange,
    group_pattern::{GroupPattern, groups_in},
    lapses::{KnownCredentials, KnownToken},
    refusal::ActionRefusal,
    slack::{SlackListing, Unlisted},
};
use self::{
    binding_index::BindingIndex, case::context_fields, condition::FieldTypes,
    display_settings::DisplayDigests, severity::Severity, title::Title,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// What the action does, in a few words. `None`: derived from the action's name.
    pub title: Option<Title>,
    /// The action's effect, for people to read.
    pub description: String,
    /// How much harm a wrong approval would do.
    pub severity: Severity,
    /// The quorum; at least 1.
    pub approvals_required: u32,
    /// Each entry needs a different approver from that group, so a group can occur twice. There are
    /// at most as many entries as the quorum.
    pub approvers_from: Vec<Principal>,
    /// The context fields that conditions read. Each request must have them.
    pub fields: FieldTypes,
    /// Fields, or paths such as `env.value`, that are not searched for secrets.
    pub stored_as_sent: Vec<String>,
    /// The rules that classify shell commands in context fields. All actions have the same rules.
    pub shell_rules: Arc<RuleSet>,
    /// Conditions under which the action is refused. They come before the cases.
    pub refusals: Vec<ActionRefusal>,
    /// Cases with less strict terms. The first match wins.
    pub cases: Vec<Case>,
    /// How long a request may wait for a decision.
    pub pending_ttl: SignedDuration,
    /// How long an approval may stay unused.
    pub approved_ttl: SignedDuration,
    /// How long after a denial calls for the same operation are answered with that denial.
    pub deny_cooldown: SignedDuration,
    /// When a pending request escalates to the next ancestor, counted from its creation.
    pub escalate_after: Vec<SignedDuration>,
    /// Maximum number of pending approvals of the action in a workspace.
    pub max_pending: u32,
    /// Fields, or paths such as `plan.summary`, that a request's context must have. Null and blank
    /// strings count as missing.
    pub required_context: Vec<String>,
    /// Operations with the same workspace and the same values here form a series. All these fields
    /// are in `required_context`, too.
    pub series_key: Option<Vec<String>>,
    /// The name under which several actions share their series. `None`: the action's own name.
    pub series: Option<Action>,
    /// Whether the requester must give a reason.
    pub require_reason: bool,
    /// Whether `on_behalf_of` must mention a person listed in the policy.
    pub require_known_person: bool,
    /// Whether the person in `on_behalf_of` may approve.
    pub self_approval: bool,
    /// An extra step that approvers take for each decision.
    pub confirm: Option<Confirmation>,
    /// The paths of two context fields that approvers see as one diff: the old and the new value.
    pub diff: Option<[String; 2]>,
    /// Lines of the context that contain one of these strings are marked, and never folded.
    pub highlight: Vec<String>,
    /// The fields that hold amounts of money.
    pub money: BTreeMap<String, Money>,
}

/// An extra step that approvers take for each decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Confirmation {
    /// A recent login.
    Login,
}

impl Default for Rule {
    fn default() -> Self {
        let hours = SignedDuration::from_hours;
        Self {
            title: None,
            description: String::new(),
            severity: Severity::Normal,
            approvals_required: 1,
            approvers_from: Vec::new(),
            fields: FieldTypes::new(),
            stored_as_sent: Vec::new(),
            shell_rules: Arc::default(),
            refusals: Vec::new(),
            cases: Vec::new(),
            pending_ttl: hours(24),
            approved_ttl: hours(1),
            deny_cooldown: SignedDuration::from_mins(15),
            escalate_after: vec![hours(1), hours(4)],
            max_pending: 100,
            required_context: Vec::new(),
            series_key: None,
            series: None,
            require_reason: false,
            require_known_person: false,
            self_approval: false,
            confirm: None,
            diff: None,
            highlight: Vec::new(),
            money: BTreeMap::new(),
        }
    }
}

/// The rule for actions that the policy does not list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UnlistedActions {
    /// An unlisted action is not gated.
    Allow,
    /// An unlisted action is gated under the defaults.
    Gate,
    /// An unlisted action is refused.
    Refuse,
}

impl UnlistedActions {
    /// The keyword in the policy file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Gate => "gate",
            Self::Refuse => "refuse",
        }
    }
}

/// Whether an operation needs an approval.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "the large one is usual, and is never stored")]
pub enum Requirement {
    /// The call goes to the gate with these terms, even if they [refuse](Terms::refusal) it. It may
    /// be a retry of a call that was allowed earlier, and only the gate can tell that from the
    /// idempotency key.
    Gated(Terms),
    /// No approval is required, because the policy allows the actions that it does not list.
    Unlisted,
    /// No approval is required, because a case allows the operation.
    Exempt,
}

/// A validated policy. [`file::parse`] reads one from a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    actions: BTreeMap<Action, Rule>,
    /// The keys of `actions`.
    action_names: Arc<[Action]>,
    display_digests: DisplayDigests,
    defaults: Rule,
    unlisted_actions: UnlistedActions,
    bindings: Vec<Binding>,
    binding_index: BindingIndex,
    people: Arc<People>,
    /// See [`Policy::with_credentials`].
    credentials: Option<Arc<KnownCredentials>>,
    /// See [`Policy::with_slack`].
    slack: Option<SlackListing>,
    backends: Backends,
    link_hosts: Vec<String>,
    has_refusals: bool,
    digest: Arc<str>,
    text: Arc<str>,
}

impl Policy {
    /// Builds a policy from validated parts. [`file::parse`] then fills in `digest` and `text`.
    fn new(
        actions: BTreeMap<Action, Rule>,
        defaults: Rule,
        unlisted_actions: UnlistedActions,
        bindings: Vec<Binding>,
        people: People,
        backends: Backends,
        link_hosts: Vec<String>,
    ) -> Self {
        let reviewers = bindings.iter().filter(|binding| binding.role == Role::Reviewer);
        let people =
            people.with_reviewers(reviewers.flat_map(|one| one.principals.clone()).collect());
        Self {
            has_refusals: Self::any_refusal(&actions, &backends),
            display_digests: DisplayDigests::new(&actions, &defaults),
            action_names: actions.keys().cloned().collect(),
            actions,
            defaults,
            unlisted_actions,
            binding_index: BindingIndex::new(&bindings, &people),
            bindings,
            people: Arc::new(people),
            credentials: None,
            slack: None,
            backends,
            link_hosts,
            digest: Arc::default(),
            text: Arc::default(),
        }
    }

    /// SHA-256 (hex) of the parsed file as canonical JSON (RFC 8785). Every key and value counts,
    /// but comments, layout and the order of keys don't. Each file that it names counts, too.
    pub fn digest(&self) -> &str {
        &self.digest
    }

    /// The file as it was written. See [`Binding::may_read_policy`].
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The gated actions, by name.
    pub fn actions(&self) -> &BTreeMap<Action, Rule> {
        &self.actions
    }

    /// The values that a rule takes if it does not set its own. Also the rule for unlisted actions
    /// that are gated.
    pub fn defaults(&self) -> &Rule {
        &self.defaults
    }

    /// The rule of an action, or the defaults if it is not listed.
    pub fn rule(&self, action: &Action) -> &Rule {
        self.actions.get(action).unwrap_or(&self.defaults)
    }

    /// The rule for actions that are not listed.
    pub fn unlisted_actions(&self) -> UnlistedActions {
        self.unlisted_actions
    }

    pub fn bindings(&self) -> &[Binding] {
        &self.bindings
    }

    /// Which principals and names belong to one person, and which principals are distrusted. To
    /// count verdicts, use [`Policy::people_for`].
    pub fn people(&self) -> &Arc<People> {
        &self.people
    }

    /// The systems behind proxies, with their routes and tools.
    pub fn backends(&self) -> &Backends {
        &self.backends
    }

    /// The routes and tools of the backend `api`.
    #[cfg(test)]
    fn routes(&self) -> &approval_routes::Routes {
        &self.backends.get(Some("api")).unwrap().routes
    }

    /// The hosts whose URLs become links on the inbox page.
    pub fn link_hosts(&self) -> &[String] {
        &self.link_hosts
    }

    /// The extra step that an action requires for each decision.
    pub fn confirmation(&self, action: &Action) -> Option<Confirmation> {
        self.rule(action).confirm
    }

    /// Whether a decision on a request needs a confirmation. A request keeps that term if the
    /// policy drops it, or unconfirmed verdicts would count once the policy has it again.
    pub fn needs_confirmation(&self, request: &Request) -> bool {
        request.needs_confirmation == Some(true)
            || self.confirmation(&request.operation.action).is_some()
    }

    /// The names of each listed action's budgets.
    pub fn budget_names(&self) -> BTreeMap<Action, Vec<String>> {
        let mut names = BTreeMap::new();
        for (action, rule) in &self.actions {
            let budgets = rule.cases.iter().filter_map(|case| case.budget.as_ref());
            names.insert(action.clone(), budgets.map(|case| case.budget.name.clone()).collect());
        }
        names
    }

    /// Maps each listed action to whether it has `confirm`. The key `None` stands for all unlisted
    /// actions.
    pub fn confirmations(&self) -> BTreeMap<Option<Action>, bool> {
        let listed = self.actions.iter().map(|(name, rule)| (Some(name.clone()), rule));
        let all = listed.chain([(None, &self.defaults)]);
        all.map(|(name, rule)| (name, rule.confirm.is_some())).collect()
    }

    /// Whether any action has `confirm`.
    pub fn has_confirmations(&self) -> bool {
        self.actions.values().chain([&self.defaults]).any(|rule| rule.confirm.is_some())
    }

    /// Whether and how an operation is gated.
    ///
    /// Only some actions need the `placement`: see [`Policy::reads_placement`].
    ///
    /// # Errors
    ///
    /// [`Error::ActionUnknown`] if the action is not listed and the policy refuses it.
    /// [`Error::Invalid`] if the request lacks a context field, a reason, or a person in
    /// `on_behalf_of`, that the rule requires.
    pub fn requirement(
        &self,
        operation: &Operation,
        proxied: Option<&Proxied>,
        reason: &Text,
        placement: Option<&Placement>,
    ) -> Result<Requirement, Error> {
        let Some(rule) = self.gating_rule(&operation.action)? else {
            return Ok(Requirement::Unlisted);
        };
        self.check_required(rule, operation, reason)?;

        let mut requirement = self.choose_terms(rule, operation, proxied, placement);
        if let Requirement::Gated(terms) = &mut requirement {
            terms.secret_fields = secrets::refused_fields(rule, operation);
        }
        Ok(requirement)
    }

    /// The rule under which an action is gated. `None`: it is unlisted, and the policy allows it.
    fn gating_rule(&self, action: &Action) -> Result<Option<&Rule>, Error> {
        match (self.actions.get(action), self.unlisted_actions) {
            (Some(rule), _) => Ok(Some(rule)),
            (None, UnlistedActions::Gate) => Ok(Some(&self.defaults)),
            (None, UnlistedActions::Allow) => Ok(None),
            (None, UnlistedActions::Refuse) => Err(Error::ActionUnknown(action.clone())),
        }
    }

    /// Applies the refusals and cases of a rule to an operation that has all its required fields.
    fn choose_terms(
        &self,
        rule: &Rule,
        operation: &Operation,
        proxied: Option<&Proxied>,
        placement: Option<&Placement>,
    ) -> Requirement {
        if let Some(reason) = rule.refusal(operation, proxied, placement) {
            let terms = Terms { refusal: Some(reason), ..self.terms(rule, operation) };
            return Requirement::Gated(terms);
        }

        // `case` is the first matching case without a budget. `charges` are for the matching cases
        // with budgets that come before it, and the gate checks those budgets.
        let (charges, case) = rule.case(operation, proxied, placement);
        let terms = Terms { charges, ..self.terms(rule, operation) };
        let Some(Case { when, terms: milder, reviewer, .. }) = case else {
            return Requirement::Gated(terms);
        };

        match milder {
            CaseTerms::Allow => Requirement::Exempt,
            CaseTerms::Approvals { required, from, self_approval } => Requirement::Gated(Terms {
                approvals_required: *required,
                self_approval: *self_approval,
                allows_reviewer: *reviewer,
                approvers_from: from.as_slice().into(),
                condition: Some(when.text().clone()),
                ..terms
            }),
        }
    }

    /// Whether the terms of an action depend on the workspace's path or tags.
    pub fn reads_placement(&self, action: &Action) -> bool {
        let rule = self.actions.get(action);
        rule.is_some_and(|rule| {
            rule.cases.iter().any(|case| case.when.reads_placement)
                || rule.refusals.iter().any(|refusal| refusal.when.reads_placement)
        })
    }

    /// The action's own terms for an operation, before any case or refusal is applied.
    pub fn base_terms(&self, operation: &Operation) -> Terms {
        self.terms(self.rule(&operation.action), operation)
    }

    fn terms(&self, rule: &Rule, operation: &Operation) -> Terms {
        let is_listed = self.actions.contains_key(&operation.action);
        Terms {
            approvals_required: rule.approvals_required,
            approvers_from: rule.approvers_from.as_slice().into(),
            condition: None,
            pending_ttl: rule.pending_ttl,
            approved_ttl: rule.approved_ttl,
            deny_cooldown: rule.deny_cooldown,
            escalate_after: rule.escalate_after.as_slice().into(),
            max_pending: rule.max_pending,
            listed_actions: if is_listed { None } else { Some(self.action_names.clone()) },
            refusal: None,
            secret_fields: Vec::new(),
            placement: None,
            self_approval: rule.self_approval,
            needs_confirmation: rule.confirm.is_some(),
            allows_reviewer: false,
            charges: Vec::new(),
            series: rule.series_hash(operation).map(|series| {
                Arc::new(Membership { series, title: self.message_title(operation) })
            }),
            policy_digest: self.digest.clone(),
            display_digest: Some(self.display_digests.of(&operation.action).clone()),
        }
    }
}
