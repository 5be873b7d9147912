//! Groups with placeholders, such as `app:approver/{namespace}/{workspace}`. They let an issuer
//! grant a role in a tenant that the policy has never heard of.

use std::{collections::BTreeSet, fmt, sync::Arc};

use approval_api::names::{Namespace, Principal, WorkspaceId};
use approval_routes::InvalidValue;

const NAMESPACE: &str = "{namespace}";
const WORKSPACE: &str = "{workspace}";

/// A group's name with `{namespace}`, a final `{workspace}`, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupPattern {
    /// The text before the first placeholder. It includes the authenticator.
    prefix: String,
    /// The text between `{namespace}` and `{workspace}` or the end. `None` without `{namespace}`.
    after_namespace: Option<String>,
    has_workspace: bool,
}

/// The values of a pattern's placeholders in one group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Captures {
    pub(crate) namespace: Option<Namespace>,
    pub(crate) workspace: Option<WorkspaceId>,
}

impl GroupPattern {
    /// `None` for a group without braces.
    pub(crate) fn parse(group: &Principal) -> Result<Option<Self>, InvalidValue> {
        let invalid = |why: &str| Err(format!("the group {group} {why}").into());
        if !has_braces(group.as_str()) {
            return Ok(None);
        }
        if has_braces(group.authenticator()) {
            return invalid("must name its authenticator, which cannot be a placeholder");
        }

        let before_workspace = group.as_str().strip_suffix(WORKSPACE);
        let text = before_workspace.unwrap_or(group.as_str());
        let (prefix, after_namespace) = match text.split_once(NAMESPACE) {
            Some((prefix, rest)) => (prefix, Some(rest)),
            None => (text, None),
        };
        if has_braces(prefix) || after_namespace.is_some_and(has_braces) {
            return invalid("can have only {namespace} once, and {workspace} at its end");
        }

        let has_workspace = before_workspace.is_some();
        let lacks_separator =
            after_namespace.is_some_and(|text| !text.starts_with(|c| !Namespace::allows(c)));
        if has_workspace && lacks_separator {
            return invalid("is ambiguous: put a separator such as / after {namespace}");
        }
        if Principal::parse(text.replace(NAMESPACE, &"n".repeat(Namespace::MAX_CHARS))).is_err()
            && after_namespace.is_some()
        {
            return invalid("would not be a valid name with the longest namespace");
        }

        let after_namespace = after_namespace.map(str::to_owned);
        Ok(Some(Self { prefix: prefix.to_owned(), after_namespace, has_workspace }))
    }

    pub fn has_namespace(&self) -> bool {
        self.after_namespace.is_some()
    }

    pub fn has_workspace(&self) -> bool {
        self.has_workspace
    }

    /// `None` unless the group matches with valid names. `*` is never one.
    pub(crate) fn captures(&self, group: &Principal) -> Option<Captures> {
        let rest = group.as_str().strip_prefix(&self.prefix)?;
        let (namespace, workspace) = match (&self.after_namespace, self.has_workspace) {
            (Some(separator), true) => Some(rest.split_once(separator)?).unzip(),
            (Some(suffix), false) => (Some(rest.strip_suffix(suffix)?), None),
            (None, _) => (None, Some(rest)),
        };
        let namespace = namespace.map(Namespace::parse).transpose().ok()?;
        let workspace = workspace.map(WorkspaceId::parse).transpose().ok()?;
        (workspace != Some(WorkspaceId::wildcard())).then_some(Captures { namespace, workspace })
    }

    /// The group with these values. `None` if no group can have them.
    pub(crate) fn group(
        &self,
        namespace: &Namespace,
        workspace: &WorkspaceId,
    ) -> Option<Principal> {
        Principal::parse(self.fill(namespace.as_str(), workspace.as_str())).ok()
    }

    fn fill(&self, namespace: &str, workspace: &str) -> String {
        let mut text = self.prefix.clone();
        text.extend(self.after_namespace.iter().flat_map(|after| [namespace, after]));
        text.extend(self.has_workspace.then_some(workspace));
        text
    }

    /// Whether some group matches both patterns. It searches the product of their automata.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let [left, right] = [self, other].map(Self::symbols);
        let mut seen = BTreeSet::new();
        let mut states = vec![(0, 0)];
        while let Some((i, j)) = states.pop() {
            match (left.get(i), right.get(j)) {
                (None, None) => return true,
                (Some(a), Some(b)) if a.overlaps(*b) && seen.insert((i, j)) => {
                    states.push((i + 1, j + 1));
                    states.extend(a.repeats().then_some((i, j + 1)));
                    states.extend(b.repeats().then_some((i + 1, j)));
                }
                _ => {}
            }
        }
        false
    }

    fn symbols(&self) -> Vec<Symbol> {
        let mut symbols: Vec<Symbol> = self.prefix.chars().map(Symbol::Literal).collect();
        if let Some(after) = &self.after_namespace {
            symbols.push(Symbol::Namespace);
            symbols.extend(after.chars().map(Symbol::Literal));
        }
        symbols.extend(self.has_workspace.then_some(Symbol::Workspace));
        symbols
    }
}

impl fmt::Display for GroupPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.fill(NAMESPACE, WORKSPACE))
    }
}

/// A placeholder matches one or more characters.
#[derive(Clone, Copy)]
enum Symbol {
    Literal(char),
    Namespace,
    Workspace,
}

impl Symbol {
    fn overlaps(self, other: Self) -> bool {
        match (self, other) {
            (Self::Literal(a), Self::Literal(b)) => a == b,
            (Self::Literal(c), Self::Namespace) | (Self::Namespace, Self::Literal(c)) => {
                Namespace::allows(c)
            }
            (Self::Workspace, _) | (_, Self::Workspace) | (Self::Namespace, Self::Namespace) => {
                true
            }
        }
    }

    fn repeats(self) -> bool {
        !matches!(self, Self::Literal(_))
    }
}

/// Replaces `{namespace}` in the groups of `approvers_from`.
pub fn groups_in(groups: &[Principal], namespace: &Namespace) -> Arc<[Principal]> {
    let filled = groups.iter().map(|group| {
        // Loading has checked that every namespace gives a valid name.
        Principal::parse(group.as_str().replace(NAMESPACE, namespace.as_str()))
            .unwrap_or_else(|_| group.clone())
    });
    filled.collect()
}

fn has_braces(text: &str) -> bool {
    text.contains(['{', '}'])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pattern(text: &str) -> Option<GroupPattern> {
        GroupPattern::parse(&Principal::parse(text).ok()?).ok()?
    }

    #[test]
    fn captured_values_are_literal_and_valid() {
        let pattern = pattern("app:lead/{namespace}/{workspace}").unwrap();
        let captured = |group| {
            let captures = pattern.captures(&Principal::parse(group).unwrap())?;
            Some(format!("{} {}", captures.namespace?, captures.workspace?))
        };

        assert_eq!(captured("app:lead/org_2NxY7/team/a").unwrap(), "org_2NxY7 team/a");
        for group in [
            "app:lead/*/w1",
            "app:lead/acme/*",
            "app:lead//w1",
            "app:lead/acme/",
            "app:lead/acme",
            "app:lead/{namespace}/{workspace}",
            "other:lead/acme/w1",
        ] {
            assert_eq!(captured(group), None, "{group}");
        }
    }

    proptest! {
        #[test]
        fn patterns_that_match_one_group_overlap(
            texts in prop::array::uniform2(r"x:[a/]{0,2}(\{namespace\}[a/]{0,2})?(\{workspace\})?"),
            namespace in "a{1,3}",
            workspace in "[a/]{1,4}",
        ) {
            if let [Some(one), Some(other)] = texts.map(|text| pattern(&text)) {
                let group = Principal::parse(one.fill(&namespace, &workspace)).unwrap();
                let captures = one.captures(&group).unwrap();
                prop_assert!(captures.namespace.is_none_or(|name| name.as_str() == namespace));
                prop_assert!(captures.workspace.is_none_or(|name| name.as_str() == workspace));
                prop_assert!(other.captures(&group).is_none() || one.overlaps(&other));
            }
        }
    }
}
