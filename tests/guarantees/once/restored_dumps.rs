//! A dump lacks hours of stops, uses and erasures, so no server serves it until its owner has said
//! whether it is a restore or a move.

use approval_client::proto::ApprovalState;
use approval_core::error::Error;
use approval_engine::executor::Executor;
use approval_store::{
    postgres::{Cluster, Keep},
    schema::role::ROLE,
};
use tempfile::TempDir;
use test_support::{
    database::{Database, cluster_dir, connect, installation},
    documents::recipe,
    fixture::Fixture,
    harness::request,
    poll::eventually,
    program::{CommandOutput, RESUME_RESTORE, run},
    requests::delete_workspace,
    samples::budgets::refund,
    server::{ServerBuilder, policy_text, program, run_as_owner, write_deployment},
    service::{Service, call, require},
};

const EVENTS_OID: &str = "SELECT 'approval_authority.events'::regclass::oid::bigint";

async fn run_with(url: &str, arguments: &[&str]) -> CommandOutput {
    let dir = TempDir::new().unwrap();
    write_deployment(dir.path(), url, "");
    let mut command = program();
    command.current_dir(dir.path()).args(arguments);
    run(command).await
}

async fn assert_no_server_starts(url: &str) {
    let refused = run_with(url, &["serve"]).await;

    assert_eq!(refused.code, Some(1), "{refused:?}");
    for remedy in ["migrate --new-history", "migrate --moved"] {
        assert!(refused.err.contains(remedy), "{refused:?}");
    }
}

#[tokio::test]
async fn no_server_starts_until_the_restore_has_a_new_history() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    backend.obtain_approval(&alice, delete_workspace("w1")).await;
    let restored = database.restore_dump().await;

    // The chart runs this before every start.
    let migrated = run_as_owner(&restored.owner_url, &["migrate"]).await;
    assert!(migrated.contains("refused"), "{migrated}");
    assert_eq!(run_with(&restored.owner_url, &["migrate", "--status"]).await.code, Some(1));
    assert_no_server_starts(&restored.url).await;

    run_as_owner(&restored.owner_url, &["migrate", "--new-history"]).await;
    run_as_owner(&restored.owner_url, RESUME_RESTORE).await;
    let server = ServerBuilder::new(&restored.url).spawn().await;
    server.caller("backend").await.require_pending(delete_workspace("w1")).await;
}

/// The dump has every event that the server knows, so only its origin shows the restore.
#[tokio::test]
async fn running_server_refuses_even_ungated_calls() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    backend.require_not_gated(request("w1", "read")).await;

    database.replace_by(database.restore_dump().await).await;

    eventually("the server notices the dump", async || {
        let response = backend.ask(request("w1", "read")).await;
        response.is_err_and(|status| status.message().contains("migrate --moved"))
    })
    .await;
}

/// This executor has no poll.
#[tokio::test]
async fn batch_refuses_a_dump_by_itself_and_no_server_adopts_it() {
    let service = Service::new().await;
    service.store.create_logs(&[call().namespace].into()).await.unwrap();
    let store = service.database.restore_dump().await.store();
    let executor = Executor::new(store.clone());

    assert_eq!(require(&executor, call()).await, Err(Error::DatabaseRestored));
    assert_eq!(executor.adopt_history().await, Err(Error::DatabaseRestored));
    assert!(!store.adopt_history(&[]).await.unwrap());
}

#[tokio::test]
async fn move_cancels_the_open_approvals_and_keeps_everything_else() {
    let policy = policy_text() + &recipe("Budgets");
    let Fixture { database, backend, alice, .. } = Fixture::with_policy(&policy).await;
    let id = backend.obtain_approval(&alice, delete_workspace("w1")).await;
    let moved = database.restore_dump().await;

    let first = run_as_owner(&moved.owner_url, &["migrate", "--moved"]).await;
    let second = run_as_owner(&moved.owner_url, &["migrate", "--moved"]).await;

    assert!(first.contains("Accepted the move"), "{first}");
    assert!(second.contains("nothing was changed"), "{second}");
    let server = ServerBuilder::new(&moved.url).policy(&policy).spawn().await;
    let alice = server.caller("alice").await;
    assert_eq!(alice.state(&id).await, ApprovalState::Cancelled);
    assert_eq!(alice.stops().await, []);
    server.caller("backend").await.require_not_gated(refund("w1", 5.0)).await;
}

#[tokio::test]
async fn database_that_is_known_to_have_lost_commits_has_not_moved() {
    let restored = Database::new().await.restore_dump().await;
    restored.execute("INSERT INTO approval_authority.new_history DEFAULT VALUES").await;

    let refused = run_with(&restored.owner_url, &["migrate", "--moved"]).await;

    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(refused.err.contains("migrate --new-history"), "{refused:?}");
}

async fn restore_into_new_cluster(source: &Database) -> (Cluster, Database) {
    let cluster =
        Cluster::start(&installation(), &cluster_dir(), &[], Keep::Nothing).await.unwrap();
    let admin = connect(&cluster.url("postgres")).await;
    admin.batch_execute(&format!("CREATE ROLE {ROLE}")).await.unwrap();
    admin.batch_execute("CREATE DATABASE approvals").await.unwrap();
    let restored = source.dump_into(Database::of(&cluster, "approvals")).await;
    (cluster, restored)
}

#[tokio::test]
#[ignore = "slow"]
async fn second_restore_into_a_new_cluster_is_refused_although_it_repeats_the_oid() {
    let (_first_cluster, first) = restore_into_new_cluster(&Database::new().await).await;
    run_as_owner(&first.owner_url, &["migrate", "--new-history"]).await;

    let (_second_cluster, second) = restore_into_new_cluster(&first).await;

    assert_eq!(second.count(EVENTS_OID).await, first.count(EVENTS_OID).await);
    assert_no_server_starts(&second.owner_url).await;
}
