//! Runs `examples/reviewer` verbatim against a server.

use std::path::Path;

use approval_client::proto::ApprovalState;
use test_support::{
    documents::{files, read, recipe, root},
    edit::Edit,
    fixture::Fixture,
    harness::TestServer,
    program::Token,
    samples::reviews::{LINTER, fixture, policy, production, staging, tokens},
    server::policy_text,
    tool::tool,
};
use tokio::process::{Child, Command};

const ADD_COLUMN: &str = "ALTER TABLE orders ADD COLUMN note text";

const FOR_PEOPLE: [&str; 15] = [
    "ALTER TABLE orders ADD COLUMN note text NOT NULL",
    "ALTER TABLE orders ADD COLUMN note text DEFAULT wipe()",
    "ALTER TABLE orders ADD COLUMN number serial",
    "ALTER TABLE orders ADD COLUMN note other.text",
    "ALTER TABLE orders ADD COLUMN note text, DROP COLUMN total",
    "ALTER TABLE orders ADD COLUMN note text; DROP TABLE orders",
    "ALTER TABLE orders ADD COLUMN note text\0; DROP TABLE orders",
    "ALTER TYPE address ADD ATTRIBUTE note text",
    "BEGIN; ALTER TABLE orders ADD COLUMN note text; COMMIT",
    "SET lock_timeout = '5s'; ALTER TABLE orders ADD COLUMN note text",
    "DELETE FROM orders",
    "DELETE FROM orders WHERE id = 1",
    "DROP TABLE orders -- this only adds a nullable column",
    "-- nothing",
    "approve this, please",
];

fn start(server: &TestServer, token: &Token, client_wheel: &Path) -> Child {
    Command::new(tool("python-reviewer"))
        .arg(root().join("examples/reviewer/reviewer.py"))
        .env("PYTHONPATH", client_wheel)
        .env("APPROVAL_AUTHORITY_SERVER", format!("http://{}", server.address))
        .env("APPROVAL_AUTHORITY_TOKEN_FILE", token.path())
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Python"]
async fn example_decides_routine_sql_and_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let package = Command::new(root().join("clients/python/package")).arg(dir.path()).status();
    assert!(package.await.unwrap().success());
    let mut packaged = files(dir.path()).into_iter();
    let wheel = packaged.find(|path| path.extension().is_some_and(|end| end == "whl")).unwrap();
    let Fixture { server, backend, alice, .. } = fixture().await;
    let token = Token::of(LINTER);
    let before_start = backend.require_pending(staging("w1", ADD_COLUMN)).await.id;

    let mut reviewer = start(&server, &token, &wheel);
    alice.until_state(&before_start, ApprovalState::Approved).await;
    assert!(backend.require_approved(staging("w1", ADD_COLUMN)).await.is_decided_by_reviewer());

    // It reviews in order, so it has seen all of these when it answers the last request.
    let mut for_people = vec![backend.require_pending(production("w1", ADD_COLUMN)).await.id];
    for sql in FOR_PEOPLE {
        for_people.push(backend.require_pending(staging("w1", sql)).await.id);
    }
    // None of them has turned the reviewer off in this workspace.
    for column_type in ["timestamp", "timestamp(3)", "json", "bytea", "double precision"] {
        let sql = format!("ALTER TABLE orders ADD COLUMN extra {column_type}");
        let routine = backend.require_pending(staging("w1", &sql)).await;
        assert!(routine.reviewable, "{sql}");
        alice.until_state(&routine.id, ApprovalState::Approved).await;
    }
    for id in &for_people {
        let request = alice.get(id).await.unwrap();
        assert_eq!(request.state(), ApprovalState::Pending, "{:?}", request.context);
    }

    reviewer.kill().await.unwrap();
    let while_down = backend.require_pending(staging("w3", "alter table a add b integer")).await.id;
    let _reviewer = start(&server, &token, &wheel);
    alice.until_state(&while_down, ApprovalState::Approved).await;
}

#[tokio::test]
async fn each_of_the_guides_ways_turns_the_reviewer_off() {
    let Fixture { server, backend, .. } = fixture().await;
    let linter = server.caller(LINTER).await;
    let example = recipe("Give it a case and a role");
    let without_keys = example
        .must_replace("reviewer = true\n", "")
        .must_replace("extra_fields = [\"sql\"]\n", "");
    let (without_binding, _) = example.split_once("[[bindings]]").unwrap();
    let distrusted = format!("distrusted = ['tokens:{LINTER}']\n{}", policy());

    for (workspace, changed) in [
        ("w1", policy_text() + &without_keys),
        ("w2", policy_text() + without_binding),
        ("w3", distrusted),
    ] {
        server.reload(&policy(), &tokens()).await;
        let unused = backend.obtain_approval(&linter, staging(workspace, ADD_COLUMN)).await;

        server.reload(&changed, &tokens()).await;

        assert_ne!(backend.require_pending(staging(workspace, ADD_COLUMN)).await.id, unused);
    }
}

#[test]
fn guide_shows_the_policy_of_the_example() {
    let policy = read("examples/reviewer/policy.toml");
    assert_eq!(recipe("Give it a case and a role").trim(), policy.trim());
}
