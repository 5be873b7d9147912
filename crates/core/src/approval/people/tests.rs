use super::*;

fn actor(principal: &str) -> Actor {
    Actor::new(Principal::parse(principal).unwrap(), None)
}

/// Parses a principal, optionally followed by a space and the value of its `alias_claim`.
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
        // The policy does not say that these are different people.
        assert!(mentions(&people, text, "other:dave"), "{text}");
        let alone = People::new(vec![miller.clone()], Vec::new());
        assert!(mentions(&alone, text, "tokens:dave"), "{text}");
    }

    assert!(!people.may_mean("dave miller", &actor("tokens:dave")));
    assert!(people.may_mean("dave miller", &actor("other:dave")));

    for text in ["dave.miller", "dave.miller@corp.example, dave", "dm", "dave (Dave Miller)"] {
        assert!(mentions(&people, text, "tokens:dave"), "{text}");
    }
}

#[test]
fn phone_numbers_are_distinguished() {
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
        ("corp:alice@corp.example", "corp:alice+ci@corp.example", true),
        ("tokens:alice", "corp:7 alice+ci@corp.example", true),
        ("tokens:c++bot", "tokens:c", false),
        ("sms:+49151@sms.example", "sms:+49152@sms.example", false),
        ("tokens:alice", "tokens:alice2", false),
        ("tokens:alice", "tokens:alice.jones", false),
        ("tokens:alice", "corp:7 bob@corp.example", false),
        ("matrix:@alice:corp.example", "matrix:@bob:corp.example", false),
    ] {
        let one = &actor_with_alias(one);

        let other = &actor_with_alias(other);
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
    let people = People::new([people().listed.to_vec(), vec![alison]].concat(), Vec::new());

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
    // The subject of a listed principal is not an alias.
    assert!(!people.is_contradictory(&actor_with_alias("partner:alice asmith")));
}

#[test]
fn a_third_login_can_show_that_two_are_one_person() {
    let nobody = People::default();
    let both = actor_with_alias("corp:alice asmith@corp.example");
    let one = actor_with_alias("tokens:alice");
    let other = actor_with_alias("tokens:asmith");
    assert_eq!(nobody.count([&one, &other]), 2);
    for order in [[&one, &other, &both], [&both, &one, &other], [&one, &both, &other]] {
        assert_eq!(nobody.count(order), 1);
    }
    assert_eq!(nobody.count([]), 0);
}

#[test]
fn every_valid_value_of_an_alias_claim_is_kept() {
    let alias = join_aliases(&["sam", "two\nlines", "sam@corp.example"]);
    let sam = Actor { alias, ..actor("corp:7") };
    assert_eq!(sam.aliases().collect::<Vec<_>>(), ["sam", "sam@corp.example"]);
}
