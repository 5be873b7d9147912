//! The *Review* button of a pending request's message.

use std::fmt;

use approval_api::names::Namespace;
use uuid::Uuid;

/// The button's `action_id`.
pub const REVIEW_ACTION_ID: &str = "review";

/// The button's `value`, as `NAMESPACE/ID`. It names a request, and grants nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReviewTarget {
    pub namespace: Namespace,
    pub id: Uuid,
}

impl ReviewTarget {
    pub fn parse(value: &str) -> Option<Self> {
        let (namespace, id) = value.rsplit_once('/')?;
        Some(Self { namespace: Namespace::parse(namespace).ok()?, id: id.parse().ok()? })
    }
}

impl fmt::Display for ReviewTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.id)
    }
}
