//! Counts each action's named approvers, without a pass over all bindings for each action.

use std::collections::{BTreeSet, HashMap};

use approval_api::{
    names::{Action, Principal},
    selector::Selector,
};
use approval_core::approval::people::{Actor, People};

use super::{Binding, Role};

/// The approver bindings of all namespaces and workspaces, by action.
pub(super) struct NamedApprovers<'a> {
    people: &'a People,
    of_all_actions: BTreeSet<&'a Principal>,
    has_group_for_all_actions: bool,
    /// The bindings that list their actions.
    by_action: HashMap<&'a Action, Vec<&'a Binding>>,
}

impl<'a> NamedApprovers<'a> {
    pub(super) fn new(bindings: &'a [Binding], people: &'a People) -> Self {
        let mut approvers = Self {
            people,
            of_all_actions: BTreeSet::new(),
            has_group_for_all_actions: false,
            by_action: HashMap::new(),
        };
        for binding in bindings.iter().filter(|binding| binding.role == Role::Approver) {
            match &binding.actions {
                Selector::All => {
                    approvers.of_all_actions.extend(&binding.principals);
                    approvers.has_group_for_all_actions |= binding.has_groups();
                }
                Selector::Some(actions) => {
                    for action in actions {
                        approvers.by_action.entry(action).or_default().push(binding);
                    }
                }
            }
        }
        approvers
    }

    /// The trusted approvers of an action, or of unlisted actions, if they are fewer than `limit`
    /// people. `None` if there are more, or if a group approves, which may have any size.
    pub(super) fn if_fewer_than(
        &self,
        limit: usize,
        action: Option<&Action>,
    ) -> Option<Vec<Actor>> {
        let own = action.and_then(|action| self.by_action.get(action));
        let own = own.map(Vec::as_slice).unwrap_or_default();
        if self.has_group_for_all_actions || own.iter().any(|binding| binding.has_groups()) {
            return None;
        }

        let listed = own.iter().flat_map(|binding| &binding.principals);
        let mut seen = BTreeSet::new();
        let mut approvers = Vec::new();
        for principal in self.of_all_actions.iter().copied().chain(listed) {
            if !seen.insert(principal) || self.people.is_distrusted(principal) {
                continue;
            }
            approvers.push(Actor::without_alias(principal));
            // Each count starts over, so it runs only when the list has doubled.
            if approvers.len().is_power_of_two() && self.people.count(&approvers) >= limit {
                return None;
            }
        }

        if self.people.count(&approvers) < limit { Some(approvers) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use crate::file;

    /// The allocations for reading and checking a policy, which stand in for its time.
    fn allocations(bindings: usize, actions: usize) -> u64 {
        let mut text = String::new();
        for number in 0..actions {
            text += &format!("[actions.a{number}]\napprovers_from = ['corp:g{number}']\n");
        }
        for number in 0..bindings {
            // Every action has a different set of approvers.
            let action = if number < actions { format!("a{number}") } else { "*".to_owned() };
            text += &format!(
                "[[bindings]]\nrole = 'approver'\nprincipals = ['corp:p{number}']\n\
                 workspaces = ['w{number}']\nactions = ['{action}']\n"
            );
        }

        let measured = allocation_counter::measure(|| {
            let policy = file::parse(&text).unwrap();
            assert_eq!(file::unbound_groups(&text, &policy).len(), actions);
            assert!(policy.quorums_of_all().is_empty());
        });
        measured.count_total
    }

    #[test]
    fn cost_of_a_policy_is_the_sum_of_its_bindings_and_actions() {
        let separately = allocations(1_000, 1) + allocations(102, 100);
        let together = allocations(1_000, 100);
        assert!(together < separately * 3 / 2, "{together} instead of {separately}");
    }
}
