//! People: which principals and names belong to one person, and whether a string mentions someone.
//!
//! A principal is an authenticated identity, such as `corp:alice`. One person may have several.
//! Quorums and the rule against self-approval count people. Everything else, such as roles and the
//! right to withdraw a request, belongs to the principal.

use std::{collections::BTreeSet, sync::Arc};

use approval_api::names::{Alias, OnBehalfOf, Principal};

use self::{
    index::PeopleIndex,
    name::{Name, unwrapped_addresses, variants, without_tags},
    pattern::Pattern,
    words::Words,
};
use super::case_fold::fold;
pub use crate::model::actor::{Actor, ClaimedNames, Person};

mod claimed_names;
pub mod comparable;
pub mod filter;
mod index;
mod name;
mod pattern;
pub mod target;
mod words;

/// The authenticator of people who decide in Slack, as in `slack:U0123ABCD`.
pub const SLACK: &str = "slack";

/// Separates the values of an issuer's `alias_claim` when a token has several.
const ALIAS_SEPARATOR: &str = "; ";

/// The people that the policy lists, and the principals whose approvals do not count. Cheap to
/// clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct People {
    /// Each principal and alias appears in at most one entry.
    pub listed: Arc<[Person]>,
    /// Principals whose approvals do not count, for example because their credential was stolen.
    /// [`People::is_distrusted`] compares them.
    pub distrusted: Arc<[Principal]>,
    index: Arc<PeopleIndex>,
    /// See [`People::with_reviewers`].
    reviewers: Arc<BTreeSet<Principal>>,
    /// Applies to one approval: see [`People::with_lapses`].
    lapses: Vec<Lapse>,
    /// See [`People::with_slack`].
    has_slack: bool,
    /// See [`People::with_issuers`].
    issuers: Arc<BTreeSet<String>>,
    page_issuer: Option<Arc<str>>,
}

/// Something that an approver had when they gave their verdict, and has lost since.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Lapse {
    /// The principal may no longer approve the operation, so its verdict does not count.
    Role(Principal),
    /// The approver has left a required group, so the verdict no longer fills that group's place.
    Group { approver: Principal, group: Principal },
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
    actor: &'a Actor,
    /// The indices in [`People::listed`]. More than one if the principal and an alias belong to
    /// different people.
    listed: Vec<usize>,
    /// The people in `listed`. For an unlisted actor, the listed people who share a name with it.
    related: Vec<&'a Person>,
    /// All names of the person except the claimed ones, as [`variants`].
    names: BTreeSet<String>,
    /// The [`unwrapped_addresses`] in any name of the actor.
    unwrapped: Vec<String>,
}

impl Actor {
    /// The values of the issuer's `alias_claim`.
    pub(super) fn aliases(&self) -> impl Iterator<Item = &str> {
        self.alias.iter().flat_map(|alias| alias.as_str().split(ALIAS_SEPARATOR))
    }

    /// The aliases, the subject and the claimed names.
    fn all_names(&self) -> impl Iterator<Item = &str> {
        self.aliases().chain([self.principal.subject()]).chain(self.claimed_names.iter())
    }
}

impl People {
    /// Indexes the people of a policy.
    pub fn new(listed: Vec<Person>, distrusted: Vec<Principal>) -> Self {
        let index = Arc::new(PeopleIndex::new(&listed, &distrusted));
        Self { index, listed: listed.into(), distrusted: distrusted.into(), ..Self::default() }
    }

    /// The same people, on a server where they can decide in Slack. On other servers, [`SLACK`] can
    /// be the name of an ordinary JWT issuer.
    pub fn with_slack(&self) -> Self {
        Self { has_slack: true, ..self.clone() }
    }

    /// The same people, in a policy that gives these principals the role `reviewer`.
    pub fn with_reviewers(&self, reviewers: BTreeSet<Principal>) -> Self {
        Self { reviewers: Arc::new(reviewers), ..self.clone() }
    }

    /// Whether a principal is a [program](super::review), whose verdicts are never a person's.
    pub fn is_reviewer(&self, principal: &Principal) -> bool {
        self.reviewers.contains(principal)
    }

    /// Whether a principal gives its verdicts in Slack's dialogs.
    pub fn is_slack_user(&self, principal: &Principal) -> bool {
        self.has_slack && principal.authenticator() == SLACK
    }

    /// The person whose entry lists exactly this principal.
    pub fn entry_of(&self, principal: &Principal) -> Option<&Person> {
        self.candidates([fold(principal.as_str())])
            .map(|(_, person)| person)
            .find(|person| person.principals.contains(principal))
    }

    /// The same people, for counting the verdicts of the approval that has these lapses.
    pub fn with_lapses(&self, lapses: Vec<Lapse>) -> Self {
        Self { lapses, ..self.clone() }
    }

    pub(super) fn has_lost_role(&self, approver: &Principal) -> bool {
        self.lapses.iter().any(|lapse| matches!(lapse, Lapse::Role(lost) if lost == approver))
    }

    pub(super) fn has_left(&self, member: &Principal, left: &Principal) -> bool {
        self.lapses.iter().any(|lapse| {
            matches!(lapse, Lapse::Group { approver, group } if approver == member && group == left)
        })
    }

    /// Whether the policy distrusts a principal. It ignores case, because an issuer may spell an
    /// address differently than the operator does.
    pub fn is_distrusted(&self, principal: &Principal) -> bool {
        !self.distrusted.is_empty() && self.index.distrusted.contains(&fold(principal.as_str()))
    }

    /// Who counts once in a quorum: two actors who share a name, unless the policy lists them as
    /// different people.
    pub fn are_same_person(&self, one: &Actor, other: &Actor) -> bool {
        one.principal == other.principal || self.resolve(one).may_be(&self.resolve(other))
    }

    /// The number of distinct people among the actors.
    pub fn count<'a>(&self, actors: impl IntoIterator<Item = &'a Actor>) -> usize {
        self.persons(actors).len()
    }

    /// Groups actors by person, and returns the actor indices of each group. It can compare all
    /// pairs, so pass only about as many people as a quorum has.
    pub fn persons<'a>(&self, actors: impl IntoIterator<Item = &'a Actor>) -> Vec<Vec<usize>> {
        let actors: Vec<&Actor> = actors.into_iter().collect();
        // Most requests need one approver, whose names then need not be looked up.
        if actors.len() == 1 {
            return vec![vec![0]];
        }

        let actors: Vec<ResolvedActor> = actors.into_iter().map(|one| self.resolve(one)).collect();
        let mut persons: Vec<Vec<usize>> = Vec::new();
        for (index, actor) in actors.iter().enumerate() {
            // One actor can show that several earlier ones are the same person.
            let same =
                persons.extract_if(.., |all| all.iter().any(|at| actor.may_be(&actors[*at])));
            let person = same.flatten().chain([index]).collect();
            persons.push(person);
        }
        persons.sort_by_key(|person| person.iter().min().copied());
        persons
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

    fn resolve<'a>(&'a self, actor: &'a Actor) -> ResolvedActor<'a> {
        let listed = self.entries(actor);
        let own = actor.aliases().chain([actor.principal.subject()]);
        let mut names: BTreeSet<String> = own.flat_map(variants).collect();
        let unwrapped: Vec<String> = actor.all_names().flat_map(unwrapped_addresses).collect();
        let related: Vec<&Person> = match &*listed {
            // An unlisted actor can be any listed person with the same name.
            [] => self.namesakes(&names, &actor.claimed_names, &unwrapped),
            listed => listed.iter().map(|index| &self.listed[*index]).collect(),
        };
        names.extend(related.iter().copied().flat_map(Person::name_variants));
        ResolvedActor { actor, listed, related, names, unwrapped }
    }

    /// The listed people who have one of these [`variants`], claimed names or addresses.
    fn namesakes(
        &self,
        names: &BTreeSet<String>,
        claimed: &ClaimedNames,
        addresses: &[String],
    ) -> Vec<&Person> {
        if self.listed.is_empty() {
            return Vec::new();
        }

        let keys = names.iter().chain(addresses).cloned();
        self.candidates(keys.chain(claimed.iter().flat_map(claimed_names::index_keys)))
            .map(|(_, person)| person)
            .filter(|person| {
                person
                    .name_variants()
                    .any(|name| names.contains(&name) || addresses.contains(&name))
                    || claimed.match_any(person.names())
            })
            .collect()
    }

    /// Who counts as the person in `on_behalf_of`: anybody whom it mentions by any of their names.
    /// It errs towards yes: `dave` can mean `dave.miller@corp.example`. However, the exact name of
    /// one listed person never matches another listed person.
    pub fn mentions(&self, text: &OnBehalfOf, actor: &Actor) -> bool {
        let resolved = self.resolve(actor);
        let words = Words::of(text.as_str());
        let has_name = resolved.names.iter().any(|name| words.mentions(name))
            || resolved.is_claimed_in(text.as_str());
        has_name && !self.names_another_person(text.as_str(), &resolved)
    }

    /// Whether `actor` is listed, and `name` belongs to a different listed person.
    fn names_another_person(&self, name: &str, actor: &ResolvedActor<'_>) -> bool {
        !actor.listed.is_empty()
            && matches!(&*self.find_all_by_name(&fold(name)), [one] if !actor.listed.contains(one))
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
    /// resume their own stop. But it ignores domains, paths and tags, which can name every
    /// approver: otherwise nobody could resume the stop.
    pub(super) fn may_mean(&self, target: &str, actor: &Actor) -> bool {
        let named = Principal::parse(target).map(|principal| Actor::new(principal, None));
        let resolved = self.resolve(actor);
        let names_another = self.names_another_person(target, &resolved);
        let is_claimed = resolved.is_claimed_in(&without_tags(target))
            || resolved.has_any_address(&unwrapped_addresses(target));
        if is_claimed && !names_another {
            return true;
        }

        let names = target.split_whitespace().map(Name::parse);
        let names = names.map(|name| if name.is_address() { name.account() } else { name.text });
        let target = names.collect::<Vec<_>>().join(" ");
        let words = Words::of(&target);
        named.is_ok_and(|named| self.are_same_person(&named, actor))
            || resolved.names.iter().map(|name| Name::parse(name).personal_part()).any(|own| {
                words.mentions(own) && !names_another || Words::of(own).mentions(&target)
            })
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
    /// Whether a text has a claimed name, or an address of the person that either side wraps.
    fn is_claimed_in(&self, text: &str) -> bool {
        let unwrapped = self.unwrapped.iter().map(String::as_str);
        self.actor
            .claimed_names
            .iter()
            .chain(unwrapped)
            .any(|name| claimed_names::occurs_in(name, text))
            || self.has_any_address(&unwrapped_addresses(text))
    }

    fn has_any_address(&self, addresses: &[String]) -> bool {
        addresses.iter().any(|address| self.has_address(address))
    }

    /// Whether the person has this address, with any tag. Its mailbox alone is not enough.
    fn has_address(&self, address: &str) -> bool {
        let address = Pattern::new(address);
        let mut names = self.complete_names().chain(self.unwrapped.iter().map(String::as_str));
        names.any(|name| Pattern::new(name) == address)
    }

    fn may_be(&self, other: &Self) -> bool {
        let are_listed = !self.listed.is_empty() && !other.listed.is_empty();
        self.actor.principal == other.actor.principal
            || self.listed.iter().any(|person| other.listed.contains(person))
            || !are_listed && self.shares_name_with(other)
    }

    fn shares_name_with(&self, other: &Self) -> bool {
        !self.names.is_disjoint(&other.names)
            || self.actor.claimed_names.match_any(other.complete_names())
            || other.actor.claimed_names.match_any(self.complete_names())
            || self.has_any_address(&other.unwrapped)
            || other.has_any_address(&self.unwrapped)
    }

    /// All names of the person, including the claimed ones. Addresses keep their domains.
    fn complete_names(&self) -> impl Iterator<Item = &str> {
        let listed = self.related.iter().copied().flat_map(Person::names);
        self.actor.all_names().chain(listed)
    }
}

impl Person {
    /// Whether this is the name or an alias of the person, in any case.
    pub fn is_called(&self, name: &Alias) -> bool {
        self.has_name(&fold(name.as_str()))
    }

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
        self.names().flat_map(variants)
    }
}

#[cfg(test)]
mod documented_tests;
#[cfg(test)]
mod fuzz_tests;
#[cfg(test)]
mod tests;
