//! `stop`, `resume` and `stops`.

use std::{
    io,
    time::{Duration, Instant},
};

use approval_api::escape::quoted;
use approval_client::proto::{
    ErrorReason, ListStopsRequest, ListStopsResponse, ResumeRequest, Stop as Stopped, StopRequest,
    StopResponse, approval_service_client::ApprovalServiceClient,
};
use approval_display as display;
use approval_display::{StopScope, quorum::any_of, short_id};
use clap::{Args, builder::NonEmptyStringValueParser};
use uuid::Uuid;

use super::{
    ask::Reason,
    authority::{Authority, CommonArgs},
    exit::{CommandFailure, Exit},
    output::{print_stderr, table::Table, times},
    workspace::names::WorkspaceNames,
};

/// How long the command keeps retrying a stop.
const STOP_RETRY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
#[command(after_help = "\
This blocks all matching operations that reach the authority, even if they need no approval. A \
coding agent still runs the commands that its hook does not ask about. Matching pending \
requests and unused approvals are cancelled.

Examples:
  approvalctl stop --reason \"runaway agent\"
  approvalctl stop --workspace payments --requester agent-7 \\
    --reason \"asks every second\"")]
pub struct Stop {
    /// Stop only this workspace and its descendants [default: the whole namespace]
    // An unset shell variable must not widen the stop.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    workspace: Option<String>,
    /// Stop only this requester: a principal, an email address or a name [default: everyone]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    requester: Option<String>,
    /// The reason, shown to everyone who is stopped. Prompts if omitted
    #[arg(long, short, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
Requests and approvals that the stop cancelled are not restored.

Examples:
  approvalctl resume --reason \"the agent is off\"
  approvalctl resume 2233aabb --reason \"the agent is off\"")]
pub struct Resume {
    /// The stop's id or short id. Optional if only one stop is active
    #[arg(value_name = "STOP", value_parser = NonEmptyStringValueParser::new())]
    stop: Option<String>,
    /// The reason, for the event log. Prompts if omitted
    #[arg(long, short, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
Examples:
  approvalctl stops")]
pub struct Stops {
    #[command(flatten)]
    common: CommonArgs,
}

impl Stop {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let reason = Reason::new(self.reason)?;
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;

        let workspace_id = self.workspace.unwrap_or_default();
        let requester = self.requester.unwrap_or_default();
        let target = Stopped {
            namespace: authority.namespace_name().to_owned(),
            workspace_id: workspace_id.clone(),
            requester: requester.clone(),
            ..Default::default()
        };
        let request = StopRequest {
            namespace: authority.namespace.clone(),
            workspace_id,
            requester,
            reason: reason.or_ask(&format!("Reason to stop {}: ", StopScope::of(&target)))?,
        };
        let stopped = authority.begin_stop(request).await?;

        // Names are read afterwards, so that they can neither delay nor prevent a stop.
        let stop = stopped.stop.as_ref().unwrap_or(&target);
        let names = WorkspaceNames::read(&authority, [&stop.workspace_id]).await;
        if let Some(problem) = names.missed_workspace(stop) {
            output.print(&stopped, String::new)?;
            if stopped.cancelled_count != Some(0) {
                print_stderr(&display::stop_impact(stopped.cancelled_count, ""));
            }
            let resume = authority.suggest(&format!("resume {}", short_id(&stop.id)));
            let why = format!(
                "{problem}\nThe stop covers only the id as you typed it. To end it, run:\n{resume}"
            );
            return Err(CommandFailure::new(Exit::Failure, why));
        }

        output.print(&stopped, || format!("stopped: {}\n", names.stop_scope(stop)))?;
        print_stderr(&display::stop_impact(stopped.cancelled_count, &stopped.warning));
        Ok(())
    }
}

impl Resume {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let reason = Reason::new(self.reason)?;
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;

        let id = self.stop.unwrap_or_default();
        let stop = authority.stop(&id).await.map_err(|read| read.for_write("approver or admin"))?;
        let (stop_id, what) = match &stop {
            Some(stop) => (stop.id.clone(), authority.describe_stop(stop).await),
            // An earlier run may have resumed it, which only the authority knows.
            None if Uuid::parse_str(&id).is_ok() => {
                (id.clone(), format!("{id} {}", authority.in_namespace()))
            }
            None => {
                let why = format!("no such stop is active {}", authority.in_namespace());
                return Err(CommandFailure::new(Exit::Failure, why));
            }
        };

        let request = ResumeRequest {
            namespace: authority.namespace.clone(),
            stop_id,
            reason: reason.or_ask(&format!("Reason to resume {what}: "))?,
        };
        let resumed =
            authority.call(request, async |mut approvals, request| approvals.resume(request).await);
        let resumed = resumed.await.map_err(|failure| match &stop {
            // The server names only the role, which a team's approver has in other workspaces.
            Some(stop) if failure.reason == Some(ErrorReason::RoleMissing) => {
                let why = format!(
                    "you may not resume {what}; that needs an admin or an approver for {}",
                    resume_scope(stop)
                );
                CommandFailure::new(Exit::Refused, why)
            }
            Some(_) | None => failure,
        })?;

        let ended = format!("ended the stop of {what}");
        let text = match authority.stops().await.map(|listed| listed.stops) {
            Ok(stops) if stops.is_empty() => format!("resumed: {what}\n"),
            Ok(stops) => {
                format!("{ended}, but these stops remain:\n{}", table(&authority, &stops).await)
            }
            Err(_) => {
                format!("{ended}; run `{}` to check for others\n", authority.suggest("stops"))
            }
        };
        Ok(output.print(&resumed, || text)?)
    }
}

impl Stops {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;
        let listed = authority.stops().await?;
        let text = match listed.stops.as_slice() {
            [] => format!("nothing is stopped {}\n", authority.in_namespace()),
            stops => table(&authority, stops).await.to_string(),
        };
        Ok(output.print(&listed, || text)?)
    }
}

/// To resume a stop, an approver needs a role with this scope.
pub(super) fn resume_scope(stop: &Stopped) -> String {
    match stop.workspace_id.as_str() {
        "" => "all actions in all workspaces".to_owned(),
        id => format!("all actions in {}", quoted(id)),
    }
}

async fn table(authority: &Authority, stops: &[Stopped]) -> Table<5> {
    let names = WorkspaceNames::read(authority, stops.iter().map(|stop| &stop.workspace_id)).await;
    let mut table = Table::new(["ID", "STOPPED", "SINCE", "BY", "REASON"]);
    for stop in stops {
        table.row([
            short_id(&stop.id).to_owned(),
            names.stop_scope(stop).to_string(),
            times::date(stop.stop_time),
            display::Actor::of_stop(stop).name().to_owned(),
            stop.reason.clone(),
        ]);
    }
    table
}

impl Authority {
    async fn describe_stop(&self, stop: &Stopped) -> String {
        WorkspaceNames::read(self, [&stop.workspace_id]).await.stop_scope(stop).to_string()
    }

    /// Stops operations. If that takes long, it prints why and retries, which is safe because the
    /// call is idempotent.
    async fn begin_stop(&self, request: StopRequest) -> Result<StopResponse, CommandFailure> {
        let started = Instant::now();
        loop {
            let stopped = self.call(request.clone(), async |mut approvals, request| {
                approvals.stop(request).await
            });
            match stopped.await {
                Err(failure)
                    if failure.exit == Exit::TryAgain
                        && !failure.is_unreachable()
                        && started.elapsed() < STOP_RETRY_TIMEOUT =>
                {
                    let why = failure.message().trim_end_matches("; try again");
                    print_stderr(&format!("{why}; retrying"));
                }
                Err(failure) if failure.reason == Some(ErrorReason::NotAnApprover) => {
                    return Err(self.refused_stop(&request.workspace_id).await.unwrap_or(failure));
                }
                stopped => return stopped,
            }
        }
    }

    /// Says what the caller can stop instead. `None` if their roles cannot be read.
    async fn refused_stop(&self, workspace: &str) -> Option<CommandFailure> {
        let mut roles = self.status().await.ok()?.roles;
        roles.retain(|binding| binding.role == "stopper" || binding.actions == ["*"]);
        let ids = roles.iter().flat_map(|binding| &binding.workspace_ids);
        let names = WorkspaceNames::read(self, ids.clone()).await;
        let workspaces: Vec<String> = ids.map(|id| names.label(id)).collect();
        let why = if workspaces.is_empty() {
            "that needs the stopper role, or the approver role for all actions; check --namespace"
                .to_owned()
        } else if let Some(advice) = names.suggest_ids(workspace) {
            advice
        } else {
            format!(
                "your role covers only a part of it; pass --workspace with {}, or with a descendant",
                any_of(&workspaces)
            )
        };
        let message = format!("nothing was stopped {}, because {why}", self.in_namespace());
        Some(CommandFailure::new(Exit::Refused, message))
    }

    /// All active stops that the caller can see, as one page.
    async fn stops(&self) -> Result<ListStopsResponse, CommandFailure> {
        let mut request =
            ListStopsRequest { namespace: self.namespace.clone(), ..Default::default() };
        let mut all = ListStopsResponse::default();
        loop {
            let page = self.read_large(request.clone(), async |channel, it| {
                ApprovalServiceClient::new(channel).list_stops(it).await
            });
            let page = page.await?;
            all.stops.extend(page.stops);
            if page.next_page_token.is_empty() {
                return Ok(all);
            }
            request.page_token = page.next_page_token;
        }
    }

    /// The only active stop whose id has this prefix or suffix, if there is one.
    async fn stop(&self, id: &str) -> Result<Option<Stopped>, CommandFailure> {
        let mut found = self.stops().await?.stops;
        found.retain(|stop| stop.id.starts_with(id) || stop.id.ends_with(id));
        match found.len() {
            0 | 1 => Ok(found.pop()),
            _ => {
                let stops = table(self, &found).await.for_stream(io::stderr());
                let why = format!("several stops are active; specify one:\n{stops}");
                Err(CommandFailure::new(Exit::Usage, why))
            }
        }
    }
}
