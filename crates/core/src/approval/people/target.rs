//! The target of a stop: the requesters that its name matches.
//!
//! This is narrower than [`People::mentions`]. A stop of `sam` must not cancel the work of
//! `sam.jones`. But if `sam.jones` approves a request for `sam`, they could be one person.

use approval_api::names::{OnBehalfOf, Principal};

use super::{
    Actor, People, Person,
    name::{bracketed, normalize, split_names},
    pattern::Pattern,
};

/// The principals and names that a stop's `requester` matches.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// Principals, folded. A subject with a colon looks like one, so each can also be a complete
    /// subject, such as `system:serviceaccount:prod:agent-7`.
    principals: Vec<String>,
    /// The names and addresses given in the stop.
    names: Vec<Pattern>,
    /// Other names of the same listed people.
    others: Vec<Pattern>,
    /// Names that only match a complete string: subjects with a colon, and the subjects of listed
    /// people, which can be as short as `7`.
    subjects: Vec<Pattern>,
}

impl Target {
    /// Resolves a stop's name: a principal, or a name as it appears in `on_behalf_of`. If it
    /// belongs to a person listed in the policy, their other names match too.
    pub fn new(name: &OnBehalfOf, people: &People) -> Self {
        let target = Self::written(name);
        let listed = target.people_in(people);
        target.with_names_of(listed)
    }

    /// The name alone, without the policy.
    pub(in crate::approval) fn written(name: &OnBehalfOf) -> Self {
        let text = normalize(name.as_str());
        let mut target = Self::default();
        for form in [Some(&*text), significant_part(&text)].into_iter().flatten() {
            if Principal::parse(form).is_ok() {
                target.principals.push(form.to_owned());
                target.subjects.push(Pattern::new(form));
            } else {
                target.names.push(Pattern::new(form));
            }
        }
        target
    }

    /// The listed people whom a [written](Self::written) name selects.
    pub(in crate::approval) fn people_in<'a>(&self, people: &'a People) -> Vec<&'a Person> {
        let keys = self.principals.iter().chain(self.names.iter().map(|name| &name.local));
        let candidates = people.candidates(keys).map(|(_, person)| person);
        candidates.filter(|one| self.has_name_of(one) || self.has_address_of(one)).collect()
    }

    /// Adds the names of those people whom a [written](Self::written) name selects. An address must
    /// not stop its mailbox at other domains, so the bare names that it adds match no address.
    pub(in crate::approval) fn with_names_of<'a>(
        mut self,
        people: impl IntoIterator<Item = &'a Person>,
    ) -> Self {
        let selected: Vec<(bool, &Person)> = people
            .into_iter()
            .map(|person| (self.has_name_of(person), person))
            .filter(|(by_name, person)| *by_name || self.has_address_of(person))
            .collect();

        for (covers_domains, person) in selected {
            let pattern = |name| Pattern { covers_domains, ..Pattern::new(name) };
            let names = person.aliases.iter().chain([&person.name]);
            self.others.extend(names.map(|name| pattern(name.as_str())));
            self.subjects.extend(person.principals.iter().map(|one| pattern(one.subject())));
            self.principals.extend(person.principals.iter().map(|one| normalize(one.as_str())));
        }
        self
    }

    /// Whether it has a principal of the person, or one of their names without a domain.
    fn has_name_of(&self, person: &Person) -> bool {
        let mut bare = self.names.iter().filter(|own| own.domain.is_none());
        person.names_and_principals().any(|one| self.principals.contains(&normalize(one)))
            || bare.any(|own| person.names().any(|name| own.matches(name)))
    }

    /// Whether it has an address of the person. Only if they have none, the mailbox is enough.
    fn has_address_of(&self, person: &Person) -> bool {
        let (addresses, bare): (Vec<_>, Vec<_>) =
            person.names().partition(|name| Pattern::new(name).domain.is_some());
        let names = if addresses.is_empty() { bare } else { addresses };
        self.names.iter().any(|own| names.iter().any(|name| own.matches(name)))
    }

    /// Whom a stop covers: whether it matches the calling principal, or the person in
    /// `on_behalf_of`.
    pub fn reaches(&self, requester: &Actor, on_behalf_of: Option<&OnBehalfOf>) -> bool {
        let subject = normalize(requester.principal.subject());
        // Not after a colon, or `agent-7` would match the service accounts of all namespaces.
        let last = subject.rsplit(['|', '\\', '/']).next().unwrap_or(&subject);
        self.principals.contains(&normalize(requester.principal.as_str()))
            || self.principals.contains(&subject)
            || self.names.iter().any(|name| name.matches(&subject) || name.matches(last))
            || requester.aliases().chain(requester.claimed_names.iter()).any(|name| self.has(name))
            || on_behalf_of.is_some_and(|text| self.occurs_in(&normalize(text.as_str())))
    }

    fn all(&self) -> impl Iterator<Item = &Pattern> {
        self.names.iter().chain(&self.others).chain(&self.subjects)
    }

    fn has(&self, name: &str) -> bool {
        self.all().any(|own| own.matches(name))
    }

    fn occurs_in(&self, text: &str) -> bool {
        let mut words = split_names(text).chain([text]);
        self.has(text)
            || words.any(|word| self.principals.iter().any(|principal| principal == word))
            || self.names.iter().chain(&self.others).any(|name| name.occurs_in(text))
    }

    /// The keys for looking up the subjects that have used this name as an alias. Two names are the
    /// same if a key of one is among the [`alias_keys`] of the other. Both are stored.
    pub fn keys(&self) -> Vec<String> {
        let keys = self.all().flat_map(|Pattern { local, domain, covers_domains, .. }| {
            let domain = domain.as_deref().or(covers_domains.then_some(""));
            [Some(local.clone()), domain.map(|domain| format!("{local}@{domain}"))]
        });
        keys.flatten().collect()
    }
}

/// The part of a stop's name that determines what the stop matches, folded.
pub fn significant_name(name: &OnBehalfOf) -> String {
    let text = normalize(name.as_str());
    significant_part(&text).unwrap_or(&text).to_owned()
}

/// The address in `Sam <sam@corp.example>`, or `sam` in `sam (via chat)`.
fn significant_part(text: &str) -> Option<&str> {
    bracketed(text).or_else(|| text.split_once(" (").map(|(before, _)| before))
}

/// The keys of an actor's aliases: the address itself, and the same mailbox at any domain.
pub fn alias_keys(actor: &Actor) -> Vec<String> {
    let names = actor.aliases().map(Pattern::new);
    let keys = names.flat_map(|Pattern { local, domain, .. }| match domain {
        Some(domain) => vec![format!("{local}@{domain}"), format!("{local}@")],
        None => vec![local],
    });
    keys.collect()
}

#[cfg(test)]
mod tests {
    use approval_api::names::Alias;

    use super::*;

    /// `corp:7 sam@corp.example` is a principal and the value of its `alias_claim`.
    fn reaches(people: &People, stopped: &str, principal: &str, on_behalf_of: &str) -> bool {
        let (principal, alias) = principal.split_once(' ').unwrap_or((principal, ""));
        let principal = Principal::parse(principal).unwrap();
        let requester = Actor::new(principal, Alias::parse(alias).ok());
        let on_behalf_of = OnBehalfOf::parse(on_behalf_of).ok();
        Target::new(&OnBehalfOf::parse(stopped).unwrap(), people)
            .reaches(&requester, on_behalf_of.as_ref())
    }

    #[test]
    fn stop_matches_only_its_target() {
        let prod = "corp:spiffe://x.example/ns/prod/sa/default";
        // A stop, the requesters that it matches, and those that it does not.
        let table: [(&str, &[&str], &[&str]); 11] = [
            (
                "system:serviceaccount:prod:agent-7",
                &[
                    "k8s:system:serviceaccount:prod:agent-7",
                    "corp:7 system:serviceaccount:prod:agent-7",
                    "for system:serviceaccount:prod:agent-7",
                ],
                &[
                    "k8s:system:serviceaccount:prod:agent-70",
                    "k8s:system:serviceaccount:staging:agent-7",
                    "tokens:agent-7",
                ],
            ),
            (
                "tokens:backend-9",
                &["tokens:backend-9", "for tokens:backend-9"],
                &["tokens:backend", "tokens:backend-90", "corp:backend-9", "backend-9", "backend"],
            ),
            (
                prod,
                &[prod],
                &["corp:spiffe://x.example/ns/staging/sa/default", "tokens:default", "default"],
            ),
            (
                "sam@corp.example",
                &[
                    "sam@corp.example",
                    "Sam <sam@corp.example>",
                    "sam",
                    "sam+ci@corp.example",
                    "for sam@corp.example (ci)",
                    "sam,kim@other.example",
                    "corp:sam@corp.example",
                    "tokens:sam",
                    "corp:7 sam@corp.example",
                    "corp:7 kim@corp.example; sam@corp.example",
                ],
                &[
                    "corp",
                    "example",
                    "kim@corp.example",
                    "sam@other.example",
                    "tokens:corp",
                    "tokens:example",
                    "corp:kim",
                    "corp:7 sam@other.example",
                    "jo.sam@corp.example",
                    "sam+ci@other.example",
                ],
            ),
            (
                "sam",
                &[
                    "sam",
                    "Sam",
                    "@sam",
                    "sam@corp.example",
                    "agent 7 of Sam",
                    "agent 7 of Sam.",
                    "sam (via chat)",
                    "CORP\\sam",
                    "tokens:sam",
                    "corp:auth0|sam",
                    "corp:sam@corp.example",
                    "corp:7 sam@corp.example",
                ],
                &[
                    "sam.jones",
                    "jo-sam",
                    "samuel",
                    "kim@sam.example",
                    "kim@sam",
                    "tokens:sam.jones",
                    "corp:7 sam.jones@corp.example",
                    "sam:kim",
                ],
            ),
            ("sam@corp_hq", &["for sam@corp_hq"], &["sam@corp", "for sam@corp_hq2"]),
            ("@sam", &["sam", "tokens:sam"], &["kim@sam"]),
            ("sam.jones", &["sam.jones", "tokens:sam.jones"], &["sam", "tokens:sam", "jones"]),
            (
                "Sam Jones <sam@corp.example>",
                &["Sam Jones <sam@corp.example>", "sam@corp.example"],
                &["jones", "kim jones"],
            ),
            ("agent 7 of Sam (via chat)", &["Agent  7 of sam"], &["sam", "7", "agent 7 of kim"]),
            ("山田太郎", &["山田太郎さん"], &["山田"]),
        ];

        for (stopped, reached, others) in table {
            for (who, expected) in
                reached.iter().map(|one| (one, true)).chain(others.iter().map(|one| (one, false)))
            {
                let is_principal = who.contains(':') && !who.starts_with("for ");
                let (requester, text) = if is_principal { (*who, "") } else { ("x:y", *who) };
                let is_reached = reaches(&People::default(), stopped, requester, text);
                assert_eq!(is_reached, expected, "{stopped}: {who}");
            }
        }
    }

    #[test]
    fn a_stop_reaches_the_person_that_the_policy_lists() {
        let sam = Person {
            name: Alias::parse("Samantha Jones").unwrap(),
            principals: ["tokens:sam", "corp:00u1"]
                .map(|one| Principal::parse(one).unwrap())
                .into(),
            aliases: vec![Alias::parse("sj@corp.example").unwrap()],
        };
        let people = People::new(vec![sam], Vec::new());

        for stopped in ["tokens:sam", "corp:00u1", "samantha jones", "sj", "00u1"] {
            for (requester, on_behalf_of, expected) in [
                ("tokens:sam", "", true),
                ("corp:00u1", "", true),
                ("corp:8 sj@corp.example", "", true),
                ("tokens:backend", "agent of Samantha Jones", true),
                ("tokens:backend", "sj@corp.example", true),
                ("tokens:backend", "sam", true),
                ("tokens:backend", "samantha", false),
                ("tokens:samantha", "kim", false),
            ] {
                let is_reached = reaches(&people, stopped, requester, on_behalf_of);
                assert_eq!(is_reached, expected, "{stopped}: {requester} {on_behalf_of}");
            }
        }

        assert!(!reaches(&people, "sj", "tokens:backend", "agent 00u1 of kim"));
        assert!(!reaches(&people, "sj@other.example", "tokens:sam", ""));
    }

    #[test]
    fn address_stops_no_namesake_at_another_domain() {
        let max = |aliases: &[&str]| Person {
            name: Alias::parse("max").unwrap(),
            principals: vec![Principal::parse("corp:00u1").unwrap()],
            aliases: aliases.iter().map(|alias| Alias::parse(alias).unwrap()).collect(),
        };
        let with_address = People::new(vec![max(&["max@corp.example"])], Vec::new());
        let without_address = People::new(vec![max(&[])], Vec::new());
        let mailboxes = ["max", "max@corp.example", "max@customer.example", "max@other.example"];

        for (people, stopped, stops_listed, expected) in [
            (&with_address, "max@customer.example", false, [true, false, true, false]),
            (&with_address, "max@corp.example", true, [true, true, false, false]),
            (&with_address, "Max <max@corp.example>", true, [true, true, false, false]),
            (&without_address, "max@corp.example", true, [true, true, false, false]),
            (&with_address, "max", true, [true; 4]),
            (&with_address, "corp:00u1", true, [true; 4]),
        ] {
            assert_eq!(reaches(people, stopped, "corp:00u1", ""), stops_listed, "{stopped}");
            assert_eq!(mailboxes.map(|name| reaches(people, stopped, "x:y", name)), expected);

            let keys = Target::new(&OnBehalfOf::parse(stopped).unwrap(), people).keys();
            let is_found = mailboxes.map(|name| {
                let user = Actor::new(Principal::parse("x:y").unwrap(), Alias::parse(name).ok());
                alias_keys(&user).iter().any(|key| keys.contains(key))
            });
            assert_eq!(is_found, expected, "{stopped}");
        }
    }

    #[test]
    fn keys_find_the_aliases_that_a_stop_reaches() {
        for (stopped, alias) in [
            ("sam@corp.example", "sam@corp.example"),
            ("sam@corp.example", "SAM"),
            ("sam", "sam@corp.example"),
            ("sam", "sam"),
            ("Sam <sam@corp.example>", "kim; sam+x@corp.example"),
            ("sam@corp.example", "sam@other.example"),
            ("sam", "sam.jones@corp.example"),
            ("corp:7", "7"),
            ("spiffe://x.example/sa/agent", "spiffe://x.example/sa/agent"),
        ] {
            let target = Target::new(&OnBehalfOf::parse(stopped).unwrap(), &People::default());

            let principal = Principal::parse("corp:9").unwrap();
            let actor = Actor::new(principal, Alias::parse(alias).ok());
            let keys = target.keys();

            let is_found = alias_keys(&actor).iter().any(|key| keys.contains(key));
            assert_eq!(is_found, target.reaches(&actor, None), "{stopped}: {alias}");
        }
    }
}
