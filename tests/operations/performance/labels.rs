//! A DBA finds a statement's source by its label, as in `SELECT /* lock_logs() */`.

use approval_store::postgres::{Cluster, Keep};
use test_support::{
    database::{Database, cluster_dir, deploy, installation, label},
    server::ServerBuilder,
};

#[tokio::test]
async fn pg_stat_statements_keeps_the_labels() {
    let settings = ["shared_preload_libraries=pg_stat_statements"];
    let cluster =
        Cluster::start(&installation(), &cluster_dir(), &settings, Keep::Nothing).await.unwrap();
    let server = ServerBuilder::new(&deploy(&cluster, "approvals").await).start().await;
    let backend = server.caller("backend").await;
    let held = backend.require_pending_id("w1", "delete_workspace").await;
    server.caller("alice").await.approve(&held).await;
    backend.require("w1", "delete_workspace").await;

    let client = Database::of(&cluster, "approvals").connect().await;
    client.batch_execute("CREATE EXTENSION pg_stat_statements").await.unwrap();
    let of_server = "SELECT query FROM pg_stat_statements
        WHERE userid <> current_user::regrole AND query ~ 'SELECT|INSERT|UPDATE|DELETE'";
    let rows = client.query(of_server, &[]).await.unwrap();
    let statements: Vec<&str> = rows.iter().map(|row| row.get(0)).collect();
    assert!(statements.iter().any(|statement| label(statement) == Some("append_and_insert")));
    for statement in statements {
        assert!(label(statement).is_some(), "no label: {statement}");
        assert!(!statement.starts_with("/*"), "PostgreSQL 18 drops this label: {statement}");
    }
}
