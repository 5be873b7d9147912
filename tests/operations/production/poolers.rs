//! PgBouncer between the servers and their database.

use futures_util::future::join_all;
use test_support::{
    database::Database,
    documents::section,
    edit::Edit,
    metrics::until_failing,
    pooler::{Pooler, TRANSACTION_POOLING},
    program::refuses,
    server::{ServerBuilder, program, write_deployment},
    tool::tool,
};
use tokio::process::Command;

/// Whether it can keep prepared statements, as versions from 1.21 on can.
async fn keeps_statements() -> bool {
    let output = Command::new(tool("pgbouncer")).arg("--version").output().await;
    let printed = String::from_utf8(output.unwrap().stdout).unwrap();
    let minor = printed.split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
    minor.unwrap() >= 21
}

#[tokio::test]
#[ignore = "needs PgBouncer"]
async fn server_refuses_a_pooler_that_loses_session_state() {
    let database = Database::new().await;
    let is_new = keeps_statements().await;
    let loses = if is_new { "max_prepared_statements = 0" } else { "" };
    let pooler =
        Pooler::new(&tool("pgbouncer"), &database, &format!("pool_mode = transaction\n{loses}"))
            .await;
    let dir = tempfile::tempdir().unwrap();
    let config = write_deployment(dir.path(), &pooler.url(&database), "");
    let why = refuses(dir.path()).await;
    assert!(why.contains("set database.notify_url"), "{why}");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, text.add_key("database.notify_url", &database.url)).unwrap();
    let why = refuses(dir.path()).await;
    assert!(why.contains("PgBouncer 1.21"), "{why}");

    let pooler = Pooler::new(&tool("pgbouncer"), &database, "pool_mode = session").await;
    let server = ServerBuilder::new(&pooler.url(&database)).spawn().await;
    server.caller("backend").await.require("w1", "delete_workspace").await;
}

#[tokio::test]
#[ignore = "needs PgBouncer"]
async fn a_new_pgbouncer_pools_transactions_with_the_settings_of_the_guide() {
    const LOST_SETTINGS_MESSAGE: &str = "the pooler does not keep session settings";
    let pgbouncer = tool("pgbouncer-new");
    let database = Database::new().await;
    let pooler = Pooler::new(&pgbouncer, &database, TRANSACTION_POOLING).await;
    let listens = [("DATABASE__NOTIFY_URL", &database.url[..])];
    let mut server = ServerBuilder::new(&pooler.url(&database)).settings(&listens).spawn().await;
    until_failing(server.admin().await, "pooler_settings").await;
    let log = server.logs(LOST_SETTINGS_MESSAGE).await;
    let advice = log.last().and_then(|line| line.split_once("on the role: ")).unwrap().1;
    let guide = section("Use a connection pooler").must_replace("approvals_server", "service");
    assert!(advice.split("; ").all(|statement| guide.contains(statement)), "{advice}");
    // Other tests share the login.
    let give = advice.must_replace(" SET ", &format!(" IN DATABASE {} SET ", database.name));
    database.execute(&give).await;

    let pooler = Pooler::new(&pgbouncer, &database, TRANSACTION_POOLING).await;
    let server = ServerBuilder::new(&pooler.url(&database)).settings(&listens).spawn().await;
    let backend = server.caller("backend").await;
    let ask = async |number| backend.require(&format!("w{number}"), "delete_workspace").await;
    join_all((0..100).map(ask)).await;
    let log = server.stop().await;
    assert!(!log.iter().any(|line| line.contains(LOST_SETTINGS_MESSAGE)), "{log:?}");
}

/// Behind a pooler, the command's lock would not keep it from running beside a server.
#[tokio::test]
#[ignore = "needs PgBouncer"]
async fn a_new_history_does_not_begin_behind_a_pooler() {
    let pgbouncer = tool("pgbouncer-new");
    let database = Database::new().await;
    let pooler = Pooler::new(&pgbouncer, &database, "pool_mode = transaction").await;
    let dir = tempfile::tempdir().unwrap();
    let as_owner = pooler.url(&database).must_replace("user=service", "user=authority");
    let config = write_deployment(dir.path(), &as_owner, "");
    let mut migrate = program();
    migrate.args(["migrate", "--new-history", "--config"]).arg(config);
    migrate.env("APPROVAL_AUTHORITY_DATABASE__NOTIFY_URL", &database.url);
    let output = migrate.output().await.unwrap();
    let why = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && why.contains("bypasses the pooler"), "{why}");
}
