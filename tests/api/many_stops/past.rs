//! The list of resumed stops, in the API and in the terminal.

use approval_client::proto::{ListStopsRequest, ListStopsResponse};
use jiff::SignedDuration;
use serde_json::Value;
use test_support::{
    fake::Fake,
    fixture::Fixture,
    harness::{Caller, assert_error},
    program::Person,
    server::policy_text,
};
use tonic::{Code, Status};

use super::StoredStops;

/// Gives the [`StoredStops`] the events that resumed them.
const ADD_EVENTS: &str = "SET session_replication_role = replica;
    INSERT INTO approval_authority.events (
        namespace, revision, type, workspace_id, stop_id, actor, note, event_time, batch_id)
    SELECT namespace, row_number() OVER (ORDER BY resume_time), 'RESUMED', workspace_id, id,
        'tokens:bob', 'it is off', resume_time, gen_random_uuid()
    FROM approval_authority.stops";

fn request(page_size: i32, page_token: &str) -> ListStopsRequest {
    let page_token = page_token.to_owned();
    ListStopsRequest { resumed: true, page_size, page_token, ..Default::default() }
}

async fn past_stops(reader: &Caller, page_size: i32, page_token: &str) -> ListStopsResponse {
    let listed = reader.approvals.clone().list_stops(request(page_size, page_token)).await;
    listed.unwrap().into_inner()
}

fn ids(page: &ListStopsResponse) -> Vec<&str> {
    page.stops.iter().map(|stop| stop.id.as_str()).collect()
}

#[tokio::test]
async fn past_stops_are_listed_only_on_request_and_the_last_resumed_first() {
    let fixture = Fixture::new().await;
    let Fixture { alice, bob, viewer, .. } = &fixture;
    let first = alice.stop("w1", "").await.unwrap();
    let second = alice.stop("w2", "").await.unwrap();
    let active = alice.stop("w3", "").await.unwrap();
    bob.resume(&second).await.unwrap();
    bob.resume(&first).await.unwrap();

    let newest = past_stops(viewer, 1, "").await;
    let listed = viewer.stops().await;
    // It goes before the first page, so it must not shift the second.
    bob.resume(&active).await.unwrap();
    let older = past_stops(viewer, 1, &newest.next_page_token).await;

    assert_eq!([ids(&newest), ids(&older)], [[first.as_str()], [second.as_str()]]);
    assert!(newest.resumed && older.next_page_token.is_empty());
    let stop = &newest.stops[0];
    let end = stop.resumption.as_ref().unwrap();
    assert_eq!([&stop.stopped_by, &stop.reason], ["tokens:alice", "an agent runs wild"]);
    assert_eq!([&end.resumed_by, &end.reason], ["tokens:bob", "it is off"]);
    assert_eq!(listed.len(), 1);
    assert_eq!(listed[0].id, active);

    let of_active = ListStopsRequest { resumed: false, ..request(1, &newest.next_page_token) };
    let refused = viewer.approvals.clone().list_stops(of_active).await;
    assert_error(refused, Code::InvalidArgument, "FIELD_INVALID");
}

#[tokio::test]
async fn reader_of_a_subtree_gets_only_its_stops_and_their_reasons() {
    let fixture = Fixture::new().await;
    let Fixture { alice, bob, admin, backend, server, .. } = &fixture;
    admin.put_tree(&[("org", ""), ("tree", "org"), ("leaf", "tree"), ("other", "org")]).await;
    for (workspace, requester) in [("leaf", ""), ("other", ""), ("org", ""), ("", "sam"), ("", "")]
    {
        bob.resume(&alice.stop(workspace, requester).await.unwrap()).await.unwrap();
    }
    bob.resume(&alice.stop("other", "").await.unwrap()).await.unwrap();
    let elsewhere = alice.in_namespace("elsewhere");
    elsewhere.resume(&elsewhere.stop("leaf", "").await.unwrap()).await.unwrap();

    let page = past_stops(&server.caller("tree-approver").await, 0, "").await;

    let mut seen = Vec::new();
    for stop in &page.stops {
        let end = stop.resumption.as_ref().unwrap();
        seen.push(
            [&stop.workspace_id, &stop.requester, &stop.reason, &end.reason].map(String::as_str),
        );
    }
    let expected = [
        ["", "", "an agent runs wild", "it is off"],
        ["", "sam", "", ""],
        ["org", "", "", ""],
        ["leaf", "", "an agent runs wild", "it is off"],
    ];
    assert_eq!(seen, expected);
    let refused = backend.approvals.clone().list_stops(request(0, "")).await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");
}

#[tokio::test]
async fn page_searches_a_thousand_stops_and_the_terminal_continues() {
    let fixture = Fixture::new().await;
    StoredStops::resumed(1, "alice", "tree").insert(&fixture.database).await;
    StoredStops::resumed(1_500, "alice", "other").insert(&fixture.database).await;
    fixture.database.execute(ADD_EVENTS).await;
    let reader = fixture.server.caller("tree-approver").await;

    let first = past_stops(&reader, 0, "").await;
    let second = past_stops(&reader, 0, &first.next_page_token).await;

    assert_eq!([first.stops.len(), second.stops.len()], [0, 1]);
    assert_eq!(second.next_page_token, "");
    assert_eq!(past_stops(&fixture.viewer, i32::MAX, "").await.stops.len(), 50);

    let terminal = Person::of("tree-approver", fixture.server.address);
    let ran = terminal.runs(&["stops", "--resumed", "--output", "json"]).await;
    let json: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(json["stops"][0]["id"], second.stops[0].id);
    assert_eq!(json["stops"][0]["resumption"]["resumedBy"], "tokens:bob");
}

#[tokio::test]
async fn terminal_lists_past_stops_in_pages() {
    let fixture = Fixture::new().await;
    for workspace in ["older", "newer"] {
        fixture.bob.resume(&fixture.alice.stop(workspace, "").await.unwrap()).await.unwrap();
    }
    let terminal = Person::of("viewer", fixture.server.address);

    let first = terminal.runs(&["stops", "--resumed", "--limit", "1"]).await;
    let (_, command) = first.err.split_once("approvalctl ").expect(&first.err);
    let second = terminal.runs(&command.split_whitespace().collect::<Vec<_>>()).await;

    for text in ["in newer", "tokens:alice", "an agent runs wild", "tokens:bob", "it is off"] {
        assert!(first.out.contains(text), "{first:?}");
    }
    assert!(!first.out.contains("in older"), "{first:?}");
    assert!(second.out.contains("in older") && second.err.is_empty(), "{second:?}");
    assert!(terminal.runs(&["stops"]).await.out.starts_with("nothing is stopped"));
}

#[tokio::test]
async fn terminal_notices_a_server_that_ignores_the_field() {
    let old = Fake::new(|_| Err(Status::unimplemented(""))).await;

    let ran = Person::of("viewer", old.address).runs(&["stops", "--resumed"]).await;

    assert_ne!(ran.code, Some(0));
    assert!(ran.out.is_empty() && ran.err.contains("too old to list resumed stops"), "{ran:?}");
}

#[tokio::test]
async fn retention_removes_a_past_stop_and_the_names_of_its_person() {
    let sam = "[[people]]\nname = 'sam'\nprincipals = ['tokens:stranger']\n";
    let fixture = Fixture::with_policy(&(policy_text() + sam)).await;
    let Fixture { alice, bob, viewer, database, .. } = &fixture;
    bob.resume(&alice.stop("", "sam").await.unwrap()).await.unwrap();
    database.until_swept().await;
    let with_people = "SELECT count(*) FROM approval_authority.stops WHERE people IS NOT NULL";
    assert_eq!(database.count(with_people).await, 1);

    database.set_clock_offset("2 days").await;
    let recent = alice.stop("w1", "").await.unwrap();
    bob.resume(&recent).await.unwrap();
    let store = database.store();
    let day = SignedDuration::from_hours(24);
    for namespace in store.logs_to_prune(day).await.unwrap() {
        store.prune_log(&namespace, day).await.unwrap();
    }

    let page = past_stops(viewer, 0, "").await;
    assert_eq!(ids(&page), [recent.as_str()]);
    assert!(page.deleted_until_time.is_some());
    assert_eq!(database.count(with_people).await, 0);
}
