//! An approval of a Git command covers the branch on which it starts.

use std::{fs, os::unix::fs::symlink};

use approval_client::proto::{Approval, ApprovalState, Decision, context::context};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    fixture::Fixture,
    harness::Caller,
    hook::{HELD_MESSAGE, actions, hook, tool_call},
    poll::until_some,
    program::{CommandOutput, Person, run},
    server::{TestServer, policy_text, tokens_text},
};
use tokio::process::Command;

use super::hook::{refusal, server};

const PUSH: &str = "git push --force";

/// An agent in a repository that is on the branch `feature`.
struct Checkout {
    repository: TempDir,
    agent: Person,
    alice: Caller,
    server: TestServer,
}

impl Checkout {
    async fn new() -> Self {
        let Fixture { server, alice, .. } = server().await;
        let checkout = Self {
            repository: tempfile::tempdir().unwrap(),
            agent: Person::of("backend", server.address),
            alice,
            server,
        };
        checkout.git("init --initial-branch main").await;
        checkout
            .git("-c user.name=Sam -c user.email=sam@example.com commit --allow-empty -m a")
            .await;
        checkout.git("switch --create feature").await;
        checkout
    }

    async fn git(&self, arguments: &str) {
        let mut git = Command::new("git");
        git.args(arguments.split(' ')).current_dir(&self.repository);
        git.env_clear().env("GIT_DEFAULT_REF_FORMAT", "files");
        let ran = run(git).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }

    async fn ask(&self, input: Value, wait: &str) -> CommandOutput {
        let mut call = tool_call("Bash", input);
        call["cwd"] = json!(self.repository.path());
        let command = self.agent.command(&["hook", "--workspace", "prod", "--all", "--wait", wait]);
        hook(command, &call.to_string()).await
    }

    async fn push(&self, wait: &str) -> CommandOutput {
        self.ask(json!({ "command": PUSH }), wait).await
    }

    /// Waits if there is no request yet.
    async fn newest(&self) -> Approval {
        until_some("a request arrives", async || self.alice.listed().await.into_iter().next()).await
    }
}

#[tokio::test]
#[ignore = "needs Git"]
async fn approval_works_only_on_its_branch() {
    let checkout = Checkout::new().await;
    checkout.push("0s").await;
    let request = checkout.newest().await;
    assert!(!request.reason.contains("feature"), "{request:?}");
    checkout.alice.approve(&request.id).await;

    checkout.git("switch main").await;
    assert!(refusal(&checkout.push("0s").await).starts_with(HELD_MESSAGE));
    checkout.git("switch feature").await;
    assert_eq!(checkout.push("0s").await.code, Some(0));
}

#[tokio::test]
#[ignore = "needs Git"]
async fn checkout_during_the_wait_refuses_the_call_and_consumes_nothing() {
    for (decision, message, state) in [
        (Decision::Approve, "the Git branch changed", ApprovalState::Approved),
        (Decision::Deny, "Denied. Do not repeat it", ApprovalState::Denied),
    ] {
        let checkout = Checkout::new().await;
        let switch_and_decide = async {
            let request = checkout.newest().await;
            checkout.git("switch main").await;
            checkout.alice.decide(&request.id, decision).await.unwrap();
        };
        let (ran, ()) = tokio::join!(checkout.push("2h"), switch_and_decide);
        assert!(refusal(&ran).contains(message), "{ran:?}");
        assert_eq!(checkout.newest().await.state(), state);
    }
}

#[tokio::test]
#[ignore = "needs Git"]
async fn line_with_the_word_git_has_the_branch_of_its_starting_directory() {
    let checkout = Checkout::new().await;
    let root = checkout.repository.path();
    checkout.git("worktree add -b fix worktree").await;
    fs::create_dir(root.join("worktree/src")).unwrap();
    symlink("worktree/src", root.join("link")).unwrap();
    fs::create_dir_all(root.join("unreadable/.git")).unwrap();

    for (command, directory, expected) in [
        (PUSH, "", Some("feature")),
        ("sh -c 'make&&/usr/bin/git push'", "", Some("feature")),
        ("cat digit .gitignore", "", None),
        (PUSH, "worktree", Some("fix")),
        (PUSH, "link", Some("fix")),
        (PUSH, "/", None),
    ] {
        let held = checkout.ask(json!({ "command": command, "workdir": directory }), "0s").await;
        assert!(refusal(&held).starts_with(HELD_MESSAGE), "{held:?}");
        let sent = context(&checkout.newest().await.context.unwrap()).unwrap();
        let sent: Value = sent.as_str().parse().unwrap();
        assert_eq!(sent["starting_branch"].as_str(), expected, "{command} in {directory}");
    }

    let refused = checkout.ask(json!({ "command": PUSH, "workdir": "unreadable" }), "0s").await;
    assert!(refusal(&refused).contains("cannot read the Git branch"), "{refused:?}");
}

#[tokio::test]
#[ignore = "needs Git"]
async fn case_allows_a_git_command_only_if_it_lists_the_branch() {
    let checkout = Checkout::new().await;
    for (fields, code) in [("'cwd', 'tool'", 2), ("'cwd', 'tool', 'starting_branch'", 0)] {
        let case = format!(
            r#"[[actions.run_command.cases]]
            when = "context.command == '{PUSH}'"
            allow = true
            extra_fields = [{fields}]"#
        );
        let policy = [policy_text(), actions(), case].join("\n") + "\n";
        checkout.server.reload(&policy, &tokens_text()).await;
        assert_eq!(checkout.push("0s").await.code, Some(code), "{fields}");
    }
}
