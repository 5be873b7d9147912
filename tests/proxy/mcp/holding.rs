//! Held calls, and how they meet the other rules of the gate.

use approval_client::proto::{self, ApprovalState, GetApprovalRequest, WithdrawApprovalRequest};
use serde_json::{Value, json};
use test_support::{
    database::Database,
    edit::Edit,
    fixture::Fixture,
    metrics::numbers,
    poll::until_some,
    program::Token,
    server::{ServerBuilder, policy_text, tokens_text},
};

use super::{GatedTools, Peer, call, policy, text, wrapper};

fn write(id: u32, path: &str) -> Value {
    call(id, "write", json!({ "path": path }))
}

fn read(id: u32) -> Value {
    call(id, "read_file", json!({}))
}

fn response(id: u32) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "result": {} })
}

fn cancellation(id: u32) -> Value {
    json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": id } })
}

#[tokio::test]
async fn call_is_pending_after_the_wait_and_runs_once_when_it_is_repeated() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&["--wait", "1s"]);
    let held = client.exchange(write(1, "a.txt")).await;
    let approval = tools.pending("a.txt").await;
    assert!(text(&held).starts_with(&format!("Approval {} is pending.", approval.id)), "{held}");
    assert_eq!(approval.on_behalf_of, "sam");
    tools.alice.approve(&approval.id).await;

    let mut other_user = tools.around_cat(&["--wait", "0s", "--user", "kim"]);
    assert!(text(&other_user.exchange(write(1, "a.txt")).await).contains("is pending"));
    client.passes(&write(1, "a.txt")).await;
    client.passes(&response(1)).await;
    assert!(text(&client.exchange(write(1, "a.txt")).await).contains("is pending"), "the same id");
}

#[tokio::test]
#[ignore = "slow"]
async fn approved_calls_run_one_at_a_time_and_consume_only_then() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&[]);
    let mut approvals = Vec::new();
    for (id, path) in [(1, "a.txt"), (2, "b.txt"), (3, "c.txt"), (4, "d.txt")] {
        client.send(write(id, path)).await;
        approvals.push(tools.pending(path).await);
    }
    tools.alice.approve(&approvals[0].id).await;
    assert_eq!(client.receive().await, write(1, "a.txt"));
    tools.alice.approve(&approvals[1].id).await;
    tools.alice.approve(&approvals[2].id).await;
    client.passes(&read(5)).await;
    client.passes(&cancellation(2)).await;
    assert_eq!(tools.alice.state(&approvals[2].id).await, ApprovalState::Approved);
    let same_id = json!({ "jsonrpc": "2.0", "id": 1, "method": "ping" });
    assert_eq!(client.exchange(same_id).await["error"]["code"], -32600);

    client.passes(&response(1)).await;
    assert_eq!(client.receive().await, write(3, "c.txt"));
    assert_eq!(
        tools.alice.until_reported(&approvals[0].id).await,
        proto::OperationResult::Succeeded
    );

    // Servers do not answer a cancelled call, so it must release the run lock by itself.
    tools.alice.approve(&approvals[3].id).await;
    client.passes(&cancellation(3)).await;
    assert_eq!(client.receive().await, write(4, "d.txt"));
    assert_eq!(tools.alice.until_reported(&approvals[2].id).await, proto::OperationResult::Unknown);

    client.input = None;
    assert_eq!(client.exit_code().await, Some(0));
    assert_eq!(tools.alice.until_reported(&approvals[3].id).await, proto::OperationResult::Unknown);
    assert_eq!(tools.alice.state(&approvals[1].id).await, ApprovalState::Approved);
}

#[tokio::test]
async fn of_two_equal_waiting_calls_one_runs_and_nobody_is_asked_again() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&[]);

    client.send(write(1, "a.txt")).await;
    client.send(write(2, "a.txt")).await;
    // It passes only after the first decisions about the calls before it.
    client.passes(&read(3)).await;
    tools.alice.approve(&tools.pending("a.txt").await.id).await;

    let mut replies = Vec::new();
    while replies.len() < 3 {
        let reply = client.receive().await;
        if reply["method"] == "tools/call" {
            client.send(json!({ "jsonrpc": "2.0", "id": reply["id"], "result": {} })).await;
        }
        replies.push(reply.to_string());
    }

    let count = |words: &str| replies.iter().filter(|reply| reply.contains(words)).count();
    assert_eq!(count("tools/call"), 1, "{replies:?}");
    assert_eq!(count("was let through"), 1, "{replies:?}");
    assert_eq!(tools.alice.listed().await.len(), 1);
}

#[tokio::test]
async fn waiting_call_asks_again_after_a_failover() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&[]);
    client.send(write(1, "a.txt")).await;
    let first = tools.pending("a.txt").await.id;

    tools.database.change_timeline().await;
    tools.alice.until_state(&first, ApprovalState::Cancelled).await;
    tools.alice.approve(&tools.pending("a.txt").await.id).await;

    assert_eq!(client.receive().await, write(1, "a.txt"));
    assert_eq!(tools.alice.listed().await.len(), 2);
}

#[tokio::test]
async fn model_reads_the_question_in_the_denial_and_when_it_repeats_the_call() {
    let tools = GatedTools::new().await;
    let question = "An approver asked for a change: \"Dump it first\".";
    let mut waiting = tools.around_cat(&[]);
    waiting.send(write(1, "a.txt")).await;

    tools.alice.ask_for_change(&tools.pending("a.txt").await.id, "Dump it first").await;
    let denial = waiting.receive().await;
    let step =
        "Change the call, or do what they asked before you repeat it. Do not work around it.";
    assert_eq!(text(&denial), format!("This attempt was not executed. {question} {step}"));

    let repeated = tools.around_cat(&["--wait", "0s"]).exchange(write(2, "a.txt")).await;
    assert!(
        text(&repeated).contains(&format!("{question} If you have not done that yet")),
        "{repeated}"
    );
}

#[tokio::test]
async fn waiting_call_with_a_progress_token_gets_its_link_once_before_the_answer() {
    let Fixture { server, alice, .. } =
        Fixture::start_with(|server| server.policy(&policy()).inbox()).await;
    let token = Token::of("backend");
    let address = server.address.to_string();
    let with_token = |mut call: Value, token: Value| {
        call["params"]["_meta"] = json!({ "progressToken": token });
        call
    };

    let mut waiting = Peer::start(wrapper(&address, &token, &["--wait", "1h"], &["cat"]));
    waiting.passes(&with_token(read(1), json!(6))).await;
    let held = with_token(write(2, "a.txt"), json!(7));
    let progress = waiting.exchange(&held).await;
    let id = alice.newest().await.id;
    assert_eq!(progress["method"], "notifications/progress");
    assert_eq!(progress["params"]["progressToken"], 7);
    assert_eq!(progress["params"]["progress"], 0);
    let message = progress["params"]["message"].as_str().unwrap();
    assert!(message.ends_with(&format!("/approvals/{id}")), "{message}");
    alice.approve(&id).await;
    assert_eq!(waiting.receive().await, held);

    let mut hasty = Peer::start(wrapper(&address, &token, &["--wait", "0s"], &["cat"]));
    let progress = hasty.exchange(with_token(write(1, "b.txt"), json!("t"))).await;
    assert_eq!(progress["params"]["progressToken"], "t");
    assert!(text(&hasty.receive().await).contains("is pending"));
}

#[tokio::test]
async fn closed_stdin_ends_the_wait() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&["--wait", "1h"]);
    client.send(write(1, "a.txt")).await;
    client.send(read(2)).await;
    client.input = None;
    let replies = [client.receive().await, client.receive().await];
    assert!(replies.contains(&read(2)), "an allowed call still passes: {replies:?}");
    assert!(replies.iter().any(|reply| reply.to_string().contains("is pending")), "{replies:?}");
    assert_eq!(client.exit_code().await, Some(0));
}

#[tokio::test]
async fn withdrawal_and_stop_end_the_wait_and_a_stop_of_the_user_reaches_allowed_tools() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&["--wait", "1h", "--user", "sam"]);
    client.send(write(1, "a.txt")).await;
    let approval_id = tools.pending("a.txt").await.id;
    let withdrawal = WithdrawApprovalRequest { approval_id, ..Default::default() };
    let mut backend = tools.server.caller("backend").await;
    backend.approvals.withdraw_approval(withdrawal).await.unwrap();
    assert!(text(&client.receive().await).contains("it is withdrawn. Do not repeat it unless"));

    client.send(write(2, "b.txt")).await;
    tools.pending("b.txt").await;
    tools.alice.stop("", "sam").await.unwrap();
    let step = "Tell the user. Do not work around it.";
    let ended = client.receive().await;
    assert!(text(&ended).starts_with("This attempt was not executed"), "{ended}");
    assert!(text(&ended).ends_with(step), "{ended}");
    let allowed = client.exchange(read(3)).await;
    assert_eq!(text(&allowed), format!("This attempt was not executed: stopped. {step}"));
    tools.around_cat(&["--user", "kim"]).passes(&read(1)).await;
    assert_eq!(tools.alice.listed().await.len(), 2);
}

#[tokio::test]
async fn budget_counts_each_call_once() {
    let refunds = r#"
        [actions.refund]
        fields = { amount = "number" }
        [[actions.refund.cases]]
        when = "context.amount > 0 && context.amount <= 20"
        allow = true
        budget = { name = "small refunds", max_calls = 2, window = "24h" }
        [[backends.files.tools]]
        tool = "refund"
        action = "refund"
        workspace_id = "shop"
        context = { amount = "arguments:/amount" }
"#;
    let tools = GatedTools::with_policy(&(policy_text() + refunds)).await;
    let mut client = tools.around_cat(&["--wait", "0s"]);
    let refund = |id| call(id, "refund", json!({ "amount": 5 }));

    client.passes(&refund(1)).await;
    client.passes(&refund(2)).await;

    assert!(text(&client.exchange(refund(3)).await).contains("is pending"));
    assert!(text(&client.exchange(read(4)).await).contains("does not list the tool"));
}

#[tokio::test]
async fn json_rpc_error_is_unknown_and_only_its_code_is_reported() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&[]);
    client.send(write(1, "a.txt")).await;
    let id = tools.pending("a.txt").await.id;
    tools.alice.approve(&id).await;
    assert_eq!(client.receive().await, write(1, "a.txt"));

    let error = json!({ "code": -32602, "message": "Invalid tools/call result: hunter2" });
    client.passes(&json!({ "jsonrpc": "2.0", "id": 1, "error": error })).await;

    assert_eq!(tools.alice.until_reported(&id).await, proto::OperationResult::Unknown);
    let report = tools.alice.get(&id).await.unwrap().follow_up.unwrap();
    assert_eq!(report.note, "JSON-RPC error -32602");
}

#[tokio::test]
async fn result_is_reported_in_the_namespace_of_the_tool() {
    let tools =
        GatedTools::with_policy(&policy().add_key("backends.files.tools.5.namespace", "acme"))
            .await;
    let mut client = tools.around_cat(&["--wait", "0s"]);

    let held = client.exchange(write(1, "a.txt")).await;
    let namespace = "acme".to_owned();
    let approval_id = text(&held)[9..45].to_owned();
    let decision = proto::DecideRequest {
        namespace: namespace.clone(),
        approval_id: approval_id.clone(),
        decision: proto::Decision::Approve.into(),
        ..Default::default()
    };
    let mut approvals = tools.alice.approvals.clone();
    approvals.decide(decision).await.unwrap();

    client.passes(&write(2, "a.txt")).await;
    client.passes(&response(2)).await;

    let request = GetApprovalRequest { namespace, approval_id };
    until_some("the success is reported", async || {
        let got = approvals.get_approval(request.clone()).await.unwrap().into_inner();
        got.approval.filter(|approval| approval.result() == proto::OperationResult::Succeeded)
    })
    .await;
}

#[tokio::test]
async fn approval_for_one_backend_does_not_work_for_another() {
    let rules = ["staging", "prod"].map(|name| {
        format!(
            r#"
            [[backends.{name}.tools]]
            tool = "*"
            action = "secret_write"
            workspace_id = "shop"
"#
        )
    });
    let tools = GatedTools::with_policy(&(policy_text() + &rules.concat())).await;
    let [mut staging, mut prod, mut unknown] = ["staging", "prod", "dev"]
        .map(|name| tools.around_cat(&["--wait", "0s", "--backend", name]));

    assert!(text(&staging.exchange(write(1, "a.txt")).await).contains("is pending"));
    tools.alice.approve(&tools.pending("staging").await.id).await;

    assert!(text(&prod.exchange(write(1, "a.txt")).await).contains("is pending"));

    let refused = unknown.exchange(write(1, "a.txt")).await;
    assert!(
        text(&refused).starts_with("This attempt was not executed")
            && text(&refused).contains("dev")
    );

    staging.passes(&write(2, "a.txt")).await;
}

#[tokio::test]
async fn accepted_elicitation_passes_only_while_no_tool_is_gated() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&[]);
    let answer = |action| json!({ "jsonrpc": "2.0", "id": 7, "result": { "action": action } });

    client.passes(&answer("decline")).await;

    // `cat` returns the error that the server gets instead.
    let replaced = client.exchange(answer("accept")).await;
    assert_eq!(replaced["id"], json!(7));
    assert_eq!(&replaced["result"], &Value::Null);
    assert!(
        replaced["error"].to_string().contains("must not be a response to the server"),
        "{replaced}"
    );

    let allowed_tools = r#"
        [[backends.files.tools]]
        tool = "*"
        allow = true
"#;
    let open = policy_text() + allowed_tools;
    tools.server.reload(&open, &tokens_text()).await;
    client.passes(&answer("accept")).await;
}

#[tokio::test]
async fn allowed_call_takes_one_check_and_fails_without_the_authority() {
    // The configuration has no `proxy.on_behalf_of`.
    let Fixture { mut server, .. } = Fixture::spawn_with(|server| server.policy(&policy())).await;
    let admin = server.admin().await;
    let token = Token::of("backend");
    let mut client = Peer::start(wrapper(&server.address.to_string(), &token, &[], &["cat"]));
    let ping = json!({ "jsonrpc": "2.0", "id": 0, "method": "ping" });
    client.passes(&ping).await;
    for id in 1..=20 {
        client.send(read(id)).await;
    }
    for id in 1..=20 {
        assert_eq!(client.receive().await, read(id), "they keep their order");
    }
    let calls = until_some("the calls are counted", async || {
        let calls = numbers(admin).await.into_iter();
        let calls = calls.filter(|(name, _)| name.starts_with("grpc_server_handled_total"));
        Some(calls.map(|(_, count)| count).sum::<f64>()).filter(|calls| *calls >= 20.0)
    });
    assert_eq!(calls.await, 20.0);

    server.child.kill().await.unwrap();
    client.send(read(21)).await;
    client.passes(&ping).await;
    let failed = client.receive().await;
    assert!(text(&failed).contains("cannot be reached"), "{failed}");
    assert_eq!(failed["result"]["isError"], true);
}

#[tokio::test]
async fn held_call_pauses_when_the_server_ignores_its_wait() {
    let database = Database::new().await;
    let no_waiting_calls = r#"
        [limits]
        calls_per_principal = 1
"#;
    let builder = ServerBuilder::new(&database.url).policy(&policy());
    let mut server = builder.config(no_waiting_calls).spawn().await;
    let admin = server.admin().await;
    let token = Token::of("backend");
    let address = server.address.to_string();
    let mut client = Peer::start(wrapper(&address, &token, &["--wait", "2s"], &["cat"]));

    let held = client.exchange(write(1, "a.txt")).await;
    assert!(text(&held).contains("is pending"), "{held}");

    let page = numbers(admin).await.into_iter();
    let handled = page.filter(|(name, _)| name.starts_with("grpc_server_handled_total"));
    let calls: f64 = handled.map(|(_, count)| count).sum();
    assert!((1.0..=6.0).contains(&calls), "the first, and then two a second, but not {calls}");
}

#[tokio::test]
async fn observed_calls_pass_at_once_and_an_enforced_tool_is_held() {
    let backend = r#"
[backends.files]
mode = "observe"
[[backends.files.tools]]
tool = "delete"
action = "delete_workspace"
workspace_id = "w1"
enforce = true
[[backends.files.tools]]
tool = "write"
action = "secret_write"
workspace_id = "w1"
"#;
    let tools = GatedTools::with_policy(&(policy_text() + backend)).await;
    let mut client = tools.around_cat(&["--backend", "files"]);

    client.passes(&write(1, "a.txt")).await;
    client.passes(&read(2)).await;
    assert_eq!(tools.alice.listed().await, []);

    let delete = call(3, "delete", json!({ "path": "b.txt" }));
    client.send(&delete).await;
    tools.alice.approve(&tools.pending("b.txt").await.id).await;
    assert_eq!(client.receive().await, delete);

    // The wrapper checks a held call several times, which must not inflate the counts.
    let traffic = crate::observe::traffic(&tools.server.caller("viewer").await).await;
    let expected = ["1 approved", "1 held", "1 would_hold", "1 would_refuse unlisted_tool"];
    assert_eq!(crate::observe::outcomes(&traffic), expected);
}

#[tokio::test]
async fn refused_call_gets_the_reason_and_nobody_is_asked() {
    let backend = r#"
[[backends.files.tools]]
tool = "format"
refuse = "the disk is shared"
[[backends.files.tools]]
tool = "write"
action = "secret_write"
workspace_id = "arguments:/path"
[[actions.secret_write.refuse]]
when = "workspace == 'passwd'"
reason = "it is a system file"
"#;
    let tools = GatedTools::with_policy(&(policy_text() + backend)).await;
    let mut client = tools.around_cat(&["--backend", "files"]);

    for (refused, reason) in [
        (call(1, "format", json!({})), "the disk is shared"),
        (write(2, "passwd"), "it is a system file"),
    ] {
        let response = client.exchange(refused).await;
        assert!(
            text(&response).contains(&format!("the policy refuses it: {reason}. Nobody can")),
            "{response}"
        );
        assert_eq!(response["result"]["isError"], true);
    }

    assert_eq!(tools.alice.listed().await, []);
}

#[tokio::test]
async fn held_call_says_how_many_approvals_it_has() {
    let gated_tool = r#"
        [actions.grant]
        approvals_required = 2
        [backends.files.mcp]
        path = '/mcp'
        [[backends.files.tools]]
        tool = 'grant'
        action = 'grant'
        workspace_id = 'w1'
"#;
    let policy = policy_text() + gated_tool;
    let tools = GatedTools::with_policy(&policy).await;
    let mut peer = tools.around_cat(&["--wait", "0s"]);

    let first = peer.exchange(call(1, "grant", json!({ "role": "admin" }))).await;
    assert!(!text(&first).contains("of 2 approvals"), "{first}");

    tools.alice.approve(&tools.pending("admin").await.id).await;
    let second = peer.exchange(call(2, "grant", json!({ "role": "admin" }))).await;
    assert!(text(&second).contains("It has 1 of 2 approvals."), "{second}");
}

#[tokio::test]
#[ignore = "slow"]
async fn lost_response_names_the_approval_that_it_may_have_consumed() {
    let tools = GatedTools::new().await;
    let relay = test_support::relay::Relay::new(tools.server.address, Default::default()).await;
    let mut client = Peer::start(wrapper(&relay.address.to_string(), &tools.token, &[], &["cat"]));
    client.send(write(1, "a.txt")).await;
    let approval = tools.pending("a.txt").await;

    // So that only the response of the consumption is held back.
    let owner = tools.block_consumption().await;

    tools.alice.approve(&approval.id).await;
    tools.database.until_a_lock_is_waited_for().await;
    relay.pause(true);
    drop(owner);

    let refused = client.receive().await;
    let expected = format!("may have consumed approval {}", approval.id);
    assert!(text(&refused).contains(&expected), "{refused}");
}
