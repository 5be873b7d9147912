//! A subtree of any size changes in one transaction, although the server reads it in chunks.

use approval_client::proto::ApprovalState;
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::{Caller, assert_error, request},
    poll::eventually,
    server::ServerBuilder,
};
use tonic::Code;

/// Too many to share a transaction, and enough for three chunks.
const DESCENDANTS: i64 = 1_100;

/// The descendants whose names and tags are still those from [`insert_descendants`].
const UNCHANGED: &str = "SELECT count(*) FROM approval_authority.workspaces
    WHERE display_name = 'Name of ' || id AND tags = jsonb_build_array('tag-' || id)";

const INSERT_96_LEVELS: &str = "
    INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
    SELECT 'default', 'level' || n, CASE WHEN n > 1 THEN 'level' || n - 1 END, ''
    FROM generate_series(1, 96) AS n";

/// Registers `old > team` and `new`.
async fn register_team(admin: &Caller) {
    for (id, parent) in [("old", ""), ("team", "old"), ("new", "")] {
        admin.put_workspace(id, parent).await.unwrap();
    }
}

/// Adds four levels below `team`: `w1` to `w9` are its children, `w12` is below `w1`, and so on.
async fn insert_descendants(database: &Database) {
    let insert = format!(
        "INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name, tags)
        SELECT 'default', 'w' || n, CASE WHEN n < 10 THEN 'team' ELSE 'w' || n / 10 END,
            'Name of w' || n, jsonb_build_array('tag-w' || n)
        FROM generate_series(1, {DESCENDANTS}) AS n"
    );
    database.execute(&insert).await;
}

async fn large_team() -> Fixture {
    let fixture = Fixture::new().await;
    register_team(&fixture.admin).await;
    insert_descendants(&fixture.database).await;
    fixture
}

#[tokio::test]
async fn moved_descendants_get_the_replay_cutoff_and_keep_their_names_and_tags() {
    let Fixture { database, admin, alice, .. } = large_team().await;
    let stop_id = alice.stop("old", "").await.unwrap();
    alice.resume(&stop_id).await.unwrap();

    admin.put_workspace("team", "new").await.unwrap();

    let with_cutoff = format!("{UNCHANGED} AND replay_cutoff IS NOT NULL");
    assert_eq!(database.count(&with_cutoff).await, DESCENDANTS);
}

#[tokio::test]
async fn deleted_descendants_keep_their_names_and_tags() {
    let Fixture { database, admin, .. } = large_team().await;

    admin.delete_workspace("team", true).await.unwrap();

    assert_eq!(database.count(&format!("{UNCHANGED} AND is_deleted")).await, DESCENDANTS);
}

#[tokio::test]
async fn each_descendant_is_deleted_once_and_before_its_parent() {
    let Fixture { database, admin, .. } = large_team().await;

    admin.delete_workspace("team", true).await.unwrap();

    let events = "SELECT count(*) FROM approval_authority.events WHERE type = 'WORKSPACE_DELETED'";
    assert_eq!(database.count(events).await, DESCENDANTS + 1);
    let before_their_parents = "SELECT count(*) FROM approval_authority.workspaces AS child
        JOIN approval_authority.workspaces AS parent
            ON parent.namespace = child.namespace AND parent.id = child.parent_id
        WHERE child.is_deleted AND child.revision < parent.revision";
    assert_eq!(database.count(before_their_parents).await, DESCENDANTS);
}

#[tokio::test]
async fn failure_in_the_last_chunk_deletes_nothing() {
    let Fixture { database, admin, .. } = large_team().await;
    let refuse =
        "ALTER TABLE approval_authority.workspaces ADD CHECK (id <> 'w5' OR NOT is_deleted)";
    database.execute(refuse).await;

    assert_error(admin.delete_workspace("team", true).await, Code::Internal, "INTERNAL");

    let deleted = "SELECT count(*) FROM approval_authority.workspaces
        WHERE namespace = 'default' AND is_deleted";
    assert_eq!(database.count(deleted).await, 0);
}

#[tokio::test]
async fn move_cancels_the_approvals_of_descendants_that_it_never_reads() {
    let Fixture { admin, backend, .. } = large_team().await;
    let inside = backend.require_pending(request("w555", "delete_workspace")).await;
    let outside = backend.require_pending(request("old", "delete_workspace")).await;

    admin.put_workspace("team", "new").await.unwrap();

    assert_eq!(admin.state(&inside.id).await, ApprovalState::Cancelled);
    assert_eq!(admin.state(&outside.id).await, ApprovalState::Pending);
}

#[tokio::test]
async fn large_subtree_cannot_move_below_the_last_level() {
    let Fixture { database, admin, .. } = large_team().await;
    database.execute(INSERT_96_LEVELS).await;

    let too_deep = admin.put_workspace("team", "level96").await;

    assert_error(too_deep, Code::FailedPrecondition, "TREE_TOO_DEEP");
    admin.put_workspace("team", "level95").await.unwrap();
}

#[tokio::test]
async fn tombstones_count_towards_the_depth_wherever_they_have_moved_from() {
    let Fixture { database, admin, .. } = large_team().await;
    admin.put_workspace("division", "").await.unwrap();
    admin.put_workspace("team", "division").await.unwrap();
    admin.delete_workspace("team", true).await.unwrap();
    database.execute(INSERT_96_LEVELS).await;

    let too_deep = admin.put_workspace("division", "level95").await;

    assert_error(too_deep, Code::FailedPrecondition, "TREE_TOO_DEEP");
    admin.put_workspace("division", "level94").await.unwrap();
}

#[tokio::test]
async fn move_reads_no_tombstone() {
    const ROWS_READ: &str = "SELECT idx_tup_fetch + seq_tup_read FROM pg_stat_user_tables
        WHERE relname = 'workspaces'";
    const TOMBSTONES: &str = "
        INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name, is_deleted)
        SELECT 'default', 'gone' || n, 'team', '', true FROM generate_series(1, 5000) AS n";
    // A session reports its statistics when it ends.
    const SESSIONS: &str = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND pid <> pg_backend_pid()";

    // Without and with a subtree that is too large to share a transaction.
    for (fixture, max_rows) in [(Fixture::new().await, 100), (large_team().await, 4_000)] {
        let Fixture { database, server, admin, .. } = fixture;
        register_team(&admin).await;
        database.execute(TOMBSTONES).await;
        server.drain().await;
        database.execute(&SESSIONS.replace("*", "pg_terminate_backend(pid)")).await;
        database.until_none(SESSIONS).await;
        let before = database.count(ROWS_READ).await;

        let server = ServerBuilder::new(&database.url).spawn().await;
        server.caller("admin").await.put_workspace("team", "new").await.unwrap();
        drop(server);

        database.until_none(SESSIONS).await;
        let rows = database.count(ROWS_READ).await - before;
        assert!((1..max_rows).contains(&rows), "{rows}");
    }
}

#[tokio::test]
async fn one_live_child_among_many_tombstones_prevents_a_deletion() {
    let Fixture { admin, .. } = large_team().await;
    admin.delete_workspace("team", true).await.unwrap();
    admin.put_workspace("team", "old").await.unwrap();
    admin.put_workspace("live", "team").await.unwrap();

    let deleted = admin.delete_workspace("team", false).await;

    assert_error(deleted, Code::FailedPrecondition, "WORKSPACE_HAS_CHILDREN");
}

/// Each has the longest id, parent, name and tags.
const INSERT_12000_LARGEST: &str = "
    INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name, tags)
    SELECT 'default', rpad(n::text, 512, 'x'),
        CASE WHEN n < 100 THEN 'team' ELSE rpad((1 + n % 99)::text, 512, 'x') END,
        repeat('🛑', 200),
        (SELECT jsonb_agg(rpad('t' || t, 63, 'x') ORDER BY t) FROM generate_series(10, 25) AS t)
    FROM generate_series(1, 12000) AS n";

#[tokio::test]
#[ignore = "slow"]
async fn changes_above_12000_of_the_largest_workspaces_take_under_50_mib() {
    let Fixture { database, server, admin, alice, .. } = Fixture::spawn().await;
    register_team(&admin).await;
    database.execute(INSERT_12000_LARGEST).await;
    // A move out of a resumed stop writes every descendant.
    let stop_id = alice.stop("old", "").await.unwrap();
    alice.resume(&stop_id).await.unwrap();
    let before_kib = server.resident_kib();

    // On a busy machine a call can time out, and these are safe to repeat.
    eventually("it is moved", async || admin.put_workspace("team", "new").await.is_ok()).await;
    eventually("it is tagged", async || admin.put_tagged("team", "new", &["a"]).await.is_ok())
        .await;
    eventually("it is deleted", async || admin.delete_workspace("team", true).await.is_ok()).await;

    let growth_mib = (server.peak_kib() - before_kib) / 1024;
    println!("the server's peak memory grew by {growth_mib} MiB");
    assert!(growth_mib < 50, "{growth_mib} MiB");
}
