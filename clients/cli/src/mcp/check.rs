//! The calls to the authority: `CheckToolCall` for a line of the client, and `ReportResult`.

use std::time::Duration;

use approval_api::{
    escape::Sentence,
    names::{OnBehalfOf, Text},
    next_step::{self, NextStep},
    proto::{
        NAMESPACE_KEY, OperationResult, ReportResultRequest,
        v1alpha::{CheckToolCallRequest, CheckToolCallResponse, ToolCallOutcome},
    },
};
use approval_client::Error;
use approval_core::approval::gate::Consumes;
use tonic::{Request, Response, Status, codegen::Bytes, transport::Channel};
use uuid::Uuid;

use super::log;
use crate::{authority::Authority, v1alpha::tool_call_service_client::ToolCallServiceClient};

/// A line that needs a check must be shorter. The authority accepts requests of 512 KiB.
pub(super) const MAX_MESSAGE_BYTES: usize = 500 * 1024;

pub(super) struct Checker {
    authority: Authority,
    user: OnBehalfOf,
    backend: String,
}

#[derive(Clone)]
pub(super) struct ApprovalName {
    pub(super) namespace: String,
    pub(super) id: Uuid,
}

/// The result of an approved call.
pub(super) struct Report {
    pub(super) result: OperationResult,
    /// The evidence. It never quotes the server's text, which can hold secrets.
    detail: String,
}

impl Report {
    pub(super) fn succeeded(detail: impl Into<String>) -> Self {
        Self { result: OperationResult::Succeeded, detail: detail.into() }
    }

    pub(super) fn failed(detail: impl Into<String>) -> Self {
        Self { result: OperationResult::Failed, detail: detail.into() }
    }

    pub(super) fn unknown(detail: impl Into<String>) -> Self {
        Self { result: OperationResult::Unknown, detail: detail.into() }
    }
}

/// The authority's decision about a line. Each `message` tells a model why its call did not run.
pub(super) enum Checked {
    /// Forward the line now, once.
    Pass(Option<ApprovalName>),
    Pending {
        approval: ApprovalName,
        message: String,
        /// The call's status for the user, while it waits or is a task.
        task_message: String,
    },
    /// A check that may consume would pass: through this approval, or else through a case or a
    /// budget.
    Ready { approval: Option<ApprovalName>, message: String },
    /// A failover or a restore has ended the approval that the check named.
    Lost { message: String },
    /// No decision, because of an outage or an expired credential. A check that may consume may
    /// have done so.
    Unavailable { message: String },
    /// The call is refused, or the authority gave no valid response.
    Refused { message: String },
}

impl Checked {
    pub(super) fn refused(why: impl std::fmt::Display) -> Self {
        Self::Refused { message: not_executed(why, NextStep::TellUser) }
    }
}

pub(super) fn not_executed(why: impl std::fmt::Display, step: NextStep<'_>) -> String {
    next_step::refusal(format_args!("This attempt was not executed: {why}"), step)
}

impl Checker {
    pub(super) fn new(authority: Authority, user: OnBehalfOf, backend: String) -> Self {
        Self { authority, user, backend }
    }

    /// Checks a line. Transient failures are retried for `wait` and a few seconds more.
    ///
    /// A check with the same `request_id` replays a consumed approval, so the client must never
    /// choose it.
    pub(super) async fn check(
        &self,
        line: &Bytes,
        warning: Option<&Text>,
        consumes: Consumes,
        request_id: Uuid,
        wait: Duration,
    ) -> Checked {
        let Ok(message) = str::from_utf8(line) else {
            return Checked::refused("the line is not UTF-8");
        };

        let request = |wait: Duration| CheckToolCallRequest {
            message: message.to_owned(),
            backend: self.backend.clone(),
            on_behalf_of: self.user.to_string(),
            consume: consumes.may_consume(),
            approval_id: consumes.named().map(|id| id.to_string()).unwrap_or_default(),
            request_id: request_id.to_string(),
            wait: wait.try_into().ok(),
            warning: warning.map(ToString::to_string).unwrap_or_default(),
        };
        let response = self
            .authority
            .gate
            .call_service(wait, request, |channel, request| self.send(channel, request));
        match response.await {
            // A call can also name an approval itself, and would name it again.
            Ok(response) if response.may_ask_again && consumes.named().is_some() => {
                Checked::Lost { message: response.explanation }
            }
            Ok(response) => read(response),
            Err(error) => self.read_error(error, consumes).await,
        }
    }

    async fn send(
        &self,
        channel: Channel,
        mut request: Request<CheckToolCallRequest>,
    ) -> Result<Response<CheckToolCallResponse>, Status> {
        // A load balancer in front of several authorities routes by this header.
        if !self.authority.namespace.is_empty() {
            let namespace = self
                .authority
                .namespace
                .parse()
                .map_err(|_| Status::invalid_argument("invalid --namespace"))?;
            request.metadata_mut().insert(NAMESPACE_KEY, namespace);
        }
        ToolCallServiceClient::new(channel).check_tool_call(request).await
    }

    /// Logs why the check failed, and words that for the model.
    async fn read_error(&self, error: Error, consumes: Consumes) -> Checked {
        let server = &self.authority.server;
        log(format_args!("{server}: {}", Sentence(&error.to_string())));

        if let Some(workspaces) = self.authority.where_to_request(&error).await {
            // The policy may have put the tool into another namespace.
            let namespace = self.authority.in_namespace();
            return Checked::refused(format_args!("{error}; {namespace}, {workspaces}"));
        }

        let unreachable = format!("the approval authority at {server} cannot be reached");
        let why = match (error, consumes) {
            (Error::Unavailable(_), Consumes::Only(id)) => {
                format!("{unreachable}, and may have consumed approval {id}")
            }
            (Error::Unavailable(_), _) => unreachable,
            (error @ Error::Unauthenticated(_), _) => error.to_string(),
            (error, _) => return Checked::refused(error),
        };
        Checked::Unavailable { message: not_executed(why, NextStep::TellUser) }
    }

    /// Reports the result of an approved call. A failure is only logged.
    pub(super) async fn report(&self, approval: ApprovalName, report: Report) {
        let request = ReportResultRequest {
            namespace: approval.namespace,
            approval_id: approval.id.to_string(),
            result: report.result.into(),
            detail: report.detail,
        };
        if let Err(error) = self.authority.gate.report_result(request).await {
            let id = approval.id;
            log(format_args!("cannot report the result of {id}: {}", Sentence(&error.to_string())));
        }
    }
}

/// An outcome that this version does not know refuses the line.
fn read(response: CheckToolCallResponse) -> Checked {
    let outcome = response.outcome();
    let CheckToolCallResponse {
        approval_id, namespace, explanation: message, task_message, ..
    } = response;
    let approval = (!approval_id.is_empty()).then(|| Uuid::try_parse(&approval_id)).transpose();
    match (outcome, approval.map(|id| id.map(|id| ApprovalName { namespace, id }))) {
        (ToolCallOutcome::Allowed, Ok(approval)) => Checked::Pass(approval),
        (ToolCallOutcome::Pending, Ok(Some(approval))) => {
            Checked::Pending { approval, message, task_message }
        }
        (ToolCallOutcome::Ready, Ok(approval)) => Checked::Ready { approval, message },
        (ToolCallOutcome::Denied | ToolCallOutcome::Refused, _) => Checked::Refused { message },
        (ToolCallOutcome::Unspecified | ToolCallOutcome::Pending, _) | (_, Err(_)) => {
            Checked::refused("the authority gave no valid answer")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_outcome_or_invalid_approval_refuses() {
        for (outcome, id, is_refused) in
            [(1, "", false), (0, "", true), (99, "", true), (1, "7", true), (2, "", true)]
        {
            let approval_id = id.to_owned();
            let response = CheckToolCallResponse { outcome, approval_id, ..Default::default() };
            assert_eq!(matches!(read(response), Checked::Refused { .. }), is_refused, "{outcome}");
        }
    }
}
