//! `resume` and `stops`. The command `stop` is in `create`.

use std::{io, num::NonZeroUsize};

use approval_api::escape::quoted;
use approval_client::proto::{
    ErrorReason, ListStopsRequest, ListStopsResponse, ResumeRequest, Stop as Stopped,
    approval_service_client::ApprovalServiceClient,
};
use approval_display as display;
use approval_display::short_id;
use clap::{Args, builder::NonEmptyStringValueParser};
use uuid::Uuid;

pub use self::create::Stop;
use super::{
    ask::Reason,
    authority::{Authority, CommonArgs},
    exit::{CommandFailure, Exit},
    output::{table::Table, times},
    workspace::names::WorkspaceNames,
};

mod create;
mod past;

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
  approvalctl stops
  approvalctl stops --resumed --limit 10
  approvalctl stops --resumed --output json")]
pub struct Stops {
    /// List the past stops instead, with who resumed them and why, newest first
    #[arg(long)]
    resumed: bool,
    /// Show at most this many past stops
    #[arg(long, value_name = "NUMBER", default_value = "50", requires = "resumed")]
    limit: NonZeroUsize,
    /// Continue an earlier list of past stops, which printed this token
    #[arg(long, value_name = "TOKEN", requires = "resumed")]
    page_token: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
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
        if self.resumed {
            let token = self.page_token.unwrap_or_default();
            return past::print(&authority, output, self.limit.get(), token).await;
        }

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
            display::ActorName::of_stop(stop).name().to_owned(),
            stop.reason.clone(),
        ]);
    }
    table
}

impl Authority {
    async fn describe_stop(&self, stop: &Stopped) -> String {
        WorkspaceNames::read(self, [&stop.workspace_id]).await.stop_scope(stop).to_string()
    }

    /// All active stops that the caller can see, as one page.
    async fn stops(&self) -> Result<ListStopsResponse, CommandFailure> {
        let mut request =
            ListStopsRequest { namespace: self.namespace.clone(), ..Default::default() };
        let mut all = ListStopsResponse::default();
        loop {
            let page = self.page_of_stops(request.clone()).await?;
            all.stops.extend(page.stops);
            if page.next_page_token.is_empty() {
                return Ok(all);
            }
            request.page_token = page.next_page_token;
        }
    }

    async fn page_of_stops(
        &self,
        request: ListStopsRequest,
    ) -> Result<ListStopsResponse, CommandFailure> {
        self.read_large(request, async |channel, it| {
            ApprovalServiceClient::new(channel).list_stops(it).await
        })
        .await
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
