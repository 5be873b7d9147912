//! A server reads only the stops that have changed, and misses none.

use std::{sync::Arc, time::Duration};

use approval_api::names::{Alias, Namespace};
use approval_core::approval::{people::Actor, stop::Stop};
use approval_engine::background::stops::Stops;
use futures_util::future::join_all;

use crate::{
    database::Database,
    fixture::Fixture,
    poll::eventually,
    server::ServerBuilder,
    service::{call, jobs, principal},
};

fn cache_of(database: &Database) -> Stops {
    Stops::new(&database.store(), Duration::from_secs(60))
}

async fn read(cache: &Stops) -> Vec<Arc<Stop>> {
    eventually("the stops are read", async || cache.read().await.is_ok()).await;
    cache.active().await.unwrap().of(&Namespace::default_namespace()).to_vec()
}

#[tokio::test]
async fn only_the_stop_that_an_alias_changes_is_read_again() {
    let Fixture { database, alice, .. } = Fixture::new().await;
    alice.stop("", "kim@corp.example").await.unwrap();
    alice.stop("", "sam@corp.example").await.unwrap();
    database.until_swept().await;
    let cache = cache_of(&database);
    let before = read(&cache).await;

    let sam = Actor { principal: principal("7"), alias: Alias::parse("sam@corp.example").ok() };
    database.store().use_aliases(&sam).unwrap().await.unwrap();
    let after = read(&cache).await;
    assert!(Arc::ptr_eq(&before[0], &after[0]));
    assert_eq!(after[1].users, [sam.principal]);

    let forget = "DELETE FROM approval_authority.used_aliases";
    database.execute(forget).await;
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

/// As after a failover that loses a commit. Both histories have the same number of changes.
#[tokio::test]
async fn cache_starts_over_when_the_database_has_lost_changes() {
    let database = Database::new().await;
    let other_history = Database::new().await;
    for (database, workspace) in [(&database, "lost"), (&other_history, "kept")] {
        let server = ServerBuilder::new(&database.url).spawn().await;
        server.caller("alice").await.stop(workspace, "").await.unwrap();
        database.until_swept().await;
        server.stop().await;
    }
    let cache = cache_of(&database);
    assert_eq!(read(&cache).await[0].workspace_id.as_str(), "lost");
    database.replace_by(other_history).await;
    let stops = read(&cache).await;
    assert_eq!(stops.iter().map(|stop| stop.workspace_id.as_str()).collect::<Vec<_>>(), ["kept"]);
}

#[tokio::test]
async fn cache_misses_no_stop_whose_change_was_pruned() {
    let Fixture { database, alice, .. } = Fixture::new().await;
    let cache = cache_of(&database);
    alice.stop("w1", "").await.unwrap();
    assert_eq!(read(&cache).await.len(), 1);
    alice.stop("w2", "").await.unwrap();
    database.until_swept().await;
    let skip_ahead = "INSERT INTO approval_authority.stop_changes (number, namespace, stop_id)
        SELECT 11000, namespace, id FROM approval_authority.stops WHERE workspace_id = 'w1'";
    database.execute(skip_ahead).await;
    alice.stop("w3", "").await.unwrap();
    let oldest = "SELECT min(number) FROM approval_authority.stop_changes";
    assert_eq!(database.count(oldest).await, 11_000);
    assert_eq!(read(&cache).await.len(), 3);
}

#[tokio::test]
async fn calls_of_one_batch_share_their_stops() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let call = call();
    backend.require("w1", "delete_workspace").await;
    alice.stop("", "nobody").await.unwrap();
    let found = database.store().look_up(&jobs([&call, &call])).await.unwrap();
    let inputs = Vec::from_iter(found.inputs.into_values());
    assert!(Arc::ptr_eq(&inputs[0].stops[0], &inputs[1].stops[0]));
}
