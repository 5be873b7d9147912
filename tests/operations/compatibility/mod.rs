//! The promises of docs/reference/compatibility.md: this version reads what earlier releases have
//! written.
//!
//! If a test here fails, fix the code. The fixtures of a release never change.

mod directories;
mod fixture;
mod real_upgrade;
mod releases;
mod tables;

use std::{fs, process::Stdio, time::Duration};

use approval_authority::config::Config;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    database::{Database, installation},
    edit::Edit,
    hook::{TEAM_RULES, hook},
    program::{self, Token, bare, run},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

use self::fixture::{Fixture, assert_success, run_in};

/// The exit codes of `approvalctl require`.
const ALLOWED: Option<i32> = Some(0);
const HELD: Option<i32> = Some(3);
const REFUSED: Option<i32> = Some(5);

/// Fields whose values are wording for people, which may change.
const WORDING: [&str; 2] = ["title", "notices"];

fn parse(text: &str) -> Value {
    serde_json::from_str(text).expect(text)
}

/// Asserts that `new` is `old`, except for added fields.
fn assert_extends(new: &Value, old: &Value, path: &str) {
    match (new, old) {
        (Value::Object(_), Value::Object(fields)) => {
            for (name, old) in fields.iter().filter(|(name, _)| !WORDING.contains(&name.as_str())) {
                assert_extends(&new[name], old, &format!("{path}.{name}"));
            }
        }
        (Value::Array(new), Value::Array(old)) if new.len() == old.len() => {
            for (index, (new, old)) in new.iter().zip(old).enumerate() {
                assert_extends(new, old, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(new, old, "{path}"),
    }
}

/// The other tests would also pass without any fixtures.
#[tokio::test]
async fn current_schema_has_fixtures() {
    let version = "SELECT max(version)::bigint FROM approval_authority.schema_history";
    let current = Database::new().await.count(version).await;

    let mut recorded = Vec::new();
    for fixture in Fixture::all() {
        recorded.push(fixture.load_dump().await.count(version).await);
    }

    assert!(recorded.contains(&current), "run `make fixtures`: no {current} in {recorded:?}");
}

#[tokio::test]
async fn approvals_events_and_cursors_read_as_before() {
    for fixture in Fixture::all() {
        let upgraded = fixture.upgrade().await;
        let viewer = upgraded.person("viewer");
        let listed = viewer.runs(&["list", "--output", "json"]).await;
        assert_success(&listed);
        assert_extends(&parse(&listed.out), &fixture.approvals(), "approvals.json");

        let log = fixture.read("events.jsonl");
        let mut recorded = log.lines().map(parse).filter(|line| line["event"].is_object());
        let first = recorded.next().unwrap();
        let cursor = format!("--after={}", first["cursor"].as_str().unwrap());
        let mut watch = viewer.command(&["watch", &cursor, "--output", "json"]);
        let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
        for old in recorded {
            let mut new = Value::Null;
            while !new["event"].is_object() {
                let line = timeout(Duration::from_secs(30), lines.next_line()).await;
                new = parse(&line.unwrap().unwrap().unwrap());
            }
            assert_extends(&new["event"], &old["event"], "events.jsonl");
        }

        assert_success(&upgraded.audit("default").await);
        let erased = upgraded.audit("erased").await;
        assert_eq!(erased.code, Some(3), "verified with limits: {erased:?}");
    }
}

#[tokio::test]
async fn earlier_decisions_still_apply() {
    for fixture in Fixture::all() {
        let upgraded = fixture.upgrade().await;
        let recorded = fixture.approvals();
        // The oldest approval in a workspace.
        let approval = |workspace: &str| {
            let all = recorded["approvals"].as_array().unwrap();
            all.iter().rfind(|approval| approval["workspaceId"] == workspace).expect(workspace)
        };
        let field = |workspace: &str, name: &str| approval(workspace)[name].as_str().expect(name);

        for (workspace, code, is_same_approval) in [
            ("approved", ALLOWED, true),
            ("approved", HELD, false),
            ("pending", HELD, true),
            ("denied", REFUSED, true),
            ("lifted", HELD, false),
            ("revoked", HELD, false),
            ("stopped", REFUSED, false),
        ] {
            let action = field(workspace, "action");
            let context = &approval(workspace)["context"];
            let output = upgraded.require(workspace, action, context).await;
            let outcome = (output.code, output.out.contains(field(workspace, "id")));
            assert_eq!(outcome, (code, is_same_approval), "{workspace}: {output:?}");
        }

        // Alice's verdict counts towards the quorum of two.
        let id = field("half-approved", "id");
        let hash = field("half-approved", "requestHash");
        let bob = upgraded.person("bob");
        assert_success(&bob.runs(&["approve", id, "--request-hash", hash]).await);
        let context = &approval("half-approved")["context"];
        assert_success(&upgraded.require("half-approved", "refund", context).await);

        // 2000 of the budget's 3000 are used.
        for (amount, code) in [(1001, HELD), (1000, ALLOWED)] {
            let context = json!({"amount": amount, "currency": "EUR"});
            let output = upgraded.require("w1", "refund", &context).await;
            assert_eq!(output.code, code, "{output:?}");
        }

        let next = json!({"service": "api", "version": 43});
        assert_eq!(upgraded.require("series", "deploy", &next).await.code, HELD);
        let output = bob.runs(&["list", "--limit", "1", "--output", "json"]).await;
        let last_run = &parse(&output.out)["approvals"][0]["series"]["lastRun"];
        assert!(last_run.is_object(), "{output:?}");
        assert_extends(last_run, &approval("series")["series"]["lastRun"], "the last run");

        for (workspace, outcome) in [
            ("proxy-approved", "200"),
            ("proxy-approved", "403 pending_approval"),
            ("proxy-denied", "403 denied"),
        ] {
            let uri = format!("/workspaces/{workspace}?force=true&code=1234");
            assert_eq!(upgraded.check("DELETE", &uri).await, outcome, "{workspace}");
        }

        assert_success(&upgraded.audit("default").await);
    }
}

#[tokio::test]
async fn policy_decides_as_before() {
    let refund = |amount: u32| json!({"amount": amount, "currency": "EUR"});

    for fixture in Fixture::all() {
        let upgraded = fixture.upgrade().await;

        for (action, context, code, quorum) in [
            ("refund", refund(5), ALLOWED, None),
            ("refund", refund(2001), HELD, Some(1)),
            ("refund", refund(100_001), HELD, Some(2)),
            ("refund", refund(1_000_001), REFUSED, None),
            ("run_command", json!({"command": "git push --force"}), HELD, Some(1)),
            ("run_command", json!({"command": "terraform destroy"}), REFUSED, None),
            ("unlisted", json!({}), REFUSED, None),
        ] {
            let output = upgraded.require("w1", action, &context).await;
            let response: Value = serde_json::from_str(&output.out).unwrap_or_default();
            let outcome = (output.code, response["approval"]["approvalsRequired"].as_u64());
            assert_eq!(outcome, (code, quorum), "{action} {context}: {output:?}");
        }

        for (method, uri, outcome) in [
            ("GET", "/orgs", "200"),
            ("DELETE", "/workspaces/w1", "403 pending_approval"),
            ("DELETE", "/orgs/acme", "403 refused_by_policy"),
            ("PUT", "/unlisted", "403 refused"),
        ] {
            assert_eq!(upgraded.check(method, uri).await, outcome, "{method} {uri}");
        }
    }
}

/// A hook that fails refuses every command, and an upgrade does not rewrite the agent's settings.
#[tokio::test]
async fn installed_hook_still_holds_resumes_and_reports() {
    for fixture in Fixture::all() {
        let upgraded = fixture.upgrade().await;
        let state = TempDir::new().unwrap();
        let token = Token::of("backend");
        let settings = (fixture.read("claude-settings.json"))
            .must_replace("https://approvals.example.com", &upgraded.server.address.to_string())
            .must_replace("/etc/team-rules.toml", TEAM_RULES)
            .must_replace("/etc/agent.token", &token.path().display().to_string());
        let settings = parse(&settings);
        let hook = async |event: &str, command: &str| {
            let line = settings["hooks"][event][0]["hooks"][0]["command"].as_str().expect(event);
            let input = json!({
                "hook_event_name": event, "session_id": "s1", "tool_use_id": "c1", "cwd": "/srv",
                "tool_name": "Bash", "tool_input": {"command": command},
                "is_interrupt": event == "PostToolUseFailure",
            });
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", line]).env_clear().env("PATH", program::directory());
            shell.env("XDG_STATE_HOME", state.path());
            hook(shell, &input.to_string()).await
        };
        let alice = upgraded.person("alice");
        let newest = async || {
            let listed = alice.runs(&["list", "--limit", "1", "--output", "json"]).await;
            parse(&listed.out)["approvals"][0].take()
        };

        assert_success(&hook("PreToolUse", "ls").await);
        let held = hook("PreToolUse", "make release").await;
        assert!(held.code == Some(2) && held.err.contains("Waiting for approval"), "{held:?}");
        let approval = newest().await;
        let [id, hash] = ["id", "requestHash"].map(|name| approval[name].as_str().expect(name));
        assert_success(&alice.runs(&["approve", id, "--request-hash", hash]).await);
        let woken = hook("Stop", "").await;
        assert_eq!(woken.code, Some(2), "the agent resumes: {woken:?}");
        assert_success(&hook("PreToolUse", "make release").await);
        assert_success(&hook("PostToolUse", "ls").await);
        assert_success(&hook("PostToolUseFailure", "make release").await);
        assert_eq!(newest().await["result"], "OPERATION_RESULT_UNKNOWN");
    }
}

#[test]
fn configuration_loads() {
    for fixture in Fixture::all() {
        Config::load_without_environment(&fixture.0.join("all-keys.toml")).unwrap();
    }
}

#[tokio::test]
async fn receipt_verifies_unless_it_is_altered() {
    for fixture in Fixture::all() {
        let receipt = fixture.read("receipt.json");
        let key = fixture.read("evidence.pub");
        let dir = TempDir::new().unwrap();
        let file = dir.path().join("receipt.json");
        for (text, code) in [(receipt.clone(), 0), (receipt.must_replace("orders", "users"), 1)] {
            fs::write(&file, text).unwrap();
            let mut verify = bare(&["verify", "--key", key.trim(), "--passkeys"]);
            verify.arg(fixture.0.join("passkeys.json")).arg(&file);
            let output = run(verify).await;
            assert_eq!(output.code, Some(code), "{output:?}");
        }
    }
}

/// The fixtures are text, so this packs them in the layout that `backup` has had since 0.1.0.
#[tokio::test]
async fn backup_is_restored() {
    const PACK: &str = "\"$1/pg_dump\" -Fc -n approval_authority -f approvals.dump \"$2\" \
        && tar -czf restored/backup.tar.gz approvals.dump files/*";
    for fixture in Fixture::all() {
        let old = fixture.load().await;
        let new = Database::empty().await;
        let dir = TempDir::new().unwrap();
        let files = dir.path().join("files");
        let restored = dir.path().join("restored");
        fs::create_dir(&files).and_then(|()| fs::create_dir(&restored)).unwrap();
        fixture.copy_to(&files, &new);
        let mut pack = Command::new("sh");
        pack.args(["-c", PACK, "sh"]).arg(installation().bin()).arg(&old.owner_url);
        pack.current_dir(dir.path());
        assert_success(&run(pack).await);

        assert_success(&run_in(&restored, &["restore", "backup.tar.gz"]).await);
        let approvals = "SELECT count(*) FROM approval_authority.approvals";
        assert_eq!(new.count(approvals).await, old.count(approvals).await);
        let open = format!("{approvals} WHERE state IN ('PENDING', 'APPROVED')");
        assert_eq!(new.count(&open).await, 0, "a restore cancels open approvals");
    }
}
