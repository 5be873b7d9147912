//! Once a stop is committed, no server allows an operation that it applies to.
//!
//! `stop(workspace, requester)` takes an empty string for "all", so `stop("", "")` stops the whole
//! namespace. A background job then *sweeps* the stop: it cancels the open approvals.

use approval_api::names::{Namespace, Text, WorkspaceId};
use approval_client::proto::{ApprovalState, EventType, Outcome, WatchStart};
use approval_core::{
    approval::{
        Decision, State,
        gate::{Consumes, Require},
    },
    error::Error,
};
use approval_engine::executor::Executor;
use approval_service::proto::envoy::{CheckResponse, check_response::HttpResponse};
use approval_store::postgres::{Cluster, Keep};
use futures_util::future::try_join_all;
use test_support::{
    database::{cluster_dir, deploy, installation},
    fixture::Fixture,
    harness::{Caller, assert_error, assert_stopped},
    poll::until_some,
    requests::{delete_workspace, ungated, with_key},
    server::{ServerBuilder, policy_text},
    service::{Service, call, principal, revocation, stop_of_everything},
    waiting::join_and_wait,
    watch::{self, next_stop_event},
};
use tonic::Code;

use crate::support::{COUNT_APPROVALS, COUNT_EVENTS, TwoServers, envoy_check};

/// Repeats a gated call until the server has noticed that its stop has ended.
async fn outcome_once_resumed(backend: &Caller, workspace: &str) -> Outcome {
    loop {
        match backend.ask(delete_workspace(workspace)).await {
            Ok(response) => return response.outcome(),
            refused => assert_stopped(refused),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_refuses_the_next_call_on_another_server() {
    let servers = TwoServers::new().await;
    let alice = servers.first.caller("alice").await;
    let backend = servers.second.caller("backend").await;
    backend.obtain_approval(&alice, delete_workspace("w1")).await;
    let keyed_call = with_key("execution-1", delete_workspace("w2"));
    backend.obtain_approval(&alice, keyed_call.clone()).await;
    backend.require_approved(keyed_call.clone()).await;
    let pending_id = backend.require_pending(delete_workspace("w3")).await.id;
    let waiting = join_and_wait(&backend, &pending_id, delete_workspace("w3")).await;

    alice.stop("", "").await.unwrap();

    // It refuses an approved operation, the retry of an allowed one, and the call that waits.
    assert_stopped(backend.ask(delete_workspace("w1")).await);
    assert_error(backend.ask(keyed_call).await, Code::FailedPrecondition, "STOPPED_AFTER_USE");
    assert_stopped(waiting.await.unwrap());

    // Ungated operations follow once the server has read the stop.
    backend.until_refused().await;
}

#[tokio::test]
async fn stop_cancels_approved_and_pending_requests() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let approved_id = backend.obtain_approval(&alice, delete_workspace("w1")).await;
    let pending_id = backend.require_pending(delete_workspace("w2")).await.id;

    let stop_id = alice.stop("", "").await.unwrap();

    for id in [approved_id, pending_id] {
        let cancelled = alice.until_state(&id, ApprovalState::Cancelled).await;
        assert_eq!(cancelled.closed_by, "tokens:alice");
        assert_eq!(cancelled.close_reason, "");
        assert_eq!(cancelled.cancellation.unwrap().stop_id, stop_id);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_survives_a_crash() {
    let Fixture { database, mut server, backend, alice, .. } = Fixture::spawn().await;
    backend.obtain_approval(&alice, delete_workspace("w1")).await;
    let stop_id = alice.stop("", "").await.unwrap();
    database.until_swept().await;

    server.child.kill().await.unwrap();
    let restarted = ServerBuilder::new(&database.url).spawn().await;

    let backend = restarted.caller("backend").await;
    assert_stopped(backend.ask(ungated("w1")).await);
    assert_stopped(backend.ask(delete_workspace("w1")).await);
    assert_eq!(restarted.caller("admin").await.stops().await[0].id, stop_id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resuming_revives_neither_approvals_nor_idempotency_keys() {
    let Fixture { database, mut server, backend, alice, .. } = Fixture::spawn().await;
    backend.obtain_approval(&alice, delete_workspace("w1")).await;
    let keyed_call = with_key("execution-1", delete_workspace("w2"));
    backend.obtain_approval(&alice, keyed_call.clone()).await;
    backend.require_approved(keyed_call.clone()).await;
    let stop_id = alice.stop("", "").await.unwrap();

    // Resume on a new server, so that no refusal can come from the first server's memory.
    server.child.kill().await.unwrap();
    let restarted = ServerBuilder::new(&database.url).spawn().await;
    let backend = restarted.caller("backend").await;
    let admin = restarted.caller("admin").await;
    admin.resume(&stop_id).await.unwrap();

    assert_eq!(admin.stops().await, []);
    assert_eq!(outcome_once_resumed(&backend, "w1").await, Outcome::Pending);

    // The retry stays refused, even when nothing else is left of the stop.
    let retry = backend.ask(keyed_call.clone()).await;
    assert_error(retry, Code::FailedPrecondition, "STOPPED_AFTER_USE");
    let count_stops_in_effect =
        "SELECT count(*) FROM approval_authority.stops WHERE resume_time IS NULL OR NOT is_swept";
    database.until_none(count_stops_in_effect).await;
    let retry = backend.ask(keyed_call.clone()).await;
    assert_error(retry, Code::FailedPrecondition, "STOPPED_AFTER_USE");

    // A new execution can ask again.
    backend.require_pending(with_key("execution-2", keyed_call)).await;
}

#[tokio::test]
async fn resuming_twice_succeeds_and_records_nothing_more() {
    let Fixture { database, alice, admin, .. } = Fixture::new().await;
    let stop_id = alice.stop("", "").await.unwrap();
    admin.resume(&stop_id).await.unwrap();
    database.until_swept().await;
    let events_before = database.count(COUNT_EVENTS).await;

    admin.resume(&stop_id).await.unwrap();

    assert_eq!(database.count(COUNT_EVENTS).await, events_before);
}

#[tokio::test]
async fn log_records_who_stopped_and_resumed_and_why() {
    let Fixture { alice, admin, .. } = Fixture::new().await;

    let stop_id = alice.stop("", "").await.unwrap();
    admin.resume(&stop_id).await.unwrap();

    let mut stream = alice.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    let stopped = next_stop_event(&mut stream).await;
    assert_eq!(stopped.r#type(), EventType::Stopped);
    assert_eq!(stopped.actor, "tokens:alice");
    assert_eq!(stopped.note, "an agent runs wild");

    let resumed = next_stop_event(&mut stream).await;
    assert_eq!(resumed.r#type(), EventType::Resumed);
    assert_eq!(resumed.actor, "tokens:admin");
    assert_eq!(resumed.note, "it is off");
}

/// [`Service`] has no background jobs, so nothing sweeps the stop.
#[tokio::test]
async fn unswept_stop_cancels_a_request_before_a_revocation_reaches_it() {
    let service = Service::new().await;
    let id = service.pending().await;
    service.store.stop(stop_of_everything()).await.unwrap();

    let revoked = service.command(id, revocation("bob")).await;

    assert_eq!(revoked.err(), Some(Error::NotApproved(State::Cancelled)));
}

/// [`Service`] has no background jobs, so nothing sweeps the stop.
#[tokio::test]
async fn approval_that_is_older_than_an_unswept_stop_is_never_consumed() {
    let service = Service::new().await;
    let id = service.pending().await;
    service.decide(id, Decision::Approve).await.unwrap();

    let stop = service.store.stop(stop_of_everything()).await.unwrap();
    let during_stop = service.require(call()).await;
    assert!(matches!(during_stop, Err(Error::Stopped { .. })), "{during_stop:?}");

    // After the stop, a call that names the approval fails, and any other makes a new request.
    service.store.resume(&stop, &principal("alice"), &[], Text::empty()).await.unwrap();
    service.require(Require { consumes: Consumes::Only(id), ..call() }).await.unwrap_err();
    assert_ne!(service.pending().await, id);
}

const ROUTES: &str = r#"
    [[backends.api.routes]]
    request = "GET /{rest...}"
    allow = true

    [[backends.api.routes]]
    request = "DELETE /{workspace_id}"
    action = "delete_workspace"
"#;

async fn check(proxy: &Caller, method: &str, path: &str) -> CheckResponse {
    proxy.authorization.clone().check(envoy_check(method, path)).await.unwrap().into_inner()
}

/// An ungated route names no workspace, so the stop of one workspace cannot apply to it.
#[tokio::test]
async fn ungated_route_is_refused_by_a_stop_of_everything_or_of_its_requester() {
    let Fixture { backend, alice, .. } = Fixture::with_policy(&(policy_text() + ROUTES)).await;
    let check_get = async || Code::from(check(&backend, "GET", "/w1").await.status.unwrap().code);
    assert_eq!(check_get().await, Code::Ok);

    for (workspace, requester, expected) in [
        ("w1", "", Code::Ok),
        ("", "somebody", Code::Ok),
        ("", "tokens:backend", Code::PermissionDenied),
        ("", "", Code::PermissionDenied),
    ] {
        let stop_id = alice.stop(workspace, requester).await.unwrap();
        assert_eq!(check_get().await, expected, "stop({workspace:?}, {requester:?})");
        alice.resume(&stop_id).await.unwrap();
    }

    assert_eq!(check_get().await, Code::Ok);
}

#[tokio::test]
async fn stopped_gated_route_gets_403_with_the_reason() {
    let Fixture { backend, alice, .. } = Fixture::with_policy(&(policy_text() + ROUTES)).await;

    for workspace in ["w1", ""] {
        let stop_id = alice.stop(workspace, "").await.unwrap();

        let response = check(&backend, "DELETE", "/w1").await.http_response;

        let Some(HttpResponse::DeniedResponse(refusal)) = response else { panic!("{response:?}") };
        assert!(refusal.body.contains("an agent runs wild"), "{refusal:?}");
        assert_eq!(refusal.status.unwrap().code, 403);
        alice.resume(&stop_id).await.unwrap();
    }
}

/// A server that cannot read the stops trusts its cached ones only for `stop.max_staleness`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn ungated_calls_end_without_the_database() {
    let cluster =
        Cluster::start(&installation(), &cluster_dir(), &[], Keep::Nothing).await.unwrap();
    let url = deploy(&cluster, "approvals").await;
    let server = ServerBuilder::new(&url).settings(&[("STOP__MAX_STALENESS", "8s")]).spawn().await;
    let backend = server.caller("backend").await;
    backend.require_not_gated(ungated("w1")).await;

    cluster.stop();

    backend.require_not_gated(ungated("w1")).await;
    let first_failure = until_some("ungated calls fail", async || {
        Some(backend.ask(ungated("w1")).await).filter(Result::is_err)
    })
    .await;
    assert_error(first_failure, Code::Unavailable, "STORE_UNAVAILABLE");
}

#[tokio::test]
async fn bulk_cancellation_reaches_every_page_and_spares_other_requesters() {
    let service = Service::new().await;
    let requests = (0..250).map(|number| {
        let mut call = call();
        call.operation.workspace_id = WorkspaceId::parse(format!("w{number}")).unwrap();
        call.operation.requested_by = principal(["removed", "backend"][number % 2]);
        service.require(call)
    });
    try_join_all(requests).await.unwrap();

    let cancelled_count = service.executor.cancel_requests_of(&[principal("removed")]).await;

    assert_eq!(cancelled_count, Ok(125));
    let count_spared =
        format!("{COUNT_APPROVALS} WHERE state = 'PENDING' AND requested_by = 'tokens:backend'");
    assert_eq!(service.database.count(&count_spared).await, 125);

    // A new history cancels all the others.
    let owner = Executor::new(service.database.owners_store());
    assert_eq!(owner.begin_histories(&[Namespace::default_namespace()]).await, Ok(125));
}

#[tokio::test]
async fn stop_cancels_a_postdated_approval_behind_many_closed_ones() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    // The approvals are created while the database's clock is two days ahead.
    database.set_clock_offset("2 days").await;
    let approved_id = backend.obtain_approval(&alice, delete_workspace("w1")).await;
    for _ in 0..120 {
        backend.obtain_approval(&alice, delete_workspace("w2")).await;
        backend.require_approved(delete_workspace("w2")).await;
    }
    database.set_clock_offset("0 days").await;

    let stop_id = alice.stop("", "").await.unwrap();
    alice.resume(&stop_id).await.unwrap();
    database.until_swept().await;

    assert_eq!(backend.state(&approved_id).await, ApprovalState::Cancelled);
    assert_eq!(outcome_once_resumed(&backend, "w1").await, Outcome::Pending);
}
