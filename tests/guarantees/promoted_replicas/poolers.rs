//! Behind a pooler, a loss is verified where the servers write, whatever `notify_url` names.

use approval_api::names::Namespace;
use approval_store::{
    Store, StoreConfig, evidence::trees::Consistency, log::verification::EventPresence,
};
use nix::sys::signal::Signal;
use test_support::{
    database::connect,
    poll::eventually,
    pooler::{Pooler, TRANSACTION_POOLING},
    processes::{processes, signal},
    server::ServerBuilder,
    tool::tool,
};

use super::{false_alarms::commit, *};

const MISSING_EVENT: &str = "a session lacks an event; checking";

#[tokio::test]
#[ignore = "needs PgBouncer"]
async fn loss_is_reported_although_notify_url_names_the_dead_primary() {
    let pgbouncer = tool("pgbouncer-new");
    let pair = Pair::start_asynchronous().await;
    let old = database_of(&pair.primary);
    let pooler = Pooler::new(&pgbouncer, &old, TRANSACTION_POOLING).await;
    let builder =
        || ServerBuilder::new(&pooler.url(&old)).settings(&[("DATABASE__NOTIFY_URL", &old.url)]);
    let mut server = builder().spawn().await;
    let other = builder().spawn().await;
    let backend = server.caller("backend").await;
    let held = backend.require_pending_id("w1", "delete_workspace").await;
    server.caller("alice").await.approve(&held).await;

    pair.until_replicated().await;
    let (primary, promoted) = pair.promote().await;
    backend.require_approved(request("w1", "delete_workspace")).await;

    signal(&processes(&primary), Signal::SIGKILL);
    let new = database_of(&promoted);
    pooler.redirect(&[&new]).await;
    let log = server.logs("events that this server has seen are missing").await;
    assert_eq!(log.iter().filter(|line| line.contains(MISSING_EVENT)).count(), 1, "{log:?}");
    let others_backend = other.caller("backend").await;
    until_refused(&others_backend).await;
    others_backend.ask(request("w1", "delete_workspace")).await.expect_err("it was used");
    assert_eq!(new.count(MARKERS).await, 1);
}

/// The pooler sends each transaction to the other cluster: the primary, or a standby that lags.
/// `notify_url` names a writable cluster that lacks the event, as after a logical replication.
#[tokio::test]
#[ignore = "needs PgBouncer"]
async fn lagging_standby_behind_a_pooler_is_no_loss() {
    let pgbouncer = tool("pgbouncer-new");
    let pair = Pair::start_asynchronous().await;
    let primary = database_of(&pair.primary);
    let standby = database_of(&pair.standby);
    let former = Database::new().await;
    pair.until_replicated().await;
    standby.execute("SELECT pg_wal_replay_pause()").await;
    eventually("the standby has paused", async || {
        standby.count("SELECT count(*) WHERE pg_get_wal_replay_pause_state() = 'paused'").await > 0
    })
    .await;

    let settings = format!("{TRANSACTION_POOLING}\nserver_round_robin = 1");
    let pooler = Pooler::new(&pgbouncer, &primary, &settings).await;
    let url = pooler.url(&primary);
    let config =
        StoreConfig { notify_url: Some(former.url.clone()), ..StoreConfig::new(url.clone(), 8) };
    let store = Store::new(&config).unwrap();
    store.stop_changes(None).await.unwrap();
    let event = commit(&store).await;

    // The pooler opens a session only while all others are in use. The order of their clusters
    // decides which statements of a verification reach the standby.
    let namespace = Namespace::default_namespace();
    let mut has_met_standby = false;
    for clusters in [[&primary, &standby, &primary], [&primary, &standby, &standby]] {
        pooler.redirect(&clusters).await;
        let mut clients = Vec::new();
        for _ in clusters {
            let client = connect(&url).await;
            client.batch_execute("BEGIN").await.unwrap();
            clients.push(client);
        }
        for client in &clients {
            client.batch_execute("ROLLBACK").await.unwrap();
        }

        for round in 0..12 {
            for _ in 0..round % 3 {
                clients[0].batch_execute("SELECT").await.unwrap();
            }
            let verified = store.verify_event(&event).await;
            assert!(!matches!(verified, Ok(EventPresence::Missing)));
            has_met_standby |= verified.is_err();
            let checkpoint = (event.epoch, event.position.revision);
            drop(store.verify_checkpoint(&namespace, checkpoint, |_| Consistency::Extends).await);
            assert!(!store.needs_new_history());
        }
    }

    assert!(has_met_standby);
    assert_eq!(primary.count(MARKERS).await, 0);
    assert_eq!(former.count(MARKERS).await, 0);
}
