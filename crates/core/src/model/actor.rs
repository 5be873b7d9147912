//! The names under which somebody acts.

use std::fmt;

use approval_api::names::{Alias, Principal};
use serde::{Deserialize, Serialize};

/// A principal, and the other names in its credential.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Actor {
    pub principal: Principal,
    /// The value of the issuer's `alias_claim`, or several as
    /// [`join_aliases`](crate::approval::people::join_aliases) writes them.
    pub alias: Option<Alias>,
    /// Unlike the alias, these may be the user's own choice, so they can only cause refusals.
    pub claimed_names: ClaimedNames,
}

impl Actor {
    /// An actor without claimed names.
    pub fn new(principal: Principal, alias: Option<Alias>) -> Self {
        Self { principal, alias, claimed_names: ClaimedNames::default() }
    }

    /// A principal that the policy names, or whose credential has no alias.
    pub fn without_alias(principal: &Principal) -> Self {
        Self::new(principal.clone(), None)
    }
}

/// A person listed in the policy. Stops store it as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Person {
    /// The name in the policy.
    pub name: Alias,
    /// The principals this person signs in as.
    #[serde(default)]
    pub principals: Vec<Principal>,
    /// Other names of this person in `on_behalf_of`, and values of an issuer's `alias_claim`.
    #[serde(default)]
    pub aliases: Vec<Alias>,
}

/// Further names are ignored. Each verdict stores its approver's names.
const MAX_NAMES: usize = 6;

/// The names in a token's `email`, `preferred_username` and `upn` claims.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClaimedNames(Box<[Alias]>);

/// Skips duplicates, and values that are not valid names.
impl<'a> FromIterator<&'a str> for ClaimedNames {
    fn from_iter<I: IntoIterator<Item = &'a str>>(values: I) -> Self {
        let mut names = Vec::new();
        for name in values.into_iter().filter_map(|value| Alias::parse(value).ok()) {
            if names.len() < MAX_NAMES && !names.contains(&name) {
                names.push(name);
            }
        }
        Self(names.into())
    }
}

impl ClaimedNames {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(Alias::as_str)
    }
}

/// Leaves out the names, so that they cannot reach a log.
impl fmt::Debug for ClaimedNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClaimedNames({})", self.0.len())
    }
}
