//! Values come back from the database as they were written. Statements take rows as JSON, so
//! quotes, escapes and microseconds matter.

use approval_api::{
    digest::Context,
    names::{Alias, IdempotencyKey, Namespace, OnBehalfOf, Text, WorkspaceId},
};
use approval_core::approval::{
    Approval, Decision, Operation,
    gate::{GateOutcome, Require},
    people::Actor,
    transition::Command,
};
use approval_engine::auth::commit_permissions::CommitPermissions;
use approval_store::log::{Position, events::LoggedEvent};
use serde_json::{Map, Value};

use crate::service::{Service, call, principal};

/// Quotes, escapes, and characters that JSON or PostgreSQL could treat in a special way.
const NAME: &str = r#"{"a", 'b'} \x41 \u0041 NULL é 語 😀"#;

/// With control characters, which names refuse.
const TEXT: &str = "line 1\r\n\tline 2 \u{1} \u{7f} \u{2028} \u{feff} \"\\\" 😀";

/// A call whose context is as long as the database takes.
fn long_call() -> Require {
    let call = call();
    let mut parameters = Map::from_iter([("text".to_owned(), Value::from(TEXT))]);
    let empty = Context::new(parameters.clone()).expect("a context").as_str().len();
    parameters.insert("x".to_owned(), "\\".repeat((65_536 - empty - 7) / 2).into());
    let context = Context::new(parameters).expect("a context");
    assert!(context.as_str().len() >= 65_535);
    let workspace = WorkspaceId::parse(NAME).expect("a name");
    let on_behalf_of = Some(OnBehalfOf::parse(NAME).expect("a name"));
    let action = call.operation.action.clone();
    Require {
        operation: Operation::new(workspace, action, context, principal(NAME), on_behalf_of),
        requester_alias: Some(Alias::parse(NAME).expect("a name")),
        reason: Text::parse(TEXT).expect("a reason"),
        key: Some(IdempotencyKey::parse(NAME).expect("a key")),
        ..call
    }
}

async fn assert_stored(service: &Service, approval: &Approval) {
    let stored = service.store.approval(&Namespace::default_namespace(), approval.id()).await;
    assert_eq!(stored.expect("read").as_deref(), Some(approval));
}

#[tokio::test]
async fn an_approval_is_read_as_it_was_written() {
    let service = Service::new().await;
    let namespace = Namespace::default_namespace();
    for call in [call(), long_call()] {
        let Ok(GateOutcome::Pending { approval: pending, .. }) =
            service.require(call.clone()).await
        else {
            panic!("not pending")
        };
        assert_stored(&service, &pending).await;
        let alias =
            call.requester_alias.as_ref().map(|_| Alias::parse(r#"\"Zoë""#).expect("a name"));
        let verdict = Command::Decide {
            approver: Actor { principal: principal("alice"), alias },
            decision: Decision::Approve,
            reason: call.reason.clone(),
            request_hash: None,
            last_run: None,
            allow_retry: false,
            groups: Vec::new(),
            signature: None,
            passkeys: Vec::new(),
        };
        let permissions = CommitPermissions::unchecked();
        let approved =
            service.executor.command(&namespace, pending.id(), verdict, permissions).await;
        assert_stored(&service, &approved.expect("approved").or_fail().unwrap()).await;
        let Ok(GateOutcome::Approved { approval, .. }) = service.require(call).await else {
            panic!("not approved")
        };
        assert_stored(&service, &approval).await;

        let start = Position { revision: 0, tag: 0 };
        let events = service.store.events_after(&namespace, start, 100).await.expect("events");
        let last = events.last().and_then(LoggedEvent::approval_event).expect("an event");
        assert_eq!(last.approval.request, approval.request);
        assert_eq!(last.approval.status.verdicts, approval.status.verdicts);
        assert_eq!(last.approval.status.decide_time, approval.status.decide_time);
        assert_eq!(last.time, approval.status.consumption.expect("consumed").time);
    }
}
