//! Replays the gate's inputs: the tables `stops`, `denials` and `budget_uses`, and the tags in
//! `workspaces`.
//!
//! The events say which rows must exist. Each stored row is compared with its replayed one and
//! crossed off, and whatever is left at the end was deleted. Errors are sentences for the auditor.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::names::OnBehalfOf;
use approval_core::approval::{
    Approval,
    budget::Amount,
    stop::{EVERYWHERE, Stop, StopEvent},
    workspace::{Tags, WorkspaceEventKind},
};
use bigdecimal::BigDecimal;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::json;
use uuid::Uuid;

use super::leaf::PlainLeaf;

const ADDED: &str = "was added: it has no event";

/// A stored row. The fields are its columns, with hashes in hex.
#[derive(Debug)]
pub enum TableRow {
    Stop(StopRow),
    Denial(DenialRow),
    /// These must come in the order of `budget`, `principal`, `use_time` and `revision`.
    Use(UseRow, Totals),
    Workspace(WorkspaceRow),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WorkspaceRow {
    pub id: String,
    pub tags: Tags,
    pub revision: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StopRow {
    pub id: Uuid,
    pub workspace_id: String,
    pub requester: Option<String>,
    pub aliases: Vec<String>,
    pub reason: String,
    pub stopped_by: String,
    pub stopped_by_alias: Option<String>,
    pub stop_time: Timestamp,
    pub resume_time: Option<Timestamp>,
    pub is_swept: bool,
    pub is_merged: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DenialRow {
    pub approval_id: Uuid,
    pub denial_hash: String,
    pub workspace_id: String,
    pub action: String,
    pub deny_time: Timestamp,
    pub cooldown_end: Timestamp,
    pub kind: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UseRow {
    pub revision: u64,
    pub id: Uuid,
    pub workspace_id: String,
    pub principal: String,
    pub budget: String,
    pub amount: Amount,
    pub use_time: Timestamp,
    pub end_time: Timestamp,
    pub key: Option<String>,
    pub request_hash: String,
    pub on_behalf_of: Option<String>,
}

/// The running totals of a budget use.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// A decimal. It can outgrow an [`Amount`].
    pub total_amount: String,
    pub total_calls: i64,
}

/// The part of a log that retention has deleted. Its rows cannot be replayed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deleted {
    /// The last revision; 0 if nothing is deleted.
    pub(super) revision: u64,
    /// No deleted event is later, in microseconds since 1970.
    pub(super) time: i64,
}

impl Deleted {
    fn covers(self, time: Timestamp) -> bool {
        self.revision > 0 && time.as_microsecond() <= self.time
    }
}

/// The rows that the events imply and that have not been seen yet.
#[derive(Debug, Default)]
pub(super) struct ReplayedTables {
    /// Each stop, with the revision of its `STOPPED` event.
    stops: BTreeMap<Uuid, (u64, StopRow)>,
    /// What the event `RESUMED` says about each stop.
    resumed: BTreeMap<Uuid, StopRow>,
    /// The stops that have an erased event.
    erased_stops: BTreeSet<Uuid>,
    /// The flag is whether the approval's hashes were erased.
    denials: BTreeMap<Uuid, (DenialRow, bool)>,
    uses: BTreeMap<u64, UseRow>,
    /// The use that was checked last.
    previous_use: Option<(UseRow, Totals)>,
    /// The first error in the running totals. It is reported last, because a row that is missing
    /// or altered also breaks the totals of the next one.
    wrong_total: Option<String>,
    open: Vec<OpenApproval>,
    /// Each workspace as of its last event.
    workspaces: BTreeMap<String, WorkspaceRow>,
    has_permanent_stop: bool,
    /// The error for an erasure that only a permanent stop allows.
    unless_permanent_stop: Option<String>,
}

/// The fields that determine whether a stop should have cancelled an approval.
#[derive(Debug)]
struct OpenApproval {
    id: Uuid,
    revision: u64,
    create_time: Timestamp,
    workspace_id: String,
    names: [Option<String>; 2],
}

impl ReplayedTables {
    /// Adds an approval whose first stored event is at `revision`.
    pub(super) fn add_approval(&mut self, approval: &Approval, revision: u64) {
        let operation = &approval.request.operation;
        let status = &approval.status;
        let id = approval.id();

        if let (Some(deny_time), Some(cooldown_end)) = (status.decide_time, status.cooldown_end) {
            let kind = if approval.is_change_requested() {
                "CHANGE_REQUESTED"
            } else if cooldown_end.duration_since(deny_time) < approval.request.deny_cooldown {
                "LIFTED"
            } else {
                "DENIED"
            };
            let row = DenialRow {
                approval_id: id,
                denial_hash: hex::encode(operation.denial_hash.as_bytes()),
                workspace_id: operation.workspace_id.to_string(),
                action: operation.action.to_string(),
                deny_time,
                cooldown_end,
                kind: kind.to_owned(),
            };
            self.denials.insert(id, (row, *operation.request_hash.as_bytes() == [0; 32]));
        }

        if approval.state().is_open() {
            let person = operation.on_behalf_of.as_ref().map(OnBehalfOf::as_str);
            self.open.push(OpenApproval {
                id,
                revision,
                create_time: approval.request.create_time,
                workspace_id: operation.workspace_id.to_string(),
                names: [Some(operation.requested_by.to_string()), person.map(str::to_owned)],
            });
        }
    }

    /// Adds an event without an approval.
    pub(super) fn add_event(&mut self, revision: u64, event: &PlainLeaf<'_>) {
        let workspace_id = event.workspace_id.to_owned();
        let actor = event.actor.unwrap_or_default().to_owned();
        let requester = event.requester.map(str::to_owned);

        if let Some(used) = &event.budget_use {
            let row = UseRow {
                revision,
                id: used.id,
                workspace_id,
                principal: actor,
                budget: used.budget.clone(),
                amount: used.amount.clone(),
                use_time: event.event_time,
                end_time: used.end_time,
                key: used.key.as_ref().map(|key| key.as_str().to_owned()),
                request_hash: used.request_hash.clone(),
                on_behalf_of: requester,
            };
            self.uses.insert(revision, row);
        } else if event.r#type.parse::<WorkspaceEventKind>().is_ok() {
            if self.workspaces.get(&workspace_id).is_none_or(|last| last.revision < revision) {
                let tags = event.tags.clone().unwrap_or_default();
                let row = WorkspaceRow { id: workspace_id.clone(), tags, revision };
                self.workspaces.insert(workspace_id, row);
            }
        } else if let (Some(id), Some(resumes)) = (event.stop_id, StopEvent::resumes(event.r#type))
        {
            let row = StopRow {
                id,
                workspace_id,
                requester,
                aliases: event.stop_aliases.clone().unwrap_or_default(),
                reason: event.note.unwrap_or_default().to_owned(),
                stopped_by: actor,
                stopped_by_alias: event.actor_alias.map(str::to_owned),
                stop_time: event.event_time,
                resume_time: resumes.then_some(event.event_time),
                is_swept: false,
                is_merged: event.is_merged_stop,
            };
            if resumes {
                self.resumed.insert(id, row);
            } else {
                self.stops.insert(id, (revision, row));
            }
        }
    }

    /// Notes that an event of a stop was erased, which is allowed only once the stop is resumed.
    pub(super) fn add_erased_stop(&mut self, id: Uuid) {
        self.erased_stops.insert(id);
    }

    /// Reports an error at the end, unless the namespace is stopped permanently.
    pub(super) fn require_permanent_stop(&mut self, why: impl FnOnce() -> String) {
        self.unless_permanent_stop.get_or_insert_with(why);
    }

    /// Adds the approvals that another reader has replayed.
    pub(super) fn add_part(&mut self, part: Self) {
        self.denials.extend(part.denials);
        self.open.extend(part.open);
        self.unless_permanent_stop =
            self.unless_permanent_stop.take().or(part.unless_permanent_stop);
    }

    /// Compares a stored row with its events, which must all have been added.
    pub(super) fn check(&mut self, row: TableRow, deleted: Deleted) -> Result<(), String> {
        match row {
            TableRow::Stop(row) => {
                self.check_stop(&row, deleted).map_err(|why| format!("stop {} {why}", row.id))
            }
            TableRow::Denial(row) => self
                .check_denial(&row)
                .map_err(|why| format!("the denial of approval {} {why}", row.approval_id)),
            TableRow::Workspace(row) => self
                .check_workspace(&row, deleted)
                .map_err(|why| format!("workspace {:?} {why}", row.id)),
            TableRow::Use(row, totals) => {
                let describe = |why: String| format!("budget use {} {why}", row.id);
                if self.wrong_total.is_none() {
                    self.wrong_total =
                        self.check_totals(&row, &totals, deleted).err().map(describe);
                }
                let checked = self.check_use(&row, deleted).map_err(describe);
                self.previous_use = Some((row, totals));
                checked
            }
        }
    }

    /// Reports a row that is missing, after all stored rows were checked.
    pub(super) fn finish(&self) -> Result<(), String> {
        if !self.has_permanent_stop
            && let Some(why) = &self.unless_permanent_stop
        {
            return Err(why.clone());
        }
        if let Some(id) = self.stops.keys().chain(self.resumed.keys()).next() {
            return Err(format!("stop {id} is missing from the table stops"));
        }
        if let Some(id) = self.denials.keys().next() {
            return Err(format!("the denial of approval {id} is missing from the table denials"));
        }
        if let Some(id) = self.workspaces.keys().next() {
            return Err(format!("workspace {id:?} is missing from the table workspaces"));
        }
        match self.uses.values().next() {
            Some(row) => {
                Err(format!("budget use {} is missing from the table budget_uses", row.id))
            }
            None => self.wrong_total.clone().map_or(Ok(()), Err),
        }
    }

    fn check_stop(&mut self, row: &StopRow, deleted: Deleted) -> Result<(), String> {
        self.has_permanent_stop |= row.id == Stop::PERMANENT_ID
            && row.workspace_id == EVERYWHERE
            && row.requester.is_none()
            && row.resume_time.is_none();

        let resumed = self.resumed.remove(&row.id);
        let (revision, mut replayed) = match self.stops.remove(&row.id) {
            Some((revision, started)) => (revision, started),
            // Stops are never deleted, so they outlive their events.
            None if deleted.covers(row.stop_time) => {
                let resume_time = row.resume_time.filter(|time| deleted.covers(*time));
                let StopRow { workspace_id, requester, .. } =
                    resumed.as_ref().unwrap_or(row).clone();
                (0, StopRow { workspace_id, requester, resume_time, ..row.clone() })
            }
            None => return Err(ADDED.to_owned()),
        };
        replayed.resume_time = resumed.and_then(|event| event.resume_time).or(replayed.resume_time);
        // No event says when the sweep is done, but it cannot be done while it has work left.
        replayed.is_swept = row.is_swept;
        compare(row, &replayed)?;

        // Otherwise an erasure could take the requester out of an active stop.
        if row.resume_time.is_none() && self.erased_stops.contains(&row.id) {
            self.require_permanent_stop(|| {
                format!("the active stop {} was erased, but its namespace was not", row.id)
            });
        }

        match self.open.iter().find(|open| row.is_swept && open.is_ended_by(row, revision)) {
            Some(OpenApproval { id, .. }) => {
                Err(format!("was altered: its is_swept is true, and approval {id} is still open"))
            }
            None => Ok(()),
        }
    }

    fn check_workspace(&mut self, row: &WorkspaceRow, deleted: Deleted) -> Result<(), String> {
        match self.workspaces.remove(&row.id) {
            Some(replayed) => compare(row, &replayed),
            // A workspace outlives its events.
            None if row.tags.is_empty() || (1..=deleted.revision).contains(&row.revision) => Ok(()),
            None => Err("was altered: its tags have no event".to_owned()),
        }
    }

    fn check_denial(&mut self, row: &DenialRow) -> Result<(), String> {
        let (mut replayed, is_erased) = self.denials.remove(&row.approval_id).ok_or(ADDED)?;
        // The cooldown has ended or everything is stopped, so this hash decides nothing.
        if is_erased {
            replayed.denial_hash.clone_from(&row.denial_hash);
        }
        compare(row, &replayed)
    }

    fn check_use(&mut self, row: &UseRow, deleted: Deleted) -> Result<(), String> {
        match self.uses.remove(&row.revision) {
            Some(replayed) => compare(row, &replayed),
            // A use outlives its event until its window ends.
            None if row.revision <= deleted.revision && deleted.covers(row.use_time) => Ok(()),
            None => Err(ADDED.to_owned()),
        }
    }

    fn check_totals(&self, row: &UseRow, totals: &Totals, deleted: Deleted) -> Result<(), String> {
        let total_amount = decimal(&totals.total_amount)?;
        let stored_calls = totals.total_calls;

        let previous = self.previous_use.as_ref().filter(|(previous, _)| {
            previous.budget == row.budget && previous.principal == row.principal
        });
        let (amount, calls) = match previous {
            Some((_, totals)) => (decimal(&totals.total_amount)?, totals.total_calls),
            None if deleted.revision == 0 => (0.into(), 0),
            // The gate reads only differences, so any starting point has the same effect.
            None => return Ok(()),
        };

        let replayed =
            normalized_totals(amount + decimal(&row.amount.to_string())?, calls.saturating_add(1));
        compare(&normalized_totals(total_amount, stored_calls), &replayed)
    }
}

fn decimal(text: &str) -> Result<BigDecimal, String> {
    text.parse::<BigDecimal>().map_err(|_| format!("was altered: {text} is not a total"))
}

fn normalized_totals(amount: BigDecimal, total_calls: i64) -> Totals {
    Totals { total_amount: amount.normalized().to_plain_string(), total_calls }
}

impl OpenApproval {
    /// Whether a stop at `revision` cancels it regardless of the policy and the workspace tree.
    fn is_ended_by(&self, stop: &StopRow, revision: u64) -> bool {
        self.revision < revision
            && self.create_time <= stop.stop_time
            && (stop.workspace_id == EVERYWHERE || stop.workspace_id == self.workspace_id)
            && (stop.requester.is_none() || self.names.contains(&stop.requester))
    }
}

/// Names a column in which a stored row differs from its replayed one.
fn compare<R: PartialEq + Serialize>(stored: &R, replayed: &R) -> Result<(), String> {
    if stored == replayed {
        return Ok(());
    }
    let stored = json!(stored);
    let replayed = json!(replayed);
    let mut columns = stored.as_object().into_iter().flatten();
    Err(match columns.find(|(column, value)| replayed[column.as_str()] != **value) {
        Some((column, value)) => {
            let replayed = &replayed[column.as_str()];
            format!("was altered: its {column} is {value}, and the events say {replayed}")
        }
        None => "was altered".to_owned(),
    })
}
