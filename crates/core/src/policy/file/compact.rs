//! Moves the large parts of a policy together in memory.
//!
//! The TOML parser frees its tree while it deserializes, so each name lands in a gap of that tree.
//! With glibc, 10,000 people and bindings then keep some 40 MiB of nearly empty pages in use.

use approval_api::names::{Action, Alias, Namespace, Principal, WorkspaceId};

use crate::{
    approval::people::Person,
    policy::{Binding, Selector},
};

/// Equal values in new allocations. The originals are dropped last, so that no copy takes the place
/// of one.
pub(super) fn copy(people: Vec<Person>, bindings: Vec<Binding>) -> (Vec<Person>, Vec<Binding>) {
    let principals = |names: &[Principal]| names.iter().map(Principal::deep_clone).collect();
    let person = |person: &Person| Person {
        name: person.name.deep_clone(),
        principals: principals(&person.principals),
        aliases: person.aliases.iter().map(Alias::deep_clone).collect(),
    };
    let binding = |binding: &Binding| Binding {
        role: binding.role,
        principals: principals(&binding.principals),
        groups: principals(&binding.groups),
        namespaces: selector(&binding.namespaces, Namespace::deep_clone),
        workspaces: selector(&binding.workspaces, WorkspaceId::deep_clone),
        actions: selector(&binding.actions, Action::deep_clone),
    };
    (people.iter().map(person).collect(), bindings.iter().map(binding).collect())
}

fn selector<T>(selector: &Selector<T>, deep_clone: fn(&T) -> T) -> Selector<T> {
    match selector {
        Selector::All(_) => Selector::all(),
        Selector::Some(names) => Selector::Some(names.iter().map(deep_clone).collect()),
    }
}
