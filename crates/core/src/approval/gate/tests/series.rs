//! Calls for an operation of a series.

use super::*;
use crate::approval::series::{Continuation, Membership, SeriesHash};

fn series_hash() -> SeriesHash {
    SeriesHash::new([7; 32])
}

fn in_a_series() -> Require {
    let mut call = Require::example();
    call.terms.series = Some(Membership { series: series_hash(), title: String::new() }.into());
    call
}

/// The events of a call that finds `open`. Another operation of the series ran at `stale_time`.
fn events_for(open: Approval, stale_time: Option<Timestamp>) -> Vec<EventKind> {
    let continuation = Some(Continuation {
        first_request_time: open.request.create_time,
        first_request_hash: open.request.operation.request_hash,
        stale_time,
    });
    let inputs = RequireInputs { continuation, ..no_inputs() }.open(open);
    evaluate(&in_a_series(), &inputs, &People::default(), NEW_ID, consume_time()).kinds()
}

#[test]
fn an_approval_that_predates_its_series_is_revoked_if_it_missed_a_run() {
    let approved = Approval::example_in(Approved);
    assert_eq!(events_for(approved.clone(), None), [EventKind::Consumed]);
    let after_a_run = events_for(approved, Some(consume_time()));
    assert_eq!(after_a_run, [EventKind::Revoked, EventKind::Requested]);
}

#[test]
fn a_pending_request_that_missed_a_run_stays_open() {
    assert_eq!(events_for(Approval::example(), Some(consume_time())), []);
}

#[test]
fn a_request_that_was_approved_despite_the_stale_warning_is_consumed() {
    let mut warned =
        Approval::example_in(Approved).with_request(|request| request.series = Some(series_hash()));
    let stale_time = Some(warned.request.create_time + 1.minute());
    warned.status.stale_time = stale_time;
    assert_eq!(events_for(warned, stale_time), [EventKind::Consumed]);
}

#[test]
fn a_series_makes_a_call_depend_on_other_approvals() {
    assert!(in_a_series().reads_other_approvals());
}
