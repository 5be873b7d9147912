//! `GetHttpRequestStatus`: what became of a held request, for the status URL of a proxy.

use std::time::Duration;

use approval_api::{
    ext_authz::MAX_STATUS_WAIT,
    names::OnBehalfOf,
    proto::{
        GetHttpRequestStatusRequest, GetHttpRequestStatusResponse,
        get_http_request_status_response::Status,
    },
    question,
};
use approval_core::{
    approval::{Approval, CancelCause, Operation, State},
    error::Error,
};
use approval_routes::REQUEST_FIELD;
use approval_service::{
    extension::auth::Caller,
    proto::fields::FieldParser,
    rpc::own_request::{OwnRequest, OwnRequestQuery},
    transport::auth_layer::AuthenticatedCall,
};
use jiff::Timestamp;
use serde_json::Value;

use super::{
    AuthorizationService,
    adapters::required,
    response::{approval_place, result_sentence},
};

impl AuthorizationService {
    pub(super) async fn status(
        &self,
        AuthenticatedCall { caller, slot }: AuthenticatedCall,
        deadline: Option<Duration>,
        request: GetHttpRequestStatusRequest,
    ) -> Result<GetHttpRequestStatusResponse, Error> {
        let query = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let id = fields.approval_id(&request.approval_id);
            let backend = fields.check("backend", required(request.backend));
            let user = fields.check("on_behalf_of", OnBehalfOf::parse(&request.on_behalf_of));
            let wait = fields.wait(request.wait);

            let sender = Sender { backend: backend?, user: user? };
            Some(OwnRequestQuery {
                namespace: namespace?,
                id: id?,
                is_match: move |proxy: &Caller, operation: &Operation| {
                    sender.has_sent(proxy, operation)
                },
                wait: wait?,
            })
        })?;

        let request = self.approvals.own_request(deadline, &slot, caller, query).await?;
        slot.complete();
        Ok(describe(&request, Timestamp::now()))
    }
}

/// Who asks. The proxy's principal owns the requests of all its users and backends.
struct Sender {
    backend: String,
    user: OnBehalfOf,
}

impl Sender {
    fn has_sent(&self, proxy: &Caller, operation: &Operation) -> bool {
        let backend = proxy.policy().backends().get(Some(&self.backend));
        let context: Value = serde_json::from_str(operation.context.as_str()).unwrap_or_default();
        backend.is_ok_and(|backend| backend.principals.selects(proxy.principal()))
            && operation.on_behalf_of.as_ref() == Some(&self.user)
            && context[REQUEST_FIELD]["backend"] == self.backend
    }
}

fn describe(
    OwnRequest { approval, url }: &OwnRequest,
    now: Timestamp,
) -> GetHttpRequestStatusResponse {
    let mut reason = String::new();
    let (status, explanation) = match approval.state() {
        _ if approval.has_expired(now) => closed("has expired"),
        State::Pending => (Status::Pending, pending(approval, url)),
        State::Approved => {
            let end = approval.status.expire_time.strftime("%Y-%m-%d %H:%M UTC");
            let advice = format!(
                "The request is approved, but has not been executed. Send the same request again \
                 before {end}."
            );
            (Status::Approved, advice)
        }
        State::Consumed => {
            let result = result_sentence(approval.status.result);
            let advice = format!("The request was let through, so do not send it again. {result}.");
            (Status::Used, advice)
        }
        State::Denied => {
            let closing = approval.closing().and_then(|closing| closing.reason);
            reason = closing.map(String::from).unwrap_or_default();
            denied(approval, &reason)
        }
        State::Expired => closed("has expired"),
        State::Withdrawn => closed("was withdrawn"),
        State::Revoked => closed("was revoked"),
        State::Cancelled => match approval.cancellation() {
            // The database may have lost the commit that used the approval.
            Some(cause @ CancelCause::Restore) => closed(&format!(
                "was cancelled, because {cause}. If you have repeated the request before, check \
                 whether it took effect"
            )),
            Some(cause) => closed(&format!("was cancelled, because {cause}")),
            None => closed("was cancelled"),
        },
    };

    GetHttpRequestStatusResponse { status: status.into(), reason, explanation }
}

fn pending(approval: &Approval, url: &str) -> String {
    let place =
        approval_place(approval.request.namespace.as_str(), &approval.id().to_string(), url);
    format!(
        "The request is still pending. To wait for the decision, GET this URL with ?wait={}. A \
         person must approve it {place}",
        MAX_STATUS_WAIT.as_secs()
    )
}

fn denied(approval: &Approval, reason: &str) -> (Status, String) {
    let by_reviewer = approval.is_decided_by_reviewer();
    if approval.is_change_requested() {
        let asked = question::asked(question::author(by_reviewer), reason, question::ADVICE);
        return (Status::ChangeRequested, asked);
    }
    let reason = question::quote(reason);
    let who = if by_reviewer { "A program" } else { "A person" };
    (Status::Denied, format!("{who} denied the request: {reason}. Do not send it again."))
}

fn closed(how: &str) -> (Status, String) {
    let advice =
        format!("The request for approval {how}. If you send it again, it needs a new approval.");
    (Status::Closed, advice)
}
