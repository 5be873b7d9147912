//! The filter of a list by person.

use approval_api::names::{OnBehalfOf, Principal};

use super::{
    People,
    name::{Name, split_names},
};
use crate::approval::case_fold;

/// Selects the rows that name somebody. All its strings are folded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PersonFilter {
    /// A complete address or principal, and the other names of the listed person who has it.
    Person(Vec<String>),
    /// Any part of a name.
    Part(String),
}

impl PersonFilter {
    pub fn new(text: &OnBehalfOf, people: &People) -> Self {
        let text = fold(text.as_str());
        if !is_complete(&text) {
            return Self::Part(text);
        }

        let mut names = Vec::new();
        if let [listed] = *people.find_all_by_name(&text) {
            let person = &people.listed[listed];
            let principals = person.principals.iter().map(Principal::as_str);
            let aliases = person.aliases.iter().chain([&person.name]).map(|alias| alias.as_str());
            names.extend(principals.chain(aliases).map(fold));
        }
        names.push(text);
        Self::Person(names)
    }

    /// The person's complete addresses. A budget use has no alias, so it is found through the
    /// principals that have used them.
    pub fn addresses(&self) -> Vec<String> {
        match self {
            Self::Person(names) => names.iter().filter(|name| is_address(name)).cloned().collect(),
            Self::Part(_) => Vec::new(),
        }
    }

    /// `lines` has a row's principals, aliases and `on_behalf_of`, one on each line.
    pub fn matches(&self, lines: &str) -> bool {
        let mut lines = lines.lines().map(fold);
        match self {
            Self::Part(part) => lines.any(|line| line.contains(part)),
            Self::Person(names) => {
                lines.any(|line| names.iter().any(|name| is_named_in(&line, name)))
            }
        }
    }
}

/// Phones replace the apostrophe of `o'brien` as people type.
fn fold(text: &str) -> String {
    case_fold::fold(text).replace('’', "'")
}

fn is_complete(text: &str) -> bool {
    is_address(text) || Principal::parse(text).is_ok()
}

/// `ann@corp` is only the start of an address.
fn is_address(text: &str) -> bool {
    let domain = Name::parse(text).domain.filter(|_| !text.contains([' ', '<']));
    domain.is_some_and(|domain| domain.trim_matches('.').contains('.'))
}

/// A complete name can also be a word of the line, or follow a path such as `corp:`.
fn is_named_in(line: &str, name: &str) -> bool {
    line == name
        || is_complete(name)
            && line.match_indices(name).any(|(start, _)| {
                let before = split_names(&line[..start]).last().unwrap_or_default();
                let after = split_names(&line[start + name.len()..]).next().unwrap_or_default();
                // The apostrophe of `o'brien@corp.example` is part of the mailbox.
                let is_after_letter = line[..start]
                    .strip_suffix('\'')
                    .is_some_and(|rest| rest.ends_with(char::is_alphanumeric));
                Name::parse(before).path == before && !is_after_letter && ["", "."].contains(&after)
            })
}

#[cfg(test)]
mod tests {
    use approval_api::names::Alias;

    use super::*;
    use crate::approval::people::Person;

    fn matches(people: &People, typed: &str, line: &str) -> bool {
        let filter = PersonFilter::new(&OnBehalfOf::parse(typed).unwrap(), people);
        filter.matches(&format!("tokens:backend\n{line}"))
    }

    #[test]
    fn complete_name_means_one_person_and_other_text_a_part() {
        for (typed, line, expected) in [
            ("ann@corp.example", "Ann@corp.example", true),
            ("ann@corp.example", "corp:ann@corp.example", true),
            ("ann@corp.example", "Ann <ann@corp.example>", true),
            ("ann@corp.example", "kim@corp.example; ann@corp.example", true),
            ("ann@corp.example", "joann@corp.example", false),
            ("ann@corp.example", "jo.ann@corp.example", false),
            ("ann@corp.example", "d'ann@corp.example", false),
            ("ann@corp.example", "ann@corp.example.org", false),
            ("d'ann@corp.example", "for d'ann@corp.example.", true),
            ("d’ann@corp.example", "d'ann@corp.example", true),
            ("corp:ann", "corp:ann", true),
            ("corp:ann", "corp:anna", false),
            ("system:sa:agent-7", "k8s:system:sa:agent-7", true),
            ("ann", "joann@corp.example", true),
            ("ann@corp", "joann@corp.example", true),
            ("@corp.example", "joann@corp.example", true),
        ] {
            assert_eq!(matches(&People::default(), typed, line), expected, "{typed}: {line}");
        }
    }

    #[test]
    fn listed_person_is_found_by_their_other_names() {
        let ann = Person {
            name: Alias::parse("ann").unwrap(),
            principals: vec![Principal::parse("corp:00u1").unwrap()],
            aliases: vec![Alias::parse("ann@corp.example").unwrap()],
        };
        let people = People::new(vec![ann], Vec::new());

        for (line, expected) in
            [("corp:00u1", true), ("ann", true), ("ann@other.example", false), ("x:ann", false)]
        {
            assert_eq!(matches(&people, "ann@corp.example", line), expected, "{line}");
        }
    }
}
