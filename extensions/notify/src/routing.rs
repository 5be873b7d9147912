//! The filters `actions` and `required_groups`, which send each team only its own requests.
//!
//! A mistake in them causes silence, which nobody notices. So they are compared with every policy
//! that is loaded. A mismatch is only a warning, because a rename needs both names for a while.

use std::collections::BTreeSet;

use approval_api::{
    names::{Action, Namespace, Principal},
    selector::Selector,
};
use approval_core::approval::{EntryKind, EventKind};
use approval_policy::{CaseTerms, Policy, UnlistedActions, groups_in};

use crate::config::NotifyConfig;

/// Stands for the tenants that only the endpoints with `namespaces = ["*"]` follow.
const OTHER_NAMESPACE: &str = "some-other-namespace";

#[derive(Debug)]
pub(crate) struct RequestFilter {
    actions: Selector<Action>,
    required_groups: Option<Vec<Principal>>,
}

impl RequestFilter {
    pub(crate) fn of(config: &NotifyConfig) -> Self {
        Self {
            actions: config.actions.clone().unwrap_or(Selector::All),
            required_groups: config.required_groups.clone(),
        }
    }

    pub(crate) fn matches_everything(&self) -> bool {
        self.actions == Selector::All && self.required_groups.is_none()
    }

    /// Whether a request passes both filters. An `action` of `None` stands for any unlisted action.
    ///
    /// `approvers_from` is the request's complete list. The groups that are still missing would
    /// change between two messages about one request.
    pub(crate) fn matches(
        &self,
        namespace: &Namespace,
        action: Option<&Action>,
        approvers_from: &[Principal],
    ) -> bool {
        let has_action = match action {
            Some(action) => self.actions.selects(action),
            None => self.actions == Selector::All,
        };
        has_action
            && self.required_groups.as_ref().is_none_or(|wanted| {
                groups_in(wanted, namespace).iter().any(|group| approvers_from.contains(group))
            })
    }
}

/// An action, or one of its cases, that creates requests.
struct RequestKind<'a> {
    description: String,
    action: Option<&'a Action>,
    approvers_from: &'a [Principal],
}

fn request_kinds(policy: &Policy) -> Vec<RequestKind<'_>> {
    let mut rules: Vec<_> =
        policy.actions().iter().map(|(name, rule)| (Some(name), rule)).collect();
    if policy.unlisted_actions() == UnlistedActions::Gate {
        rules.push((None, policy.defaults()));
    }
    let mut kinds = Vec::new();
    for (action, rule) in rules {
        let name = action.map_or("unlisted actions", Action::as_str);
        kinds.push(RequestKind {
            description: name.to_owned(),
            action,
            approvers_from: &rule.approvers_from,
        });
        for (index, case) in rule.cases.iter().enumerate() {
            // A case with the action's own groups is routed like the action.
            if let CaseTerms::Approvals { from, .. } = &case.terms
                && *from != rule.approvers_from
            {
                let description = format!("case {} of {name}", index + 1);
                kinds.push(RequestKind { description, action, approvers_from: from });
            }
        }
    }
    kinds
}

/// Warnings about the filters' names that the policy lacks, and about requests that the filters
/// keep from every endpoint for people. They ignore `workspaces`, because the tree is not known.
pub fn routing_warnings(endpoints: &[NotifyConfig], policy: &Policy) -> Vec<String> {
    let kinds = request_kinds(policy);
    let mut warnings = unknown_name_warnings(endpoints, &kinds, policy);
    warnings.extend(silenced_request_warnings(endpoints, &kinds));
    warnings
}

fn unknown_name_warnings(
    endpoints: &[NotifyConfig],
    kinds: &[RequestKind<'_>],
    policy: &Policy,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for endpoint in endpoints {
        let name = &endpoint.name;
        if let Some(Selector::Some(actions)) = &endpoint.actions {
            for action in actions.iter().filter(|action| !policy.actions().contains_key(*action)) {
                warnings.push(format!("notify: {name}: the policy has no action {action}"));
            }
        }
        for group in endpoint.required_groups.iter().flatten() {
            let mut required = kinds.iter().flat_map(|kind| kind.approvers_from);
            if !required.any(|other| can_become(group, other) || can_become(other, group)) {
                warnings.push(format!("notify: {name}: no approvers_from has the group {group}"));
            }
        }
    }
    warnings
}

fn silenced_request_warnings(endpoints: &[NotifyConfig], kinds: &[RequestKind<'_>]) -> Vec<String> {
    let namespaces = namespaces_to_check(endpoints);
    let mut warnings = Vec::new();
    for kind in kinds {
        let place = match namespaces.iter().find(|name| is_silenced(kind, name, endpoints)) {
            Some(namespace) if namespace.as_str() == OTHER_NAMESPACE => {
                "the namespaces that no endpoint names".to_owned()
            }
            Some(namespace) => format!("the namespace {namespace}"),
            None => continue,
        };
        warnings.push(format!(
            "notify: nobody is notified of {} in {place}; check the endpoints' actions and \
             required_groups",
            kind.description
        ));
    }
    warnings
}

/// Whether `pattern` is `group`, or becomes it in some namespace.
fn can_become(pattern: &Principal, group: &Principal) -> bool {
    match pattern.as_str().split_once("{namespace}") {
        Some((start, end)) => group
            .as_str()
            .strip_prefix(start)
            .and_then(|rest| rest.strip_suffix(end))
            .is_some_and(|name| name == "{namespace}" || Namespace::parse(name).is_ok()),
        None => pattern == group,
    }
}

/// The namespaces that endpoints name, and [`OTHER_NAMESPACE`].
fn namespaces_to_check(endpoints: &[NotifyConfig]) -> BTreeSet<Namespace> {
    let mut namespaces: BTreeSet<_> = Namespace::parse(OTHER_NAMESPACE).into_iter().collect();
    for endpoint in endpoints {
        if let Selector::Some(named) = &endpoint.namespaces {
            namespaces.extend(named.iter().cloned());
        }
    }
    namespaces
}

/// Whether people would be notified of such a request, were it not for the two filters.
fn is_silenced(kind: &RequestKind<'_>, namespace: &Namespace, endpoints: &[NotifyConfig]) -> bool {
    let filters: Vec<RequestFilter> = endpoints
        .iter()
        .filter(|endpoint| {
            endpoint.is_for_approvers()
                && endpoint.namespaces.selects(namespace)
                && endpoint.selected_events().selects(&EntryKind::Approval(EventKind::Requested))
        })
        .map(RequestFilter::of)
        .collect();
    let groups = groups_in(kind.approvers_from, namespace);
    !filters.is_empty()
        && !filters.iter().any(|filter| filter.matches(namespace, kind.action, &groups))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::check;

    const POLICY: &str = "unlisted_actions = 'refuse'
        [actions.deploy]
        [actions.pay]
        approvers_from = ['app:finance/{namespace}']
        [[actions.pay.cases]]
        when = 'true'
        approvers_from = []\n";

    fn endpoint(kind: &str, keys: &str) -> NotifyConfig {
        let keys = keys.replace("; ", "\n");
        toml::from_str(&format!("name = 'a'\nkind = '{kind}'\nurl_file = 'url'\n{keys}")).unwrap()
    }

    #[test]
    fn unknown_names_and_silenced_requests_get_a_warning() {
        let policy = approval_policy::file::parse(POLICY).unwrap();
        let finance = "required_groups = ['app:finance/{namespace}']";
        let cases: [(&[&str], &[&str]); 10] = [
            (&["", "actions = ['pay']; namespaces = ['*']"], &["that no endpoint names"]),
            (&[], &[]),
            (&["", finance, "required_groups = ['app:finance/acme']"], &[]),
            (&["actions = ['pay', 'deplyo']"], &["no action deplyo", "of deploy"]),
            (&["", "required_groups = ['app:Finance/acme']"], &["group app:Finance/acme"]),
            (&[finance, "actions = ['deploy']"], &["case 1 of pay"]),
            (&[&format!("{finance}; actions = ['deploy']"), "actions = ['pay']"], &["of deploy"]),
            (&["actions = ['pay']", "events = ['DENIED']"], &["of deploy"]),
            (&["", "actions = ['pay']; namespaces = ['acme']"], &["deploy in the namespace acme"]),
            (&["actions = ['*']"], &[]),
        ];

        for (chats, expected) in cases {
            let mut endpoints: Vec<_> = chats.iter().map(|keys| endpoint("slack", keys)).collect();
            endpoints.push(endpoint("webhook", ""));

            let warnings = routing_warnings(&endpoints, &policy);
            assert_eq!(warnings.len(), expected.len(), "{chats:?}: {warnings:?}");
            for (warning, part) in warnings.iter().zip(expected) {
                assert!(warning.contains(part), "{warning}");
            }
        }
    }

    #[test]
    fn filters_are_refused_on_a_webhook_or_if_they_are_empty() {
        for (kind, keys) in [
            ("webhook", "keys_file = 'k'; actions = ['pay']"),
            ("webhook", "keys_file = 'k'; required_groups = ['app:finance']"),
            ("slack", "required_groups = []"),
        ] {
            let error = check(&[endpoint(kind, keys)]).unwrap_err().to_string();
            assert!(error.contains("required_groups"), "{error}");
        }
    }
}
