//! The query that filters the pending list, the history and the export.

use std::fmt::Display;

use approval_api::names::{Action, OnBehalfOf, WorkspaceId};
use approval_core::{
    approval::{Approval, State, budget::BudgetUseEvent, period::Period},
    error::Error,
};
use approval_service::{
    extension::BudgetUses,
    proto::links::{ON_BEHALF_OF, REQUESTER},
    rpc::read::ApprovalQuery,
};
use jiff::{Timestamp, ToSpan, civil::Date, tz::TimeZone};
use serde::Deserialize;
use uuid::Uuid;

use super::choose_workspace::WorkspaceFields;
use crate::form::Trimmed;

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
    /// The state to list. Only the history and the export use it.
    pub(super) state: Trimmed,
    /// The requester's principal. Only the pending list uses it.
    requester: Trimmed,
    on_behalf_of: Trimmed,
}

impl ListQuery {
    /// Returns a filter for approvals in `states`, and the id below which the list starts.
    pub(super) fn search(
        &self,
        states: Vec<State>,
    ) -> Result<(ApprovalQuery, Option<Uuid>), Error> {
        let person = optional("person", &self.person, OnBehalfOf::parse)?;
        let action = optional("action", &self.action, Action::parse)?;
        let workspace = optional("workspace", self.workspace.as_str(), WorkspaceId::parse)?;
        let before = optional("before", &self.before, Uuid::try_parse)?;

        let since = optional("since", &self.since, |day| midnight(day, 0).ok_or("is not a date"))?;
        let until = optional("until", &self.until, |day| midnight(day, 1).ok_or("is not a date"))?;
        let period =
            Period::new(since, until).map_err(|why| Error::invalid("until", why.to_string()))?;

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

    /// The [search](Self::search) for the state that the query names. Without one, it selects
    /// budget uses and the approvals in `default_states`.
    pub(super) fn search_by_state(
        &self,
        default_states: &[State],
    ) -> Result<(ApprovalQuery, Option<Uuid>), Error> {
        let (states, budget_uses) = match self.state.as_str() {
            "" => (default_states.to_vec(), BudgetUses::Included),
            BudgetUseEvent::TYPE_NAME => (Vec::new(), BudgetUses::Only),
            state => {
                let state = state
                    .parse::<State>()
                    .map_err(|why| Error::invalid("state", why.to_string()))?;
                (vec![state], BudgetUses::Excluded)
            }
        };
        let (search, before) = self.search(states)?;
        Ok((ApprovalQuery { budget_uses, ..search }, before))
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
        let mut fields = vec![("state", self.state.as_str())];
        fields.extend(self.common_fields());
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

/// Parses a field's value, unless it is empty.
fn optional<'a, T, E: Display>(
    field: &str,
    value: &'a str,
    parse: impl FnOnce(&'a str) -> Result<T, E>,
) -> Result<Option<T>, Error> {
    if value.is_empty() {
        return Ok(None);
    }
    parse(value).map(Some).map_err(|why| Error::invalid(field, why.to_string()))
}

/// The start of a day in UTC, or of a later one. `None` outside the years 1 to 9999.
fn midnight(day: &str, days_later: i8) -> Option<Timestamp> {
    let day = day.parse::<Date>().ok().filter(|day| day.year() > 0)?;
    let day = day.checked_add(days_later.days()).ok()?;
    Some(day.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp())
}
