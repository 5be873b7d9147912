//! The rules that every history must keep. Each is a pure function that returns its violations in
//! words.

use std::collections::HashMap;

use approval_core::approval::EventKind;
use uuid::Uuid;

use super::record::{Event, History, Row};

mod answers;
mod budgets;
mod interactions;
mod log;
mod policy;
mod tree;

/// Returns the violations of one rule.
pub type Rule = fn(&IndexedHistory) -> Vec<String>;

macro_rules! rules {
    ($($module:ident::$rule:ident,)+) => { &[$((stringify!($rule), $module::$rule)),+] };
}

/// Every rule, by its name.
pub const RULES: &[(&str, Rule)] = rules![
    log::revisions_and_versions_are_dense,
    log::time_does_not_go_back,
    log::transitions_follow_the_state_table,
    log::one_open_approval_for_each_operation,
    log::enough_others_have_approved,
    log::a_denial_holds_for_its_cooldown,
    log::a_denial_closes_its_duplicates,
    log::the_cap_is_never_exceeded,
    log::deadlines_hold,
    log::a_key_consumes_once,
    log::only_the_requester_withdraws_or_reports_first,
    log::rows_match_the_log,
    answers::an_approval_allows_one_attempt,
    answers::allowed_attempts_consumed_their_approval,
    answers::only_the_consuming_attempt_is_replayed,
    answers::acknowledged_changes_are_in_the_log,
    answers::every_event_has_a_matching_call,
    answers::log_order_matches_real_time,
    answers::responses_are_not_stale,
    budgets::no_window_exceeds_the_budget,
    budgets::each_allowed_attempt_counts_once,
    interactions::no_budget_allows_a_refused_or_waiting_operation,
    interactions::run_makes_other_requests_stale,
    interactions::no_budget_allows_a_stale_operation,
    interactions::stop_closes_earlier_approvals,
    policy::strict_policy_uses_no_weaker_approval,
    policy::only_weaker_approvals_are_cancelled,
    policy::nobody_overrules_a_denial_for_themselves,
    tree::no_approval_outlives_a_change_of_its_path,
    tree::nothing_starts_in_a_deleted_workspace,
];

/// A history, indexed.
pub struct IndexedHistory<'a> {
    pub history: &'a History,
    pub rows: HashMap<Uuid, &'a Row>,
    /// The events of each approval, in the order of the log.
    pub events: HashMap<Uuid, Vec<&'a Event>>,
}

impl<'a> IndexedHistory<'a> {
    fn new(history: &'a History) -> Self {
        let rows = history.rows.iter().map(|row| (row.id, row)).collect();
        let mut events: HashMap<Uuid, Vec<&Event>> = HashMap::new();
        for event in &history.events {
            events.entry(event.approval).or_default().push(event);
        }
        Self { history, rows, events }
    }

    /// The approval of an event. A foreign key guarantees that it exists.
    fn row(&self, event: &Event) -> &'a Row {
        self.rows[&event.approval]
    }

    fn events_of(&self, approval: Uuid) -> &[&'a Event] {
        self.events.get(&approval).map_or(&[], Vec::as_slice)
    }

    /// The denial of a duplicate that revoked or cancelled an approval.
    fn denial_behind(&self, revoked: &Event) -> Option<&'a Event> {
        let request = self.row(revoked).operation.request();
        self.history.events.iter().find(|event| {
            matches!(revoked.kind, EventKind::Revoked | EventKind::Cancelled)
                && event.kind == EventKind::Denied
                && (event.time, &event.actor) == (revoked.time, &revoked.actor)
                && self.row(event).operation.request() == request
        })
    }

    /// Whether a stop has ended an approval with this event.
    fn is_caused_by_stop(&self, event: &Event) -> bool {
        let requested = self.events_of(event.approval)[0].time;
        event.kind == EventKind::Cancelled
            && self.history.stops.iter().any(|stop| {
                event.actor.as_ref() == Some(&stop.by)
                    && stop.workspace == self.row(event).operation.workspace
                    && (requested..=event.time).contains(&stop.time)
            })
    }

    /// The event that gave an approval this version.
    fn event(&self, approval: Uuid, version: u32) -> Option<&'a Event> {
        self.events_of(approval).iter().copied().find(|event| event.version == version)
    }
}

/// All violations, each with the name of its rule.
pub fn check(history: &History) -> Vec<(&'static str, String)> {
    let indexed = IndexedHistory::new(history);
    let broken = |(name, rule): &(&'static str, Rule)| {
        rule(&indexed).into_iter().map(|what| (*name, what)).collect::<Vec<_>>()
    };
    RULES.iter().flat_map(broken).collect()
}

/// All violations, in words.
pub fn violations(history: &History) -> Vec<String> {
    check(history).into_iter().map(|(rule, what)| format!("{rule}: {what}")).collect()
}
