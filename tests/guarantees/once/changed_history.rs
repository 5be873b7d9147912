//! An approval can be used only in the history in which it was given. After a failover, the
//! servers keep serving, but every open request is cancelled first.

use approval_api::names::Namespace;
use approval_client::proto::{ApprovalState, CancellationCause, GetStatusRequest, Outcome};
use approval_core::{
    approval::{Decision, gate::GateOutcome},
    error::Error,
};
use approval_engine::executor::Executor;
use approval_store::{
    log::history::HistoryChange,
    postgres::{Cluster, Keep},
};
use futures_util::future::join_all;
use nix::sys::signal::Signal;
use test_support::{
    database::{Database, cluster_dir, deploy, installation},
    documents::recipe,
    fixture::Fixture,
    harness::{Caller, assert_error},
    metrics::until_page,
    poll::until_some,
    pooler::{Pooler, TRANSACTION_POOLING},
    processes::{processes, signal},
    program::{Person, RESUME_RESTORE},
    relay::Relay,
    replication::Pair,
    requests::{delete_workspace, in_namespace, naming, with_key},
    samples::budgets::refund,
    server::{ServerBuilder, policy_text, run_as_owner},
    service::{Service, call, require, stop_of_everything},
    tool::tool,
    watch,
};
use tonic::{Code, Status};

use crate::support::COUNT_APPROVALS;

const CHANGE_TIME: &str = "approval_authority_history_change_timestamp_seconds";

fn database_of(cluster: &Cluster) -> Database {
    Database::of(cluster, "approvals")
}

async fn assert_cancelled_by_restore(reader: &Caller, id: &str) {
    let approval = reader.get(id).await.unwrap();
    assert_eq!(approval.cancellation.map(|it| it.cause()), Some(CancellationCause::Restore));
}

#[tokio::test]
async fn approval_used_before_an_asynchronous_failover_is_not_allowed_again() {
    let pair = Pair::start_asynchronous().await;
    let server = ServerBuilder::new(&database_of(&pair.primary).url).spawn().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let call = with_key("execution-1", delete_workspace("w1"));
    let used_id = backend.obtain_approval(&alice, call.clone()).await;
    let cursor = alice.list(Default::default()).await.unwrap().watch_cursor;

    // The standby misses the use. Then everything that knows of it is killed.
    pair.until_replicated().await;
    let (primary, promoted) = pair.promote().await;
    backend.require_approved(call.clone()).await;
    drop(server);
    signal(&processes(&primary), Signal::SIGKILL);

    let mut server = ServerBuilder::new(&database_of(&promoted).url).spawn().await;
    let metrics = server.admin().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let new_request = backend.require_pending(call.clone()).await;

    assert_cancelled_by_restore(&alice, &used_id).await;
    let shown = Person::of("alice", server.address).runs(&["show", &new_request.id]).await;
    assert!(shown.out.contains("This may already have run"), "{shown:?}");

    // Nothing is stopped, and a subscriber continues with the cancellation.
    assert_eq!(alice.stops().await, []);
    let next_event = watch::events(&alice, watch::after(&cursor), 1).await.remove(0);
    assert_eq!(next_event.approval().unwrap().state(), ApprovalState::Cancelled);
    alice.approve(&new_request.id).await;
    backend.require_approved(call).await;

    until_page(metrics, |page| page[CHANGE_TIME] > 0.0).await;
    drop((backend, alice));
    let log = server.stop().await;
    let warnings = log.iter().filter(|line| line.contains("all open requests were cancelled"));
    assert_eq!(warnings.count(), 1, "{log:#?}");
}

#[tokio::test]
async fn new_cluster_cancels_the_approvals_of_every_namespace_despite_the_promise() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let calls = ["default", "acme"].map(|name| in_namespace(name, delete_workspace("w1")));
    let used_id = backend.obtain_approval(&alice, calls[0].clone()).await;
    backend.obtain_approval(&alice, calls[1].clone()).await;
    server.drain().await;
    // As after `pg_upgrade`, which keeps the tables' OIDs and files.
    database.execute("UPDATE approval_authority.history SET system_identifier = 1").await;

    // The promise covers only the promotion of a standby.
    let server = ServerBuilder::new(&database.url).synchronous_failover().start().await;

    let backend = server.caller("backend").await;
    assert_error(
        backend.ask(naming(&used_id, calls[0].clone())).await,
        Code::FailedPrecondition,
        "NOT_APPROVED",
    );
    for call in calls {
        backend.require_pending(call).await;
    }
}

/// Only the cause `RESTORE` warns that the operation may have run, so it must precede the expiry.
#[tokio::test]
async fn idle_server_cancels_even_the_approvals_that_are_overdue() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let approved_id = backend.obtain_approval(&alice, delete_workspace("w1")).await;
    let pending_id = backend.require_pending(delete_workspace("w2")).await.id;
    server.drain().await;
    database.change_timeline().await;
    database.set_clock_offset("2 hours").await;

    let server = ServerBuilder::new(&database.url).start().await;

    let alice = server.caller("alice").await;
    for id in [approved_id, pending_id] {
        alice.until_state(&id, ApprovalState::Cancelled).await;
        assert_cancelled_by_restore(&alice, &id).await;
    }
}

#[tokio::test]
async fn approval_that_a_failover_cancels_counts_as_unknown() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let id = backend.obtain_approval(&alice, delete_workspace("w1")).await;

    database.change_timeline().await;
    alice.until_state(&id, ApprovalState::Cancelled).await;

    let alice = Person::of("alice", server.address);
    for (category, is_listed) in [("unknown", true), ("never-used", false)] {
        let listed = alice.runs(&["list", "--counted-as", category, "--output", "json"]).await;
        assert_eq!(listed.out.contains(&id), is_listed, "{category}: {listed:?}");
    }
    let stats = alice.runs(&["stats", "--output", "json"]).await;
    let stats: serde_json::Value = serde_json::from_str(&stats.out).unwrap();
    assert_eq!(stats["total"]["unknown"], 1, "{stats}");
    assert_ne!(stats["total"]["unused"], 1, "{stats}");
}

#[tokio::test]
async fn no_earlier_idempotency_key_is_replayed_even_if_the_new_clock_is_behind() {
    let policy = policy_text() + &recipe("Budgets");
    let Fixture { database, backend, alice, .. } = Fixture::with_policy(&policy).await;
    let approved = with_key("approved", delete_workspace("w1"));
    let within_budget = with_key("within-budget", refund("w1", 5.0));
    backend.obtain_approval(&alice, approved.clone()).await;
    backend.require_approved(approved.clone()).await;
    backend.require_not_gated(within_budget.clone()).await;

    database.set_clock_offset("-1 minute").await;
    database.change_timeline().await;

    for retry in [approved, within_budget] {
        assert_error(backend.ask(retry).await, Code::Aborted, "IDEMPOTENCY_KEY_SPENT");
    }

    // The keys of the new history work as usual.
    database.set_clock_offset("0 seconds").await;
    let later = with_key("later", delete_workspace("w2"));
    backend.obtain_approval(&alice, later.clone()).await;
    backend.require_approved(later.clone()).await;
    backend.require_approved(later).await;
}

/// The executor neither polls nor reconnects here, so only the batch itself can notice.
#[tokio::test]
async fn batch_notices_the_change_by_itself() {
    let service = Service::new().await;
    let id = service.pending().await;
    service.decide(id, Decision::Approve).await.unwrap();

    service.database.change_timeline().await;

    assert_ne!(service.hold(call()).await, id);
}

#[tokio::test]
#[ignore = "needs PgBouncer"]
async fn running_server_behind_a_pooler_allows_nothing_that_another_has_used() {
    let pair = Pair::start_asynchronous().await;
    let old = database_of(&pair.primary);
    let first = ServerBuilder::new(&old.url).spawn().await;
    let first_backend = first.caller("backend").await;
    first_backend.obtain_approval(&first.caller("alice").await, delete_workspace("w1")).await;
    let pooler = Pooler::new(&tool("pgbouncer-new"), &old, TRANSACTION_POOLING).await;
    let second = ServerBuilder::new(&pooler.url(&old));
    let second = second.settings(&[("DATABASE__NOTIFY_URL", &old.url)]).spawn().await;

    pair.until_replicated().await;
    let (primary, promoted) = pair.promote().await;
    first_backend.require_approved(delete_workspace("w1")).await;
    drop(first);
    signal(&processes(&primary), Signal::SIGKILL);
    pooler.redirect(&[&database_of(&promoted)]).await;

    let backend = second.caller("backend").await;
    let ask = async || backend.ask(delete_workspace("w1")).await.ok();
    assert_eq!(until_some("the gate answers", ask).await.outcome(), Outcome::Pending);
}

#[tokio::test]
async fn two_servers_cancel_every_earlier_request_and_no_later_one() {
    // More than one page of open approvals.
    const REQUESTS: usize = 600;
    let Fixture { database, backend, .. } = Fixture::new().await;
    let other = ServerBuilder::new(&database.url).start().await;
    let backends = [backend, other.caller("backend").await];
    let request_all = async |prefix: &str| {
        // On a busy machine, the cancellations can outlast a call's deadline.
        let calls = (0..REQUESTS).map(async |number| {
            let call = delete_workspace(&format!("{prefix}-{number}"));
            backends[number % 2].require_pending_eventually(call).await
        });
        join_all(calls).await
    };
    request_all("earlier").await;

    database.change_timeline().await;
    request_all("later").await;

    for (prefix, state) in [("earlier", "CANCELLED"), ("later", "PENDING")] {
        let count =
            format!("{COUNT_APPROVALS} WHERE workspace_id ~ '^{prefix}' AND state = '{state}'");
        assert_eq!(database.count(&count).await, REQUESTS as i64, "{prefix}");
    }
}

#[tokio::test]
async fn slow_server_cancels_nothing_once_another_has_adopted_the_history() {
    let service = Service::new().await;
    let slow = Executor::new(service.database.store().for_changed_history());

    assert_eq!(require(&slow, call()).await, Err(Error::StoreUnavailable));
}

/// A second failover can lose the cancellations that a server has just made.
#[tokio::test]
async fn history_is_not_adopted_while_an_approval_is_open() {
    let service = Service::new().await;
    service.pending().await;
    service.database.change_timeline().await;

    assert!(!service.store.adopt_history(&[]).await.unwrap());

    assert_eq!(service.store.history_change().await.unwrap(), Some(HistoryChange::Failover));
}

#[tokio::test]
async fn stop_does_not_wait_for_the_cancellations() {
    let service = Service::new().await;
    service.pending().await;
    service.database.change_timeline().await;

    service.store.stop(stop_of_everything()).await.unwrap();
}

#[tokio::test]
async fn damaged_approval_keeps_nobody_down_and_is_never_used() {
    let service = Service::new().await;
    let id = service.pending().await;
    service.decide(id, Decision::Approve).await.unwrap();
    let set_tags = |tags| {
        format!(
            "SET session_replication_role = replica; UPDATE approval_authority.approvals SET tags = {tags} WHERE id = '{id}'"
        )
    };
    service.database.execute(&set_tags("'7'")).await;
    service.database.change_timeline().await;

    let namespace = Namespace::parse("acme").unwrap();
    service.hold(approval_core::approval::gate::Require { namespace, ..call() }).await;

    // Not even a repair makes it usable.
    service.database.execute(&set_tags("NULL")).await;
    let approved = format!("{COUNT_APPROVALS} WHERE state = 'APPROVED'");
    assert_eq!(service.database.count(&approved).await, 1);
    assert!(matches!(service.require(call()).await, Ok(GateOutcome::Pending { .. })));
}

/// Fails over while the COMMIT that uses an approval hangs. Returns the outcome of that call, and
/// the result of its retry.
async fn fail_over_in_doubt(does_commit_survive: bool) -> (Outcome, Result<Outcome, Status>) {
    let pair = Pair::start_asynchronous().await;
    let old = database_of(&pair.primary);
    let name = Relay::to_database(&old.url).await;
    let server = ServerBuilder::new(&name.url).start().await;
    let backend = server.caller("backend").await;
    let call = with_key("execution-1", delete_workspace("w1"));
    backend.obtain_approval(&server.caller("alice").await, call.clone()).await;
    pair.until_replicated().await;

    // From now on, a COMMIT waits for a standby that doesn't exist.
    old.execute("ALTER SYSTEM SET synchronous_standby_names = 'missing'").await;
    old.execute("SELECT pg_reload_conf()").await;
    let is_waiting = "SELECT count(*) FROM pg_stat_activity AS a JOIN pg_locks AS l USING (pid)
        WHERE a.wait_event = 'SyncRep' AND l.relation = 'approval_authority.events'::regclass
            AND l.mode = 'RowExclusiveLock'";

    let (in_doubt, (primary, promoted)) = if does_commit_survive {
        let in_doubt = backend.ask_in_background(call.clone());
        old.until_count(is_waiting, 1..).await;
        pair.until_replicated().await;
        (in_doubt, pair.promote().await)
    } else {
        let clusters = pair.promote().await;
        let in_doubt = backend.ask_in_background(call.clone());
        old.until_count(is_waiting, 1..).await;
        (in_doubt, clusters)
    };
    name.redirect(&database_of(&promoted).url);
    signal(&processes(&primary), Signal::SIGKILL);

    let outcome = in_doubt.await.unwrap().unwrap().outcome();
    (outcome, backend.ask(call).await.map(|response| response.outcome()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn call_in_doubt_is_allowed_once_if_its_commit_has_survived() {
    let (outcome, retry) = fail_over_in_doubt(true).await;

    assert_eq!(outcome, Outcome::Approved);
    assert_error(retry, Code::Aborted, "IDEMPOTENCY_KEY_SPENT");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn call_in_doubt_asks_again_if_its_commit_is_lost() {
    let (outcome, retry) = fail_over_in_doubt(false).await;

    assert_eq!(outcome, Outcome::Pending);
    assert_eq!(retry.unwrap(), Outcome::Pending);
}

#[tokio::test]
async fn promised_synchronous_failover_cancels_nothing_even_after_the_promise_is_removed() {
    let pair = Pair::start().await;
    let server = ServerBuilder::new(&database_of(&pair.primary).url).spawn().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    for workspace in ["w1", "w2"] {
        backend.obtain_approval(&alice, delete_workspace(workspace)).await;
    }
    drop(server);
    let (_primary, promoted) = pair.fail_over().await;
    let database = database_of(&promoted);

    let server = ServerBuilder::new(&database.url).synchronous_failover().spawn().await;
    server.caller("backend").await.require_approved(delete_workspace("w1")).await;
    let timeline = "SELECT timeline FROM approval_authority.history";
    database.until_count(timeline, 2..=2).await;
    drop(server);

    let server = ServerBuilder::new(&database.url).start().await;
    server.caller("backend").await.require_approved(delete_workspace("w2")).await;
}

#[tokio::test]
async fn crash_of_the_database_cancels_nothing() {
    let dir = cluster_dir();
    let crashed = Cluster::start(&installation(), &dir, &[], Keep::Data).await.unwrap();
    let url = deploy(&crashed, "approvals").await;
    let server = ServerBuilder::new(&url).spawn().await;
    let alice = server.caller("alice").await;
    server.caller("backend").await.obtain_approval(&alice, delete_workspace("w1")).await;

    drop(server);
    signal(&processes(&crashed), Signal::SIGKILL);
    drop(crashed);
    let _recovered = Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.unwrap();

    let server = ServerBuilder::new(&url).start().await;
    server.caller("backend").await.require_approved(delete_workspace("w1")).await;
}

#[tokio::test]
async fn new_history_ends_the_alert_and_needs_no_second_cancellation() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("w1")).await;
    let restored = database.restore_dump().await;

    run_as_owner(&restored.owner_url, &["migrate", "--new-history"]).await;
    run_as_owner(&restored.owner_url, RESUME_RESTORE).await;

    assert_eq!(restored.store().history_change().await.unwrap(), None);
    let alerts = "SELECT count(change_time) FROM approval_authority.history";
    assert_eq!(restored.count(alerts).await, 0);
}

#[tokio::test]
async fn server_works_where_the_history_is_hidden_and_status_says_what_it_cannot_detect() {
    let database = Database::new().await;
    // The owner of a managed database is no superuser either.
    let hide =
        "ALTER FUNCTION approval_authority.current_history OWNER TO approval_authority_service;
        REVOKE EXECUTE ON FUNCTION pg_control_system() FROM PUBLIC;
        ALTER FUNCTION pg_catalog.pg_current_wal_lsn RENAME TO missing";
    database.execute(hide).await;

    for (server, is_failover_mentioned) in [
        (ServerBuilder::new(&database.url), true),
        (ServerBuilder::new(&database.url).synchronous_failover(), false),
    ] {
        let server = server.start().await;
        let backend = server.caller("backend").await;
        let alice = server.caller("alice").await;
        backend.obtain_approval(&alice, delete_workspace("w1")).await;
        backend.require_approved(delete_workspace("w1")).await;

        let status = alice.approvals.clone().get_status(GetStatusRequest::default()).await;
        let warnings = status.unwrap().into_inner().warnings.join("\n");
        assert!(warnings.contains("may not detect a dump"), "{warnings}");
        assert_eq!(warnings.contains("cannot detect a failover"), is_failover_mentioned);
    }
}
