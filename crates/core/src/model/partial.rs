//! Approvals of which only a part may have been read.
//!
//! A denial, a budget or a run concerns all open approvals of an operation or a series. Their
//! requesters can give each 100 KB of context and reasons, which those rules do not need.

use std::sync::Arc;

use approval_api::{
    digest::RequestHash,
    names::{Alias, Namespace, Text},
};
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    actor::{Actor, ClaimedNames},
    approval::{Approval, ApprovalKey, ApprovalStatus, Request},
    event::{Entry, Event},
    operation::OperationKey,
    series::SeriesHash,
};

/// An entry that is about to be appended to a log.
pub type NewEntry = Entry<PartialApproval>;

/// The fields of a [`Request`] that commands on other approvals depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestSummary {
    pub id: Uuid,
    pub namespace: Namespace,
    pub operation: OperationKey,
    /// As in [`Operation::denial_hash`](super::operation::Operation::denial_hash).
    pub denial_hash: RequestHash,
    pub requester_alias: Option<Alias>,
    pub requester_names: ClaimedNames,
    pub series: Option<SeriesHash>,
    pub first_request_time: Option<Timestamp>,
    /// Whether it has a [`Request::excess`].
    pub is_over_budget: bool,
    pub create_time: Timestamp,
}

impl RequestSummary {
    /// The calling principal, with the other names in its credential.
    pub fn requester(&self) -> Actor {
        Actor {
            principal: self.operation.requested_by.clone(),
            alias: self.requester_alias.clone(),
            claimed_names: self.requester_names.clone(),
        }
    }
}

/// An approval that may lack its context, its requester's reasons and its terms. Answers need an
/// [`Approval`], and [`whole`](Self::whole) returns one only if nothing was left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartialApproval {
    pub request: Arc<RequestSummary>,
    pub status: ApprovalStatus,
    remainder: Option<Remainder>,
}

/// The other fields of an [`Approval`].
#[derive(Clone, Debug, PartialEq, Eq)]
struct Remainder {
    request: Arc<Request>,
    additional_reasons: Vec<Text>,
    erase_time: Option<Timestamp>,
}

impl PartialApproval {
    /// An approval of which nothing else was read.
    pub fn new(request: Arc<RequestSummary>, status: ApprovalStatus) -> Self {
        Self { request, status, remainder: None }
    }

    pub fn key(&self) -> ApprovalKey {
        (self.request.namespace.clone(), self.request.id)
    }

    /// `None` if only a part was read.
    pub fn whole(&self) -> Option<Approval> {
        let Remainder { request, additional_reasons, erase_time } = self.remainder.clone()?;
        Some(Approval { request, status: self.status.clone(), additional_reasons, erase_time })
    }

    /// `None` if only a part was read.
    pub fn whole_request(&self) -> Option<&Request> {
        Some(&self.remainder.as_ref()?.request)
    }

    /// `None` if they were not read. They have not changed then.
    pub fn additional_reasons(&self) -> Option<&[Text]> {
        Some(&self.remainder.as_ref()?.additional_reasons)
    }
}

impl From<Approval> for PartialApproval {
    fn from(approval: Approval) -> Self {
        let Approval { request, status, additional_reasons, erase_time } = approval;
        let summary = RequestSummary {
            id: request.id,
            namespace: request.namespace.clone(),
            operation: request.operation.key(),
            denial_hash: request.operation.denial_hash,
            requester_alias: request.requester_alias.clone(),
            requester_names: request.requester_names.clone(),
            series: request.series,
            first_request_time: request.first_request_time,
            is_over_budget: request.excess.is_some(),
            create_time: request.create_time,
        };
        let remainder = Some(Remainder { request, additional_reasons, erase_time });
        Self { request: Arc::new(summary), status, remainder }
    }
}

impl From<Event> for Event<PartialApproval> {
    fn from(event: Event) -> Self {
        event.map_approval(PartialApproval::from)
    }
}
