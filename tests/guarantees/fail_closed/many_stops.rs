//! However many stops there are, approvers can list and resume them.

use std::collections::BTreeSet;

use approval_client::proto::{GetStatusRequest, GetStatusResponse, ListStopsRequest};
use prost::Message;
use test_support::{fixture::Fixture, harness::Caller, program::Person};

/// These stops share one time, and together exceed the 4 MiB that a gRPC client accepts.
const INSERT_720_OLD_STOPS: &str = "SET session_replication_role = replica;
    INSERT INTO approval_authority.stops (namespace, id, workspace_id, aliases, reason, stopped_by, stop_time, is_swept)
    SELECT 'default', gen_random_uuid(), 'w' || n, '{}', repeat('🛑', 2000), 'tokens:alice', '2026-01-01', true
    FROM generate_series(1, 720) AS n";

/// Stops the workspace `tree`, and 720 others with earlier times. Returns the id for `tree`.
async fn create_721_stops(fixture: &Fixture) -> String {
    let newest_id = fixture.alice.stop("tree", "").await.unwrap();
    fixture.database.execute(INSERT_720_OLD_STOPS).await;
    newest_id
}

async fn status(caller: &Caller) -> GetStatusResponse {
    caller.approvals.clone().get_status(GetStatusRequest::default()).await.unwrap().into_inner()
}

#[tokio::test]
async fn stops_that_exceed_one_response_are_listed_in_pages() {
    let mut fixture = Fixture::new().await;
    let newest_id = create_721_stops(&fixture).await;

    let mut request = ListStopsRequest { page_size: i32::MAX, ..Default::default() };
    let mut ids = Vec::new();
    loop {
        let page = fixture.alice.approvals.list_stops(request.clone()).await.unwrap().into_inner();
        assert!(page.encoded_len() < 1024 * 1024);
        ids.extend(page.stops.into_iter().map(|stop| stop.id));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }

    assert_eq!(ids.len(), 721);
    assert_eq!(BTreeSet::from_iter(&ids).len(), 721, "no stop is listed twice");
    assert_eq!(ids.last(), Some(&newest_id));
}

#[tokio::test]
async fn status_shows_ten_stops_and_the_terminal_can_resume_a_later_one() {
    let fixture = Fixture::new().await;
    let newest_id = create_721_stops(&fixture).await;
    let terminal = Person::of("alice", fixture.server.address);

    let status = status(&fixture.alice).await;
    assert_eq!(status.stops.len(), 10);
    assert!(status.has_more_stops);
    assert!(terminal.runs(&["status"]).await.out.contains("and more"));

    let resumed = terminal.runs(&["resume", &newest_id, "--reason", "it is off"]).await;
    assert_eq!(resumed.code, Some(0), "{}", resumed.err);
}

#[tokio::test]
async fn stops_outside_a_subtree_neither_show_nor_hide_its_own_stop() {
    let fixture = Fixture::new().await;
    create_721_stops(&fixture).await;
    let mut lead = fixture.server.caller("tree-approver").await;

    let page = lead.approvals.list_stops(ListStopsRequest::default()).await.unwrap().into_inner();
    let status = status(&lead).await;

    assert_eq!(page.stops.len(), 1);
    assert_eq!(page.next_page_token, "");
    assert_eq!(status.stops, page.stops);
    assert!(!status.has_more_stops);
}
