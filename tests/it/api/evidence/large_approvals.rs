//! An audit and an erasure read long histories in chunks, and skip nothing between them.

use std::fs;

use approval_api::names::Text;
use approval_client::proto::{DecideRequest, Decision};
use approval_engine::auth::tokens;
use approval_store::postgres::{Cluster, Keep};

use super::{CONFIG, Site};
use crate::{
    database::{Database, cluster_dir, deploy, installation},
    harness::id,
    server::{Process, policy_text, tokens_text, write_deployment},
};

/// With the longest reasons, the events of one approval have 5 MB.
const MEMBERS: usize = 34;

async fn server_with_members(site: &Site) -> Process {
    let dir = tempfile::tempdir().unwrap();
    write_deployment(dir.path(), &site.database.url, CONFIG);
    let mut tokens = tokens_text();
    for number in 0..MEMBERS {
        let token = format!("member{number}-token-for-tests");
        tokens += "\n";
        tokens += &tokens::entry(&format!("member{number}"), &token, &["approvers"]).unwrap();
    }
    let policy = format!("{}\n[actions.launch]\napprovals_required = {MEMBERS}\n", policy_text());
    fs::write(dir.path().join("tokens.toml"), tokens).unwrap();
    fs::write(dir.path().join("policy.toml"), policy).unwrap();
    fs::copy(site.file("evidence.key"), dir.path().join("evidence.key")).unwrap();
    Process::of(dir).await
}

/// How often the statement with this label has run.
async fn calls(database: &Database, label: &str) -> i64 {
    let calls = "SELECT sum(calls)::bigint FROM pg_stat_statements";
    database.count(&format!("{calls} WHERE query LIKE '%/* {label}()%'")).await
}

#[tokio::test]
#[ignore = "slow"]
async fn long_histories_are_audited_and_erased_in_chunks() {
    let settings = ["shared_preload_libraries=pg_stat_statements"];
    let cluster =
        Cluster::start(&installation(), &cluster_dir(), &settings, Keep::Nothing).await.unwrap();
    deploy(&cluster, "approvals").await;
    let site = Site::on(Database::of(&cluster, "approvals")).await;
    let database = &site.database;
    database.connect().await.batch_execute("CREATE EXTENSION pg_stat_statements").await.unwrap();
    let server = server_with_members(&site).await;
    for workspace in ["w1", "w2"] {
        let verdict = DecideRequest {
            approval_id: id(&server.caller("backend").await.require(workspace, "launch").await),
            decision: Decision::Approve.into(),
            reason: "👍".repeat(Text::MAX_CHARS),
            ..Default::default()
        };
        for number in 0..MEMBERS {
            let mut member = server.caller(&format!("member{number}")).await;
            member.approvals.decide(verdict.clone()).await.unwrap();
        }
    }

    let store = database.store();
    let before = site.audit(&store, &site.until_signed().await).await.unwrap();
    assert_eq!(before.verified, 2 * (1 + MEMBERS as u64));
    assert_eq!(calls(database, "approvals_to_check").await, 3, "the last chunk is empty");

    site.run_as_owner(&["erase", "--namespace", "default", "--all", "--yes"]).await;
    assert_eq!(calls(database, "erase_approval").await, 2);
    assert_eq!(calls(database, "events_to_erase").await, 4);
    assert!(site.stored_among(&["👍".to_owned()]).await.is_empty());
    let after = site.audit(&store, &site.until_signed().await).await.unwrap();
    assert!(after.erased > before.verified, "{after:?}");
}
