//! Asks the gate about a gated request, and turns its answer into a decision.

use std::{sync::Arc, time::Duration};

use approval_api::{escape::Sentence, ext_authz::RejectionKind, names::Namespace};
use approval_core::{
    approval::{Operation, State, gate::Consumes},
    error::Error,
};
use approval_routes::{Wait, decision::Upgrade};
use approval_service::{
    extension::auth::Caller,
    rpc::{gate_answer::GateAnswer, require::ParsedRequire},
    transport::limits::CallSlot,
};

use super::{
    AuthorizationService,
    observe::{CountOnDrop, gate_outcome},
    other_headers::variants,
    response::{ApprovalSummary, Hints, Outcome, Pass, Rejection},
    wait::{self, Waiting},
};
use crate::traffic::CheckedRequest;

/// A request that needs the gate's permission.
pub(super) struct Ask {
    pub(super) call: ParsedRequire,
    pub(super) waiting: Waiting,
    /// Whether the backend recognises a repeated `Idempotency-Key` itself.
    pub(super) idempotent: bool,
    /// Whether the key is the proxy's id of the request, and not the sender's.
    pub(super) has_proxy_key: bool,
    /// The parts of the request that its route neither reads nor ignores, such as `query:force`.
    pub(super) undeclared: Vec<String>,
}

impl AuthorizationService {
    /// Also sets the outcome of `counted`, or clears it if another check counts the request.
    pub(super) async fn ask(
        &self,
        Ask { call, waiting, idempotent, has_proxy_key, undeclared }: Ask,
        caller: Caller,
        deadline: Option<Duration>,
        slot: &Arc<CallSlot>,
        counted: &mut Option<CheckedRequest>,
    ) -> Outcome {
        // A client that changes a header on every retry creates a new request each time. Refuse the
        // call once too many such requests are pending.
        if call.consumes.named().is_none()
            && undeclared.iter().any(|name| name.starts_with("header:"))
        {
            let variants =
                variants(&self.approvals, &caller, &call.namespace, &call.operation).await;
            if variants.are_too_many() {
                if let Some(counted) = counted {
                    counted.set_differing_headers(&variants.headers);
                }
                let names = variants.headers.join(", ");
                let why = format!(
                    "too many pending requests differ only in these headers: {}",
                    Sentence(&names)
                );
                return Outcome::Reject(Rejection::plain(RejectionKind::Refused, why));
            }
        }

        // If the client disconnects during the wait, this future is dropped. The guard then counts
        // the request.
        let request = counted.take_if(|_| waiting.wait != Wait::default());
        let mut guard = CountOnDrop { traffic: &self.traffic, request };
        let answer = waiting.ask(&self.approvals, deadline, slot, caller.clone(), call.clone());
        let answer = answer.await;

        let may_replay = idempotent || has_proxy_key;
        let request = guard.request.take().or(counted.take());
        // With separate checks, the proxy adds the approval id, not the sender. So count the
        // request and word its rejection as for a single check that names no approval.
        let asked = if waiting.is_separate { Consumes::Any } else { call.consumes };
        let should_wait =
            answer.as_ref().is_ok_and(|answer| waiting.proxy_should_wait(call.consumes, answer));
        // If the proxy waits, its last check counts the request.
        let outcome = gate_outcome(&answer, asked, may_replay).filter(|_| !should_wait);
        *counted = request.zip(outcome).map(|(mut request, (outcome, rule))| {
            request.set_outcome(outcome, rule);
            request
        });

        let key = if has_proxy_key { "request id" } else { "Idempotency-Key" };
        let let_through = |which: &str| format!("{which} request with this {key} was let through");
        // The arms that don't return reject the request because another one has already passed.
        let why_repeated = match answer {
            Ok(GateAnswer::Execute { replayed: true, .. }) if !may_replay => {
                let_through("an earlier")
            }
            Ok(GateAnswer::Execute { approval, .. }) => {
                let retry_may_pass = idempotent && !has_proxy_key && call.key.is_some();
                let approval = approval.as_ref().map(ApprovalSummary::of);
                return Outcome::Pass(Pass {
                    approval,
                    is_exclusive: !retry_may_pass,
                    upgrade: Upgrade::Forbidden,
                });
            }
            Ok(GateAnswer::Ready { approval, .. }) => {
                return Outcome::Ready(approval.as_ref().map(ApprovalSummary::of));
            }
            Ok(GateAnswer::Denied { approval, retry_after }) => {
                return Outcome::Reject(Rejection::denied(&approval, retry_after));
            }
            Ok(GateAnswer::Pending { approval, .. }) if should_wait => {
                return Outcome::Wait { approval_id: approval.id };
            }
            Ok(GateAnswer::Pending { approval, url, blocked_reason }) => {
                let pending = Rejection::pending(&approval, url, blocked_reason);
                // The approval can be megabytes long, and the next read may wait for a connection.
                drop(approval);
                let ParsedRequire { namespace, operation, proxied, .. } = &call;
                let hints = Hints {
                    other_headers: self.other_headers(&caller, namespace, operation).await,
                    undeclared_values: caller.policy().unread_values(
                        operation,
                        proxied.as_ref(),
                        &undeclared,
                    ),
                };
                if let Some(counted) = counted.as_mut().filter(|_| !hints.other_headers.is_empty())
                {
                    counted.set_differing_headers(&hints.other_headers);
                }
                return Outcome::Reject(pending.with_hints(hints));
            }
            // A repeated request id means that the proxy is retrying its own check, so the backend
            // has not received the request. Don't tell the sender that it was let through.
            Err(Error::StoppedAfterUse { id, by, reason }) if has_proxy_key => {
                return Outcome::Reject(Error::Stopped { id, by, reason }.into());
            }
            Err(Error::RefusedAfterUse { reason }) if has_proxy_key => {
                return Outcome::Reject(Error::Refused { reason }.into());
            }
            Err(Error::RefusedAfterUse { reason }) => {
                format!("the policy now refuses it ({reason}), and {}", let_through("an earlier"))
            }
            Err(Error::StoppedAfterUse { .. } | Error::IdempotencyKeySpent) => {
                let_through("an earlier")
            }
            Err(Error::IdempotencyKeyReused) => let_through("a different"),
            Err(Error::NotApproved(state)) if asked.named().is_none() => {
                return Outcome::Reject(wait::ended(state));
            }
            Err(Error::NotApproved(State::Consumed)) => {
                "an identical request was let through".to_owned()
            }
            Err(error) => return Outcome::Reject(error.into()),
        };

        let earlier = self.approvals.earlier_approval(&caller, &call).await;
        Outcome::Reject(Rejection::repeated(why_repeated, earlier.as_ref()))
    }

    /// The differing headers, if a held request differs from an open approval only in its headers.
    async fn other_headers(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        held: &Operation,
    ) -> Vec<String> {
        let names = variants(&self.approvals, caller, namespace, held).await.headers;
        if !names.is_empty() {
            let workspace = &held.workspace_id;
            let headers = names.join(", ");
            tracing::info!(%workspace, %headers, "a held request differs from an open approval only in its headers");
        }
        names
    }
}
