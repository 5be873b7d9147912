//! The name of somebody who has requested, decided or changed an approval.

use approval_api::{
    escape::quoted,
    proto::{Approval, Stop},
};

/// Stands for a requester whose name was erased.
pub const ERASED_REQUESTER: &str = "someone (erased)";

/// Somebody who has acted. Both names are [`quoted`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Actor {
    /// The identity, which may be opaque: `corp:00u1abcd`.
    pub principal: String,
    /// The name that people know: `sam@corp.example`. Empty if none is stored.
    pub alias: String,
}

impl Actor {
    /// A principal, with the alias from their verdict on this approval, if there is one. The
    /// requester gets no alias, because it may have chosen it. Empty if the approval was erased.
    pub fn of(approval: &Approval, principal: &str) -> Self {
        if approval.erase_time.is_some() {
            return Self::default();
        }
        match approval.verdicts.iter().rfind(|verdict| verdict.approver == principal) {
            Some(verdict) if principal != approval.requested_by => {
                Self::new(principal, &verdict.approver_alias)
            }
            Some(_) | None => Self::new(principal, ""),
        }
    }

    /// Whoever created a stop.
    pub fn of_stop(stop: &Stop) -> Self {
        Self::new(&stop.stopped_by, &stop.stopped_by_alias)
    }

    /// `alias` is empty if there is none.
    pub fn new(principal: &str, alias: &str) -> Self {
        Self { principal: quoted(principal), alias: quoted(alias) }
    }

    pub fn is_empty(&self) -> bool {
        self.principal.is_empty()
    }

    /// The name for lists and messages: the alias, or else the principal.
    pub fn name(&self) -> &str {
        if self.alias.is_empty() { &self.principal } else { &self.alias }
    }

    /// `sam@corp.example (corp:00u1abcd)`, or only the principal if there is no alias.
    pub fn name_and_principal(&self) -> String {
        let Self { principal, alias } = self;
        if alias.is_empty() { principal.clone() } else { format!("{alias} ({principal})") }
    }
}

/// The requester: the principal, and the person or agent for whom it asks.
pub fn requester(approval: &Approval) -> String {
    requester_with(approval, quoted)
}

/// Like [`requester`], but formats names with `name`.
pub fn requester_with(approval: &Approval, name: fn(&str) -> String) -> String {
    if approval.erase_time.is_some() {
        return ERASED_REQUESTER.to_owned();
    }
    let requester = name(&approval.requested_by);
    match approval.on_behalf_of.as_str() {
        "" => requester,
        person => format!("{requester} for {}", name(person)),
    }
}

/// The requester for a request's own page: `corp:00u1 (sam@corp.example) for bob`. A requester may
/// be able to choose its alias, so the alias only follows `principal`, and lists leave it out.
pub fn requester_with_alias(
    approval: &Approval,
    principal: &str,
    name: fn(&str) -> String,
) -> String {
    if approval.erase_time.is_some() {
        return ERASED_REQUESTER.to_owned();
    }
    let mut text = name(principal);
    if !approval.requester_alias.is_empty() {
        text += &format!(" ({})", name(&approval.requester_alias));
    }
    if !approval.on_behalf_of.is_empty() {
        text += &format!(" for {}", name(&approval.on_behalf_of));
    }
    text
}

#[cfg(test)]
mod tests {
    use approval_api::proto::Verdict;

    use super::*;

    #[test]
    fn alias_is_quoted_and_never_replaces_the_requester() {
        let verdict = Verdict {
            approver: "corp:00u1".to_owned(),
            approver_alias: "sam, kim".to_owned(),
            ..Default::default()
        };
        let mut approval = Approval { verdicts: vec![verdict], ..Default::default() };
        assert_eq!(Actor::of(&approval, "corp:00u1").name(), "\"sam, kim\"");
        assert_eq!(Actor::of(&approval, "corp:00u2").name(), "corp:00u2");
        approval.requested_by = "corp:00u1".to_owned();
        assert_eq!(Actor::of(&approval, "corp:00u1").name(), "corp:00u1");
    }
}
