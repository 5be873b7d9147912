//! Cached events do not outlive a move or an erasure, even on a server that was not notified.

use approval_api::names::Namespace;
use approval_client::proto::{
    EventType, WatchApprovalsRequest, WatchApprovalsResponse, WatchStart,
};
use tonic::Streaming;

use super::read_up_to;
use crate::{
    database::Database,
    fixture::Fixture,
    harness::id,
    relay::Relay,
    requests::large_request,
    server::{Process, ServerBuilder},
    watch::{events, from},
};

/// A server that gets no notifications, and a stream that keeps its cache filled.
struct Replica {
    server: Process,
    _stream: Streaming<WatchApprovalsResponse>,
    _proxy: Relay,
}

impl Replica {
    async fn caching(database: &Database, revision: i64) -> Self {
        let proxy = Relay::to_database(&database.url).await;
        let settings = [("DATABASE__NOTIFY_URL", proxy.url.as_str())];
        let server = ServerBuilder::new(&database.url).settings(&settings).spawn().await;
        let mut stream =
            server.caller("viewer").await.watch(from(WatchStart::Oldest)).await.unwrap();
        read_up_to(&mut stream, revision, &mut Vec::new()).await.unwrap();
        proxy.swallow();
        Self { server, _stream: stream, _proxy: proxy }
    }
}

#[tokio::test]
async fn cached_events_move_with_their_workspace() {
    let Fixture { database, backend, admin, .. } = Fixture::new().await;
    for (id, parent) in
        [("tree", ""), ("other", ""), ("team", "tree"), ("leaves", "team"), ("joins", "other")]
    {
        admin.put_workspace(id, parent).await.unwrap();
    }
    for workspace in ["leaves", "joins", "tree"] {
        backend.require(workspace, "secret_write").await;
    }
    let replica = Replica::caching(&database, 6).await;
    admin.put_workspace("team", "other").await.unwrap();
    admin.put_workspace("joins", "tree").await.unwrap();

    let lead = replica.server.caller("tree-approver").await;
    let event_types = vec![EventType::Requested.into()];
    let seen =
        events(&lead, WatchApprovalsRequest { event_types, ..from(WatchStart::Oldest) }, 2).await;
    let workspaces: Vec<_> = seen.iter().map(|event| event.workspace_id.as_str()).collect();
    assert_eq!(workspaces, ["joins", "tree"]);
}

#[tokio::test]
async fn erased_context_is_not_served_from_the_cache() {
    let Fixture { database, server: writer, backend, .. } = Fixture::new().await;
    let approval = id(&backend.ask(large_request("w1", "secret_write", 10)).await.unwrap());
    writer.caller("alice").await.approve(&approval).await;
    backend.ask(large_request("w1", "secret_write", 10)).await.unwrap();
    let replica = Replica::caching(&database, 3).await;
    let viewer = replica.server.caller("viewer").await;
    let history = async || {
        let events = events(&viewer, from(WatchStart::Oldest), 3).await;
        let bytes: Vec<u8> = events.iter().flat_map(prost::Message::encode_to_vec).collect();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    assert!(history().await.contains("payload"));

    let namespace = Namespace::default_namespace();
    database.owners_store().erase(&namespace, approval.parse().unwrap()).await.unwrap().unwrap();
    assert!(!history().await.contains("payload"));
}
