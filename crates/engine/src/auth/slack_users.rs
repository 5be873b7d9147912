//! Creates callers from Slack's users.

use std::sync::Arc;

use approval_api::names::{Alias, Principal};
use approval_core::approval::people::SLACK;
use approval_policy::Unlisted;
use jiff::{SignedDuration, Timestamp};
use tokio::sync::watch;

use super::{Access, Caller, Credential, Identity, permissions::ANYBODY};

/// A caller is for one press of a button, because Slack can deactivate its user at any time.
const CALLER_LIFETIME: SignedDuration = SignedDuration::from_mins(1);

/// Creates the [`Caller`] for a Slack user whom the policy lists. Cheap to clone.
///
/// ```
/// # use approval_engine::auth::SlackUsers;
/// fn press(users: &SlackUsers, now: jiff::Timestamp) {
///     let caller = users.caller("U0123ABCD", "alice@corp.example", now).unwrap();
/// }
/// ```
///
/// Unlike [`SignIn`](super::SignIn), it cannot name a principal of another authenticator, a group
/// or a login time:
///
/// ```compile_fail,E0624
/// # use approval_engine::auth::SlackUsers;
/// fn press(users: &SlackUsers, now: jiff::Timestamp) {
///     let caller = users.caller("U0123ABCD", "alice@corp.example", now).unwrap();
///     caller.logged_in_at(Some(now));
/// }
/// ```
#[derive(Clone)]
pub struct SlackUsers {
    access: watch::Receiver<Arc<Access>>,
}

impl SlackUsers {
    pub fn new(access: watch::Receiver<Arc<Access>>) -> Self {
        Self { access }
    }

    /// The caller `slack:USER_ID`, whose alias is the address that Slack reports. They may have no
    /// role. The caller expires after a minute, or when a reload removes them from `[[people]]`.
    pub fn caller(&self, user_id: &str, address: &str, now: Timestamp) -> Result<Caller, Unlisted> {
        let principal = Principal::new(SLACK, user_id).map_err(|_| Unlisted::Id)?;
        let address = Alias::parse(address).map_err(|_| Unlisted::Address)?;
        let access = self.access.borrow().clone();
        access.policy.check_slack_user(&principal, &address)?;

        let identity = Identity {
            alias: Some(address),
            ..Identity::new(principal, Some(now + CALLER_LIFETIME))
        };
        let credential = Credential::Slack(Box::new(identity.clone()));
        Ok(Caller::new(&access, credential, identity, ANYBODY))
    }
}

#[cfg(test)]
mod tests {
    use approval_core::error::Error;
    use approval_policy::{SlackListing, file};

    use super::*;
    use crate::auth::{jwt::Issuers, tokens::Tokens};

    fn access(address: &str) -> Access {
        let text = format!("[[people]]\nname = '{address}'\nprincipals = ['slack:U1']\n");
        let policy = Arc::new(file::parse(&text).unwrap().with_slack(SlackListing::default()));
        Access::new(Tokens::default(), Issuers::default(), None, policy)
    }

    #[test]
    fn slack_caller_has_only_an_alias_and_ends_with_its_entry() {
        let now = Timestamp::UNIX_EPOCH;
        let (_, current) = watch::channel(Arc::new(access("a@x")));

        let caller = SlackUsers::new(current).caller("U1", "a@x", now).unwrap();

        assert_eq!(caller.principal().as_str(), "slack:U1");
        assert_eq!(caller.alias().unwrap().as_str(), "a@x");
        assert!(caller.groups().is_empty() && caller.login_time().is_none());
        assert!(!caller.has_any_role());

        assert!(caller.renewed(&access("a@x"), now).is_ok());
        assert_eq!(caller.renewed(&access("b@x"), now).err(), Some(Error::Unauthenticated));
        let expired = caller.renewed(&access("a@x"), now + CALLER_LIFETIME);
        assert_eq!(expired.err(), Some(Error::Unauthenticated));
    }
}
