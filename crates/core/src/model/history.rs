//! The outcomes of earlier requests. Approvers read this history, and the gate does not.

use approval_api::names::WorkspaceId;
use jiff::Timestamp;
use strum::EnumString;
use uuid::Uuid;

use super::state::OperationResult;

/// Runs and denials are counted up to this number.
pub const MAX_COUNT: u32 = 100;

/// How an earlier request ended.
///
/// The `Action` kinds are about other operations with the pending request's action and workspace.
/// The others are about its own operation, or a variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum EndingKind {
    Denied,
    /// The request was denied, and the denial was lifted.
    Lifted,
    ChangeRequested,
    /// The approval was revoked by a principal other than its requester.
    Revoked,
    Stopped,
    /// A restore cancelled it, so it may have run after the backup.
    Restored,
    Ran,
    /// A run before the last one failed, or its result is unknown.
    Failed,
    /// A proxied request with the same denial hash, but another request hash, ran.
    VariantRan,
    ActionDenied,
    ActionLifted,
    ActionChangeRequested,
    /// The last request that was sent back for a change in the 24 hours before this one was made,
    /// with the same principal, `on_behalf_of`, action and workspace.
    SentBack,
    ActionRevoked,
    /// A run of the action failed, or its result is unknown.
    ActionFailed,
}

/// The latest ending of one kind.
#[derive(Clone, Debug)]
pub struct Ending {
    pub kind: EndingKind,
    pub time: Timestamp,
    /// For `Ran`, the approvals that the operation consumed in the last 24 hours. For
    /// `ActionDenied` and `ActionLifted`, the action's recent denials, lifted or not. For
    /// `SentBack`, all such requests.
    pub count: u32,
    /// The reported result of a run.
    pub result: Option<OperationResult>,
    /// Whether the earlier request is known to have another request hash.
    pub is_other_operation: bool,
    /// Whether a program decided the earlier request.
    pub by_reviewer: bool,
    /// `None` if a budget allowed the run, or if the reader may not see the request.
    pub request: Option<EndedRequest>,
}

#[derive(Clone, Debug)]
pub struct EndedRequest {
    pub id: Uuid,
    pub workspace_id: WorkspaceId,
    /// The words of the person who ended it, not escaped. May be empty.
    pub quote: String,
}
