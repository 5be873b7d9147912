//! `stop`, `resume` and `stops`.

use std::time::{Duration, Instant};

use approval_api::display;
use approval_client::proto::{
    ListStopsRequest, ListStopsResponse, ResumeRequest, Stop as Stopped, StopRequest, StopResponse,
};
use clap::Args;

use super::{
    ask::Reason,
    authority::{Authority, CommonArgs},
    exit::{CommandFailure, Exit},
    output::{describe::short, print_stderr, times},
};
use crate::table::Table;

/// How long the command tries to stop something.
const STOP_RETRY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
#[command(after_help = "\
From then on, nothing of this is allowed, not even what needs no approval. All open requests and approvals for it end.

Examples:
  approval-authority stop --reason \"an agent runs wild\"
  approval-authority stop --workspace payments --requester agent-7 --reason \"asks every second\"")]
pub struct Stop {
    /// Only this workspace and those below it. Without it, the whole organisation
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    workspace: String,
    /// Only this requester: a principal, an address or a name. Without it, everybody
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    requester: String,
    /// The reason, for everybody who is stopped. Without it, you are asked
    #[arg(long, short, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
Requests and approvals that have ended stay ended.

Examples:
  approval-authority resume --reason \"the agent is off\"
  approval-authority resume 2233aabb --reason \"the agent is off\"")]
pub struct Resume {
    /// The stop: its id, or the beginning or end of it. Not needed if there is only one
    #[arg(value_name = "STOP", default_value = "", hide_default_value = true)]
    stop: String,
    /// The reason. Without it, you are asked
    #[arg(long, short, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
Examples:
  approval-authority stops")]
pub struct Stops {
    #[command(flatten)]
    common: CommonArgs,
}

impl Stop {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let reason = Reason::new(self.reason)?;
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;
        let (workspace_id, requester) = (self.workspace, self.requester);
        let what = display::stopped(&workspace_id, &requester);
        let request = StopRequest {
            namespace: authority.namespace.clone(),
            workspace_id,
            requester,
            reason: reason.or_ask(&format!("Reason to stop {what}: "))?,
        };
        let stopped = authority.begin_stop(request).await?;
        output.print(&stopped, || format!("stopped: {what}\n"))?;
        print_stderr(&display::reached(stopped.ended_count, &stopped.warning));
        Ok(())
    }
}

impl Resume {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let reason = Reason::new(self.reason)?;
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;
        let stop = authority.stop(&self.stop).await?;
        let what = display::stopped(&stop.workspace_id, &stop.requester);
        let request = ResumeRequest {
            namespace: authority.namespace.clone(),
            stop_id: stop.id,
            reason: reason.or_ask(&format!("Reason to allow {what} again: "))?,
        };
        let resumed =
            authority.call(request, async |mut approvals, request| approvals.resume(request).await);
        let resumed = resumed.await?;
        Ok(output.print(&resumed, || format!("goes on: {what}\n"))?)
    }
}

impl Stops {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let listed = connection.open().await?.stops().await?;
        output.print(&listed, || match listed.stops.as_slice() {
            [] => "nothing is stopped\n".to_owned(),
            stops => table(stops),
        })?;
        Ok(())
    }
}

fn table(stops: &[Stopped]) -> String {
    let mut table = Table::new(["ID", "STOPPED", "SINCE", "BY", "REASON"]);
    for stop in stops {
        table.row([
            short(&stop.id).to_owned(),
            display::stopped(&stop.workspace_id, &stop.requester),
            times::date(stop.stop_time),
            stop.stopped_by.clone(),
            stop.reason.clone(),
        ]);
    }
    table.to_string()
}

impl Authority {
    /// Stops operations. Tries again if that takes long, and says why: the same stop begins only
    /// once.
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
                    print_stderr(&format!("{why}; trying again"));
                }
                stopped => return stopped,
            }
        }
    }

    async fn stops(&self) -> Result<ListStopsResponse, CommandFailure> {
        let request = ListStopsRequest { namespace: self.namespace.clone() };
        self.call(request, async |mut approvals, request| approvals.list_stops(request).await).await
    }

    /// The only stop whose id has this text at its beginning or end.
    async fn stop(&self, id: &str) -> Result<Stopped, CommandFailure> {
        let mut found = self.stops().await?.stops;
        found.retain(|stop| stop.id.starts_with(id) || stop.id.ends_with(id));
        match found.len() {
            1 => Ok(found.remove(0)),
            0 => Err(CommandFailure::new(Exit::Failure, "no such stop is in force")),
            _ => {
                let why = format!("several stops are in force, so name one:\n{}", table(&found));
                Err(CommandFailure::new(Exit::Usage, why))
            }
        }
    }
}
