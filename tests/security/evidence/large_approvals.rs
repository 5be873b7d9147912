//! An audit and an erasure read large approvals in chunks, and skip nothing between them. They also
//! accept the events of approvals of which a batch has read only a part.

use approval_client::proto::{ApprovalState, RequireApprovalRequest};
use approval_store::postgres::{Cluster, Keep};
use serde_json::json;
use test_support::{
    database::{Database, cluster_dir, deploy, installation},
    harness::{Caller, request_with},
    server::ServerBuilder,
};

use super::SigningDeployment;

const ERASE_ALL: &[&str] = &["erase", "--namespace", "default", "--all", "--yes"];

/// Together they have more than 4 MiB.
const REQUESTS: u64 = 70;

async fn make_large_requests(backend: Caller) {
    for number in 0..REQUESTS {
        let context = json!({ "number": number, "data": "x".repeat(64_000) });
        backend.ask(request_with("w1", "delete_workspace", context)).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn large_requests_are_audited_in_chunks() {
    let settings = ["shared_preload_libraries=pg_stat_statements"];
    let cluster =
        Cluster::start(&installation(), &cluster_dir(), &settings, Keep::Nothing).await.unwrap();
    deploy(&cluster, "approvals").await;
    let site = SigningDeployment::on(Database::of(&cluster, "approvals")).await;
    let database = &site.database;
    database.execute("CREATE EXTENSION pg_stat_statements").await;
    let server = site.server().await;
    make_large_requests(server.caller("backend").await).await;

    let counts = site.audit(&database.store(), &site.until_signed().await).await.unwrap();
    assert_eq!(counts.verified, REQUESTS);
    let chunks = "SELECT sum(calls)::bigint FROM pg_stat_statements
        WHERE query LIKE '%/* approvals_to_check()%'";
    assert_eq!(database.count(chunks).await, 3, "the last chunk is empty");
}

#[tokio::test]
#[ignore = "slow"]
async fn large_requests_are_erased_in_chunks() {
    let site = SigningDeployment::new().await;
    let server = ServerBuilder::new(&site.database.url).start().await;
    make_large_requests(server.caller("backend").await).await;
    site.run_as_owner(ERASE_ALL).await;
    assert!(site.stored_among(&["x".repeat(100)]).await.is_empty());
    let transactions = "SELECT count(DISTINCT xmin::text) FROM approval_authority.approvals";
    assert_eq!(site.database.count(transactions).await, 2);
}

#[tokio::test]
async fn request_that_a_denial_has_cancelled_is_audited_and_erased_like_any_other() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let backend = server.caller("backend").await;
    let call = request_with("w1", "delete_workspace", json!({ "mood": "👍" }));
    let ask = async |person: &str, reason: &str| {
        let [on_behalf_of, reason] = [person, reason].map(str::to_owned);
        let call = RequireApprovalRequest { on_behalf_of, reason, ..call.clone() };
        backend.require_pending(call).await.id
    };
    ask("kim", "first").await;
    let duplicate = ask("kim", "second").await;
    server.caller("alice").await.deny(&ask("sam", "first").await).await;
    let cancelled = backend.get(&duplicate).await.unwrap();
    assert_eq!(cancelled.state(), ApprovalState::Cancelled);
    assert_eq!(cancelled.context, call.context);
    assert_eq!(cancelled.additional_reasons, ["second"]);

    let store = site.database.store();
    let tree = site.until_signed().await;
    assert_eq!(site.audit(&store, &tree).await.unwrap().verified, 5);
    assert!(store.receipt(&tree, duplicate.parse().unwrap(), None).await.unwrap().is_some());
    site.run_as_owner(ERASE_ALL).await;
    assert!(site.stored_among(&["👍".to_owned()]).await.is_empty());
    assert!(site.audit(&store, &site.until_signed().await).await.unwrap().erased >= 5);
}
