//! Whether a stop matches anybody. The gate never depends on this, because a stop of an unknown
//! name must still block a future caller.

use approval_api::names::OnBehalfOf;

use super::{
    people::{Actor, People},
    stop::Stop,
};

/// Who made a request, or used a budget.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Requester {
    pub actor: Actor,
    pub on_behalf_of: Option<OnBehalfOf>,
}

impl Requester {
    /// Whether a stop applies to it. The stop's workspace is not checked.
    pub fn is_stopped_by(&self, stop: &Stop, people: &People) -> bool {
        stop.applies_to(&self.actor, self.on_behalf_of.as_ref(), people)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StopMatch {
    Somebody,
    Nobody(UnknownPart),
    /// The check failed or timed out.
    #[default]
    Unchecked,
}

/// The widest part of a stop that is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownPart {
    /// The namespace has no workspaces, requests or budget uses.
    Namespace,
    /// The workspace is not registered, and has no requests or budget uses.
    Workspace,
    /// No recent request or budget use in the stopped workspaces has this requester.
    Requester,
}

impl StopMatch {
    pub fn is_nobody(self) -> bool {
        matches!(self, Self::Nobody(_))
    }
}
