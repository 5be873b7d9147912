//! The feed polls all namespaces in use with one statement.

use std::time::Duration;

use approval_client::proto::{RequireApprovalRequest, WatchApprovalsRequest, WatchStart};
use futures_util::future::join_all;

use super::read_up_to;
use crate::{
    database::Database,
    harness::{id, request},
    server::ServerBuilder,
    stream_check::{EventCoverage, check_stream, entries},
    watch::{from, next},
};

const NAMESPACES: usize = 10_000;
const ACTIVE_NAMESPACES: usize = 100;

/// The server polls two or three times during this time.
const OBSERVATION_TIME: Duration = Duration::from_millis(2_500);

/// Less than one for each namespace in use, and more than background jobs, polls and the test need
/// during that time.
const MAX_TRANSACTIONS: i64 = 30;

const COUNT_LISTENERS: &str = "SELECT count(*) FROM pg_stat_activity
    WHERE datname = current_database() AND (query LIKE 'LISTEN%' OR query LIKE 'SELECT /* ping()%')";

/// Transactions so far. Sessions report theirs with a delay.
const COUNT_TRANSACTIONS: &str =
    "SELECT xact_commit + xact_rollback FROM pg_stat_database WHERE datname = current_database()";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_hundred_namespaces_are_polled_with_one_statement() {
    let database = Database::new().await;
    let fill = format!(
        "INSERT INTO approval_authority.logs (namespace, epoch)
            SELECT 'org-' || n, gen_random_uuid() FROM generate_series(1, {NAMESPACES}) AS n;
        INSERT INTO approval_authority.log_locks (namespace)
            SELECT l.namespace FROM approval_authority.logs AS l"
    );
    database.execute(&fill).await;
    let process = ServerBuilder::new(&database.url).spawn().await;
    let viewer = process.caller("viewer").await;
    let namespace =
        |number: usize| format!("org-{}", number * (NAMESPACES / ACTIVE_NAMESPACES) + 1);
    let opened = (0..ACTIVE_NAMESPACES).map(|number| {
        let watch =
            WatchApprovalsRequest { namespace: namespace(number), ..from(WatchStart::Unspecified) };
        let viewer = viewer.clone();
        async move {
            let mut stream = viewer.watch(watch).await.expect("a stream");
            (vec![next(&mut stream).await], stream)
        }
    });
    let watchers = join_all(opened).await;

    assert_eq!(database.count(COUNT_LISTENERS).await, 1, "one session listens");
    // Sessions report earlier transactions late, so the quietest period counts.
    let mut quietest = i64::MAX;
    for _ in 0..8 {
        let before = database.count(COUNT_TRANSACTIONS).await;
        tokio::time::sleep(OBSERVATION_TIME).await;
        quietest = quietest.min(database.count(COUNT_TRANSACTIONS).await - before);
        if quietest < MAX_TRANSACTIONS {
            break;
        }
    }
    println!(
        "{ACTIVE_NAMESPACES} namespaces in use of {NAMESPACES}: {quietest} transactions in {OBSERVATION_TIME:?}"
    );
    assert!(quietest < MAX_TRANSACTIONS);
    assert_eq!(database.count(COUNT_LISTENERS).await, 1, "one session listens");

    let backend = process.caller("backend").await;
    for (number, (mut history, mut stream)) in watchers.into_iter().enumerate() {
        let ask = RequireApprovalRequest {
            namespace: namespace(number),
            ..request("w1", "secret_write")
        };
        let held = backend.ask(ask).await.expect("held");
        read_up_to(&mut stream, 1, &mut history).await.expect("it goes on");
        assert_eq!(check_stream(&history, EventCoverage::All), []);
        assert_eq!(entries(&history)[0].approval, id(&held), "its own");
    }
}
