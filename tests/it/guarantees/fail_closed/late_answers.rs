//! Slow calls use the stops and permissions at the time of the response, not of the request.

use std::time::{Duration, Instant};

use approval_api::names::Namespace;
use approval_client::proto::RequireApprovalResponse;
use approval_engine::background::stops::Stops;
use approval_service::proto::envoy::{self, AttributeContext, CheckRequest, HttpRequest};
use futures_util::future::join_all;
use nix::sys::signal::Signal;
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use crate::{
    database::Database,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, binding, id, is_stopped, refusal, request},
    server::{ServerBuilder, policy_text, tokens_text},
};

async fn check(proxy: Caller) -> i32 {
    let method = "GET".to_owned();
    let path = "/w1".to_owned();
    let http = Some(HttpRequest { method, path, ..Default::default() });
    let attributes = Some(AttributeContext {
        request: Some(envoy::Request { http }),
        context_extensions: [("backend".into(), "api".into())].into(),
        ..Default::default()
    });
    let answer = proxy.authorization.clone().check(CheckRequest { attributes }).await;
    answer.expect("an answer").into_inner().status.expect("a status").code
}

/// Its cached stops are stale when it resumes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_was_frozen_allows_nothing_that_was_stopped_meanwhile() {
    let route = r#"
        [[backends.api.routes]]
        request = "GET /{rest...}"
        allow = true
"#;
    let proxy = r#"
        [proxy]
        on_behalf_of = "nobody"
"#;
    let Fixture { database, server: here, .. } = Fixture::spawn().await;
    let there = ServerBuilder::new(&database.url)
        .policy(&(policy_text() + route))
        .config(proxy)
        .spawn()
        .await;
    let backend = there.caller("backend").await;
    backend.ask(request("w1", "unlisted")).await.expect("allowed");
    assert_eq!(check(backend.clone()).await, Code::Ok as i32);

    there.signal(Signal::SIGSTOP);
    here.caller("alice").await.stop("", "").await.expect("stopped");
    drop(here);
    // The maximum time until a stop takes effect on every server.
    tokio::time::sleep(Duration::from_secs(1)).await;
    // A server that didn't wait for the stops would respond before they can be read.
    let slow = database.connect().await;
    let exclusively = "BEGIN; LOCK TABLE approval_authority.stops IN ACCESS EXCLUSIVE MODE";
    slow.batch_execute(exclusively).await.expect("locked");
    let calls: Vec<JoinHandle<Result<RequireApprovalResponse, Status>>> = (0..8)
        .map(|_| {
            let backend = backend.clone();
            tokio::spawn(async move { backend.ask(request("w1", "unlisted")).await })
        })
        .collect();
    let checks: Vec<JoinHandle<i32>> =
        (0..8).map(|_| tokio::spawn(check(backend.clone()))).collect();
    // Calls wait only briefly. So PostgreSQL releases the lock as soon as the server waits for it.
    let free = "DO $$ BEGIN
        WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))
        LOOP PERFORM pg_sleep(0.002); END LOOP; END $$; COMMIT";
    there.signal(Signal::SIGCONT);
    slow.batch_execute(free).await.expect("free");
    for answer in join_all(calls).await {
        is_stopped(answer.expect("no panic"));
    }
    for code in join_all(checks).await {
        assert_eq!(code.expect("no panic"), Code::PermissionDenied as i32);
    }
}

/// On a busy machine, a reconnect can take longer than calls wait for it. So this makes several
/// attempts, but none of them may give up early.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_server_reconnects_before_it_allows_ungated_calls() {
    for _ in 0..20 {
        let (answer, waited) = call_after_a_freeze_and_lost_sessions().await;
        if answer.is_err() {
            return is_stopped(answer);
        }
        assert!(waited >= Duration::from_millis(300), "allowed after {waited:?}");
    }
    panic!("the server never read the stop in time");
}

/// The answer to an ungated call that a stop covers, and how long it took.
async fn call_after_a_freeze_and_lost_sessions()
-> (Result<RequireApprovalResponse, Status>, Duration) {
    let database = Database::new().await;
    let (here, there) = tokio::join!(
        ServerBuilder::new(&database.url).spawn(),
        ServerBuilder::new(&database.url).spawn()
    );
    let backend = there.caller("backend").await;
    backend.ask(request("w1", "unlisted")).await.expect("allowed");
    there.signal(Signal::SIGSTOP);
    let owner = database.connect().await;
    let end_sessions = "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
        WHERE datname = current_database() AND usename = 'service'";
    here.caller("alice").await.stop("", "").await.expect("stopped");
    drop(here);
    owner.batch_execute(end_sessions).await.expect("ended");
    // As long as a server trusts the stops that it has read.
    tokio::time::sleep(Duration::from_secs(1)).await;

    // Whether the server notices a dead session before it uses it is a race. To make the first
    // reads fail every time, PostgreSQL also ends the sessions of the periodic read and the call's.
    owner.batch_execute("BEGIN; LOCK TABLE approval_authority.stops").await.expect("locked");
    let readers =
        "FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
    let end_reads = format!(
        "DO $$ BEGIN
            FOR attempt IN 1..1000 LOOP
                EXIT WHEN (SELECT count(*) {readers}) >= 2;
                PERFORM pg_sleep(0.002);
            END LOOP;
            PERFORM pg_terminate_backend(pid) {readers};
        END $$; COMMIT"
    );
    let start = Instant::now();
    let call = async { (backend.ask(request("w1", "unlisted")).await, start.elapsed()) };
    let thaw = async {
        there.signal(Signal::SIGCONT);
        owner.batch_execute(&end_reads).await.expect("ended");
    };
    tokio::join!(call, thaw).0
}

/// A call that needs the tree, which nobody can read until `free` is called.
struct BlockedCall {
    lock: tokio_postgres::Client,
    call: JoinHandle<Result<RequireApprovalResponse, Status>>,
}

impl BlockedCall {
    async fn begin(database: &Database, table: &str, caller: &Caller, action: &str) -> Self {
        let lock = database.connect().await;
        let exclusively =
            format!("BEGIN; LOCK TABLE approval_authority.{table} IN ACCESS EXCLUSIVE MODE");
        lock.batch_execute(&exclusively).await.expect("locked");
        let caller = caller.clone();
        let request = request("leaf", action);
        let call = tokio::spawn(async move { caller.ask(request).await });
        database.until_a_lock_is_waited_for().await;
        Self { lock, call }
    }

    async fn end(self) -> Result<RequireApprovalResponse, Status> {
        self.lock.batch_execute("COMMIT").await.expect("free");
        self.call.await.expect("no panic")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_call_rechecks_stops_and_permissions_before_it_responds() {
    let policy = policy_text() + &binding("requester", "carol", "workspaces = [\"tree\"]");
    let Fixture { database, server, .. } = Fixture::with_policy(&policy).await;
    let [admin, alice, carol] = ["admin", "alice", "carol"].map(|who| server.caller(who));
    let admin = admin.await;
    let alice = alice.await;
    let carol = carol.await;
    admin.put_workspace("tree", "").await.expect("put");
    admin.put_workspace("leaf", "tree").await.expect("put");
    carol.ask(request("leaf", "unlisted")).await.expect("allowed");

    let slow = BlockedCall::begin(&database, "workspaces", &carol, "unlisted").await;
    let stopped = alice.stop("", "").await.expect("stopped");
    is_stopped(slow.end().await);
    alice.resume(&stopped).await.expect("lifted");

    let no_role = (Code::PermissionDenied, "ROLE_MISSING".to_owned());
    let slow = BlockedCall::begin(&database, "workspaces", &carol, "unlisted").await;
    server.reload(&policy_text(), &tokens_text()).await;
    assert_eq!(refusal(&slow.end().await.expect_err("no role")), no_role);

    // The same for a call that joins a pending request.
    server.reload(&policy, &tokens_text()).await;
    let held = id(&carol.require("leaf", "delete_workspace").await);
    let slow = BlockedCall::begin(&database, "open_approvals", &carol, "delete_workspace").await;
    server.reload(&policy_text(), &tokens_text()).await;
    assert_eq!(refusal(&slow.end().await.expect_err("no role")), no_role);
    alice.get(&held).await.expect("it is still there");
}

#[tokio::test]
async fn after_an_outage_old_stops_are_read_again_before_an_answer() {
    let Fixture { database, alice, .. } = Fixture::new().await;
    // Nothing refreshes the stops here, as in a frozen server.
    let stops = Stops::new(&database.store(), Duration::from_secs(60));
    let lock = database.connect().await;
    lock.batch_execute("BEGIN; LOCK TABLE approval_authority.stops").await.expect("locked");
    stops.active().await.expect_err("it waits in vain");
    lock.batch_execute("COMMIT").await.expect("free");
    stops.read().await.expect("the database is back");
    alice.stop("", "").await.expect("stopped");
    // The maximum time until a stop takes effect on every server.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(stops.active().await.expect("read").of(&Namespace::default_namespace()).len(), 1);
}

#[tokio::test]
async fn waiting_call_keeps_its_named_approval_after_a_reload_exempts_the_action() {
    let policy = policy_text().add_key("actions.wipe", inline("{}"));
    let Fixture { server, backend, alice, .. } = Fixture::with_policy(&policy).await;
    let held = id(&backend.require("w1", "wipe").await);
    let mut named = request("w1", "wipe");
    (named.approval_id, named.reason) = (held.clone(), "it waits now".to_owned());
    named.wait = Some(prost_types::Duration { seconds: 30, nanos: 0 });
    let (reply, _) = tokio::join!(backend.ask(named), async {
        while alice.get(&held).await.expect("there").additional_reasons.is_empty() {}
        let cases = inline("[{ when = 'true', allow = true }]");
        server.reload(&policy.add_key("actions.wipe.cases", cases), &tokens_text()).await;
        alice.approve(&held).await
    });
    assert!(reply.expect("a response").approval.expect("the named one").consume_time.is_some());
}
