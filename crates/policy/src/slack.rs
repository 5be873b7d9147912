//! Which Slack users count as people.
//!
//! A Slack id has no name in common with the person's other principals, so an unlisted one would
//! count as a second person. An address alone proves nothing, because Slack's admins can change it.
//! So one entry of `[[people]]` must list both.

use std::sync::Arc;

use approval_api::names::{Alias, Principal};
use approval_core::approval::people::{Person, SLACK};

use super::Policy;

/// What `[[people]]` must list for a Slack user, under a server's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlackListing {
    /// The authenticator of the inbox page, if its principals have no alias. Only such a principal
    /// in the entry then tells that somebody on the page and in Slack is one person.
    pub page_authenticator: Option<String>,
}

/// What `[[people]]` lacks for a Slack user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unlisted {
    #[error("no entry of [[people]] lists this Slack id")]
    Id,
    #[error("the entry of [[people]] with this Slack id lacks the person's address in Slack")]
    Address,
    /// Holds the [page's authenticator](SlackListing::page_authenticator).
    #[error(
        "the entry of [[people]] with this Slack id lacks the person's principal on the inbox \
         page, which starts with \"{0}:\""
    )]
    PagePrincipal(String),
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

        match &self.page_authenticator {
            Some(page) if !person.principals.iter().any(|one| one.authenticator() == page) => {
                Err(Unlisted::PagePrincipal(page.clone()))
            }
            Some(_) | None => Ok(()),
        }
    }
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
        let listing = SlackListing { page_authenticator: page_authenticator.map(str::to_owned) };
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
    fn slack_entry_needs_the_pages_principal_if_that_has_no_alias() {
        let incomplete = check(&policy(ALICE, Some("corp")), "slack:U1", "a@x");
        assert_eq!(incomplete, Err(Unlisted::PagePrincipal("corp".to_owned())));

        let complete = ALICE.replace("'slack:U1'", "'slack:U1', 'corp:00u1'");
        assert_eq!(check(&policy(&complete, Some("corp")), "slack:U1", "a@x"), Ok(()));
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
