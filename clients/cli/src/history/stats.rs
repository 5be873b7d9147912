//! `stats`.

use std::array;

use approval_api::{
    escape::{Sentence, quoted},
    proto::v1alpha::{GetStatsRequest, GetStatsResponse},
};
use approval_core::approval::category::Category;
use approval_display::{
    record::parse_time,
    stats::{
        MEDIAN_LABEL, OUTCOME_COLUMNS, USE_COLUMNS, action_name, count, duration, label, period,
        share, warnings,
    },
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
A request counts on the UTC day on which it was made. The JSON output also has the figures of each day. `list --counted-as` shows the records behind a figure.

Examples:
  approvalctl stats
  approvalctl stats --since 2026-10-01 --until 2027-01-01
  approvalctl stats --workspace acme --output json")]
pub struct Stats {
    /// The start of the period: a UTC date, or a time with an offset [default: 30 days before its
    /// end]
    #[arg(long, value_name = "DATE", value_parser = parse_time)]
    since: Option<Timestamp>,
    /// The end of the period. This day or time is not included [default: the end of today, UTC]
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
    let outcomes = Category::OUTCOMES
        .map(|outcome| format!("{} {}", count(&total, outcome), label(outcome).to_lowercase()));
    let decided = count(&total, Category::Decided);
    let lines = [
        period(stats),
        format!("requests: {} ({})", total.requests, outcomes.join(", ")),
        format!(
            "approved: {} of {decided} decided ({})",
            total.approved,
            share(total.approved, decided)
        ),
        format!(
            "time to a decision: median {}, 90th percentile {}",
            duration(total.decision_median),
            duration(total.decision_p90)
        ),
    ];

    let mut text =
        format!("{}\n\n{}\n{}", lines.join("\n"), outcome_table(stats), use_table(stats));
    if stats.actions.iter().any(|action| !action.hints.is_empty()) {
        text.push('\n');
    }
    for action in &stats.actions {
        let name = quoted(&action.action);
        text.extend(action.hints.iter().map(|hint| format!("{name}: {}\n", Sentence(hint))));
    }
    text
}

fn outcome_table(stats: &GetStatsResponse) -> Table<8> {
    let mut table = table_of_actions(OUTCOME_COLUMNS.map(label));
    for action in &stats.actions {
        let figures = action.stats.unwrap_or_default();
        let counts = OUTCOME_COLUMNS.map(|category| count(&figures, category).to_string());
        table.row(cells([action_name(action).to_owned()].into_iter().chain(counts)));
    }
    table
}

fn use_table(stats: &GetStatsResponse) -> Table<9> {
    let mut table = table_of_actions(USE_COLUMNS.map(label).into_iter().chain([MEDIAN_LABEL]));
    for action in &stats.actions {
        let figures = action.stats.unwrap_or_default();
        let counts = USE_COLUMNS.map(|category| count(&figures, category).to_string());
        let name = action_name(action).to_owned();
        let median = duration(figures.decision_median);
        table.row(cells([name].into_iter().chain(counts).chain([median])));
    }
    table
}

fn table_of_actions<const COLUMNS: usize>(
    labels: impl IntoIterator<Item = &'static str>,
) -> Table<COLUMNS> {
    let headings: [String; COLUMNS] = cells(["Action"].into_iter().chain(labels).map(heading));
    Table::new(headings.each_ref().map(String::as_str))
}

/// Breaks a label at the space nearest to its middle, so that its column stays narrow.
fn heading(label: &str) -> String {
    let mut heading = label.to_uppercase();
    let spaces = label.match_indices(' ').map(|(at, _)| at);
    if let Some(at) = spaces.min_by_key(|at| at.abs_diff(label.len() / 2)) {
        heading.replace_range(at..=at, "\n");
    }
    heading
}

fn cells<const COLUMNS: usize>(mut cells: impl Iterator<Item = String>) -> [String; COLUMNS] {
    array::from_fn(|_| cells.next().unwrap_or_default())
}
