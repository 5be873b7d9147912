//! Rules for budgets, series, denials and stops together. A run is far shorter than 24 hours, so no
//! block and no staleness ends by time.

use std::collections::{HashMap, HashSet};

use approval_core::approval::{EventKind, State};
use jiff::Timestamp;
use uuid::Uuid;

use super::IndexedHistory;
use crate::history::record::{Event, Use};

/// A workspace, an action and a context.
type Request<'a> = [&'a str; 3];

#[derive(Clone, Copy, Debug)]
enum Entry<'a> {
    Event(&'a Event),
    Use(&'a Use),
}

impl<'a> Entry<'a> {
    fn request(self, indexed: &IndexedHistory<'a>) -> Request<'a> {
        match self {
            Self::Event(event) => indexed.row(event).operation.request(),
            Self::Use(used) => used.request.each_ref().map(String::as_str),
        }
    }

    /// The time, if an operation ran.
    fn run_time(self) -> Option<Timestamp> {
        match self {
            Self::Event(event) => (event.kind == EventKind::Consumed).then_some(event.time),
            Self::Use(used) => Some(used.time),
        }
    }
}

/// The events and the uses of budgets, in the order of the log.
fn log<'a>(indexed: &IndexedHistory<'a>) -> Vec<Entry<'a>> {
    let events = indexed.history.events.iter().map(Entry::Event);
    let mut log: Vec<Entry> = events.chain(indexed.history.uses.iter().map(Entry::Use)).collect();
    log.sort_by_key(|entry| match entry {
        Entry::Event(event) => event.revision,
        Entry::Use(used) => used.after,
    });
    log
}

/// Keeps the last event of each open approval.
fn track<'a>(open: &mut HashMap<Uuid, &'a Event>, entry: Entry<'a>) {
    match entry {
        Entry::Event(event) if event.state.is_open() => open.insert(event.approval, event),
        Entry::Event(event) => open.remove(&event.approval),
        Entry::Use(_) => None,
    };
}

fn replaces(indexed: &IndexedHistory, run: Request, other: Request) -> bool {
    run[..2] == other[..2]
        && run != other
        && indexed.history.terms.series.iter().any(|it| it == run[1])
}

pub fn no_budget_allows_a_refused_or_waiting_operation(indexed: &IndexedHistory) -> Vec<String> {
    let mut refused = HashSet::new();
    let mut open = HashMap::new();
    let mut broken = Vec::new();
    for entry in log(indexed) {
        let request = entry.request(indexed);
        track(&mut open, entry);
        match entry {
            Entry::Event(event) if event.kind == EventKind::Consumed => {
                refused.remove(&request);
            }
            Entry::Event(event) => {
                let is_refusal = matches!(event.kind, EventKind::Denied | EventKind::Revoked)
                    || event.is_caused_by_policy();
                refused.extend((is_refusal || indexed.is_caused_by_stop(event)).then_some(request));
            }
            Entry::Use(used) => {
                let is_waiting = open.values().any(|last| {
                    let row = indexed.row(last);
                    row.is_over_budget
                        && (row.operation.request(), &row.operation.requested_by)
                            == (request, &used.by)
                        && used.time < last.expire_time
                });
                if is_waiting || refused.contains(&request) {
                    broken.push(format!("{used:?} needed an approver"));
                }
            }
        }
    }
    broken
}

/// The same transaction marks them and voids their verdicts. A run on a budget spares those that
/// were stale already.
pub fn run_makes_other_requests_stale(indexed: &IndexedHistory) -> Vec<String> {
    let mut open = HashMap::new();
    let mut broken = Vec::new();
    for entry in log(indexed) {
        track(&mut open, entry);
        let Some(time) = entry.run_time() else { continue };
        let is_other = |last: &&&Event| {
            replaces(indexed, entry.request(indexed), indexed.row(last).operation.request())
        };
        for last in open.values().filter(is_other) {
            let events = indexed.events_of(last.approval);
            let (before, after) =
                events.split_at(events.partition_point(|it| it.revision <= last.revision));
            let since_voided =
                before.iter().rev().take_while(|it| it.kind != EventKind::MarkedStale);
            let has_verdicts = last.state == State::Approved
                || since_voided.into_iter().any(|it| it.kind == EventKind::Reviewed);
            let must_change = !last.is_stale || has_verdicts && matches!(entry, Entry::Event(_));
            let has_changed = after.first().is_some_and(|next| {
                next.time == time && (next.kind == EventKind::MarkedStale || !next.state.is_open())
            });
            if must_change && !has_changed {
                broken.push(format!("{last:?} outlives {entry:?}"));
            }
        }
    }
    broken
}

/// Also checks that a new request for such an operation is marked.
pub fn no_budget_allows_a_stale_operation(indexed: &IndexedHistory) -> Vec<String> {
    // The operations that were requested and have not run since, and whether they are stale.
    let mut requested: HashMap<Request, bool> = HashMap::new();
    let mut broken = Vec::new();
    for entry in log(indexed) {
        let request = entry.request(indexed);
        let is_unwarned = match entry {
            Entry::Event(event) if event.kind == EventKind::Requested => {
                *requested.entry(request).or_default() && !event.is_stale
            }
            Entry::Event(_) => false,
            Entry::Use(_) => requested.get(&request) == Some(&true),
        };
        if is_unwarned {
            broken.push(format!("{entry:?} is stale"));
        }
        if entry.run_time().is_some() {
            requested.remove(&request);
            for (other, is_stale) in &mut requested {
                *is_stale |= replaces(indexed, request, *other);
            }
        }
    }
    broken
}

/// Nothing runs during a stop, and no older approval is consumed after it.
pub fn stop_closes_earlier_approvals(indexed: &IndexedHistory) -> Vec<String> {
    let mut broken = Vec::new();
    for entry in log(indexed) {
        let Some(time) = entry.run_time() else { continue };
        let requested = match entry {
            Entry::Event(event) => indexed.events_of(event.approval)[0].time,
            Entry::Use(_) => time,
        };
        let passed = indexed.history.stops.iter().find(|stop| {
            stop.workspace == entry.request(indexed)[0]
                && stop.time < time
                && stop.resume_time.is_none_or(|resumed| requested < resumed)
        });
        broken.extend(passed.map(|stop| format!("{entry:?} passed {stop:?}")));
    }
    broken
}
