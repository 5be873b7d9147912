//! `connect` on a laptop that already has hooks.

use serde_json::{Value, json};
use test_support::{
    edit::Edit,
    fixture::Fixture,
    harness::TestServer,
    hook::{HELD_MESSAGE, TEAM_RULES, call, hook, stdin, tool_call},
    program::{CommandOutput, Person, bare, run_with},
};
use tokio::process::Command;

use super::{
    hook::{refusal, server},
    hook_install::{CLAUDE_FILE, Home},
};

const CODEX_FILE: &str = ".codex/hooks.json";

async fn connect(home: &Home, server: &TestServer, options: &[&str]) -> CommandOutput {
    let mut command = bare(&["connect", &format!("http://{}", server.address), "--yes"]);
    command.args(["--workspace=laptop", "--user=kim", "--wait=0s"]).args(options);
    run_with(home.isolated(&command), stdin("backend-token-for-tests")).await
}

/// Claude Code's settings with these commands before a tool.
fn settings(matcher: Option<&str>, commands: &[&str]) -> String {
    let handlers: Vec<Value> =
        commands.iter().map(|command| json!({ "type": "command", "command": command })).collect();
    json!({ "hooks": { "PreToolUse": [{ "matcher": matcher, "hooks": handlers }] } }).to_string()
}

fn claudes_gate(home: &Home) -> Value {
    let mut settings: Value = serde_json::from_str(&home.read(CLAUDE_FILE)).unwrap();
    settings["hooks"]["PreToolUse"][0].take()
}

/// Runs Claude Code's installed gate. Panics unless the call is either allowed or held.
async fn holds(home: &Home, call: &str) -> bool {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", claudes_gate(home)["hooks"][0]["command"].as_str().unwrap()]);
    let ran = hook(home.isolated(&shell), call).await;
    assert!(ran.code == Some(0) || refusal(&ran).starts_with(HELD_MESSAGE), "{ran:?}");
    ran.code != Some(0)
}

async fn holds_tool(home: &Home, tool: &str) -> bool {
    holds(home, &tool_call(tool, json!({ "sql": "DELETE FROM orders" })).to_string()).await
}

#[tokio::test]
async fn connecting_again_keeps_the_gates() {
    let Fixture { server, alice, .. } = server().await;
    let home = Home::new();
    let person = Person::of("backend", server.address);
    home.install(&person, &["claude", "--tool=_write$", "--rules", TEAM_RULES, "--wait=0s"]).await;

    let ran = connect(&home, &server, &[]).await;

    assert!(ran.code == Some(0) && ran.out.contains("Updated the existing hook"), "{ran:?}");
    assert!(holds_tool(&home, "mcp__db__execute_sql_write").await);
    assert!(holds(&home, &call("make", "t1")).await);
    let request = alice.newest().await;
    assert_eq!(request.workspace_id, "laptop");
    assert_eq!(request.on_behalf_of, "kim");
}

#[tokio::test]
#[ignore = "slow"]
async fn connect_changes_only_the_binary_the_connection_the_workspace_and_the_user() {
    let Fixture { server, .. } = server().await;
    let person = Person::of("backend", server.address);
    let token = person.token.path().display().to_string();
    let ctl = test_support::program::ctl().canonicalize().unwrap().display().to_string();

    for (agent, file, options) in [
        ("claude", CLAUDE_FILE, &["--skip=git-discard", "--wait=5m", "--resume-within=1h"][..]),
        ("claude", CLAUDE_FILE, &["--skip-agent-prompt", "--resume-within=0s"]),
        ("codex", CODEX_FILE, &["--all", "--resume-within=10m"]),
        ("gemini", ".gemini/settings.json", &["--tool=^(a|b)$", "--tool=it's", "--wait=8h"]),
        ("qwen", ".qwen/settings.json", &["--rules", TEAM_RULES]),
        ("qwen", ".qwen/settings.json", &["--namespace=acme"]),
        ("copilot", ".copilot/hooks/approval-authority.json", &["--tool=^shop-"]),
        ("kimi", ".kimi-code/config.toml", &["--wait=570s", "--tool=Write"]),
    ] {
        let home = Home::new();
        home.install(&person, &[&[agent], options].concat()).await;
        let installed = home.read(file);
        home.write(file, &installed.must_replace(&ctl, "/removed/approvalctl"));

        let ran = connect(&home, &server, &[]).await;

        assert!(ran.code == Some(0) && !ran.err.contains("no longer"), "{agent}: {ran:?}");
        let stored = ran.out.lines().next().unwrap().trim_start_matches("Stored the token in ");
        let expected = installed
            .must_replace(&token, stored.trim_end_matches('.'))
            .must_replace("--workspace=prod --user=sam", "--workspace=laptop --user=kim");
        assert_eq!(home.read(file), expected);
    }
}

#[tokio::test]
async fn tool_option_adds_to_the_held_tools_once() {
    let Fixture { server, .. } = server().await;
    let home = Home::new();
    let by_hand = "approvalctl hook --workspace old --wait 0s || exit 2";
    home.write(CLAUDE_FILE, &settings(Some("Bash"), &[by_hand]));

    for pattern in ["(?i)^(write|edit)$", "execute_sql_write$"] {
        let ran = connect(&home, &server, &["--tool", pattern]).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }

    assert_eq!(claudes_gate(&home).get("matcher"), None, "the agent sends every tool");
    for tool in ["Write", "mcp__db__execute_sql_write", "db-execute_sql_write"] {
        assert!(holds_tool(&home, tool).await, "{tool}");
    }
    assert!(!holds_tool(&home, "mcp__db__execute_sql_read").await);

    let connected = home.read(CLAUDE_FILE);
    for (pattern, code) in [("execute_sql_write$", 0), ("a)|(b", 2)] {
        assert_eq!(connect(&home, &server, &["--tool", pattern]).await.code, Some(code));
        assert_eq!(home.read(CLAUDE_FILE), connected);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn unreadable_hook_is_left_alone_and_the_other_agents_are_connected() {
    let Fixture { server, .. } = server().await;
    let gate = |options: &str| format!("approvalctl hook --workspace old {options}");
    let for_shell = |command: &str| settings(Some("Bash"), &[command]);

    for (text, words) in [
        (for_shell(&gate("--from-the-future")), "unexpected argument"),
        (for_shell(&gate("--tool 'open")), "a quote is open"),
        (for_shell(&gate("--all 2>>log")), "unexpected argument"),
        (for_shell(&gate("--tool \"$TOOLS\"")), "shell variable"),
        (for_shell(&gate("--rules ~/rules.toml")), "must be absolute"),
        (for_shell(&gate("--rules /removed.toml")), "cannot use --rules"),
        (for_shell(&format!("env A=1 {}", gate("--all"))), "plain path"),
        (settings(Some("Bash|mcp__db__.*"), &[&gate("")]), "with its matcher"),
        (settings(None, &[&gate("")]), "with its matcher"),
        (settings(None, &[&gate("--all"), &gate("--tool=a")]), "more than once"),
        (for_shell(&gate("--all")) + ",", "was not changed"),
    ] {
        let home = Home::new();
        home.write(CLAUDE_FILE, &text);
        home.write(CODEX_FILE, "");

        let ran = connect(&home, &server, &[]).await;

        assert!(ran.code != Some(0) && ran.err.contains(words), "{text}: {ran:?}");
        assert!(ran.err.contains("cannot connect claude"), "{ran:?}");
        assert_eq!(home.read(CLAUDE_FILE), text);
        assert!(home.read(CODEX_FILE).contains("--workspace=laptop"), "{ran:?}");
    }
}

#[tokio::test]
async fn install_names_the_options_that_it_drops() {
    let Fixture { server, .. } = server().await;
    let home = Home::new();
    let person = Person::of("backend", server.address);
    let dropped_by = async |options: &[&str]| {
        let ran = home.install(&person, &[&["claude"], options].concat()).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        let lines = ran.err.lines();
        let options = lines.filter_map(|it| it.strip_prefix("Warning: The hook no longer has "));
        options.collect::<Vec<_>>().join(" ")
    };

    assert_eq!(dropped_by(&[]).await, "");
    let options = ["--tool=a", "--tool=b", "--all", "--wait=5m", "--resume-within=1h"];
    assert_eq!(dropped_by(&options).await, "");
    assert_eq!(dropped_by(&options).await, "");
    assert_eq!(dropped_by(&["--tool=b"]).await, "--tool=a --wait=300s --all --resume-within=3600s");

    for (options, dropped) in [
        ("--tool a --wait 1m --password=hunter2", "--tool --password"),
        ("--wait 30s", "matcher=Bash|Write --resume-within=0s"),
    ] {
        let by_hand = format!("approvalctl hook --workspace old {options}");
        home.write(CLAUDE_FILE, &settings(Some("Bash|Write"), &[&by_hand]));
        assert!(dropped_by(&[]).await.starts_with(dropped), "{options}");
    }
}
