//! Shell commands, as approvers see them.

use serde_json::json;
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    harness::{id, request_with},
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::Person,
    samples::series::execute,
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
    let site = OidcInbox::with_policy(POLICY).await;
    let held = site.ask(run("cd prod && terraform destroy -auto-approve; dropdb a; ls")).await;
    let title = "\"cd prod && terraform destroy -auto-approve; dropdb a; ls\", for w1";
    assert_eq!(held.approval.as_ref().unwrap().title, title);
    let warnings = [
        "Destroys infrastructure: terraform destroy -auto-approve",
        "Drops or empties a database or a table: dropdb a",
    ];

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = alice.read(&format!("/approvals/{}", id(&held))).await;
    check(&page, &["Destroys infrastructure. Drops or empties a database or a table.</h1>"], &[]);
    assert_eq!(page.matches("data-line").count(), 0, "four commands share one line: {page}");
    check(&page, &["<span class=\"word\">-auto-approve;</span>"], &[]);
    assert_eq!(page.matches("aria-label=\"highlighted\"").count(), 2, "{page}");

    let shown = Person::of("alice", site.process.address).runs(&["show", &id(&held)]).await.out;
    check(&shown, &warnings, &[]);
    check(&shown, &[" | cd prod &&\n", "!| terraform destroy -auto-approve;\n", " | ls\n"], &[]);
}

#[tokio::test]
async fn row_names_its_user_once() {
    let site = OidcInbox::with_policy(POLICY).await;
    for (workspace, user) in [("bob", "bob"), ("prod", "sam")] {
        let mut request = run("dropdb a");
        request.workspace_id = workspace.to_owned();
        request.on_behalf_of = user.to_owned();
        site.ask(request).await;
    }

    let page = Reader::new(&site, "alice", &["approvers"]).await.read("/").await;
    let page = regex::Regex::new("<[^>]*>").unwrap().replace_all(&page, "");
    check(&page, &["/srv, for bob", "backend for sam"], &["backend for bob"]);

    for command in ["pending", "list"] {
        let listed = Person::of("alice", site.process.address).runs(&[command]).await.out;
        check(&listed, &["/srv, for bob"], &["backend for bob"]);
        check(&listed, &["backend for sam"], &[]);
    }
}

#[tokio::test]
async fn insights_count_commands_by_rule() {
    let site = OidcInbox::with_policy(POLICY).await;
    let bob = site.process.caller("bob").await;
    for command in ["rm -r a", "rm -r b; rm -r c", "dropdb once", "uptime", "uptime"] {
        execute(&site.backend, &bob, run(command)).await;
    }
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    bob.deny(&site.backend.require_pending(run("rm -r d")).await.id).await;
    let rows = [
        "Deletes files (delete-files)",
        "3 requests, 2 approved",
        "uptime",
        "2 requests, 2 approved",
    ];
    let page = alice.read("/insights").await;
    let text = regex::Regex::new("</?a\\b[^>]*>").unwrap().replace_all(&page, "");
    check(&text, &rows, &["database-drop", "allow = true"]);

    let listed = alice.read("/history?state=REQUESTS&topic=delete-files").await;
    assert_eq!(listed.matches("href=\"/approvals/").count(), 3);
    check(&listed, &["Only commands that match delete-files"], &["uptime", "dropdb"]);
}

/// All commands are one action, so the previous request can be another command.
#[tokio::test]
async fn question_about_another_command_says_so() {
    let site = OidcInbox::with_policy(POLICY).await;
    let denied = site.backend.require_pending(run("dropdb shop")).await;
    let deny = ["deny", &denied.id, "--request-hash", &denied.request_hash];
    let deny = [&deny[..], &["--allow-retry", "--reason", "back it up"]].concat();
    assert_eq!(Person::of("bob", site.process.address).runs(&deny).await.code, Some(0));
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = format!("/approvals/{}", site.backend.require_pending(run("dropdb test")).await.id);
    check(
        &alice.read(&page).await,
        &["sent back an earlier request", "back it up", &denied.id],
        &[],
    );
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn buttons_of_a_group_follow_its_commands_and_their_warnings() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(POLICY).await;
    for command in ["rm -r", "git branch -D", "dropdb", "cd a\nterraform destroy -target"] {
        for target in ["one", "two", "three"] {
            site.ask(run(&format!("{command} {target}"))).await;
        }
    }
    site.log_in(&mut browser, "alice", "/?action=run&requester=tokens:backend").await;
    browser.press("button", "Select all").await;

    for (width, height) in [DESKTOP, PHONE] {
        let layout = format!(
            "await page.setViewportSize({{ width: {width}, height: {height} }});
            const box = (selector) => page.locator(selector).boundingBox();
            const [list, approve] = [await box('.requests'), await box('button.yes')];
            return list.y + list.height <= approve.y"
        );
        assert_eq!(browser.run(&layout).await, true, "{width}");
        browser.picture(&format!("commands-{width}")).await;
    }

    let shown = ["cd a↵", "Destroys infrastructure.", "Deletes files.", "Deny…"];
    check(&browser.text().await, &shown, &["u{a}", "Too risky", "Deny all"]);

    browser
        .run(
            "await page.press('.deny > summary', 'Enter'); await page.fill('#reason', 'not these')",
        )
        .await;
    browser.picture("commands-denial").await;
    browser.check().await;
    browser.run("await page.getByRole('button', { name: 'selected' }).press('Enter')").await;
    browser.see("9 of 9 decisions recorded").await;
}
