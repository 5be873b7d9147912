//! A call reads only the stops that it depends on. These tests count the bytes that the database
//! sends.

use approval_client::proto::{ApprovalState, GetStatusRequest, RequireApprovalRequest};
use test_support::{
    database::Database,
    harness::{Caller, TestServer, assert_error, request},
    relay::Relay,
    requests::with_key,
    server::ServerBuilder,
};
use tonic::Code;

use super::{StoredStops, stop_another_namespace};

/// Leaves room for the server's polls. The reasons of 1,000 stops alone take 8 MB, and 10,000
/// stops without their reasons take 1.5 MB.
const MAX_BYTES: usize = 1024 * 1024;

/// A server whose database is behind a relay. `w1` is below `tree`, and `other` is another root.
struct Tenant {
    database: Database,
    relay: Relay,
    server: TestServer,
    admin: Caller,
    alice: Caller,
    backend: Caller,
}

impl Tenant {
    async fn new() -> Self {
        let database = Database::new().await;
        let relay = Relay::to_database(&database.url).await;
        let server = ServerBuilder::new(&relay.url).start().await;
        let admin = server.caller("admin").await;
        let alice = server.caller("alice").await;
        let backend = server.caller("backend").await;

        for (id, parent) in [("tree", ""), ("w1", "tree"), ("other", "")] {
            admin.put_workspace(id, parent).await.unwrap();
        }
        stop_another_namespace(&alice).await;
        Self { database, relay, server, admin, alice, backend }
    }

    /// Runs a call, and asserts that the server reads little meanwhile.
    async fn assert_reads_little<T>(&self, call: impl Future<Output = T>) -> T {
        let before = self.relay.bytes_from_database();
        let result = call.await;

        let bytes = self.relay.bytes_from_database() - before;
        assert!(bytes < MAX_BYTES, "the server read {bytes} bytes");
        result
    }

    /// Consumes an approval in `w1`, and returns the call for its retries.
    async fn consume_with_key(&self) -> RequireApprovalRequest {
        let call = with_key("attempt", request("w1", "delete_workspace"));
        let pending = self.backend.require_pending(call.clone()).await;
        self.alice.approve(&pending.id).await;
        self.backend.require_approved(call.clone()).await;
        call
    }
}

#[tokio::test]
async fn registration_reads_no_stops_of_other_workspaces() {
    let tenant = Tenant::new().await;
    StoredStops::active(10_000, "bob", "tree").insert(&tenant.database).await;

    tenant.assert_reads_little(tenant.admin.put_workspace("new", "other")).await.unwrap();
}

#[tokio::test]
async fn move_reads_only_the_latest_resumed_stop_of_a_workspace() {
    let tenant = Tenant::new().await;
    StoredStops::resumed(10_000, "bob", "tree").insert(&tenant.database).await;

    tenant.assert_reads_little(tenant.admin.put_workspace("w1", "other")).await.unwrap();

    let with_latest_cutoff = "SELECT count(*) FROM approval_authority.workspaces
        WHERE replay_cutoff = (
            SELECT max(stop_time) FROM approval_authority.stops WHERE workspace_id = 'tree')";
    assert_eq!(tenant.database.count(with_latest_cutoff).await, 1);
}

#[tokio::test]
async fn move_reads_no_reasons() {
    let tenant = Tenant::new().await;
    let pending = tenant.backend.require_pending(request("w1", "delete_workspace")).await;
    StoredStops::active(1_000, "bob", "tree").insert(&tenant.database).await;

    tenant.assert_reads_little(tenant.admin.put_workspace("w1", "other")).await.unwrap();

    assert_eq!(tenant.admin.state(&pending.id).await, ApprovalState::Cancelled);
}

#[tokio::test]
async fn resume_reads_no_other_stops() {
    let tenant = Tenant::new().await;
    let stop_id = tenant.alice.stop("other", "").await.unwrap();
    StoredStops::active(10_000, "bob", "tree").insert(&tenant.database).await;

    tenant.assert_reads_little(tenant.alice.resume(&stop_id)).await.unwrap();
}

#[tokio::test]
async fn status_reads_only_the_first_stops() {
    let tenant = Tenant::new().await;
    StoredStops::active(10_000, "bob", "tree").insert(&tenant.database).await;
    let mut client = tenant.alice.approvals.clone();

    let response = tenant.assert_reads_little(client.get_status(GetStatusRequest::default())).await;

    let status = response.unwrap().into_inner();
    assert_eq!(status.stops.len(), 10);
    assert!(status.has_more_stops);
    assert_eq!(status.stops[0].reason.chars().count(), 2_000);
}

#[tokio::test]
async fn status_finds_the_callers_stop_without_reading_the_reasons_of_others() {
    let tenant = Tenant::new().await;
    StoredStops::active(1_000, "bob", "other").insert(&tenant.database).await;
    let stop_id = tenant.alice.stop("w1", "").await.unwrap();
    let mut lead = tenant.server.caller("tree-approver").await.approvals;

    let response = tenant.assert_reads_little(lead.get_status(GetStatusRequest::default())).await;

    let ids: Vec<_> = response.unwrap().into_inner().stops.into_iter().map(|s| s.id).collect();
    assert_eq!(ids, [stop_id]);
}

#[tokio::test]
async fn retry_ignores_the_resumed_stops_of_other_workspaces() {
    let tenant = Tenant::new().await;
    let call = tenant.consume_with_key().await;
    StoredStops::resumed(1_000, "bob", "other").insert(&tenant.database).await;

    let retried = tenant.assert_reads_little(tenant.backend.ask(call)).await;

    assert!(retried.unwrap().replayed);
}

#[tokio::test]
async fn retry_is_replayed_after_100_resumed_stops_of_other_requesters() {
    let tenant = Tenant::new().await;
    let call = tenant.consume_with_key().await;
    StoredStops::resumed(100, "bob", "tree").insert(&tenant.database).await;

    let retried = tenant.backend.ask(call).await;

    assert!(retried.unwrap().replayed);
}

#[tokio::test]
async fn flood_of_resumed_stops_cannot_hide_the_one_that_forbids_a_retry() {
    let tenant = Tenant::new().await;
    let call = tenant.consume_with_key().await;
    let stop_id = tenant.alice.stop("tree", "tokens:backend").await.unwrap();
    tenant.alice.resume(&stop_id).await.unwrap();
    tenant.database.until_swept().await;
    StoredStops::resumed(1_000, "bob", "tree").insert(&tenant.database).await;

    let retried = tenant.assert_reads_little(tenant.backend.ask(call)).await;

    assert_error(retried, Code::Aborted, "IDEMPOTENCY_KEY_SPENT");
}
