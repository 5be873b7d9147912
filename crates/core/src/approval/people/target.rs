//! The target of a stop: the requesters that its name matches.
//!
//! This is narrower than [`People::mentions`]. A stop of `sam` must not cancel the work of
//! `sam.jones`. But if `sam.jones` approves a request for `sam`, they could be one person.

use approval_api::names::{OnBehalfOf, Principal};

use crate::approval::{
    case_fold::{fold, is_one_word},
    people::{Actor, People, Person},
};

/// Characters that join the parts of a name, as in `sam.jones`.
const JOINERS: [char; 3] = ['.', '-', '_'];

/// The principals and names that a stop's `requester` matches.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// Principals, folded. A subject with a colon looks like one, so each can also be a complete
    /// subject, such as `system:serviceaccount:prod:agent-7`.
    principals: Vec<String>,
    /// The names and addresses given in the stop.
    names: Vec<Name>,
    /// Other names of the same listed people.
    others: Vec<Name>,
    /// Names that only match a complete string: subjects with a colon, and the subjects of listed
    /// people, which can be as short as `7`.
    subjects: Vec<Name>,
}

/// A name or an email address, folded.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Name {
    /// The name, or the part before the `@`, without a tag.
    pub(super) mailbox: String,
    /// The part after the `@`.
    domain: Option<String>,
}

impl Target {
    /// Resolves a stop's name: a principal, or a name as it appears in `on_behalf_of`. If it
    /// belongs to a person listed in the policy, their other names match too.
    pub fn new(name: &OnBehalfOf, people: &People) -> Self {
        let target = Self::written(name);
        let keys = target.principals.iter().chain(target.names.iter().map(|name| &name.mailbox));
        let candidates: Vec<&Person> = people.candidates(keys).map(|(_, person)| person).collect();
        target.with_names_of(candidates.into_iter())
    }

    /// The name alone, without the policy.
    pub(in crate::approval) fn written(name: &OnBehalfOf) -> Self {
        let text = normalize(name.as_str());
        let mut target = Self::default();
        for form in [Some(&*text), significant_part(&text)].into_iter().flatten() {
            match Principal::parse(form) {
                Ok(_) => {
                    target.principals.push(form.to_owned());
                    target.subjects.push(Name::of(form));
                }
                Err(_) => target.names.push(Name::of(form)),
            }
        }
        target
    }

    /// Adds the other names of the people that it matches.
    pub(in crate::approval) fn with_names_of<'a>(
        mut self,
        people: impl Iterator<Item = &'a Person>,
    ) -> Self {
        let listed: Vec<&Person> = people.filter(|one| self.means(one)).collect();
        for person in listed {
            let names = person.aliases.iter().chain([&person.name]);
            self.others.extend(names.map(|name| Name::of(&normalize(name.as_str()))));
            for principal in &person.principals {
                self.principals.push(normalize(principal.as_str()));
                self.subjects.push(Name::of(&normalize(principal.subject())));
            }
        }
        self
    }

    fn means(&self, person: &Person) -> bool {
        let mut names = person.names().map(|name| Name::of(&normalize(name)));
        person.names_and_principals().any(|one| self.principals.contains(&normalize(one)))
            || names.any(|name| self.names.iter().any(|own| own.is_same_as(&name)))
    }

    /// Whether it matches a requester: the calling principal, or the person in `on_behalf_of`.
    pub fn reaches(&self, requester: &Actor, on_behalf_of: Option<&OnBehalfOf>) -> bool {
        let subject = normalize(requester.principal.subject());
        // `auth0|sam`, `CORP\sam` and `spiffe://corp.example/people/sam`.
        let last = subject.rsplit(['|', '\\', '/']).next().unwrap_or(&subject);
        let own = [Name::of(&subject), Name::of(last)];
        self.principals.contains(&normalize(requester.principal.as_str()))
            || self.principals.contains(&subject)
            || self.names.iter().any(|name| own.iter().any(|own| own.is_same_as(name)))
            || requester.aliases().any(|alias| self.has(&normalize(alias)))
            || requester.claimed_names.iter().any(|name| self.has(&normalize(name)))
            || on_behalf_of.is_some_and(|text| self.occurs_in(&normalize(text.as_str())))
    }

    /// All names, from any source.
    fn all(&self) -> impl Iterator<Item = &Name> {
        self.names.iter().chain(&self.others).chain(&self.subjects)
    }

    fn has(&self, name: &str) -> bool {
        let name = Name::of(name);
        self.all().any(|own| own.is_same_as(&name))
    }

    fn occurs_in(&self, text: &str) -> bool {
        let mut words = text.split(is_delimiter).chain([text]);
        self.has(text)
            || words.any(|word| self.principals.iter().any(|principal| principal == word))
            || self.names.iter().chain(&self.others).any(|name| name.occurs_in(text))
    }

    /// The keys for looking up the subjects that have used this name as an alias. Two names are the
    /// same if a key of one is among the [`alias_keys`] of the other.
    pub fn keys(&self) -> Vec<String> {
        self.all()
            .flat_map(|Name { mailbox, domain }| match domain {
                Some(domain) => [mailbox.clone(), format!("{mailbox}@{domain}")],
                None => [mailbox.clone(), format!("{mailbox}@")],
            })
            .collect()
    }
}

/// The forms of a listed name or principal by which [`Target::new`] looks its person up.
pub(in crate::approval) fn lookup_keys(name: &str) -> [String; 2] {
    let name = normalize(name);
    [Name::of(&name).mailbox, name]
}

/// The part of a stop's name that determines what the stop matches, folded.
pub fn significant_name(name: &OnBehalfOf) -> String {
    let text = normalize(name.as_str());
    significant_part(&text).unwrap_or(&text).to_owned()
}

/// The address in `Sam <sam@corp.example>`, or `sam` in `sam (via chat)`. `None` if the text has
/// neither form.
fn significant_part(text: &str) -> Option<&str> {
    let address = text.split_once('<').and_then(|(_, rest)| rest.strip_suffix('>'));
    address.or_else(|| text.split_once(" (").map(|(before, _)| before))
}

/// The keys of an actor's aliases: the address itself, and the same mailbox at any domain.
pub fn alias_keys(actor: &Actor) -> Vec<String> {
    let names = actor.aliases().map(|alias| Name::of(&normalize(alias)));
    let keys = names.flat_map(|Name { mailbox, domain }| match domain {
        Some(domain) => vec![format!("{mailbox}@{domain}"), format!("{mailbox}@")],
        None => vec![mailbox],
    });
    keys.collect()
}

impl Name {
    pub(super) fn of(normalized: &str) -> Self {
        let (mailbox, domain) = match normalized.rsplit_once('@') {
            Some((mailbox, domain)) if !mailbox.is_empty() && !normalized.contains(['<', ' ']) => {
                (mailbox.split('+').next().unwrap_or(mailbox), Some(domain.to_owned()))
            }
            Some(_) | None => (normalized.trim_start_matches('@'), None),
        };
        Self { mailbox: mailbox.to_owned(), domain }
    }

    /// Whether two names are the same. One of them may lack its domain.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let is_missing = self.domain.is_none() || other.domain.is_none();
        !self.mailbox.is_empty()
            && self.mailbox == other.mailbox
            && (is_missing || self.domain == other.domain)
    }

    /// Whether it appears in a string as a whole word, with or without its domain.
    pub(super) fn occurs_in(&self, text: &str) -> bool {
        !self.mailbox.is_empty()
            && text.match_indices(&self.mailbox).any(|(start, found)| {
                let before = &text[..start];
                let after = &text[start + found.len()..];
                let begins = !is_joined(found.chars().next(), before.chars().rev(), true);
                begins
                    && match domain(after) {
                        Some(domain) => self.domain.as_deref().is_none_or(|own| own == domain),
                        None => !is_joined(found.chars().next_back(), after.chars(), false),
                    }
            })
    }
}

/// Whether a name continues past one of its ends. `beyond` yields the adjacent characters, nearest
/// first.
fn is_joined(end: Option<char>, mut beyond: impl Iterator<Item = char>, is_begin: bool) -> bool {
    let next = beyond.next();
    let joins = next.is_some_and(|c| JOINERS.contains(&c) || is_begin && c == '@');
    is_one_word(end, if joins { beyond.next() } else { next })
}

/// The domain of an address, given the text that follows its mailbox, which may start with a tag.
fn domain(text: &str) -> Option<&str> {
    let (tag, rest) = text.split_once('@')?;
    let is_tag = tag.is_empty() || tag.starts_with('+') && !tag.contains(char::is_whitespace);
    let domain = rest.split(ends_domain).next().unwrap_or(rest).trim_end_matches('.');
    (is_tag && !domain.is_empty()).then_some(domain)
}

fn ends_domain(c: char) -> bool {
    !(c.is_alphanumeric() || c == '.' || c == '-')
}

fn is_delimiter(c: char) -> bool {
    c.is_whitespace() || "<>()[]\"',;".contains(c)
}

/// Folds a string and collapses white space to single spaces.
pub(super) fn normalize(text: &str) -> String {
    fold(text).split_whitespace().collect::<Vec<_>>().join(" ")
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
        let table: [(&str, &[&str], &[&str]); 10] = [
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
