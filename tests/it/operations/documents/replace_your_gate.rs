//! Follows "Replace your own gate", in a database that has such a gate.

use std::net::SocketAddr;

use approval_client::proto::{ApprovalState, Outcome};
use serde_json::json;
use tokio::process::Command;

use crate::{
    database::{Database, installation},
    documents::{recipe, section},
    harness::{binding, request_with},
    program::{Token, directory, run},
    requests::for_person,
    server::{ServerBuilder, run_as_owner},
};

/// The agent in `concierge` has asked to delete four workspaces. Children precede their parents.
const OLD_GATE: &str = "
    CREATE TABLE workspaces (id text PRIMARY KEY, parent_id text);
    INSERT INTO workspaces VALUES ('concierge', 'team'), ('team', 'org'), ('org', NULL);

    CREATE TABLE approval_requests AS
    SELECT 'concierge' AS workspace_id, 'delete_workspace' AS action,
        jsonb_build_object('target', target) AS context, md5(target) AS request_hash,
        E'it''s \"unused\"\\nsince May' AS reason, 'sam' AS requested_by, status, consumed_at
    FROM (VALUES
        ('ws-A', 'pending', NULL), ('ws-B', 'approved', NULL),
        ('ws-C', 'approved', now()), ('ws-D', 'denied', NULL)
    ) AS requests (target, status, consumed_at)";

const OLD_CONSUME: &str = "UPDATE approval_requests SET consumed_at = now()
    WHERE request_hash = md5('ws-B') AND status = 'approved' AND consumed_at IS NULL";

/// Runs the shell commands below a heading.
async fn follow(heading: &str, database: &Database, server: SocketAddr) {
    let step = section(heading);
    let commands = step.split("```").find_map(|block| block.strip_prefix("sh\n")).unwrap();
    let script = format!(
        r#"PATH=$PROGRAMS:$PATH
        psql() {{ "$PSQL" -X -d "$DATABASE" "$@"; }}
        {commands}"#
    );

    let dir = tempfile::tempdir().unwrap();
    let admin = Token::of("admin");
    let mut shell = Command::new("sh");
    shell
        .args(["-ec", &script])
        .current_dir(dir.path())
        .env("PROGRAMS", directory())
        .env("PSQL", installation().bin().join("psql"))
        .env("DATABASE", &database.owner_url)
        .env("APPROVAL_AUTHORITY_SERVER", server.to_string())
        .env("APPROVAL_AUTHORITY_TOKEN_FILE", admin.path())
        .env("URL", format!("http://{server}"))
        .env("BACKEND", "backend-token-for-tests");

    let ran = run(shell).await;
    assert!(ran.code == Some(0) && ran.err.is_empty(), "{ran:?}");
}

#[tokio::test]
#[ignore = "needs curl"]
async fn operation_that_the_old_gate_approved_runs_once_after_the_switch() {
    let database = Database::empty().await;
    database.execute(OLD_GATE).await;
    run_as_owner(&database.owner_url, &["migrate"]).await;
    // Alice sees the requests only if the whole tree is registered.
    let policy = [
        recipe("2. Decide what `workspace_id` means"),
        binding("requester", "backend", r#"workspaces = ["*"]"#),
        binding("admin", "admin", r#"workspaces = ["*"]"#),
        binding("approver", "alice", "workspaces = ['org']\nactions = ['*']"),
    ];
    let server = ServerBuilder::new(&database.url).policy(&policy.concat()).start().await;

    follow("1. Install, and register your tree", &database, server.address).await;
    for _ in 0..2 {
        follow("4. Close the old gate", &database, server.address).await;
        follow("5. Copy the open requests", &database, server.address).await;
    }

    let refused = database.connect().await.execute(OLD_CONSUME, &[]).await.unwrap_err();
    assert_eq!(refused.as_db_error().unwrap().message(), "approvals have moved");
    assert_eq!(database.count("SELECT count(*) FROM approval_requests").await, 4);

    let alice = server.caller("alice").await;
    let copied = alice.listed().await;
    let titles: Vec<&str> = copied.iter().map(|request| request.title.as_str()).collect();
    assert_eq!(
        titles,
        ["Delete workspace ws-B, for concierge", "Delete workspace ws-A, for concierge"]
    );
    assert!(copied.iter().all(|request| request.state() == ApprovalState::Pending));

    let backend = server.caller("backend").await;
    let context = json!({"target": "ws-B"});
    let retry = for_person("sam", request_with("concierge", "delete_workspace", context));
    assert_eq!(backend.require_pending(retry.clone()).await.id, copied[0].id);
    alice.approve(&copied[0].id).await;
    for expected in [Outcome::Approved, Outcome::Pending] {
        assert_eq!(backend.ask(retry.clone()).await.unwrap().outcome(), expected);
    }
}
