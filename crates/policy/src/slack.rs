//! Which Slack users count as people.
//!
//! A Slack id has no name in common with the person's other principals, so an unlisted one would
//! count as a second person. An address alone proves nothing, because Slack's admins can change it.
//! So one entry of `[[people]]` must list both.
//!
//! The entry must also list the person's principal at the identity provider. Its subject is often
//! opaque, and backends put it into `on_behalf_of`, where no address would reveal it as their own.

use std::{collections::BTreeSet, sync::Arc};

use approval_api::names::{Alias, Principal};
use approval_core::approval::people::{Person, SLACK};

use super::{Policy, Role};

/// What `[[people]]` must list for a Slack user, under a server's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlackListing {
    /// The authenticator of the inbox page, if there is one.
    pub page_authenticator: Option<String>,
    /// The names of the JWT issuers. Without a page, approvers may still sign in at one of them.
    pub issuers: BTreeSet<String>,
}

/// What `[[people]]` lacks for a Slack user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unlisted {
    #[error("no entry of [[people]] lists this Slack id")]
    Id,
    #[error("the entry of [[people]] with this Slack id lacks the person's address in Slack")]
    Address,
    /// Holds the authenticator with which approvers sign in.
    #[error(
        "the entry of [[people]] with this Slack id lacks the principal with which the person \
         signs in elsewhere, which starts with \"{0}:\""
    )]
    SignIn(String),
    /// Slack often uses the same single sign-on, so the thief may have both accounts.
    #[error("the policy distrusts the principal with which the person signs in elsewhere")]
    Distrusted,
}

impl SlackListing {
    /// Checks what can be known without Slack: the entry exists, and has some address.
    pub(crate) fn check_entry(&self, policy: &Policy, user: &Principal) -> Result<(), Unlisted> {
        self.check(policy, user, |person| {
            person.aliases.iter().chain([&person.name]).any(|name| name.as_str().contains('@'))
        })
    }

    fn check(
        &self,
        policy: &Policy,
        user: &Principal,
        has_address: impl FnOnce(&Person) -> bool,
    ) -> Result<(), Unlisted> {
        let person = policy.people.entry_of(user).ok_or(Unlisted::Id)?;
        if !has_address(person) {
            return Err(Unlisted::Address);
        }

        let sign_ins: Vec<&Principal> =
            person.principals.iter().filter(|one| self.is_sign_in(one.authenticator())).collect();
        if sign_ins.is_empty() {
            return match self.required_authenticator(policy) {
                Some(name) => Err(Unlisted::SignIn(name.clone())),
                None => Ok(()),
            };
        }

        if sign_ins.iter().all(|one| policy.people.is_distrusted(one)) {
            return Err(Unlisted::Distrusted);
        }
        Ok(())
    }

    fn is_sign_in(&self, authenticator: &str) -> bool {
        match &self.page_authenticator {
            Some(page) => authenticator == page,
            None => self.issuers.contains(authenticator),
        }
    }

    /// The page's authenticator, or else an issuer that has approvers. An issuer for workloads has
    /// no accounts of people.
    fn required_authenticator(&self, policy: &Policy) -> Option<&String> {
        self.page_authenticator
            .as_ref()
            .or_else(|| self.issuers.iter().find(|issuer| has_approvers_of(policy, issuer)))
    }
}

fn has_approvers_of(policy: &Policy, issuer: &str) -> bool {
    let prefix = format!("{issuer}:");
    policy.bindings().iter().filter(|binding| binding.role == Role::Approver).any(|binding| {
        let principals = binding.principals.iter().map(Principal::to_string);
        principals.chain(binding.group_names()).any(|name| name.starts_with(&prefix))
    })
}

impl Policy {
    /// The policy of a server on which people decide in Slack.
    pub fn with_slack(self, listing: SlackListing) -> Self {
        Self { people: Arc::new(self.people.with_slack()), slack: Some(listing), ..self }
    }

    /// Checks that one entry of `[[people]]` lists a Slack user completely. `address` is the one
    /// that Slack reports. Without [`Self::with_slack`], nobody is listed.
    pub fn check_slack_user(&self, user: &Principal, address: &Alias) -> Result<(), Unlisted> {
        match &self.slack {
            Some(listing) if user.authenticator() == SLACK => {
                listing.check(self, user, |person| person.is_called(address))
            }
            Some(_) | None => Err(Unlisted::Id),
        }
    }
}

#[cfg(test)]
mod tests {
    use approval_core::approval::{Approval, State, people::Lapse};

    use super::*;
    use crate::{KnownCredentials, file};

    const ALICE: &str = "[[people]]; name = 'alice'; principals = ['slack:U1']; aliases = ['a@x']";

    fn policy(text: &str, page_authenticator: Option<&str>) -> Policy {
        let listing = SlackListing {
            page_authenticator: page_authenticator.map(str::to_owned),
            issuers: ["corp".to_owned(), "k8s".to_owned()].into(),
        };
        file::parse(&format!("{text};").replace(';', "\n")).unwrap().with_slack(listing)
    }

    fn check(policy: &Policy, user: &str, address: &str) -> Result<(), Unlisted> {
        policy.check_slack_user(&Principal::parse(user).unwrap(), &Alias::parse(address).unwrap())
    }

    #[test]
    fn one_entry_must_list_the_slack_id_and_the_address() {
        let bob = "[[people]]; name = 'bob'; principals = ['corp:bob']; aliases = ['b@x']";
        let policy = policy(&format!("{ALICE}; {bob}"), None);

        for (user, address, expected) in [
            ("slack:U1", "a@x", Ok(())),
            ("slack:U1", "A@X", Ok(())),
            ("slack:U1", "a@y", Err(Unlisted::Address)),
            ("slack:U1", "b@x", Err(Unlisted::Address)),
            ("slack:U1", "b@x; a@x", Err(Unlisted::Address)),
            ("slack:u1", "a@x", Err(Unlisted::Id)),
            ("slack:U2", "a@x", Err(Unlisted::Id)),
            ("corp:bob", "b@x", Err(Unlisted::Id)),
        ] {
            assert_eq!(check(&policy, user, address), expected, "{user} {address}");
        }
    }

    #[test]
    fn slack_entry_needs_a_trusted_principal_of_the_page() {
        let incomplete = check(&policy(ALICE, Some("corp")), "slack:U1", "a@x");
        assert_eq!(incomplete, Err(Unlisted::SignIn("corp".to_owned())));

        let complete = ALICE.replace("'slack:U1'", "'slack:U1', 'corp:00u1'");
        assert_eq!(check(&policy(&complete, Some("corp")), "slack:U1", "a@x"), Ok(()));

        let stolen = policy(&format!("distrusted = ['corp:00u1']; {complete}"), Some("corp"));
        assert_eq!(check(&stolen, "slack:U1", "a@x"), Err(Unlisted::Distrusted));
    }

    #[test]
    fn without_a_page_slack_entry_needs_a_principal_of_the_approvers_issuer() {
        let missing = Err(Unlisted::SignIn("corp".to_owned()));

        for (binding, expected) in [
            ("role = 'approver'; actions = ['*']; groups = ['corp:sre']", missing.clone()),
            ("role = 'approver'; actions = ['*']; principals = ['corp:00u2']", missing),
            ("role = 'approver'; actions = ['*']; principals = ['tokens:bob']", Ok(())),
            ("role = 'requester'; principals = ['k8s:agent']", Ok(())),
        ] {
            let text = format!("{ALICE}; [[bindings]]; {binding}; workspaces = ['*']");
            assert_eq!(check(&policy(&text, None), "slack:U1", "a@x"), expected, "{binding}");
        }
    }

    #[test]
    fn slack_verdict_counts_only_while_its_approver_is_listed() {
        let user = Principal::parse("slack:U1").unwrap();
        let mut approval = Approval::example_in(State::Approved);
        approval.status.verdicts[0].approver = user.clone();
        approval.status.verdicts[0].alias = Some(Alias::parse("a@x").unwrap());
        let role = "[actions.delete_workspace]; [[bindings]]; role = 'approver'; \
                    principals = ['slack:U1']; workspaces = ['*']; actions = ['*']";

        for (people, expected) in [
            (ALICE.to_owned(), vec![]),
            (ALICE.replace("a@x", "a@y"), vec![Lapse::Role(user.clone())]),
            (String::new(), vec![Lapse::Role(user)]),
        ] {
            let policy = policy(&format!("{role}; {people}"), None)
                .with_credentials(KnownCredentials::default());
            assert_eq!(policy.lapses(&approval, &[]), expected, "{people}");
        }
    }
}
