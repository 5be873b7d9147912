//! The calls to the authority: `Check` for a line of the client, and `ReportResult`.

use std::time::Duration;

use approval_api::{
    escape::Sentence,
    names::{OnBehalfOf, Text},
    proto::{self, NAMESPACE_KEY, ReportResultRequest},
};
use approval_cli::authority::Authority;
use approval_client::Fault;
use approval_core::{approval::gate::Consumes, policy::routes::Transport};
use prost::Message;
use prost_types::value::Kind;
use serde_json::Value;
use tonic::{Code, Request, Status, codegen::Bytes, transport::Channel};
use uuid::Uuid;

use super::log;
use crate::{
    proto::envoy::{
        self, AttributeContext, CheckRequest, CheckResponse, HeaderValueOption,
        authorization_client::AuthorizationClient, check_response::HttpResponse,
    },
    proxy::{
        extensions::Extensions,
        response::{APPROVAL_ID_HEADER, NAMESPACE_FIELD, RejectionKind, STATUS_HEADER},
    },
};

/// A line that needs a check must be shorter. The authority accepts requests of 512 KiB.
pub(super) const MAX_BODY_BYTES: usize = 500 * 1024;

pub(super) struct Checker {
    authority: Authority,
    /// What every check states.
    extensions: Extensions,
}

/// The authority's decision about a line. Each `message` tells a model why its call did not run.
pub(super) enum Checked {
    /// Forward the line now, once.
    Pass(Option<ConsumedApproval>),
    Pending {
        approval: Uuid,
        message: String,
    },
    /// A check that may consume would pass: by this approval, or else by a case or a budget.
    Ready {
        approval: Option<Uuid>,
        message: String,
    },
    /// Also if there was no valid answer.
    Refused {
        message: String,
    },
}

pub(super) struct ConsumedApproval {
    namespace: String,
    id: Uuid,
}

impl Checked {
    pub(super) fn refused(why: impl std::fmt::Display) -> Self {
        Self::Refused { message: not_executed(why) }
    }
}

pub(super) fn not_executed(why: impl std::fmt::Display) -> String {
    format!("Nothing was executed: {why}.")
}

impl Checker {
    pub(super) fn new(authority: Authority, user: OnBehalfOf, backend: Option<String>) -> Self {
        let extensions = Extensions {
            backend,
            user: Some(user),
            transport: Transport::McpStdio,
            max_body_bytes: Some(MAX_BODY_BYTES),
            ..Extensions::default()
        };
        Self { authority, extensions }
    }

    /// Asks about a line. Transient failures are retried for `wait` and a few seconds more.
    pub(super) async fn check(
        &self,
        line: &Bytes,
        warning: Option<&Text>,
        consumes: Consumes,
        wait: Duration,
    ) -> Checked {
        // Never the call's own id: a client that repeated it would replay the approval.
        let request_id = consumes.may_consume().then(|| Uuid::new_v4().to_string());
        let warning = warning.cloned();
        let extensions = Extensions { warning, request_id, consumes, ..self.extensions.clone() };
        let request = |wait| {
            let http = envoy::HttpRequest { raw_body: line.clone(), ..Default::default() };
            let attributes = AttributeContext {
                request: Some(envoy::Request { http: Some(http) }),
                context_extensions: Extensions { wait, ..extensions.clone() }.to_map(),
                ..Default::default()
            };
            CheckRequest { attributes: Some(attributes) }
        };
        let send = |channel, request| self.send(channel, request);
        match self.authority.gate.call_service(wait, request, send).await {
            Ok(checked) => checked,
            Err(fault) => {
                let server = &self.authority.server;
                log(format_args!("{server}: {}", Sentence(&fault.to_string())));
                match fault {
                    Fault::Unreachable(_) => Checked::refused(format_args!(
                        "the approval authority at {server} cannot be reached"
                    )),
                    fault => Checked::refused(fault),
                }
            }
        }
    }

    async fn send(
        &self,
        channel: Channel,
        mut request: Request<CheckRequest>,
    ) -> Result<tonic::Response<Checked>, Status> {
        // The policy chooses the namespace. A proxy in front of several authorities routes by this.
        let namespace = &self.authority.namespace;
        if !namespace.is_empty() {
            let namespace = namespace.parse();
            let namespace =
                namespace.map_err(|_| Status::invalid_argument("invalid --namespace"))?;
            request.metadata_mut().insert(NAMESPACE_KEY, namespace);
        }
        let response = AuthorizationClient::new(channel).check(request).await?;
        read(response.into_inner()).map(tonic::Response::new)
    }

    /// Reports the result of an approved call. A failure is only logged.
    pub(super) async fn report(
        &self,
        ConsumedApproval { namespace, id }: ConsumedApproval,
        result: proto::Result,
        detail: &str,
    ) {
        let (approval_id, detail) = (id.to_string(), detail.to_owned());
        let request = ReportResultRequest { namespace, approval_id, result: result.into(), detail };
        let reported = self.authority.gate.call(request, |mut approvals, request| async move {
            approvals.report_result(request).await
        });
        if let Err(fault) = reported.await {
            log(format_args!("cannot report the result of {id}: {}", Sentence(&fault.to_string())));
        }
    }
}

/// Reads a response. An unavailable database becomes an error, so that the check is retried.
fn read(response: CheckResponse) -> Result<Checked, Status> {
    let CheckResponse { status, http_response, dynamic_metadata } = response;
    let is_ok = status.is_some_and(|status| status.code == i32::from(Code::Ok));
    let denied = match http_response {
        Some(HttpResponse::OkResponse(ok)) if is_ok => {
            let namespace = dynamic_metadata.and_then(namespace).unwrap_or_default();
            let approval = approval_id(&ok.headers).map(|id| ConsumedApproval { namespace, id });
            return Ok(Checked::Pass(approval));
        }
        Some(HttpResponse::DeniedResponse(denied)) => denied,
        Some(HttpResponse::OkResponse(_)) | None => {
            return Ok(Checked::refused("the authority gave no valid answer"));
        }
    };
    let body: Value = serde_json::from_str(&denied.body).unwrap_or_default();
    let Some(message) = body.pointer("/result/content/0/text").and_then(Value::as_str) else {
        // The line is not a valid tool call.
        return Ok(Checked::refused(body["reason"].as_str().unwrap_or("the authority refused it")));
    };
    let message = message.to_owned();
    let is = |kind: RejectionKind| header(&denied.headers, STATUS_HEADER) == Some(kind.label());
    match approval_id(&denied.headers) {
        _ if is(RejectionKind::Unavailable) => Err(Status::unavailable(message)),
        Some(approval) if is(RejectionKind::Pending) => Ok(Checked::Pending { approval, message }),
        approval if is(RejectionKind::Ready) => Ok(Checked::Ready { approval, message }),
        _ => Ok(Checked::Refused { message }),
    }
}

fn header<'a>(headers: &'a [HeaderValueOption], name: &str) -> Option<&'a str> {
    let mut headers = headers.iter().filter_map(|option| option.header.as_ref());
    headers.find(|header| header.key == name).map(|header| header.value.as_str())
}

fn approval_id(headers: &[HeaderValueOption]) -> Option<Uuid> {
    header(headers, APPROVAL_ID_HEADER)?.parse().ok()
}

fn namespace(metadata: proto::Struct) -> Option<String> {
    let mut metadata = prost_types::Struct::decode(metadata.as_encoded()).ok()?;
    match metadata.fields.remove(NAMESPACE_FIELD)?.kind? {
        Kind::StringValue(namespace) => Some(namespace),
        _ => None,
    }
}
