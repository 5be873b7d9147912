//! Finds bindings without a scan, so that a call costs the same however many there are.

use std::collections::{BTreeSet, HashMap};

use approval_api::{
    names::{Action, Namespace, Principal, WorkspaceId},
    selector::Selector,
};
use approval_core::approval::{
    Request,
    people::{Actor, People},
};

use super::{Binding, Policy, Role, approvers};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BindingIndex {
    /// Indices of bindings.
    by_principal: HashMap<Principal, Vec<usize>>,
    by_group: HashMap<Principal, Vec<usize>>,
    /// The bindings with placeholders. A policy needs only a few, so these are scanned.
    with_patterns: Vec<usize>,
    approver_sets: Vec<ApproverSet>,
    /// Indices of approver sets. `None` is for those that cover all namespaces or all workspaces.
    approver_sets_by_scope: HashMap<(Option<Namespace>, Option<WorkspaceId>), Vec<usize>>,
}

/// The approvers of all bindings that have the same namespaces, workspaces and actions.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ApproverSet {
    actions: Selector<Action>,
    /// The approvers as [`approvers::named`] returns them.
    named: Option<Vec<Actor>>,
    /// The authenticators of their groups without placeholders.
    group_issuers: BTreeSet<String>,
}

impl BindingIndex {
    pub(super) fn new(bindings: &[Binding], people: &People) -> Self {
        let mut index = Self::default();
        let mut alike: HashMap<_, Vec<usize>> = HashMap::new();
        for (at, binding) in bindings.iter().enumerate() {
            for principal in &binding.principals {
                index.by_principal.entry(principal.clone()).or_default().push(at);
            }
            for group in &binding.groups {
                index.by_group.entry(group.clone()).or_default().push(at);
            }
            if !binding.patterns.is_empty() {
                index.with_patterns.push(at);
            }

            if binding.role == Role::Approver {
                let namespaces =
                    if binding.captures_namespace() { &Selector::All } else { &binding.namespaces };
                let workspaces =
                    if binding.captures_workspace() { &Selector::All } else { &binding.workspaces };
                alike.entry((namespaces, workspaces, &binding.actions)).or_default().push(at);
            }
        }

        // In the order of the file, so that all servers count approvers in the same order.
        let mut alike: Vec<_> = alike.into_iter().collect();
        alike.sort_by(|(_, one), (_, other)| one.cmp(other));
        for (set, ((namespaces, workspaces, actions), alike)) in alike.into_iter().enumerate() {
            let alike = alike.iter().map(|at| &bindings[*at]);
            let groups = alike.clone().flat_map(|binding| &binding.groups);
            index.approver_sets.push(ApproverSet {
                actions: actions.clone(),
                named: approvers::named(alike, people),
                group_issuers: groups.map(|group| group.authenticator().to_owned()).collect(),
            });
            for namespace in keys(namespaces) {
                for workspace in keys(workspaces) {
                    let scope = (namespace.clone(), workspace);
                    index.approver_sets_by_scope.entry(scope).or_default().push(set);
                }
            }
        }

        index
    }

    /// The principals that are named as approvers of an action along a path, possibly with
    /// duplicates. `None` if groups are approvers, too.
    pub(super) fn named_approvers(
        &self,
        namespace: &Namespace,
        action: &Action,
        path: &[WorkspaceId],
    ) -> Option<impl Iterator<Item = &Actor>> {
        let named = self.covering(namespace, action, path).map(|set| set.named.as_ref());
        Some(named.collect::<Option<Vec<_>>>()?.into_iter().flatten())
    }

    /// The approver sets for an action along a path.
    fn covering(
        &self,
        namespace: &Namespace,
        action: &Action,
        path: &[WorkspaceId],
    ) -> impl Iterator<Item = &ApproverSet> {
        let workspaces = [None].into_iter().chain(path.iter().cloned().map(Some));
        let scopes = workspaces.flat_map(|id| [(Some(namespace.clone()), id.clone()), (None, id)]);
        let sets = scopes.filter_map(|scope| self.approver_sets_by_scope.get(&scope)).flatten();
        sets.map(|set| &self.approver_sets[*set]).filter(|set| set.actions.selects(action))
    }
}

fn keys<T: Clone>(selector: &Selector<T>) -> Vec<Option<T>> {
    match selector {
        Selector::All => vec![None],
        Selector::Some(names) => names.iter().cloned().map(Some).collect(),
    }
}

impl Policy {
    /// The bindings of a principal and its groups, as ascending indices of [`Policy::bindings`]. It
    /// leaves out the roles that the principal cannot hold.
    pub fn bindings_of(&self, principal: &Principal, groups: &[Principal]) -> Vec<usize> {
        let BindingIndex { by_principal, by_group, .. } = &self.binding_index;
        let of_groups = groups.iter().filter_map(|group| by_group.get(group));
        let mut found: Vec<usize> =
            of_groups.chain(by_principal.get(principal)).flatten().copied().collect();
        found.sort_unstable();
        found.dedup();
        found.retain(|at| self.may_hold(principal, self.bindings[*at].role));
        found
    }

    /// A reviewer gets no other role from its groups, and a distrusted principal has no role that
    /// needs trust.
    fn may_hold(&self, principal: &Principal, role: Role) -> bool {
        (role == Role::Reviewer || !self.people.is_reviewer(principal))
            && !(role.needs_trust() && self.people.is_distrusted(principal))
    }

    /// The bindings that name a group without placeholders.
    pub(super) fn bindings_of_group(&self, group: &Principal) -> Vec<&Binding> {
        let indices = self.binding_index.by_group.get(group).into_iter().flatten();
        indices.map(|at| &self.bindings[*at]).collect()
    }

    /// Whether any group of an issuer may approve a request. `path` is its workspace and the
    /// ancestors.
    pub(super) fn has_approver_group(
        &self,
        issuer: &str,
        request: &Request,
        path: &[WorkspaceId],
    ) -> bool {
        let namespace = &request.namespace;
        let action = &request.operation.action;
        let index = &self.binding_index;
        if index.covering(namespace, action, path).any(|set| set.group_issuers.contains(issuer)) {
            return true;
        }

        let with_patterns = index.with_patterns.iter().map(|at| &self.bindings[*at]);
        with_patterns
            .filter(|binding| binding.role == Role::Approver && binding.actions.selects(action))
            .flat_map(|binding| binding.holders(namespace, path).1)
            .any(|group| group.authenticator() == issuer)
    }

    /// Whether a group matches a binding's pattern with placeholders.
    pub fn is_placeholder_group(&self, group: &Principal) -> bool {
        let with_patterns = &self.binding_index.with_patterns;
        with_patterns.iter().any(|at| self.bindings[*at].captured_by(group).is_some())
    }

    /// The bindings that groups have through placeholders, in addition to [`Self::bindings_of`].
    /// Each comes from a single group, so two groups never combine their values.
    pub fn captured_bindings(&self, principal: &Principal, groups: &[Principal]) -> Vec<Binding> {
        let bindings = self.binding_index.with_patterns.iter().map(|at| &self.bindings[*at]);
        bindings
            .filter(|one| self.may_hold(principal, one.role))
            .flat_map(|binding| groups.iter().filter_map(|group| binding.captured_by(group)))
            .collect()
    }
}

#[cfg(test)]
mod fuzz_tests {
    use proptest::{
        collection::vec,
        prelude::*,
        sample::{select, subsequence},
    };

    use super::*;
    use crate::file;

    fn principal() -> impl Strategy<Value = Principal> {
        select(&["corp:a", "corp:b", "corp:c", "tokens:a"][..])
            .prop_map(|name| Principal::parse(name).unwrap())
    }

    fn selector<T: TryFrom<String, Error = approval_api::names::NameError> + std::fmt::Debug>()
    -> impl Strategy<Value = Selector<T>> {
        prop_oneof![Just(vec!["*"]), subsequence(vec!["x", "y"], 1..=2)].prop_map(|names| {
            names.into_iter().map(str::to_owned).collect::<Vec<_>>().try_into().unwrap()
        })
    }

    fn binding() -> impl Strategy<Value = Binding> {
        let role = select(&[Role::Approver, Role::Stopper, Role::Requester][..]);
        let groups = prop_oneof![3 => Just(Vec::new()), 1 => vec(principal(), 1..3)];
        (role, vec(principal(), 0..3), groups, selector(), selector(), selector()).prop_map(
            |(role, principals, groups, namespaces, workspaces, actions)| Binding {
                role,
                principals,
                groups,
                patterns: Vec::new(),
                namespaces,
                workspaces,
                actions,
            },
        )
    }

    fn policy() -> impl Strategy<Value = Policy> {
        let empty = file::parse("version = 1\n").unwrap();
        (vec(binding(), 0..8), vec(principal(), 0..2)).prop_map(move |(bindings, distrusted)| {
            let people = People::new(Vec::new(), distrusted);
            let binding_index = BindingIndex::new(&bindings, &people);
            Policy { bindings, binding_index, people: people.into(), ..empty.clone() }
        })
    }

    proptest! {
        #[test]
        fn bindings_are_found_as_in_a_scan(
            policy in policy(), principal in principal(), groups in vec(principal(), 0..3),
        ) {
            let is_distrusted = policy.people.is_distrusted(&principal);
            let scanned = policy.bindings.iter().enumerate().filter(|(_, binding)| {
                let is_bound = binding.principals.contains(&principal)
                    || binding.groups.iter().any(|group| groups.contains(group));
                is_bound && !(is_distrusted && binding.role != Role::Requester)
            });
            let scanned: Vec<usize> = scanned.map(|(at, _)| at).collect();
            prop_assert_eq!(policy.bindings_of(&principal, &groups), scanned);
        }

        #[test]
        fn approvers_are_found_as_in_a_scan(
            policy in policy(), namespace in "[xz]", action in "[yz]", path in vec("[xyz]", 1..3),
        ) {
            let path: Vec<_> = path.iter().map(|id| WorkspaceId::parse(id).unwrap()).collect();
            let namespace = Namespace::parse(namespace).unwrap();
            let action = Action::parse(action).unwrap();
            let bindings = policy.bindings.iter().filter(|binding| {
                binding.namespaces.selects(&namespace)
                    && binding.actions.selects(&action)
                    && path.iter().any(|id| binding.workspaces.selects(id))
            });
            let scanned: Option<BTreeSet<Principal>> = approvers::named(bindings, &policy.people)
                .map(|named| named.into_iter().map(|one| one.principal).collect());
            let found = policy.binding_index.named_approvers(&namespace, &action, &path);
            let found = found.map(|named| named.map(|one| one.principal.clone()).collect());
            prop_assert_eq!(found, scanned);
        }
    }
}
