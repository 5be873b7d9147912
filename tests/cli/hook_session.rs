//! The hooks of one agent session together: long waits, `hook wake` and `hook report`.

use std::{fs, path::PathBuf, process::Stdio};

use approval_client::proto::{self, Approval, ApprovalState};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    database::Database,
    edit::Edit,
    fixture::Fixture,
    harness::Caller,
    hook::{HELD_MESSAGE, actions, hook, stdin, tool_call},
    poll::{eventually, until_some},
    program::{CommandOutput, Person, bare},
    server::{ServerBuilder, TestServer, policy_text},
};
use tokio::process::Command;

use super::hook::{refusal, server};

const STOP: &str = r#"{"hook_event_name": "Stop", "session_id": "s1"}"#;

const REPEAT: &str = "Repeat this call";

struct Session {
    agent: Person,
    alice: Caller,
    state: TempDir,
    server: TestServer,
    database: Database,
}

fn event(tool: &str, input: Value) -> Value {
    let mut event = tool_call(tool, input);
    event["session_id"] = "s1".into();
    event["tool_use_id"] = "c1".into();
    event
}

fn shell(command: &str) -> Value {
    event("Bash", json!({ "command": command }))
}

fn is_silent(ran: &CommandOutput) -> bool {
    (ran.code, ran.out.as_str(), ran.err.as_str()) == (Some(0), "", "")
}

impl Session {
    async fn start() -> Self {
        let Fixture { database, server, alice, .. } = server().await;
        let agent = Person::of("backend", server.address);
        Self { agent, alice, state: tempfile::tempdir().unwrap(), server, database }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.agent.command(&[&["hook"], arguments].concat());
        command.env("XDG_STATE_HOME", self.state.path()).kill_on_drop(true);
        command
    }

    async fn gate(&self, event: &Value, wait: &str) -> CommandOutput {
        hook(self.command(&["--workspace", "prod", "--all", "--wait", wait]), &event.to_string())
            .await
    }

    async fn wake(&self, agent: &str, wait: &str) -> CommandOutput {
        hook(self.command(&["wake", agent, "--wait", wait]), STOP).await
    }

    async fn approvals(&self) -> Vec<Approval> {
        self.alice.listed().await
    }

    /// Returns the id of the call's pending request.
    async fn hold(&self, event: &Value) -> String {
        assert!(refusal(&self.gate(event, "0s").await).starts_with(HELD_MESSAGE));
        self.approvals().await.remove(0).id
    }

    async fn until_requested(&self) -> String {
        until_some("a request arrives", async || self.approvals().await.pop()).await.id
    }

    /// Waits until hooks have recorded that they wait: `waiter` for `hook wake`, and `waiting-` for
    /// each call.
    async fn until_recorded(&self, prefix: &str, count: usize) {
        let sessions = self.state.path().join("approval-authority/hook");
        let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
        let is_record = |file: &fs::DirEntry| {
            file.file_name().to_string_lossy().starts_with(prefix)
                && fs::read(file.path()).is_ok_and(|text| prefix != "waiter" || !text.is_empty())
        };
        let files = || entries(sessions.clone()).flat_map(|session| entries(session.path()));
        eventually("the hook has written its records", async || {
            files().filter(is_record).count() >= count
        })
        .await;
    }

    async fn withdraw(&self, id: &str) {
        self.server.caller("backend").await.withdraw(id).await.unwrap();
    }
}

#[tokio::test]
async fn wake_announces_an_approval_once_and_consumes_nothing() {
    let session = Session::start().await;
    assert!(is_silent(&session.wake("claude", "1h").await), "nothing is held");
    let id = session.hold(&shell("terraform destroy")).await;
    assert!(is_silent(&session.wake("claude", "0s").await), "nothing is decided");
    let other = hook(session.command(&["wake", "claude"]), &STOP.must_replace("s1", "s2")).await;
    assert!(is_silent(&other), "another session does not wait");

    let (first, second, _) = tokio::join!(
        session.wake("claude", "1h"),
        session.wake("claude", "1h"),
        session.alice.approve(&id)
    );
    let (woken, silent) = if first.code == Some(2) { (first, second) } else { (second, first) };
    assert!(is_silent(&silent), "{silent:?}");
    assert_eq!(woken.code, Some(2));
    assert!(woken.err.starts_with(REPEAT), "{woken:?}");
    assert!(woken.err.contains("the hook will check the call again"), "{woken:?}");
    assert!(woken.err.contains(r#"{"command":"terraform destroy","cwd":"/srv""#), "{woken:?}");
    assert!(is_silent(&session.wake("claude", "1h").await));
    assert_eq!(session.alice.state(&id).await, ApprovalState::Approved);
    assert_eq!(session.approvals().await.len(), 1);
}

#[tokio::test]
async fn later_wake_replaces_the_waiting_one() {
    let session = Session::start().await;
    let id = session.hold(&shell("one")).await;
    let (replaced, ()) = tokio::join!(session.wake("claude", "1h"), async {
        session.until_recorded("waiter", 1).await;
        session.wake("claude", "0s").await;
        // An event makes the first one look again.
        session.hold(&shell("two")).await;
    });
    assert!(is_silent(&replaced), "{replaced:?}");
    assert_eq!(session.alice.state(&id).await, ApprovalState::Pending);
}

#[tokio::test]
async fn wake_gives_an_approvers_words_to_claude_but_not_to_codex() {
    let session = Session::start().await;
    session.alice.deny(&session.hold(&shell("one")).await).await;
    let claude = session.wake("claude", "1h").await;
    assert!(claude.code == Some(2) && claude.err.ends_with("> as discussed\n"), "{claude:?}");

    session.alice.deny(&session.hold(&shell("two")).await).await;
    session.alice.approve(&session.hold(&shell("three")).await).await;
    session.withdraw(&session.hold(&shell("four")).await).await;
    let codex = session.wake("codex", "1h").await;
    let output: Value = serde_json::from_str(&codex.out).unwrap();
    assert_eq!(codex.code, Some(0));
    assert_eq!(output["decision"], json!("block"));
    for words in ["Denied.", "two, for", REPEAT, "three, for", "was withdrawn"] {
        assert!(codex.out.contains(words), "{words}: {codex:?}");
    }
    assert!(!format!("{codex:?}").contains("as discussed"), "{codex:?}");
}

#[tokio::test]
async fn agent_reads_a_question_when_it_is_asked_and_when_it_repeats_the_call() {
    let session = Session::start().await;
    session.alice.ask_for_change(&session.hold(&shell("one")).await, "Dump it first").await;

    let woken = session.wake("claude", "1h").await;
    assert!(woken.err.starts_with("An approver asked for a change. Change the call"), "{woken:?}");
    assert!(woken.err.ends_with("> Dump it first\n"), "{woken:?}");

    let repeated = session.gate(&shell("one"), "0s").await;
    let held = "Held. An approver asked for a change: \"Dump it first\". If you have not done that \
        yet, do it or change the call. If you have, do not repeat it now or work around it; \
        continue with other work, or end your turn.";
    assert_eq!(refusal(&repeated).lines().last(), Some(held));
}

#[tokio::test]
async fn wake_skips_decisions_that_the_gate_has_passed_on() {
    let session = Session::start().await;
    session.alice.deny(&session.hold(&shell("one")).await).await;
    session.alice.approve(&session.hold(&shell("two")).await).await;
    assert!(refusal(&session.gate(&shell("one"), "0s").await).starts_with("Denied."));
    assert_eq!(session.gate(&shell("two"), "0s").await.code, Some(0));
    assert!(is_silent(&session.wake("claude", "1h").await));
}

#[tokio::test]
async fn only_codex_wake_takes_over_from_a_waiting_call() {
    let session = Session::start().await;
    let call = shell("one");
    let id = session.hold(&call).await;

    let (gated, woken) = tokio::join!(session.gate(&call, "1h"), async {
        session.until_recorded("waiting-", 1).await;
        assert!(is_silent(&session.wake("claude", "1h").await));
        let approve = async {
            session.until_recorded("waiter", 1).await;
            session.alice.approve(&id).await
        };
        tokio::join!(session.wake("codex", "1h"), approve).0
    });

    assert!(refusal(&gated).starts_with(HELD_MESSAGE) && woken.out.contains(REPEAT), "{woken:?}");
    assert_eq!(session.alice.state(&id).await, ApprovalState::Approved);
    assert!(is_silent(&session.wake("codex", "1h").await));
}

#[tokio::test]
#[ignore = "slow"]
async fn wake_and_report_exit_with_0_after_errors() {
    let session = Session::start().await;
    session.hold(&shell("one")).await;

    for (arguments, input, words) in [
        (&["wake", "codex", "--server", "127.0.0.1:1"][..], STOP, "cannot be reached"),
        (&["wake", "claude", "--token-file", "/nowhere"], STOP, "/nowhere"),
        (&["wake", "claude", "--unknown"], STOP, "--unknown"),
        (&["wake", "claude"], "{", "not a valid"),
        (&["report", "claude", "--unknown"], "", "--unknown"),
        (&["report", "claude"], "{", "not a valid"),
    ] {
        let mut command = bare(&[&["hook"], arguments].concat());
        command.env("XDG_STATE_HOME", session.state.path()).env("APPROVAL_AUTHORITY_TOKEN", "t");
        let ran = hook(command, input).await;
        assert!(ran.code == Some(0) && ran.out.is_empty() && ran.err.contains(words), "{ran:?}");
    }

    // No thread can have a stack of this size, so the runtime panics.
    let mut panics = session.command(&["wake", "claude"]);
    panics.env("RUST_MIN_STACK", (1_u64 << 60).to_string());
    assert_eq!(hook(panics, STOP).await.code, Some(0));
}

#[tokio::test]
async fn waiting_call_does_not_renew_a_closed_request() {
    let session = Session::start().await;
    let call = shell("one");
    let withdraw = async { session.withdraw(&session.until_requested().await).await };
    let (ran, ()) = tokio::join!(session.gate(&call, "1h"), withdraw);
    assert!(refusal(&ran).contains("not executed"), "{ran:?}");
    assert_eq!(session.approvals().await.len(), 1);
}

#[tokio::test]
async fn emergency_stop_ends_a_waiting_call() {
    let session = Session::start().await;
    let call = shell("one");
    let (ran, _) = tokio::join!(session.gate(&call, "1h"), async {
        session.until_requested().await;
        session.alice.stop("prod", "").await.unwrap()
    });
    assert!(refusal(&ran).contains("not executed"), "{ran:?}");
}

#[tokio::test]
async fn wake_outlasts_a_crash_of_the_server() {
    let mut session = Session::start().await;
    let url = session.database.url.clone();
    let mut server =
        ServerBuilder::new(&url).policy(&format!("{}\n{}", policy_text(), actions())).spawn().await;
    session.agent = Person::of("backend", server.address);
    let id = session.hold(&shell("one")).await;

    let (woken, _restarted) = tokio::join!(session.wake("claude", "1h"), async {
        session.until_recorded("waiter", 1).await;
        server.child.kill().await.unwrap();
        session.alice.approve(&id).await;
        ServerBuilder::new(&url)
            .settings(&[("SERVER__LISTEN", &server.address.to_string())])
            .spawn()
            .await
    });

    assert!(woken.err.starts_with(REPEAT), "{woken:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn claude_wake_outlasts_an_outage_at_the_end_of_the_turn() {
    let mut session = Session::start().await;
    let id = session.hold(&shell("one")).await;
    let address = format!("127.0.0.1:{}", test_support::port::free_port());
    session.agent = Person::of("backend", address.parse().unwrap());
    let (woken, _started) = tokio::join!(session.wake("claude", "1h"), async {
        session.until_recorded("waiter", 1).await;
        session.alice.approve(&id).await;
        ServerBuilder::new(&session.database.url)
            .settings(&[("SERVER__LISTEN", &address)])
            .spawn()
            .await
    });
    assert!(woken.err.starts_with(REPEAT), "{woken:?}");
}

#[tokio::test]
async fn identical_waiting_calls_both_learn_the_decision() {
    let session = Session::start().await;
    let call = shell("one");
    let (first, second, _) =
        tokio::join!(session.gate(&call, "1h"), session.gate(&call, "1h"), async {
            session.until_recorded("waiting-", 2).await;
            session.alice.approve(&session.until_requested().await).await
        });
    let (allowed, refused) = if first.code == Some(0) { (first, second) } else { (second, first) };
    assert_eq!(allowed.code, Some(0));
    assert!(refusal(&refused).contains("not executed"), "one approval, one run: {refused:?}");
    assert!(is_silent(&session.wake("claude", "1h").await));
}

#[tokio::test]
async fn waiting_call_consumes_nothing_after_its_agent_has_gone() {
    let session = Session::start().await;
    let mut command = session.command(&["--workspace", "prod", "--all", "--wait", "1h"]);
    command.stdin(stdin(&shell("one").to_string())).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut waiting = command.spawn().unwrap();
    let id = session.until_requested().await;
    drop(waiting.stdout.take());
    session.alice.approve(&id).await;
    assert_eq!(waiting.wait().await.unwrap().code(), Some(2));
    assert_eq!(session.alice.state(&id).await, ApprovalState::Approved);
}

#[tokio::test]
#[ignore = "slow"]
async fn result_is_reported_only_if_the_agent_saw_the_operation_end() {
    use proto::OperationResult::{Succeeded, Unknown, Unspecified};

    let session = Session::start().await;
    let success = "PostToolUse";
    let failure = "PostToolUseFailure";
    let background = || event("Agent", json!({ "prompt": "one", "run_in_background": true }));
    let write = || event("Write", json!({ "file_path": "a" }));
    let response = |fields: Value| json!({ "tool_response": fields });
    for (agent, call, name, fields, expected) in [
        ("claude", shell("git push --force | tail -5"), success, json!({}), Unspecified),
        ("qwen", shell("git push --force && false"), failure, json!({}), Unspecified),
        ("claude", write(), success, json!({ "cwd": "/elsewhere" }), Succeeded),
        ("claude", shell("one"), failure, json!({ "is_interrupt": true }), Unknown),
        ("claude", background(), success, json!({}), Unspecified),
        ("codex", shell("one"), success, response("output".into()), Unspecified),
        ("kimi", shell("one"), success, json!({}), Unspecified),
        ("codex", write(), success, json!({}), Succeeded),
        ("codex", write(), success, response(json!({ "isError": true })), Unknown),
        ("gemini", shell("one"), "AfterTool", json!({}), Unspecified),
        ("gemini", write(), "AfterTool", response(json!({ "error": {} })), Unknown),
        ("claude", write(), success, json!({ "tool_use_id": "c2" }), Unspecified),
    ] {
        let id = session.hold(&call).await;
        session.alice.approve(&id).await;
        assert_eq!(session.gate(&call, "0s").await.code, Some(0));
        let mut after = call.clone();
        after["hook_event_name"] = name.into();
        after.as_object_mut().unwrap().extend(fields.as_object().cloned().unwrap());
        let ran = hook(session.command(&["report", agent]), &after.to_string()).await;
        assert_eq!(ran.code, Some(0));
        assert_eq!(ran.err.as_str(), "");
        assert_eq!(ran.out.contains("> as discussed"), matches!(agent, "gemini" | "qwen"));

        let approval = session.alice.get(&id).await.unwrap();
        assert_eq!(approval.result(), expected, "{after}");
        let detail = approval.follow_up.unwrap_or_default().note;
        assert_eq!(detail.is_empty(), expected == Unspecified, "{after}");
    }

    // Kimi Code reports a refused call as failed. That is not the result of the earlier call.
    let earlier = session.approvals().await.remove(0).id;
    let mut refused = write();
    session.hold(&refused).await;
    refused["hook_event_name"] = failure.into();
    hook(session.command(&["report", "kimi"]), &refused.to_string()).await;
    assert_eq!(session.alice.get(&earlier).await.unwrap().result(), Unspecified);
}

#[tokio::test]
async fn result_is_reported_although_the_output_ends_in_half_an_emoji() {
    let session = Session::start().await;
    let mut call = event("mcp__shop__drop", json!({ "table": "old" }));
    let id = session.hold(&call).await;
    session.alice.approve(&id).await;
    assert_eq!(session.gate(&call, "0s").await.code, Some(0));

    call["hook_event_name"] = "PostToolUse".into();
    call["tool_response"] = json!([{ "type": "text", "text": "done CUT" }]);
    let after = call.to_string().must_replace("CUT", r"\ud83d");
    hook(session.command(&["report", "claude"]), &after).await;

    assert_eq!(session.alice.get(&id).await.unwrap().result(), proto::OperationResult::Succeeded);
}

#[tokio::test]
async fn rejected_token_does_not_make_wake_forget_a_held_call() {
    let mut session = Session::start().await;
    session.alice.approve(&session.hold(&shell("one")).await).await;
    session.agent = Person::of("nobody-known", session.server.address);
    for agent in ["claude", "codex"] {
        let ran = session.wake(agent, "1h").await;
        assert!(ran.code == Some(0) && ran.err.contains("valid credential"), "{ran:?}");
    }
    session.agent = Person::of("backend", session.server.address);
    assert!(session.wake("claude", "1h").await.err.starts_with(REPEAT));
}

#[tokio::test]
async fn secrets_stay_on_the_laptop_and_each_needs_its_own_approval() {
    let session = Session::start().await;
    // The description exceeds the limit of a reason, which must not cut a secret in two.
    let apply = |secret: &str| {
        let command = format!("DB_PASSWORD={secret} terraform apply");
        event("Bash", json!({ "command": command, "description": secret.repeat(300) }))
    };
    let id = session.hold(&apply("hunter-22")).await;
    session.alice.approve(&id).await;
    let sent = format!("{:?}", session.approvals().await);
    assert!(!sent.contains("hunt") && sent.contains(" terraform apply"), "{sent}");

    let woken = session.wake("claude", "1h").await;
    assert!(woken.err.contains("Use your original command"), "{woken:?}");
    let reason = session.approvals().await.remove(0).reason;
    let hash = reason.split("masked-secret-").nth(1).unwrap();
    let imitation = format!("masked-secret-{hash}");
    for other in ["hunter-23", &imitation] {
        assert_ne!(session.hold(&apply(other)).await, id);
    }
    let mut call = apply("hunter-22");
    assert_eq!(session.gate(&call, "0s").await.code, Some(0));
    call["hook_event_name"] = "PostToolUseFailure".into();
    call["is_interrupt"] = true.into();
    hook(session.command(&["report", "claude"]), &call.to_string()).await;
    let result = session.alice.get(&id).await.unwrap().result();
    assert_eq!(result, proto::OperationResult::Unknown);
}

#[tokio::test]
async fn agent_prompt_is_skipped_only_for_a_consumed_approval() {
    let case = r#"
        [[actions.run_command.cases]]
        when = 'context.command == "dropdb test"'
        allow = true
        extra_fields = ["tool", "cwd"]
"#;
    let policy = format!("{}\n{}\n{case}\n", policy_text(), actions());
    let Fixture { server, alice, .. } = Fixture::with_policy(&policy).await;
    let agent = Person::of("backend", server.address);

    let gate = async |command: &str| {
        let arguments = ["hook", "--workspace", "prod", "--wait", "0s", "--skip-agent-prompt"];
        hook(agent.command(&arguments), &shell(command).to_string()).await
    };

    assert!(is_silent(&gate("ls").await), "no rule selects it");
    assert!(is_silent(&gate("dropdb test").await), "the policy allows it");

    refusal(&gate("dropdb shop").await);
    alice.approve(&alice.listed().await[0].id).await;
    let output: Value = serde_json::from_str(&gate("dropdb shop").await.out).unwrap();
    assert_eq!(output["hookSpecificOutput"]["permissionDecision"], "allow");
    refusal(&gate("dropdb shop").await);
}
