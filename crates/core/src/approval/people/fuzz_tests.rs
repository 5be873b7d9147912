//! Checks that unusual names are recognised, and compares each lookup in the index with a scan.

use proptest::{collection::vec, option, prelude::*, sample::select};

use super::*;
use crate::approval::people::{filter::PersonFilter, target::Target};

/// Few parts, so that names often collide in one form or another.
const PARTS: [&str; 30] = [
    "sam",
    "Sam",
    "ｓａｍ",
    "sam\u{200c}",
    "kim",
    "7",
    "山田",
    "太郎",
    "★",
    "ß",
    "ss",
    " ",
    "  ",
    ".",
    "+ci",
    "@",
    "@a.example",
    "@b.example",
    ":",
    "corp:",
    "/",
    " <",
    ">",
    " (",
    "'",
    "\"",
    "\\",
    "_",
    "%40",
    "#EXT#",
];

fn text() -> impl Strategy<Value = String> {
    prop_oneof![2 => vec(select(&PARTS[..11]), 1..2), 3 => vec(select(&PARTS[..]), 1..5)]
        .prop_map(|parts| parts.concat())
}

fn principal() -> impl Strategy<Value = Principal> {
    (select(&["corp", "tokens"][..]), text())
        .prop_filter_map("invalid", |(issuer, subject)| Principal::new(issuer, &subject).ok())
}

fn alias() -> impl Strategy<Value = Alias> {
    text().prop_filter_map("invalid", |text| Alias::parse(text).ok())
}

/// Every listed name, also truncated and joined with other text. Random names would seldom match.
fn names_near(people: &People, other: &str) -> Vec<OnBehalfOf> {
    let near = people.listed.iter().flat_map(Person::names_and_principals).flat_map(|name| {
        let start = name.split(['@', '+']).next().unwrap_or(name);
        [name, start, &format!("{name}{other}"), &format!("{other}{name}")].map(OnBehalfOf::parse)
    });
    near.chain([OnBehalfOf::parse(other)]).flatten().collect()
}

fn actor() -> impl Strategy<Value = Actor> {
    (principal(), option::of(alias()), vec(text(), 0..2)).prop_map(|(principal, alias, claimed)| {
        Actor { principal, alias, claimed_names: claimed.iter().map(String::as_str).collect() }
    })
}

fn people() -> impl Strategy<Value = People> {
    let person = (alias(), vec(principal(), 0..3), vec(alias(), 0..3))
        .prop_map(|(name, principals, aliases)| Person { name, principals, aliases });
    vec(person, 0..6).prop_map(|listed| People::new(listed, Vec::new()))
}

fn scan(people: &People, matches: impl Fn(&Person) -> bool) -> Vec<usize> {
    (0..people.listed.len()).filter(|index| matches(&people.listed[*index])).collect()
}

proptest! {
    #[test]
    fn actor_resolves_as_in_a_scan(people in people(), actor in actor()) {
        let listed = scan(&people, |person| {
            person.principals.contains(&actor.principal)
                || actor.aliases().any(|alias| person.has_name(&fold(alias)))
        });
        let own = actor.aliases().chain([actor.principal.subject()]);
        let mut names: BTreeSet<String> = own.flat_map(variants).collect();
        let unwrapped: Vec<String> = actor.all_names().flat_map(unwrapped_addresses).collect();
        let namesakes = scan(&people, |person| {
            person.name_variants().any(|one| names.contains(&one) || unwrapped.contains(&one))
                || actor.claimed_names.match_any(person.names())
        });
        let related = if listed.is_empty() { &namesakes } else { &listed };
        names.extend(related.iter().flat_map(|index| people.listed[*index].name_variants()));

        let resolved = people.resolve(&actor);

        prop_assert_eq!((resolved.listed, resolved.names), (listed, names));
    }

    #[test]
    #[ignore = "slow"]
    fn name_is_found_as_in_a_scan(people in people(), other in text()) {
        for name in names_near(&people, &other) {
            let folded = fold(name.as_str());
            let has_name = |one: &Person| one.names_and_principals().any(|own| fold(own) == folded);
            prop_assert_eq!(people.find_all_by_name(&folded), scan(&people, has_name));

            let words = Words::of(name.as_str());
            let mentioned = scan(&people, |person| person.names().any(|own| words.mentions(own)));
            prop_assert_eq!(people.mentions_listed(&name), !mentioned.is_empty());

            let scanned = Target::written(&name).with_names_of(people.listed.iter());
            prop_assert_eq!(Target::new(&name, &people), scanned);
        }
    }

    /// Otherwise a person could approve a request that was made for them, or escape their stop.
    #[test]
    fn every_name_of_an_actor_means_that_actor(actor in actor()) {
        let people = People::default();
        let names = actor.all_names().filter(|name| name.contains(char::is_alphanumeric));

        for name in names.filter_map(|name| OnBehalfOf::parse(name).ok()) {
            for text in [name.to_string(), format!("agent of {name} (via chat)")] {
                let text = OnBehalfOf::parse(text).unwrap();
                prop_assert!(people.mentions(&text, &actor), "{text:?}");
            }
            prop_assert!(Target::new(&name, &people).reaches(&actor, None), "{name:?}");
            prop_assert!(PersonFilter::new(&name, &people).matches(name.as_str()), "{name:?}");
        }
    }

    #[test]
    fn count_does_not_depend_on_the_order(people in people(), actors in vec(actor(), 0..7)) {
        prop_assert_eq!(people.count(&actors), people.count(actors.iter().rev()));
    }
}
