//! The calls to the authority: `Check` for a line of the client, and `ReportResult`.

use std::time::Duration;

use approval_api::{
    escape::Sentence,
    names::{OnBehalfOf, Text},
    proto,
};
use approval_cli::authority::Authority;
use approval_client::Error;
use approval_core::{approval::gate::Consumes, policy::routes::Transport};
use serde_json::Value;
use tonic::{Status, codegen::Bytes};
use uuid::Uuid;

use super::log;
use crate::{
    commands::check_call::{self, ConsumedApproval, Decision, approval_id, header},
    proto::envoy::{self, AttributeContext, CheckRequest},
    proxy::{
        extensions::Extensions,
        response::{RejectionKind, STATUS_HEADER},
    },
};

/// A line that needs a check must be shorter. The authority accepts requests of 512 KiB.
pub(super) const MAX_BODY_BYTES: usize = 500 * 1024;

pub(super) struct Checker {
    authority: Authority,
    /// The context extensions that every check sends.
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
    /// A check that may consume would pass: through this approval, or else through a case or a
    /// budget.
    Ready {
        approval: Option<Uuid>,
        message: String,
    },
    /// Also used if there was no valid response.
    Refused {
        message: String,
    },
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

    /// Checks a line. Transient failures are retried for `wait` and a few seconds more.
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
        let send = |channel, request| async move {
            let response = check_call::send(&self.authority, channel, request).await?;
            read(response.into_inner().into()).map(tonic::Response::new)
        };
        match self.authority.gate.call_service(wait, request, send).await {
            Ok(checked) => checked,
            Err(error) => {
                let server = &self.authority.server;
                log(format_args!("{server}: {}", Sentence(&error.to_string())));
                match error {
                    Error::Unavailable(_) => Checked::refused(format_args!(
                        "the approval authority at {server} cannot be reached"
                    )),
                    error => Checked::refused(error),
                }
            }
        }
    }

    /// Reports the result of an approved call. A failure is only logged.
    pub(super) async fn report(
        &self,
        approval: ConsumedApproval,
        result: proto::Result,
        detail: &str,
    ) {
        if let Err(error) = approval.report(&self.authority, result, detail).await {
            let id = approval.id;
            log(format_args!("cannot report the result of {id}: {}", Sentence(&error.to_string())));
        }
    }
}

/// Reads a response. An unavailable database becomes an error, so that the check is retried.
fn read(decision: Decision) -> Result<Checked, Status> {
    let denied = match decision {
        Decision::Pass(_, approval) => return Ok(Checked::Pass(approval)),
        Decision::Reject(denied) => denied,
        Decision::Invalid => return Ok(Checked::refused("the authority gave no valid answer")),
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
