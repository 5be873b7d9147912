//! `pending` and `list`.

use std::{
    io::{self, IsTerminal},
    num::NonZeroUsize,
    time::Duration,
};

use approval_api::display::{self, requester};
use approval_client::proto::{Approval, ApprovalState, ListApprovalsRequest};
use clap::{Args, ValueEnum};
use jiff::Timestamp;

use super::{
    authority::{CALL_TIMEOUT, CommonArgs},
    exit::CommandFailure,
    output::{
        colour,
        describe::{abbreviate, heading, notices, short, statement},
        print_stderr, state_name, times,
        wrap::INDENT,
    },
};

/// Filters by workspace.
#[derive(Args)]
pub(super) struct WorkspaceFilter {
    /// Only this workspace; can be repeated.
    #[arg(long = "workspace", value_name = "ID")]
    workspaces: Vec<String>,
    /// Include descendant workspaces.
    #[arg(long, requires = "workspaces")]
    descendants: bool,
}

/// Filters that do not concern the state.
#[derive(Args)]
struct Filter {
    #[command(flatten)]
    workspace_filter: WorkspaceFilter,
    /// Only this action; can be repeated.
    #[arg(long = "action", value_name = "NAME")]
    actions: Vec<String>,
}

#[derive(Args)]
#[command(after_help = "\
Examples:
  approval-authority pending
  approval-authority pending --workspace acme --descendants
  approval-authority pending --output json | jq -r '.approvals[].id'")]
pub struct Pending {
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
Examples:
  approval-authority list
  approval-authority list --state denied --state revoked --limit 20
  approval-authority list --person alice
  approval-authority list --action delete_workspace --output json")]
pub struct List {
    #[command(flatten)]
    filter: Filter,
    /// Only this state; can be repeated.
    #[arg(long = "state", value_enum, value_name = "STATE")]
    states: Vec<State>,
    /// Only approvals whose requester or approver has this text in their name.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    person: String,
    /// Show at most this many, newest first.
    #[arg(long, value_name = "NUMBER")]
    limit: Option<NonZeroUsize>,
    /// Only approvals requested before the one with this id. A search stops after five seconds, and
    /// prints the id to continue from.
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    before: String,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Copy, ValueEnum)]
enum State {
    Pending,
    Approved,
    Denied,
    #[value(alias = "used")]
    Consumed,
    Expired,
    Withdrawn,
    Revoked,
}

impl From<State> for ApprovalState {
    fn from(state: State) -> Self {
        match state {
            State::Pending => Self::Pending,
            State::Approved => Self::Approved,
            State::Denied => Self::Denied,
            State::Consumed => Self::Consumed,
            State::Expired => Self::Expired,
            State::Withdrawn => Self::Withdrawn,
            State::Revoked => Self::Revoked,
        }
    }
}

impl WorkspaceFilter {
    pub(super) fn workspaces(self) -> (Vec<String>, bool) {
        (self.workspaces, self.descendants)
    }
}

impl Filter {
    fn request(self, states: impl Iterator<Item = ApprovalState>) -> ListApprovalsRequest {
        let (workspace_ids, include_descendants) = self.workspace_filter.workspaces();
        ListApprovalsRequest {
            workspace_ids,
            include_descendants,
            states: states.map(i32::from).collect(),
            actions: self.actions,
            ..Default::default()
        }
    }
}

impl Pending {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;
        let request = self.filter.request([ApprovalState::Pending].into_iter());
        let mut listed = authority.list(request, usize::MAX, Duration::MAX).await?;
        listed.approvals.sort_by_key(|approval| {
            (!approval.high_severity, approval.expire_time.map(|time| (time.seconds, time.nanos)))
        });
        output.print(&listed, || match listed.approvals.as_slice() {
            [] => "nothing is pending\n".to_owned(),
            approvals => entries(approvals, pending),
        })?;
        Ok(())
    }
}

impl List {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;
        let request = ListApprovalsRequest {
            person: self.person,
            page_token: self.before,
            ..self.filter.request(self.states.into_iter().map(ApprovalState::from))
        };
        let limit = self.limit.map_or(usize::MAX, NonZeroUsize::get);
        let listed = authority.list(request, limit, CALL_TIMEOUT).await?;
        output.print(&listed, || match listed.approvals.as_slice() {
            [] if listed.next_page_token.is_empty() => "no matching approvals\n".to_owned(),
            approvals => entries(approvals, past_or_pending),
        })?;
        if listed.approvals.len() < limit && !listed.next_page_token.is_empty() {
            print_stderr(&format!(
                "to search further back, add --before {}",
                listed.next_page_token
            ));
        }
        Ok(())
    }
}

/// The operation, the time left, the requester and the reason.
fn pending(approval: &Approval) -> Vec<String> {
    let left = display::state(approval, Timestamp::now()).note;
    let details = format!("{left}, requested by {}", requester(approval));
    [vec![heading(approval)], notices(approval), vec![details, abbreviate(&approval.reason)]]
        .concat()
}

/// The same for an approval in any state, and who closed it, when and why.
fn past_or_pending(approval: &Approval) -> Vec<String> {
    let (state, style) = (state_name(approval.state()), colour(approval.state()));
    let operation = format!("{style}{state:9}{style:#}  {}", heading(approval));
    let time = times::date(approval.create_time);
    let requested = format!("requested {time} by {}", requester(approval));
    let line = display::state(approval, Timestamp::now());
    let ended = statement(&line, &times::date(line.time), &abbreviate(&line.reason));
    let ended = line.time.map(|_| format!("{} {ended}", line.word)).unwrap_or_default();
    vec![operation, requested, abbreviate(&approval.reason), ended]
}

/// One entry for each approval, after its short id: several lines in a terminal, one in a pipe.
fn entries(approvals: &[Approval], entry: impl Fn(&Approval) -> Vec<String>) -> String {
    let between = if io::stdout().is_terminal() { format!("\n{INDENT}") } else { "  ".to_owned() };
    let width = INDENT.len();
    let lines = |approval: &Approval| {
        let parts: Vec<_> = entry(approval).into_iter().filter(|part| !part.is_empty()).collect();
        format!("{:width$}{}\n", short(&approval.id), parts.join(&between))
    };
    approvals.iter().map(lines).collect()
}
