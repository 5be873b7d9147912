//! Retries: which calls are repeated, with which server and key.

use std::{collections::HashSet, sync::Arc, time::Duration};

use approval_client::{Error, Gate};
use test_support::{
    fake::{Fake, SILENCE, approved_response},
    gate::{gate_of, to},
    program::Token,
};
use tonic::Status;

use super::{call_error, let_through, operation};

/// An authority that refuses so many calls with a status before it lets one through.
async fn refusing(times: usize, status: Status) -> Fake {
    let mut left = times;
    Fake::new(move |asked| {
        if left == 0 {
            return Ok(approved_response(asked));
        }
        left -= 1;
        Err(status.clone())
    })
    .await
}

#[tokio::test]
async fn unavailable_servers_hold_operations_at_the_deadline() {
    let fake = refusing(usize::MAX, Status::unavailable("")).await;
    let gate =
        gate_of("backend", &[fake.address], |gate| gate.deadline(Duration::from_secs(1))).await;
    let error = call_error(gate.require(operation("w1")).await);
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    let keys = fake.keys();
    assert!((3..20).contains(&keys.len()), "with growing delays: {}", keys.len());
    assert_eq!(keys.iter().collect::<HashSet<_>>().len(), 1);
}

#[tokio::test]
async fn the_gate_stays_with_a_server_until_it_fails() {
    for status in [Status::unavailable(""), Status::unavailable(SILENCE)] {
        let one = refusing(1, status).await;
        let two = refusing(0, Status::ok("")).await;
        let servers = [one.address, two.address];
        let gate = gate_of("backend", &servers, |gate| gate.deadline(Duration::from_secs(4))).await;
        let_through(gate.require(operation("w1")).await);
        assert_eq!(one.keys(), two.keys(), "it is one attempt");
        let_through(gate.require(operation("w2")).await);
        assert_eq!(one.keys().len(), 1, "the one that answers is asked");
        assert_eq!(two.keys().len(), 2, "the one that answers is asked");
    }
}

#[tokio::test]
async fn a_replaced_token_is_tried_at_once() {
    let token = Arc::new(Token::of("backend"));
    let replaced = token.clone();
    let mut calls = 0;
    let fake = Fake::new(move |asked| {
        calls += 1;
        if calls == 1 {
            replaced.replace("another-token-for-tests");
            return Err(Status::unauthenticated(""));
        }
        Ok(approved_response(asked))
    })
    .await;

    let gate = to(&[fake.address], &token).connect().await.unwrap();
    let_through(gate.require(operation("w1")).await);

    let keys = fake.keys();
    assert!(keys.len() == 2 && keys[0] == keys[1], "{keys:?}");
}

#[tokio::test]
async fn gates_start_with_different_servers() {
    let servers = [refusing(0, Status::ok("")).await, refusing(0, Status::ok("")).await];
    let [one, two] = servers.each_ref().map(|server| format!("http://{}", server.address));
    while servers.iter().any(|server| server.keys().is_empty()) {
        let gate = Gate::builder(&one).endpoint(&two).connect().await.unwrap();
        let_through(gate.require(operation("w1")).await);
        assert!(servers.iter().all(|server| server.keys().len() < 40), "always the same");
    }
}
