//! Converts the policy and its rules to protobuf messages.

use approval_api::{names::Action, proto};
use approval_core::approval::{Approval, State, workspace::Placement};
use approval_policy::{Confirmation, Policy, PolicyChange, Rule, UnlistedActions, title::Title};

pub fn describe_policy(policy: &Policy) -> proto::GetPolicyResponse {
    let unlisted_actions = match policy.unlisted_actions() {
        UnlistedActions::Allow => proto::UnlistedActions::Allow,
        UnlistedActions::Gate => proto::UnlistedActions::Gate,
        UnlistedActions::Refuse => proto::UnlistedActions::Refuse,
    };
    proto::GetPolicyResponse {
        digest: policy.digest().to_owned(),
        actions: policy.actions().iter().map(|(name, rule)| action(name, rule)).collect(),
        unlisted_actions: unlisted_actions.into(),
        text: String::new(),
    }
}

fn action(name: &Action, rule: &Rule) -> proto::ActionPolicy {
    let title = rule.title.clone().unwrap_or_else(|| Title::of(name));
    let confirm = match rule.confirm {
        None => proto::Confirmation::Unspecified,
        Some(Confirmation::Login) => proto::Confirmation::Login,
    };
    let series = rule.series_key.as_ref().and(rule.series.as_ref().or(Some(name)));
    proto::ActionPolicy {
        action: name.to_string(),
        title: title.as_str().to_owned(),
        description: rule.description.clone(),
        require_reason: rule.require_reason,
        series: series.map(ToString::to_string).unwrap_or_default(),
        require_known_person: rule.require_known_person,
        confirm: confirm.into(),
        ..presentation(rule)
    }
}

/// The part of a rule that says how to show a context.
pub fn presentation(rule: &Rule) -> proto::ActionPolicy {
    let money = rule.money.iter().map(|(name, money)| {
        let decimals = money.decimals.clone().into_iter().collect();
        (name.clone(), proto::MoneyField { currency: money.currency.clone(), decimals })
    });
    let fields = rule.fields.iter().map(|(name, kind)| (name.clone(), kind.as_str().to_owned()));
    proto::ActionPolicy {
        required_context: rule.required_context.clone(),
        diff: rule.diff.iter().flatten().cloned().collect(),
        highlight: rule.highlight.clone(),
        money: money.collect(),
        fields: fields.collect(),
        ..Default::default()
    }
}

/// How the policy has changed for an approval whose decision still matters. `placement` is as for
/// [`Policy::requirement`].
pub(crate) fn policy_change(
    approval: &Approval,
    policy: &Policy,
    placement: Option<&Placement>,
) -> proto::PolicyChange {
    let matters = match approval.state() {
        State::Pending | State::Approved | State::Denied | State::Revoked => {
            approval.erase_time.is_none()
        }
        State::Consumed | State::Expired | State::Withdrawn | State::Cancelled => false,
    };
    match matters.then(|| policy.change_since(&approval.request, placement)).flatten() {
        None => proto::PolicyChange::Unspecified,
        Some(PolicyChange::Stricter) => proto::PolicyChange::Stricter,
        Some(PolicyChange::Refused(_)) => proto::PolicyChange::Refused,
        Some(PolicyChange::Allowed) => proto::PolicyChange::Allowed,
        Some(PolicyChange::MaybeAllowed) => proto::PolicyChange::MaybeAllowed,
    }
}
