//! Before a tool: asks the authority whether the call may run.

use std::{
    io::{self, Write},
    os::unix::process::parent_id,
    time::Duration,
};

use approval_api::ask_again::{self, KeySource};
use approval_client::{
    ApprovalError, Error, Operation, User,
    answer::{self, Answer},
    proto::{Approval, ApprovalState},
};
use clap::{Args, builder::NonEmptyStringValueParser};
use regex::{RegexSet, RegexSetBuilder};
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    git, message,
    payload::{self, ToolCall, ToolEvent},
    reason, secrets,
    selection::Selection,
    session::{Running, Session},
};
use crate::{
    authority::{Authority, ConnectionArgs},
    environment::{state_dir, system_user},
    exit::{CommandFailure, Exit},
    output::print_stderr,
    runtime::on_this_thread,
    wait::{is_decided_by, should_ask_again},
};

/// The agents' names for the event before a tool. After it, a request would waste an approval.
const EVENTS: [&str; 4] = ["PreToolUse", "preToolUse", "BeforeTool", "pre_tool"];

/// The options that select calls and describe their requests.
#[derive(Args)]
pub(super) struct GateArgs {
    /// The workspace in which the agent works.
    // clap leaves the group of a struct with flattened fields empty, and `Hook` would find no gate.
    #[arg(long, group = "GateArgs")]
    pub(super) workspace: String,
    /// The person that the agent works for. The rule against self-approval depends on it [default:
    /// `install` asks; `hook` itself uses the system user]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(super) user: Option<String>,
    #[command(flatten)]
    pub(super) selection: Selection,
    /// Also hold other tools whose name matches this regular expression, such as
    /// '^(Write|Edit)$|^mcp__'; can be repeated [default: every tool that the agent sends to the
    /// hook, but `install` adds --shell-only]
    #[arg(long = "tool", value_name = "PATTERN")]
    pub(super) tools: Vec<String>,
    /// Let all tools pass that are not a shell.
    #[arg(long, conflicts_with = "tools")]
    pub(super) shell_only: bool,
    /// How long a call waits for a decision, at most 24h. The agent's timeout for the hook must be
    /// 30s longer.
    #[arg(long, value_name = "DURATION", value_parser = crate::wait::up_to_a_day, default_value = "30s")]
    pub(super) wait: Duration,
    /// Run an approved call without Claude Code's own permission prompt. All other calls keep it.
    #[arg(long)]
    pub(super) skip_agent_prompt: bool,
}

pub(super) enum Verdict {
    Allow,
    /// Refuses the call, with the reason for the model.
    Refuse(String),
}

impl GateArgs {
    /// Most calls need no approval, so the runtime and the connection start only after that is
    /// known.
    pub(super) fn run(self, connection: ConnectionArgs) -> Result<Verdict, CommandFailure> {
        let deadline = Instant::now() + self.wait;
        let parent = parent_id();
        let event: ToolEvent = payload::read()?;
        if !EVENTS.contains(&event.name.as_str()) {
            return Err(payload::invalid(format!("{:?} is not a pre-tool event", event.name)));
        }
        let call = event.call()?;
        if !self.selects(&call)? {
            return Ok(Verdict::Allow);
        }
        call.check_directory()?;

        let mut notice = None;
        let verdict =
            on_this_thread(self.ask(connection, event, call, deadline, parent, &mut notice))?;
        Ok(match (verdict, notice) {
            // Last, because Claude Code shows its user only the first line of a refusal.
            (Verdict::Refuse(reason), Some(notice)) => {
                Verdict::Refuse(format!("{reason}\n({notice})"))
            }
            (Verdict::Allow, Some(notice)) => {
                print_stderr(notice);
                Verdict::Allow
            }
            (verdict, None) => verdict,
        })
    }

    /// Sets `notice` if a failover or a restore made it ask again.
    async fn ask(
        self,
        connection: ConnectionArgs,
        event: ToolEvent,
        mut call: ToolCall,
        deadline: Instant,
        parent: u32,
        notice: &mut Option<&'static str>,
    ) -> Result<Verdict, CommandFailure> {
        let session = Session::new(event.session_id.as_deref());
        // An earlier identical call may have ended without an event. Do not attribute this call's
        // result to it.
        session.take_running(&call);

        call.starting_branch = git::starting_branch(&call)?;
        let masked = secrets::mask(&call, state_dir().as_deref())?;
        let authority = connection.open().await?;
        let operation = self.operation(&authority, call.action())?;
        let operation = operation.reason(reason::of(&masked).as_str()).context(&masked);
        let request = operation.validate()?;
        let (answer, url) = loop {
            // Never use the tool call's id as the key. The model chooses it, and a repeated key
            // would replay the approval and run the command again.
            let key = Uuid::new_v4().to_string();
            let response = match authority.gate.require_with_key(&request, &key).await {
                Ok(response) => response,
                Err(error) => return Ok(Verdict::Refuse(message::failed(&authority, error).await)),
            };
            let url = response.url.clone();
            let blocked_reason = response.blocked_reason.clone();
            let approval = match answer::validate(&request, response)? {
                Answer::Pending(approval) if !blocked_reason.is_empty() => {
                    return Ok(Verdict::Refuse(message::unapprovable(&approval, &blocked_reason)));
                }
                Answer::Pending(approval) => approval,
                answer => break (answer, url),
            };

            let record = session.add_waiting(&approval.id);
            let is_decided = is_decided_by(deadline, &authority, &approval.id).await;
            if record.is_some_and(|record| !session.take_waiting(&record)) {
                // The turn has ended, and `wake` has taken over.
                return Ok(Verdict::Refuse(message::held(&approval, &url)));
            }
            if !is_decided {
                break (Answer::Pending(with_new_verdicts(&authority, approval).await), url);
            }

            check_agent_is_waiting(parent)?;
            check_branch(&call, &authority, &approval.id).await?;
            match consume(&authority, operation.clone(), &approval.id).await {
                Ok(answer) => break (answer, url),
                Err(error) if should_ask_again(&error, KeySource::Generated) => {
                    *notice = Some(ask_again::NOTICE);
                }
                Err(error) => return Ok(Verdict::Refuse(message::failed(&authority, error).await)),
            }
        };

        match answer {
            Answer::Permitted(None) => Ok(Verdict::Allow),
            Answer::Permitted(Some(approval)) => {
                session.take_pending(&approval.id);
                let comments = message::comments(&approval);
                message::print_permission(&event.name, &comments, self.skip_agent_prompt);
                session.add_running(&call, &Running { approval_id: approval.id, comments });
                Ok(Verdict::Allow)
            }
            Answer::Pending(approval) => {
                session.add_pending(&approval.id);
                Ok(Verdict::Refuse(message::held(&approval, &url)))
            }
            Answer::Denied(denied) => {
                session.take_pending(&denied.approval.id);
                Ok(Verdict::Refuse(message::denied(&denied.approval, denied.reason())))
            }
        }
    }

    fn selects(&self, call: &ToolCall) -> Result<bool, CommandFailure> {
        if let Some(command) = &call.command {
            return self.selection.holds(call, command);
        }
        if self.tools.is_empty() {
            return Ok(!self.shell_only);
        }
        Ok(tool_patterns(&self.tools)?.is_match(&call.tool))
    }

    /// Checks the rules and the patterns, which a call reads only if it needs them.
    pub(super) fn validate(&self) -> Result<(), CommandFailure> {
        self.selection.validate()?;
        tool_patterns(&self.tools).map(drop)
    }

    /// An operation of this agent, without a context.
    pub(super) fn operation(
        &self,
        authority: &Authority,
        action: &str,
    ) -> Result<Operation, CommandFailure> {
        let user = self.user.clone().map_or_else(system_user, Ok)?;
        let operation = Operation::new(self.workspace.as_str(), action, User::named(user));
        Ok(match authority.namespace.as_str() {
            "" => operation,
            namespace => operation.namespace(namespace),
        })
    }

    /// The same options as command-line arguments.
    pub(super) fn to_arguments(&self) -> Vec<String> {
        let mut options = vec![format!("--workspace={}", self.workspace)];
        options.extend(self.user.iter().map(|user| format!("--user={user}")));
        options.extend(self.tools.iter().map(|pattern| format!("--tool={pattern}")));
        options.push(format!("--wait={}s", self.wait.as_secs()));
        options.extend(self.selection.to_arguments());
        options.extend(self.skip_agent_prompt.then(|| "--skip-agent-prompt".to_owned()));
        options.extend(self.shell_only.then(|| "--shell-only".to_owned()));
        options
    }
}

pub(super) fn tool_patterns(patterns: &[String]) -> Result<RegexSet, CommandFailure> {
    RegexSetBuilder::new(patterns).dot_matches_new_line(true).build().map_err(|error| {
        CommandFailure::new(Exit::Usage, format!("--tool is not a valid pattern: {error}"))
    })
}

/// Adds the approvals that arrived while the call waited. Best effort: only a message needs them.
async fn with_new_verdicts(authority: &Authority, mut approval: Box<Approval>) -> Box<Approval> {
    if approval.approvals_required > 1
        && let Ok(current) = authority.get(&approval.id).await
        && current.state() == ApprovalState::Pending
    {
        approval.verdicts = current.verdicts;
        approval.display_hints.get_or_insert_default().missing_approvers =
            current.display_hints.unwrap_or_default().missing_approvers;
    }
    approval
}

/// A hook outlives an agent that was killed or interrupted. It would then use up the approval for a
/// call that nobody runs.
fn check_agent_is_waiting(parent: u32) -> Result<(), CommandFailure> {
    // Agents ignore the empty line. Writing it fails if the pipe is closed.
    if parent_id() == parent && writeln!(io::stdout()).is_ok() {
        return Ok(());
    }
    Err(CommandFailure::new(Exit::Failure, "the agent is no longer waiting for this call"))
}

/// Fails if another branch was checked out during the wait. A denied request passes, because it
/// allows nothing and the model must read the denial.
async fn check_branch(
    call: &ToolCall,
    authority: &Authority,
    id: &str,
) -> Result<(), CommandFailure> {
    if git::starting_branch(call)? == call.starting_branch
        || authority.get(id).await.is_ok_and(|approval| approval.state() == ApprovalState::Denied)
    {
        return Ok(());
    }
    let why = "the Git branch changed while this call waited, and the request covers only the \
        earlier branch; check which branch you need before you repeat the call";
    Err(CommandFailure::new(Exit::StateChanged, why))
}

/// Consumes this approval and no other, so that an expired request is not made again.
async fn consume(authority: &Authority, operation: Operation, id: &str) -> Result<Answer, Error> {
    match authority.gate.require(operation).approval_id(id).await {
        Ok(permit) => Ok(Answer::Permitted(permit.approval().cloned().map(Box::new))),
        Err(ApprovalError::Pending(pending)) => Ok(Answer::Pending(pending.approval)),
        Err(ApprovalError::Denied(denied)) => Ok(Answer::Denied(denied)),
        Err(ApprovalError::Call(error)) => Err(error),
    }
}
