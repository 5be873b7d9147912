//! After a tool: reports the result of an approved call.

use approval_client::proto::{OperationResult, ReportResultRequest};
use clap::Args;

use super::{
    agent::Agent,
    message,
    payload::{self, ToolCall, ToolEvent},
    session::Session,
};
use crate::{authority::ConnectionArgs, exit::CommandFailure, runtime::on_this_thread};

#[derive(Args)]
#[command(after_help = "Examples:\n  approvalctl hook report claude --token-file agent.token")]
pub(super) struct Report {
    /// The agent that runs the hook.
    agent: Agent,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Report {
    pub(super) fn run(self) -> Result<(), CommandFailure> {
        let event: ToolEvent = payload::read()?;
        let call = event.call()?;
        let Some(running) = Session::new(event.session_id.as_deref()).take_running(&call) else {
            return Ok(());
        };
        // These two drop the comments that the gate printed before the tool.
        if matches!(self.agent, Agent::Gemini | Agent::Qwen) {
            message::print_permission(&event.name, &running.comments, false);
        }
        let Some((result, detail)) = stated_result(&event, &call) else { return Ok(()) };
        on_this_thread(self.send(running.approval_id, result, detail))
    }

    async fn send(
        self,
        approval_id: String,
        result: OperationResult,
        detail: &str,
    ) -> Result<(), CommandFailure> {
        let authority = self.connection.open().await?;
        let request = ReportResultRequest {
            namespace: authority.namespace.clone(),
            approval_id,
            result: result.into(),
            detail: detail.to_owned(),
        };
        authority
            .call(request, async |mut approvals, request| approvals.report_result(request).await)
            .await?;
        Ok(())
    }
}

/// The result and its detail, if the agent states a result in the event's name or in a field. The
/// tool's output is never parsed or reported, because the tool controls it and it can hold secrets.
fn stated_result(event: &ToolEvent, call: &ToolCall) -> Option<(OperationResult, &'static str)> {
    let has_error = match event.name.as_str() {
        "PostToolUseFailure" => true,
        "PostToolUse" => event.response_field("isError") == Some("true"),
        "AfterTool" => event.response_field("error").is_some_and(|error| error != "null"),
        _ => return None,
    };

    if event.is_interrupt == Some(true) {
        return Some((OperationResult::Unknown, "the call was interrupted"));
    }

    // A shell exits with the code of its last step, which need not be the dangerous one:
    // `git push --force | tail` succeeds even if the remote refuses the push.
    if call.command.is_some() {
        return None;
    }

    // An MCP tool reports any exception as an error, even one after its work was done. Not every
    // agent's names tell such tools from its own.
    if has_error {
        return Some((OperationResult::Unknown, "the tool returned an error"));
    }

    if call.runs_in_background() {
        return None;
    }
    Some((OperationResult::Succeeded, "the tool returned no error"))
}
