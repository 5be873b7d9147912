//! Calls that are repeated while nobody has decided.

use approval_client::proto::Outcome;
use test_support::{fixture::Fixture, requests::delete_workspace, server::ServerBuilder};

use crate::support::COUNT_EVENTS;

#[tokio::test]
async fn approvers_are_asked_once_however_often_a_call_is_repeated() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    let other_server = ServerBuilder::new(&database.url).start().await;
    let backends = [backend, other_server.caller("backend").await];
    let first_response = backends[0].ask(delete_workspace("w1")).await.unwrap();
    assert_eq!(first_response.outcome(), Outcome::Pending);

    for backend in backends.iter().cycle().take(10) {
        assert_eq!(backend.ask(delete_workspace("w1")).await.unwrap(), first_response);
    }

    // Notifications follow the events, so one event means one notification.
    assert_eq!(database.count(COUNT_EVENTS).await, 1);
}
