//! The name of somebody who has requested, decided or changed an approval.

use approval_api::{
    ellipsis::{Keep, ellipsize},
    escape::quoted,
    proto::{Approval, Stop, Verdict},
};
use approval_core::approval::people::SLACK;

/// Stands for a requester whose name was erased.
pub const ERASED_REQUESTER: &str = "someone (erased)";

/// A row shortens a longer subject to so many characters at each end.
const MAX_ROW_SUBJECT_CHARS: usize = 24;
const SUBJECT_END_CHARS: usize = 6;

const MAX_ROW_ALIAS_CHARS: usize = 40;

/// How to name somebody who has acted. Both names are [`quoted`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActorName {
    /// The identity, which may be opaque: `corp:00u1abcd`.
    pub principal: String,
    /// The name that people know: `sam@corp.example`. Empty if none is stored. Most views show it
    /// instead of the principal, so a Slack user's is followed by `via Slack`.
    pub alias: String,
}

impl ActorName {
    /// Somebody who has acted on this approval. The requester gets no alias, because it may have
    /// chosen it. Empty if the approval was erased.
    ///
    /// A reviewer is `program sql-linter`, or `a program` after an erasure. No person's alias looks
    /// like that, because an alias with a space is quoted.
    pub fn of(approval: &Approval, principal: &str, alias: &str) -> Self {
        let is_reviewer =
            approval.verdicts.iter().any(|one| one.by_reviewer && one.approver == principal);
        if approval.erase_time.is_some() {
            let principal = if is_reviewer { "a program" } else { "" };
            return Self { principal: principal.to_owned(), alias: String::new() };
        }
        if is_reviewer {
            let program = Self::new(principal, alias);
            return Self { alias: format!("program {}", program.short_name()), ..program };
        }
        Self::new(principal, if principal == approval.requested_by { "" } else { alias })
    }

    /// The creator of a stop.
    pub fn of_stop(stop: &Stop) -> Self {
        Self::new(&stop.stopped_by, &stop.stopped_by_alias)
    }

    /// `alias` is empty if there is none.
    pub fn new(principal: &str, alias: &str) -> Self {
        let is_slack_user = principal.split_once(':').is_some_and(|(prefix, _)| prefix == SLACK);
        let source = if is_slack_user && !alias.is_empty() { " via Slack" } else { "" };
        Self { principal: quoted(principal), alias: quoted(alias) + source }
    }

    pub fn is_empty(&self) -> bool {
        self.principal.is_empty()
    }

    /// The name for the page and for messages: the alias, or else the principal's subject.
    pub fn short_name(&self) -> String {
        if !self.alias.is_empty() {
            return self.alias.clone();
        }
        let quote = if self.principal.starts_with('"') { "\"" } else { "" };
        format!("{quote}{}", subject(&self.principal))
    }

    /// The name for lists: the alias, or else the principal.
    pub fn name(&self) -> &str {
        if self.alias.is_empty() { &self.principal } else { &self.alias }
    }

    /// `sam@corp.example (corp:00u1abcd)`, or only the principal if there is no alias.
    pub fn name_and_principal(&self) -> String {
        let Self { principal, alias } = self;
        if alias.is_empty() { principal.clone() } else { format!("{alias} ({principal})") }
    }
}

/// The requester in full: `corp:00u1 (sam@corp.example) for bob`.
pub fn requester(approval: &Approval) -> String {
    requester_with_alias(approval, &approval.requested_by, quoted)
}

/// The requester for a row of a list, in parts that are not escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowRequester {
    /// A long subject keeps only its ends, if there is an alias.
    pub principal: String,
    /// Shortened. Empty if there is none.
    pub alias: String,
    /// The person for whom it asks. Empty if there is none.
    pub person: String,
}

impl RowRequester {
    pub fn new(approval: &Approval) -> Self {
        let mut principal = approval.requested_by.clone();
        let alias = &approval.requester_alias;
        if !alias.is_empty() {
            let subject = subject(&approval.requested_by);
            let ends = Keep::Ends(SUBJECT_END_CHARS, SUBJECT_END_CHARS);
            principal.truncate(principal.len() - subject.len());
            principal.push_str(&ellipsize(subject, MAX_ROW_SUBJECT_CHARS, ends));
        }

        let alias =
            ellipsize(alias, MAX_ROW_ALIAS_CHARS, Keep::Start(MAX_ROW_ALIAS_CHARS)).into_owned();
        Self { principal, alias, person: person(approval) }
    }

    /// The row's text for a terminal.
    pub fn text(&self) -> String {
        join_names(&self.principal, &self.alias, &self.person, quoted)
    }
}

/// The required groups that an approver was in: `dba, leads`. `name` formats a group's name.
pub fn verdict_groups(verdict: &Verdict, name: fn(&str) -> String) -> String {
    verdict.groups.iter().map(|group| name(subject(group))).collect::<Vec<_>>().join(", ")
}

/// The [`requester`] with `principal` in place of its own. `name` formats the names.
pub fn requester_with_alias(
    approval: &Approval,
    principal: &str,
    name: fn(&str) -> String,
) -> String {
    if approval.erase_time.is_some() {
        return ERASED_REQUESTER.to_owned();
    }
    join_names(principal, &approval.requester_alias, &person(approval), name)
}

/// The word after "for", not escaped. A requester must not get "for you" by naming its user "you".
pub fn user_or_you(on_behalf_of: &str, is_reader: bool) -> String {
    if is_reader {
        "you".to_owned()
    } else if may_look_like_you(on_behalf_of) {
        format!("a user named {on_behalf_of}")
    } else {
        on_behalf_of.to_owned()
    }
}

/// Any character outside ASCII may resemble one of the word's letters.
pub(crate) fn may_look_like_you(name: &str) -> bool {
    let mut pairs = name.chars().zip("you".chars());
    name.chars().count() == "you".len()
        && pairs.all(|(found, letter)| !found.is_ascii() || found.eq_ignore_ascii_case(&letter))
}

/// Whether the request was made for the reader. Never true in a notification, which has several
/// readers.
pub(crate) fn is_for_reader(approval: &Approval) -> bool {
    approval.reader_view.as_ref().is_some_and(|view| view.on_behalf_of_caller)
}

fn person(approval: &Approval) -> String {
    user_or_you(&approval.on_behalf_of, is_for_reader(approval))
}

/// A requester may be able to choose its alias, so the alias only ever follows the principal.
pub fn join_names(principal: &str, alias: &str, person: &str, name: fn(&str) -> String) -> String {
    let mut text = name(principal);
    if !alias.is_empty() {
        text += &format!(" ({})", name(alias));
    }
    if !person.is_empty() {
        text += &format!(" for {}", name(person));
    }
    text
}

/// A principal without its authenticator: `alice` for `corp:alice`.
pub fn subject(principal: &str) -> &str {
    principal.split_once(':').map_or(principal, |(_, subject)| subject)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shortens_only_a_long_principal_that_has_an_alias() {
        for (subject, alias, expected) in [
            ("abcdefghijklmnopqrstuvwxé", "sam", "corp:abcdef…tuvwxé (sam) for kim"),
            ("abcdefghijklmnopqrstuvwx", "sam", "corp:abcdefghijklmnopqrstuvwx (sam) for kim"),
            ("abcdefghijklmnopqrstuvwxy", "", "corp:abcdefghijklmnopqrstuvwxy for kim"),
            ("a", &"é".repeat(41), &format!("corp:a ({}…) for kim", "é".repeat(40))),
        ] {
            let approval = Approval {
                requested_by: format!("corp:{subject}"),
                requester_alias: alias.to_owned(),
                on_behalf_of: "kim".to_owned(),
                ..Default::default()
            };

            assert_eq!(RowRequester::new(&approval).text(), expected);
            assert!(requester(&approval).contains(subject));
        }
    }

    #[test]
    fn only_a_slack_user_is_shown_via_slack() {
        assert_eq!(ActorName::new("slack:U1", "sam@x").name(), "sam@x via Slack");
        assert_eq!(ActorName::new("corp:00u1", "sam@x via Slack").name(), "\"sam@x via Slack\"");
    }

    #[test]
    fn no_name_passes_for_the_reader() {
        for name in ["you", "You", "y\u{43e}u"] {
            assert_eq!(user_or_you(name, false), format!("a user named {name}"));
        }
        for name in ["", "zoë", "young"] {
            assert_eq!(user_or_you(name, false), name);
        }
    }

    #[test]
    fn alias_is_quoted_and_never_replaces_the_requester() {
        let approval = Approval { requested_by: "corp:00u3".to_owned(), ..Default::default() };
        assert_eq!(ActorName::of(&approval, "corp:00u1", "sam, kim").name(), "\"sam, kim\"");
        assert_eq!(ActorName::of(&approval, "corp:00u2", "").name(), "corp:00u2");
        assert_eq!(ActorName::of(&approval, "corp:00u3", "sam").name(), "corp:00u3");
    }
}
