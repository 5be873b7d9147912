//! A PostgreSQL whose provider promotes replicas and moves names without asking.

use approval_client::proto::{Outcome, RequireApprovalResponse};
use approval_store::postgres::Cluster;
use test_support::{
    database::Database,
    harness::{Caller, assert_error, request},
    poll::{eventually, until_some},
    relay::Relay,
    replication::Pair,
};
use tonic::{Code, Status};

mod false_alarms;
mod lost_commits;
mod poolers;
mod standby_outage;
mod switchover;
mod waiting_callers;

const MARKERS: &str = "SELECT count(*) FROM approval_authority.new_history";

fn database_of(cluster: &Cluster) -> Database {
    Database::of(cluster, "approvals")
}

/// A relay that plays the provider's host name, and points to the primary.
async fn name_of(pair: &Pair) -> Relay {
    Relay::to_database(&database_of(&pair.primary).url).await
}

async fn ungated(backend: &Caller) -> Result<RequireApprovalResponse, Status> {
    backend.ask(request("w1", "read")).await
}

/// Waits until even ungated calls are refused because of a loss.
async fn until_refused(backend: &Caller) {
    eventually("the server notices the loss", async || {
        ungated(backend).await.is_err_and(|status| status.message().contains("--new-history"))
    })
    .await;
}

/// Repeats a gated call until it has an outcome, and asserts that the operation is held.
async fn until_held(backend: &Caller, workspace: &str) {
    let ask = async || backend.ask(request(workspace, "delete_workspace")).await.ok();
    assert_eq!(until_some("the gate answers", ask).await.outcome(), Outcome::Pending);
}
