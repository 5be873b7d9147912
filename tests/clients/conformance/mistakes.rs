//! The Rust client and `approvalctl` against `clients/conformance/mistakes.json`.

use std::time::{Duration, Instant};

use approval_client::{
    Gate, Operation, Parent, User, Verdict, WorkspaceSpec, layer,
    proto::{
        Approval, DeleteWorkspaceRequest, Eligibility, GetApprovalRequest, ListApprovalsRequest,
        WithdrawApprovalRequest,
    },
    testing::FakeGate,
};
use futures_util::TryStreamExt;
use serde::Deserialize;
use serde_json::{Map, Value};
use test_support::{
    fixture::Fixture,
    gate::gate_of,
    program::{bare, run},
    server::policy_text,
};

use super::{ACTIONS, endpoints::Endpoints, rust::describe_outcome, script::cases, strict_server};
use crate::rust::{gate, held, operation};

/// The part of every secret in the table.
const SECRET: &str = "hidden";

#[derive(Deserialize)]
struct Mistakes {
    paths: Vec<PathCase>,
    operation: Map<String, Value>,
    operations: Vec<OperationCase>,
    responses: Vec<ResponseCase>,
    wait: WaitCase,
    page: PageCase,
}

#[derive(Deserialize)]
struct PathCase {
    name: String,
    setting: String,
    path: String,
    says: String,
}

#[derive(Deserialize)]
struct OperationCase {
    name: String,
    operation: Map<String, Value>,
    gate: String,
    says: Vec<String>,
}

#[derive(Deserialize)]
struct ResponseCase {
    case: String,
    status: u16,
    retry_after: Option<String>,
    body: Map<String, Value>,
}

#[derive(Deserialize)]
struct WaitCase {
    wait: u64,
    deadline: u64,
    lasts_at_least: f64,
}

#[derive(Deserialize)]
struct PageCase {
    workspace_id: String,
    display_name: String,
    action: String,
    title: String,
    reader_title: String,
}

fn mistakes() -> Mistakes {
    cases("mistakes.json")
}

#[tokio::test]
async fn secret_in_place_of_a_path_is_not_printed() {
    let url = "https://127.0.0.1:1";

    for PathCase { name, setting, path, says } in mistakes().paths {
        let mut command = bare(&["status", "--server", url]);
        let builder = if setting == "token_file" {
            command.arg(format!("--token-file={path}"));
            Gate::builder(url).token_file(&path)
        } else {
            command.args([format!("--cert={path}"), format!("--key={path}")]);
            Gate::builder(url).identity_files(&path, &path)
        };

        let error = builder.connect().await.expect_err(&name);
        for printed in [format!("{error:?}"), run(command).await.err] {
            assert!(printed.contains(&says) && !printed.contains(SECRET), "{name}: {printed}");
        }
    }
}

#[tokio::test]
async fn token_in_place_of_the_url_is_not_printed() {
    let token = &mistakes().paths[0].path;
    let error = Gate::builder(token).connect().await.unwrap_err();
    let mut status = bare(&["status", "--server", token]);
    status.env("APPROVAL_AUTHORITY_TOKEN", "backend");
    let home = tempfile::tempdir().unwrap();
    let mut install = bare(&["hook", "install", "claude", "--workspace", "w1", "--server", token]);
    install.args(["--token-file", "token", "--user", "sam"]).env("HOME", home.path());
    install.env_remove("CLAUDE_CONFIG_DIR").current_dir(home.path());
    for printed in [format!("{error:?}"), run(status).await.err, run(install).await.err] {
        assert!(printed.contains("looks like a token") && !printed.contains(SECRET), "{printed}");
    }
}

#[tokio::test]
async fn no_command_prints_or_stores_a_token_in_place_of_a_path() {
    let token = &mistakes().paths[0].path;
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("headers"), "Authorization: Bearer backend\n").unwrap();
    let proxy = "proxy --backend api --to http://127.0.0.1:1 --user agent-7 \
                 --backend-headers headers --client-token-file";

    for (typed, says) in [
        ("hook install claude --workspace w1 --user sam".to_owned(), "APPROVAL_AUTHORITY_TOKEN to"),
        ("status --help".to_owned(), "APPROVAL_AUTHORITY_TOKEN_FILE"),
        (format!("{proxy} {token}"), "--client-token-file looks like"),
    ] {
        let mut command = bare(&typed.split(' ').collect::<Vec<_>>());
        command.env("APPROVAL_AUTHORITY_TOKEN_FILE", token).env("HOME", home.path());
        command.env_remove("CLAUDE_CONFIG_DIR").current_dir(home.path());
        let ran = run(command).await;
        let printed = ran.out + &ran.err;
        assert!(printed.contains(says) && !printed.contains(SECRET), "{typed}: {printed}");
    }

    assert!(!home.path().join(".claude").exists());
}

#[tokio::test]
async fn error_names_what_is_wrong_with_the_operation() {
    let Mistakes { operation: defaults, operations, .. } = mistakes();
    let Fixture { server, .. } = strict_server().await;
    let real = gate_of("stranger", &[server.address], |gate| gate).await;
    let fake = FakeGate::default().gate();

    // The compiler rejects the other cases.
    for case in operations.iter().filter(|case| case.operation.values().all(Value::is_string)) {
        let field =
            |name: &str| case.operation.get(name).unwrap_or(&defaults[name]).as_str().unwrap();
        let user = User::named(field("on_behalf_of"));
        let operation = Operation::new(field("workspace_id"), field("action"), user);
        let operation = operation.namespace(field("namespace"));

        // The fake has no policy.
        let gates = if case.gate == "refused" { vec![&real] } else { vec![&real, &fake] };
        for gate in gates {
            let error = held(gate.require(operation.clone()).await);
            let message = error.to_string();
            assert!(case.says.iter().all(|words| message.contains(words)), "{message}");
            assert_eq!(describe_outcome(Err(error)).0, case.gate, "{}", case.name);
        }
    }
}

#[tokio::test]
async fn response_has_a_reason_only_if_a_person_or_an_agent_wrote_it() {
    let endpoints = Endpoints::open().await;
    let gate = gate(endpoints.address("server")).await;
    for ResponseCase { case, status, retry_after, body: mut expected } in mistakes().responses {
        let error = held(gate.require(operation(&case).reason("unused")).await);
        let response = layer::response::<String>(&error);
        let header = response.headers().get("retry-after").map(|value| value.to_str().unwrap());
        assert_eq!(response.status().as_u16(), status);
        assert_eq!(header, retry_after.as_deref());
        let body: Map<String, Value> = serde_json::from_str(response.body()).unwrap();
        for (name, value) in expected.iter_mut().filter(|(_, value)| value.is_null()) {
            value.clone_from(&body[name]);
        }
        assert_eq!(body, expected, "{case}");
    }
}

#[tokio::test]
async fn denial_without_a_reason_is_a_bad_request() {
    let gate = FakeGate::default().gate();
    let approval = gate.prepare_approval(&operation("w1")).await.unwrap().approval.unwrap();
    let denial = Verdict::Deny { reason: String::new(), allow_retry: false };
    let error = gate.decide(&approval, denial).await.unwrap_err();
    assert_eq!(layer::response::<String>(&error.into()).status(), 400);
}

#[tokio::test]
#[ignore = "slow"]
async fn call_waits_as_long_as_it_asks_to() {
    let WaitCase { wait, deadline, lasts_at_least } = mistakes().wait;
    let Fixture { server, .. } = Fixture::new().await;
    let gate = gate_of("backend", &[server.address], |gate| {
        gate.wait(Duration::from_secs(wait)).deadline(Duration::from_secs(deadline))
    })
    .await;
    let started = Instant::now();
    held(gate.require(operation("w1")).await);
    assert!(started.elapsed().as_secs_f64() >= lasts_at_least, "{:?}", started.elapsed());
}

/// The real server runs this too, so that the table cannot drift from it.
#[tokio::test]
async fn fake_has_what_a_page_shows() {
    let page = mistakes().page;
    let policy = format!("{}{ACTIONS}", policy_text());
    let Fixture { server, .. } = Fixture::with_policy(&policy).await;
    let real = async |subject| gate_of(subject, &[server.address], |gate| gate).await;
    let fake = FakeGate::default().gate();
    for [admin, backend, approver] in [
        [real("admin").await, real("backend").await, real("alice").await],
        [fake.clone(), fake.clone(), fake],
    ] {
        let workspace = WorkspaceSpec::new(&page.workspace_id, Parent::Root);
        admin.put_workspace(workspace.display_name(&page.display_name)).await.unwrap();
        let operation = Operation::new(&page.workspace_id, &page.action, User::nobody());
        let requested = backend.prepare_approval(&operation).await.unwrap().approval.unwrap();
        assert_eq!(&requested.title, &page.title);
        assert_eq!(&requested.reader_view, &None);

        let mut listing = approver.list_approvals(ListApprovalsRequest::default());
        let listed = listing.try_next().await.unwrap().unwrap();
        let view = listed.reader_view.clone().unwrap();
        assert_eq!(listed.title, page.reader_title);
        assert_eq!(view.workspace_display_name, page.display_name);
        assert_eq!([view.approve(), view.deny()], [Eligibility::Allowed; 2]);

        approver.decide(&listed, Verdict::Approve { reason: None }).await.unwrap();
        let request = GetApprovalRequest { approval_id: listed.id, ..Default::default() };
        let view = approver.get_approval(request).await.unwrap().reader_view.unwrap();
        assert_eq!([view.approve(), view.deny()], [Eligibility::NotPending; 2]);
    }
}

#[tokio::test]
async fn fake_reports_a_missing_approver_only_while_pending() {
    let fake = FakeGate::default();
    let gate = fake.gate();
    let missing = |approval: &Approval| approval.display_hints.as_ref().unwrap().missing_approvers;
    let request = async |workspace: &str| {
        let operation = Operation::new(workspace, "add_note", User::nobody());
        let requested = gate.prepare_approval(&operation).await.unwrap().approval.unwrap();
        assert_eq!(missing(&requested), 1);
        requested.id
    };

    fake.approve(&request("approved").await);
    fake.deny(&request("denied").await, "still in use");
    let approval_id = request("withdrawn").await;
    let withdrawal = WithdrawApprovalRequest { approval_id, ..Default::default() };
    gate.withdraw_approval(withdrawal).await.unwrap();
    request("deleted").await;
    let deletion = DeleteWorkspaceRequest { workspace_id: "deleted".into(), ..Default::default() };
    gate.delete_workspace(deletion).await.unwrap();
    assert_eq!(fake.approvals().iter().map(missing).collect::<Vec<_>>(), [0; 4]);
}
