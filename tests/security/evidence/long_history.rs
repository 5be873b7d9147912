//! `audit` and `receipt` with many tenants, and after retention has deleted events.

use approval_api::names::Namespace;
use approval_client::proto::OperationResult;
use futures_util::future::join_all;
use jiff::SignedDuration;
use test_support::{harness::request, poll::eventually, samples::series::execute};

use super::{SigningDeployment, one_operation};

async fn delete_events_older_than_a_day(site: &SigningDeployment) {
    let day = SignedDuration::from_hours(24);
    site.database.store().prune_log(&Namespace::default_namespace(), day).await.unwrap();
}

#[tokio::test]
async fn audit_names_an_altered_tile_of_deleted_events() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    for number in 0..9 {
        one_operation(&server, &format!("w{number}")).await;
    }
    let tree = site.until_signed().await;
    drop(server);
    site.database.set_clock_offset("2 days").await;
    delete_events_older_than_a_day(&site).await;
    assert_eq!(site.audit(&site.database.store(), &tree).await.unwrap().deleted, 36);
    let alter = "UPDATE approval_authority.tree_tiles SET hashes = sha256('') || substr(hashes, 33)
        WHERE level = 0 AND position = 1";
    let error = site.audit_altered(&tree, alter).await.unwrap_err().to_string();
    assert!(error.contains("from revision 17 to 32 was altered"), "{error}");
}

#[tokio::test]
async fn audit_names_an_altered_tile_above_the_leaves() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let backend = server.caller("backend").await;

    // The third level begins at 256 events.
    for group in 0..10 {
        let workspaces: Vec<_> = (0..28).map(|number| format!("w{group}-{number}")).collect();
        join_all(workspaces.iter().map(|id| backend.require(id, "delete_workspace"))).await;
    }
    let tree = site.until_signed().await;
    drop(server);

    let alter =
        "UPDATE approval_authority.tree_tiles SET hashes = sha256('') || substr(hashes, 33)";
    let delete = "DELETE FROM approval_authority.tree_tiles";
    for (change, level, position) in [(alter, 1, 0), (delete, 1, 1), (alter, 2, 0), (delete, 2, 0)]
    {
        let statement = format!("{change} WHERE level = {level} AND position = {position}");
        let error = site.audit_altered(&tree, &statement).await.unwrap_err().to_string();
        assert!(error.contains(&format!("level {level}, position {position} ")), "{error}");
    }
}

#[tokio::test]
async fn audit_needs_fewer_connections_than_there_are_tenants() {
    const TENANTS: i64 = 30;
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let backend = server.caller("backend").await;
    for number in 0..TENANTS {
        backend.in_namespace(&format!("org-{number}")).require("w1", "delete_workspace").await;
    }
    let signed = "SELECT count(*) FROM approval_authority.trees WHERE signed_size > 0";
    site.database.until_count(signed, TENANTS..).await;
    drop(server);

    let owner = site.database.connect().await;
    let count = async |query| owner.query_one(query, &[]).await.unwrap().get::<_, i64>(0);
    // PostgreSQL has counted a session by the time it ends.
    let sessions = async || {
        let open = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()";
        eventually("the other sessions have ended", async || count(open).await == 1).await;
        count("SELECT sessions FROM pg_stat_database WHERE datname = current_database()").await
    };
    let before = sessions().await;
    let audit = site.run(&["audit"]).await;
    assert!(audit.status.success(), "{audit:?}");
    let opened = sessions().await - before;
    assert!((1..TENANTS).contains(&opened), "{opened}");
}

#[tokio::test]
async fn receipt_says_that_retention_has_deleted_the_first_events() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let backend = server.caller("backend").await;
    let used =
        execute(&backend, &server.caller("alice").await, request("w1", "delete_workspace")).await;
    site.database.set_clock_offset("2 days").await;
    backend.report(&used, OperationResult::Succeeded, "").await.unwrap();
    site.until_signed().await;
    delete_events_older_than_a_day(&site).await;
    let error = String::from_utf8(site.run(&["receipt", &used]).await.stderr).unwrap();
    assert!(error.contains("retention has deleted the first events"), "{error}");
}
