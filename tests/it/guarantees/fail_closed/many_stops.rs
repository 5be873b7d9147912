//! However many stops there are, approvers can list and resume them.

use std::collections::BTreeSet;

use approval_client::proto::{GetStatusRequest, ListStopsRequest};
use prost::Message;

use crate::{fixture::Fixture, program::Person};

/// They have the same time, and together more than the 4 MiB that a gRPC client accepts.
const INSERT_720_STOPS: &str = "SET session_replication_role = replica;
    INSERT INTO approval_authority.stops (namespace, id, workspace_id, aliases, reason, stopped_by, stop_time, is_swept)
    SELECT 'default', gen_random_uuid(), 'w' || n, '{}', repeat('🛑', 2000), 'tokens:alice', '2026-01-01', true
    FROM generate_series(1, 720) AS n";

#[tokio::test]
async fn stops_beyond_the_size_of_one_response_can_be_listed_and_resumed() {
    let Fixture { database, server, mut alice, .. } = Fixture::new().await;
    let newest = alice.stop("tree", "").await.unwrap();
    database.execute(INSERT_720_STOPS).await;

    let mut request = ListStopsRequest { page_size: i32::MAX, ..Default::default() };
    let mut ids = Vec::new();
    loop {
        let page = alice.approvals.list_stops(request.clone()).await.unwrap().into_inner();
        assert!(page.encoded_len() < 1024 * 1024);
        ids.extend(page.stops.into_iter().map(|stop| stop.id));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    assert_eq!((ids.len(), BTreeSet::from_iter(&ids).len()), (721, 721));
    assert_eq!(ids.last(), Some(&newest));
    let status =
        alice.approvals.get_status(GetStatusRequest::default()).await.unwrap().into_inner();
    assert_eq!((status.stops.len(), status.has_more_stops), (10, true));

    // Nothing reveals the other stops to the approver of a subtree, or hides their own.
    let mut lead = server.caller("tree-approver").await.approvals;
    let page = lead.list_stops(ListStopsRequest::default()).await.unwrap().into_inner();
    assert_eq!((page.stops.len(), page.next_page_token.as_str()), (1, ""));
    let status = lead.get_status(GetStatusRequest::default()).await.unwrap().into_inner();
    assert_eq!((status.stops, status.has_more_stops), (page.stops, false));

    let terminal = Person::of("alice", server.address);
    assert!(terminal.runs(&["status"]).await.out.contains("and more"));
    let resumed = terminal.runs(&["resume", &newest, "--reason", "it is off"]).await;
    assert_eq!(resumed.code, Some(0), "{}", resumed.err);
}
