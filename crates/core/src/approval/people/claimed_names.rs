//! Matches the names that a token claims for its holder, such as an email address.
//!
//! Users may be able to edit these claims at their identity provider. So a match only ever refuses
//! something: a self-approval, a second verdict, the lifting of a denial or an escape from a stop.
//! It never grants anything, and the names are never displayed.
//!
//! Two addresses match only at the same domain, because a platform cannot list all its users who
//! share a mailbox name. A bare name, such as `sam`, matches `sam@` at any domain.

use super::{
    ClaimedNames,
    name::{Name, bracketed, normalize, split_names},
    pattern::Pattern,
};

impl ClaimedNames {
    /// Whether any of them matches any of `others`, with any tag.
    pub(super) fn match_any<'a>(&self, mut others: impl Iterator<Item = &'a str>) -> bool {
        others.any(|other| self.iter().any(|own| is_same_name(own, other)))
    }
}

fn is_same_name(one: &str, other: &str) -> bool {
    Pattern::new(one).matches(other) || is_tagged_part(one, other) || is_tagged_part(other, one)
}

/// A bare name has no tag, so a pattern would keep `sam+ci` apart from `sam+ci@corp.example`.
fn is_tagged_part(bare: &str, address: &str) -> bool {
    bare.contains('+') && Name::parse(&normalize(address)).local() == normalize(bare)
}

/// The keys of a name in the index of people. Two names that match have a key in common.
pub(super) fn index_keys(name: &str) -> [String; 3] {
    let text = normalize(name);
    [Pattern::new(name).local, Name::parse(&text).local().to_owned(), text]
}

/// Whether a claimed name appears in a string as a whole word, with any tag.
pub(super) fn occurs_in(name: &str, text: &str) -> bool {
    let pattern = Pattern::new(name);
    let text = normalize(text);
    // `Sam <sam@other.example>` is not `sam@example.com`, although it has the word "sam".
    let address = bracketed(&text).filter(|it| it.contains('@') && pattern.domain.is_some());
    let Some(address) = address else {
        // A search ends a tag at its first `@`, and so misses `sam+ci@a.example@b.example`.
        return pattern.occurs_in(&text) || text.split(' ').any(|word| pattern.matches(word));
    };

    // The name before the brackets can be an address too.
    let mut others = split_names(&text).filter(|word| word.contains('@'));
    pattern.occurs_in(address) || others.any(|other| pattern.occurs_in(other))
}

#[cfg(test)]
mod tests {
    use approval_api::names::{Alias, OnBehalfOf, Principal};

    use super::*;
    use crate::approval::people::{Actor, People, Person, target::Target};

    /// Parses a principal, followed by the names that its token claims.
    fn login(text: &str) -> Actor {
        let mut words = text.split(' ');
        let principal = Principal::parse(words.next().unwrap()).unwrap();
        Actor { claimed_names: words.collect(), ..Actor::without_alias(&principal) }
    }

    fn person(name: &str, principal: &str) -> Person {
        Person {
            name: Alias::parse(name).unwrap(),
            principals: vec![Principal::parse(principal).unwrap()],
            aliases: Vec::new(),
        }
    }

    fn text(text: &str) -> OnBehalfOf {
        OnBehalfOf::parse(text).unwrap()
    }

    #[test]
    fn addresses_need_the_same_domain_but_a_bare_name_matches_any_domain() {
        let sam = login("corp:00u1 sam@example.com");

        for (other, is_sam) in [
            ("corp:7 SAM@example.com", true),
            ("corp:sam@example.com", true),
            ("tokens:sam", true),
            ("corp:7 sam", true),
            ("corp:7 kim@example.com sam@example.com", true),
            ("corp:7 sam@other.example", false),
            ("corp:sam@other.example", false),
            ("corp:7 sam+test@example.com", true),
            ("corp:7 sam+test_example.com#EXT#@t.example", true),
            ("corp:7 live.com#sam@example.com", true),
            ("corp:sam_example.com#EXT#@t.example", true),
            ("corp:7 sam_other.example#EXT#@example.com", false),
            ("corp:7 sam.jones@example.com", false),
            ("corp:7", false),
        ] {
            let other = login(other);
            let people = People::default();

            assert_eq!(people.are_same_person(&sam, &other), is_sam, "{other:?}");
            assert_eq!(people.are_same_person(&other, &sam), is_sam, "{other:?}");
            assert_eq!(people.count([&other, &sam]) == 1, is_sam, "{other:?}");
        }
    }

    #[test]
    fn bare_name_with_a_plus_matches_its_address() {
        for (one, other) in [
            ("corp:7 sam+ci@example.com", "tokens:sam+ci"),
            ("corp:7 sam+ci", "x:sam+ci@a.example"),
        ] {
            assert!(People::default().are_same_person(&login(one), &login(other)), "{one}");
        }
    }

    #[test]
    fn claimed_name_is_found_in_on_behalf_of() {
        for (claimed, on_behalf_of, expected) in [
            ("sam@example.com", "Sam@Example.com", true),
            ("sam@example.com", "sam", true),
            ("sam@example.com", "S. Jones <sam@example.com>", true),
            ("sam@example.com", "agent 7 of sam@example.com (via chat)", true),
            ("sam@example.com", "user:sam@example.com", true),
            ("sam@example.com", "Sam <U024BE7LH>", true),
            ("sam@example.com", "sam@example.com <agent@bots.example>", true),
            ("sam+ci@example.com", "sam+ci@example.com", true),
            ("sam@example.com", "sam+git@example.com", true),
            ("sam@example.com", "Sam <sam+git@example.com>", true),
            ("sam@example.com", "sam+git_example.com#EXT#@t.example", true),
            ("sam+ci@example.com", "sam@example.com", true),
            ("sam+ci@example.com", "for sam+git@example.com.", true),
            ("sam+ci@a.example@b.example", "sam+ci@a.example@b.example", true),
            ("sam", "12345+sam@users.example", true),
            ("sam@corp_hq", "sam@corp_hq", true),
            ("matrix:@sam:example.com", "for matrix:@sam:example.com.", true),
            ("sam@corp_hq", "sam@corp_hq2", false),
            ("sam", "sam@other.example", true),
            ("sam", "uid=sam,ou=people", true),
            ("sam@example.com", "sam@other.example", false),
            ("sam@example.com", "Sam <sam@other.example>", false),
            ("sam@example.com", "sam+git@other.example", false),
            ("sam@example.com", "kim@example.com", false),
            ("example", "kim@example.com", false),
        ] {
            let approver = login(&format!("corp:00u1 {claimed}"));

            let is_mentioned = People::default().mentions(&text(on_behalf_of), &approver);

            assert_eq!(is_mentioned, expected, "{claimed}: {on_behalf_of}");
        }
    }

    #[test]
    fn policy_separates_people_who_claim_the_same_name() {
        let listed = vec![person("sam", "tokens:sam"), person("samira", "corp:00u2")];
        let people = People::new(listed, Vec::new());
        let samira = login("corp:00u2 sam@example.com");

        assert!(!people.are_same_person(&samira, &login("tokens:sam")));
        assert!(!people.mentions(&text("sam"), &samira));
        assert!(!people.is_contradictory(&samira));
    }

    #[test]
    fn claimed_name_leads_to_the_other_names_of_a_listed_person() {
        let people = People::new(vec![person("sam@example.com", "tokens:sjones")], Vec::new());
        let sam = login("corp:00u1 sam@example.com");

        assert!(people.are_same_person(&sam, &login("tokens:sjones")));
        assert!(people.mentions(&text("sjones"), &sam));
        assert!(people.mentions(&text("sjones"), &login("corp:7 live.com#sam@example.com")));
        assert!(!people.mentions(&text("sjones"), &login("corp:7 sam@other.example")));
    }

    #[test]
    fn claiming_a_listed_persons_name_grants_nothing() {
        let listed = vec![person("sam", "tokens:sam"), person("kim", "tokens:kim")];
        let people = People::new(listed, Vec::new());
        let sam_as_kim = login("corp:sam kim");

        // If the claim made him the listed Kim, the policy would separate him from Sam.
        assert!(people.are_same_person(&sam_as_kim, &login("tokens:sam")));
        assert!(people.mentions(&text("sam"), &sam_as_kim));
        assert!(!people.is_name_of(&text("kim"), &sam_as_kim));
        assert!(!People::default().is_name_of(&text("kim"), &sam_as_kim));
    }

    #[test]
    fn stop_reaches_a_claimed_name() {
        let people = People::default();
        let sam = login("corp:00u1 sam@example.com");

        for (stopped, expected) in
            [("sam@example.com", true), ("sam", true), ("sam@other.example", false)]
        {
            let target = Target::new(&text(stopped), &people);
            assert_eq!(target.reaches(&sam, None), expected, "{stopped}");
            assert_eq!(people.may_mean(stopped, &sam), expected, "{stopped}");
        }
        assert!(people.may_mean("agent 7 of sam", &sam));
        assert!(people.may_mean("sam+git_example.com#EXT#@t.example", &sam));
        assert!(!people.may_mean("backend+sam@example.com", &sam));
        assert!(people.may_mean("sam@example.com", &login("corp:7 live.com#sam@example.com")));
    }

    #[test]
    fn invalid_repeated_and_surplus_values_are_skipped() {
        let values = ["a", "", "two\nlines", "a", "b", "c", "d", "e", "f", "g"];
        let names: ClaimedNames = values.into_iter().collect();

        assert_eq!(names.iter().collect::<String>(), "abcdef");
        assert_eq!(format!("{names:?}"), "ClaimedNames(6)");
    }
}
