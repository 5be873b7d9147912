//! Insights: which requests deserve a person's time, and which do not.

use std::sync::Arc;

use approval_api::{
    names::WorkspaceId,
    proto::v1alpha::{DayStats, GetStatsResponse},
};
use approval_core::{approval::period::Period, error::Error};
use approval_display::stats::{self, ACTION_HEADINGS, duration, share};
use approval_policy::{frequent::Topic, title::Style};
use approval_service::{
    proto::{fields::FieldParser, links::link},
    rpc::read::ApprovalQuery,
};
use askama::Template;
use axum::{
    extract::State,
    http::{Method, StatusCode},
    response::Response,
};
use jiff::{Timestamp, ToSpan, civil::Date, tz::Offset};
use serde::Deserialize;

use super::choose_workspace::{self, WorkspaceFields};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::{Query, Trimmed},
    view::{
        chart::{Chart, OUTCOMES, Shape, outcomes},
        layout::{Layout, Problem, render},
        text::{self, Html},
    },
};

/// The preset periods, in days up to today.
const PRESET_DAYS: [i32; 3] = [7, 30, 90];

/// How many of the newest requests are searched for repetitions.
const SAMPLE_SIZE: usize = 500;

const MAX_FREQUENT_ROWS: usize = 10;

#[derive(Template)]
#[template(path = "insights.html", whitespace = "minimize")]
struct InsightsPage {
    layout: Layout,
    /// The values of the form. `to` is the last day of the period.
    from: String,
    to: String,
    workspace: String,
    workspace_label: Html,
    /// The days, the link, and whether it is the current period.
    presets: Vec<(i32, String, bool)>,
    period: String,
    warnings: Vec<String>,
    /// Labels and figures.
    totals: [(&'static str, String); 4],
    /// Actions and their hints.
    hints: Vec<(String, String)>,
    frequent: Vec<FrequentRow>,
    /// How many requests `frequent` is based on, if the period has more.
    sampled: Option<usize>,
    actions: Table,
    sections: [ChartSection; 2],
}

struct FrequentRow {
    title: Html,
    requests: usize,
    approved: usize,
}

/// The first cell of a row is its heading.
struct Table {
    label: &'static str,
    headings: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

struct ChartSection {
    title: &'static str,
    /// The CSS class and the name of each series.
    legend: Vec<(String, &'static str)>,
    chart: Chart,
    table: Table,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct InsightsQuery {
    /// The first and the last day, both included.
    from: Trimmed,
    to: Trimmed,
    #[serde(flatten)]
    workspace: WorkspaceFields,
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, raw }: Query<InsightsQuery>,
) -> Result<Response, Problem> {
    if let Some(page) =
        choose_workspace::page(&inbox, &user, Method::GET, "/insights", &query.workspace, &raw)
            .await
    {
        return Ok(page);
    }

    render_page(&inbox, &user, &query).await.map_err(|error| user.problem(&error))
}

async fn render_page(
    inbox: &Inbox,
    user: &CurrentUser,
    query: &InsightsQuery,
) -> Result<Response, Error> {
    let workspace = query.workspace.as_str();
    let since = midnight("from", &query.from, 0)?;
    let until = midnight("to", &query.to, 1)?;
    let (root, period) = FieldParser::run(|fields| {
        let workspace = fields.optional("workspace", workspace, |id| WorkspaceId::parse(id));
        workspace.zip(fields.period_from(since, until, Some))
    })?;

    let stats = inbox
        .service
        .stats_of(&user.caller, &user.namespace, root.as_slice(), true, period)
        .await?;

    let start = stats.start_time.and_then(|time| Timestamp::from_second(time.seconds).ok());
    let search = ApprovalQuery {
        workspaces: root.into_iter().collect(),
        include_descendants: true,
        period: Period { since: start, ..period },
        ..ApprovalQuery::default()
    };
    let (frequent, sampled) = frequent(inbox, user, search).await?;

    let names = inbox.service.workspace_names(&user.caller, &user.namespace, &[workspace]).await?;

    let from = stats.days.first().map(|day| day.date.clone()).unwrap_or_default();
    let to = stats.days.last().map(|day| day.date.clone()).unwrap_or_default();
    let presets = presets(user, workspace, &from, &to);

    let total = stats.total.unwrap_or_default();
    let hints = stats
        .actions
        .iter()
        .flat_map(|action| action.hints.iter().map(|hint| (action.action.clone(), hint.clone())));
    let page = InsightsPage {
        layout: user.layout("Insights", "/insights"),
        from,
        to,
        workspace: workspace.to_owned(),
        workspace_label: text::sentence(&text::workspace(workspace, names.get(workspace))),
        presets,
        period: stats::period(&stats),
        warnings: stats::warnings(&stats),
        totals: [
            ("Requests", total.requests.to_string()),
            ("Approved", share(total.approved, stats::settled(&total))),
            ("Median decision time", duration(total.decision_median)),
            ("Allowed by budgets", total.budget_uses.to_string()),
        ],
        hints: hints.collect(),
        frequent,
        sampled,
        actions: Table {
            label: "Figures for each action",
            headings: ACTION_HEADINGS.into(),
            rows: stats.actions.iter().map(|action| stats::action_cells(action).into()).collect(),
        },
        sections: [requests(&stats), decision_times(&stats)],
    };
    Ok(render(StatusCode::OK, &page))
}

/// The links to the preset periods. `from` and `to` are the days that the page shows.
fn presets(user: &CurrentUser, workspace: &str, from: &str, to: &str) -> Vec<(i32, String, bool)> {
    let today = Offset::UTC.to_datetime(user.now).date();
    let presets = PRESET_DAYS.map(|days| {
        let first = today.saturating_sub((days - 1).days()).to_string();
        let fields = [("from", first.as_str()), ("workspace", workspace)];
        let fields = Vec::from_iter(fields.into_iter().filter(|(_, value)| !value.is_empty()));
        let is_current = first == from && today.to_string() == to;
        (days, link("/insights", &user.namespace, &fields), is_current)
    });
    presets.into()
}

/// The most frequent requests, and the size of the sample if it is not the whole period.
async fn frequent(
    inbox: &Inbox,
    user: &CurrentUser,
    search: ApprovalQuery,
) -> Result<(Vec<FrequentRow>, Option<usize>), Error> {
    let found = inbox.find(user, search, None, SAMPLE_SIZE).await?;
    let policy = user.caller.policy();
    let approvals = Vec::from_iter(found.approvals.iter().map(|one| &one.approval));
    let ids: Vec<&str> =
        approvals.iter().map(|one| one.request.operation.workspace_id.as_str()).collect();
    let names = inbox.service.workspace_names(&user.caller, &user.namespace, &ids).await?;

    let (repeated, counted) = policy.frequent_requests(&approvals);
    let rows = repeated.into_iter().take(MAX_FREQUENT_ROWS).map(|one| {
        let title = match one.topic {
            Topic::ShellRule { id, message } => format!("{message} ({id})"),
            Topic::Operation(operation) => {
                let name = names.get(operation.workspace_id.as_str());
                policy.describe(operation).title(name, Style { name: text::name, command: None })
            }
        };
        FrequentRow {
            title: text::sentence(&title),
            requests: one.requests,
            approved: one.approved,
        }
    });

    let is_sample = found.rest.is_some() || counted < found.approvals.len();
    Ok((rows.collect(), is_sample.then_some(counted)))
}

/// The start of the UTC day that is `days_later` than the date in a field.
fn midnight(field: &str, text: &str, days_later: i32) -> Result<Option<Timestamp>, Error> {
    if text.is_empty() {
        return Ok(None);
    }
    let date = text.parse::<Date>().and_then(|date| date.checked_add(days_later.days()));
    let time = date.and_then(|date| Offset::UTC.to_timestamp(date.into()));
    let time = time.map_err(|_| Error::invalid(field, "must be a date such as 2026-10-01"))?;
    Ok(Some(time))
}

fn requests(stats: &GetStatsResponse) -> ChartSection {
    ChartSection {
        title: "Requests per day",
        legend: OUTCOMES.map(|name| (name.to_lowercase(), name)).into(),
        chart: Chart::requests(&stats.days),
        table: Table {
            label: "Figures of requests per day",
            headings: ["Day", "Requests"].into_iter().chain(OUTCOMES).collect(),
            rows: stats.days.iter().map(requests_row).collect(),
        },
    }
}

fn decision_times(stats: &GetStatsResponse) -> ChartSection {
    ChartSection {
        title: "Time to a decision",
        legend: vec![("median".to_owned(), "Median"), ("p90".to_owned(), "90th percentile")],
        chart: Chart::decision_times(&stats.days),
        table: Table {
            label: "Figures of the time to a decision",
            headings: vec!["Day", "Decided", "Median", "90th percentile"],
            rows: stats.days.iter().map(decision_times_row).collect(),
        },
    }
}

fn requests_row(day: &DayStats) -> Vec<String> {
    let stats = day.stats.unwrap_or_default();
    let counts = [stats.requests].into_iter().chain(outcomes(&stats));
    [day.date.clone()].into_iter().chain(counts.map(|count| count.to_string())).collect()
}

fn decision_times_row(day: &DayStats) -> Vec<String> {
    let stats = day.stats.unwrap_or_default();
    let decided = (stats.approved + stats.denied).to_string();
    vec![day.date.clone(), decided, duration(stats.decision_median), duration(stats.decision_p90)]
}
