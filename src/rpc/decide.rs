//! `Decide`: an approver's verdict.

use std::sync::Arc;

use approval_api::{
    digest::RequestHash,
    names::{Namespace, Principal, Text},
    proto,
};
use approval_core::{
    approval::{Decision, signature::Signature},
    error::Error,
};
use approval_engine::auth::{Caller, VerdictInput, permissions::Rpc};
use approval_evidence::passkey::Statement;
use jiff::Timestamp;
use uuid::Uuid;

use super::ApprovalService;
use crate::proto::fields::FieldParser;

/// A verdict before it is recorded. The API and the page both get one from [`Self::parse`].
pub struct NewVerdict {
    decision: Decision,
    allow_retry: bool,
    reason: Text,
    request_hash: Option<RequestHash>,
    /// The last run of the series that the approver was shown. A run's id is its time in
    /// microseconds.
    last_run: Option<Timestamp>,
    /// A verified signature of [`Self::statement`].
    pub signature: Option<Box<Signature>>,
}

impl NewVerdict {
    /// Checks the strings that an approver has sent. `decision` is `None` if it was invalid.
    pub fn parse(
        fields: &mut FieldParser,
        decision: Option<Decision>,
        allow_retry: bool,
        reason: &str,
        request_hash: &str,
        last_run_id: &str,
    ) -> Option<Self> {
        let reason = match decision {
            Some(Decision::Deny) => fields.required_text("reason", reason, "is required to deny"),
            Some(Decision::Approve) | None => fields.free_text("reason", reason),
        };
        let request_hash = fields.request_hash(request_hash);
        let last_run = fields.last_run_id(last_run_id);
        if allow_retry && decision == Some(Decision::Approve) {
            fields.refuse("allow_retry", "is only valid with DECISION_DENY");
            return None;
        }
        Some(Self {
            decision: decision?,
            allow_retry,
            reason: reason?,
            // These two are optional: `?` returns only if a value was invalid.
            request_hash: request_hash?,
            last_run: last_run?,
            signature: None,
        })
    }

    /// What a passkey signs for this verdict. `None` without a request hash.
    pub fn statement(
        &self,
        origin: &str,
        (namespace, approval_id): (&Namespace, Uuid),
        approver: &Principal,
    ) -> Option<Statement> {
        Some(Statement {
            origin: origin.to_owned(),
            namespace: namespace.clone(),
            approval_id,
            request_hash: self.request_hash?,
            decision: self.decision,
            allow_retry: self.allow_retry,
            last_run: self.last_run.map(Timestamp::as_microsecond),
            approver: approver.clone(),
            reason: self.reason.clone(),
        })
    }
}

impl ApprovalService {
    pub(super) async fn decide(
        self: Arc<Self>,
        caller: Caller,
        request: proto::DecideRequest,
    ) -> Result<proto::DecideResponse, Error> {
        let (namespace, id, verdict) = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let id = fields.approval_id(&request.approval_id);
            let decision = fields.decision(request.decision);
            let verdict = NewVerdict::parse(
                fields,
                decision,
                request.allow_retry,
                &request.reason,
                &request.request_hash,
                &request.last_run_id,
            );
            Some((namespace?, id?, verdict?))
        })?;
        let approval = self.record_verdict(caller, &namespace, id, verdict).await?;
        Ok(proto::DecideResponse { approval: Some(approval) })
    }

    /// Records a verdict if the caller may give it, and returns the approval afterwards.
    pub async fn record_verdict(
        &self,
        caller: Caller,
        namespace: &Namespace,
        id: Uuid,
        verdict: NewVerdict,
    ) -> Result<proto::Approval, Error> {
        let NewVerdict { decision, allow_retry, reason, request_hash, last_run, signature } =
            verdict;
        let input =
            VerdictInput { decision, reason, request_hash, last_run, allow_retry, signature };
        // A reload can change the caller's groups or alias, so each attempt rebuilds the command.
        self.command(caller, Rpc::Decide, namespace, id, |caller| caller.verdict(input.clone()))
            .await
    }
}
