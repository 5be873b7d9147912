//! Why an approval was cancelled.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

/// Why an open approval was cancelled. The database and receipts have it as JSON, such as
/// `{"cause": "STOP", "id": "…"}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "cause", content = "id", rename_all = "SCREAMING_SNAKE_CASE", deny_unknown_fields)]
pub enum CancelCause {
    /// The stop with this id.
    Stop(Uuid),
    /// The database was restored or has failed over, which can reopen approvals that were consumed.
    Restore,
    /// The approval with this id, which is for the same operation, was denied.
    Denial(Uuid),
    /// The approval's workspace or an ancestor was moved, so other approvers and terms may apply.
    WorkspaceMoved,
    /// The tags of its workspace or of an ancestor were changed, so other terms may apply.
    WorkspaceTagsChanged,
    WorkspaceDeleted,
    /// `person remove` has removed the principal that requested it.
    RequesterRemoved,
    /// A call found that the policy now sets stricter terms for the operation.
    StricterPolicy,
    /// A cause that a newer server has stored. Serializing it fails, so it can be neither written
    /// back nor hashed. Only [`from_stored`](Self::from_stored) returns it.
    #[serde(skip)]
    Unknown,
}

impl CancelCause {
    /// Reads a cause from the database. A name that this version does not know gives
    /// [`Self::Unknown`], whatever the other fields are.
    ///
    /// # Errors
    ///
    /// Fails if the cause has no name, or a known name with the wrong fields.
    pub fn from_stored(stored: &Value) -> serde_json::Result<Self> {
        Self::deserialize(stored).or_else(|error| match stored["cause"].as_str() {
            Some(name) if !Self::is_known(name) => Ok(Self::Unknown),
            Some(_) | None => Err(error),
        })
    }

    fn is_known(name: &str) -> bool {
        let shapes = [json!({ "cause": name }), json!({ "cause": name, "id": Uuid::nil() })];
        shapes.iter().any(|shape| Self::deserialize(shape).is_ok())
    }

    /// The name in the API's `CancellationCause`, without its prefix.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Stop(_) => "STOP",
            Self::Restore => "RESTORE",
            Self::Denial(_) => "DENIAL",
            Self::WorkspaceMoved => "WORKSPACE_MOVED",
            Self::WorkspaceTagsChanged => "WORKSPACE_TAGS_CHANGED",
            Self::WorkspaceDeleted => "WORKSPACE_DELETED",
            Self::RequesterRemoved => "REQUESTER_REMOVED",
            Self::StricterPolicy => "STRICTER_POLICY",
            Self::Unknown => "UNSPECIFIED",
        }
    }

    pub fn stop_id(self) -> Option<Uuid> {
        if let Self::Stop(id) = self { Some(id) } else { None }
    }

    pub fn denial_id(self) -> Option<Uuid> {
        if let Self::Denial(id) = self { Some(id) } else { None }
    }
}

/// Completes the sentence "The request was cancelled, because ...".
impl fmt::Display for CancelCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stop(id) => write!(f, "it was stopped (stop {id})"),
            Self::Restore => f.write_str("the database was restored or has failed over"),
            Self::Denial(id) => write!(f, "the same operation was denied (request {id})"),
            Self::WorkspaceMoved => f.write_str("its workspace was moved"),
            Self::WorkspaceTagsChanged => f.write_str("the tags of its workspace were changed"),
            Self::WorkspaceDeleted => f.write_str("its workspace was deleted"),
            Self::RequesterRemoved => f.write_str("its requester was removed"),
            Self::StricterPolicy => f.write_str("the policy became stricter"),
            Self::Unknown => f.write_str("of a cause that only a newer server can show"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_cause_is_read_from_the_database_but_not_from_a_receipt() {
        for stored in
            [json!({ "cause": "UNKNOWN" }), json!({ "cause": "NEW", "id": 1, "more": [] })]
        {
            assert_eq!(CancelCause::from_stored(&stored).unwrap(), CancelCause::Unknown);
            assert!(CancelCause::deserialize(&stored).is_err());
        }
    }

    #[test]
    fn unknown_cause_cannot_be_written() {
        assert!(serde_json::to_string(&CancelCause::Unknown).is_err());
    }

    #[test]
    fn malformed_cause_is_not_an_unknown_cause() {
        for stored in [
            json!({}),
            json!(null),
            json!({ "cause": "STOP" }),
            json!({ "cause": "RESTORE", "id": 1 }),
        ] {
            assert!(CancelCause::from_stored(&stored).is_err(), "{stored}");
        }
    }
}
