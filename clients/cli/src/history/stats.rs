//! `stats`.

use approval_api::{
    escape::{Sentence, quoted},
    proto::{
        v1alpha,
        v1alpha::{GetStatsRequest, GetStatsResponse},
    },
};
use approval_display::{
    record::parse_time,
    stats::{ACTION_HEADINGS, action_cells, duration, period, warnings},
};
use clap::Args;
use jiff::Timestamp;

use crate::{
    authority::CommonArgs,
    exit::CommandFailure,
    history::list::WorkspaceFilter,
    output::{print_stderr, table::Table, times},
};

#[derive(Args)]
#[command(after_help = "\
A request counts on the UTC day on which it was made. The JSON output also has the figures of each day.

Examples:
  approvalctl stats
  approvalctl stats --since 2026-10-01 --until 2027-01-01
  approvalctl stats --workspace acme --output json")]
pub struct Stats {
    /// The start of the period: a UTC date, or a time with an offset [default: 30 days before its
    /// end]
    #[arg(long, value_name = "DATE", value_parser = parse_time)]
    since: Option<Timestamp>,
    /// The end of the period, exclusive [default: the end of today, UTC]
    #[arg(long, value_name = "DATE", value_parser = parse_time)]
    until: Option<Timestamp>,
    #[command(flatten)]
    workspace_filter: WorkspaceFilter,
    #[command(flatten)]
    common: CommonArgs,
}

impl Stats {
    pub(crate) async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;
        self.workspace_filter.warn_about_names(&authority).await;
        let scope = self.workspace_filter.scope(&authority);
        let (workspace_ids, include_descendants) = self.workspace_filter.workspaces();
        let request = GetStatsRequest {
            namespace: authority.namespace.clone(),
            workspace_ids,
            include_descendants,
            start_time: self.since.map(times::to_proto),
            end_time: self.until.map(times::to_proto),
        };
        let stats = authority.report(request, async |mut api, it| api.get_stats(it).await).await?;
        output.print(&stats, || describe(&stats, &scope))?;
        warnings(&stats).iter().for_each(|warning| print_stderr(warning));
        Ok(())
    }
}

fn describe(stats: &GetStatsResponse, scope: &str) -> String {
    if stats.actions.is_empty() {
        return format!("{}: no requests {scope}\n", period(stats));
    }

    let total = stats.total.unwrap_or_default();
    let v1alpha::Stats {
        requests, approved, denied, expired, withdrawn, cancelled, pending, ..
    } = total;
    let median = duration(total.decision_median);
    let p90 = duration(total.decision_p90);

    let headings = ACTION_HEADINGS.map(str::to_uppercase);
    let mut table = Table::new(headings.each_ref().map(String::as_str));
    let mut hints = String::new();
    for action in &stats.actions {
        table.row(action_cells(action));
        let name = quoted(&action.action);
        hints.extend(action.hints.iter().map(|hint| format!("{name}: {}\n", Sentence(hint))));
    }

    let gap = if hints.is_empty() { "" } else { "\n" };
    format!(
        "{}\n\
        requests: {requests} ({approved} approved, {denied} denied, {expired} expired, {withdrawn} withdrawn, {cancelled} cancelled, {pending} pending)\n\
        time to a decision: median {median}, 90th percentile {p90}\n\n\
        {table}{gap}{hints}",
        period(stats)
    )
}
