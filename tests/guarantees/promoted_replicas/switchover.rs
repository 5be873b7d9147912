//! A blue/green switch: the old primary stays up, read-only, and the name moves.

use approval_store::StoreError;
use test_support::{
    poll::{eventually, until_some},
    server::ServerBuilder,
};

use super::*;

const SESSIONS: &str = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'service'";

pub(super) async fn make_read_only(database: &Database) {
    let admin = database.connect().await;
    admin.batch_execute("ALTER SYSTEM SET default_transaction_read_only = on").await.unwrap();
    admin.batch_execute("SELECT pg_reload_conf()").await.unwrap();
}

#[tokio::test]
async fn quiet_server_follows_the_primary_with_all_its_sessions() {
    let pair = Pair::start_asynchronous().await;
    let name = name_of(&pair).await;
    let quiet = ServerBuilder::new(&name.url).start().await;
    let backend = quiet.caller("backend").await;
    backend.require_pending_id("w1", "delete_workspace").await;
    let _stream = quiet.caller("viewer").await.watch(Default::default()).await.unwrap();

    pair.until_replicated().await;
    let (blue, green) = pair.promote().await;
    let old = database_of(&blue);
    let new = database_of(&green);
    name.redirect(&new.url);
    make_read_only(&old).await;

    let other = ServerBuilder::new(&new.url).spawn().await;
    other.caller("alice").await.stop("", "").await.unwrap();
    other.stop().await;
    backend.until_refused().await;

    let server_locks =
        "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND mode = 'ShareLock'";
    eventually("all sessions have moved", async || {
        old.count(SESSIONS).await == 0 && new.count(server_locks).await > 0
    })
    .await;
    let restore = new.owners_store().begin_new_history().await;
    assert!(matches!(restore, Err(StoreError::Busy(_))), "the listener has moved, too");
    assert_eq!(new.count(MARKERS).await, 0);
}

#[tokio::test]
async fn cached_stops_go_stale_while_the_only_database_is_read_only() {
    let pair = Pair::start_asynchronous().await;
    let name = name_of(&pair).await;
    let server = ServerBuilder::new(&name.url).settings(&[("STOP__MAX_STALENESS", "2s")]);
    let server = server.spawn().await;
    let backend = server.caller("backend").await;

    make_read_only(&database_of(&pair.primary)).await;
    let refused =
        until_some("the cached stops are stale", async || ungated(&backend).await.err()).await;
    assert_error(Err::<(), _>(refused), Code::Unavailable, "STORE_UNAVAILABLE");
    let connected = database_of(&pair.primary).store().schema_status().await;
    assert!(connected.unwrap_err().to_string().contains("the database is read-only"));

    let (_blue, green) = pair.promote().await;
    name.redirect(&database_of(&green).url);
    until_held(&backend, "w1").await;
}
