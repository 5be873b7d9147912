//! Asks the gate about a gated request, and turns its answer into a decision.

use std::{sync::Arc, time::Duration};

use approval_api::{escape::Sentence, ext_authz::RejectionKind, names::Namespace};
use approval_core::{
    approval::{Operation, State, gate::Consumes},
    error::Error,
};
use approval_routes::decision::Upgrade;
use approval_service::{
    extension::auth::Caller,
    rpc::{gate_answer::GateAnswer, require::ParsedRequire},
    transport::call_slot::CallSlot,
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

impl Ask {
    /// Whether a repeated key lets the request pass again.
    fn may_replay(&self) -> bool {
        self.idempotent || self.has_proxy_key
    }

    /// Whether no other request can pass on the same approval.
    fn is_exclusive(&self) -> bool {
        let retry_may_pass = self.idempotent && self.has_sender_key();
        !retry_may_pass
    }

    /// Whether the sender has set an `Idempotency-Key` that the gate gets.
    fn has_sender_key(&self) -> bool {
        self.call.key.is_some() && !self.has_proxy_key
    }

    /// What the sender asked to consume. With separate checks, the proxy adds the approval id, so
    /// the request is counted and its rejection is worded as if it named no approval.
    fn sender_consumes(&self) -> Consumes {
        match self.waiting {
            Waiting::InOneCheck(_) => self.call.consumes,
            Waiting::InSeparateChecks(_) => Consumes::Any,
        }
    }

    /// Says that another request with the same key has passed. `which` is "an earlier" or "a
    /// different".
    fn key_was_used_by(&self, which: &str) -> String {
        let key = if self.has_proxy_key { "request id" } else { "Idempotency-Key" };
        format!("{which} request with this {key} was let through")
    }
}

impl AuthorizationService {
    /// Asks the gate. Also sets the outcome of `counted`, or clears it if another check counts the
    /// request.
    pub(super) async fn ask(
        &self,
        ask: Ask,
        caller: Caller,
        deadline: Option<Duration>,
        slot: &Arc<CallSlot>,
        counted: &mut Option<CheckedRequest>,
    ) -> Outcome {
        if let Some(rejection) = self.refuse_header_variants(&ask, &caller, counted).await {
            return Outcome::Reject(rejection);
        }

        // If the client disconnects during the wait, this future is dropped. The guard then counts
        // the request.
        let request = if ask.waiting.is_enabled() { counted.take() } else { None };
        let mut guard = CountOnDrop { traffic: &self.traffic, request };
        let key = wait::key_source(ask.has_sender_key());
        let answer = wait::ask_gate(
            &self.approvals,
            deadline,
            slot,
            caller.clone(),
            ask.waiting,
            &ask.call,
            key,
        )
        .await;
        let request = guard.request.take().or(counted.take());

        // If the proxy waits, its last check counts the request.
        if let Ok(answer) = &answer
            && let Some((id, duration)) = ask.waiting.proxy_waits_for(ask.call.consumes, answer)
        {
            return Outcome::Wait { approval_id: id.to_owned(), duration };
        }

        if let Some(mut request) = request
            && let Some((outcome, rule)) =
                gate_outcome(&answer, ask.sender_consumes(), ask.may_replay())
        {
            request.set_outcome(outcome, rule);
            *counted = Some(request);
        }

        match answer {
            Ok(answer) => self.outcome_for_answer(answer, &ask, &caller, counted).await,
            Err(error) => Outcome::Reject(self.rejection_for_error(error, &ask, &caller).await),
        }
    }

    /// A client that changes a header on every retry creates a new request each time. Refuses the
    /// call once too many such requests are pending.
    async fn refuse_header_variants(
        &self,
        Ask { call, undeclared, .. }: &Ask,
        caller: &Caller,
        counted: &mut Option<CheckedRequest>,
    ) -> Option<Rejection> {
        let has_undeclared_header = undeclared.iter().any(|name| name.starts_with("header:"));
        if call.consumes.named().is_some() || !has_undeclared_header {
            return None;
        }

        let variants = variants(&self.approvals, caller, &call.namespace, &call.operation).await;
        if !variants.are_too_many() {
            return None;
        }

        if let Some(counted) = counted {
            counted.set_differing_headers(&variants.headers);
        }
        let names = variants.headers.join(", ");
        let why =
            format!("too many pending requests differ only in these headers: {}", Sentence(&names));
        Some(Rejection::plain(RejectionKind::Refused, why))
    }

    async fn outcome_for_answer(
        &self,
        answer: GateAnswer,
        ask: &Ask,
        caller: &Caller,
        counted: &mut Option<CheckedRequest>,
    ) -> Outcome {
        match answer {
            GateAnswer::Execute { replayed: true, .. } if !ask.may_replay() => {
                let why = ask.key_was_used_by("an earlier");
                Outcome::Reject(self.reject_as_repeated(why, ask, caller).await)
            }
            GateAnswer::Execute { approval, .. } => Outcome::Pass(Pass {
                approval: approval.as_ref().map(ApprovalSummary::of),
                is_exclusive: ask.is_exclusive(),
                upgrade: Upgrade::Forbidden,
            }),
            GateAnswer::Ready { approval, .. } => {
                Outcome::Ready(approval.as_ref().map(ApprovalSummary::of))
            }
            GateAnswer::Denied { approval, retry_after } => {
                Outcome::Reject(Rejection::denied(&approval, retry_after))
            }
            GateAnswer::Pending { approval, url, blocked_reason } => {
                let pending = Rejection::pending(&approval, url, blocked_reason);
                // The approval can be megabytes long, and the next read may wait for a connection.
                drop(approval);

                let hints = self.hints(ask, caller).await;
                if let Some(counted) = counted
                    && !hints.other_headers.is_empty()
                {
                    counted.set_differing_headers(&hints.other_headers);
                }
                Outcome::Reject(pending.with_hints(hints))
            }
        }
    }

    async fn rejection_for_error(&self, error: Error, ask: &Ask, caller: &Caller) -> Rejection {
        // The arms that don't return reject the request because another one has already passed.
        let why_repeated = match error {
            // A repeated request id means that the proxy is retrying its own check, so the backend
            // has not received the request. Don't tell the sender that it was let through.
            Error::StoppedAfterUse { id, by, reason } if ask.has_proxy_key => {
                return Error::Stopped { id, by, reason }.into();
            }
            Error::RefusedAfterUse { reason } if ask.has_proxy_key => {
                return Error::Refused { reason }.into();
            }
            Error::RefusedAfterUse { reason } => {
                let earlier = ask.key_was_used_by("an earlier");
                format!("the policy now refuses it ({reason}), and {earlier}")
            }
            Error::StoppedAfterUse { .. } | Error::IdempotencyKeySpent => {
                ask.key_was_used_by("an earlier")
            }
            Error::IdempotencyKeyReused => ask.key_was_used_by("a different"),
            Error::NotApproved(state) if ask.sender_consumes().named().is_none() => {
                return wait::ended(state);
            }
            Error::NotApproved(State::Consumed) => {
                "an identical request was let through".to_owned()
            }
            error => return error.into(),
        };

        self.reject_as_repeated(why_repeated, ask, caller).await
    }

    async fn reject_as_repeated(&self, why: String, ask: &Ask, caller: &Caller) -> Rejection {
        let earlier = self.approvals.earlier_approval(caller, &ask.call).await;
        Rejection::repeated(why, earlier.as_ref())
    }

    async fn hints(&self, ask: &Ask, caller: &Caller) -> Hints {
        let ParsedRequire { namespace, operation, proxied, .. } = &ask.call;
        let other_headers = self.other_headers(caller, namespace, operation).await;
        let undeclared_values =
            caller.policy().unread_values(operation, proxied.as_ref(), &ask.undeclared);
        Hints { other_headers, undeclared_values }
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
