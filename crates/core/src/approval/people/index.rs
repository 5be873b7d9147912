//! Finds listed people by name, so that a call costs the same however many there are.

use std::collections::{BTreeSet, HashMap, HashSet};

use approval_api::names::Principal;

use super::{Person, claimed_names::index_keys, name::variants, words::NameSet};
use crate::approval::case_fold::fold;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PeopleIndex {
    /// The indices of people, keyed by every folded form in which the rules compare names and
    /// principals.
    by_key: HashMap<String, Vec<usize>>,
    /// The names of all people.
    pub(super) names: NameSet,
    /// The distrusted principals, folded.
    pub(super) distrusted: HashSet<String>,
}

impl PeopleIndex {
    pub(super) fn new(listed: &[Person], distrusted: &[Principal]) -> Self {
        let mut by_key: HashMap<String, Vec<usize>> = HashMap::new();
        for (index, person) in listed.iter().enumerate() {
            let keys: BTreeSet<_> = person
                .names_and_principals()
                .flat_map(|name| variants(name).into_iter().chain(index_keys(name)))
                .collect();
            for key in keys {
                by_key.entry(key).or_default().push(index);
            }
        }
        Self {
            by_key,
            names: listed.iter().flat_map(Person::names).collect(),
            distrusted: distrusted.iter().map(|principal| fold(principal.as_str())).collect(),
        }
    }

    pub(super) fn candidates(&self, keys: impl IntoIterator<Item: AsRef<str>>) -> BTreeSet<usize> {
        keys.into_iter()
            .filter_map(|key| self.by_key.get(key.as_ref()))
            .flatten()
            .copied()
            .collect()
    }
}
