//! `watch`: shows events as they happen.

use std::io;

use approval_api::escape::quoted;
use approval_client::{
    proto::{
        Approval, BudgetUse, Event, EventType, Stop, WatchApprovalsRequest, WatchApprovalsResponse,
        WatchStart, Workspace, event::Subject,
    },
    subscribe::{Message, SubscriptionError},
};
use approval_display as display;
use approval_display::{ActorName, json, requester};
use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use jiff::Timestamp;

use crate::{
    authority::CommonArgs,
    exit::{CommandFailure, Exit},
    history::list::WorkspaceFilter,
    output::{
        self, LABEL, Output, colour,
        describe::{abbreviate, after, operation},
        print_stderr, times,
        wrap::wrapped,
    },
    workspace::names::{NameCache, WorkspaceNames},
};

#[derive(Args)]
#[command(after_help = "\
Runs until you interrupt it. If the connection is lost, it reconnects and resumes where it left \
off. If that happens while it lists the pending approvals, it lists them again. With --output \
json, each message is one line, whose \"cursor\" you can pass to --after.

Examples:
  approvalctl watch
  approvalctl watch --workspace acme --from now
  approvalctl watch --from oldest --output json | jq -c .event")]
pub struct Watch {
    /// Where to start.
    #[arg(long, value_enum, default_value_t, conflicts_with = "after")]
    from: StartFrom,
    /// Resume after the message with this cursor.
    #[arg(long, value_name = "CURSOR", value_parser = NonEmptyStringValueParser::new())]
    after: Option<String>,
    #[command(flatten)]
    workspace_filter: WorkspaceFilter,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Copy, Default, ValueEnum)]
enum StartFrom {
    /// The pending approvals, then new events.
    #[default]
    Pending,
    /// Only new events.
    Now,
    /// All retained events, oldest first.
    Oldest,
}

impl Watch {
    pub(crate) async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;
        self.workspace_filter.warn_about_names(&authority).await;

        let (workspace_ids, include_descendants) = self.workspace_filter.workspaces();
        let start = match (&self.after, self.from) {
            (Some(_), _) | (None, StartFrom::Now) => WatchStart::Unspecified,
            (None, StartFrom::Pending) => WatchStart::Pending,
            (None, StartFrom::Oldest) => WatchStart::Oldest,
        };
        let mut subscription = authority.gate.subscribe(WatchApprovalsRequest {
            namespace: authority.namespace.clone(),
            after_cursor: self.after.unwrap_or_default(),
            start: start.into(),
            workspace_ids,
            include_descendants,
            event_types: Vec::new(),
        });

        let mut cache = NameCache::default();
        let mut was_connected = false;
        let mut is_interrupted = false;
        loop {
            match subscription.next_or_interruption().await? {
                Ok((message, cursor)) => {
                    if is_interrupted {
                        print_stderr(if was_connected { "reconnected" } else { "connected" });
                    }
                    (was_connected, is_interrupted) = (true, false);
                    match output {
                        Output::Json => print_json(message, cursor)?,
                        Output::Text => {
                            let names = cache.get(&authority, workspace_id(&message)).await;
                            print_text(message, names)?;
                        }
                    }
                }
                Err(status) => {
                    let failure = authority.failure(status);
                    // The server may not be up yet. Other failures are mistakes in the command.
                    if !was_connected && !failure.is_unreachable() {
                        return Err(failure);
                    }
                    if !is_interrupted {
                        print_stderr(&format!("{}; retrying", failure.message()));
                    }
                    is_interrupted = true;
                }
            }
        }
    }
}

impl From<SubscriptionError> for CommandFailure {
    fn from(error: SubscriptionError) -> Self {
        match error {
            SubscriptionError::Refused(status) => status.into(),
            SubscriptionError::Closed => Self::new(Exit::Failure, error),
            SubscriptionError::CursorInvalid => Self::new(Exit::Usage, error),
            SubscriptionError::CursorExpired | SubscriptionError::HistoryChanged => {
                Self::new(Exit::StateChanged, error)
            }
        }
    }
}

/// Empty if the message is not about one workspace.
fn workspace_id(message: &Message) -> &str {
    match message {
        Message::Event(event) => &event.workspace_id,
        Message::PendingApproval(approval) => &approval.workspace_id,
        Message::Bookmark(_) => "",
    }
}

fn print_json(message: Message, cursor: String) -> Result<(), CommandFailure> {
    let message = WatchApprovalsResponse { message: Some(message), cursor };
    Ok(output::plain(&(json::line(&message)? + "\n"))?)
}

fn print_text(message: Message, names: &WorkspaceNames) -> Result<(), CommandFailure> {
    let line = match message {
        Message::Event(mut event) => match event.subject.take() {
            Some(Subject::Approval(mut approval)) => {
                approval.title = names.title(&approval);
                approval_line(&event, &approval, names)
            }
            Some(Subject::BudgetUse(used)) => allowed_line(&event, &used, names),
            Some(Subject::Stop(stop)) => stop_line(&event, &stop, names),
            Some(Subject::Workspace(workspace)) => {
                workspace_line(&event, "workspace", workspace, names)
            }
            Some(Subject::Ancestor(ancestor)) => {
                workspace_line(&event, "ancestor", ancestor, names)
            }
            // Streams have no passkeys, but a newer server may have other subjects.
            Some(Subject::Passkey(_)) | None => return Ok(()),
        },
        Message::PendingApproval(mut approval) => {
            approval.title = names.title(&approval);
            pending_line(&approval)
        }
        Message::Bookmark(_) => return Ok(()),
    };
    Ok(output::plain(&wrapped(&line, io::stdout()))?)
}

fn pending_line(approval: &Approval) -> String {
    let left = display::state(approval, Timestamp::now()).note;
    let details = format!("{}, {left}", requested(approval));
    line(approval.create_time, display::state_word(approval.state()), approval, &details)
}

/// `noun` says what the workspace is to the subscriber.
fn workspace_line(
    event: &Event,
    noun: &str,
    mut workspace: Workspace,
    names: &WorkspaceNames,
) -> String {
    let kind = match event.r#type() {
        EventType::WorkspaceCreated => "created",
        EventType::WorkspaceMoved => "moved",
        EventType::WorkspaceTagsChanged => "tags changed",
        EventType::WorkspaceDeleted => "deleted",
        _ => "changed",
    };
    let to = match workspace.parent_id.as_str() {
        // It is a root or deleted, or the caller may not see its parent.
        "" => String::new(),
        parent => format!("below {}, ", names.label(parent)),
    };
    let details = match event.actor.as_str() {
        // The caller may not read this ancestor.
        "" => String::new(),
        actor => format!("  {to}{}", by(actor)),
    };

    workspace.display_name = names.name(&workspace.id).to_owned();
    let workspace = crate::workspace::tree::label(&workspace);
    let time = times::date(event.time);
    format!("{LABEL}{time:>12}{LABEL:#}  {kind:15}  {noun} {workspace}{details}\n")
}

fn stop_line(event: &Event, stop: &Stop, names: &WorkspaceNames) -> String {
    let kind = if event.r#type() == EventType::Resumed { "resumed" } else { "stopped" };
    let actor = ActorName::new(&event.actor, &event.actor_alias);
    let details = with_note(after("by ", actor.name()), &event.note);
    let time = times::date(event.time);
    let what = names.stop_scope(stop);
    format!("{LABEL}{time:>12}{LABEL:#}  {kind:15}  {what}  {details}\n")
}

fn allowed_line(event: &Event, used: &BudgetUse, names: &WorkspaceNames) -> String {
    let action = quoted(&used.action);
    let workspace = names.label(&used.workspace_id);
    let amount = quoted(&used.amount);
    let budget = quoted(&used.budget);
    let time = times::date(event.time);
    let kind = "allowed";
    let by = by(&event.actor);
    format!(
        "{LABEL}{time:>12}{LABEL:#}  {kind:15}  {action} in {workspace}  {by}: {amount} of the budget {budget}\n"
    )
}

fn approval_line(event: &Event, approval: &Approval, names: &WorkspaceNames) -> String {
    let by = after("by ", ActorName::of(approval, &event.actor, &event.actor_alias).name());
    let details = match event.r#type() {
        EventType::Requested => requested(approval),
        EventType::Escalated => format!("to {}", names.label(&event.workspace_id)),
        EventType::Cancelled => with_note(by, display::why_cancelled(approval)),
        EventType::ResultReported => {
            let result = display::result(approval, approval.result());
            with_note(format!("{result} {by}"), &event.note)
        }
        _ => with_note(by, &event.note),
    };
    let kind = match event.r#type() {
        EventType::Consumed | EventType::Denied => display::outcome_word(approval).to_owned(),
        EventType::MarkedStale => "now stale".to_owned(),
        kind => {
            kind.as_str_name().trim_start_matches("EVENT_TYPE_").replace('_', " ").to_lowercase()
        }
    };
    // A server may notice an expiry much later.
    let time = if event.r#type() == EventType::Expired { approval.expire_time } else { event.time };
    line(time, &kind, approval, &details)
}

fn requested(approval: &Approval) -> String {
    with_note(format!("by {}", requester(approval)), &approval.reason)
}

/// Empty if the authority did it.
fn by(actor: &str) -> String {
    if actor.is_empty() { String::new() } else { format!("by {}", quoted(actor)) }
}

fn with_note(text: String, note: &str) -> String {
    if note.is_empty() { text } else { format!("{text}: {}", abbreviate(note)) }
}

fn line(
    time: Option<prost_types::Timestamp>,
    kind: &str,
    approval: &Approval,
    details: &str,
) -> String {
    let time = times::date(time);
    let style = colour(approval);
    let line = format!(
        "{LABEL}{time:>12}{LABEL:#}  {style}{kind:15}{style:#}  {}  {details}",
        operation(approval)
    );
    line.trim_end().to_owned() + "\n"
}
