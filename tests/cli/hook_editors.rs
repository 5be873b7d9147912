//! VS Code and Cursor, which run the hooks that were installed for other agents.
//!
//! The calls have the fields of VS Code's `runInTerminalTool.ts`, and those that `@cursor/sdk`
//! 1.0.18 sends. Neither editor runs its agent without an account.

use approval_client::proto::context::context;
use regex::Regex;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    fixture::Fixture,
    harness::Caller,
    hook::{HELD_MESSAGE, hook, tool_call},
    program::{CommandOutput, Person, run},
};
use tokio::process::Command;

use super::hook::{refusal, server};

const DESTROY: &str = "DB_PASSWORD=hunter22 terraform destroy";

struct Editor {
    hooks: Value,
    alice: Caller,
    state: TempDir,
    _agent: Person,
}

impl Editor {
    async fn with_hooks_of(agent: &str, options: &[&str]) -> Self {
        let Fixture { server, alice, .. } = server().await;
        let person = Person::of("backend", server.address);
        let install = ["hook", "install", agent, "--workspace=prod", "--user=sam", "--wait=0s"];
        let printed = run(person.command(&[&install[..], options, &["--print"]].concat())).await;
        let hooks = serde_json::from_str::<Value>(&printed.out).unwrap()["hooks"].take();
        Self { hooks, alice, state: TempDir::new().unwrap(), _agent: person }
    }

    /// Runs an event's hook, whatever its matcher says.
    async fn run(&self, event: &str, input: &Value) -> CommandOutput {
        let entry = &self.hooks[event][0];
        let line = entry["bash"].as_str().or(entry["hooks"][0]["command"].as_str()).unwrap();
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", line]).env_clear().env("XDG_STATE_HOME", self.state.path());
        hook(shell, &input.to_string()).await
    }

    /// Panics unless the call is either allowed or held.
    async fn allows(&self, call: &Value) -> bool {
        let ran = self.run("PreToolUse", call).await;
        assert!(ran.code == Some(0) || refusal(&ran).starts_with(HELD_MESSAGE), "{ran:?}");
        ran.code == Some(0)
    }

    /// Approves the newest request, and returns its context.
    async fn approve(&self) -> Value {
        let approval = self.alice.approve(&self.alice.newest().await.id).await;
        assert_eq!(approval.action, "run_command");
        let context = context(&approval.context.unwrap()).unwrap();
        assert!(!context.as_str().contains("hunter22"), "{}", context.as_str());
        context.as_str().parse().unwrap()
    }
}

fn in_terminal(command: &str, why: &str) -> Value {
    let input =
        json!({ "command": command, "explanation": why, "goal": why, "isBackground": false });
    tool_call("run_in_terminal", input)
}

fn in_cursor(tool: &str, input: Value) -> Value {
    json!({
        "hook_event_name": "preToolUse", "cursor_version": "2026.09.02", "session_id": "s1",
        "workspace_roots": ["/srv/shop"], "tool_name": tool, "tool_input": input,
    })
}

fn in_cursors_shell(command: &str, cwd: &str) -> Value {
    let mut call = in_cursor("Shell", json!({ "command": command, "cwd": cwd, "timeout": 30_000 }));
    call["cwd"] = cwd.into();
    call
}

#[tokio::test]
async fn vs_code_holds_only_dangerous_commands_and_masks_them() {
    for (agent, options) in [("copilot", &[][..]), ("claude", &[]), ("copilot", &["--tool=^mcp_"])]
    {
        let editor = Editor::with_hooks_of(agent, options).await;
        let mut read = tool_call("read_file", json!({ "filePath": "/srv/a" }));
        assert!(editor.allows(&read).await);
        read.as_object_mut().unwrap().remove("cwd");
        assert!(editor.allows(&read).await, "no directory is open");
        assert!(editor.allows(&in_terminal("ls", "look")).await);

        assert!(!editor.allows(&in_terminal(DESTROY, "tidy up")).await);
        assert!(editor.alice.newest().await.reason.ends_with(": tidy up"));
        assert_eq!(editor.approve().await["input"], json!({ "isBackground": false }));
        assert!(editor.allows(&in_terminal(DESTROY, "second attempt")).await);

        let typed =
            |text: &str| tool_call("send_to_terminal", json!({ "id": "1", "command": text }));
        assert!(editor.allows(&typed("y")).await);
        assert!(!editor.allows(&typed(DESTROY)).await);
    }
}

#[tokio::test]
async fn cursor_holds_dangerous_commands_and_selected_tools() {
    let editor = Editor::with_hooks_of("claude", &["--tool=^Write$"]).await;
    assert!(editor.allows(&in_cursor("Read", json!({ "file_path": "a" }))).await);
    assert!(!editor.allows(&in_cursor("Write", json!({ "file_path": "a" }))).await);
    assert!(editor.allows(&in_cursors_shell("ls", "")).await);

    for (cwd, shown) in [("", "/srv/shop"), ("infra", "/srv/shop"), ("/srv/infra", "/srv/infra")] {
        let destroy = in_cursors_shell(DESTROY, cwd);
        assert!(!editor.allows(&destroy).await);
        let context = editor.approve().await;
        assert_eq!(context["cwd"], shown);
        assert_eq!(context["input"], json!({ "cwd": cwd }));
        assert!(editor.allows(&destroy).await);
    }

    for mut call in [in_cursors_shell(DESTROY, ""), in_cursor("Write", json!({}))] {
        call["workspace_roots"] = json!([]);
        assert!(refusal(&editor.run("PreToolUse", &call).await).contains("`cwd` is empty"));
    }
}

#[tokio::test]
async fn default_hook_matches_cursors_shell_and_does_not_block_the_end_of_its_turn() {
    let editor = Editor::with_hooks_of("claude", &["--resume-within=20s"]).await;
    let matcher = editor.hooks["PreToolUse"][0]["matcher"].as_str().unwrap();
    assert!(Regex::new(matcher).unwrap().is_match("Shell"), "{matcher}");

    // A hook that waited for this request would exit with 2, as it does for Claude Code.
    assert!(!editor.allows(&in_cursors_shell(DESTROY, "")).await);
    editor.approve().await;
    let mut stop = json!({ "session_id": "s1", "cursor_version": "2026.09.02" });
    assert_eq!(editor.run("Stop", &stop).await.code, Some(0));
    stop.as_object_mut().unwrap().remove("cursor_version");
    assert_eq!(editor.run("Stop", &stop).await.code, Some(2));
}
