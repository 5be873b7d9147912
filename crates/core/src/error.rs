//! Domain errors. A single table defines the message, kind and reason of each.

use approval_api::names::{Action, Principal, Text};
use uuid::Uuid;

pub use crate::model::violation::Violation;
use crate::model::{
    cancellation::CancelCause,
    state::{OperationResult, State},
    stop::Stop,
    workspace::MAX_DEPTH,
};

/// The kinds of errors. They have the names and meanings of gRPC's status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    InvalidArgument,
    DeadlineExceeded,
    Unauthenticated,
    PermissionDenied,
    NotFound,
    FailedPrecondition,
    Aborted,
    OutOfRange,
    ResourceExhausted,
    Unavailable,
    Internal,
}

macro_rules! errors {
    (#![$derive:meta] $($(#[$about:meta])* $name:ident $(($value:ty))? $({ $($fields:tt)* })? => $kind:ident, $reason:literal;)+) => {
        /// The reason for refusing a call. No variant lets a caller proceed.
        #[$derive]
        pub enum Error {
            $($(#[$about])* $name $(($value))? $({ $($fields)* })?),+
        }

        impl Error {
            /// The kind, and the name of the `ErrorReason` in the proto.
            pub fn kind_and_reason(&self) -> (ErrorKind, &'static str) {
                match self {
                    $(Self::$name { .. } => (ErrorKind::$kind, $reason)),+
                }
            }
        }
    };
}

errors! {
    #![derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]

    /// The request has invalid fields. All of them are listed.
    #[error("the request is invalid: {}", describe(.0))]
    Invalid(Vec<Violation>) => InvalidArgument, "FIELD_INVALID";
    /// No credential, or one that is unknown, expired or not yet valid.
    #[error("a valid credential is required")]
    Unauthenticated => Unauthenticated, "UNAUTHENTICATED";
    /// The client certificate has expired since the handshake. A new connection can present a
    /// renewed one.
    #[error("the connection's client certificate has expired; reconnect with a renewed one")]
    CertificateExpired => Unavailable, "CERTIFICATE_EXPIRED";
    /// The token's key is unknown, and the issuer's keys cannot be fetched. The token may be valid.
    #[error("this server cannot fetch the keys of the token's issuer; try again later, or use another server")]
    IssuerKeysUnavailable => Unavailable, "ISSUER_KEYS_UNAVAILABLE";
    /// No role of the caller allows the call here.
    #[error("none of your roles allows this call here")]
    RoleMissing => PermissionDenied, "ROLE_MISSING";
    /// The caller holds no approver role for this workspace and action.
    #[error("you have no approver role for this workspace and action")]
    NotAnApprover => PermissionDenied, "NOT_AN_APPROVER";
    /// An approver can settle an unknown result, but cannot report one that was never sent.
    #[error("only the requester can report the first result")]
    NotTheRequester => PermissionDenied, "NOT_THE_REQUESTER";
    /// The caller cannot approve: it is the requester.
    #[error("you cannot approve your own request")]
    SelfApproval => PermissionDenied, "SELF_APPROVAL";
    /// The caller cannot approve: another principal requested it, and shares a name with the
    /// caller.
    #[error(
        "the requester's name matches yours; if you are different people, list both in the policy's \
         [[people]]"
    )]
    SamePerson => PermissionDenied, "SELF_APPROVAL";
    /// The caller cannot approve: `on_behalf_of` mentions it.
    #[error(
        "you cannot approve a request made on your behalf (people with similar names count as one \
         unless the policy lists both in [[people]])"
    )]
    RequestedForCaller => PermissionDenied, "SELF_APPROVAL";
    /// The caller cannot confirm a request that was made for them, because they lifted somebody
    /// else's denial of the operation.
    #[error(
        "you lifted someone else's denial of this operation, so you cannot approve it for yourself \
         until that denial would have ended"
    )]
    LiftedByCaller => PermissionDenied, "SELF_APPROVAL";
    /// The caller could be the person whom the request or the stop names.
    #[error(
        "your token has no email address or name that shows that this is not about you; ask the \
         operator to add the claim email to the token, set the issuer's alias_claim, or list you in \
         the policy's [[people]]"
    )]
    NoComparableName => PermissionDenied, "SELF_APPROVAL";
    /// The action requires a login within the last few minutes for each decision.
    #[error("deciding on this action requires a login within the last five minutes")]
    LoginRequired => PermissionDenied, "LOGIN_REQUIRED";
    /// No such approval, or the caller may not see it.
    #[error("no such approval")]
    ApprovalNotFound => NotFound, "APPROVAL_NOT_FOUND";
    /// The approval is not pending any more.
    #[error("the approval is not pending; it is {}", .0.word())]
    NotPending(State) => FailedPrecondition, "NOT_PENDING";
    /// The approval is closed.
    #[error("the request can no longer be used or revoked; it is {}", .0.word())]
    NotApproved(State) => FailedPrecondition, "NOT_APPROVED";
    /// The approval that a call to the gate names was cancelled.
    #[error("the request was cancelled, because {0}")]
    Cancelled(CancelCause) => FailedPrecondition, "NOT_APPROVED";
    /// Another principal, who may be the same person, has approved already.
    #[error(
        "your approval does not count, because {approver} has approved and could be you; if you are \
         different people, list both in the policy's [[people]]"
    )]
    AlreadyCounted {
        approver: Principal,
    } => FailedPrecondition, "ALREADY_COUNTED";
    /// The approval cannot help to complete the quorum, so it was not recorded.
    #[error("your approval does not count, because you are not in a group that must still approve")]
    GroupRequired => FailedPrecondition, "GROUP_REQUIRED";
    /// The request could never run, so it cannot be approved.
    #[error(
        "the policy has become stricter since this request; the requester must ask again, which \
         replaces it"
    )]
    TermsOutdated => FailedPrecondition, "TERMS_OUTDATED";
    /// The caller is a reviewer, and the request needs a person.
    #[error("only a person can decide this request, because {reason}")]
    NotReviewable {
        reason: &'static str,
    } => FailedPrecondition, "NOT_REVIEWABLE";
    /// There is no denial to lift.
    #[error("the approval was not denied; it is {}", .0.word())]
    NotDenied(State) => FailedPrecondition, "NOT_DENIED";
    /// Nothing was executed under the approval.
    #[error("the approval was not used; it is {}", .0.word())]
    NotConsumed(State) => FailedPrecondition, "NOT_CONSUMED";
    /// Another result is on record.
    #[error("a different result is already recorded: {}", .0.as_str().to_ascii_lowercase())]
    ResultRecorded(OperationResult) => FailedPrecondition, "RESULT_RECORDED";
    /// The approver was shown a different request.
    #[error("request_hash does not match this approval")]
    HashMismatch => Aborted, "HASH_MISMATCH";
    /// The request is stale, and the approver has not seen the run that matters.
    #[error("another operation of this series ran; review the request again with its last run")]
    Stale => Aborted, "APPROVAL_STALE";
    /// The approval that a call to the gate names is for another operation.
    #[error("the approval is for another operation")]
    OtherOperation => Aborted, "OPERATION_MISMATCH";
    /// Somebody has stopped the operation.
    #[error("stopped by {by}: {reason}")]
    Stopped {
        id: Uuid,
        /// The principal, or its alias for a caller who may learn that.
        by: String,
        reason: Text,
    } => FailedPrecondition, "STOPPED";
    /// The call's idempotency key was allowed once, and a stop prevents it from being replayed. The
    /// operation may have run.
    #[error("this attempt was allowed before and may have run; stopped by {by}: {reason}")]
    StoppedAfterUse {
        id: Uuid,
        /// The principal, or its alias for a caller who may learn that.
        by: String,
        reason: Text,
    } => FailedPrecondition, "STOPPED_AFTER_USE";
    /// A refusal of the action matches the operation.
    #[error("refused by the policy: {reason}")]
    Refused {
        reason: String,
    } => FailedPrecondition, "REFUSED_BY_POLICY";
    /// The call's idempotency key was allowed before the policy refused the operation, which may
    /// have run.
    #[error("this attempt was allowed before and may have run; refused by the policy: {reason}")]
    RefusedAfterUse {
        reason: String,
    } => FailedPrecondition, "REFUSED_AFTER_USE";
    /// The caller is itself the target of a stop.
    #[error("you cannot resume a stop that applies to you")]
    OwnStop => PermissionDenied, "OWN_STOP";
    /// The stop was merged from others, and one of those may have been the caller's.
    #[error("a move merged several stops into this one, so you cannot resume it while another stop applies to you")]
    OwnMergedStop => PermissionDenied, "OWN_STOP";
    /// No such stop. The store also returns it for one that is no longer active.
    #[error("no such stop is active")]
    StopNotFound => NotFound, "STOP_NOT_FOUND";
    /// The caller has reached the limit of stops in the namespace.
    #[error(
        "you have reached the limit of {limit} active stops in this namespace; resume some, or stop \
         a larger scope: every requester in the whole namespace, or in a workspace that your role names"
    )]
    TooManyStops {
        limit: u32,
    } => FailedPrecondition, "TOO_MANY_STOPS";
    /// A stop is still waiting for the log's lock. The server keeps retrying for a while.
    #[error(
        "not confirmed yet, perhaps because another server has locked the namespace's event log; \
         list the stops to check, or retry"
    )]
    LogLocked => Unavailable, "LOG_LOCKED";
    /// The idempotency key was used for another operation, or under another approval.
    #[error("the idempotency key was used for another operation or approval")]
    IdempotencyKeyReused => Aborted, "IDEMPOTENCY_KEY_REUSED";
    /// The execution that used this idempotency key has finished.
    #[error("the idempotency key is spent: its execution has finished or timed out")]
    IdempotencyKeySpent => Aborted, "IDEMPOTENCY_KEY_SPENT";
    /// The action has too many pending approvals in the workspace.
    #[error("the workspace has reached the policy's limit of {limit} pending approvals for this action")]
    TooManyPending {
        /// The policy's limit.
        limit: u32,
    } => ResourceExhausted, "TOO_MANY_PENDING";
    /// The policy refuses actions that it does not list.
    #[error("the policy does not list the action \"{0}\", and refuses unlisted actions")]
    ActionUnknown(Action) => FailedPrecondition, "ACTION_UNKNOWN";
    /// A proxy asks about a request, but the policy describes no backend.
    #[error("the policy has no routes or tools; add them under [backends]")]
    NoRoutes => FailedPrecondition, "NO_ROUTES";
    /// The cursor is malformed, or belongs to another namespace.
    #[error("after_cursor is not a valid cursor for this namespace")]
    CursorInvalid => InvalidArgument, "CURSOR_INVALID";
    /// The log no longer reaches back to the cursor.
    #[error("after_cursor has expired; start again with WATCH_START_PENDING")]
    CursorExpired => OutOfRange, "CURSOR_EXPIRED";
    /// The cursor belongs to another log, or is ahead of this one.
    #[error("after_cursor belongs to a different history of the log; start again with WATCH_START_PENDING")]
    HistoryChanged => FailedPrecondition, "HISTORY_CHANGED";
    #[error("the workspace was deleted, so it takes no new requests or children")]
    WorkspaceDeleted => FailedPrecondition, "WORKSPACE_DELETED";
    #[error("the workspace has children; delete or move them first, or set force")]
    WorkspaceHasChildren => FailedPrecondition, "WORKSPACE_HAS_CHILDREN";
    #[error("the tree would have more than {MAX_DEPTH} levels")]
    TreeTooDeep => FailedPrecondition, "TREE_TOO_DEEP";
    /// The parent does not exist.
    #[error("the parent does not exist in this namespace")]
    ParentNotFound => FailedPrecondition, "PARENT_NOT_FOUND";
    /// The parent is the workspace itself or one of its descendants.
    #[error("the parent is the workspace itself or one of its descendants")]
    WorkspaceCycle => InvalidArgument, "WORKSPACE_CYCLE";
    /// The database is unavailable; nothing was decided.
    #[error("the database is unavailable; this attempt changed nothing")]
    StoreUnavailable => Unavailable, "STORE_UNAVAILABLE";
    /// A used approval may be open again, so every operation is refused.
    #[error("the database has lost commits, or its restore is unfinished; an operator must stop all servers, run `approval-authority migrate --new-history`, and finish the steps in docs/guides/restore.md")]
    NeedsNewHistory => Unavailable, "STORE_UNAVAILABLE";
    /// A dump can lack hours of stops, uses and erasures, so every operation is refused.
    #[error("the database was loaded from a dump or moved; after a restore, its owner must run `approval-authority migrate --new-history` and finish the steps in docs/guides/restore.md, or after a move that lost nothing, `approval-authority migrate --moved`")]
    DatabaseRestored => Unavailable, "STORE_UNAVAILABLE";
    /// The database has no space left; nothing was decided.
    #[error("the database is out of disk space; this attempt changed nothing")]
    StoreFull => Unavailable, "STORE_FULL";
    /// The call timed out before it began to commit, and never will.
    #[error("the call timed out waiting for the database; this attempt changed nothing")]
    TimedOut => Unavailable, "STORE_UNAVAILABLE";
    /// Like [`Error::TimedOut`], for a waiting call that had already created or joined a request.
    #[error("the call timed out waiting for the database; its request was recorded, but no approval was used")]
    TimedOutAfterRequest => Unavailable, "STORE_UNAVAILABLE";
    /// The database did not confirm a COMMIT, and its outcome could not be found.
    #[error("the database did not confirm the change; the outcome is unknown")]
    OutcomeUnknown => Unavailable, "OUTCOME_UNKNOWN";
    /// The policy and tokens were reloaded after the caller's permissions were checked.
    #[error("the policy was reloaded during the call, so this attempt changed nothing; try again")]
    PolicyReloaded => Unavailable, "POLICY_RELOADED";
    /// The total of the named limit is used up. `approval_limits::LimitExceeded` creates this error
    /// and the next, so that they are counted and logged.
    #[error("the server is overloaded (limit: {0}); try again later, or use another server")]
    Overloaded(&'static str) => Unavailable, "OVERLOADED";
    /// The principal's share of the named limit is used up.
    #[error("you have too many calls or streams in progress (limit: {0}); wait for some to finish")]
    TooManyCalls(&'static str) => ResourceExhausted, "TOO_MANY_CALLS";
    /// The request's body timed out or was cut off. The request may be valid, because a busy server
    /// or the network can cause both.
    #[error("the complete request did not arrive in time, so this attempt changed nothing; try again")]
    RequestIncomplete => Unavailable, "REQUEST_INCOMPLETE";
    /// The client's deadline leaves too little time to begin the call. Backends pass on the rest
    /// of their own deadline, so the request may be valid.
    #[error("too little of the call's deadline was left to begin it, so this attempt changed nothing")]
    DeadlineTooShort => DeadlineExceeded, "DEADLINE_TOO_SHORT";
    /// The server is shutting down.
    #[error("the server is shutting down; try another server")]
    Draining => Unavailable, "DRAINING";
    /// The stream was read too slowly.
    #[error("the stream was read too slowly; resume from the last cursor")]
    SubscriberTooSlow => Unavailable, "SUBSCRIBER_TOO_SLOW";
    /// An internal error, whose details may only be logged.
    #[error("internal error: {0}")]
    Internal(String) => Internal, "INTERNAL";
}

impl Error {
    /// A machine-readable detail, as a key and a value.
    pub fn metadata(&self) -> Option<(&'static str, String)> {
        match self {
            Self::NotPending(state)
            | Self::NotApproved(state)
            | Self::NotDenied(state)
            | Self::NotConsumed(state) => Some(("state", state.as_str().to_owned())),
            Self::Cancelled(_) => Some(("state", State::Cancelled.as_str().to_owned())),
            Self::ResultRecorded(result) => Some(("result", result.as_str().to_owned())),
            Self::TooManyPending { limit } | Self::TooManyStops { limit } => {
                Some(("limit", limit.to_string()))
            }
            Self::Overloaded(name) | Self::TooManyCalls(name) => {
                Some(("limit_name", (*name).to_owned()))
            }
            _ => None,
        }
    }

    /// Why the approval that the call named was cancelled, for the metadata `cause`.
    pub fn cancellation(&self) -> Option<&'static str> {
        if let Self::Cancelled(cause) = self { Some(cause.as_str()) } else { None }
    }

    /// An error for a single invalid field.
    pub fn invalid(field: &str, description: impl Into<String>) -> Self {
        Self::Invalid(vec![Violation { field: field.to_owned(), description: description.into() }])
    }

    pub fn stopped(stop: &Stop) -> Self {
        Self::Stopped { id: stop.id, by: stop.stopped_by.to_string(), reason: stop.reason.clone() }
    }

    /// A stop that came after the attempt was allowed.
    pub fn stopped_after_use(stop: &Stop) -> Self {
        Self::StoppedAfterUse {
            id: stop.id,
            by: stop.stopped_by.to_string(),
            reason: stop.reason.clone(),
        }
    }

    pub fn internal(error: impl std::fmt::Display) -> Self {
        Self::Internal(error.to_string())
    }
}

/// Describes the first few violations. The status details contain all of them.
fn describe(violations: &[Violation]) -> String {
    let each: Vec<String> =
        violations.iter().take(8).map(|v| format!("{} {}", v.field, v.description)).collect();
    let more = if violations.len() > 8 { "; and more" } else { "" };
    format!("{}{more}", each.join("; "))
}
