//! People: which principals and names belong to one person, and whether a string mentions someone.
//!
//! A principal is an authenticated identity, such as `corp:alice`. One person may have several.
//! Quorums and the rule against self-approval count people. Everything else, such as roles and the
//! right to withdraw a request, belongs to the principal.

use std::collections::{BTreeSet, HashMap};

use approval_api::names::{Alias, OnBehalfOf, Principal};
use serde::Deserialize;

use self::{disjoint_sets::DisjointSets, index::PeopleIndex};
use super::case_fold::{Words, fold, personal_part, without_mail_domains};

mod disjoint_sets;
mod index;
pub mod target;

/// Separates the values of an issuer's `alias_claim` when a token has several.
const ALIAS_SEPARATOR: &str = "; ";

/// The people that the policy lists, and the principals it distrusts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct People {
    /// Each principal and alias appears in at most one entry.
    pub listed: Vec<Person>,
    /// Principals whose approvals do not count, for example because their credential was stolen.
    pub distrusted: Vec<Principal>,
    index: PeopleIndex,
}

/// A person listed in the policy.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Person {
    /// The name in the policy.
    pub name: Alias,
    /// The principals this person signs in as.
    #[serde(default)]
    pub principals: Vec<Principal>,
    /// Other names of this person in `on_behalf_of`, and values of an issuer's `alias_claim`.
    #[serde(default)]
    pub aliases: Vec<Alias>,
}

/// A principal, and the name that its issuer vouches for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Actor {
    pub principal: Principal,
    /// The value of the issuer's `alias_claim`, or several as [`join_aliases`] writes them.
    pub alias: Option<Alias>,
}

/// Joins the values of an issuer's `alias_claim` into one alias. Skips values that are not valid
/// names or would exceed the length limit.
pub fn join_aliases(values: &[&str]) -> Option<Alias> {
    values.iter().fold(None, |joined: Option<Alias>, value| {
        let longer = match &joined {
            Some(joined) => Alias::parse(format!("{joined}{ALIAS_SEPARATOR}{value}")),
            None => Alias::parse(value),
        };
        longer.ok().or(joined)
    })
}

/// The names of an actor's person, and the person's entries in the policy.
struct ResolvedActor<'a> {
    principal: &'a Principal,
    /// The indices in [`People::listed`]. More than one if the principal and an alias belong to
    /// different people.
    listed: Vec<usize>,
    /// All names of the person, as [`name_variants`].
    names: BTreeSet<String>,
}

impl Actor {
    /// A principal that the policy names, or whose credential has no alias.
    pub fn without_alias(principal: &Principal) -> Self {
        Self { principal: principal.clone(), alias: None }
    }

    /// The values of the issuer's `alias_claim`.
    pub(super) fn aliases(&self) -> impl Iterator<Item = &str> {
        self.alias.iter().flat_map(|alias| alias.as_str().split(ALIAS_SEPARATOR))
    }
}

impl People {
    /// Indexes the people of a policy.
    pub fn new(listed: Vec<Person>, distrusted: Vec<Principal>) -> Self {
        Self { index: PeopleIndex::new(&listed), listed, distrusted }
    }

    /// Whether two actors appear to be the same person: they share a name, and the policy does not
    /// list them as different people.
    pub fn are_same_person(&self, one: &Actor, other: &Actor) -> bool {
        one.principal == other.principal || self.resolve(one).may_be(&self.resolve(other))
    }

    /// The number of distinct people among the actors.
    pub fn count<'a>(&self, actors: impl IntoIterator<Item = &'a Actor>) -> usize {
        self.persons(actors).len()
    }

    /// Groups actors by person, and returns the actor indices of each group.
    pub fn persons<'a>(&self, actors: impl IntoIterator<Item = &'a Actor>) -> Vec<Vec<usize>> {
        let actors: Vec<ResolvedActor> = actors.into_iter().map(|one| self.resolve(one)).collect();
        // Joins all pairs for which `may_be` holds, without comparing each pair.
        let mut persons = DisjointSets::new(actors.len());
        let mut by_principal = HashMap::new();
        let mut by_entry = HashMap::new();
        let mut unlisted_by_name = HashMap::new();
        for (index, actor) in actors.iter().enumerate() {
            persons.join(index, *by_principal.entry(actor.principal).or_insert(index));
            for entry in &actor.listed {
                persons.join(index, *by_entry.entry(entry).or_insert(index));
            }
            if actor.listed.is_empty() {
                unlisted_by_name.extend(actor.names.iter().map(|name| (name, index)));
            }
        }
        for (index, actor) in actors.iter().enumerate() {
            for namesake in actor.names.iter().filter_map(|name| unlisted_by_name.get(name)) {
                persons.join(index, *namesake);
            }
        }
        persons.into_sets()
    }

    /// Whether the policy lists the principal and the alias of an actor as different people. If so,
    /// its identity is ambiguous.
    pub fn is_contradictory(&self, actor: &Actor) -> bool {
        self.entries(actor).len() > 1
    }

    /// The indices in [`People::listed`] of the actor's principal and aliases.
    fn entries(&self, actor: &Actor) -> Vec<usize> {
        if self.listed.is_empty() {
            return Vec::new();
        }
        let aliases: Vec<String> = actor.aliases().map(fold).collect();
        let principal = fold(actor.principal.as_str());
        let listed = self.candidates(aliases.iter().chain([&principal])).filter(|(_, person)| {
            person.principals.contains(&actor.principal)
                || aliases.iter().any(|alias| person.has_name(alias))
        });
        listed.map(|(index, _)| index).collect()
    }

    /// The listed people who may have one of these folded names, with their indices, in the order
    /// of the policy. The caller must compare the names: there can be false positives, but no false
    /// negatives.
    pub(super) fn candidates(
        &self,
        keys: impl IntoIterator<Item: AsRef<str>>,
    ) -> impl Iterator<Item = (usize, &Person)> {
        self.index.candidates(keys).into_iter().map(|index| (index, &self.listed[index]))
    }

    fn resolve<'a>(&self, actor: &'a Actor) -> ResolvedActor<'a> {
        let listed = self.entries(actor);
        let own = actor.aliases().chain([actor.principal.subject()]);
        let mut names: BTreeSet<String> = own.flat_map(name_variants).collect();
        let related: Vec<&Person> = match &*listed {
            // An unlisted actor can be any listed person with the same name.
            [] => (self.candidates(&names).map(|(_, person)| person))
                .filter(|person| person.name_variants().any(|name| names.contains(&name)))
                .collect(),
            listed => listed.iter().map(|index| &self.listed[*index]).collect(),
        };
        names.extend(related.into_iter().flat_map(Person::name_variants));
        ResolvedActor { principal: &actor.principal, listed, names }
    }

    /// Whether a string mentions the person behind an actor by any of their names. It can give
    /// false positives but no false negatives: `dave` can mean `dave.miller@corp.example`. However,
    /// the exact name of one listed person never matches another listed person.
    pub fn mentions(&self, text: &OnBehalfOf, actor: &Actor) -> bool {
        let resolved = self.resolve(actor);
        let words = Words::of(text.as_str());
        resolved.names.iter().any(|name| words.mentions(name))
            && !self.names_another_person(text.as_str(), &resolved)
    }

    /// Whether `actor` is listed, and `name` belongs to a different listed person.
    fn names_another_person(&self, name: &str, actor: &ResolvedActor<'_>) -> bool {
        self.find_by_name(name)
            .is_some_and(|meant| !actor.listed.is_empty() && !actor.listed.contains(&meant))
    }

    /// Whether a string is exactly one of an actor's names, and not that of any other listed
    /// person.
    pub fn is_name_of(&self, text: &OnBehalfOf, actor: &Actor) -> bool {
        let name = fold(text.as_str());
        let own = [actor.principal.as_str(), actor.principal.subject()];
        match &*self.find_all_by_name(&name) {
            [] => actor.aliases().chain(own).any(|own| fold(own) == name),
            [person] => self.entries(actor) == [*person],
            _ => false,
        }
    }

    /// Whether the target of a stop could be an actor. It errs towards yes, because nobody may
    /// resume their own stop. But it ignores domains and paths, which all approvers may share:
    /// otherwise nobody could resume the stop.
    pub(super) fn may_mean(&self, target: &str, actor: &Actor) -> bool {
        let named = Principal::parse(target).map(|principal| Actor { principal, alias: None });
        let resolved = self.resolve(actor);
        let names_another = self.names_another_person(target, &resolved);
        let target = without_mail_domains(target);
        let words = Words::of(&target);
        named.is_ok_and(|named| self.are_same_person(&named, actor))
            || resolved.names.iter().map(|name| personal_part(name)).any(|own| {
                words.mentions(own) && !names_another || Words::of(own).mentions(&target)
            })
    }

    /// The only listed person who has exactly this name.
    fn find_by_name(&self, name: &str) -> Option<usize> {
        match &*self.find_all_by_name(&fold(name)) {
            [person] => Some(*person),
            _ => None,
        }
    }

    /// The listed people who have exactly this folded name.
    fn find_all_by_name(&self, name: &str) -> Vec<usize> {
        self.candidates([name])
            .filter(|(_, person)| person.names_and_principals().any(|own| fold(own) == name))
            .map(|(index, _)| index)
            .collect()
    }

    /// Whether a string mentions a listed person.
    pub fn mentions_listed(&self, text: &OnBehalfOf) -> bool {
        self.index.names.is_mentioned_in(&Words::of(text.as_str()))
    }
}

impl ResolvedActor<'_> {
    fn may_be(&self, other: &Self) -> bool {
        let are_listed = !self.listed.is_empty() && !other.listed.is_empty();
        self.principal == other.principal
            || self.listed.iter().any(|person| other.listed.contains(person))
            || !are_listed && !self.names.is_disjoint(&other.names)
    }
}

impl Person {
    /// Whether this is the folded name or an alias of the person.
    fn has_name(&self, alias: &str) -> bool {
        self.aliases.iter().chain([&self.name]).any(|name| fold(name.as_str()) == alias)
    }

    /// The names, the aliases and the subjects of the principals.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let aliases = self.aliases.iter().chain([&self.name]).map(Alias::as_str);
        aliases.chain(self.principals.iter().map(Principal::subject))
    }

    /// Like `names`, plus the full principals.
    pub(super) fn names_and_principals(&self) -> impl Iterator<Item = &str> {
        self.names().chain(self.principals.iter().map(Principal::as_str))
    }

    fn name_variants(&self) -> impl Iterator<Item = String> {
        self.names().flat_map(name_variants)
    }
}

/// A name, folded, with and without its email domain.
fn name_variants(name: &str) -> impl Iterator<Item = String> + use<> {
    let name = fold(name);
    let mailbox = name.rsplit_once('@').map(|(mailbox, _)| mailbox.to_owned());
    mailbox.into_iter().chain([name]).filter(|name| !name.is_empty())
}

#[cfg(test)]
mod fuzz_tests;
#[cfg(test)]
mod tests;
