//! At the end of a turn: waits for a decision on the session's held calls, and resumes the agent.
//!
//! It only reads approvals. The model repeats the call, and the gate checks it again.

use std::time::Duration;

use approval_api::ask_again::{KeySource, RequestEnd};
use approval_client::proto::{Approval, ApprovalState, GetApprovalRequest};
use clap::Parser;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::{BLOCKING_EXIT, agent::Agent, ignore, message, payload, session::Session};
use crate::{
    authority::{Authority, ConnectionArgs},
    exit::{CommandFailure, Exit},
    output::{describe::operation, plain, print_stderr},
    runtime::on_this_thread,
    wait::Changes,
};

#[derive(Parser)]
#[command(after_help = "Examples:\n  approvalctl hook wake claude --token-file agent.token")]
pub(super) struct Wake {
    /// The agent that runs the hook: claude or codex.
    #[arg(hide_possible_values = true)]
    agent: Agent,
    /// How long to wait for a decision, at most 24h.
    #[arg(long, value_name = "DURATION", value_parser = crate::wait::up_to_a_day, default_value = "24h")]
    pub(super) wait: Duration,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Deserialize)]
struct StopEvent {
    session_id: String,
    /// Set by Cursor, which runs Claude Code's hooks.
    cursor_version: Option<String>,
}

impl Wake {
    /// Fails only in order to wake Claude Code, which is woken by an exit code.
    pub(super) fn run(self) -> Result<(), CommandFailure> {
        let agent = self.agent;
        match on_this_thread(self.wait_for_decisions()) {
            Err(failure) => ignore(failure),
            Ok(None) => Ok(()),
            Ok(Some(text)) if agent == Agent::Claude => {
                print_stderr(&text);
                Err(CommandFailure::already_reported(BLOCKING_EXIT))
            }
            Ok(Some(text)) => {
                let output = json!({ "decision": "block", "reason": text });
                plain(&format!("{output}\n")).or_else(|error| ignore(error.into()))
            }
        }
    }

    /// Returns the message for the model as soon as any request is decided.
    async fn wait_for_decisions(self) -> Result<Option<String>, CommandFailure> {
        let StopEvent { session_id, cursor_version } = payload::read()?;
        if cursor_version.is_some() {
            // Cursor would wait for this hook, and then ignore its exit code.
            return Ok(None);
        }

        let session = Session::new(Some(&session_id));
        if self.agent == Agent::Codex {
            // Codex 0.177.3 returns control to the model after a call has waited for 30 s. If the
            // model then ends its turn, the call is cancelled without a result.
            session.adopt_waiting();
        }
        if session.pending().is_empty() {
            return Ok(None);
        }

        let authority = self.connection.open().await?;
        let mut changes = Changes::new(&authority, Instant::now() + self.wait);
        // Set after the first call to the authority. Claude Code starts one more of these processes
        // after every turn, and the newest one waits.
        let mut waiter = None;
        loop {
            let mut messages = Vec::new();
            let mut problem = None;
            for id in session.pending() {
                match find(&authority, &id).await {
                    Ok(found) => {
                        waiter.get_or_insert_with(|| session.become_waiter());
                        let state = found.as_ref().map(Approval::state);
                        if state != Some(ApprovalState::Pending) && session.take_pending(&id) {
                            messages.extend(announcement(self.agent, &id, found.as_ref()));
                        }
                    }
                    Err(failure) if failure.exit == Exit::TryAgain => {
                        // A long wait survives restarts. But only Claude Code waits in the
                        // background, and an outage must not block every turn of Codex.
                        if waiter.is_none() && self.agent != Agent::Claude {
                            return Err(failure);
                        }
                        waiter.get_or_insert_with(|| session.become_waiter());
                        break;
                    }
                    // For example, a rejected token. The call stays held, for the next turn.
                    Err(failure) => problem = Some(failure),
                }
            }

            if !messages.is_empty() {
                return Ok(Some(messages.join("\n\n")));
            }
            if let Some(failure) = problem {
                return Err(failure);
            }

            let pending = session.pending();
            if pending.is_empty()
                || !changes.next(&pending).await
                || waiter.as_ref().is_some_and(|id| session.has_other_waiter(id))
            {
                return Ok(None);
            }
        }
    }
}

/// `None` only if the authority says that the approval does not exist.
async fn find(authority: &Authority, id: &str) -> Result<Option<Approval>, CommandFailure> {
    let request =
        GetApprovalRequest { namespace: authority.namespace.clone(), approval_id: id.to_owned() };
    match authority.gate.get_approval(request).await {
        Ok(approval) => Ok(Some(approval)),
        Err(error) if error.reason() == "APPROVAL_NOT_FOUND" => Ok(None),
        Err(error) => Err(authority.failure(error)),
    }
}

fn announcement(agent: Agent, id: &str, found: Option<&Approval>) -> Option<String> {
    // The session forgets a request when a call is allowed, so this call has not run.
    let end = found.map_or(RequestEnd::NotFound, RequestEnd::of_approval);
    if end.should_ask_again(KeySource::Generated) {
        return Some(message::ask_again(&found.map_or_else(|| id.to_owned(), operation)));
    }

    let approval = found?;
    match approval.state() {
        ApprovalState::Approved => Some(message::repeat(approval)),
        ApprovalState::Denied => {
            // Codex presents the message as the user's own words.
            let reason = if agent == Agent::Claude { approval.denial_reason() } else { "" };
            Some(message::denied(approval, reason))
        }
        ApprovalState::Expired => Some(message::closed(approval, "has expired")),
        ApprovalState::Withdrawn => Some(message::closed(approval, "was withdrawn")),
        ApprovalState::Revoked => Some(message::closed(approval, "was revoked")),
        ApprovalState::Cancelled => {
            let what = format!("was cancelled ({})", approval_display::why_cancelled(approval));
            Some(message::closed(approval, &what))
        }
        ApprovalState::Consumed | ApprovalState::Pending | ApprovalState::Unspecified => None,
    }
}
