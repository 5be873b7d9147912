//! The outcome of a check, and the response that it becomes.

use std::time::Duration;

use approval_api::{
    ext_authz::{APPROVAL_ID_HEADER, RejectionKind},
    proto::check_http_request_response::{CallKind, ConsumedApproval, Forward},
};
use approval_routes::decision::Upgrade;

use super::{ApprovalSummary, HttpRejection, Rejection, ResponseFormat, UPGRADE_HEADER, header};

pub(crate) enum Outcome {
    Pass(Pass),
    /// The request is pending, and the proxy should wait for the decision in another check.
    Wait {
        approval_id: String,
        /// The route's `wait`.
        duration: Duration,
    },
    /// The check has consumed nothing, but a consuming check would pass.
    Ready(Option<Box<ApprovalSummary>>),
    /// The headers are not enough for a decision.
    NeedsBody,
    Reject(Rejection),
}

impl Outcome {
    /// Converts the outcome for a protocol in which a request either passes or is rejected.
    pub(crate) fn into_result(self) -> Result<Pass, Rejection> {
        match self {
            Self::Pass(pass) => Ok(pass),
            Self::Reject(rejection) => Err(rejection),
            Self::Ready(approval) => {
                let why = "the request is permitted, but has not run yet; repeat it";
                Err(Rejection { approval, ..Rejection::plain(RejectionKind::Ready, why) })
            }
            // Only `CheckHttpRequest` can lead to these outcomes.
            Self::Wait { .. } | Self::NeedsBody => {
                Err(Rejection::unavailable("the request needs another check"))
            }
        }
    }
}

/// Permission to forward a request now, once.
#[derive(Debug, Default)]
pub(crate) struct Pass {
    /// The approval that it has consumed.
    pub(crate) approval: Option<Box<ApprovalSummary>>,
    /// Whether no other request can pass on that approval.
    pub(crate) is_exclusive: bool,
    pub(crate) upgrade: Upgrade,
}

/// What a response needs to know about its request.
pub(crate) struct Reply {
    pub(crate) format: ResponseFormat,
    /// The headers to strip if the request passes.
    pub(crate) removed: Vec<String>,
    /// Whether the sender has set an `Idempotency-Key`.
    pub(crate) has_key: bool,
}

impl Reply {
    pub(crate) fn forward(self, pass: Pass) -> Forward {
        let mut forward = Forward { remove_headers: self.removed, ..Forward::default() };
        if let Some(approval) = pass.approval {
            // Our `x-approval-id` overwrites the sender's. Envoy sets headers before it removes
            // any, so leaving the name in this list would remove our header.
            forward.remove_headers.retain(|name| name != APPROVAL_ID_HEADER);
            forward.set_headers.push(header(APPROVAL_ID_HEADER, &approval.id));
            let call_kind = match self.format {
                ResponseFormat::Http(..) | ResponseFormat::Grpc(_) => CallKind::Plain,
                ResponseFormat::Graphql => CallKind::Graphql,
                ResponseFormat::JsonRpc(_) => CallKind::Tool,
            };
            forward.approval = Some(ConsumedApproval {
                id: approval.id,
                namespace: approval.namespace,
                exclusive: pass.is_exclusive,
                call_kind: call_kind.into(),
            });
        }
        if pass.upgrade == Upgrade::WebSocket {
            forward.remove_headers.retain(|name| name != UPGRADE_HEADER);
            forward.may_upgrade = true;
        }
        forward
    }

    pub(crate) fn reject(self, rejection: Rejection) -> HttpRejection {
        let rejection = if self.has_key { rejection.of_possible_retry() } else { rejection };
        rejection.response(&self.format)
    }
}
