//! Values come back from the database as they were written. Statements take rows as JSON, so
//! quotes, escapes and microseconds matter.

use approval_api::{
    digest::Context,
    names::{Alias, IdempotencyKey, Namespace, OnBehalfOf, Text, WorkspaceId},
};
use approval_core::approval::{
    Approval, Decision, Operation,
    gate::{GateOutcome, Require},
    transition::Command,
};
use approval_store::log::{Position, events::LoggedEvent};
use serde_json::{Map, Value};
use test_support::service::{Service, call, principal, verdict};

/// Quotes, escapes, and characters that JSON or PostgreSQL could treat in a special way.
const UNUSUAL_NAME: &str = r#"{"a", 'b'} \x41 \u0041 NULL é 語 😀"#;

/// A reason or a context can also have control characters, which a name cannot.
const UNUSUAL_TEXT: &str = "line 1\r\n\tline 2 \u{1} \u{7f} \u{2028} \u{feff} \"\\\" 😀";

#[tokio::test]
async fn plain_approval_is_read_as_it_was_written() {
    assert_round_trips(call(), verdict(principal("alice"), Decision::Approve)).await;
}

#[tokio::test]
async fn approval_with_unusual_characters_and_the_largest_context_is_read_as_it_was_written() {
    let operation = Operation::new(
        WorkspaceId::parse(UNUSUAL_NAME).unwrap(),
        call().operation.action,
        largest_context(),
        principal(UNUSUAL_NAME),
        Some(OnBehalfOf::parse(UNUSUAL_NAME).unwrap()),
    );
    let call = Require {
        operation,
        requester_alias: Some(Alias::parse(UNUSUAL_NAME).unwrap()),
        reason: Text::parse(UNUSUAL_TEXT).unwrap(),
        key: Some(IdempotencyKey::parse(UNUSUAL_NAME).unwrap()),
        ..call()
    };

    let mut approve = verdict(principal("alice"), Decision::Approve);
    let Command::Decide { approver, reason, .. } = &mut approve else { unreachable!() };
    approver.alias = Some(Alias::parse(r#"\"Zoë""#).unwrap());
    *reason = Text::parse(UNUSUAL_TEXT).unwrap();

    assert_round_trips(call, approve).await;
}

/// A context of 64 KiB, filled with backslashes, which JSON writes as two bytes each.
fn largest_context() -> Context {
    let mut fields = Map::from_iter([("text".to_owned(), Value::from(UNUSUAL_TEXT))]);
    let used_bytes = Context::new(fields.clone()).unwrap().as_str().len() + r#","x":"""#.len();
    fields.insert("x".to_owned(), "\\".repeat((65_536 - used_bytes) / 2).into());

    let context = Context::new(fields).unwrap();
    assert!(context.as_str().len() >= 65_535);
    context
}

/// Requests, approves and consumes. After each step, the stored approval equals the returned one.
async fn assert_round_trips(call: Require, approve: Command) {
    let service = Service::new().await;

    let outcome = service.require(call.clone()).await;
    let Ok(GateOutcome::Pending { approval: pending, .. }) = outcome else { panic!("{outcome:?}") };
    assert_stored(&service, &pending).await;

    let approved = service.command(pending.id(), approve).await.unwrap();
    assert_stored(&service, &approved).await;

    let outcome = service.require(call).await;
    let Ok(GateOutcome::Approved { approval, .. }) = outcome else { panic!("{outcome:?}") };
    assert_stored(&service, &approval).await;

    // The last event has the same values.
    let beginning = Position { revision: 0, tag: 0 };
    let namespace = Namespace::default_namespace();
    let events = service.store.events_after(&namespace, beginning, 100).await.unwrap();
    let event = events.last().and_then(LoggedEvent::approval_event).unwrap();
    assert_eq!(event.approval.request, approval.request);
    assert_eq!(event.approval.status.verdicts, approval.status.verdicts);
    assert_eq!(event.approval.status.decide_time, approval.status.decide_time);
    assert_eq!(event.time, approval.status.consumption.unwrap().time);
}

async fn assert_stored(service: &Service, approval: &Approval) {
    let stored = service.store.approval(&Namespace::default_namespace(), approval.id()).await;
    assert_eq!(stored.unwrap().as_deref(), Some(approval));
}
