//! Temporal's development server and CLI, with a policy that is drafted by reflection.

use std::{fs, net::SocketAddr, process::Stdio};

use test_support::{
    edit::Edit,
    poll::eventually,
    port::unused_address,
    program::{bare, run},
    tool::{listening, tool},
};
use tokio::process::Command;

use super::{GrpcApi, passed, shows};

const ALLOW_START: &str = r#"
[[backends.temporal.routes]]
request = "POST /temporal.api.workflowservice.v1.WorkflowService/StartWorkflowExecution"
allow = true
"#;

/// The draft after a review that accepts all its suggestions.
fn reviewed(draft: &str) -> String {
    let keys = ["[[", "request =", "allow =", "ignore ="];
    let text =
        keys.iter().fold(draft.to_owned(), |text, key| text.must_replace(&format!("# {key}"), key));
    text + ALLOW_START
}

#[tokio::test]
#[ignore = "needs Temporal"]
async fn cancellation_is_held_with_its_id_and_runs_once_despite_a_new_request_id() {
    let program = tool("temporal");
    let dir = tempfile::tempdir().unwrap();
    let address = unused_address();
    let command = |line: &str| {
        let mut command = Command::new(&program);
        command.args(line.split(' ')).env("HOME", dir.path()).kill_on_drop(true);
        command
    };
    let temporal = async |address: SocketAddr, line: &str| {
        run(command(&format!("{line} --address {address}"))).await
    };
    let mut server = command(&format!("server start-dev --headless --port {}", address.port()));
    let _server = listening(server.stdout(Stdio::null()).stderr(Stdio::null()), address).await;
    eventually("Temporal is ready", async || {
        temporal(address, "workflow list").await.code == Some(0)
    })
    .await;

    let mut draft = bare(&["policy", "draft", "--backend", "temporal", "--grpc"]);
    draft.arg(address.to_string()).current_dir(dir.path());
    let policy = reviewed(&passed(run(draft).await));
    let descriptors = fs::read(dir.path().join("temporal.binpb")).unwrap();
    let api = GrpcApi::new("temporal", &policy, &descriptors).await;
    let proxy = api.proxy(address).await;
    let workflow = async |line: &str| temporal(proxy.address, &format!("workflow {line}")).await;

    for line in ["start --type Order --task-queue q -w order-1", "list", "describe -w order-1"] {
        passed(workflow(line).await);
    }
    let (id, page) = api.held(workflow("cancel -w order-1").await).await;
    assert!(page.contains("/RequestCancelWorkflowExecution"), "{page}");
    assert!(shows(&page, "workflow_execution.workflow_id", "order-1"), "{page}");
    api.alice.approve(&id).await;
    assert_ne!(api.held(workflow("cancel -w order-2").await).await.0, id);
    let cancel_requested = async || {
        passed(workflow("show -w order-1").await).contains("WorkflowExecutionCancelRequested")
    };
    assert!(!cancel_requested().await);
    passed(workflow("cancel -w order-1").await);
    assert!(cancel_requested().await);
    assert_ne!(api.held(workflow("cancel -w order-1").await).await.0, id);
}
