//! People: which principals and names belong to one person, and whether a text mentions somebody.
//!
//! A principal is an authenticated identity, such as `corp:alice`. One person may have several.
//! Quorums and the rule against self-approval count people. Everything else, such as roles and the
//! right to withdraw a request, belongs to the principal.

use std::collections::BTreeSet;

use approval_api::names::{Alias, OnBehalfOf, Principal};
use serde::{Deserialize, Serialize};

use super::case_fold::{Words, fold, personal_part, without_mail_domains};

/// Stands between the values of an issuer's `alias_claim`, if a token has several.
const ALIAS_SEPARATOR: &str = "; ";

/// The people that the policy lists, and the principals it distrusts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct People {
    /// Principals and aliases are in one entry at most.
    pub listed: Vec<Person>,
    /// Principals whose approvals do not count, for example because their credential was stolen.
    pub distrusted: Vec<Principal>,
    /// All names of each listed person, as [`spellings`].
    #[serde(skip)]
    names: Vec<BTreeSet<String>>,
}

/// One person of the policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

/// Writes the values of an issuer's `alias_claim` as one alias. Leaves out those that are no names,
/// and those for which there is no room.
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
    /// All names of the person, as [`spellings`].
    names: BTreeSet<String>,
}

impl Actor {
    /// The values of the issuer's `alias_claim`.
    pub(super) fn aliases(&self) -> impl Iterator<Item = &str> {
        self.alias.iter().flat_map(|alias| alias.as_str().split(ALIAS_SEPARATOR))
    }
}

impl People {
    /// The people of a policy.
    pub fn new(listed: Vec<Person>, distrusted: Vec<Principal>) -> Self {
        let names = listed.iter().map(|person| person.names().flat_map(spellings).collect());
        Self { names: names.collect(), listed, distrusted }
    }

    /// Whether two actors are one person, as far as anybody can know: they share a name, and the
    /// policy does not list them as different people.
    pub fn are_same_person(&self, one: &Actor, other: &Actor) -> bool {
        one.principal == other.principal || self.resolve(one).may_be(&self.resolve(other))
    }

    /// The number of people behind some actors.
    pub fn count<'a>(&self, actors: impl IntoIterator<Item = &'a Actor>) -> usize {
        self.persons(actors).len()
    }

    /// The people behind some actors: for each, the indices of their actors.
    pub fn persons<'a>(&self, actors: impl IntoIterator<Item = &'a Actor>) -> Vec<Vec<usize>> {
        let mut people: Vec<Vec<(usize, ResolvedActor)>> = Vec::new();
        for (index, actor) in actors.into_iter().enumerate() {
            let resolved = self.resolve(actor);
            // The actor can show that two people so far are one.
            let is_same = |person: &mut Vec<(usize, ResolvedActor)>| {
                person.iter().any(|(_, one)| one.may_be(&resolved))
            };
            let mut person: Vec<(usize, ResolvedActor)> =
                people.extract_if(.., is_same).flatten().collect();
            person.push((index, resolved));
            people.push(person);
        }
        people
            .into_iter()
            .map(|person| person.into_iter().map(|(index, _)| index).collect())
            .collect()
    }

    /// Whether the policy lists the principal and the alias of an actor as different people. Nobody
    /// knows who this is.
    pub fn is_contradictory(&self, actor: &Actor) -> bool {
        self.entries(actor).len() > 1
    }

    /// The indices in [`People::listed`] of the actor's principal and aliases.
    fn entries(&self, actor: &Actor) -> Vec<usize> {
        if self.listed.is_empty() {
            return Vec::new();
        }
        let aliases: Vec<String> = actor.aliases().map(fold).collect();
        let listed = self.listed.iter().enumerate().filter(|(_, person)| {
            person.principals.contains(&actor.principal)
                || aliases.iter().any(|alias| person.has_name(alias))
        });
        listed.map(|(index, _)| index).collect()
    }

    fn resolve<'a>(&self, actor: &'a Actor) -> ResolvedActor<'a> {
        let listed = self.entries(actor);
        let own = actor.aliases().chain([actor.principal.subject()]);
        let own: BTreeSet<String> = own.flat_map(spellings).collect();
        // An unlisted actor can be any listed person with the same name.
        let related = self.names.iter().enumerate().filter(|(index, names)| match &*listed {
            [] => !own.is_disjoint(names),
            listed => listed.contains(index),
        });
        let names = related.flat_map(|(_, names)| names).chain(&own).cloned().collect();
        ResolvedActor { principal: &actor.principal, listed, names }
    }

    /// Whether a text mentions the person behind an actor, by any of their names. It may find too
    /// many people, never too few: `dave` can mean `dave.miller@corp.example`. But the exact name
    /// of one listed person means no other listed person.
    pub fn mentions(&self, text: &OnBehalfOf, actor: &Actor) -> bool {
        let resolved = self.resolve(actor);
        let words = Words::of(text.as_str());
        let is_another = |meant| !resolved.listed.is_empty() && !resolved.listed.contains(&meant);
        resolved.names.iter().any(|name| words.mentions(name))
            && !self.find_by_name(text.as_str()).is_some_and(is_another)
    }

    /// Whether a text is exactly a name of an actor, and of nobody else whom the policy lists.
    pub fn is_name_of(&self, text: &OnBehalfOf, actor: &Actor) -> bool {
        let name = fold(text.as_str());
        let own = [actor.principal.as_str(), actor.principal.subject()];
        match &*self.find_all_by_name(&name) {
            [] => actor.aliases().chain(own).any(|own| fold(own) == name),
            [person] => self.entries(actor) == [*person],
            _ => false,
        }
    }

    /// Whether the target of a stop could be an actor. It errs towards yes, because nobody may lift
    /// their own stop. But it ignores domains and paths, which all approvers may share: otherwise
    /// nobody could lift the stop.
    pub(super) fn may_mean(&self, target: &str, actor: &Actor) -> bool {
        let named = Principal::parse(target).map(|principal| Actor { principal, alias: None });
        let resolved = self.resolve(actor);
        let is_another = |meant| !resolved.listed.is_empty() && !resolved.listed.contains(&meant);
        let names_another = self.find_by_name(target).is_some_and(is_another);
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
        let has_name = |(_, person): &(usize, &Person)| {
            let principals = person.principals.iter().map(Principal::as_str);
            person.names().chain(principals).any(|own| fold(own) == name)
        };
        self.listed.iter().enumerate().filter(has_name).map(|(index, _)| index).collect()
    }

    /// Whether a text mentions a listed person.
    pub fn mentions_listed(&self, text: &OnBehalfOf) -> bool {
        let text = Words::of(text.as_str());
        self.listed.iter().flat_map(Person::names).any(|name| text.mentions(name))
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
}

/// A name, folded, with and without its mail domain.
fn spellings(name: &str) -> impl Iterator<Item = String> + use<> {
    let name = fold(name);
    let mailbox = name.rsplit_once('@').map(|(mailbox, _)| mailbox.to_owned());
    mailbox.into_iter().chain([name]).filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn actor(principal: &str) -> Actor {
        Actor { principal: Principal::parse(principal).unwrap(), alias: None }
    }

    /// A principal, and after a space the value of the `alias_claim`.
    fn actor_with_alias(text: &str) -> Actor {
        let (principal, name) = text.split_once(' ').unwrap_or((text, ""));
        Actor { alias: Alias::parse(name).ok(), ..actor(principal) }
    }

    fn alias(name: &str) -> Alias {
        Alias::parse(name).unwrap()
    }

    fn mentions(people: &People, text: &str, principal: &str) -> bool {
        people.mentions(&OnBehalfOf::parse(text).unwrap(), &actor(principal))
    }

    fn people() -> People {
        let alice = Person {
            name: alias("alice"),
            principals: vec![
                Principal::parse("tokens:asmith").unwrap(),
                Principal::parse("corp:00u1abcd").unwrap(),
            ],
            aliases: vec![alias("a.smith@corp.example")],
        };
        People::new(vec![alice], Vec::new())
    }

    #[test]
    fn a_person_is_found_however_a_backend_writes_the_name() {
        let nobody = People::default();
        for text in [
            "alice",
            "Alice",
            "@alice",
            "tokens:alice",
            "alice@corp.example",
            "A. Smith <alice@corp.example>",
            "alice (via chat)",
            "uid=alice,ou=people,dc=corp",
            "ａｌｉｃｅ",
            "CORP\\alice",
            "auth0|alice",
            "spiffe://corp.example/people/alice",
            "alice+approvals@corp.example",
            "alice_smith",
            "ali\u{200c}ce",
            "alice\u{fe0f}",
            "for\u{a0}alice",
        ] {
            assert!(mentions(&nobody, text, "tokens:alice"), "{text}");
        }
        for text in ["bob", "alice2", "malice", "tokens:bob", "élalice"] {
            assert!(!mentions(&nobody, text, "tokens:alice"), "{text}");
        }
        for (text, subject) in [
            ("jose\u{301}", "José"),
            ("Sam  Smith", "sam.smith"),
            ("山田太郎さん", "山田太郎"),
            ("STRASSER", "straßer"),
            ("ΟΔΥΣΣΕΥΣ", "οδυσσευς"),
            ("İbrahim Yılmaz", "ibrahim.yilmaz"),
            ("ALİCE", "alice"),
            ("alice", "spiffe://corp.example/people/alice"),
            ("alice", "alice+approvals@corp.example"),
            ("for ★", "★"),
        ] {
            assert!(mentions(&nobody, text, &format!("corp:{subject}")), "{text}");
        }
    }

    #[test]
    fn is_name_of_requires_an_exact_and_unambiguous_name() {
        let nobody = People::default();
        let is = |people: &People, text: &str, principal: &str| {
            people.is_name_of(&OnBehalfOf::parse(text).unwrap(), &actor(principal))
        };
        for text in ["sam@corp.example", "Sam@corp.example", "corp:sam@corp.example"] {
            assert!(is(&nobody, text, "corp:sam@corp.example"), "{text}");
        }
        for text in ["sam", "for sam@corp.example", "tokens:sam@corp.example", "agent of sam"] {
            assert!(!is(&nobody, text, "corp:sam@corp.example"), "{text}");
        }
        for text in ["Alice", "a.smith@corp.example", "asmith", "corp:00u1abcd"] {
            assert!(is(&people(), text, "tokens:asmith"), "{text}");
        }
        assert!(!is(&people(), "alice", "tokens:alice"), "it means the listed one");
        assert!(!is(&people(), "alice", "tokens:bob"));
    }

    #[test]
    fn the_exact_name_of_a_listed_person_means_no_other() {
        let person = |name: &str, principals: &[&str]| Person {
            name: alias(name),
            principals: principals.iter().map(|one| Principal::parse(one).unwrap()).collect(),
            aliases: Vec::new(),
        };
        let miller = person("Dave Miller", &["corp:dave.miller@corp.example", "partner:dm"]);
        let dave = person("dave", &["tokens:dave", "tokens:dm"]);
        let people = People::new(vec![miller.clone(), dave], Vec::new());
        for text in ["dave.miller@corp.example", "DAVE MILLER", "corp:dave.miller@corp.example"] {
            assert!(!mentions(&people, text, "tokens:dave"), "{text}");
            assert!(mentions(&people, text, "corp:dave.miller@corp.example"), "{text}");
            // Nobody has said that these are other people.
            assert!(mentions(&people, text, "other:dave"), "{text}");
            let alone = People::new(vec![miller.clone()], Vec::new());
            assert!(mentions(&alone, text, "tokens:dave"), "{text}");
        }
        for text in ["dave.miller", "dave.miller@corp.example, dave", "dm", "dave (Dave Miller)"] {
            assert!(mentions(&people, text, "tokens:dave"), "{text}");
        }
    }

    #[test]
    fn phone_numbers_are_told_apart() {
        let nobody = People::default();
        assert!(mentions(&nobody, "+49 151 1234", "sms:+49 151 1234"));
        assert!(!mentions(&nobody, "+49 151 1234", "sms:+49 151 9999"));
    }

    #[test]
    fn a_listed_person_is_found_by_every_name() {
        let people = people();
        for text in ["alice", "asmith", "00u1abcd", "a.smith@corp.example", "A. Smith"] {
            for principal in ["tokens:asmith", "corp:00u1abcd"] {
                assert!(mentions(&people, text, principal), "{text} {principal}");
            }
            assert!(people.mentions_listed(&OnBehalfOf::parse(text).unwrap()), "{text}");
            assert!(!mentions(&people, text, "tokens:bob"), "{text}");
        }
        assert!(!people.mentions_listed(&OnBehalfOf::parse("bob").unwrap()));
    }

    #[test]
    fn principals_that_share_a_name_are_one_person() {
        for (one, other, are_same_person) in [
            ("tokens:alice", "corp:alice", true),
            ("tokens:alice", "corp:Alice@corp.example", true),
            ("corp:alice@corp.example", "partner:alice@partner.example", true),
            ("tokens:alice", "corp:7 alice@corp.example", true),
            ("tokens:alice", "corp:7 a.smith@corp.example; alice@corp.example", true),
            ("corp:8 bob@corp.example", "partner:9 Bob@corp.example", true),
            ("tokens:alice", "tokens:alice2", false),
            ("tokens:alice", "tokens:alice.jones", false),
            ("tokens:alice", "corp:7 bob@corp.example", false),
            ("matrix:@alice:corp.example", "matrix:@bob:corp.example", false),
        ] {
            let (one, other) = (&actor_with_alias(one), &actor_with_alias(other));
            for (one, other) in [(one, other), (other, one)] {
                assert_eq!(
                    People::default().are_same_person(one, other),
                    are_same_person,
                    "{one:?} {other:?}"
                );
                let count = People::default().count([one, other]);
                assert_eq!(count, if are_same_person { 1 } else { 2 }, "{one:?} {other:?}");
            }
        }
    }

    /// The policy lists `alice`, and `alison`, whose login is `alice` elsewhere.
    #[test]
    fn only_the_policy_distinguishes_people_with_the_same_name() {
        let alison = Person {
            name: alias("alison"),
            principals: vec![Principal::parse("partner:alice").unwrap()],
            aliases: Vec::new(),
        };
        let people = People::new([people().listed, vec![alison]].concat(), Vec::new());
        for (one, other, are_same_person) in [
            ("tokens:asmith", "corp:00u1abcd", true),
            ("tokens:asmith", "other:7 A.Smith@corp.example", true),
            ("tokens:asmith", "partner:alice", false),
            ("corp:00u1abcd a@corp.example", "partner:alice a@corp.example", false),
            ("tokens:asmith", "other:alice", true),
            ("partner:alice", "other:alice", true),
            ("corp:00u1abcd bob@corp.example", "tokens:bob", true),
            // Each has a name of the same listed person.
            ("other:alice", "other:a.smith", true),
        ] {
            assert_eq!(
                people.are_same_person(&actor_with_alias(one), &actor_with_alias(other)),
                are_same_person,
                "{one} {other}"
            );
        }
        assert!(people.is_contradictory(&actor_with_alias("partner:alice a.smith@corp.example")));
    }

    #[test]
    fn a_third_login_can_show_that_two_are_one_person() {
        let (nobody, both) =
            (People::default(), actor_with_alias("corp:alice asmith@corp.example"));
        let (one, other) = (actor_with_alias("tokens:alice"), actor_with_alias("tokens:asmith"));
        assert_eq!(nobody.count([&one, &other]), 2);
        for order in [[&one, &other, &both], [&both, &one, &other], [&one, &both, &other]] {
            assert_eq!(nobody.count(order), 1);
        }
        assert_eq!(nobody.count([]), 0);
    }
}
