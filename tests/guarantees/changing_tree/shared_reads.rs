//! Calls share their reads of the tree, but neither old answers nor each other's failures.

use approval_api::names::{Namespace, WorkspaceId};
use approval_store::{Store, StoreError};
use futures_util::future::join_all;
use tokio_postgres::Client;

use super::*;

async fn path(store: &Store, workspace: &str) -> Result<Vec<String>, StoreError> {
    let workspace = WorkspaceId::parse(workspace).unwrap();
    let path = store.path(&Namespace::default_namespace(), &workspace).await?;
    Ok(path.iter().map(ToString::to_string).collect())
}

/// Stops the server, and makes each later read of the tree evaluate `condition` once.
async fn on_each_read(tenant: Tenant, condition: &str) -> (Database, Client) {
    tenant.server.drain().await;
    let owner = tenant.database.connect().await;
    let replace = format!(
        "CREATE SEQUENCE reads;
        ALTER TABLE approval_authority.workspaces RENAME TO real_workspaces;
        CREATE VIEW approval_authority.workspaces AS
            SELECT * FROM approval_authority.real_workspaces WHERE (SELECT {condition});
        GRANT ALL ON approval_authority.workspaces, reads TO PUBLIC;
        SET session_replication_role = replica"
    );
    owner.batch_execute(&replace).await.unwrap();
    (tenant.database, owner)
}

/// The test's runtime has one thread, so all calls are queued before the first read begins.
#[tokio::test]
async fn calls_share_one_read_and_a_corrupt_tree_fails_only_its_own() {
    let (database, owner) = on_each_read(Tenant::new().await, "nextval('reads') > 0").await;
    let cycle = "UPDATE approval_authority.real_workspaces
        SET parent_id = CASE id WHEN 'tree' THEN 'w1' ELSE 'tree' END WHERE id IN ('tree', 'w1')";
    owner.batch_execute(cycle).await.unwrap();
    let store = database.store();

    let workspaces = ["other", "w1", "unknown"].repeat(10);
    let paths = join_all(workspaces.iter().map(|workspace| path(&store, workspace))).await;

    for results in paths.chunks(3) {
        assert_eq!(results[0].as_ref().unwrap(), &["other", "root"]);
        assert!(matches!(results[1], Err(StoreError::Corrupt(_))), "{results:?}");
        assert_eq!(results[2].as_ref().unwrap(), &["unknown"]);
    }
    assert_eq!(database.count("SELECT last_value FROM reads").await, 1);
}

#[tokio::test]
async fn later_call_neither_joins_nor_waits_for_a_slow_read() {
    let first_waits =
        "CASE nextval('reads') WHEN 1 THEN pg_advisory_xact_lock(1)::text = '' ELSE true END";
    let (database, owner) = on_each_read(Tenant::new().await, first_waits).await;
    owner.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();
    let store = database.store();

    let after_a_move = async {
        database.until_a_lock_is_waited_for().await;
        let change =
            "UPDATE approval_authority.real_workspaces SET parent_id = 'other' WHERE id = 'w1'";
        owner.batch_execute(change).await.unwrap();
        assert_eq!(path(&store, "w1").await.unwrap(), ["w1", "other", "root"]);
        drop(owner);
    };
    let (slow, ()) = tokio::join!(path(&store, "w1"), after_a_move);

    assert_eq!(slow.unwrap(), ["w1", "tree", "root"]);
}

#[tokio::test]
async fn failed_read_fails_all_its_calls() {
    let (database, _) = on_each_read(Tenant::new().await, "1 / (nextval('reads') - 1) >= 0").await;
    let store = database.store();

    let (known, unknown) = tokio::join!(path(&store, "w1"), path(&store, "unknown"));

    known.unwrap_err();
    unknown.unwrap_err();
    assert_eq!(path(&store, "tree").await.unwrap(), ["tree", "root"]);
}
