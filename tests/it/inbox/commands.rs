//! Shell commands, as approvers see them.

use serde_json::json;

use super::{
    Site,
    reading::{Reader, check},
};
use crate::{
    cli::Person,
    harness::{id, request_with},
    policy::series::execute,
};

const POLICY: &str = r#"
[actions.run]
title = "{command}, for {workspace}"
fields = { command = "shell", cwd = "string", tool = "string" }
"#;

fn run(command: &str) -> approval_client::proto::RequireApprovalRequest {
    request_with("w1", "run", json!({ "command": command, "cwd": "/srv", "tool": "Bash" }))
}

#[tokio::test]
async fn page_and_terminal_name_and_mark_the_dangerous_commands() {
    let site = Site::with_policy(POLICY).await;
    let held = site.ask(run("cd prod && terraform destroy -auto-approve; dropdb a; ls")).await;
    let title = "terraform destroy -auto-approve, and 3 more commands (1 dangerous), for w1";
    assert_eq!(held.approval.as_ref().expect("pending").title, title);
    let warnings = [
        "Destroys infrastructure: terraform destroy -auto-approve",
        "Drops or empties a database or a table: dropdb a",
    ];

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = alice.read(&format!("/approvals/{}", id(&held))).await;
    check(&page, &warnings, &[]);
    check(&page, &["<span class=\"word\">-auto-approve;</span>"], &[]);
    assert_eq!(page.matches("highlighted\"><span class=\"gutter\"").count(), 2, "{page}");

    let shown = Person::of("alice", site.process.address).runs(&["show", &id(&held)]).await.out;
    check(&shown, &warnings, &[]);
    check(&shown, &[" | cd prod &&\n", "!| terraform destroy -auto-approve;\n", " | ls\n"], &[]);
}

#[tokio::test]
async fn insights_offer_a_case_for_a_frequent_command_until_it_is_denied() {
    let site = Site::with_policy(POLICY).await;
    let bob = site.process.caller("bob").await;
    for command in ["rm -r out/a", "rm -r out/a", "rm -r once"] {
        execute(&site.backend, &bob, run(command)).await;
    }
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let (count, case) = ("2 requests, 2 approved", "context.command == ");
    check(&alice.read("/insights").await, &["rm -r out/a", count, case], &["rm -r once"]);

    bob.deny(&id(&site.ask(run("rm -r out/a")).await)).await;
    check(&alice.read("/insights").await, &["3 requests, 2 approved"], &[case]);
}
