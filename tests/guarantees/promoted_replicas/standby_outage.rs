//! The synchronous standby is down.

use approval_api::names::Alias;
use approval_core::approval::people::Actor;
use futures_util::future::join_all;
use test_support::{
    poll::Wait, processes::FrozenCluster, requests::in_namespace, server::ServerBuilder,
    service::principal,
};

use super::*;

const STUCK: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

#[tokio::test]
#[ignore = "slow"]
async fn stuck_commits_do_not_pile_up() {
    let pair = Pair::start().await;
    let name = name_of(&pair).await;
    let database = database_of(&pair.primary);
    // As with rotated logins.
    let url = format!("{} options=-crole=approval_authority_service", name.url);
    let mut server = ServerBuilder::new(&url).spawn().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let pending = backend.require_pending_id("w1", "delete_workspace").await;
    let of_tenant = |number| in_namespace(&format!("t{number}"), request("w1", "delete_workspace"));

    let frozen = FrozenCluster::of(&pair.standby);
    backend.ask(of_tenant(0)).await.expect_err("its COMMIT times out");
    server.logs("the database is failing").await;
    let stuck = database.count(STUCK).await;
    assert!(stuck > 0, "nothing was cancelled");

    for number in 1..20 {
        // A write, and a join, which needs a confirmation.
        for call in [of_tenant(number), request("w1", "delete_workspace")] {
            assert_error(backend.ask(call).await, Code::Unavailable, "STORE_UNAVAILABLE");
        }
        assert_eq!(database.count(STUCK).await, stuck);
    }

    // Without writes for longer than the log waits before it reports a recovery.
    let is_recent = format!("{STUCK} AND query_start > now() - interval '15 seconds'");
    let wait = Wait::until("the stuck commit is 15 seconds old");
    while database.count(&is_recent).await > 0 {
        alice.get(&pending).await.expect("a plain read");
        ungated(&backend).await.expect("the stops are read");
        wait.pause().await;
    }
    server.signal(nix::sys::signal::Signal::SIGHUP);
    let log = server.logs("reloaded the policy").await;
    assert!(!log.concat().contains("has recovered"), "{log:#?}");

    pair.lose_primary();
    drop(frozen);
    let (_old, new) = pair.promote().await;
    name.redirect(&database_of(&new).url);
    until_held(&backend, "w2").await;
    server.logs("the database has recovered").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn new_aliases_leave_only_one_session_waiting() {
    let pair = Pair::start().await;
    let database = database_of(&pair.primary);
    let store = database.store();
    let _frozen = FrozenCluster::of(&pair.standby);

    let callers = ["ann", "ben", "cy", "dee"]
        .map(|name| Actor::new(principal(name), Alias::parse(name).ok()));
    join_all(callers.iter().filter_map(|caller| store.use_aliases(caller))).await;

    assert_eq!(database.count(&format!("{STUCK} OR wait_event_type = 'Lock'")).await, 1);
}
