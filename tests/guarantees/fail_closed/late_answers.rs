//! A slow call uses the stops and permissions at the time of its response, not of its request.

use std::time::{Duration, Instant};

use approval_api::names::Namespace;
use approval_client::proto::{RequireApprovalRequest, RequireApprovalResponse};
use approval_engine::background::stops::Stops;
use futures_util::future::try_join_all;
use nix::sys::signal::Signal;
use test_support::{
    database::Database,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, assert_error, assert_stopped, binding, request},
    held_lock::HeldLock,
    requests::{delete_workspace, naming, ungated},
    server::{ServerBuilder, policy_text, tokens_text},
    waiting::join_and_wait,
};
use tokio::{task::JoinHandle, time::sleep};
use tonic::{Code, Status};

use crate::support::{TwoServers, envoy_check};

/// A server trusts its cached stops for this long. Every server applies a new stop by then.
const CACHE_LIFETIME: Duration = Duration::from_secs(1);

/// The statements that wait for a lock of the current session.
const BLOCKED_STATEMENTS: &str =
    "FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";

async fn check_ungated_route(mut proxy: Caller) -> Code {
    let response = proxy.authorization.check(envoy_check("GET", "/w1")).await.unwrap();
    Code::from(response.into_inner().status.unwrap().code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_was_frozen_allows_nothing_that_was_stopped_meanwhile() {
    let route = r#"
        [[backends.api.routes]]
        request = "GET /{rest...}"
        allow = true
"#;
    let proxy_config = r#"
        [proxy]
        on_behalf_of = "nobody"
"#;
    let Fixture { database, server: other_server, alice, .. } = Fixture::spawn().await;
    let policy = policy_text() + route;
    let server =
        ServerBuilder::new(&database.url).policy(&policy).config(proxy_config).spawn().await;
    let backend = server.caller("backend").await;
    backend.require_not_gated(ungated("w1")).await;
    assert_eq!(check_ungated_route(backend.clone()).await, Code::Ok);

    // The server is frozen during the stop, and its cache goes stale.
    server.signal(Signal::SIGSTOP);
    alice.stop("", "").await.unwrap();
    drop(other_server);
    sleep(CACHE_LIFETIME).await;

    // Calls queue up for it. The lock ensures that they arrive before it has read the stops again.
    let lock = HeldLock::on_table(&database, "stops").await;
    let calls: Vec<_> = (0..8).map(|_| backend.ask_in_background(ungated("w1"))).collect();
    let checks: Vec<_> =
        (0..8).map(|_| tokio::spawn(check_ungated_route(backend.clone()))).collect();

    // Calls wait only briefly, so PostgreSQL releases the lock as soon as the server waits for it.
    let release_when_waited_for = format!(
        "DO $$ BEGIN
            WHILE NOT EXISTS (SELECT {BLOCKED_STATEMENTS}) LOOP PERFORM pg_sleep(0.002); END LOOP;
        END $$; COMMIT"
    );
    server.signal(Signal::SIGCONT);
    lock.session.batch_execute(&release_when_waited_for).await.unwrap();

    for result in try_join_all(calls).await.unwrap() {
        assert_stopped(result);
    }
    assert_eq!(try_join_all(checks).await.unwrap(), [Code::PermissionDenied; 8]);
}

/// On a busy machine, a reconnect can take longer than the 300 ms that calls wait for it. So this
/// test makes several attempts, and none of them may allow the call sooner than that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_server_reconnects_before_it_allows_ungated_calls() {
    for _ in 0..20 {
        let (result, waited) = call_after_a_freeze_and_lost_sessions().await;
        if result.is_err() {
            assert_stopped(result);
            return;
        }
        assert!(waited >= Duration::from_millis(300), "allowed after {waited:?}");
    }
    panic!("the server never read the stop in time");
}

/// Returns the result of an ungated call that a stop covers, and how long the call took.
async fn call_after_a_freeze_and_lost_sessions()
-> (Result<RequireApprovalResponse, Status>, Duration) {
    let TwoServers { database, first: server, second: other_server } = TwoServers::new().await;
    let backend = server.caller("backend").await;
    backend.require_not_gated(ungated("w1")).await;

    // While the server is frozen, it misses a stop and loses its database sessions.
    server.signal(Signal::SIGSTOP);
    other_server.caller("alice").await.stop("", "").await.unwrap();
    drop(other_server);
    let end_sessions = "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
        WHERE datname = current_database() AND usename = 'service'";
    database.execute(end_sessions).await;
    sleep(CACHE_LIFETIME).await;

    // Whether the server notices a dead session before it uses it is a race. To make the first
    // reads fail every time, PostgreSQL also ends the sessions of the periodic read and the call's.
    let lock = HeldLock::on_table(&database, "stops").await;
    let end_two_reads_and_release = format!(
        "DO $$ BEGIN
            FOR attempt IN 1..1000 LOOP
                EXIT WHEN (SELECT count(*) {BLOCKED_STATEMENTS}) >= 2;
                PERFORM pg_sleep(0.002);
            END LOOP;
            PERFORM pg_terminate_backend(pid) {BLOCKED_STATEMENTS};
        END $$; COMMIT"
    );

    let start = Instant::now();
    let timed_call = async { (backend.ask(ungated("w1")).await, start.elapsed()) };
    let thaw = async {
        server.signal(Signal::SIGCONT);
        lock.session.batch_execute(&end_two_reads_and_release).await.unwrap();
    };
    tokio::join!(timed_call, thaw).0
}

/// A call that waits for a locked table.
struct BlockedCall {
    lock: HeldLock,
    call: JoinHandle<Result<RequireApprovalResponse, Status>>,
}

impl BlockedCall {
    async fn start(
        database: &Database,
        table: &str,
        caller: &Caller,
        call: RequireApprovalRequest,
    ) -> Self {
        let lock = HeldLock::on_table(database, table).await;
        let call = caller.ask_in_background(call);
        database.until_a_lock_is_waited_for().await;
        Self { lock, call }
    }

    async fn finish(self) -> Result<RequireApprovalResponse, Status> {
        self.lock.release().await;
        self.call.await.unwrap()
    }
}

/// Makes Carol a requester for one subtree, so that her calls in `leaf` must read the tree.
async fn fixture_with_carol() -> (Fixture, Caller) {
    let policy = policy_text() + &binding("requester", "carol", "workspaces = ['tree']");
    let fixture = Fixture::with_policy(&policy).await;
    fixture.admin.put_tree(&[("tree", ""), ("leaf", "tree")]).await;

    let carol = fixture.server.caller("carol").await;
    carol.require_not_gated(ungated("leaf")).await;
    (fixture, carol)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ungated_call_is_refused_by_a_stop_that_arrives_while_it_runs() {
    let (Fixture { database, alice, .. }, carol) = fixture_with_carol().await;
    let call = BlockedCall::start(&database, "workspaces", &carol, ungated("leaf")).await;

    alice.stop("", "").await.unwrap();

    assert_stopped(call.finish().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ungated_call_is_refused_if_its_role_is_removed_while_it_runs() {
    let (Fixture { database, server, .. }, carol) = fixture_with_carol().await;
    let call = BlockedCall::start(&database, "workspaces", &carol, ungated("leaf")).await;

    server.reload(&policy_text(), &tokens_text()).await;

    assert_error(call.finish().await, Code::PermissionDenied, "ROLE_MISSING");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retry_is_refused_if_its_role_is_removed_while_it_joins_the_request() {
    let (Fixture { database, server, alice, .. }, carol) = fixture_with_carol().await;
    let call = delete_workspace("leaf");
    let request_id = carol.require_pending(call.clone()).await.id;
    let retry = BlockedCall::start(&database, "open_approvals", &carol, call).await;

    server.reload(&policy_text(), &tokens_text()).await;

    assert_error(retry.finish().await, Code::PermissionDenied, "ROLE_MISSING");
    alice.get(&request_id).await.expect("the request should still exist");
}

#[tokio::test]
async fn stale_stops_are_read_again_after_an_outage() {
    let Fixture { database, alice, .. } = Fixture::new().await;
    // No background job refreshes this cache, as in a frozen server.
    let cache = Stops::new(&database.store(), Duration::from_secs(60));
    let outage = HeldLock::on_table(&database, "stops").await;
    cache.active().await.unwrap_err();
    outage.release().await;
    cache.read().await.unwrap();

    alice.stop("", "").await.unwrap();
    sleep(CACHE_LIFETIME).await;

    let active = cache.active().await.unwrap();
    assert_eq!(active.of(&Namespace::default_namespace()).len(), 1);
}

#[tokio::test]
async fn waiting_call_consumes_its_named_approval_after_a_reload_exempts_the_action() {
    let policy = policy_text().add_key("actions.wipe", inline("{}"));
    let Fixture { server, backend, alice, .. } = Fixture::with_policy(&policy).await;
    let id = backend.require_pending(request("w1", "wipe")).await.id;
    let waiting = join_and_wait(&backend, &id, naming(&id, request("w1", "wipe"))).await;

    let allow_all = inline("[{ when = 'true', allow = true }]");
    server.reload(&policy.add_key("actions.wipe.cases", allow_all), &tokens_text()).await;
    alice.approve(&id).await;

    let response = waiting.await.unwrap().unwrap();
    assert!(response.approval.unwrap().consume_time.is_some());
}
