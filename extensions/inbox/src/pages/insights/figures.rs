//! The figures of Insights. Each count links to the history of exactly the records that it counts.

use approval_api::{
    names::Namespace,
    proto::v1alpha::{DayStats, GetStatsResponse, Stats},
};
use approval_core::approval::category::Category;
use approval_display::stats::{
    MEDIAN_LABEL, OUTCOME_COLUMNS, USE_COLUMNS, action_name, count, duration, label, share,
};
use approval_service::proto::links::link;
use askama::filters::HtmlSafeOutput;

use crate::{
    pages::{choose_workspace::WorkspaceFields, result_filter},
    view::text::{Html, sentence},
};

/// A figure at the top of the page.
pub(super) struct Total {
    pub(super) label: &'static str,
    pub(super) figure: Html,
    /// For the share of approvals: the approved and the decided requests.
    pub(super) base: Option<(Html, Html)>,
}

/// The first cell of a row is its heading.
pub(super) struct Table {
    pub(super) label: &'static str,
    pub(super) headings: Vec<&'static str>,
    pub(super) rows: Vec<Vec<Html>>,
}

/// The filters of the history that select some counted records. `None` if there are no such
/// filters.
type Selection<'a> = Option<Vec<(&'a str, &'a str)>>;

pub(super) struct Figures<'a> {
    pub(super) stats: &'a GetStatsResponse,
    pub(super) namespace: &'a Namespace,
    pub(super) workspace: &'a WorkspaceFields,
}

impl<'a> Figures<'a> {
    pub(super) fn first_day(&self) -> &'a str {
        self.stats.days.first().map_or("", |day| &day.date)
    }

    pub(super) fn last_day(&self) -> &'a str {
        self.stats.days.last().map_or("", |day| &day.date)
    }

    /// A count, as a link to the history with these further filters.
    pub(super) fn link(&self, count: usize, category: Category, filters: &[(&str, &str)]) -> Html {
        if count == 0 {
            return sentence("0");
        }

        let mut fields = vec![("state", result_filter::value_of(category)), ("requested", "yes")];
        fields.extend(filters);
        fields.extend(self.workspace.link_fields());
        fields.retain(|(_, value)| !value.is_empty());
        let href = sentence(&link("/history", self.namespace, &fields)).0;
        HtmlSafeOutput(format!("<a href=\"{href}\">{count}</a>"))
    }

    pub(super) fn totals(&self) -> Vec<Total> {
        let total = self.stats.total.unwrap_or_default();
        let figure = |category| self.figure(&total, category, &self.whole_period());
        let approved_share = share(total.approved, count(&total, Category::Decided));

        vec![
            Total {
                label: label(Category::Requests),
                figure: figure(Category::Requests),
                base: None,
            },
            Total {
                label: label(Category::Approved),
                figure: sentence(&approved_share),
                base: Some((figure(Category::Approved), figure(Category::Decided))),
            },
            Total {
                label: MEDIAN_LABEL,
                figure: sentence(&duration(total.decision_median)),
                base: None,
            },
            Total {
                label: label(Category::Allowed),
                figure: figure(Category::Allowed),
                base: None,
            },
        ]
    }

    pub(super) fn outcomes_by_action(&self) -> Table {
        let rows = self.actions().into_iter().map(|(name, stats, selection)| {
            let mut row = self.row(name, &stats, &OUTCOME_COLUMNS, &selection);
            row.push(sentence(&duration(stats.decision_median)));
            row
        });
        Table {
            label: "Outcomes by action",
            headings: [&["Action"][..], &OUTCOME_COLUMNS.map(label), &[MEDIAN_LABEL]].concat(),
            rows: rows.collect(),
        }
    }

    pub(super) fn uses_by_action(&self) -> Table {
        let rows = self
            .actions()
            .into_iter()
            .map(|(name, stats, selection)| self.row(name, &stats, &USE_COLUMNS, &selection));
        Table {
            label: "What ran, by action",
            headings: [&["Action"][..], &USE_COLUMNS.map(label)].concat(),
            rows: rows.collect(),
        }
    }

    pub(super) fn outcomes_by_day(&self) -> Table {
        let rows = self.stats.days.iter().map(|day| {
            self.row(&day.date, &day.stats.unwrap_or_default(), &OUTCOME_COLUMNS, &self.day(day))
        });
        Table {
            label: "Figures of requests per day",
            headings: [&["Day"][..], &OUTCOME_COLUMNS.map(label)].concat(),
            rows: rows.collect(),
        }
    }

    pub(super) fn decision_times_by_day(&self) -> Table {
        let rows = self.stats.days.iter().map(|day| {
            let stats = day.stats.unwrap_or_default();
            let mut row = self.row(&day.date, &stats, &[Category::Decided], &self.day(day));
            row.push(sentence(&duration(stats.decision_median)));
            row.push(sentence(&duration(stats.decision_p90)));
            row
        });
        Table {
            label: "Figures of the time to a decision",
            headings: vec!["Day", label(Category::Decided), "Median", "90th percentile"],
            rows: rows.collect(),
        }
    }

    /// The history takes whole days, but a truncated count begins within its first day.
    fn whole_period(&self) -> Selection<'a> {
        if self.stats.truncated {
            return None;
        }
        Some(vec![("since", self.first_day()), ("until", self.last_day())])
    }

    fn day(&self, day: &'a DayStats) -> Selection<'a> {
        if self.stats.truncated && day.date == self.first_day() {
            return None;
        }
        Some(vec![("since", day.date.as_str()), ("until", day.date.as_str())])
    }

    /// Each action, and then the sum of several.
    fn actions(&self) -> Vec<(&'a str, Stats, Selection<'a>)> {
        let mut actions = Vec::new();
        for action in &self.stats.actions {
            // The empty name stands for many actions.
            let mut selection = self.whole_period().filter(|_| !action.action.is_empty());
            if let Some(filters) = &mut selection {
                filters.push(("action", &action.action));
            }
            actions.push((action_name(action), action.stats.unwrap_or_default(), selection));
        }

        if actions.len() > 1 {
            actions.push((
                "All actions",
                self.stats.total.unwrap_or_default(),
                self.whole_period(),
            ));
        }
        actions
    }

    fn row(
        &self,
        heading: &str,
        stats: &Stats,
        columns: &[Category],
        selection: &Selection<'_>,
    ) -> Vec<Html> {
        let figures = columns.iter().map(|category| self.figure(stats, *category, selection));
        [sentence(heading)].into_iter().chain(figures).collect()
    }

    fn figure(&self, stats: &Stats, category: Category, selection: &Selection<'_>) -> Html {
        let count = usize::try_from(count(stats, category)).unwrap_or(0);
        match selection {
            Some(filters) => self.link(count, category, filters),
            None => sentence(&count.to_string()),
        }
    }
}
