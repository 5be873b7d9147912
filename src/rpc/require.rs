//! `RequireApproval` and `PrepareApproval`: parses the request, applies the policy and calls the
//! gate.
//!
//! | step | result |
//! |---|---|
//! | `ParsedRequire::parse` | the validated call |
//! | `apply_policy` | a [`Requirement`]. If no approval is needed, `not_required` checks the stops and answers, without the next steps |
//! | [`submit_call`](approval_engine::executor::Executor::submit_call) | the [`GateOutcome`] of [`evaluate`](approval_core::approval::gate::evaluate), once it is durable |
//! | `gate_answer` | the [`GateAnswer`], which becomes the response |

use std::{sync::Arc, time::Duration};

use approval_api::{
    names::{Action, IdempotencyKey, Namespace, OnBehalfOf, Text, WorkspaceId},
    proto,
};
use approval_core::{
    approval::{
        Approval, Operation, Proxied, Terms,
        gate::{Consumes, GateOutcome, Require},
        people::Actor,
    },
    error::Error,
};
use approval_engine::{
    attempt::Attempt,
    auth::{Caller, permissions::Rpc},
    background::stops::{StopSubject, StoppedCall},
};
use approval_policy::Requirement;
use approval_runtime::{certificate::Certificate, telemetry::metrics::METRICS};
use approval_store::batch::JobId;
use futures_util::future::OptionFuture;
use jiff::Timestamp;
use prometheus::IntCounter;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Request;
use uuid::Uuid;

use super::{ApprovalService, gate_answer::GateAnswer, wait::WaitingCall};
use crate::{
    proto::fields::FieldParser,
    transport::{
        auth_layer::{self, AuthenticatedCall},
        call_slot::CallSlot,
        deadline::{self, OnTimeout, with_deadline},
        timeout_header,
    },
};

/// A call may hold two copies of the context: the request's and the approval's.
const CONTEXT_COPIES: usize = 2;

/// `RequireApproval`: consumes an approval, or requests one.
pub(super) async fn require_approval(
    service: &Arc<ApprovalService>,
    request: Request<proto::RequireApprovalRequest>,
) -> Result<proto::RequireApprovalResponse, Error> {
    parse_and_answer(service, request, |call| call).await.map(Into::into)
}

/// `PrepareApproval`: like `RequireApproval`, but it consumes nothing.
pub(super) async fn prepare_approval(
    service: &Arc<ApprovalService>,
    request: Request<proto::PrepareApprovalRequest>,
) -> Result<proto::PrepareApprovalResponse, Error> {
    let request = request.map(|request| {
        let proto::PrepareApprovalRequest {
            namespace,
            workspace_id,
            action,
            reason,
            context,
            on_behalf_of,
        } = request;
        proto::RequireApprovalRequest {
            namespace,
            workspace_id,
            action,
            reason,
            context,
            on_behalf_of,
            ..Default::default()
        }
    });
    parse_and_answer(service, request, |call| ParsedRequire { consumes: Consumes::Nothing, ..call })
        .await
        .map(Into::into)
}

/// Handles both RPCs. `PrepareApproval` uses `adjust` to make the parsed call consume nothing.
async fn parse_and_answer(
    service: &Arc<ApprovalService>,
    mut request: Request<proto::RequireApprovalRequest>,
    adjust: fn(ParsedRequire) -> ParsedRequire,
) -> Result<GateAnswer, Error> {
    let deadline = timeout_header::of(request.metadata());
    let AuthenticatedCall { caller, slot } = auth_layer::authenticated(&mut request)?;
    let call = adjust(ParsedRequire::parse(request.into_inner(), &caller)?);
    let certificate_expiry = caller.certificate().map(|certificate| certificate.not_after);
    // Extensions don't do this, because their errors go on to somebody other than their caller.
    let lister = caller.scope_for(Rpc::ListStops, &call.namespace);
    let lister = lister.map(|_| (caller.calling(Rpc::ListStops), call.namespace.clone()));

    let answer = match (service.answer_within_deadline(deadline, &slot, caller, call).await, lister)
    {
        (Err(error), Some((lister, namespace))) => {
            return Err(Box::pin(service.with_stopper_alias(error, &lister, &namespace)).await);
        }
        (answer, _) => answer?,
    };
    let certificate_has_expired =
        certificate_expiry.is_some_and(|expiry| expiry <= Timestamp::now());
    if certificate_has_expired && answer.has_open_approval() {
        // This error makes the client reconnect and wait for the rest of its time. Extensions use
        // `ask_gate`, which returns PENDING instead, because only the extension knows whether its
        // client retries.
        return Err(Error::CertificateExpired);
    }
    // The response is ready, so start the time limit for the client to read it.
    slot.complete();
    Ok(answer)
}

/// A parsed call to the gate.
///
/// `operation` must be what [`Operation::new`] returns with the caller as the requester, except
/// that a proxy's route may set another [`Operation::denial_hash`].
#[derive(Clone)]
pub struct ParsedRequire {
    pub namespace: Namespace,
    pub operation: Operation,
    pub proxied: Option<Proxied>,
    pub reason: Text,
    pub key: Option<IdempotencyKey>,
    pub consumes: Consumes,
    pub wait: Duration,
}

impl ParsedRequire {
    pub(crate) fn parse(
        request: proto::RequireApprovalRequest,
        caller: &Caller,
    ) -> Result<Self, Error> {
        FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let workspace_id =
                fields.check("workspace_id", WorkspaceId::parse(&request.workspace_id));
            let action = fields.check("action", Action::parse(&request.action));
            let reason = fields.free_text("reason", &request.reason);
            let context = fields.context(request.context);
            let key = fields.optional("idempotency_key", &request.idempotency_key, |key| {
                IdempotencyKey::parse(key)
            });
            let approval_id = fields.optional("approval_id", &request.approval_id, |id| {
                Uuid::try_parse(id).map_err(|_| "must be a UUID".to_owned())
            });
            let wait = fields.wait(request.wait);
            let on_behalf_of = fields
                .optional("on_behalf_of", &request.on_behalf_of, |name| OnBehalfOf::parse(name));

            let principal = caller.principal().clone();
            Some(Self {
                namespace: namespace?,
                operation: Operation::new(
                    workspace_id?,
                    action?,
                    context?,
                    principal,
                    on_behalf_of?,
                ),
                proxied: None,
                reason: reason?,
                key: key?,
                consumes: approval_id?.map_or(Consumes::Any, Consumes::Only),
                wait: wait?,
            })
        })
    }

    /// Checks a call that an extension, such as the check for proxies, has built without `parse`.
    /// The extension must not ask in somebody else's name, or show approvers one context under the
    /// hash of another.
    fn check_operation(&self, caller: &Caller) -> Result<(), Error> {
        let Operation { workspace_id, action, context, on_behalf_of, denial_hash, .. } =
            self.operation.clone();
        let requester = caller.principal().clone();
        let expected = Operation::new(workspace_id, action, context, requester, on_behalf_of);
        if self.operation == (Operation { denial_hash, ..expected }) {
            Ok(())
        } else {
            Err(Error::internal("the operation does not match its hash or its caller"))
        }
    }

    /// Builds the executor's input.
    fn to_require(&self, caller: &Caller, terms: Terms) -> Require {
        let Self { namespace, operation, proxied, reason, key, consumes, .. } = self.clone();
        let Actor { alias: requester_alias, claimed_names: requester_names, .. } = caller.actor();
        Require {
            namespace,
            operation,
            proxied,
            requester_alias,
            requester_names,
            reason,
            key,
            consumes,
            terms,
        }
    }
}

impl ApprovalService {
    /// `RequireApproval`, for a call that an extension has built. `deadline` is the client's.
    pub async fn ask_gate(
        self: &Arc<Self>,
        deadline: Option<Duration>,
        slot: &Arc<CallSlot>,
        caller: Caller,
        call: ParsedRequire,
    ) -> Result<GateAnswer, Error> {
        call.check_operation(&caller)?;
        self.answer_within_deadline(deadline, slot, caller, call).await
    }

    /// Applies the policy to an extension's call, without asking the gate.
    pub async fn requirement(
        &self,
        caller: &Caller,
        call: &ParsedRequire,
    ) -> Result<Requirement, Error> {
        call.check_operation(caller)?;
        self.apply_policy(caller, call).await
    }

    /// Answers a call to the gate within the client's deadline. If too many calls are waiting, it
    /// ignores the call's `wait`.
    async fn answer_within_deadline(
        self: &Arc<Self>,
        deadline: Option<Duration>,
        slot: &Arc<CallSlot>,
        caller: Caller,
        call: ParsedRequire,
    ) -> Result<GateAnswer, Error> {
        let wait_slot = if call.wait.is_zero() { None } else { slot.begin_wait(&call.namespace) };
        let wait =
            if wait_slot.is_some() { deadline::wait(deadline, call.wait) } else { Duration::ZERO };
        let reserved_memory =
            slot.reserve(CONTEXT_COPIES * call.operation.context.as_str().len())?;

        // Cancelled when the client disconnects.
        let disconnected = CancellationToken::new();
        let _cancel_on_disconnect = disconnected.clone().drop_guard();

        let service = self.clone();
        let until = (!wait.is_zero()).then(|| Instant::now() + wait);
        let on_timeout = OnTimeout::Cancel(caller.call().clone());
        let work = Box::pin(async move {
            // Keep both reservations until the work ends.
            let _reserved_memory = reserved_memory;
            let _wait_slot = wait_slot;
            let response = service
                .repeat_until_done(caller, |caller, _| {
                    service.answer(caller, &call, until, &disconnected)
                })
                .await;
            if let Err(Error::Stopped { id, .. } | Error::StoppedAfterUse { id, .. }) = &response {
                service.stops.refusal_log.record(StoppedCall {
                    namespace: &call.namespace,
                    stop_id: *id,
                    principal: &call.operation.requested_by,
                    operation: Some((&call.operation.workspace_id, &call.operation.action)),
                });
            }
            response
        });
        with_deadline(deadline, wait, slot.clone(), on_timeout, work).await
    }

    /// The approval that an earlier call with the same idempotency key consumed, or else the
    /// approval in `approval_id` if it is for this operation.
    ///
    /// The check for proxies uses it only to explain why it rejects a repeated request, so a failed
    /// read returns `None`.
    pub async fn earlier_approval(
        &self,
        caller: &Caller,
        parsed: &ParsedRequire,
    ) -> Option<Approval> {
        parsed.check_operation(caller).ok()?;
        let call = parsed.to_require(caller, caller.policy().base_terms(&parsed.operation));
        let job = JobId::unique();
        let store = self.store.of(caller);
        let inputs = store.look_up(&[(job, &call)].into()).await.ok()?.inputs.remove(&job)?;
        let named =
            inputs.named.filter(|named| named.request.operation.is_same_as(&parsed.operation));
        inputs.consumed_with_key.or(named)
    }

    /// Applies the policy, then calls the gate. If `until` is set, a pending call waits for a
    /// decision until then.
    async fn answer(
        &self,
        caller: Caller,
        parsed: &ParsedRequire,
        until: Option<Instant>,
        disconnected: &CancellationToken,
    ) -> Result<Attempt<GateAnswer>, Error> {
        // Starts to save the caller's aliases in the background, unless this server already has.
        let saving_aliases = self.store.use_aliases(&caller.actor());
        let terms = match self.apply_policy(&caller, parsed).await? {
            Requirement::Gated(terms) => terms,
            Requirement::Unlisted => {
                return self.not_required(&caller, parsed, &METRICS.gate_not_required).await;
            }
            Requirement::Exempt => {
                return self.not_required(&caller, parsed, &METRICS.gate_exempt).await;
            }
        };
        if let Some(saving_aliases) = saving_aliases {
            // If saving fails, the caller's next call tries again.
            let _ = saving_aliases.await;
        }

        let outcome = match until {
            None => {
                self.executor
                    .submit_call(
                        parsed.to_require(&caller, terms),
                        caller.commit_permissions(),
                        disconnected,
                    )
                    .await
            }
            // Boxed, so that calls without a wait need no memory for it.
            Some(until) => {
                Box::pin(self.wait_for_decision(&caller, parsed, until, disconnected)).await
            }
        };

        if let Err(Error::Refused { reason } | Error::RefusedAfterUse { reason }) = &outcome {
            Self::record_refusal(parsed, reason);
        }
        let outcome = match outcome? {
            Attempt::Done(outcome) => outcome,
            Attempt::Again(cause) => return Ok(Attempt::Again(cause)),
        };
        Self::count_outcome(&outcome);

        let blocked_reason = self.blocked_reason(&caller, &outcome).await;
        let ParsedRequire { operation, consumes, .. } = parsed;
        self.gate_answer(&outcome, operation, *consumes, blocked_reason, caller.policy())
            .map(Attempt::Done)
    }

    fn record_refusal(parsed: &ParsedRequire, reason: &str) {
        METRICS.gate_refused.inc();
        let Operation { workspace_id, action, requested_by, .. } = &parsed.operation;
        tracing::info!(
            namespace = %parsed.namespace,
            workspace = %workspace_id,
            %action,
            principal = %requested_by,
            %reason,
            "the policy refused an operation"
        );
    }

    fn count_outcome(outcome: &GateOutcome) {
        match outcome {
            GateOutcome::Approved { replayed: false, .. } => METRICS.gate_approved.inc(),
            GateOutcome::Approved { replayed: true, .. } => METRICS.gate_replayed.inc(),
            GateOutcome::Pending { .. } | GateOutcome::Unused(_) => METRICS.gate_pending.inc(),
            GateOutcome::Allowed(_) | GateOutcome::BudgetHasRoom => METRICS.gate_exempt.inc(),
            GateOutcome::Denied { .. } => METRICS.gate_denied.inc(),
        }
    }

    /// Why a pending request cannot be approved. It only explains the outcome, so a failed read
    /// returns `None`.
    async fn blocked_reason(&self, caller: &Caller, outcome: &GateOutcome) -> Option<String> {
        let GateOutcome::Pending { approval, .. } = outcome else { return None };
        let workspace = &approval.request.operation.workspace_id;
        // Ancestors only add approvers. If the workspace's own approvers are enough, `?` returns
        // `None` (not blocked) without reading the tree.
        caller.policy().blocked_reason(approval, std::slice::from_ref(workspace))?;
        let placement = self.store.placement(&approval.request.namespace, workspace).await.ok()?;
        caller.policy().blocked_reason(approval, &placement.path)
    }

    /// Asks the gate until there is a decision, each time under the current policy.
    async fn wait_for_decision(
        &self,
        caller: &Caller,
        parsed: &ParsedRequire,
        until: Instant,
        disconnected: &CancellationToken,
    ) -> Result<Attempt<GateOutcome>, Error> {
        // Starts over if the policy is reloaded or the workspace moves during an attempt.
        let ask_until_done = |consumes| async move {
            self.repeat_until_done(self.renewed(caller)?, move |caller, _| {
                self.try_gate(caller, parsed, consumes, disconnected)
            })
            .await
        };

        let stop_waiting = async {
            tokio::select! {
                () = self.draining.cancelled() => {}
                () = disconnected.cancelled() => {}
                Some(()) = OptionFuture::from(caller.certificate().map(Certificate::expired)) => {}
            }
        };

        let ParsedRequire { namespace, operation, consumes, .. } = parsed;
        WaitingCall { namespace, operation, consumes: *consumes, until }
            .ask(&self.feed, ask_until_done, stop_waiting)
            .await
    }

    /// Applies the policy and asks the gate. `None` means that no approval is needed any more.
    async fn try_gate(
        &self,
        caller: Caller,
        parsed: &ParsedRequire,
        consumes: Consumes,
        disconnected: &CancellationToken,
    ) -> Result<Attempt<Option<GateOutcome>>, Error> {
        let terms = match self.apply_policy(&caller, parsed).await? {
            Requirement::Gated(terms) => terms,
            Requirement::Unlisted | Requirement::Exempt => return Ok(Attempt::Done(None)),
        };

        let call = Require { consumes, ..parsed.to_require(&caller, terms) };
        let permissions = caller.commit_permissions();
        Ok(self.executor.submit_call(call, permissions, disconnected).await?.map(Some))
    }

    /// The answer for an operation that needs no approval, unless it is stopped.
    async fn not_required(
        &self,
        caller: &Caller,
        parsed: &ParsedRequire,
        count: &IntCounter,
    ) -> Result<Attempt<GateAnswer>, Error> {
        let ParsedRequire { namespace, operation, proxied, .. } = parsed;
        let subject = StopSubject {
            requester: caller.actor(),
            on_behalf_of: operation.on_behalf_of.as_ref(),
            people: caller.policy().people(),
        };
        self.stops.check(namespace, operation, proxied.as_ref(), &subject).await?;
        // No `.await` may follow the check of the stops, because a stop or a policy reload during
        // it would be missed. If the policy was reloaded, the check of the permissions returns
        // `Attempt::Again`.
        let attempt = caller.commit_permissions().check()?;
        Ok(attempt.map(|_| {
            count.inc();
            GateAnswer::permitted(parsed.consumes, None, false)
        }))
    }
}
