//! Calls to the service that the benches measure.

use approval_client::proto::Outcome;
use futures_util::{StreamExt, stream};

use super::{
    Bench, Caller,
    measure::{Figures, measure},
    place::Place,
};

/// Pending approvals that callers join.
const PENDING_APPROVALS: usize = 64;

/// A new operation, held.
pub async fn create(what: &str, place: Place, callers: Vec<Caller>) -> Figures {
    measure(what, callers, usize::MAX, move |caller, number| {
        let operation = place.operation(number);
        async move { assert_eq!(caller.ask_about(&operation).await.outcome(), Outcome::Pending) }
    })
    .await
}

/// Joins pending approvals.
pub async fn join(what: &str, place: Place, callers: Vec<Caller>) -> Figures {
    for number in 0..PENDING_APPROVALS {
        callers[0].ask_about(&place.operation(number)).await;
    }
    measure(what, callers, usize::MAX, move |caller, number| {
        let operation = place.operation(number % PENDING_APPROVALS);
        async move { assert_eq!(caller.ask_about(&operation).await.outcome(), Outcome::Pending) }
    })
    .await
}

/// Consumes approvals that were given before. There are more than the callers can use.
pub async fn consume(
    bench: &Bench,
    what: &str,
    place: Place,
    callers: Vec<Caller>,
    prepared: usize,
) -> Figures {
    let backend = bench.caller("backend").await;
    let alice = bench.caller("alice").await;
    let operations = stream::iter((0..prepared).map(|number| place.operation(number)));
    let preparing =
        operations.map(async |operation| alice.approve(&backend.ask_about(&operation).await).await);
    preparing.buffer_unordered(128).collect::<Vec<()>>().await;
    measure(what, callers, prepared, move |caller, number| {
        let operation = place.operation(number);
        async move { assert_eq!(caller.ask_about(&operation).await.outcome(), Outcome::Approved) }
    })
    .await
}
