//! Reads `[[bindings]]`.

use std::{collections::BTreeMap, ops::Range};

use approval_api::{
    names::{Action, Namespace, Principal, WorkspaceId},
    selector::Selector,
};
use approval_core::approval::people::People;
use serde::Deserialize;
use toml::Spanned;

use crate::{Binding, GroupPattern, Role, parse::document::FileErrors};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BindingTable {
    role: Role,
    #[serde(default)]
    principals: Vec<Principal>,
    #[serde(default)]
    groups: Vec<Principal>,
    namespaces: Option<Selector<Namespace>>,
    workspaces: Option<Selector<WorkspaceId>>,
    actions: Option<Selector<Action>>,
}

pub(super) fn read(
    tables: Vec<Spanned<BindingTable>>,
    people: &People,
    errors: &mut FileErrors,
) -> Vec<Binding> {
    let spans: Vec<Range<usize>> = tables.iter().map(Spanned::span).collect();
    let mut bindings = Vec::new();
    for (table, span) in tables.into_iter().zip(&spans) {
        bindings.push(binding(table.into_inner(), &mut |why| errors.add(span, why)));
    }
    let patterns: Vec<(&GroupPattern, &Binding)> = bindings
        .iter()
        .flat_map(|owner| owner.patterns.iter().map(move |one| (one, owner)))
        .collect();
    for (binding, span) in bindings.iter().zip(&spans) {
        if let Some(why) =
            patterns.iter().find_map(|(pattern, owner)| ambiguity(binding, pattern, owner))
        {
            errors.add(span, why);
        }
    }
    check_reviewers(&bindings, &spans, people, errors);
    bindings
}

/// Refuses a reviewer that the policy also treats as a person, or that has another role. A stream
/// filters by one list of actions, so all bindings of a reviewer must have the same list.
fn check_reviewers(
    bindings: &[Binding],
    spans: &[Range<usize>],
    people: &People,
    errors: &mut FileErrors,
) {
    let mut actions_by_reviewer = BTreeMap::new();
    for binding in bindings.iter().filter(|binding| binding.role == Role::Reviewer) {
        for principal in &binding.principals {
            actions_by_reviewer.entry(principal).or_insert(&binding.actions);
        }
    }

    for (binding, span) in bindings.iter().zip(spans) {
        for principal in &binding.principals {
            let Some(actions) = actions_by_reviewer.get(principal) else { continue };
            let problem = if binding.role != Role::Reviewer {
                format!("cannot also have the role {}", binding.role.as_str())
            } else if people.entry_of(principal).is_some() {
                "cannot also be listed in [[people]]".to_owned()
            } else if binding.actions != **actions {
                "needs the same actions in all its bindings".to_owned()
            } else {
                continue;
            };
            let remedy = "give each program its own principal";
            errors.add(span, format!("{principal} is a reviewer, so it {problem}; {remedy}"));
        }
    }
}

fn binding(table: BindingTable, refuse: &mut dyn FnMut(&str)) -> Binding {
    let BindingTable { role, principals, groups, namespaces, workspaces, actions } = table;
    if principals.is_empty() && groups.is_empty() {
        refuse("a binding needs principals or groups");
    }
    match (role, &actions) {
        (Role::Approver, None) => refuse("an approver binding needs actions; use [\"*\"] for all"),
        (Role::Reviewer, None) => refuse("a reviewer binding needs actions; use [\"*\"] for all"),
        (_, Some(_)) if !role.has_actions() => {
            refuse("only an approver binding or a reviewer binding can have actions");
        }
        _ => {}
    }
    if role == Role::Reviewer && !groups.is_empty() {
        refuse("a reviewer binding cannot have groups; name each program in principals");
    }

    let mut binding = Binding {
        role,
        principals,
        groups: Vec::new(),
        patterns: Vec::new(),
        namespaces: Selector::Some(Vec::new()),
        workspaces: Selector::Some(Vec::new()),
        actions: actions.unwrap_or(Selector::All),
    };
    for group in groups {
        match GroupPattern::parse(&group) {
            Ok(Some(pattern)) => binding.patterns.push(pattern),
            Ok(None) => binding.groups.push(group),
            Err(why) => refuse(&why.to_string()),
        }
    }
    check_patterns(&binding, namespaces.as_ref(), refuse);

    match (binding.captures_namespace(), namespaces) {
        (true, None) => {}
        (true, Some(_)) => refuse("a binding with {namespace} cannot also list namespaces"),
        (false, None) => binding.namespaces = Selector::Some(vec![Namespace::default_namespace()]),
        (false, Some(listed)) => binding.namespaces = listed,
    }
    match (binding.captures_workspace(), workspaces) {
        (true, None) => {}
        (true, Some(_)) => refuse("a binding with {workspace} cannot also list workspaces"),
        (false, None) => refuse("a binding needs workspaces; use [\"*\"] for all"),
        (false, Some(listed)) => binding.workspaces = listed,
    }

    binding
}

fn check_patterns(
    binding: &Binding,
    namespaces: Option<&Selector<Namespace>>,
    refuse: &mut dyn FnMut(&str),
) {
    let Some(first) = binding.patterns.first() else { return };
    if !binding.principals.is_empty() {
        refuse("a binding with placeholders cannot also name principals");
    }

    let differ = binding.patterns.iter().any(|other| {
        other.has_namespace() != first.has_namespace()
            || other.has_workspace() != first.has_workspace()
    });
    if differ || !binding.groups.is_empty() {
        refuse("all groups of a binding must have the same placeholders");
    }

    // Two tenants can have workspaces with the same id.
    if !first.has_namespace() && !matches!(namespaces, Some(Selector::Some(one)) if one.len() == 1)
    {
        refuse("a binding with {workspace} needs {namespace}, or exactly one entry in namespaces");
    }
}

/// Why a group that matches a pattern of `owner` could get more from `binding` than its name says.
/// Tenants choose the names of their workspaces, and often their own.
fn ambiguity(binding: &Binding, pattern: &GroupPattern, owner: &Binding) -> Option<String> {
    fn exceeds<T: PartialEq>(listed: &Selector<T>, captured: Option<T>) -> bool {
        captured.is_some_and(|name| *listed != Selector::Some(vec![name]))
    }

    if let Some(own) = binding.patterns.iter().find(|own| *own != pattern && own.overlaps(pattern))
    {
        return Some(format!(
            "one group can match both {own} and {pattern}, with different values; give them \
             different prefixes"
        ));
    }
    if binding.patterns.contains(pattern) && binding.namespaces != owner.namespaces {
        return Some(format!("{pattern} is bound in two namespaces; add {{namespace}} to it"));
    }

    let group = binding.groups.iter().find(|group| {
        pattern.captures(group).is_some_and(|captures| {
            captures.namespace.is_none() && binding.namespaces != owner.namespaces
                || exceeds(&binding.namespaces, captures.namespace)
                || exceeds(&binding.workspaces, captures.workspace)
        })
    })?;
    Some(format!(
        "the group {group} also matches {pattern}, so a tenant or workspace of that name would get \
         this binding; rename the group"
    ))
}

/// Refuses a group of `approvers_from` that somebody could join by naming a tenant or a workspace.
/// Cases need no check, because they can only repeat the groups of their action.
pub(super) fn check_required_groups(
    lists: &[&Spanned<Vec<Principal>>],
    bindings: &[Binding],
    errors: &mut FileErrors,
) {
    let required = lists.iter().flat_map(|list| list.get_ref()).filter_map(as_pattern);
    let bound = bindings.iter().flat_map(|binding| &binding.patterns).cloned();
    let patterns: Vec<GroupPattern> = bound.chain(required).collect();

    for list in lists {
        for group in list.get_ref() {
            let own = as_pattern(group);
            let matching = patterns.iter().find(|pattern| match &own {
                Some(own) => own != *pattern && own.overlaps(pattern),
                None => pattern.captures(group).is_some(),
            });
            if let Some(pattern) = matching {
                let message = format!(
                    "the group {group} in approvers_from also matches {pattern}, so the name of a \
                     tenant or workspace could make somebody a member; rename the group"
                );
                errors.add(&list.span(), message);
            }
        }
    }
}

fn as_pattern(group: &Principal) -> Option<GroupPattern> {
    GroupPattern::parse(group).ok().flatten()
}

#[cfg(test)]
mod tests {
    use crate::file;

    /// Each entry is the rest of a viewer's binding, with `;` between its lines.
    fn errors(bindings: &[&str]) -> String {
        let table =
            |rest: &&str| format!("[[bindings]]\nrole = 'viewer'\n{}\n", rest.replace(';', "\n"));
        let errors = file::parse(&bindings.iter().map(table).collect::<String>()).err();
        errors.iter().flatten().map(ToString::to_string).collect()
    }

    #[test]
    fn invalid_placeholders_are_rejected() {
        for (binding, problem) in [
            ("groups = ['{namespace}:a']; workspaces = ['*']", "authenticator"),
            ("groups = ['a:{tenant}']; workspaces = ['*']", "can have only"),
            ("groups = ['a:{workspace}/{namespace}']", "at its end"),
            ("groups = ['a:{namespace}/{namespace}']; workspaces = ['*']", "once"),
            ("groups = ['a:{namespace}-{workspace}']", "ambiguous"),
            ("groups = ['a:{namespace}{workspace}']", "ambiguous"),
            ("groups = ['a:{workspace}']", "exactly one"),
            ("groups = ['a:{workspace}']; namespaces = ['*']", "exactly one"),
            ("groups = ['a:{workspace}']; namespaces = ['x', 'y']", "exactly one"),
            ("groups = ['a:{namespace}']", "needs workspaces"),
            ("groups = ['a:{namespace}/{workspace}']; namespaces = ['*']", "also list namespaces"),
            ("groups = ['a:{namespace}/{workspace}']; workspaces = ['*']", "also list workspaces"),
            ("groups = ['a:{namespace}/{workspace}']; principals = ['a:b']", "principals"),
            ("groups = ['a:{namespace}/{workspace}', 'b:c']", "same placeholders"),
            ("groups = ['a:{namespace}/{workspace}', 'b:{namespace}']", "same placeholders"),
        ] {
            assert!(errors(&[binding]).contains(problem), "{binding}: {}", errors(&[binding]));
        }
    }

    #[test]
    fn required_group_cannot_be_joined_by_naming_a_tenant() {
        let tenant = "groups = ['a:lead/{namespace}']; workspaces = ['*']";

        for (groups, is_valid) in [
            ("'a:lead/{namespace}', 'a:security'", true),
            ("'a:security/{namespace}'", true),
            ("'a:lead/security'", false),
            ("'a:lead/{namespace}-security'", false),
            ("'a:security/{namespace}', 'a:security/global'", false),
        ] {
            for table in ["defaults", "actions.deploy"] {
                let rule =
                    format!("[{table}]; approvals_required = 2; approvers_from = [{groups}]");
                let found = errors(&[&format!("{tenant}; {rule}")]);
                let is_expected =
                    if is_valid { found.is_empty() } else { found.contains("also matches") };
                assert!(is_expected, "{rule}: {found}");
            }
        }
    }

    #[test]
    fn one_group_has_one_meaning() {
        let tenant = "groups = ['a:lead/{namespace}']; workspaces = ['*']";

        for (other, is_valid) in [
            (tenant, true),
            ("groups = ['a:lead/{namespace}/{workspace}']", true),
            ("groups = ['a:lead/ops']; namespaces = ['ops']; workspaces = ['*']", true),
            ("groups = ['a:lead/ops']; namespaces = ['*']; workspaces = ['*']", false),
            ("groups = ['a:lead/{namespace}-eu']; workspaces = ['*']", false),
            ("groups = ['a:{namespace}/{workspace}']", false),
            ("groups = ['a:lead/{workspace}']; namespaces = ['x']", false),
        ] {
            assert_eq!(errors(&[tenant, other]).is_empty(), is_valid, "{other}");
        }

        let [x, y] =
            ["x", "y"].map(|name| format!("groups = ['a:{{workspace}}']; namespaces = ['{name}']"));
        assert_eq!(errors(&[&x, &x]), "");
        assert!(errors(&[&x, &y]).contains("two namespaces"));
    }
}
