//! One row or one requester does not fail or delay the calls that share its lookup or its queue.
//!
//! These tests run on one thread, so all their calls are queued before the executor takes the
//! first.

use approval_api::names::Namespace;
use approval_core::{
    approval::gate::{GateOutcome, Require},
    error::Error,
};
use futures_util::future::join_all;
use tokio::task::unconstrained;

use crate::service::{Service, call};

#[tokio::test]
async fn unreadable_approval_fails_only_its_own_calls() {
    let service = Service::new().await;
    let neighbour = Require { namespace: Namespace::parse("acme").unwrap(), ..call() };
    service.pending().await;
    service.require(neighbour.clone()).await.unwrap();
    let damage = "SET session_replication_role = replica;
        UPDATE approval_authority.approvals SET verdicts = '[1]' WHERE namespace = 'default'";
    service.database.execute(damage).await;

    let mut calls = vec![neighbour; 40];
    calls[17] = call();
    let answers = join_all(calls.into_iter().map(|call| service.require(call)));
    for (index, answer) in unconstrained(answers).await.into_iter().enumerate() {
        match index {
            17 => assert!(matches!(answer, Err(Error::Internal(_))), "{answer:?}"),
            _ => assert!(matches!(answer, Ok(GateOutcome::Pending { .. })), "{answer:?}"),
        }
    }
}
