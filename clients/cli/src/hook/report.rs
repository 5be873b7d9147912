//! After a tool: reports the result of an approved call.

use approval_client::proto::{self, ReportResultRequest};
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
        let Some(result) = stated_result(self.agent, &event, &call) else { return Ok(()) };
        on_this_thread(self.send(running.approval_id, result))
    }

    async fn send(
        self,
        approval_id: String,
        result: proto::OperationResult,
    ) -> Result<(), CommandFailure> {
        let authority = self.connection.open().await?;
        let request = ReportResultRequest {
            namespace: authority.namespace.clone(),
            approval_id,
            result: result.into(),
            // The output could hold secrets.
            detail: String::new(),
        };
        authority
            .call(request, async |mut approvals, request| approvals.report_result(request).await)
            .await?;
        Ok(())
    }
}

/// The result, if the agent states one in the event's name or in a field. The tool's output is
/// never parsed, because the command controls it.
fn stated_result(
    agent: Agent,
    event: &ToolEvent,
    call: &ToolCall,
) -> Option<proto::OperationResult> {
    let has_failed = match event.name.as_str() {
        "PostToolUseFailure" => true,
        "PostToolUse" => event.tool_response["isError"] == true,
        "AfterTool" => !event.tool_response["error"].is_null(),
        _ => return None,
    };

    // An MCP tool reports any exception as an error, even one after its work was done. Not every
    // agent's names tell such tools from its own.
    if event.is_interrupt == Some(true) || has_failed && call.command.is_none() {
        return Some(proto::OperationResult::Unknown);
    }
    if has_failed {
        return Some(proto::OperationResult::Failed);
    }

    let has_succeeded = call.command.is_none()
        || match agent {
            // Claude Code also moves a command to the background when it takes too long.
            Agent::Claude | Agent::Qwen => {
                !call.runs_in_background() && event.tool_response["backgroundTaskId"].is_null()
            }
            // These send the same event for any exit code.
            Agent::Codex | Agent::Gemini | Agent::Copilot => false,
            // Kimi Code 2.1.0 sends the same event when it moves a slow command to the background.
            Agent::Kimi => false,
        };
    has_succeeded.then_some(proto::OperationResult::Succeeded)
}
