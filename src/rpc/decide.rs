//! `Decide`: an approver's verdict.

use std::sync::Arc;

use approval_engine::auth::Caller;
use approval_api::{names::Text, proto};
use approval_core::{approval::Decision, error::Error};

use super::ApprovalService;
use crate::proto::fields::FieldParser;

impl ApprovalService {
    pub(crate) async fn decide(
        self: Arc<Self>,
        caller: Caller,
        request: proto::DecideRequest,
    ) -> Result<proto::DecideResponse, Error> {
        let mut fields = FieldParser::default();
        let namespace = fields.namespace(&request.namespace);
        let id = fields.approval_id(&request.approval_id);
        let decision = fields.decision(request.decision);
        let reason = match decision {
            Some(Decision::Deny) => {
                fields.required_text("reason", &request.reason, "is required to deny")
            }
            Some(Decision::Approve) | None => fields.check("reason", Text::parse(&request.reason)),
        };
        let request_hash = fields.request_hash(&request.request_hash);
        let last_run = fields.last_run_id(&request.last_run_id);
        let allow_retry = match (decision, request.allow_retry) {
            (Some(Decision::Approve), true) => Err("is only valid with DECISION_DENY".to_owned()),
            (_, allow_retry) => Ok(allow_retry),
        };
        let allow_retry = fields.check("allow_retry", allow_retry);
        let (
            Some(namespace),
            Some(id),
            Some(decision),
            Some(reason),
            Some(request_hash),
            Some(last_run),
            Some(allow_retry),
        ) = (namespace, id, decision, reason, request_hash, last_run, allow_retry)
        else {
            return Err(fields.into_error());
        };
        let command = |caller: &Caller| {
            caller.verdict(decision, reason.clone(), request_hash, last_run, allow_retry)
        };
        let approval = self.command(caller, &namespace, id, command).await?;
        Ok(proto::DecideResponse { approval: Some(approval) })
    }
}
