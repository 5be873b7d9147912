//! Tests of the rules: they accept a valid history, and each rule finds the faults that it is for.

use std::{collections::BTreeSet, time::Duration};

use approval_core::approval::{EventKind, State};
use jiff::SignedDuration;
use test_support::history::{
    check::{RULES, check},
    record::{Answer, Ask, Call, Event, History, Row, TreeChange},
};

use super::example::{ALICE, BACKEND, BOB, operation, valid_history};

/// Finds and changes the parts of a history.
trait Mutate {
    /// The first event of a kind in a workspace.
    fn event(&mut self, workspace: &str, kind: EventKind) -> &mut Event;

    fn row(&mut self, workspace: &str) -> &mut Row;

    fn call(&mut self, such: impl Fn(&Call) -> bool) -> &mut Call;

    fn remove(&mut self, workspace: &str, kind: EventKind);

    /// Renumbers the log and updates the rows, so that only the intended fault remains.
    fn repair(&mut self);
}

impl Mutate for History {
    fn event(&mut self, workspace: &str, kind: EventKind) -> &mut Event {
        let rows = &self.rows;
        let of_it = |event: &&mut Event| {
            let row = rows.iter().find(|row| row.id == event.approval).unwrap();
            row.operation.workspace == workspace && event.kind == kind
        };
        self.events.iter_mut().find(of_it).unwrap()
    }

    fn row(&mut self, workspace: &str) -> &mut Row {
        self.rows.iter_mut().find(|row| row.operation.workspace == workspace).unwrap()
    }

    fn call(&mut self, such: impl Fn(&Call) -> bool) -> &mut Call {
        self.calls.iter_mut().find(|call| such(call)).unwrap()
    }

    fn remove(&mut self, workspace: &str, kind: EventKind) {
        let revision = self.event(workspace, kind).revision;
        self.events.retain(|event| event.revision != revision);
    }

    fn repair(&mut self) {
        for (event, revision) in self.events.iter_mut().zip(1..) {
            event.revision = revision;
        }
        for row in &mut self.rows {
            let events = self.events.iter_mut().filter(|event| event.approval == row.id);
            for (event, version) in events.zip(1..) {
                event.version = version;
                (row.state, row.version, row.result) = (event.state, version, event.result);
            }
        }
    }
}

fn was_let_through(again: bool) -> impl Fn(&Call) -> bool {
    move |call| matches!(call.answer, Answer::LetThrough { replayed, .. } if replayed == again)
}

type Mutation = fn(&mut History);

/// Each is a rule, a fault that it must find, and the change that causes the fault.
const MUTATIONS: &[(&str, &str, Mutation)] = &[
    ("revisions_and_versions_are_dense", "a revision is left out", |history| {
        history.events.last_mut().unwrap().revision += 1;
    }),
    ("revisions_and_versions_are_dense", "a version is left out", |history| {
        history.event("minted", EventKind::ResultReported).version += 1;
    }),
    ("time_does_not_go_back", "an event is earlier than the one before", |history| {
        history.event("denied", EventKind::Withdrawn).time -= SignedDuration::from_secs(1);
    }),
    ("transitions_follow_the_state_table", "a withdrawn approval is approved", |history| {
        let mut approved = history.event("denied", EventKind::Withdrawn).clone();
        (approved.kind, approved.state) = (EventKind::Approved, State::Approved);
        approved.actor = Some(BOB.to_owned());
        history.events.push(approved);
        history.repair();
    }),
    ("transitions_follow_the_state_table", "a result is reported twice", |history| {
        let again = history.event("minted", EventKind::ResultReported).clone();
        history.events.push(again);
        history.repair();
    }),
    ("transitions_follow_the_state_table", "an approval begins as approved", |history| {
        let first = history.event("own", EventKind::Requested);
        (first.kind, first.state) = (EventKind::Approved, State::Approved);
        history.repair();
    }),
    ("one_open_approval_for_each_operation", "two people ask the same at once", |history| {
        history.rows[4].operation = history.rows[3].operation.clone();
    }),
    ("enough_others_have_approved", "one approval is taken for two", |history| {
        history.remove("minted", EventKind::Reviewed);
        history.repair();
    }),
    ("enough_others_have_approved", "one person counts twice", |history| {
        history.event("minted", EventKind::Approved).actor = Some(ALICE.to_owned());
    }),
    ("enough_others_have_approved", "the requester approves", |history| {
        history.event("minted", EventKind::Reviewed).actor = Some(BACKEND.to_owned());
    }),
    ("enough_others_have_approved", "it was asked for in an approver's bare name", |history| {
        history.row("minted").operation.on_behalf_of = "bob".to_owned();
    }),
    ("enough_others_have_approved", "it was asked for in an approver's full name", |history| {
        history.row("minted").operation.on_behalf_of = ALICE.to_owned();
    }),
    ("a_denial_holds_for_its_cooldown", "it is asked again too early", |history| {
        history.terms.deny_cooldown = SignedDuration::from_millis(5_001);
    }),
    ("a_denial_closes_its_duplicates", "an approval is consumed after a denial", |history| {
        history.row("minted").operation = operation("denied", "two", "");
        let consumed = history.event("denied", EventKind::Consumed).revision;
        let place = history.events.iter().position(|event| event.revision == consumed);
        let mut denied = history.rows[0].clone();
        denied.operation = operation("denied", "two", "dave");
        denied.id = uuid::Uuid::from_u128(98);
        let mut denial = history.events[place.unwrap()].clone();
        (denial.approval, denial.kind, denial.state) =
            (denied.id, EventKind::Denied, State::Denied);
        denial.time -= SignedDuration::from_millis(1);
        history.rows.push(denied);
        history.events.insert(place.unwrap(), denial);
        history.repair();
    }),
    ("a_denial_holds_for_its_cooldown", "another requester's is consumed meanwhile", |history| {
        history.row("minted").operation = operation("denied", "two", "");
        let mut denied = history.row("denied").clone();
        denied.operation = operation("denied", "two", "dave");
        let mut requested = history.event("own", EventKind::Requested).clone();
        let mut event = history.event("denied", EventKind::Denied).clone();
        denied.id = uuid::Uuid::from_u128(99);
        (requested.approval, event.approval) = (denied.id, denied.id);
        history.rows.push(denied);
        history.events.insert(0, event);
        history.events.insert(0, requested);
        history.repair();
    }),
    ("the_cap_is_never_exceeded", "one more is pending", |history| {
        history.terms.max_pending = 1;
    }),
    ("the_cap_is_never_exceeded", "what lapses is asked again a moment early", |history| {
        let lapsed = history.event("full", EventKind::Requested).approval;
        for event in history.events.iter_mut().filter(|event| event.approval == lapsed) {
            event.expire_time += SignedDuration::from_millis(1);
        }
        history.remove("full", EventKind::Expired);
        history.repair();
    }),
    ("deadlines_hold", "an approval is used after it has lapsed", |history| {
        let approved = history.event("minted", EventKind::Approved);
        approved.expire_time = approved.time;
    }),
    ("deadlines_hold", "a request is settled after it has lapsed", |history| {
        let approved = history.event("minted", EventKind::Reviewed);
        approved.expire_time = approved.time;
    }),
    ("deadlines_hold", "one lapses early", |history| {
        history.event("full", EventKind::Expired).time -= SignedDuration::from_millis(1);
    }),
    ("deadlines_hold", "one lasts longer than the policy says", |history| {
        history.event("own", EventKind::Requested).expire_time += SignedDuration::from_secs(1);
    }),
    ("a_key_consumes_once", "one key has consumed two", |history| {
        history.row("silent").consumed_key = Some("attempt".to_owned());
    }),
    ("only_the_requester_withdraws_or_reports_first", "an approver withdraws", |history| {
        history.event("denied", EventKind::Withdrawn).actor = Some(BOB.to_owned());
    }),
    ("only_the_requester_withdraws_or_reports_first", "an approver reports", |history| {
        history.event("minted", EventKind::ResultReported).actor = Some(BOB.to_owned());
    }),
    ("rows_match_the_log", "a row is at another state", |history| {
        history.row("own").state = State::Approved;
    }),
    ("rows_match_the_log", "a row is at another version", |history| {
        history.row("own").version += 1;
    }),
    ("rows_match_the_log", "a row has no event", |history| {
        history.remove("own", EventKind::Requested);
        history.repair();
    }),
    ("an_approval_allows_one_attempt", "two are let through", |history| {
        let again = history.call(was_let_through(true));
        if let Answer::LetThrough { replayed, .. } = &mut again.answer {
            *replayed = false;
        }
    }),
    ("allowed_attempts_consumed_their_approval", "it was for another workspace", |history| {
        let call = history.call(was_let_through(false));
        if let Ask::Require { operation, .. } = &mut call.ask {
            operation.workspace = "elsewhere".to_owned();
        }
    }),
    ("allowed_attempts_consumed_their_approval", "it was for somebody else", |history| {
        let call = history.call(was_let_through(false));
        if let Ask::Require { operation, .. } = &mut call.ask {
            operation.on_behalf_of = "dave".to_owned();
        }
    }),
    ("allowed_attempts_consumed_their_approval", "it is approved and not consumed", |history| {
        let call = history.call(was_let_through(false));
        if let Answer::LetThrough { seen, .. } = &mut call.answer {
            seen.version -= 1;
        }
    }),
    ("allowed_attempts_consumed_their_approval", "nothing is in the log", |history| {
        let calls = &mut history.calls;
        let held = calls.iter_mut().find(|call| matches!(call.answer, Answer::Held(_)));
        let held = held.unwrap();
        let seen = held.answer.seen().unwrap();
        held.answer = Answer::LetThrough { seen, replayed: false };
    }),
    ("only_the_consuming_attempt_is_replayed", "another key is", |history| {
        let call = history.call(was_let_through(true));
        if let Ask::Require { key, .. } = &mut call.ask {
            *key = Some("another".to_owned());
        }
    }),
    ("only_the_consuming_attempt_is_replayed", "a call without a key is", |history| {
        history.row("minted").consumed_key = None;
        for call in &mut history.calls {
            if let (Ask::Require { key, .. }, Answer::LetThrough { .. }) =
                (&mut call.ask, &call.answer)
            {
                *key = None;
            }
        }
    }),
    ("only_the_consuming_attempt_is_replayed", "after the result", |history| {
        let late = history.calls.last().unwrap().ended;
        let call = history.call(was_let_through(true));
        (call.began, call.ended) = (late + late, late + late);
    }),
    ("acknowledged_changes_are_in_the_log", "a verdict is lost", |history| {
        history.remove("minted", EventKind::Reviewed);
        history.repair();
    }),
    ("acknowledged_changes_are_in_the_log", "the last event is lost", |history| {
        history.remove("own", EventKind::Requested);
        history.repair();
    }),
    ("acknowledged_changes_are_in_the_log", "a withdrawal is lost", |history| {
        history.remove("denied", EventKind::Withdrawn);
        history.repair();
    }),
    ("acknowledged_changes_are_in_the_log", "a verdict is another's", |history| {
        history.event("minted", EventKind::Reviewed).actor = Some("tokens:erin".to_owned());
    }),
    ("acknowledged_changes_are_in_the_log", "another operation's approval is joined", |history| {
        history.row("own").operation.context = "{\"n\":1}".to_owned();
    }),
    ("every_event_has_a_matching_call", "what was refused is done", |history| {
        let call = history.call(|call| matches!(call.ask, Ask::Withdraw { .. }));
        call.answer = Answer::Refused("NOT_PENDING".to_owned());
    }),
    ("every_event_has_a_matching_call", "a verdict nobody gave", |history| {
        history.event("silent", EventKind::Approved).actor = Some("tokens:erin".to_owned());
    }),
    ("every_event_has_a_matching_call", "one verdict is there three times", |history| {
        let reviewed = history.event("silent", EventKind::Reviewed).clone();
        let at = reviewed.revision as usize;
        history.events.splice(at..at, [reviewed.clone(), reviewed]);
        history.repair();
    }),
    ("every_event_has_a_matching_call", "a refused call consumes", |history| {
        let call = history
            .call(|call| matches!(&call.ask, Ask::Require { key: Some(key), .. } if key == "lost"));
        call.answer = Answer::Refused("STORE_UNAVAILABLE".to_owned());
    }),
    ("every_event_has_a_matching_call", "another attempt consumes", |history| {
        history.row("silent").consumed_key = Some("another".to_owned());
    }),
    ("every_event_has_a_matching_call", "one call asks twice", |history| {
        // The consuming call may have created the first request, and the requesting call one of
        // these.
        for id in [98, 99] {
            let row = Row { id: uuid::Uuid::from_u128(id), ..history.row("silent").clone() };
            let mut requested = history.event("silent", EventKind::Requested).clone();
            requested.approval = row.id;
            history.rows.push(row);
            history.events.push(requested);
        }
        history.repair();
    }),
    ("log_order_matches_real_time", "a let-through is logged before what preceded it", |history| {
        let late = history.calls.last().unwrap().ended;
        let call = history.call(was_let_through(false));
        (call.began, call.ended) = (late + late, late + late);
    }),
    ("responses_are_not_stale", "a verdict is shown before it was given", |history| {
        let reviewed = history.event("minted", EventKind::Reviewed).clone();
        let late = history.calls.last().unwrap().ended;
        let stale = history
            .call(|call| call.answer.seen().is_some_and(|seen| seen.approval == reviewed.approval));
        (stale.began, stale.ended) = (late + late, late + late);
    }),
    ("no_window_exceeds_the_budget", "the window frees the budget too early", |history| {
        history.uses[1].time -= SignedDuration::from_micros(1);
    }),
    ("each_allowed_attempt_counts_once", "a use is lost", |history| {
        history.uses.pop();
    }),
    ("each_allowed_attempt_counts_once", "a repeated key counts again", |history| {
        history.uses.push(history.uses[0].clone());
    }),
    ("no_budget_allows_a_refused_or_waiting_operation", "it was denied", |history| {
        history.uses[0].request[0] = "denied".to_owned();
    }),
    ("no_budget_allows_a_refused_or_waiting_operation", "its request is open", |history| {
        history.uses[0].request[0] = "own".to_owned();
    }),
    ("run_makes_other_requests_stale", "a verdict outlives a run", |history| {
        history.remove("deployed", EventKind::MarkedStale);
        history.repair();
    }),
    ("no_budget_allows_a_stale_operation", "a budget rolls back", |history| {
        history.uses[0].request = ["deployed", "two", "{}"].map(str::to_owned);
    }),
    ("stop_closes_earlier_approvals", "a budget is used during a stop", |history| {
        history.stops[0].workspace = "refunded".to_owned();
    }),
    ("stop_closes_earlier_approvals", "an older approval is consumed", |history| {
        history.event("deployed", EventKind::Consumed).time += SignedDuration::from_secs(2);
        history.stops[0].resume_time = Some(history.stops[0].time);
    }),
    ("strict_policy_uses_no_weaker_approval", "a quorum of one survives a reload", |history| {
        history.strict_periods.push(Duration::ZERO..Duration::MAX);
    }),
    ("only_weaker_approvals_are_cancelled", "a quorum of two is cancelled", |history| {
        history.event("deployed", EventKind::Cancelled).actor = None;
    }),
    ("nobody_overrules_a_denial_for_themselves", "the lifter confirms too early", |history| {
        history.event("lifted", EventKind::Approved).time -= SignedDuration::from_secs(1);
    }),
    ("nobody_overrules_a_denial_for_themselves", "the request was the lifter's", |history| {
        history.row("lifted").operation.on_behalf_of = "bob".to_owned();
    }),
    ("no_approval_outlives_a_change_of_its_path", "a move cancels nothing", |history| {
        let time = history.event("silent", EventKind::Approved).time;
        history.event("silent", EventKind::Consumed).time += SignedDuration::from_secs(2);
        history.tree_changes.push(TreeChange {
            workspace: "silent".to_owned(),
            time,
            ..TreeChange::default()
        });
    }),
    ("nothing_starts_in_a_deleted_workspace", "a request follows the deletion", |history| {
        let workspace = "silent".to_owned();
        history.tree_changes.push(TreeChange {
            workspace,
            is_deletion: true,
            ..TreeChange::default()
        });
    }),
];

#[test]
fn a_valid_history_has_no_violation() {
    let history = valid_history();
    assert_eq!(check(&history), [], "{history:#?}");
}

/// A call that waits for the decision can create the request and consume the approval.
#[test]
fn one_call_without_a_response_may_cause_a_request_and_a_consumption() {
    let mut history = valid_history();
    let asked = |call: &Call| matches!(&call.ask, Ask::Require { operation, key: None } if operation.workspace == "silent");
    assert_eq!(history.calls.iter().filter(|call| asked(call)).count(), 1);
    history.calls.retain(|call| !asked(call));
    assert_eq!(check(&history), [], "{history:#?}");
}

#[test]
fn each_rule_detects_its_mutations() {
    for (rule, what, mutate) in MUTATIONS {
        let mut history = valid_history();
        mutate(&mut history);
        let broken = check(&history);
        assert!(broken.iter().any(|(name, _)| name == rule), "{what}: {broken:#?}");
    }
    let mutated: BTreeSet<&str> = MUTATIONS.iter().map(|(rule, ..)| *rule).collect();
    let rules: BTreeSet<&str> = RULES.iter().map(|(rule, _)| *rule).collect();
    assert_eq!(mutated, rules, "no rule without a mutation");
    println!(
        "{} mutations of a history, each found by its rule, of {}",
        MUTATIONS.len(),
        RULES.len()
    );
}
