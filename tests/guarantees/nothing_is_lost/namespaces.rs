//! The feed polls all watched namespaces with one statement.

use std::time::Duration;

use approval_client::proto::{WatchApprovalsRequest, WatchStart};
use futures_util::future::join_all;
use test_support::{
    database::Database,
    requests::{in_namespace, write_secret},
    server::ServerBuilder,
    stream_check::{EventCoverage, check_stream, entries},
    watch::{from, next},
};

use super::{COUNT_LISTENERS, read_up_to};
use crate::support::COUNT_TRANSACTIONS;

const CREATE_10_000_LOGS: &str = "INSERT INTO approval_authority.logs (namespace, epoch)
        SELECT 'org-' || n, gen_random_uuid() FROM generate_series(1, 10000) AS n;
    INSERT INTO approval_authority.log_locks (namespace)
        SELECT l.namespace FROM approval_authority.logs AS l";

/// The server polls two or three times during this time.
const OBSERVATION_TIME: Duration = Duration::from_millis(2_500);

/// Fewer than one for each watched namespace, and more than background jobs, polls and the test
/// need during [`OBSERVATION_TIME`].
const MAX_TRANSACTIONS: i64 = 30;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn hundred_watched_namespaces_share_one_poll_and_one_listener() {
    let database = Database::new().await;
    database.execute(CREATE_10_000_LOGS).await;
    let server = ServerBuilder::new(&database.url).spawn().await;
    let viewer = server.caller("viewer").await;
    let namespaces: Vec<_> = (0..100).map(|number| format!("org-{}", number * 100 + 1)).collect();

    let subscribers = namespaces.iter().map(async |namespace| {
        let namespace = namespace.clone();
        let request = WatchApprovalsRequest { namespace, ..from(WatchStart::Unspecified) };
        let mut stream = viewer.watch(request).await.unwrap();
        (vec![next(&mut stream).await], stream)
    });
    let subscribers = join_all(subscribers).await;

    assert_eq!(database.count(COUNT_LISTENERS).await, 1);
    let transactions = transactions_in_quietest_period(&database).await;
    assert!(transactions < MAX_TRANSACTIONS, "{transactions} transactions");
    assert_eq!(database.count(COUNT_LISTENERS).await, 1);

    // Each subscriber still gets the event of its own namespace.
    let backend = server.caller("backend").await;
    for (namespace, (mut history, mut stream)) in namespaces.iter().zip(subscribers) {
        let request = backend.require_pending(in_namespace(namespace, write_secret("w1"))).await;
        read_up_to(&mut stream, 1, &mut history).await.unwrap();
        assert_eq!(check_stream(&history, EventCoverage::All), []);
        assert_eq!(entries(&history)[0].approval, request.id);
    }
}

/// Sessions report earlier transactions late, so this observes up to eight periods.
async fn transactions_in_quietest_period(database: &Database) -> i64 {
    let mut fewest = i64::MAX;
    for _ in 0..8 {
        let before = database.count(COUNT_TRANSACTIONS).await;
        tokio::time::sleep(OBSERVATION_TIME).await;
        fewest = fewest.min(database.count(COUNT_TRANSACTIONS).await - before);
        if fewest < MAX_TRANSACTIONS {
            break;
        }
    }
    fewest
}
