//! Secrets in reasons and in direct contexts.

use approval_client::proto::{
    ApprovalState, DecideRequest, Decision, OperationResult, Outcome, ReportResultRequest,
    RequireApprovalRequest, ResumeRequest, StopRequest, WithdrawApprovalRequest,
};
use serde_json::{Value, json};
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::{assert_error, request_with},
    hook::{call, hook, tool_call},
    program::{Person, run},
    requests::{delete_workspace, with_reason},
    server::{ServerBuilder, policy_text},
};
use tonic::Code;

const URL: &str = "postgres://sam:hunter2@db/shop";

const ACTIONS: &str = r#"
[actions.connect]
[actions.declared]
fields = { api_key = "string" }
stored_as_sent = ["argv", "options"]
[actions.budgeted]
cases = [{ when = "workspace == 'w1'", allow = true, budget = { name = "few", max_calls = 5, window = "1h" } }]
[actions.run_command]
[actions.use_tool]
"#;

async fn fixture() -> Fixture {
    Fixture::with_policy(&(policy_text() + ACTIONS)).await
}

fn connect(context: Value) -> RequireApprovalRequest {
    request_with("w1", "connect", context)
}

async fn assert_password_is_not_stored(database: &Database) {
    for table in ["approvals", "events"] {
        let query = format!(
            "SELECT count(*) FROM approval_authority.{table} AS stored
            WHERE stored::text LIKE '%hunter2%'"
        );
        assert_eq!(database.count(&query).await, 0, "{table}");
    }
}

#[tokio::test]
async fn context_with_a_secret_is_refused_with_its_field_and_the_remedy() {
    let Fixture { database, backend, .. } = fixture().await;

    for (call, field) in [
        (connect(json!({ "database": { "url": URL } })), "context.database.url holds a URL"),
        (connect(json!({ "DB_PASS": "hunter2" })), "context.DB_PASS holds a password"),
        (request_with("w1", "declared", json!({ "api_key": URL })), "context.api_key holds a URL"),
        (request_with("w1", "budgeted", json!({ "url": URL })), "context.url holds"),
    ] {
        let status = assert_error(backend.ask(call).await, Code::InvalidArgument, "FIELD_INVALID");

        let message = status.message();
        assert!(message.contains(field) && message.contains("a digest"), "{message}");
        assert!(!format!("{status:?}").contains("hunter2"), "{status:?}");
    }
    assert_password_is_not_stored(&database).await;
}

#[tokio::test]
async fn stand_ins_exempt_fields_and_ungated_calls_are_not_refused() {
    let Fixture { backend, .. } = fixture().await;
    let stand_ins = json!({ "token": "a1", "password": "${DB_PASSWORD}", "api_key": "***" });
    let declared =
        json!({ "api_key": "payments", "argv": [URL], "options": { "password": "hunter2" } });

    backend.require_pending(connect(stand_ins)).await;
    backend.require_pending(request_with("w1", "declared", declared)).await;
    backend.require_not_gated(request_with("w1", "unlisted", json!({ "url": URL }))).await;
}

#[tokio::test]
async fn open_approval_with_a_secret_still_works_once() {
    let Fixture { database, backend, alice, .. } = fixture().await;
    let call = connect(json!({ "url": URL }));
    let lenient = policy_text() + "[actions.connect]\nstored_as_sent = ['url']\n";
    let earlier = ServerBuilder::new(&database.url).policy(&lenient).start().await;
    let id = earlier.caller("backend").await.require_pending(call.clone()).await.id;

    assert_eq!(backend.require_pending(call.clone()).await.id, id);
    alice.approve(&id).await;
    backend.require_outcome(call.clone(), Outcome::Approved).await;

    assert_error(backend.ask(call).await, Code::InvalidArgument, "FIELD_INVALID");
}

#[tokio::test]
async fn requesters_reasons_and_results_are_masked() {
    let Fixture { database, backend, alice, .. } = fixture().await;
    let masked = "postgres://sam:***@db/shop";

    let first = backend.require_pending(with_reason(URL, delete_workspace("w1"))).await;
    let again = with_reason("DB_PASS=hunter2", delete_workspace("w1"));
    let again = backend.require_pending(again).await;
    assert_eq!(first.reason, masked);
    assert_eq!(again.additional_reasons, ["DB_PASS=***"]);

    let withdrawal = WithdrawApprovalRequest {
        approval_id: first.id.clone(),
        reason: URL.to_owned(),
        ..Default::default()
    };
    backend.approvals.clone().withdraw_approval(withdrawal).await.unwrap();
    assert_eq!(alice.get(&first.id).await.unwrap().close_reason, masked);

    let used = backend.obtain_approval(&alice, delete_workspace("w2")).await;
    backend.require_approved(delete_workspace("w2")).await;
    let report = ReportResultRequest {
        approval_id: used,
        result: OperationResult::Failed.into(),
        detail: format!("cannot reach {URL}"),
        ..Default::default()
    };
    backend.approvals.clone().report_result(report).await.unwrap();
    assert_password_is_not_stored(&database).await;
}

#[tokio::test]
async fn approvers_reasons_are_masked() {
    let Fixture { database, backend, alice, .. } = fixture().await;

    let denied = backend.require_pending(delete_workspace("w1")).await.id;
    let question = alice.ask_for_change(&denied, URL).await;
    let approved = backend.require_pending(delete_workspace("w2")).await.id;
    let verdict = DecideRequest {
        approval_id: approved.clone(),
        decision: Decision::Approve.into(),
        reason: URL.to_owned(),
        ..Default::default()
    };
    alice.approvals.clone().decide(verdict).await.unwrap();
    let revoked = alice.revoke(&approved, URL).await.unwrap();

    assert_eq!(question.verdicts[0].reason, "postgres://sam:***@db/shop");
    assert_eq!(revoked.close_reason, "postgres://sam:***@db/shop");
    assert_password_is_not_stored(&database).await;
}

#[tokio::test]
async fn stop_with_a_secret_in_its_reason_works_and_is_masked() {
    let Fixture { database, backend, alice, .. } = fixture().await;
    // The masks make this reason longer than the limit.
    let reason = format!("it has pushed DB_PASS=hunter2 {}", "DB_PW=a ".repeat(246));
    let stop = StopRequest { workspace_id: "w1".to_owned(), reason, ..Default::default() };

    let stop = alice.approvals.clone().stop(stop).await.unwrap().into_inner().stop.unwrap();
    let refusal = backend.ask(delete_workspace("w1")).await.unwrap_err();
    let resume = ResumeRequest { stop_id: stop.id, reason: URL.to_owned(), ..Default::default() };
    alice.approvals.clone().resume(resume).await.unwrap();

    assert!(stop.reason.starts_with("it has pushed DB_PASS=*** "), "{}", stop.reason);
    assert!(refusal.message().contains("DB_PASS=***"), "{refusal:?}");
    assert_password_is_not_stored(&database).await;
}

#[tokio::test]
async fn run_refuses_a_command_with_a_secret() {
    let Fixture { database, server, .. } = fixture().await;

    let backend = Person::of("backend", server.address);
    let mut command = backend.command(&["run", "w1", "connect"]);
    command.args(["--", "echo", URL, "--token=hunter2"]);

    let ran = run(command).await;

    assert_ne!(ran.code, Some(0));
    assert!(ran.err.contains("context.argv[1] holds a URL with a password"), "{ran:?}");
    assert!(ran.err.contains("context.argv[2] holds a password"), "{ran:?}");
    assert!(ran.err.contains("pass it in the environment"), "{ran:?}");
    assert!(!format!("{ran:?}").contains("hunter2"), "{ran:?}");
    assert_password_is_not_stored(&database).await;
}

/// The policy declares none of the hook's fields.
#[tokio::test]
async fn hook_hides_what_it_can_and_the_rest_can_be_approved() {
    let Fixture { database, server, alice, .. } = fixture().await;
    let agent = Person::of("backend", server.address);
    let state = tempfile::tempdir().unwrap();
    let ask = async |input: &str| {
        let mut command =
            agent.command(&["hook", "--workspace", "w1", "--user", "sam", "--wait", "0s"]);
        command.env("XDG_STATE_HOME", state.path());
        hook(command, input).await.code
    };

    for input in [
        call("DB_PASS=hunter2 terraform destroy", "t1"),
        tool_call("mcp__db__connect", json!({ "url": URL, "password": "hunter2" })).to_string(),
        call("DB_PASSWORD=visible1; dropdb \"$DB_PASSWORD\"", "t2"),
        call("approvalctl approve w1", "t3"),
    ] {
        assert_eq!(ask(&input).await, Some(2), "{input}");
        let held = alice.newest().await;
        assert_eq!(held.state(), ApprovalState::Pending, "{input}");

        alice.approve(&held.id).await;
        assert_eq!(ask(&input).await, Some(0), "{input}");
    }
    assert_password_is_not_stored(&database).await;
}
