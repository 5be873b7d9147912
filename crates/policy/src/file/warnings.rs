//! Warnings about a valid policy, with their lines.

use std::collections::{BTreeSet, HashMap};

use approval_api::names::Principal;

use super::{PolicyFile, WHOLE_FILE};
use crate::{
    Binding, GroupPattern, Policy, Role, UnlistedActions, lint,
    parse::document::{self, FileError, FileErrors},
};

/// Warns about parts of a valid policy that its author may not intend.
pub fn warnings(text: &str, policy: &Policy) -> Vec<FileError> {
    let Ok(file) = document::read::<PolicyFile>(text) else { return Vec::new() };
    let mut warnings = FileErrors::of(text);
    let actions = file.actions.unwrap_or_default();

    for (name, table) in &actions {
        let name = name.get_ref();
        let found = policy.actions().get(name).map(lint::warnings).unwrap_or_default();
        for (index, warning) in found {
            let line = table.cases.get(index).map_or(WHOLE_FILE, |case| case.when.span());
            warnings.add(&line, format!("{name}, case {}: {warning}", index + 1));
        }
    }

    let listed = actions.iter().filter_map(|(name, table)| {
        Some((name.get_ref().as_str(), table, policy.actions().get(name.get_ref())?))
    });
    let gates_others = policy.unlisted_actions() == UnlistedActions::Gate;
    let unlisted = gates_others.then_some(("unlisted actions", &file.defaults, policy.defaults()));
    for (name, table, rule) in listed.chain(unlisted) {
        if let Some(steps) = table.escalate_after.as_ref().or(file.defaults.escalate_after.as_ref())
            && rule.escalate_after.first().is_some_and(|first| *first >= rule.pending_ttl)
        {
            let message = format!(
                "{name}: requests expire before the first step of escalate_after, so nobody is \
                 reminded; add a step that is shorter than pending_ttl, or set escalate_after = []"
            );
            warnings.add(&steps.span(), message);
        }
    }

    for (table, binding) in file.bindings.iter().zip(policy.bindings()) {
        if binding.role == Role::Stopper && !policy.may_resume_stops_of(binding) {
            let login = if policy.has_confirmations() { " to somebody who can log in" } else { "" };
            let message = format!(
                "nobody could resume this stopper's stops; in the same namespaces and workspaces, \
                 give the role admin, or approver with actions = [\"*\"]{login}"
            );
            warnings.add(&table.span(), message);
        }
    }

    policy.unusable_routes().into_iter().for_each(|warning| warnings.add(&WHOLE_FILE, warning));
    let mut warnings = warnings.finish().err().unwrap_or_default();
    warnings.extend(unbound_groups(text, policy));
    warnings
}

/// Warns about each group in `approvers_from` that no approver binding for the action names. A
/// policy without bindings gets no warnings. [`warnings`] includes these.
pub fn unbound_groups(text: &str, policy: &Policy) -> Vec<FileError> {
    let Ok(file) = document::read::<PolicyFile>(text) else { return Vec::new() };
    if policy.bindings().is_empty() {
        return Vec::new();
    }

    let actions = file.actions.unwrap_or_default();
    let mut tables: Vec<_> =
        actions.iter().map(|(action, table)| (Some(action.get_ref()), table)).collect();
    if policy.unlisted_actions() == UnlistedActions::Gate {
        tables.push((None, &file.defaults));
    }

    let mut warnings = FileErrors::of(text);
    let mut reported = BTreeSet::new();
    let mut by_group = HashMap::new();
    for (action, table) in tables {
        let Some(groups) = table.approvers_from.as_ref().or(file.defaults.approvers_from.as_ref())
        else {
            continue;
        };
        for group in groups.get_ref() {
            let bindings = by_group.entry(group).or_insert_with(|| bindings_naming(policy, group));
            let is_bound =
                bindings.iter().any(|one| one.role == Role::Approver && one.decides(action));
            // Many actions can inherit one list from `[defaults]`.
            if !is_bound && reported.insert((groups.span().start, group)) {
                let action = action.map_or("unlisted actions", |action| action.as_str());
                let message = format!(
                    "{action}: approvers_from requires {group}, but grants no role; add the group \
                     to a binding with role = \"approver\" for this action"
                );
                warnings.add(&groups.span(), message);
            }
        }
    }

    warnings.finish().err().unwrap_or_default()
}

/// The bindings that name a required group. For a group with `{namespace}`, they may also name that
/// group in one namespace.
fn bindings_naming<'a>(policy: &'a Policy, required: &Principal) -> Vec<&'a Binding> {
    let Ok(Some(pattern)) = GroupPattern::parse(required) else {
        return policy.bindings_of_group(required);
    };
    let naming = policy.bindings().iter().filter(|binding| {
        binding.patterns.contains(&pattern)
            || binding.groups.iter().any(|group| pattern.captures(group).is_some())
    });
    naming.collect()
}

#[cfg(test)]
mod tests {
    use crate::file;

    #[test]
    fn explicit_steps_that_all_come_after_the_expiry_get_a_warning() {
        for (defaults, own, lines) in [
            ("", "", vec![]),
            ("", "escalate_after = ['5m', '1h']", vec![]),
            ("", "escalate_after = ['10m', '1h']", vec![4]),
            ("escalate_after = ['1h']", "", vec![2]),
            ("escalate_after = ['1h']", "escalate_after = []", vec![]),
        ] {
            let text = format!("[defaults]\n{defaults}\n[actions.a]\n{own}\npending_ttl = '10m'\n");
            let warnings = file::warnings(&text, &file::parse(&text).unwrap());
            assert_eq!(Vec::from_iter(warnings.iter().map(|one| one.line)), lines, "{text}");
        }
    }

    #[test]
    fn required_group_needs_an_approver_binding_for_its_action() {
        let all = "role = 'approver'\nactions = ['*']";
        for (required, role, bound, is_bound) in [
            ("corp:security", all, "corp:security", true),
            ("corp:security", all, "corp:finance", false),
            ("corp:security", "role = 'viewer'", "corp:security", false),
            ("corp:security", "role = 'approver'\nactions = ['b']", "corp:security", false),
            ("app:owner/{namespace}", all, "app:owner/{namespace}", true),
            ("app:owner/{namespace}", all, "app:owner/acme", true),
            ("app:owner/{namespace}", all, "app:member/{namespace}", false),
        ] {
            let text = format!(
                "[actions.a]\napprovers_from = ['{required}']\n[actions.b]\n\
                 [[bindings]]\n{role}\ngroups = ['{bound}']\nworkspaces = ['*']\n\
                 [[bindings]]\n{all}\nprincipals = ['corp:alice']\nworkspaces = ['*']\n"
            );

            let warnings = file::warnings(&text, &file::parse(&text).expect(&text));
            let lines: Vec<usize> = warnings.iter().map(|warning| warning.line).collect();
            assert_eq!(lines, if is_bound { vec![] } else { vec![2] }, "{text}");
        }
    }
}
