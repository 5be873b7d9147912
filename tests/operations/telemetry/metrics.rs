//! The metrics of calls, decisions, COMMITs, connections and the feed.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use approval_client::proto::{Decision, RequireApprovalRequest};
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::request,
    metrics::{numbers, until_page},
    relay::{CommitAction, Relay},
    requests::with_key,
    server::ServerBuilder,
    watch,
};
use tonic::Code;

use super::SERVICE;

const LAG: &str = "approval_authority_feed_lag_seconds";

/// Adds an event as another server would. It does not read the approvals, whose table may be
/// locked.
async fn write_elsewhere(database: &Database) {
    let write = "SET session_replication_role = replica;
        INSERT INTO approval_authority.events
        SELECT (jsonb_populate_record(e, jsonb_build_object('revision', e.revision + 1, 'version', e.version + 1))).*
        FROM approval_authority.events AS e ORDER BY e.revision DESC LIMIT 1";
    database.execute(write).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outcomes_events_and_decisions_are_counted() {
    let Fixture { server: mut process, backend, alice, .. } = Fixture::spawn().await;
    let admin = process.admin().await;

    // All numbers differ, so that the test finds metrics that are mixed up.
    let ask =
        async |workspace: &str| backend.require_pending_id(workspace, "delete_workspace").await;
    let attempt = with_key("attempt", request("w1", "delete_workspace"));
    alice.approve(&ask("w1").await).await;
    for _ in 0..3 {
        backend.ask(attempt.clone()).await.expect("let through, and told again");
    }
    alice.approve(&ask("w2").await).await;
    for workspace in ["w3", "w4", "w5"] {
        alice.deny(&ask(workspace).await).await;
    }
    ask("w6").await;
    for _ in 0..4 {
        backend.require("w3", "delete_workspace").await;
    }
    for _ in 0..5 {
        backend.require("w1", "nobody_listed_it").await;
    }

    let page = numbers(admin).await;
    let outcome =
        |outcome| page[&format!("approval_authority_gate_outcomes_total{{outcome=\"{outcome}\"}}")];
    let outcomes = ["approved", "repeated", "denied", "not_required", "pending"].map(outcome);
    assert_eq!(outcomes, [1.0, 2.0, 4.0, 5.0, 6.0]);
    let event = |kind| page[&format!("approval_authority_events_total{{type=\"{kind}\"}}")];
    let events = ["REQUESTED", "APPROVED", "CONSUMED", "DENIED", "EXPIRED"].map(event);
    assert_eq!(events, [6.0, 2.0, 1.0, 3.0, 0.0]);
    for (decision, times) in [("approve", 2.0), ("deny", 3.0)] {
        let count = format!("approval_authority_decision_seconds_count{{decision=\"{decision}\"}}");
        assert_eq!(page[&count], times, "{decision}");
    }
    assert_eq!(page["approval_authority_database_pool_limit"], 8.0);
    assert_eq!(page["approval_authority_database_connection_failures_total"], 0.0);
}

/// The duration is at least the time that the call had to wait, and at most the time that the
/// caller measured.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_duration_of_a_call_ends_with_its_response() {
    let Fixture { server: mut process, backend, .. } = Fixture::spawn().await;
    let admin = process.admin().await;
    let wait = Some(prost_types::Duration { seconds: 0, nanos: 250_000_000 });

    let began = Instant::now();
    let ask = RequireApprovalRequest { wait, ..request("w1", "delete_workspace") };
    backend.require_pending(ask).await;

    // The server counts the call after the caller has read the response.
    let series = |part: &str| {
        let labels = format!(
            "grpc_method=\"RequireApproval\",grpc_service=\"{SERVICE}\",grpc_type=\"unary\""
        );
        format!("grpc_server_handling_seconds_{part}{{{labels}}}")
    };
    until_page(admin, |page| page[&series("count")] == 1.0).await;

    let took = numbers(admin).await[&series("sum")];
    let range = 0.25..=began.elapsed().as_secs_f64();
    assert!(range.contains(&took) && took < Duration::from_secs(60).as_secs_f64(), "{took}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_calls_are_counted_by_the_limit_that_refused_them() {
    let limits = [("LIMITS__STREAMS", "2"), ("LIMITS__STREAMS_PER_PRINCIPAL", "1")];
    let Fixture { server: mut process, alice, bob, .. } =
        Fixture::spawn_with(|server| server.settings(&limits)).await;
    let admin = process.admin().await;
    let carol = process.caller("carol").await;

    let _streams = [alice.watch(Default::default()).await, bob.watch(Default::default()).await];
    for (subscriber, code) in [
        (&alice, Code::ResourceExhausted),
        (&alice, Code::ResourceExhausted),
        (&carol, Code::Unavailable),
    ] {
        let refused = subscriber.watch(Default::default()).await.unwrap_err();
        assert_eq!(refused.code(), code);
    }

    let page = numbers(admin).await;
    let refused = ["principal", "server"].map(|whose| {
        let labels = format!("limit=\"{whose}\",limit_name=\"streams\"");
        page[&format!("approval_authority_refused_calls_total{{{labels}}}")]
    });
    assert_eq!(refused, [2.0, 1.0]);
}

/// Measured by the database's clock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_duration_of_a_decision_is_from_the_request_to_the_verdict() {
    let Fixture { database, server: mut process, backend, alice, .. } = Fixture::spawn().await;
    let began = Instant::now();
    let admin = process.admin().await;
    let mut asked = Vec::new();
    for workspace in ["w1", "w2", "w3"] {
        asked.push(backend.require_pending_id(workspace, "delete_workspace").await);
    }

    database.set_clock_offset("20 minutes").await;
    alice.approve(&asked[0]).await;
    backend.require("w1", "delete_workspace").await;
    database.set_clock_offset("50 minutes").await;
    alice.deny(&asked[1]).await;
    alice.deny(&asked[2]).await;

    let page = numbers(admin).await;
    for (decision, count, minutes) in [("approve", 1.0, 20.0), ("deny", 2.0, 100.0)] {
        let of = |part| {
            page[&format!("approval_authority_decision_seconds_{part}{{decision=\"{decision}\"}}")]
        };
        assert_eq!(of("count"), count, "{decision}");
        let seconds = of("sum") - minutes * 60.0;
        let range = 0.0..=count * began.elapsed().as_secs_f64();
        assert!(range.contains(&seconds), "{decision}: {seconds} not in {range:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_without_a_response_are_counted_by_their_outcome() {
    let database = Database::new().await;
    let proxy = Relay::to_database(&database.url).await;
    let mut process = ServerBuilder::new(&proxy.url).spawn().await;
    let admin = process.admin().await;
    let backend = process.caller("backend").await;
    backend.require("w0", "delete_workspace").await;

    let found = |page: &BTreeMap<String, f64>| {
        ["committed", "rolled_back", "unresolved"].map(|outcome| {
            page[&format!("approval_authority_unconfirmed_commits_total{{outcome=\"{outcome}\"}}")]
        })
    };
    assert_eq!(found(&numbers(admin).await), [0.0; 3]);

    proxy.next(&[CommitAction::AnswerLost]);
    backend.require("w1", "delete_workspace").await;
    assert_eq!(found(&numbers(admin).await), [1.0, 0.0, 0.0]);

    proxy.next(&[CommitAction::Lost]);
    backend.require("w2", "delete_workspace").await;
    assert_eq!(found(&numbers(admin).await), [1.0, 1.0, 0.0]);

    // A repeated verdict writes no event, so its commit leaves nothing to find.
    let held = backend.require_pending_id("w3", "delete_workspace").await;
    let alice = process.caller("alice").await;
    alice.approve(&held).await;
    proxy.each(|| CommitAction::Lost);
    let refused = alice.decide(&held, Decision::Approve).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);

    assert_eq!(numbers(admin).await["approval_authority_unknown_outcomes_total"], 1.0);
    assert_eq!(found(&numbers(admin).await), [1.0, 1.0, 1.0]);
}

/// While a log is locked, its batch keeps a connection. While a table is locked, the feed can read
/// the end of the log, and not the events.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn busy_pool_and_slow_feed_appear_in_metrics() {
    let Fixture { database, server: mut process, backend, alice, .. } = Fixture::spawn().await;
    let admin = process.admin().await;
    let in_namespace = |number: usize, workspace: &str| {
        let mut asked = request(workspace, "delete_workspace");
        asked.namespace = format!("n{number}");
        asked
    };
    for number in 0..10 {
        backend.ask(in_namespace(number, "w1")).await.unwrap();
    }
    let mut other = database.connect().await;
    let held = other.transaction().await.unwrap();
    // Locked rows would not exhaust the pool.
    let lock = "LOCK TABLE approval_authority.log_locks";
    held.execute(lock, &[]).await.unwrap();
    let asked: Vec<_> = (0..10)
        .map(|number| {
            let alice = alice.clone();
            tokio::spawn(
                async move { alice.in_namespace(&format!("n{number}")).stop("", "").await },
            )
        })
        .collect();
    let pool = |page: &BTreeMap<String, f64>| {
        ["connections", "in_use", "waiting"]
            .map(|what| page[&format!("approval_authority_database_pool_{what}")])
    };
    until_page(admin, |page| matches!(pool(page), [8.0, 8.0, waiting] if waiting >= 2.0)).await;
    held.rollback().await.unwrap();
    // Some calls may have failed, since they waited too long.
    for call in asked {
        drop(call.await.unwrap());
    }

    // The longest log is the one that is written elsewhere.
    for number in 0..10 {
        backend.require(&format!("w{number}"), "delete_workspace").await;
    }
    let mut stream = alice.watch(Default::default()).await.unwrap();
    stream.message().await.unwrap().unwrap();
    let held = other.transaction().await.unwrap();
    let lock = "LOCK TABLE approval_authority.approvals IN ACCESS EXCLUSIVE MODE";
    held.execute(lock, &[]).await.unwrap();
    write_elsewhere(&database).await;
    until_page(admin, |page| page[LAG] > 0.0).await;
    held.rollback().await.unwrap();
    until_page(admin, |page| page[LAG] == 0.0 && matches!(pool(page), [_, 0.0, 0.0])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_feed_lags_while_a_log_that_somebody_follows_cannot_be_read() {
    let database = Database::new().await;
    let owner = database.connect().await;
    let rename = async |from: &str, to: &str| {
        let rename = format!("ALTER TABLE approval_authority.{from} RENAME TO {to}");
        owner.batch_execute(&rename).await.unwrap();
    };
    let mut process = ServerBuilder::new(&database.url).spawn().await;
    let admin = process.admin().await;
    let alice = process.caller("alice").await;
    process.caller("backend").await.require("w1", "delete_workspace").await;
    // The end of the log can be read, and the events before it cannot. A stream that has not
    // reached the end yet fails.
    let mut stream = loop {
        let mut stream = alice.watch(Default::default()).await.unwrap();
        watch::next(&mut stream).await;
        until_page(admin, |page| page[LAG] == 0.0).await;
        rename("approvals", "hidden").await;
        if tokio::time::timeout(Duration::from_secs(1), stream.message()).await.is_err() {
            break stream;
        }
        rename("hidden", "approvals").await;
    };
    let began = Instant::now();
    write_elsewhere(&database).await;
    until_page(admin, |page| page[LAG] > 1.0).await;
    let lag = numbers(admin).await[LAG];
    assert!(lag <= began.elapsed().as_secs_f64(), "{lag}");
    rename("hidden", "approvals").await;
    watch::next(&mut stream).await;
    until_page(admin, |page| page[LAG] == 0.0).await;

    // A log that nobody follows does not count.
    rename("approvals", "hidden").await;
    write_elsewhere(&database).await;
    until_page(admin, |page| page[LAG] > 0.0).await;
    drop(stream);
    until_page(admin, |page| page[LAG] == 0.0).await;
}
