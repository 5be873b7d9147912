//! Why an approval was cancelled.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Why an open approval was cancelled. The database and receipts have it as JSON, such as
/// `{"cause": "STOP", "id": "…"}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "cause", content = "id", rename_all = "SCREAMING_SNAKE_CASE", deny_unknown_fields)]
pub enum CancelCause {
    /// The stop with this id.
    Stop(Uuid),
    /// The database was restored from a backup, which can reopen approvals that were consumed.
    Restore,
    /// The approval with this id, which is for the same operation, was denied.
    Denial(Uuid),
    /// Its workspace or an ancestor was moved, so other approvers and terms may apply.
    WorkspaceMoved,
    WorkspaceDeleted,
    /// `person remove` has removed the principal that requested it.
    RequesterRemoved,
}

impl CancelCause {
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
            Self::Restore => f.write_str("a backup was restored"),
            Self::Denial(id) => write!(f, "the same operation was denied (request {id})"),
            Self::WorkspaceMoved => f.write_str("its workspace was moved"),
            Self::WorkspaceDeleted => f.write_str("its workspace was deleted"),
            Self::RequesterRemoved => f.write_str("its requester was removed"),
        }
    }
}
