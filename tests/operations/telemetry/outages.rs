//! The log while something outside fails.

use std::process::Stdio;

use approval_store::postgres::{Cluster, Keep};
use futures_util::future::join_all;
use test_support::{
    database::{Database, cluster_dir, deploy, installation},
    edit::Edit,
    fixture::Fixture,
    harness::request,
    held_lock::HeldLock,
    metrics::{numbers, until_failing},
    poll::Wait,
    port::unused_host,
    program::Person,
    provider,
    server::{ServerBuilder, log_of, program, until, write_deployment},
    watch::after,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn start_and_end_of_a_database_outage_are_logged() {
    let dir = cluster_dir();
    let start = |keep| {
        let dir = &dir;
        async move { Cluster::start(&installation(), dir, &[], keep).await.unwrap() }
    };
    let cluster = start(Keep::Data).await;
    let mut process = ServerBuilder::new(&deploy(&cluster, "approvals").await).spawn().await;
    let backend = process.caller("backend").await;
    backend.require("w1", "delete_workspace").await;
    process.admin().await;

    cluster.stop();
    for _ in 0..100 {
        backend.ask(request("w1", "delete_workspace")).await.unwrap_err();
    }

    let cluster = start(Keep::Nothing).await;
    let log = process.logs("the database has recovered").await;
    let about_it = log.iter().filter(|line| !line.contains(" INFO ") || line.contains("database"));
    assert_eq!(about_it.count(), 2, "{log:#?}");

    drop(process);
    cluster.stop();
}

#[tokio::test]
async fn closed_spare_connection_is_not_an_outage() {
    let Fixture { database, server, backend, alice, bob, viewer, admin } = Fixture::spawn().await;
    let id = backend.require_pending_id("w1", "delete_workspace").await;

    // Each blocked read takes its own connection.
    let lock = HeldLock::on_table(&database, "approvals").await;
    let reads = join_all([&alice, &bob, &viewer, &admin].map(|reader| reader.get(&id)));
    let find_sessions_and_release = async {
        database.until_waiting_for_locks(4).await;
        let waiting = "SELECT array_agg(pid) FROM pg_stat_activity
            WHERE datname = current_database() AND wait_event_type = 'Lock'";
        let session = database.connect().await;
        let pids: Vec<i32> = session.query_one(waiting, &[]).await.unwrap().get(0);
        lock.release().await;
        pids
    };
    let (_, pids) = tokio::join!(reads, find_sessions_and_release);

    // The pool reuses the connection that it has used last, so the oldest one is a spare.
    let close = "WITH oldest AS MATERIALIZED (
            SELECT pid FROM pg_stat_activity WHERE pid = ANY($1) ORDER BY state_change LIMIT 1)
        SELECT pg_terminate_backend(pid, 10000) FROM oldest";
    let closed = database.connect().await.query_one(close, &[&pids]).await.unwrap();
    assert!(closed.get::<_, bool>(0));
    alice.approve(&id).await;

    let log = server.stop().await;
    assert!(!log.iter().any(|line| line.contains("is failing")), "{log:#?}");
}

#[tokio::test]
async fn refused_database_login_is_reported_as_such() {
    let database = Database::new().await;
    let dir = tempfile::tempdir().unwrap();
    let url = database.url.must_replace("user=service", "user=mallory");
    let config = write_deployment(dir.path(), &url, "");
    let mut command = program();
    command.arg("serve").arg("--config").arg(config).env("RUST_LOG", "warn").stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let refused = "the login was refused: role \"mallory\" does not exist";
    let log = until(&mut log_of(&mut child), refused).await;
    // An error is logged at once, also in the middle of an outage.
    assert!(log.last().is_some_and(|line| line.contains("ERROR")), "{log:?}");
}

/// PostgreSQL reports a full disk with this code. The server has its own process, because all
/// servers of a process share the outage.
#[tokio::test]
#[ignore = "slow"]
async fn full_disk_is_reported_to_callers_and_in_status() {
    let Fixture { database, server, backend, .. } = Fixture::spawn().await;
    let alice = Person::of("alice", server.address);
    let warns = async || alice.runs(&["status"]).await.out.contains("out of disk space");
    assert!(!warns().await);
    let fill = "CREATE FUNCTION public.fail() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN RAISE EXCEPTION 'could not extend file' USING ERRCODE = 'disk_full'; END $$;
        CREATE TRIGGER fail BEFORE INSERT ON approval_authority.approvals EXECUTE FUNCTION public.fail()";
    database.execute(fill).await;
    let refused = backend.ask(request("w1", "delete_workspace")).await.unwrap_err();
    assert_eq!(
        refused.message(),
        "the database is out of disk space; this attempt changed nothing"
    );
    assert!(warns().await);

    let free = "DROP TRIGGER fail ON approval_authority.approvals";
    database.execute(free).await;
    let wait = Wait::until("the warning ends");
    for workspace in 0.. {
        backend.require(&format!("w{workspace}"), "delete_workspace").await;
        if !warns().await {
            break;
        }
        wait.pause().await;
    }
}

#[tokio::test]
async fn server_reports_clock_skew() {
    let database = Database::new().await;
    database.set_clock_offset("1 minute").await;
    let mut process = ServerBuilder::new(&database.url).spawn().await;
    let admin = process.admin().await;
    process.logs(" s behind the database's").await;
    until_failing(admin, "clock").await;
}

#[tokio::test]
async fn server_reports_that_nobody_can_log_in() {
    let database = Database::new().await;
    let inbox = unused_host();
    let config = provider::config("http://127.0.0.1:1", inbox);
    let mut process = ServerBuilder::new(&database.url).config(&config).spawn().await;
    let browser = reqwest::Client::builder().no_proxy().build().unwrap();
    browser.get(format!("http://{inbox}/login")).send().await.unwrap();
    until_failing(process.admin().await, "oidc_provider").await;
}

const EVENTS_GONE_MESSAGE: &str = "events that this server has seen are missing";

/// The database is restored under a running server that has no subscribers.
#[tokio::test]
async fn server_reports_lost_events() {
    let database = Database::new().await;
    let backup = database.copy().await;
    let mut process = ServerBuilder::new(&database.url).spawn().await;
    let admin = process.admin().await;
    let backend = process.caller("backend").await;
    let lost = async || numbers(admin).await["approval_authority_lost_histories_total"];
    backend.require("w1", "delete_workspace").await;
    backend.require("w2", "delete_workspace").await;
    assert_eq!(lost().await, 0.0);
    database.replace_by(backup).await;
    process.logs(EVENTS_GONE_MESSAGE).await;
    backend.ask(request("w3", "delete_workspace")).await.unwrap_err();
    assert_eq!(lost().await, 1.0);
}

/// Nobody writes after the restore.
#[tokio::test]
async fn server_reports_that_a_subscribers_events_were_lost() {
    let Fixture { database, server: mut process, backend, viewer, .. } = Fixture::spawn().await;
    let mut stream = viewer.watch(Default::default()).await.unwrap();
    let mut cursor = stream.message().await.unwrap().unwrap().cursor;

    for workspace in ["w1", "w2"] {
        backend.require(workspace, "delete_workspace").await;
        let before = cursor.clone();
        while cursor == before {
            cursor = stream.message().await.unwrap().unwrap().cursor;
        }
    }

    let restore = "DELETE FROM approval_authority.events WHERE revision > 1";
    assert_eq!(database.connect().await.execute(restore, &[]).await.unwrap(), 1);

    process.logs(EVENTS_GONE_MESSAGE).await;

    viewer.watch(after(&cursor)).await.unwrap_err();
    process.logs("a cursor is ahead of the log, or belongs to another log").await;
}
