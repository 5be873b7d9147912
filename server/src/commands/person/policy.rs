//! Adds a person to the text of a policy, or removes one.

use std::{collections::BTreeSet, io};

use anyhow::{Context, Result, anyhow, bail, ensure};
use approval_api::names::Principal;
use approval_core::approval::people::{Actor, Person};
use approval_engine::auth::{PASSKEYS, tokens::AUTHENTICATOR};
use approval_policy::{Policy, Role, file};
use toml_edit::Array;

use crate::commands::edit::toml_text::{self, string, strings};
use crate::commands::init::{names::Approver, templates};

/// Reads a file that the policy names.
pub(super) type ReadFile<'a> = &'a dyn Fn(&str) -> io::Result<Vec<u8>>;

pub(in crate::commands) fn parse(text: &str, read: ReadFile<'_>) -> Result<Policy> {
    file::parse_with(text, read).map_err(|errors| {
        anyhow!(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    })
}

/// The principals that `init` and `person add` create: that of the passkeys, and the agent's.
pub(super) fn standard_principals(name: &Approver) -> Result<[Principal; 2]> {
    let passkeys = Principal::new(PASSKEYS, &name.to_string()).map_err(anyhow::Error::msg)?;
    Ok([passkeys, Principal::new(AUTHENTICATOR, &name.agent()).map_err(anyhow::Error::msg)?])
}

fn bound(policy: &Policy) -> impl Iterator<Item = &Principal> {
    policy.bindings().iter().flat_map(|binding| &binding.principals)
}

fn actor(principal: &Principal) -> Actor {
    Actor::new(principal.clone(), None)
}

/// The policy in which the person approves as the other people with passkeys do.
pub(super) fn add(text: &str, name: &Approver, read: ReadFile<'_>) -> Result<String> {
    let old = parse(text, read)?;
    let principals = standard_principals(name)?;
    let listed = old.people().listed.iter().flat_map(|person| &person.principals);
    let distrusted = principals.iter().filter(|one| old.people().is_distrusted(one));
    let mut known = bound(&old).chain(listed).chain(distrusted);
    if let Some(principal) = known.find(|principal| principals.contains(principal)) {
        bail!(
            "it already names {principal}; for another passkey, run `passkeys invite {name}`, and \
             to start over, `person remove {name}`"
        );
    }

    // Two entries are two people, so one person could count twice and approve their own requests.
    let mut people = old.people().listed.iter();
    if let Some(person) = people
        .find(|person| person.principals.iter().any(|one| are_namesakes(&old, one, &principals[0])))
    {
        bail!(
            "{name} may be {}, who is in [[people]]; add {} to that entry, or choose another name",
            person.name.as_str(),
            principals[0]
        );
    }

    let prefix = format!("{PASSKEYS}:");
    let text = toml_text::add_principal(text, principals[0].as_str(), |binding| {
        string(binding, "role") == Role::Approver.as_str()
            && strings(binding, "principals").iter().any(|one| one.starts_with(&prefix))
    })?;
    let text = text.context(
        "it must have exactly one [[bindings]] table for approvers with passkeys, or else it is \
         unclear what the person may approve",
    )?;
    let text = toml_text::append(&text, &templates::person(name));
    parse(&text, read).context("the result would be invalid")?;
    Ok(text)
}

/// Whether somebody else issues the principal's credentials, so that only the policy can take its
/// permissions away.
pub(super) fn is_external(principal: &Principal) -> bool {
    ![PASSKEYS, AUTHENTICATOR].contains(&principal.authenticator())
}

/// The result of [`remove`].
#[derive(Debug)]
pub(super) struct Removed {
    /// A valid policy with the same quorums.
    pub(super) text: String,
    /// All principals of the person and their agent.
    pub(super) principals: Vec<Principal>,
    /// Why the policy still names the person.
    pub(super) obstacle: Option<String>,
    /// The permissions that remain even without the person's passkeys and tokens.
    pub(super) kept_permissions: Vec<String>,
}

/// Removes a person as far as the policy stays valid. `holders` are the principals with a token,
/// whose groups can have roles.
pub(super) fn remove(
    text: &str,
    name: &Approver,
    holders: &[Principal],
    read: ReadFile<'_>,
) -> Result<Removed> {
    let old = parse(text, read)?;
    let mut principals = BTreeSet::from(standard_principals(name)?);
    let name = name.to_string();
    let (own, others): (Vec<&Person>, Vec<&Person>) =
        old.people().listed.iter().partition(|person| person.name.as_str() == name);
    let listed: Vec<&Principal> = own.iter().flat_map(|person| &person.principals).collect();
    principals.extend(listed.iter().copied().cloned());

    let mut kept_permissions = Vec::new();
    for other in &others {
        for shared in other.principals.iter().filter(|one| principals.remove(one)) {
            kept_permissions
                .push(format!("{shared} was kept, because it belongs to {}", other.name));
        }
    }

    let namesakes: BTreeSet<&Principal> = bound(&old)
        .chain(holders)
        .filter(|one| !principals.contains(*one))
        .filter(|one| !others.iter().any(|other| other.principals.contains(*one)))
        .filter(|one| principals.iter().any(|own| are_namesakes(&old, one, own)))
        .collect();
    for namesake in namesakes {
        kept_permissions.push(format!(
            "{namesake} may be {name} and keeps its permissions, so list it under its owner in [[people]]"
        ));
    }

    let (mut text, obstacle) = match without_person(text, &name, &principals, read) {
        Ok(text) => (text, None),
        Err(why) => (text.to_owned(), Some(format!("{why:#}"))),
    };
    // Removing a passkey voids its verdicts. Those of other principals would count through a group,
    // or once somebody else gets the name.
    for principal in principals.iter().filter(|one| one.authenticator() != PASSKEYS) {
        let may_have_approved =
            listed.contains(&principal) || roles(&old, principal).contains(&Role::Approver);
        if may_have_approved && !old.people().is_distrusted(principal) {
            let distrusting = toml_text::distrust(&text, principal.as_str())?;
            match parse(&distrusting, read) {
                Ok(_) => text = distrusting,
                Err(_) if is_external(principal) => {
                    kept_permissions.push(format!("the verdicts of {principal} may still count"));
                }
                // The verdicts of a token stop counting when it is removed.
                Err(_) => {}
            }
        }
    }

    let new = parse(&text, read)?;
    for login in principals.iter().filter(|one| is_external(one)) {
        for role in roles(&new, login) {
            kept_permissions.push(format!("{login} keeps the role {}", role.as_str()));
        }
    }
    Ok(Removed { text, principals: Vec::from_iter(principals), obstacle, kept_permissions })
}

fn are_namesakes(policy: &Policy, one: &Principal, other: &Principal) -> bool {
    policy.people().are_same_person(&actor(one), &actor(other))
}

/// Adds the person's entry in the `[[people]]` of `old` again. It grants nothing.
pub(super) fn with_entry_of(text: &str, name: &Approver, old: &Policy) -> String {
    let mut listed = old.people().listed.iter();
    let Some(person) = listed.find(|person| person.name.as_str() == name.to_string()) else {
        return text.to_owned();
    };
    let principals = Array::from_iter(person.principals.iter().map(Principal::as_str));
    let aliases = Array::from_iter(person.aliases.iter().map(|alias| alias.as_str()));
    let entry =
        format!("[[people]]\nname = \"{name}\"\nprincipals = {principals}\naliases = {aliases}");
    toml_text::append(text, &entry)
}

fn roles(policy: &Policy, principal: &Principal) -> BTreeSet<Role> {
    policy.named_roles().remove(principal).unwrap_or_default()
}

/// The text in which no binding names these principals.
pub(in crate::commands) fn without_bindings(text: &str, names: &[&str]) -> Result<String> {
    let text = toml_text::remove_tables(text, "bindings", |binding| {
        strings(binding, "groups").is_empty()
            && strings(binding, "principals").iter().all(|one| names.contains(one))
    })?;
    toml_text::remove_principals(&text, names)
}

fn without_person(
    text: &str,
    name: &str,
    principals: &BTreeSet<Principal>,
    read: ReadFile<'_>,
) -> Result<String> {
    let names: Vec<&str> = principals.iter().map(Principal::as_str).collect();
    let text = toml_text::remove_tables(text, "people", |person| string(person, "name") == name)?;
    let text = without_bindings(&text, &names)?;
    let new = parse(&text, read).context("it would otherwise be invalid")?;
    ensure!(
        new.people().listed.iter().all(|person| person.name.as_str() != name)
            && !bound(&new).any(|one| principals.contains(one)),
        "its people and bindings must be written as [[people]] and [[bindings]] tables"
    );
    ensure!(
        new.bindings().iter().any(|binding| binding.role == Role::Approver),
        "no approver would be left"
    );
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(name: &str) -> Approver {
        Approver::parse(name).unwrap()
    }

    fn team(names: &[&str]) -> String {
        templates::policy(&names.iter().copied().map(name).collect::<Vec<_>>())
    }

    fn no_files(_: &str) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn without(text: &str, person: &str) -> Result<String> {
        let holders = [Principal::parse("tokens:dave").unwrap()];
        let removed = remove(text, &name(person), &holders, &no_files)?;
        let problems: Vec<String> =
            removed.obstacle.into_iter().chain(removed.kept_permissions).collect();
        ensure!(problems.is_empty(), problems.join("; "));
        Ok(removed.text)
    }

    #[test]
    fn login_that_a_quorum_needs_is_reported_and_the_quorum_stays() {
        let text = team(&["alice", "bob"]) + "[actions.drop]\napprovals_required = 2\n";
        let removed = remove(&text, &name("bob"), &[], &no_files).unwrap();
        assert!(removed.text == text && removed.kept_permissions.is_empty(), "{removed:?}");
        assert!(removed.obstacle.unwrap().contains("drop: approvals_required is 2"));

        // The passkey's name fills the quorum, so the other login can be distrusted.
        let both = text.replace("\"passkeys:bob\"", "\"passkeys:bob\", \"corp:b\"");
        let removed = remove(&both, &name("bob"), &[], &no_files).unwrap();
        assert!(removed.text.starts_with("distrusted") && removed.kept_permissions.is_empty());

        let only_login = text.replace("passkeys:bob", "corp:b");
        let removed = remove(&only_login, &name("bob"), &[], &no_files).unwrap();
        assert_eq!(removed.text, only_login);
        assert!(removed.kept_permissions.contains(&"corp:b keeps the role approver".to_owned()));
    }

    #[test]
    fn edited_policy_is_the_one_that_init_writes() {
        let all = team(&["alice", "bob", "carol"]);
        assert_eq!(add(&team(&["alice", "bob"]), &name("carol"), &no_files).unwrap(), all);
        assert_eq!(without(&all, "alice").unwrap(), team(&["bob", "carol"]));
        assert_eq!(without(&all, "bob").unwrap(), team(&["alice", "carol"]));
        assert_eq!(without(&all, "carol").unwrap(), team(&["alice", "bob"]));
    }

    #[test]
    fn comments_of_other_entries_are_kept() {
        let list = "[\n  \"passkeys:alice\", # on call\n  \"passkeys:bob\",\n]";
        let text = team(&["alice", "bob"])
            .replace("[\"passkeys:alice\", \"passkeys:bob\"]", list)
            .replace("[[people]]\nname = \"bob\"", "# Contractors\n\n[[people]]\nname = \"bob\"");
        let text = without(&text, "bob").unwrap();
        assert!(text.contains("# on call") && text.contains("# Contractors"), "{text}");
        assert!(!text.contains("bob"), "{text}");
    }

    #[test]
    fn principal_without_a_passkey_is_distrusted() {
        let listed = "[\"passkeys:bob\", \"corp:b\", \"tokens:b\"]";
        let text = team(&["alice", "bob"]).replace("[\"passkeys:bob\"]", listed);
        let policy = parse(&without(&text, "bob").unwrap(), &no_files).unwrap();
        assert_eq!(policy.people().distrusted.len(), 2);
    }

    #[test]
    fn agent_that_could_approve_is_distrusted() {
        let approvers = "\"passkeys:alice\", \"passkeys:bob\"";
        let text = team(&["alice", "bob"])
            .replace(approvers, &format!("{approvers}, \"tokens:bob-agent\""));
        let policy = parse(&without(&text, "bob").unwrap(), &no_files).unwrap();
        assert_eq!(policy.people().distrusted.len(), 1);
    }

    #[test]
    fn unclear_policy_is_reported() {
        let text = team(&["alice", "bob"]);
        let with_approver = |principal: &str| {
            format!(
                "{text}[[bindings]]\nrole = \"approver\"\nprincipals = [\"{principal}\"]\n\
                 workspaces = [\"prod\"]\nactions = [\"*\"]\n"
            )
        };
        let inline = "bindings = [{ role = \"approver\", workspaces = [\"*\"], actions = [\"*\"], \
            principals = [\"passkeys:alice\", \"passkeys:bob\"] }]\n";
        let listed = format!(
            "{text}[[people]]\nname = \"C. Smith\"\nprincipals = [\"corp:carol@a.example\"]\n"
        );

        for (refused, why) in [
            (add(&listed, &name("carol"), &no_files), "may be C. Smith"),
            (without(&with_approver("corp:Bob@a.example"), "bob"), "may be bob"),
            (without(&team(&["alice", "dave"]), "dave"), "tokens:dave may be dave"),
            (add(&text, &name("bob"), &no_files), "already names"),
            (add(&with_approver("passkeys:bob"), &name("carol"), &no_files), "exactly one"),
            (add(inline, &name("carol"), &no_files), "exactly one"),
            (without(inline, "bob"), "must be written as"),
            (without(&with_approver("corp:bob"), "bob"), "may be bob"),
            (without(&team(&["bob"]), "bob"), "no approver"),
        ] {
            let error = format!("{:#}", refused.expect_err(why));
            assert!(error.contains(why), "{error}");
        }
    }
}
