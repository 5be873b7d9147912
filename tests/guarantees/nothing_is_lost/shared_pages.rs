//! Cached events do not outlive a move or an erasure, even on a server that was not notified.

use approval_api::names::Namespace;
use approval_client::proto::{EventType, WatchApprovalsRequest, WatchStart};
use prost::Message;
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::Caller,
    relay::Relay,
    requests::{large_request, write_secret},
    server::{Process, ServerBuilder},
    watch::{events, from},
};

use super::{Stream, read_up_to};

/// A server that gets no notifications, and a stream that keeps its cache filled.
struct UnnotifiedServer {
    server: Process,
    _stream: Stream,
    _relay: Relay,
}

impl UnnotifiedServer {
    async fn with_events_cached_up_to(database: &Database, revision: i64) -> Self {
        let relay = Relay::to_database(&database.url).await;
        let settings = [("DATABASE__NOTIFY_URL", relay.url.as_str())];
        let server = ServerBuilder::new(&database.url).settings(&settings).spawn().await;

        let viewer = server.caller("viewer").await;
        let mut stream = viewer.watch(from(WatchStart::Oldest)).await.unwrap();
        read_up_to(&mut stream, revision, &mut Vec::new()).await.unwrap();

        relay.swallow();
        Self { server, _stream: stream, _relay: relay }
    }
}

#[tokio::test]
async fn cached_events_move_with_their_workspace() {
    let Fixture { database, backend, admin, .. } = Fixture::new().await;
    admin.put_tree(&[("tree", ""), ("other", "")]).await;
    admin.put_tree(&[("team", "tree"), ("leaving", "team"), ("joining", "other")]).await;
    for workspace in ["leaving", "joining", "tree"] {
        backend.require_pending(write_secret(workspace)).await;
    }
    let unnotified = UnnotifiedServer::with_events_cached_up_to(&database, 6).await;

    admin.put_workspace("team", "other").await.unwrap();
    admin.put_workspace("joining", "tree").await.unwrap();

    let lead = unnotified.server.caller("tree-approver").await;
    let event_types = vec![EventType::Requested.into()];
    let requests = WatchApprovalsRequest { event_types, ..from(WatchStart::Oldest) };
    let received = events(&lead, requests, 2).await;
    let workspaces: Vec<_> = received.iter().map(|event| event.workspace_id.as_str()).collect();
    assert_eq!(workspaces, ["joining", "tree"]);
}

#[tokio::test]
async fn erased_context_is_not_served_from_the_cache() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let call = large_request("w1", "secret_write", 10);
    let id = backend.obtain_approval(&alice, call.clone()).await;
    backend.require_approved(call).await;
    let unnotified = UnnotifiedServer::with_events_cached_up_to(&database, 3).await;
    let viewer = unnotified.server.caller("viewer").await;
    assert!(events_contain_the_context(&viewer).await);

    let namespace = Namespace::default_namespace();
    database.owners_store().erase(&namespace, id.parse().unwrap()).await.unwrap().unwrap();

    assert!(!events_contain_the_context(&viewer).await);
}

/// Searches every byte of the first three events for the field that [`large_request`] sets.
async fn events_contain_the_context(viewer: &Caller) -> bool {
    let events = events(viewer, from(WatchStart::Oldest), 3).await;
    let bytes: Vec<u8> = events.iter().flat_map(Message::encode_to_vec).collect();
    String::from_utf8_lossy(&bytes).contains("payload")
}
