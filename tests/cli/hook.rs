//! `hook`: a coding agent runs a command only if the hook ends with 0.

use std::time::{Duration, Instant};

use approval_client::proto::{Decision, context::context};
use serde_json::{Value, json};
use test_support::{
    documents::read,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, binding},
    hook::{HELD_MESSAGE, TEAM_RULES, actions, call, hook, tool_call},
    poll::Wait,
    program::{CommandOutput, Dev, Person, bare, run},
    server::policy_text,
    snapshot::assert_snapshot,
};
use tokio::process::Command;

use super::short;

/// Checks that the output is a refusal that every agent understands, and returns its reason.
pub(super) fn refusal(ran: &CommandOutput) -> &str {
    let reason = ran.err.trim_end();
    let expected = json!({
        "decision": "block",
        "reason": reason,
        "permissionDecision": "deny",
        "permissionDecisionReason": reason,
        "cancel": true,
        "errorMessage": reason,
        "systemMessage": reason,
    });
    assert_eq!(ran.code, Some(2));
    assert_eq!(serde_json::from_str(&ran.out).ok(), Some(expected));
    reason
}

pub(super) async fn server() -> Fixture {
    let policy = format!("{}\n{}", policy_text(), actions());
    Fixture::start_with(|server| server.policy(&policy).inbox()).await
}

#[tokio::test]
async fn a_command_runs_only_with_an_approval_and_once() {
    let Fixture { server, alice, .. } = server().await;
    let agent = Person::of("backend", server.address);
    let ask = async |id: &str, wait: &str| {
        let mut command = agent.command(&["hook", "--workspace", "prod", "--wait", wait]);
        command.env("USER", "somebody-else");
        hook(command, &call("terraform destroy", id)).await
    };
    let pending = async || {
        let listed = alice.listed().await;
        listed.into_iter().next().unwrap()
    };
    let held = ask("t1", "0s").await;
    let approval = pending().await;
    assert!(
        refusal(&held).starts_with(HELD_MESSAGE) && held.err.contains(short(&approval)),
        "{held:?}"
    );
    let first_line = held.err.lines().next().unwrap();
    assert!(first_line.ends_with(&format!("/approvals/{}", approval.id)), "{held:?}");
    assert!(held.err.contains("Do not repeat it now"), "{held:?}");
    assert_eq!(approval.action.as_str(), "run_command");
    assert_eq!(approval.workspace_id.as_str(), "prod");
    let title = &approval.title;
    assert!(
        title.starts_with("terraform destroy, in ") && title.ends_with(", for prod"),
        "{title}"
    );
    let host = nix::unistd::gethostname().unwrap();
    assert_eq!(approval.reason, format!("From {}: as asked", host.display()));
    let mut user = Command::new("id");
    user.arg("-un");
    let user = run(user).await;
    assert_eq!(approval.on_behalf_of, user.out.trim());
    let context = context(&approval.context.unwrap()).unwrap();
    assert_eq!(context.as_str(), r#"{"command":"terraform destroy","cwd":"/srv","tool":"Bash"}"#);

    alice.approve(&approval.id).await;
    let allowed = ask("t2", "0s").await;
    assert_eq!(allowed.code, Some(0));
    assert_eq!(allowed.err.as_str(), "");
    let comment = "This call was approved.\nAn approver wrote:\n> as discussed";
    let output = json!({ "hookEventName": "PreToolUse", "additionalContext": comment });
    assert_eq!(allowed.out, format!("{}\n", json!({ "hookSpecificOutput": output })));
    assert_eq!(ask("t3", "0s").await.code, Some(2), "once");

    let decide = async { alice.approve(&pending().await.id).await };
    let (allowed, _) = tokio::join!(ask("t4", "2h"), decide);
    assert_eq!(allowed.code, Some(0), "it waits: {allowed:?}");

    ask("t5", "0s").await;
    alice.deny(&pending().await.id).await;
    let denied = ask("t6", "0s").await;
    assert!(refusal(&denied).starts_with("Denied. Do not repeat it"), "{denied:?}");
    assert!(refusal(&denied).ends_with("An approver wrote:\n> as discussed"), "{denied:?}");
}

/// A server, and an agent whose hook does not wait for decisions.
struct Session {
    agent: Person,
    alice: Caller,
}

impl Session {
    async fn start() -> Self {
        let Fixture { server, alice, .. } = server().await;
        let agent = Person::of("backend", server.address);
        Self { agent, alice }
    }

    /// Whether the hook allows the call. Panics unless it is either allowed or held.
    async fn allows(&self, call: impl ToString) -> bool {
        let command = self.agent.command(&["hook", "--workspace", "prod", "--wait", "0s", "--all"]);
        let ran = hook(command, &call.to_string()).await;
        assert!(
            ran.code == Some(0) || ran.code == Some(2) && ran.err.starts_with(HELD_MESSAGE),
            "{ran:?}"
        );
        ran.code == Some(0)
    }

    /// Requests and approves the call. Returns the context that the approver saw.
    async fn approve(&self, call: impl ToString) -> Value {
        assert!(!self.allows(call).await);
        let newest = self.alice.newest().await;
        self.alice.approve(&newest.id).await;
        let context = context(&newest.context.unwrap()).unwrap();
        serde_json::from_str(context.as_str()).unwrap()
    }
}

#[tokio::test]
async fn repeated_tool_call_id_does_not_reuse_an_approval() {
    let session = Session::start().await;
    let call = call("terraform destroy", "Bash:0");
    session.approve(&call).await;
    assert!(session.allows(&call).await);
    assert!(!session.allows(&call).await, "the approval is used");
}

#[tokio::test]
async fn tool_call_id_of_any_length_is_accepted() {
    let session = Session::start().await;
    let call = call("terraform destroy", &"x".repeat(5_000));
    session.approve(&call).await;
    assert!(session.allows(&call).await);
}

#[tokio::test]
async fn approval_covers_the_tool_the_directory_and_the_whole_input() {
    let session = Session::start().await;
    let input = json!({ "command": "make clean", "dir_path": "staging", "description": "tidy up" });
    let approved = tool_call("run_shell_command", input);
    let expected = json!({
        "tool": "run_shell_command",
        "cwd": "/srv",
        "command": "make clean",
        "input": { "dir_path": "staging" },
    });
    assert_eq!(session.approve(&approved).await, expected);

    let changed = |change: fn(&mut Value)| {
        let mut call = approved.clone();
        change(&mut call);
        call
    };
    for other in [
        changed(|call| call["tool_input"]["dir_path"] = "production".into()),
        changed(|call| call["tool_input"]["is_background"] = true.into()),
        changed(|call| call["tool_input"]["cwd"] = "/srv".into()),
        changed(|call| call["tool_name"] = "Bash".into()),
        changed(|call| call["cwd"] = "/srv/production".into()),
    ] {
        assert!(!session.allows(&other).await, "{other}");
    }
    let reworded = changed(|call| {
        call["tool_input"]["description"] = "second attempt".into();
        call["tool_input"]["timeout"] = 60_000.into();
        call["tool_input"]["risk"] = true.into();
    });
    assert!(session.allows(reworded).await);
}

#[tokio::test]
async fn description_and_timeout_of_other_tools_are_covered() {
    let session = Session::start().await;
    let input = |description: &str, timeout: u32| json!({ "command": "create", "description": description, "timeout": timeout });
    let note = |description, timeout| tool_call("mcp__shop__add_note", input(description, timeout));
    let expected = json!({ "tool": "mcp__shop__add_note", "cwd": "/srv", "input": input("a", 1) });
    assert_eq!(session.approve(note("a", 1)).await, expected);
    assert!(!session.allows(note("b", 1)).await);
    assert!(!session.allows(note("a", 2)).await);
    assert!(session.allows(note("a", 1)).await);
}

#[tokio::test]
async fn filter_skips_only_valid_calls_of_shell_tools() {
    let session = Session::start().await;
    let list = call("ls", "t");
    let write = tool_call("Write", json!({ "file_path": "a", "command": "ls" })).to_string();

    for (input, code, message) in [
        (list.clone(), 0, ""),
        (list.must_replace("/srv", ""), 2, "`cwd` is empty"),
        (list.must_replace("/srv", " "), 2, "`cwd` is empty"),
        (list.must_replace("Bash", ""), 2, "`tool_name` is empty"),
        (
            list.must_replace(r#""command""#, r#""command":"terraform","command""#),
            2,
            "duplicate field",
        ),
        (write, 2, HELD_MESSAGE),
        (format!("\u{feff}{list}"), 0, ""),
        (list.must_replace("PreToolUse", "PostToolUse"), 2, "not a pre-tool event"),
        (list.must_replace("hook_event_name", "event"), 2, "`hook_event_name`"),
        (list.must_replace("Bash", "Monitor"), 0, ""),
        (list.must_replace("Bash", "PowerShell"), 2, "ls, for prod"),
        (call("git reset --hard", "t"), 2, HELD_MESSAGE),
        (call("terraform", "t").must_replace("Bash", "Monitor"), 2, "terraform, for prod"),
    ] {
        let arguments = ["hook", "--workspace", "prod", "--wait", "0s", "--rules", TEAM_RULES];
        let ran = hook(session.agent.command(&arguments), &input).await;
        assert_eq!(ran.code, Some(code), "{input}: {ran:?}");
        assert!(ran.err.contains(message), "{input}: {ran:?}");
    }
}

#[tokio::test]
async fn tool_option_selects_other_tools_but_no_shell_commands() {
    let session = Session::start().await;
    let arguments = ["--user", "sam", "--tool", "^Write$|^mcp__", "--rules", TEAM_RULES];
    let arguments = [&["hook", "--workspace", "prod", "--wait", "0s"], &arguments[..]].concat();

    for (tool, command, action) in [
        ("Read", "terraform", None),
        ("Bash", "Write", None),
        ("Bash", "terraform", Some("run_command")),
        ("Write", "ls", Some("use_tool")),
        ("mcp__shop__add_note", "ls", Some("use_tool")),
    ] {
        let call = tool_call(tool, json!({ "command": command })).to_string();
        let ran = hook(session.agent.command(&arguments), &call).await;
        assert_eq!(ran.code, Some(if action.is_some() { 2 } else { 0 }), "{tool}: {ran:?}");

        let Some(action) = action else { continue };
        let newest = session.alice.newest().await;
        assert_eq!(newest.action.as_str(), action);
        assert_eq!(newest.on_behalf_of.as_str(), "sam");
        assert!(newest.title.contains(if tool == "Bash" { command } else { tool }), "{newest:?}");
    }
}

#[tokio::test]
async fn invalid_description_does_not_prevent_a_request() {
    let session = Session::start().await;
    let input = json!({ "command": "make clean", "description": "why\0".repeat(1_000) });
    session.approve(tool_call("Bash", input)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn without_a_valid_answer_the_command_is_blocked() {
    let gone = ["hook", "--server", "127.0.0.1:1", "--workspace", "prod"];
    let delete = call("kubectl delete ns a", "t");
    let list = call("ls", "t");
    let no_command = tool_call("Bash", json!({ "path": "a" })).to_string();
    for (arguments, input, code, words) in [
        (&["--wait", "0s"][..], delete.as_str(), 2, "cannot be reached"),
        (&["--token-file", "/nowhere"], &list, 0, ""),
        (&["--skip", "kubernetes-delete"], &delete, 0, ""),
        (&["--skip", "unknown"], &list, 2, "no such rule"),
        (&["--all", "--rules", TEAM_RULES], &list, 2, "cannot be used with"),
        (&["--rules", "tests/support/src/team-rules.toml"], &list, 2, "must be absolute"),
        (&["--rules", "/dev/null"], &list, 2, "not a regular file"),
        (&["--rules", concat!(env!("CARGO_WORKSPACE_DIR"), "Cargo.toml")], &list, 2, "unknown key"),
        (&["--rules", "/nowhere"], &list, 2, "cannot use --rules /nowhere"),
        (&["--wait", "25h"], &delete, 2, "24h"),
        (&["--what"], &delete, 2, "--what"),
        (&["--help"], &delete, 2, "--help cannot be combined"),
        (&["--token-file", "/nowhere"], &delete, 2, "/nowhere"),
        (&["--rules", TEAM_RULES], "", 2, "not a valid tool call"),
        (&["--rules", TEAM_RULES], &no_command, 2, "`command`"),
    ] {
        let mut command = bare(&[&gone[..], arguments].concat());
        command.env("APPROVAL_AUTHORITY_TOKEN", "a-token");
        let ran = hook(command, input).await;
        assert_eq!(ran.code, Some(code), "{arguments:?}: {ran:?}");
        assert!(code == 0 || refusal(&ran).contains(words), "{arguments:?}: {ran:?}");
    }
    assert_eq!(run(bare(&["hook"])).await.code, Some(2), "without a workspace");

    // No thread can have a stack of this size, so the hook panics.
    let mut panics = bare(&gone);
    panics.env("RUST_MIN_STACK", (1_u64 << 60).to_string());
    let ran = hook(panics, &delete).await;
    assert!(refusal(&ran).contains("panicked"), "{ran:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn guides_hook_works_with_dev_and_its_token_cannot_approve() {
    let dev = Dev::start_fresh().await;
    let guide = read("docs/guides/coding-agents.md");
    let install = guide.lines().find(|line| line.contains("$AGENT_TOKEN_FILE")).unwrap();
    let environment = dev.environment();
    let home = tempfile::tempdir().unwrap();
    let shell = |line: &str| {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", line]).env_clear().env("HOME", home.path());
        shell
    };
    let installed = run(shell(&format!("{environment}; {install} --wait 0s"))).await;
    assert_eq!(installed.code, Some(0));
    assert_eq!(installed.err.as_str(), "");
    let settings = std::fs::read(home.path().join(".claude/settings.json")).unwrap();
    let settings: Value = serde_json::from_slice(&settings).unwrap();
    let line = settings["hooks"]["PreToolUse"][0]["hooks"][0]["command"].as_str().unwrap();
    let ask = async |id: &str| hook(shell(line), &call("terraform apply", id)).await;
    let held = ask("t1").await;
    assert_eq!(held.code, Some(2), "{held:?}");
    let alice = dev.caller("alice").await;
    let listed = alice.listed().await;
    let id = &listed[0].id;
    let agent = dev.caller("coding-agent").await;
    let own = agent.decide(id, Decision::Approve).await;
    assert_eq!(own.unwrap_err().code(), tonic::Code::PermissionDenied);
    alice.approve(id).await;
    assert_eq!(ask("t2").await.code, Some(0));

    assert_eq!(hook(shell(line), &call("ls", "t3")).await.code, Some(0));
    let uninstall = format!("{environment}; approvalctl hook uninstall claude");
    assert!(run(shell(&uninstall)).await.out.starts_with("Removed"));
}

#[tokio::test]
async fn hook_test_explains_a_command_offline() {
    let mut printed = String::new();

    for (arguments, code) in [
        (&["rm -rf dist"][..], 0),
        (&["--skip", "infra-apply", "terraform apply"], 0),
        (&["git fetch && git reset --hard && DB_PASSWORD=hunter22 terraform apply"], 3),
        (&["--rules", "tests/support/src/team-rules.toml", "make deploy"], 3),
        (&["echo 'a"], 3),
    ] {
        let mut command = bare(&[&["hook", "test"], arguments].concat());
        command.current_dir(env!("CARGO_WORKSPACE_DIR"));
        let ran = run(command).await;
        assert_eq!(ran.code, Some(code), "{arguments:?}");
        assert_eq!(ran.err.as_str(), "", "{arguments:?}");
        printed += &format!("{arguments:?}\n{}\n", ran.out);
    }

    assert_snapshot!("hook_test", printed);
}

#[tokio::test]
async fn model_reads_the_reason_of_a_refusal() {
    let Fixture { database, server, .. } = server().await;
    let never = r#"
        [[actions.run_command.refuse]]
        when = "true"
        reason = "use the pipeline"
"#;
    let policy = format!("{}\n{}{never}", policy_text(), actions());
    server.reload(&policy, &test_support::server::tokens_text()).await;
    let agent = Person::of("backend", server.address);
    let command = agent.command(&["hook", "--workspace", "prod"]);
    let ran = hook(command, &call("terraform destroy", "t1")).await;
    let reason = refusal(&ran);
    assert!(reason.contains("use the pipeline") && reason.contains("work around it"), "{reason}");
    assert_eq!(database.count("SELECT count(*) FROM approval_authority.events").await, 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn hook_reports_the_progress_and_names_the_workspaces_of_its_token() {
    let policy = policy_text().add_key("actions.run_command", inline("{ approvals_required = 2 }"))
        + &binding("requester", "stranger", "workspaces = [\"team\"]");
    let Fixture { server, alice, .. } = Fixture::with_policy(&policy).await;
    let agent = Person::of("stranger", server.address);
    let ask = async |workspace: &str, line: &str, wait: Duration| {
        let wait = format!("{}s", wait.as_secs());
        let command = agent.command(&["hook", "--workspace", workspace, "--wait", &wait]);
        hook(command, &call(line, "t1")).await
    };
    let wrong = ask("taem", "dropdb shop", Duration::ZERO).await;
    assert!(refusal(&wrong).contains("can request in team"), "{wrong:?}");

    let approve_new_request = async || {
        let wait = Wait::until("a new request arrives");
        loop {
            let approvals = alice.listed().await;
            match approvals.iter().find(|approval| approval.verdicts.is_empty()) {
                Some(approval) => {
                    alice.approve(&approval.id).await;
                    break Instant::now();
                }
                None => wait.pause().await,
            }
        }
    };
    // The verdict must arrive during the wait, so a busy machine tries again with a longer one.
    let mut wait = Duration::from_secs(1);
    let (line, waited) = loop {
        let line = format!("dropdb shop{}", wait.as_secs());
        let earliest_end = Instant::now() + wait;
        let (waited, verdict_time) = tokio::join!(ask("team", &line, wait), approve_new_request());
        if verdict_time < earliest_end {
            break (line, waited);
        }
        wait *= 2;
    };
    for held in [waited, ask("team", &line, Duration::ZERO).await] {
        assert!(refusal(&held).contains("; 1 of 2 approvals"), "{held:?}");
    }
}
