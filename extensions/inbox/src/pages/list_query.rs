//! The query that filters the pending list, the history and the export.

use std::fmt::Display;

use approval_api::names::{Action, Namespace, OnBehalfOf, WorkspaceId};
use approval_core::approval::{Approval, State, period::Period};
use approval_service::{
    proto::links::{ON_BEHALF_OF, REQUESTER, link},
    rpc::read::ApprovalQuery,
};
use jiff::{Timestamp, ToSpan, civil::Date, tz::TimeZone};
use serde::Deserialize;
use uuid::{Uuid, fmt::Hyphenated};

use super::{choose_workspace::WorkspaceFields, result_filter::ResultFilter};
use crate::{
    form::Trimmed,
    history_query::HistoryQuery,
    view::list::paging::{PageCursor, PageStart},
};

/// Why a form's filters cannot be applied, as a sentence to show above that form.
pub(super) struct InvalidFilter(pub(super) String);

impl InvalidFilter {
    pub(super) fn reversed_days() -> Self {
        Self("The last day is before the first day. Change one of them.".to_owned())
    }
}

/// An empty filter matches everything.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListQuery {
    /// The search terms.
    pub(super) words: Trimmed,
    pub(super) action: Trimmed,
    #[serde(flatten)]
    pub(super) workspace: WorkspaceFields,
    pub(super) person: Trimmed,
    /// The first and the last day, both included.
    pub(super) since: Trimmed,
    pub(super) until: Trimmed,
    /// The list starts below this id.
    before: Trimmed,
    /// The value of a [`ResultFilter`]. Only the history uses this field and the next four.
    pub(super) state: Trimmed,
    /// If it is set, the days apply only to the time of the request.
    pub(super) requested: Trimmed,
    /// See [`HistoryQuery`].
    pub(super) topic: Trimmed,
    pub(super) stop: Trimmed,
    pub(super) oldest: Trimmed,
    /// The requester's principal. Only the pending list uses it.
    requester: Trimmed,
    on_behalf_of: Trimmed,
    /// The [`PageCursor`] of the pending list's page.
    after: Trimmed,
    /// The number of that page, in a link without a cursor.
    page: Trimmed,
}

impl ListQuery {
    /// Returns a filter for approvals in `states`, and the id below which the list starts.
    pub(super) fn search(
        &self,
        states: Vec<State>,
    ) -> Result<(ApprovalQuery, Option<Uuid>), InvalidFilter> {
        let person = optional("person", &self.person, OnBehalfOf::parse)?;
        let action = optional("action", &self.action, Action::parse)?;
        let workspace = optional("workspace", self.workspace.as_str(), WorkspaceId::parse)?;
        let before = optional("start of the list", &self.before, record_id)?;
        let period = days(&self.since, &self.until)?;

        let search = ApprovalQuery {
            workspaces: workspace.into_iter().collect(),
            include_descendants: true,
            states,
            actions: action.into_iter().collect(),
            person,
            period,
            ..ApprovalQuery::default()
        };
        Ok((search, before))
    }

    pub(super) fn history(&self) -> Result<HistoryQuery, InvalidFilter> {
        let result = ResultFilter::parse(&self.state)
            .ok_or_else(|| InvalidFilter("Choose one of the results in the list.".to_owned()))?;
        let (search, before) = self.search(Vec::new())?;
        let search = ApprovalQuery { is_by_request_time: !self.requested.is_empty(), ..search };

        let stop =
            optional("stop", &self.stop, |id| Uuid::try_parse(id).map_err(|_| "must be an id"))?;
        // With this state, the store skips most rows without reading their contexts.
        let result = match result {
            ResultFilter::AllButPending | ResultFilter::All if stop.is_some() => {
                ResultFilter::State(State::Cancelled)
            }
            result => result,
        };

        Ok(HistoryQuery {
            filters: result.apply(search),
            words: self.search_terms(),
            stop,
            topic: self.topic.to_string(),
            before,
            oldest: optional("end of the list", &self.oldest, record_id)?,
        })
    }

    /// The first page, unless the query names another.
    pub(super) fn page_start(&self) -> PageStart {
        match PageCursor::parse(&self.after) {
            Some(cursor) => PageStart::After(cursor),
            None => PageStart::Number(self.page.as_str().parse().unwrap_or(1)),
        }
    }

    /// The link to a page of the same pending list.
    pub(super) fn page_link(&self, namespace: &Namespace, cursor: Option<PageCursor>) -> String {
        let cursor = cursor.map(|cursor| cursor.to_string()).unwrap_or_default();
        let mut fields = self.pending_fields();
        fields.extend([("before", self.before.as_str()), ("after", cursor.as_str())]);
        fields.retain(|(_, value)| !value.is_empty());
        link("/", namespace, &fields)
    }

    /// The words, with the request's id in place of each link to a request.
    pub(super) fn search_terms(&self) -> String {
        let terms = self.words.split_whitespace().map(|word| linked_id(word).unwrap_or(word));
        terms.collect::<Vec<_>>().join(" ")
    }

    pub(super) fn matches_requester(&self, approval: &Approval) -> bool {
        if self.requester.is_empty() {
            return true;
        }
        let operation = &approval.request.operation;
        let on_behalf_of = operation.on_behalf_of.as_ref().map_or("", |name| name.as_str());
        operation.requested_by.as_str() == self.requester.as_str()
            && on_behalf_of.trim() == self.on_behalf_of.as_str()
    }

    /// Whether the query asks for a group: one requester's requests for one action.
    pub(super) fn is_group(&self) -> bool {
        !self.action.is_empty() && !self.requester.is_empty()
    }

    /// The non-empty fields that can hide some of a group's requests.
    pub(super) fn narrowing_fields(&self) -> Vec<(&str, &str)> {
        let mut fields = vec![("words", self.words.as_str()), ("before", self.before.as_str())];
        fields.extend(self.common_fields());
        fields.retain(|(name, value)| *name != "action" && !value.is_empty());
        fields
    }

    /// The non-empty fields that the history's links keep.
    pub(super) fn history_fields(&self) -> Vec<(&str, &str)> {
        let mut fields = vec![("words", self.words.as_str()), ("state", self.state.as_str())];
        fields.extend(self.common_fields().into_iter().filter(|(name, _)| *name != "workspace"));
        fields.extend(self.workspace.link_fields());
        fields.push(("requested", &self.requested));
        fields.push(("topic", &self.topic));
        fields.push(("stop", &self.stop));
        fields.push(("oldest", &self.oldest));
        fields.retain(|(_, value)| !value.is_empty());
        fields
    }

    /// The non-empty fields that the pending list's links keep.
    pub(super) fn pending_fields(&self) -> Vec<(&str, &str)> {
        let mut fields = vec![("words", self.words.as_str())];
        fields.extend(self.common_fields());
        fields.push((REQUESTER, &self.requester));
        fields.push((ON_BEHALF_OF, &self.on_behalf_of));
        fields.retain(|(_, value)| !value.is_empty());
        fields
    }

    fn common_fields(&self) -> [(&str, &str); 5] {
        [
            ("action", self.action.as_str()),
            ("workspace", self.workspace.as_str()),
            ("person", self.person.as_str()),
            ("since", self.since.as_str()),
            ("until", self.until.as_str()),
        ]
    }
}

/// Parses a field's value, unless it is empty. `label` names the field in the error.
pub(super) fn optional<'a, T, E: Display>(
    label: &str,
    value: &'a str,
    parse: impl FnOnce(&'a str) -> Result<T, E>,
) -> Result<Option<T>, InvalidFilter> {
    if value.is_empty() {
        return Ok(None);
    }
    parse(value).map(Some).map_err(|why| InvalidFilter(format!("The {label} {why}.")))
}

/// The id in a link to a request's page, whatever surrounds it.
fn linked_id(word: &str) -> Option<&str> {
    let (_, rest) = word.split_once("/approvals/")?;
    rest.get(..Hyphenated::LENGTH).filter(|id| Uuid::try_parse(id).is_ok())
}

fn record_id(text: &str) -> Result<Uuid, &'static str> {
    Uuid::try_parse(text).map_err(|_| "must be the id of a request")
}

/// The period of some UTC days, including the first and the last. Either can be empty.
pub(super) fn days(first: &str, last: &str) -> Result<Period, InvalidFilter> {
    const NOT_A_DATE: &str = "must be a date such as 2026-10-01";

    let since = optional("first day", first, |day| midnight(day, 0).ok_or(NOT_A_DATE))?;
    let until = optional("last day", last, |day| midnight(day, 1).ok_or(NOT_A_DATE))?;
    Period::new(since, until).map_err(|_| InvalidFilter::reversed_days())
}

/// The start of a day in UTC, or of a later one. `None` outside the years 1 to 9999.
fn midnight(day: &str, days_later: i8) -> Option<Timestamp> {
    let day = day.parse::<Date>().ok().filter(|day| day.year() > 0)?;
    let day = day.checked_add(days_later.days()).ok()?;
    Some(day.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp())
}

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::{run, texts};
    use jiff::Timestamp;
    use proptest::{collection::btree_map, prelude::*, sample::select};

    use super::{ListQuery, days};

    const NAMES: &[&str] = &[
        "words",
        "action",
        "workspace",
        "person",
        "since",
        "until",
        "before",
        "state",
        "requested",
        "topic",
        "oldest",
    ];

    /// Values that some field accepts, or almost accepts.
    const VALUES: &[&str] = &[
        "DENIED",
        "NEVER_USED",
        " 2026-10-01 ",
        "2026-02-30",
        "0001-01-01",
        "9999-12-31",
        "-000001-01-01",
        "a&state=ALL+%41",
    ];

    fn parse(fields: &[(&str, &str)]) -> ListQuery {
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        serde_html_form::from_bytes(query.as_bytes()).unwrap()
    }

    /// Everything that selects rows, except the start of the page. `None` for an invalid filter.
    fn selection(query: &ListQuery) -> Option<String> {
        let history = query.history().ok()?;
        Some(format!("{:?}", (history.filters, history.words, history.topic, history.oldest)))
    }

    #[test]
    fn link_of_a_history_page_selects_the_same_rows() {
        let value = prop_oneof![select(VALUES).prop_map(str::to_owned), texts()];
        let cases = btree_map(select(NAMES), value, 0..4);
        run("history queries", &["valid", "invalid"], cases, |fields| {
            let fields: Vec<_> =
                fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let query = parse(&fields);
            let Some(selected) = selection(&query) else { return Ok("invalid") };

            prop_assert_eq!(selection(&parse(&query.history_fields())), Some(selected));
            Ok("valid")
        });
    }

    #[test]
    fn period_has_all_of_its_first_and_last_day() {
        let day = || {
            (prop_oneof![1..9999u16, Just(2024)], 1..=12u8, 1..=28u8)
                .prop_map(|(year, month, day)| format!("{year:04}-{month:02}-{day:02}"))
        };
        let second = |time: String| time.parse::<Timestamp>().unwrap().as_second();
        run("periods", &["valid", "reversed"], (day(), day()), |(first, last)| {
            let Ok(period) = days(&first, &last) else {
                prop_assert!(last < first);
                return Ok("reversed");
            };

            prop_assert!(first <= last);
            let since = second(format!("{first}T00:00:00Z"));
            let until = second(format!("{last}T23:59:59Z")) + 1;
            prop_assert_eq!(period.since.map(Timestamp::as_second), Some(since));
            prop_assert_eq!(period.until.map(Timestamp::as_second), Some(until));
            Ok("valid")
        });
    }
}
