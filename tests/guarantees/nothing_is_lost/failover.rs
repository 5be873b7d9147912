//! A primary fails before its synchronous standby has its commits.
//!
//! A COMMIT waits for the standby. If that wait is cancelled, as a pooler's timeout can do,
//! PostgreSQL reports success, although a failover would lose the commit. These tests freeze the
//! standby and cancel those waits.

use std::{net::SocketAddr, time::Duration};

use approval_client::proto::{ApprovalState, Outcome, WatchStart};
use approval_store::postgres::Cluster;
use axum::http::StatusCode;
use futures_util::FutureExt;
use test_support::{
    database::{Database, connect, service_url},
    harness::{TestServer, assert_error},
    metrics::numbers,
    notify::{Endpoint, until_followed},
    poll::Wait,
    processes::FrozenCluster,
    receiver::Receiver,
    replication::{Pair, until_positive},
    requests::{delete_workspace, in_namespace},
    server::ServerBuilder,
    watch::{after, from, next, revision},
};
use tokio::task::JoinHandle;
use tonic::Code;

use crate::{
    fail_closed::timeouts::{HttpCall, HttpError},
    support::COUNT_APPROVALS,
};

/// Cancels the COMMITs that wait for the standby, and counts them.
pub const CANCEL: &str =
    "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

fn server_on(cluster: &Cluster) -> ServerBuilder {
    ServerBuilder::new(&service_url(cluster, "approvals")).synchronous_failover()
}

/// Starts a call that must fail, because the standby doesn't confirm it before its deadline.
fn start_call(server: SocketAddr, call: HttpCall) -> JoinHandle<HttpError> {
    tokio::spawn(call.expect_error(server, Duration::from_secs(8)))
}

/// The result of a call whose COMMITs were cancelled.
struct CancelledCall {
    reason: String,
    cancelled_commits: i64,
}

/// Cancels every COMMIT that waits for the standby, until a call has ended.
async fn cancel_commits_during(pair: &Pair, call: JoinHandle<HttpError>) -> CancelledCall {
    let admin = connect(&pair.primary.url("postgres")).await;

    let mut cancelled_commits = 0;
    let wait = Wait::until("the call has ended");
    while !call.is_finished() {
        cancelled_commits += admin.query_one(CANCEL, &[]).await.unwrap().get::<_, i64>(0);
        wait.pause().await;
    }
    CancelledCall { reason: call.await.unwrap().reason, cancelled_commits }
}

/// The standby after its promotion, with a new server.
struct Promoted {
    server: TestServer,
    cluster: Cluster,
    /// Dropping the primary would remove the standby's directory too.
    _dead_primary: Cluster,
}

impl Promoted {
    /// Kills the primary, so that the commits which the standby lacks are lost.
    async fn after_failover(pair: Pair) -> Self {
        let (dead_primary, cluster) = pair.fail_over().await;
        Self { server: server_on(&cluster).start().await, cluster, _dead_primary: dead_primary }
    }

    fn stop(self) {
        self.cluster.stop();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_that_the_standby_has_not_confirmed_are_not_acknowledged() {
    let pair = Pair::start().await;
    let mut server = server_on(&pair.primary).spawn().await;
    let metrics = server.admin().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let approved_id = backend.obtain_approval(&alice, delete_workspace("w1")).await;
    // This one is in another namespace, so that the two calls below wait only for the standby.
    let pending_id = backend.require_pending(in_namespace("acme", delete_workspace("w2"))).await.id;

    let frozen_standby = FrozenCluster::of(&pair.standby);
    let consume = start_call(server.address, HttpCall::delete_workspace("w1"));
    let approve = start_call(server.address, HttpCall::approve("acme", &pending_id));
    let consume = cancel_commits_during(&pair, consume).await;
    let approve = cancel_commits_during(&pair, approve).await;

    // Neither call is acknowledged, although the primary has committed.
    assert!(consume.cancelled_commits > 0);
    assert_eq!(consume.reason, "OUTCOME_UNKNOWN");
    assert_eq!(approve.reason, "OUTCOME_UNKNOWN");
    assert_eq!(numbers(metrics).await["approval_authority_unknown_outcomes_total"], 2.0);
    let count_consumed =
        format!("{COUNT_APPROVALS} WHERE id = '{approved_id}' AND state = 'CONSUMED'");
    assert_eq!(Database::of(&pair.primary, "approvals").count(&count_consumed).await, 1);

    drop(server);
    let promoted = Promoted::after_failover(pair).await;
    drop(frozen_standby);

    // The failover has lost both changes. The verdict is given again, and counts once.
    let alice = promoted.server.caller("alice").await;
    assert_eq!(alice.in_namespace("acme").approve(&pending_id).await.version, 2);

    // The operation is allowed for the first and last time.
    let backend = promoted.server.caller("backend").await;
    let consumed = backend.require_approved(delete_workspace("w1")).await;
    assert_eq!(consumed.state(), ApprovalState::Consumed);
    backend.require_pending(delete_workspace("w1")).await;
    promoted.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn change_that_the_standby_confirms_late_is_acknowledged_and_survives() {
    let pair = Pair::start().await;
    let mut server = server_on(&pair.primary).spawn().await;
    let metrics = server.admin().await;
    let backend = server.caller("backend").await;
    backend.obtain_approval(&server.caller("alice").await, delete_workspace("w1")).await;

    // One cancellation is not enough, because it can hit another COMMIT or come too early. The
    // consumed approval becomes visible when the right COMMIT is cancelled.
    let frozen_standby = FrozenCluster::of(&pair.standby);
    let admin = connect(&pair.primary.url("approvals")).await;
    let call = backend.ask_in_background(delete_workspace("w1"));
    let cancel_and_count_consumed = format!(
        "SELECT count(*), ({CANCEL}) FROM approval_authority.approvals WHERE state = 'CONSUMED'"
    );
    until_positive(&admin, &cancel_and_count_consumed).await;

    // Once the standby responds, the server finds out that the commit has succeeded.
    drop(frozen_standby);
    let response = call.await.unwrap().unwrap();
    assert_eq!(response.outcome(), Outcome::Approved);
    assert_eq!(response.approval.unwrap().state(), ApprovalState::Consumed);
    let metrics = numbers(metrics).await;
    for (outcome, count) in [("committed", 1.0), ("rolled_back", 0.0), ("unresolved", 0.0)] {
        let name = format!("approval_authority_unconfirmed_commits_total{{outcome=\"{outcome}\"}}");
        assert_eq!(metrics[&name], count, "{name}");
    }

    // The approval stays consumed.
    let promoted = Promoted::after_failover(pair).await;
    promoted.server.caller("backend").await.require_pending(delete_workspace("w1")).await;
    promoted.stop();
}

/// Regression: a repeated verdict was acknowledged without waiting for the standby. The denial was
/// lost with the primary, and the operation was allowed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn repeated_verdict_waits_for_the_standby_too() {
    let pair = Pair::start().await;
    let server = server_on(&pair.primary).start().await;
    let alice = server.caller("alice").await;
    let id = server.caller("backend").await.require_pending(delete_workspace("w1")).await.id;

    let frozen_standby = FrozenCluster::of(&pair.standby);
    for attempt in ["first", "repeated"] {
        let mut deny = HttpCall::approve("default", &id);
        deny.message["decision"] = "DECISION_DENY".into();
        deny.message["reason"] = "as discussed".into();
        let deny = cancel_commits_during(&pair, start_call(server.address, deny)).await;

        assert_eq!(deny.reason, "OUTCOME_UNKNOWN", "{attempt} denial");
        assert!(deny.cancelled_commits > 0, "the {attempt} denial did not wait for the standby");
    }

    drop(frozen_standby);
    assert_eq!(alice.deny(&id).await.state(), ApprovalState::Denied);

    let promoted = Promoted::after_failover(pair).await;
    promoted.server.caller("backend").await.require_denied(delete_workspace("w1")).await;
    promoted.stop();
}

/// Regression: a call joined a request whose COMMIT had been cancelled, and the next failover lost
/// that request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn call_joins_only_a_request_that_survives_a_failover() {
    let pair = Pair::start().await;
    let server = server_on(&pair.primary).start().await;
    let backend = server.caller("backend").await;
    backend.require_pending(delete_workspace("earlier")).await;

    let frozen_standby = FrozenCluster::of(&pair.standby);
    for (attempt, reason) in [("creating", "OUTCOME_UNKNOWN"), ("joining", "STORE_UNAVAILABLE")] {
        let call = start_call(server.address, HttpCall::delete_workspace("w1"));
        let call = cancel_commits_during(&pair, call).await;

        assert_eq!(call.reason, reason, "{attempt} call");
        assert!(call.cancelled_commits > 0, "the {attempt} call did not wait for the standby");
    }

    drop(frozen_standby);
    let joined_id = backend.require_pending(delete_workspace("w1")).await.id;

    let promoted = Promoted::after_failover(pair).await;
    let backend = promoted.server.caller("backend").await;
    assert_eq!(backend.require_pending(delete_workspace("w1")).await.id, joined_id);
    promoted.stop();
}

/// Regression: subscribers received a verdict whose COMMIT had been cancelled, and the next
/// failover lost it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn subscribers_get_only_events_that_survive_a_failover() {
    let pair = Pair::start().await;
    let server = server_on(&pair.primary).start().await;
    let alice = server.caller("alice").await;
    let id = server.caller("backend").await.require_pending(delete_workspace("w1")).await.id;
    let mut stream = alice.watch(from(WatchStart::Oldest)).await.unwrap();
    // A bookmark can precede the feed's first read. Cancelling that read would end the stream.
    assert_eq!(revision(&next(&mut stream).await), 0);
    let last_message = next(&mut stream).await;
    assert_eq!(revision(&last_message), 1);

    // Only the primary has the verdict.
    let frozen_standby = FrozenCluster::of(&pair.standby);
    let approve = start_call(server.address, HttpCall::approve("default", &id));
    assert_eq!(cancel_commits_during(&pair, approve).await.reason, "OUTCOME_UNKNOWN");
    assert_eq!(alice.state(&id).await, ApprovalState::Approved);

    // The feed waits for the standby instead of sending the event.
    let count_waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    until_positive(&connect(&pair.primary.url("postgres")).await, count_waiting).await;
    assert!(stream.message().now_or_never().is_none());

    drop(server);
    let promoted = Promoted::after_failover(pair).await;
    drop(frozen_standby);

    // The verdict is lost, and the subscriber resumes as if it had never been given.
    let alice = promoted.server.caller("alice").await;
    assert_eq!(alice.state(&id).await, ApprovalState::Pending);
    let mut stream = alice.watch(after(&last_message.cursor)).await.unwrap();
    alice.deny(&id).await;
    while revision(&next(&mut stream).await) < 2 {}
    promoted.stop();
}

/// Regression: a frozen primary that was replaced refused newer cursors for ever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn cursors_move_to_the_new_primary_and_are_unavailable_on_the_replaced_one() {
    let pair = Pair::start().await;
    let old_database = Database::of(&pair.primary, "approvals");
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);

    // One notification is still undelivered when the primary freezes.
    let server = endpoint.server(&old_database.url).await;
    until_followed(&old_database, "audit").await;
    receiver.answers(StatusCode::SERVICE_UNAVAILABLE, None);
    server.caller("backend").await.require_pending(delete_workspace("w1")).await;
    receiver.next().await;
    server.stop().await;
    let frozen_primary = FrozenCluster::of(&pair.primary);

    // The new primary delivers that notification, and the next one.
    let (replaced, promoted) = pair.promote().await;
    receiver.answers(StatusCode::OK, None);
    Database::of(&promoted, "approvals").store().adopt_timeline().await.unwrap();
    let server = endpoint.server(&service_url(&promoted, "approvals")).await;
    server.caller("backend").await.require_pending(delete_workspace("w2")).await;
    for workspace in ["w1", "w2"] {
        assert_eq!(receiver.next_taken().await.json()["approval"]["workspaceId"], workspace);
    }

    let alice = server.caller("alice").await;
    let bookmark = next(&mut alice.watch(from(WatchStart::Unspecified)).await.unwrap()).await;
    assert_eq!(revision(&bookmark), 2);

    // The old primary wakes up. It tells a subscriber with a newer cursor to try elsewhere.
    drop(frozen_primary);
    let stale_server = ServerBuilder::new(&old_database.url).start().await;
    let result = stale_server.caller("alice").await.watch(after(&bookmark.cursor)).await;
    assert_error(result, Code::Unavailable, "STORE_UNAVAILABLE");
    promoted.stop();
    drop(replaced);
}
