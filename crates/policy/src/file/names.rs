//! Finds the principals and groups of a policy that nobody can sign in as. A misspelt name is
//! valid, but it grants nothing, and in `distrusted` it protects nothing.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::names::Principal;
use approval_core::approval::{case_fold::fold, people::SLACK};
use serde::Deserialize;
use toml::Spanned;

use crate::{
    GroupPattern, Policy, SlackListing,
    parse::document::{self, FileError, FileErrors},
};

/// The authenticator whose subjects and groups are all in one file.
const TOKENS: &str = "tokens";

/// The names that a server's configuration knows.
#[derive(Clone, Debug, Default)]
pub struct KnownNames {
    /// The prefixes of principals, such as `tokens`, `passkeys` and the names of JWT issuers.
    pub authenticators: BTreeSet<String>,
    /// The JWT issuers that have a `groups_claim`. Apart from them, only tokens have groups.
    pub issuers_with_groups: BTreeSet<String>,
    /// `None` if the tokens file could not be read.
    pub tokens: Option<TokenNames>,
}

/// The names in the tokens file, without the prefix `tokens:`.
#[derive(Clone, Debug, Default)]
pub struct TokenNames {
    pub subjects: BTreeSet<String>,
    pub groups: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Usage {
    Principal,
    Group,
    Distrusted,
}

/// The keys of the policy that hold principals or groups, with the position of each name. Cases are
/// missing, because they can only repeat the groups of their action.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NamesInFile {
    distrusted: Vec<Spanned<String>>,
    defaults: NamesInTable,
    actions: BTreeMap<String, NamesInTable>,
    backends: BTreeMap<String, NamesInTable>,
    bindings: Vec<NamesInTable>,
    people: Vec<NamesInTable>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NamesInTable {
    principals: Vec<Spanned<String>>,
    groups: Vec<Spanned<String>>,
    approvers_from: Vec<Spanned<String>>,
}

impl NamesInFile {
    /// Every name, in the order of the file.
    fn all(&self) -> Vec<(Usage, &Spanned<String>)> {
        let mut all = Vec::from_iter(self.distrusted.iter().map(|name| (Usage::Distrusted, name)));
        let named = self.actions.values().chain(self.backends.values());
        for table in named.chain([&self.defaults]).chain(&self.bindings).chain(&self.people) {
            all.extend(table.principals.iter().map(|name| (Usage::Principal, name)));
            let groups = table.groups.iter().chain(&table.approvers_from);
            all.extend(groups.map(|name| (Usage::Group, name)));
        }
        all.sort_by_key(|(_, name)| name.span().start);
        all
    }
}

/// Warns about each name in a valid policy that the configuration does not know, at its first line.
pub fn unknown_names(text: &str, known: &KnownNames) -> Vec<FileError> {
    let file: NamesInFile = match document::read(text) {
        Ok(file) => file,
        Err(errors) => return errors,
    };
    let distrusted = file.distrusted.iter().map(|name| fold(name.get_ref())).collect();
    let newlines = Vec::from_iter(text.match_indices('\n').map(|(position, _)| position));
    let mut seen = BTreeSet::new();
    let mut warnings = Vec::new();
    for (usage, written) in file.all() {
        // A backend's `principals` can be "*".
        let Ok(name) = Principal::parse(written.get_ref().as_str()) else { continue };
        if seen.insert((usage, written.get_ref()))
            && let Some(message) = known.problem(&name, usage, &distrusted)
        {
            let line = newlines.partition_point(|position| *position < written.span().start) + 1;
            warnings.push(FileError { line, message });
        }
    }
    warnings
}

/// Warns about each Slack user in a valid policy whose entry in `[[people]]` is missing or
/// incomplete. `policy` was parsed from `text`.
pub fn unlisted_slack_users(text: &str, policy: &Policy, listing: &SlackListing) -> Vec<FileError> {
    let Ok(file) = document::read::<NamesInFile>(text) else { return Vec::new() };
    let mut seen = BTreeSet::new();
    let mut warnings = FileErrors::of(text);

    // Entries come first, so that a warning has the line that needs the change.
    for written in file.people.iter().chain(&file.bindings).flat_map(|table| &table.principals) {
        let Ok(user) = Principal::parse(written.get_ref().as_str()) else { continue };
        if user.authenticator() == SLACK
            && seen.insert(written.get_ref())
            && let Err(why) = listing.check_entry(policy, &user)
        {
            warnings.add(&written.span(), format!("{user} cannot decide in Slack, because {why}"));
        }
    }
    warnings.finish().err().unwrap_or_default()
}

impl KnownNames {
    /// No message advises removing an entry of `distrusted`, because that would make the earlier
    /// verdicts of a stolen credential count again.
    fn problem(
        &self,
        name: &Principal,
        usage: Usage,
        distrusted: &BTreeSet<String>,
    ) -> Option<String> {
        let authenticator = name.authenticator();
        if !self.authenticators.contains(authenticator) {
            let effect = match usage {
                Usage::Principal | Usage::Group => "",
                Usage::Distrusted => "; if it is misspelt or renamed, distrust the right name too",
            };
            return Some(format!(
                "{name} matches no caller, because the authenticator {authenticator} is not \
                 configured{effect}"
            ));
        }

        if authenticator != TOKENS {
            if usage == Usage::Group && !self.issuers_with_groups.contains(authenticator) {
                return Some(format!(
                    "nobody is in the group {name}, because the authenticator {authenticator} \
                     supplies no groups; only tokens and JWT issuers with a groups_claim do"
                ));
            }
            return None;
        }

        let TokenNames { subjects, groups } = self.tokens.as_ref()?;
        let subject = name.subject();
        match usage {
            Usage::Group => {
                let is_literal = matches!(GroupPattern::parse(name), Ok(None));
                (is_literal && !groups.contains(subject))
                    .then(|| format!("no token has the group {name}, so nobody is a member"))
            }
            // After a theft, the name is distrusted and its token is deleted.
            Usage::Principal => (!subjects.contains(subject)
                && !distrusted.contains(&fold(name.as_str())))
            .then(|| format!("no token has the subject {name}, so it matches no caller")),
            Usage::Distrusted => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file;

    /// The warnings for a server with passkeys, the issuers `corp` with groups and `partner`
    /// without, and a token for alice in the group `leads`.
    fn warnings(text: &str) -> Vec<String> {
        let text = format!("{}\n", text.replace(';', "\n"));
        file::parse(&text).expect(&text);
        let tokens =
            TokenNames { subjects: ["alice".into()].into(), groups: ["leads".into()].into() };
        let authenticators = ["corp", "partner", "passkeys", "tokens"].map(String::from).into();
        let issuers_with_groups = ["corp".into()].into();
        let known = KnownNames { authenticators, issuers_with_groups, tokens: Some(tokens) };
        unknown_names(&text, &known).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn every_key_with_names_is_checked() {
        let binding = "[[bindings]]; role = 'viewer'; workspaces = ['*']";

        for (text, valid) in [
            (format!("{binding}; principals = ['NAME']"), "tokens:alice"),
            (format!("{binding}; groups = ['NAME']"), "tokens:leads"),
            ("[[people]]; name = 'a'; principals = ['NAME']".into(), "tokens:alice"),
            ("[defaults]; approvers_from = ['NAME']".into(), "tokens:leads"),
            ("[actions.a]; approvers_from = ['NAME']".into(), "tokens:leads"),
            ("[backends.a]; mode = 'observe'; principals = ['NAME']".into(), "tokens:alice"),
        ] {
            for name in [valid, "corp:anybody"] {
                assert_eq!(warnings(&text.replace("NAME", name)), [""; 0], "{text}");
            }

            for (name, why) in [("tokens:typo", "no token has"), ("token:a", "not configured")] {
                let found = warnings(&text.replace("NAME", name));
                let line = format!("line {}: ", text.split(';').count());
                let [warning] = &found[..] else { panic!("{text}: {found:?}") };
                assert!(warning.starts_with(&line) && warning.contains(why), "{text}: {warning}");
            }
        }
    }

    #[test]
    fn incomplete_slack_entries_are_reported_once_at_their_line() {
        let binding =
            "[[bindings]]; role = 'viewer'; workspaces = ['*']; principals = ['slack:U1']";
        let entry = "[[people]]; name = 'a'; principals = ['slack:U1']";

        for (people, page, expected) in [
            (String::new(), None, Some((4, "no entry"))),
            (entry.to_owned(), None, Some((7, "address"))),
            (format!("{entry}; aliases = ['a@x']"), Some("corp"), Some((7, "\"corp:\""))),
            (format!("{entry}; aliases = ['a@x']"), None, None),
        ] {
            let text = format!("{binding}; {people};").replace(';', "\n");
            let listing = SlackListing {
                page_authenticator: page.map(str::to_owned),
                ..SlackListing::default()
            };

            let found = unlisted_slack_users(&text, &file::parse(&text).unwrap(), &listing);

            assert_eq!(found.len(), expected.iter().len(), "{people}: {found:?}");
            for (warning, (line, words)) in found.iter().zip(expected) {
                assert_eq!(warning.line, line);
                assert!(warning.message.contains(words), "{warning}");
            }
        }
    }

    #[test]
    fn placeholders_and_wildcards_need_no_token() {
        let binding = "[[bindings]]; role = 'viewer'; workspaces = ['*']; groups = ";
        assert_eq!(warnings(&format!("{binding}['tokens:a/{{namespace}}']")), [""; 0]);
        assert_eq!(warnings(&format!("{binding}['app:a/{{namespace}}']")).len(), 1);
        assert_eq!(warnings("[backends.a]; mode = 'observe'; principals = ['*']"), [""; 0]);
    }

    #[test]
    fn distrusted_name_needs_no_token() {
        for (rest, count) in [
            ("['tokens:alice']", 0),
            ("['tokens:bob']; [[people]]; name = 'bob'; principals = ['tokens:bob']", 0),
            ("['tokens:Bob']; [[people]]; name = 'bob'; principals = ['tokens:bob']", 0),
            ("['token:alice', 'token:alice']", 1),
        ] {
            let found = warnings(&format!("distrusted = {rest}"));
            assert_eq!(found.len(), count, "{rest}: {found:?}");
        }
    }

    #[test]
    fn group_needs_an_authenticator_that_supplies_groups() {
        let binding = "[[bindings]]; role = 'viewer'; workspaces = ['*']";
        for (text, count) in [
            ("[actions.a]; approvers_from = ['passkeys:carol']".to_owned(), 1),
            (format!("{binding}; groups = ['partner:leads', 'corp:leads']"), 1),
            (format!("{binding}; groups = ['partner:leads/{{namespace}}']"), 1),
            (format!("{binding}; principals = ['passkeys:carol', 'partner:sam']"), 0),
        ] {
            let found = warnings(&text);
            assert_eq!(found.len(), count, "{text}: {found:?}");
            assert!(found.iter().all(|warning| warning.contains("supplies no groups")));
        }
    }
}
