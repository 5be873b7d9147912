//! Follows "Replace your own gate", in a database that has such a gate.

use approval_client::proto::{ApprovalState, RequireApprovalRequest};
use test_support::{
    database::{Database, installation},
    documents::{recipe, section},
    harness::{Caller, assert_error, binding, request},
    program::{Token, directory, run},
    requests::for_person,
    server::{ServerBuilder, TestServer, run_as_owner},
};
use tokio::process::Command;
use tonic::Code;

const REGISTER_TREE: &str = "1. Install, and register your tree";
const CLOSE_OLD_GATE: &str = "4. Close the old gate";
const GO_BACK: &str = "Go back";
const RESUME: &str = "Switch again";

const ORG: &str = "7b0c52de-3f41-4a86-9d15-c2e8a06f11a0";
const TEAM: &str = "e41d9a73-08bc-4f52-a3c7-5b96d2f022b0";
const PAYMENTS: &str = "2c8f6e15-d7a9-4b30-86e2-f1a45c9d33c0";
const NEW_WORKSPACE: &str = "95a3b7c0-6e24-41df-b08a-7d3c1e5f44d0";

const OLD_TABLES: &str = "
    CREATE TABLE workspaces (
        id uuid PRIMARY KEY,
        parent_id uuid REFERENCES workspaces,
        name text NOT NULL
    );
    CREATE TABLE tasks (id integer PRIMARY KEY);
    CREATE TABLE approval_requests (
        id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
        workspace_id uuid NOT NULL REFERENCES workspaces,
        task_id integer REFERENCES tasks ON DELETE SET NULL,
        action text NOT NULL,
        reason text,
        context jsonb,
        status text NOT NULL DEFAULT 'pending'
            CHECK (status IN ('pending', 'approved', 'denied', 'escalated')),
        decided_by text,
        decided_at timestamptz,
        created_at timestamptz NOT NULL DEFAULT now(),
        consumed_at timestamptz,
        request_hash text
    );
    INSERT INTO tasks VALUES (1)";

/// The old gate's answer to an agent that wants to delete `PAYMENTS`.
#[derive(Debug, PartialEq)]
enum OldOutcome {
    Allowed,
    Held,
    Closed,
}

/// A backend with its own gate, and an authority that shares its database.
struct Platform {
    database: Database,
    server: TestServer,
    backend: Caller,
    /// An approver of `ORG`, who sees a request only if its workspace is registered below `ORG`.
    alice: Caller,
}

impl Platform {
    async fn new() -> Self {
        let database = Database::empty().await;
        database.execute(OLD_TABLES).await;
        // Children precede their parents.
        let workspaces = format!(
            "INSERT INTO workspaces VALUES ('{PAYMENTS}', '{TEAM}', 'Payments staging'),
                ('{TEAM}', '{ORG}', 'Team'), ('{ORG}', NULL, 'Org')"
        );
        database.execute(&workspaces).await;
        run_as_owner(&database.owner_url, &["migrate"]).await;

        let policy = [
            recipe("2. Send the target's id as `workspace_id`"),
            binding("requester", "backend", "workspaces = ['*']"),
            binding("admin", "admin", "workspaces = ['*']"),
            binding("approver", "admin", "workspaces = ['*']\nactions = ['*']"),
            binding("approver", "alice", &format!("workspaces = ['{ORG}']\nactions = ['*']")),
        ];
        let server = ServerBuilder::new(&database.url).policy(&policy.concat()).start().await;
        let backend = server.caller("backend").await;
        let alice = server.caller("alice").await;
        Self { database, server, backend, alice }
    }

    /// Runs the shell commands below a heading of the guide.
    async fn follow(&self, heading: &str) {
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
            .env("DATABASE", &self.database.owner_url)
            .env("APPROVAL_AUTHORITY_SERVER", self.server.address.to_string())
            .env("APPROVAL_AUTHORITY_TOKEN_FILE", admin.path());

        let output = run(shell).await;
        assert_eq!(output.code, Some(0), "{heading}: {output:?}");
    }

    /// Consumes an approved row, or inserts a pending one, as an old instance of the backend does.
    async fn ask_old_gate(&self) -> OldOutcome {
        let consume = format!(
            "UPDATE approval_requests SET consumed_at = now()
            WHERE request_hash = md5('{PAYMENTS}') AND status = 'approved' AND consumed_at IS NULL"
        );
        match self.write(&consume).await {
            None => return OldOutcome::Closed,
            Some(1..) => return OldOutcome::Allowed,
            Some(0) => {}
        }

        let insert = format!(
            "INSERT INTO approval_requests (workspace_id, task_id, action, context, request_hash)
            VALUES ('{TEAM}', 1, 'delete_workspace', jsonb_build_object('target', '{PAYMENTS}'),
                md5('{PAYMENTS}'))"
        );
        match self.write(&insert).await {
            None => OldOutcome::Closed,
            Some(_) => OldOutcome::Held,
        }
    }

    /// Approves every pending row. Returns their number, or `None` if the gate is closed.
    async fn approve_in_old_gate(&self) -> Option<u64> {
        let approve = "UPDATE approval_requests
            SET status = 'approved', decided_by = 'alice', decided_at = now()
            WHERE status = 'pending'";
        self.write(approve).await
    }

    /// Returns the number of changed rows, or `None` if the guide's trigger refuses the statement.
    async fn write(&self, statement: &str) -> Option<u64> {
        match self.database.connect().await.execute(statement, &[]).await {
            Ok(rows) => Some(rows),
            Err(error) => {
                assert_eq!(error.as_db_error().unwrap().message(), "approvals have moved");
                None
            }
        }
    }
}

fn deletion(workspace: &str) -> RequireApprovalRequest {
    for_person("sam", request(workspace, "delete_workspace"))
}

#[tokio::test]
async fn only_one_gate_is_open_while_switching_forwards_back_and_forwards_again() {
    let platform = Platform::new().await;
    let Platform { backend, alice, .. } = &platform;
    assert_eq!(platform.ask_old_gate().await, OldOutcome::Held);
    assert_eq!(platform.approve_in_old_gate().await, Some(1));

    // Forwards: the old approval is useless, and the operation runs on a new one.
    platform.follow(REGISTER_TREE).await;
    platform.follow(CLOSE_OLD_GATE).await;
    assert_eq!(platform.ask_old_gate().await, OldOutcome::Closed);

    let first = backend.require_pending(deletion(PAYMENTS)).await;
    alice.approve(&first.id).await;
    backend.require_approved(deletion(PAYMENTS)).await;

    let unused = backend.require_pending(deletion(PAYMENTS)).await;
    alice.approve(&unused.id).await;

    // Back: neither gate's unused approval lets the operation run again.
    platform.follow(GO_BACK).await;
    assert_error(backend.ask(deletion(PAYMENTS)).await, Code::FailedPrecondition, "STOPPED");
    assert_eq!(platform.ask_old_gate().await, OldOutcome::Held);

    assert_eq!(platform.approve_in_old_gate().await, Some(1));
    assert_eq!(platform.ask_old_gate().await, OldOutcome::Allowed);
    assert_eq!(platform.ask_old_gate().await, OldOutcome::Held);
    assert_eq!(platform.approve_in_old_gate().await, Some(1));

    // Forwards again: the new gate stays closed until the old one is closed too.
    platform.follow(REGISTER_TREE).await;
    platform.follow(CLOSE_OLD_GATE).await;
    assert_error(backend.ask(deletion(PAYMENTS)).await, Code::FailedPrecondition, "STOPPED");

    platform.follow(RESUME).await;
    assert_eq!(platform.ask_old_gate().await, OldOutcome::Closed);

    let last = backend.require_pending(deletion(PAYMENTS)).await;
    assert_eq!(backend.state(&unused.id).await, ApprovalState::Cancelled);
    alice.approve(&last.id).await;
    backend.require_approved(deletion(PAYMENTS)).await;
}

#[tokio::test]
async fn closed_gate_accepts_no_request_and_no_decision() {
    let platform = Platform::new().await;
    assert_eq!(platform.ask_old_gate().await, OldOutcome::Held);

    platform.follow(CLOSE_OLD_GATE).await;

    assert_eq!(platform.ask_old_gate().await, OldOutcome::Closed);
    assert_eq!(platform.approve_in_old_gate().await, None);
}

#[tokio::test]
async fn questions_work_while_the_old_gate_is_closed() {
    let platform = Platform::new().await;
    let ask = format!(
        "INSERT INTO approval_requests (workspace_id, action) VALUES ('{TEAM}', 'Which region?')"
    );
    assert_eq!(platform.write(&ask).await, Some(1));

    platform.follow(CLOSE_OLD_GATE).await;

    assert_eq!(platform.write(&ask).await, Some(1));
    assert_eq!(platform.approve_in_old_gate().await, Some(2));
}

#[tokio::test]
async fn task_of_an_old_request_can_be_deleted_while_the_old_gate_is_closed() {
    let platform = Platform::new().await;
    assert_eq!(platform.ask_old_gate().await, OldOutcome::Held);

    platform.follow(CLOSE_OLD_GATE).await;

    assert_eq!(platform.write("DELETE FROM tasks").await, Some(1));
}

#[tokio::test]
async fn title_has_the_name_of_the_target() {
    let platform = Platform::new().await;
    platform.follow(REGISTER_TREE).await;

    let pending = platform.backend.require_pending(deletion(PAYMENTS)).await;

    let shown = platform.alice.get(&pending.id).await.unwrap();
    assert_eq!(shown.title, "Delete workspace #5c9d33c0 (\"Payments staging\")");
}

#[tokio::test]
async fn line_break_in_a_name_does_not_move_another_workspace() {
    let platform = Platform::new().await;
    let rename =
        format!("UPDATE workspaces SET name = E'a\\n{TEAM} --no-parent b' WHERE id = '{PAYMENTS}'");
    platform.database.execute(&rename).await;

    platform.follow(REGISTER_TREE).await;

    platform.backend.require_pending(deletion(TEAM)).await;
    assert_eq!(platform.alice.listed().await.len(), 1);
}

#[tokio::test]
async fn repeating_the_first_step_registers_a_workspace_that_an_old_instance_created() {
    let platform = Platform::new().await;
    platform.follow(REGISTER_TREE).await;
    let create = format!("INSERT INTO workspaces VALUES ('{NEW_WORKSPACE}', '{TEAM}', 'New')");
    platform.database.execute(&create).await;
    let pending = platform.backend.require_pending(deletion(NEW_WORKSPACE)).await;
    assert_eq!(platform.alice.listed().await.len(), 0);

    platform.follow(REGISTER_TREE).await;

    assert_eq!(platform.alice.newest().await.id, pending.id);
}
