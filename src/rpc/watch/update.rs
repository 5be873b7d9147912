//! The messages of a stream, and their conversion to protobuf.

use std::sync::Arc;

use approval_api::{
    names::{Namespace, Principal},
    proto::{self, WatchApprovalsResponse, event::Subject, watch_approvals_response::Message},
};
use approval_core::{
    approval::{ApprovalView, stop_visibility::AncestorMove},
    error::Error,
};
use approval_engine::auth::Caller;
use approval_policy::Policy;
use approval_store::log::events::LoggedEvent;

use crate::proto::convert;

/// A message before its conversion. A converted context takes more memory.
pub struct Update {
    payload: Payload,
    namespace: Namespace,
    /// Empty while the stream cannot be resumed.
    cursor: String,
    /// Provides the titles of approvals.
    policy: Arc<Policy>,
    subscriber: Principal,
    /// Whether the subscriber may list the message's approval, even if it were not their own.
    may_list: bool,
}

pub(super) enum Payload {
    Event(Arc<LoggedEvent>),
    AncestorMove { revision: i64, moved: Box<AncestorMove> },
    Pending(Box<ApprovalView>),
    Bookmark(proto::Bookmark),
}

impl Update {
    pub(super) fn new(
        payload: Payload,
        namespace: Namespace,
        cursor: String,
        subscriber: &Caller,
    ) -> Self {
        let policy = subscriber.policy().clone();
        // The path of a pending approval was not read, so only a role for all workspaces counts.
        let path = match &payload {
            Payload::Event(logged) => &logged.origin[..],
            Payload::AncestorMove { .. } | Payload::Pending(_) | Payload::Bookmark(_) => &[],
        };
        let may_list = subscriber.scope(&namespace).is_some_and(|scope| scope.covers(path));
        let subscriber = subscriber.principal().clone();
        Self { payload, namespace, cursor, policy, subscriber, may_list }
    }

    /// Removes what a requester must not learn from its own request.
    fn redact(&self, approval: &mut proto::Approval) {
        convert::hide_last_run(approval, &self.subscriber, &self.policy);
        if self.hides_aliases(approval) {
            convert::hide_aliases(approval);
        }
    }

    fn hides_aliases(&self, approval: &proto::Approval) -> bool {
        approval.requested_by == self.subscriber.as_str() && !self.may_list
    }

    /// The approximate size of the message in memory.
    pub(crate) fn bytes(&self) -> usize {
        match &self.payload {
            Payload::Event(logged) => logged.bytes(),
            Payload::Pending(approval) => approval.text_bytes(),
            Payload::AncestorMove { .. } | Payload::Bookmark(_) => 0,
        }
    }

    /// The position after the message. Empty while the stream cannot be resumed.
    pub fn cursor(&self) -> &str {
        &self.cursor
    }

    /// Whether the message is an event.
    pub fn is_event(&self) -> bool {
        matches!(self.payload, Payload::Event(_) | Payload::AncestorMove { .. })
    }

    pub(crate) fn into_message(self) -> Result<WatchApprovalsResponse, Error> {
        let policy = &*self.policy;
        let message = match &self.payload {
            Payload::Event(logged) => {
                let mut event = convert::event(
                    &self.namespace,
                    logged.revision,
                    &logged.entry,
                    &logged.annotations,
                    policy,
                )?;
                if let Some(Subject::Approval(approval)) = &mut event.subject {
                    self.redact(approval);
                    if self.hides_aliases(approval) {
                        event.actor_alias.clear();
                    }
                }
                Message::Event(event)
            }
            Payload::AncestorMove { revision, moved } => {
                Message::Event(convert::ancestor_move(&self.namespace, *revision, moved))
            }
            Payload::Pending(approval) => {
                let mut approval = convert::approval(approval, &approval.annotations, policy)?;
                self.redact(&mut approval);
                Message::PendingApproval(approval)
            }
            Payload::Bookmark(bookmark) => Message::Bookmark(*bookmark),
        };
        Ok(WatchApprovalsResponse { message: Some(message), cursor: self.cursor })
    }
}
