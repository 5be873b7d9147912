//! Insights: which requests deserve a person's time, and which do not.

use std::sync::Arc;

use approval_api::names::WorkspaceId;
use approval_core::{
    approval::{
        category::Category,
        period::{Period, PeriodError},
    },
    error::Error,
};
use approval_display::stats;
use approval_policy::{frequent::Topic, title::Style};
use approval_service::{proto::links::link, rpc::read::ApprovalQuery};
use askama::Template;
use axum::{
    extract::State,
    http::{Method, StatusCode},
    response::Response,
};
use jiff::{Timestamp, ToSpan, tz::Offset};
use serde::Deserialize;

use self::figures::{Figures, Table, Total};
use super::{
    choose_workspace::{self, WorkspaceFields},
    list_query::{InvalidFilter, days, optional},
};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::{Query, Trimmed},
    view::{
        chart::{Chart, Shape},
        layout::{Layout, Problem, render},
        text::{self, Html},
    },
};

mod figures;

/// The preset periods, in days up to today.
const PRESET_DAYS: [i32; 3] = [7, 30, 90];

/// How many of the newest requests are searched for repetitions.
const SAMPLE_SIZE: usize = 500;

const MAX_FREQUENT_ROWS: usize = 10;

#[derive(Default, Template)]
#[template(path = "insights.html", whitespace = "minimize")]
struct InsightsPage {
    layout: Layout,
    /// The values of the form. `to` is the last day of the period.
    from: String,
    to: String,
    workspace: String,
    workspace_label: Option<Html>,
    /// Why the form cannot be applied.
    problem: Option<String>,
    /// See [`choose_workspace::similar`].
    similar_workspaces: Vec<(String, String)>,
    /// The days, the link, and whether it is the current period.
    presets: Vec<(i32, String, bool)>,
    period: String,
    warnings: Vec<String>,
    totals: Vec<Total>,
    /// Actions and their hints.
    hints: Vec<(String, String)>,
    frequent: Vec<FrequentRow>,
    /// How many requests `frequent` is based on, if the period has more.
    sampled: Option<usize>,
    sections: Vec<ChartSection>,
    /// The figures by action. Empty if the period has no records.
    tables: Vec<Table>,
}

struct FrequentRow {
    title: Html,
    requests: Html,
    approved: Html,
}

struct ChartSection {
    title: &'static str,
    /// The CSS class and the name of each series.
    legend: Vec<(&'static str, &'static str)>,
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

impl InsightsQuery {
    fn parse(&self, now: Timestamp) -> Result<(Option<WorkspaceId>, Period), InvalidFilter> {
        let root = optional("workspace", self.workspace.as_str(), WorkspaceId::parse)?;
        let Period { since, until } = days(&self.from, &self.to)?;
        match approval_core::stats::period(since, until, now) {
            Ok(range) => Ok((root, Period { since: Some(range.start), until: Some(range.end) })),
            Err(PeriodError::TooLong { max_days }) => {
                Err(InvalidFilter(format!("Choose a period of at most {max_days} days.")))
            }
            Err(PeriodError::EndTooEarly | PeriodError::StartTooLate) => {
                Err(InvalidFilter::reversed_days())
            }
        }
    }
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
    let (root, period) = match query.parse(user.now) {
        Ok(parsed) => parsed,
        Err(invalid) => return Ok(form_with_problem(user, query, invalid)),
    };

    let stats = inbox
        .service
        .stats_of(&user.caller, &user.namespace, root.as_slice(), true, period)
        .await?;
    let figures =
        Figures { stats: &stats, namespace: &user.namespace, workspace: &query.workspace };

    let start = stats.start_time.and_then(|time| Timestamp::new(time.seconds, time.nanos).ok());
    let search = ApprovalQuery {
        workspaces: root.into_iter().collect(),
        include_descendants: true,
        period: Period { since: start, ..period },
        is_by_request_time: true,
        ..ApprovalQuery::default()
    };
    let (frequent, sampled) = frequent(inbox, user, search, &figures).await?;

    let names = inbox.service.workspace_names(&user.caller, &user.namespace, &[workspace]).await?;

    let similar_workspaces = if stats.actions.is_empty() {
        let days = [("from", query.from.as_str()), ("to", query.to.as_str())];
        choose_workspace::similar(inbox, user, "/insights", &query.workspace, &days).await
    } else {
        Vec::new()
    };

    let hints = stats
        .actions
        .iter()
        .flat_map(|action| action.hints.iter().map(|hint| (action.action.clone(), hint.clone())));
    let page = InsightsPage {
        layout: user.layout("Insights", "/insights"),
        from: figures.first_day().to_owned(),
        to: figures.last_day().to_owned(),
        workspace: workspace.to_owned(),
        workspace_label: match workspace {
            "" => None,
            id => Some(text::sentence(&text::workspace(id, names.get(id)))),
        },
        problem: None,
        similar_workspaces,
        presets: presets(user, workspace, figures.first_day(), figures.last_day()),
        period: stats::period(&stats),
        warnings: stats::warnings(&stats),
        totals: figures.totals(),
        hints: hints.collect(),
        frequent,
        sampled,
        sections: vec![requests(&figures), decision_times(&figures)],
        tables: if stats.actions.is_empty() {
            Vec::new()
        } else {
            vec![figures.outcomes_by_action(), figures.uses_by_action()]
        },
    };
    Ok(render(StatusCode::OK, &page))
}

fn form_with_problem(
    user: &CurrentUser,
    query: &InsightsQuery,
    invalid: InvalidFilter,
) -> Response {
    let workspace = query.workspace.as_str();
    let page = InsightsPage {
        layout: user.layout("Insights", "/insights"),
        from: query.from.to_string(),
        to: query.to.to_string(),
        workspace: workspace.to_owned(),
        problem: Some(invalid.0),
        presets: presets(user, workspace, "", ""),
        ..InsightsPage::default()
    };
    render(StatusCode::BAD_REQUEST, &page)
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
    figures: &Figures<'_>,
) -> Result<(Vec<FrequentRow>, Option<usize>), Error> {
    let found = inbox.find(user, search, None, SAMPLE_SIZE).await?;
    let policy = user.caller.policy();
    let approvals = Vec::from_iter(found.approvals.iter().map(|one| &one.approval));
    let ids: Vec<&str> =
        approvals.iter().map(|one| one.request.operation.workspace_id.as_str()).collect();
    let names = inbox.service.workspace_names(&user.caller, &user.namespace, &ids).await?;

    let (repeated, counted) = policy.frequent_requests(&approvals);
    let is_sample = found.rest.is_some() || counted < found.approvals.len();
    let oldest = match approvals[..counted].last() {
        Some(oldest) if is_sample || figures.stats.truncated => oldest.id().to_string(),
        Some(_) | None => String::new(),
    };

    let rows = repeated.into_iter().take(MAX_FREQUENT_ROWS).map(|one| {
        let title = match one.topic {
            Topic::ShellRule { id, message } => format!("{message} ({id})"),
            Topic::Operation(operation) => {
                let name = names.get(operation.workspace_id.as_str());
                policy.describe(operation).title(name, Style { name: text::name, command: None })
            }
        };
        let filters = [
            ("since", figures.first_day()),
            ("until", figures.last_day()),
            ("topic", &one.key),
            ("oldest", &oldest),
        ];
        FrequentRow {
            title: text::sentence(&title),
            requests: figures.link(one.requests, Category::Requests, &filters),
            approved: figures.link(one.approved, Category::Approved, &filters),
        }
    });
    Ok((rows.collect(), is_sample.then_some(counted)))
}

fn requests(figures: &Figures<'_>) -> ChartSection {
    ChartSection {
        title: "Requests per day",
        legend: Category::OUTCOMES.map(|outcome| (outcome.as_str(), stats::label(outcome))).into(),
        chart: Chart::requests(&figures.stats.days),
        table: figures.outcomes_by_day(),
    }
}

fn decision_times(figures: &Figures<'_>) -> ChartSection {
    ChartSection {
        title: "Time to a decision",
        legend: vec![("median", "Median"), ("p90", "90th percentile")],
        chart: Chart::decision_times(&figures.stats.days),
        table: figures.decision_times_by_day(),
    }
}
