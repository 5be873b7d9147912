//! A filter stays in memory for as long as its stream, so large ones count.

use approval_client::proto::{EventType, WatchApprovalsRequest};
use approval_limits::Limit;
use approval_service::transport::limits::Limits;
use test_support::{
    fixture::Fixture,
    harness::{Caller, assert_error},
    poll::eventually,
    server::LIMITS,
    service::principal,
};
use tonic::Code;

use super::{Stream, next_event, subtree};

/// Streams get half of this, and one principal's filters half of that: 1 MiB.
const MEMORY_BYTES: usize = 4 * 1024 * 1024;

/// This many of [`large_filter`] fit in 1 MiB, both as requests and parsed.
const FITTING_FILTERS: usize = 2;

async fn start() -> Fixture {
    Fixture::start_with(|server| server.limits(Limits { memory: MEMORY_BYTES, ..LIMITS })).await
}

/// 370 kB as a request, and 500 kB in the server's memory.
fn large_filter() -> WatchApprovalsRequest {
    let workspace_ids = (0..1_000).map(|number| format!("{number:0370}")).collect();
    WatchApprovalsRequest { workspace_ids, ..Default::default() }
}

async fn fill_share(caller: &Caller) -> Vec<Stream> {
    let mut streams = Vec::new();
    for _ in 0..FITTING_FILTERS {
        streams.push(caller.watch(large_filter()).await.unwrap());
    }
    streams
}

#[tokio::test]
async fn filter_that_takes_its_principal_past_half_of_the_budget_is_refused() {
    let Fixture { viewer, .. } = start().await;
    let _streams = fill_share(&viewer).await;

    let result = viewer.watch(large_filter()).await;

    assert_error(result, Code::ResourceExhausted, "TOO_MANY_CALLS");
}

#[tokio::test]
async fn short_ids_count_with_their_topics() {
    let Fixture { viewer, .. } = start().await;
    let _streams = fill_share(&viewer).await;
    let workspace_ids = (0..1_000).map(|number| number.to_string()).collect();

    let result = viewer.watch(WatchApprovalsRequest { workspace_ids, ..Default::default() }).await;

    assert_error(result, Code::ResourceExhausted, "TOO_MANY_CALLS");
}

#[tokio::test]
async fn full_share_refuses_neither_small_filters_nor_other_principals() {
    let Fixture { viewer, alice, .. } = start().await;
    let _streams = fill_share(&viewer).await;

    viewer.watch(subtree("w1")).await.unwrap();
    alice.watch(large_filter()).await.unwrap();
}

#[tokio::test]
async fn closed_stream_frees_the_memory_of_its_filter() {
    let Fixture { viewer, .. } = start().await;
    let mut streams = fill_share(&viewer).await;

    streams.pop();

    eventually("there is room again", async || viewer.watch(large_filter()).await.is_ok()).await;
}

#[tokio::test]
async fn filter_counts_while_its_start_queues() {
    let Fixture { server, viewer, .. } = start().await;
    let service = server.service().await;
    let queue = service.limiter().share(Limit::StreamStarts, principal("viewer"));
    let _held = [queue.turn().await, queue.turn().await];
    for waiting in 1..=FITTING_FILTERS {
        let viewer = viewer.clone();
        tokio::spawn(async move { viewer.watch(large_filter()).await });
        eventually("the start queues", async || service.limiter().waiting() == waiting).await;
    }

    let result = viewer.watch(large_filter()).await;

    assert_error(result, Code::ResourceExhausted, "TOO_MANY_CALLS");
    // A refusal for waiting too long would have come after those of the earlier starts.
    assert_eq!(service.limiter().waiting(), FITTING_FILTERS);
}

#[tokio::test]
async fn stream_with_too_many_ancestors_ends_but_its_connection_stays() {
    let Fixture { database, viewer, alice, admin, .. } = start().await;
    admin.put_workspace("unrelated", "").await.unwrap();
    // 30 chains, in which `N-0` has 99 ancestors with long ids.
    let add_chains = "
        INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
        SELECT 'default', chain || '-' || level || repeat('x', least(level, 1) * 400),
            CASE WHEN level < 99 THEN chain || '-' || (level + 1) || repeat('x', 400) END, ''
        FROM generate_series(1, 30) AS chain, generate_series(0, 99) AS level
        ORDER BY level DESC";
    database.execute(add_chains).await;
    let workspace_ids = (1..=30).map(|chain| format!("{chain}-0")).collect();
    let request = WatchApprovalsRequest { workspace_ids, ..Default::default() };
    let mut deep = viewer.watch(request).await.unwrap();
    let mut neighbour = viewer.watch(subtree("unrelated")).await.unwrap();
    deep.message().await.unwrap();

    alice.stop("unrelated", "").await.unwrap();

    assert_error(deep.message().await, Code::ResourceExhausted, "TOO_MANY_CALLS");
    assert_eq!(next_event(&mut neighbour).await.r#type(), EventType::Stopped);
}
