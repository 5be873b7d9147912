//! A database whose clock is wrong for a while.

use approval_api::names::Namespace;
use approval_core::approval::Decision;
use test_support::{
    database::Database,
    server::{RETENTION, ServerBuilder},
    service::Service,
};

const EVENTS: &str = "SELECT count(*) FROM approval_authority.events";

/// Two events that only their age protects, in a database whose system clock can be moved.
async fn closed_approval() -> Service {
    let service = Service::new().await;
    service.decide(service.pending().await, Decision::Deny).await.unwrap();
    let replace_clock = "ALTER FUNCTION pg_catalog.clock_timestamp RENAME TO real_clock;
        CREATE TABLE public.skew AS SELECT interval '0' AS ahead;
        CREATE FUNCTION pg_catalog.clock_timestamp() RETURNS timestamptz LANGUAGE sql
            SECURITY DEFINER AS 'SELECT real_clock() + ahead FROM public.skew'";
    service.database.execute(replace_clock).await;
    service
}

/// Unlike [`Database::set_clock_offset`], which stands for time that passes everywhere.
async fn skew_clock(database: &Database, ahead: &str) {
    let update = format!("UPDATE public.skew SET ahead = '{ahead}'");
    database.execute(&update).await;
}

#[tokio::test]
async fn nothing_is_pruned_while_the_database_clock_is_far_ahead() {
    let Service { database, store, .. } = closed_approval().await;
    let namespace = Namespace::default_namespace();
    skew_clock(&database, "200 days").await;
    store.prune_log(&namespace, RETENTION).await.unwrap_err();
    store.delete_old_request_groups(RETENTION).await.unwrap_err();
    let mut server = ServerBuilder::new(&database.url).spawn().await;
    server.logs("more than an hour from this server's").await;
    server.stop().await;
    assert_eq!(database.count(EVENTS).await, 2);

    skew_clock(&database, "50 minutes").await;
    database.set_clock_offset("100 days").await;
    assert_eq!(store.prune_log(&namespace, RETENTION).await.unwrap(), 2);
}

#[tokio::test]
async fn pruning_is_rolled_back_if_the_clock_jumps_meanwhile() {
    let Service { database, store, .. } = closed_approval().await;
    let namespace = Namespace::default_namespace();
    let holder = database.connect().await;
    holder.batch_execute("BEGIN; LOCK approval_authority.logs IN EXCLUSIVE MODE").await.unwrap();
    let jump = async {
        database.until_a_lock_is_waited_for().await;
        holder.batch_execute("UPDATE public.skew SET ahead = '100 days'; COMMIT").await.unwrap();
    };
    let (pruned, ()) = tokio::join!(store.prune_log(&namespace, RETENTION), jump);
    pruned.unwrap_err();
    assert_eq!(database.count(EVENTS).await, 2);
}

#[tokio::test]
async fn lease_from_a_clock_that_was_ahead_is_over() {
    let database = Database::new().await;
    let store = database.store();
    let can_take =
        async || store.deliveries().take_endpoint("hook", false).await.unwrap().is_some();
    database.set_clock_offset("100 days").await;
    assert!(can_take().await);
    database.set_clock_offset("0").await;
    assert!(can_take().await);
    database.set_clock_offset("-40 seconds").await;
    assert!(!can_take().await, "a small correction ends no lease");
}
