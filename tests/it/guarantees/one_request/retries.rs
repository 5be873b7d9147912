//! Calls that are repeated while nobody has decided.

use crate::{fixture::Fixture, server::ServerBuilder};

#[tokio::test]
async fn approvers_are_asked_once_however_often_a_call_is_repeated() {
    let Fixture { database, server, .. } = Fixture::new().await;
    let other = ServerBuilder::new(&database.url).start().await;
    let callers = [server.caller("backend").await, other.caller("backend").await];
    let first = callers[0].require("w1", "delete_workspace").await;
    for caller in callers.iter().cycle().take(10) {
        assert_eq!(caller.require("w1", "delete_workspace").await, first);
    }
    // Notifications follow the events.
    assert_eq!(database.count("SELECT count(*) FROM approval_authority.events").await, 1);
}
