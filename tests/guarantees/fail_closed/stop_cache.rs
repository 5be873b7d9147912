//! A server's cache of stops reads only the stops that have changed, and misses none.

use std::{sync::Arc, time::Duration};

use approval_api::names::{Alias, Namespace};
use approval_core::approval::{people::Actor, stop::Stop};
use approval_engine::background::stops::Stops;
use futures_util::future::join_all;
use test_support::{
    database::Database,
    fixture::Fixture,
    poll::eventually,
    requests::delete_workspace,
    server::ServerBuilder,
    service::{call, jobs, principal},
};

fn cache_of(database: &Database) -> Stops {
    Stops::new(&database.store(), Duration::from_secs(60))
}

/// Refreshes the cache, and returns the active stops.
async fn read(cache: &Stops) -> Vec<Arc<Stop>> {
    eventually("the stops are read", async || cache.read().await.is_ok()).await;
    cache.active().await.unwrap().of(&Namespace::default_namespace()).to_vec()
}

async fn read_workspaces(cache: &Stops) -> Vec<String> {
    read(cache).await.iter().map(|stop| stop.workspace_id.as_str().to_owned()).collect()
}

#[tokio::test]
async fn only_the_stop_that_an_alias_changes_is_read_again() {
    let Fixture { database, alice, .. } = Fixture::new().await;
    alice.stop("", "kim@corp.example").await.unwrap();
    alice.stop("", "sam@corp.example").await.unwrap();
    database.until_swept().await;
    let cache = cache_of(&database);
    let before = read(&cache).await;

    let sam = Actor::new(principal("7"), Alias::parse("sam@corp.example").ok());
    database.store().use_aliases(&sam).unwrap().await.unwrap();

    let after = read(&cache).await;
    assert!(Arc::ptr_eq(&before[0], &after[0]), "Kim's stop was read again");
    assert_eq!(after[1].users, [sam.principal]);

    // The cache also notices when the alias is forgotten.
    database.execute("DELETE FROM approval_authority.used_aliases").await;
    assert_eq!(read(&cache).await, before);
}

#[tokio::test]
async fn concurrent_reads_see_every_change_before_them() {
    let Fixture { database, alice, .. } = Fixture::new().await;
    let cache = cache_of(&database);

    let stop_and_resume = async |number: usize| {
        let id = alice.stop(&format!("w{number}"), "").await.unwrap();
        assert!(read(&cache).await.iter().any(|stop| stop.id.to_string() == id));

        alice.resume(&id).await.unwrap();
        assert!(read(&cache).await.iter().all(|stop| stop.id.to_string() != id));
    };
    join_all((0..16).map(stop_and_resume)).await;

    assert!(read(&cache).await.is_empty());
}

/// A failover can lose a commit. Here, both histories have the same number of changes.
#[tokio::test]
async fn cache_starts_over_when_the_database_has_lost_changes() {
    let database = database_with_a_stop_of("lost").await;
    let other_history = database_with_a_stop_of("kept").await;
    let cache = cache_of(&database);
    assert_eq!(read_workspaces(&cache).await, ["lost"]);

    database.replace_by(other_history).await;

    assert_eq!(read_workspaces(&cache).await, ["kept"]);
}

async fn database_with_a_stop_of(workspace: &str) -> Database {
    let database = Database::new().await;
    let server = ServerBuilder::new(&database.url).spawn().await;
    server.caller("alice").await.stop(workspace, "").await.unwrap();
    database.until_swept().await;
    server.stop().await;
    database
}

#[tokio::test]
async fn cache_misses_no_stop_whose_change_was_pruned() {
    let Fixture { database, alice, .. } = Fixture::new().await;
    let cache = cache_of(&database);
    alice.stop("w1", "").await.unwrap();
    assert_eq!(read(&cache).await.len(), 1);

    // The second stop's change is pruned before the cache reads it, because the numbers jump ahead.
    alice.stop("w2", "").await.unwrap();
    database.until_swept().await;
    let jump_ahead = "INSERT INTO approval_authority.stop_changes (number, namespace, stop_id)
        SELECT 11000, namespace, id FROM approval_authority.stops WHERE workspace_id = 'w1'";
    database.execute(jump_ahead).await;
    alice.stop("w3", "").await.unwrap();
    let oldest_change = "SELECT min(number) FROM approval_authority.stop_changes";
    assert_eq!(database.count(oldest_change).await, 11_000);

    assert_eq!(read(&cache).await.len(), 3);
}

#[tokio::test]
async fn calls_of_one_lookup_share_their_stops_in_memory() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("w1")).await;
    alice.stop("", "nobody").await.unwrap();
    let call = call();

    let found = database.store().look_up(&jobs([&call, &call])).await.unwrap();

    let inputs: Vec<_> = found.inputs.into_values().collect();
    assert!(Arc::ptr_eq(&inputs[0].stops[0], &inputs[1].stops[0]));
}
