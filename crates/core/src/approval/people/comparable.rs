//! If a request is made for somebody, an approver needs a name that can be compared with theirs.
//!
//! A JWT can have only an opaque subject, which no `on_behalf_of` mentions. Other credentials get
//! their names from the operator.

use std::{collections::BTreeSet, sync::Arc};

use approval_api::names::OnBehalfOf;

use super::{
    Actor, ClaimedNames, People,
    name::{Name, split_names, unwrapped_addresses},
};
use crate::{approval::case_fold::fold, error::Error};

/// What an approver's token lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingName {
    /// They cannot approve a request that is made for an email address.
    Address,
    /// They cannot approve a request that is made for anybody.
    Any,
}

impl People {
    /// The same people, on a server with these JWT issuers.
    pub fn with_issuers(&self, names: BTreeSet<String>) -> Self {
        Self { issuers: Arc::new(names), ..self.clone() }
    }

    /// The same people, who sign in to the inbox page at this issuer. Its subjects are the
    /// provider's own ids, whereas a platform signs the ids that it also sends in `on_behalf_of`.
    pub fn with_page_issuer(&self, name: &str) -> Self {
        Self { page_issuer: Some(name.into()), ..self.clone() }
    }

    /// `None` if the approver can be compared with any name.
    pub fn missing_name(&self, approver: &Actor) -> Option<MissingName> {
        let Actor { principal, alias, claimed_names } = approver;
        let issuer = principal.authenticator();
        if !self.issuers.contains(issuer)
            || self.entry_of(principal).is_some()
            || approver.all_names().any(contains_address)
        {
            return None;
        }

        let is_page_issuer = self.page_issuer.as_deref() == Some(issuer);
        let has_name = alias.is_some() || !claimed_names.is_empty();
        Some(if is_page_issuer && !has_name { MissingName::Any } else { MissingName::Address })
    }

    /// Whether an approver's token lacks one of the addresses in `known`, although it has enough of
    /// a name to approve for somebody. Its holder could then approve their own request. A listed
    /// principal lacks nothing, because the operator has chosen its names.
    pub fn lacks_address(&self, approver: &Actor, known: &ClaimedNames) -> bool {
        if self.entry_of(&approver.principal).is_some()
            || self.missing_name(approver) == Some(MissingName::Any)
        {
            return false;
        }

        let resolved = self.resolve(approver);
        known.iter().filter(|name| contains_address(name)).any(|address| {
            !resolved.has_address(address)
                && !resolved.has_any_address(&unwrapped_addresses(address))
        })
    }

    /// Fails unless [`Self::mentions`] can tell whether `person` is the approver. Call it only when
    /// somebody acts, and not to count earlier verdicts, or an upgrade would revoke approvals.
    pub(in crate::approval) fn check_comparable(
        &self,
        person: &OnBehalfOf,
        approver: &Actor,
    ) -> Result<(), Error> {
        match self.missing_name(approver) {
            None => Ok(()),
            Some(MissingName::Address) if !contains_address(person.as_str()) => Ok(()),
            Some(MissingName::Address | MissingName::Any) => Err(Error::NoComparableName),
        }
    }
}

/// Whether a text is, or contains, something that looks like an email address.
pub fn contains_address(text: &str) -> bool {
    split_names(&fold(text)).any(|word| Name::parse(word).is_address())
        || !unwrapped_addresses(text).is_empty()
}
