//! The request page on a phone, the inbox's order and size limit, raw values and notes.

use approval_client::proto::RequireApprovalRequest;
use nix::sys::signal::Signal;
use serde_json::json;
use test_support::{
    browser::Browser,
    edit::Edit,
    harness::{request, request_with},
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::Person,
    requests::{for_person, with_reason},
    samples::series::execute,
};

/// The part of an iPhone 13's screen that Safari leaves for the page.
const VISIBLE_AREA: (u32, u32) = (390, 664);

const POLICY: &str = r#"
[actions.run]
title = "{command}, for {workspace}"
fields = { command = "shell", cwd = "string", tool = "string" }
self_approval = true

[actions.refund]
title = "Refund {amount} in {workspace}"
fields = { amount = "number", currency = "string" }
money.amount = { currency = "currency", decimals = { EUR = 2 } }

[actions.as_root]
title = "As root on all hosts of {workspace}, run {command}"
fields = { command = "shell" }

[actions.upload]
max_pending = 100
"#;

fn run(command: &str, owner: &str) -> RequireApprovalRequest {
    let context = json!({ "command": command, "cwd": "/home/sam/shop", "tool": "Bash" });
    for_person(owner, with_reason("Remove the old release", request_with("w1", "run", context)))
}

fn refund() -> RequireApprovalRequest {
    request_with("w1", "refund", json!({ "amount": 50_000, "currency": "EUR" }))
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn short_request_fits_on_a_phone_with_its_buttons() {
    let mut phone = Browser::new(VISIBLE_AREA).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let bob = site.process.caller("bob").await;
    let routine = run("helm uninstall shop --namespace staging", "alice");
    for _ in 0..2 {
        execute(&site.backend, &bob, routine.clone()).await;
    }
    let changed = run("helm uninstall shop --namespace production", "alice");
    let two_rules = run("cd infra && terraform destroy && dropdb \"my shop\"", "alice");

    site.log_in(&mut phone, "alice", "/").await;

    for (name, asked, shown_once, marked) in [
        ("routine", routine, "Approved 2 times", json!([])),
        ("changed", changed, "helm uninstall", json!(["production"])),
        ("two-rules", two_rules, "dropdb \"my shop\"", json!([])),
        ("refund", refund(), "backend ·", json!([])),
        ("deletion", request("w1", "delete_workspace"), "w1", json!([])),
    ] {
        phone
            .open(
                &site.url(&format!("/approvals/{}", site.backend.require_pending(asked).await.id)),
            )
            .await;
        phone.picture(&format!("one-screen-{name}")).await;
        let layout = "const box = (selector) => page.locator(selector).boundingBox();
            const [content, approve] = [await box('.operation'), await box('button.yes')];
            return [content.y + content.height, approve.y, approve.y + approve.height]";
        let [content_end, top, bottom]: [f64; 3] =
            serde_json::from_value(phone.run(layout).await).unwrap();
        assert!(content_end <= top && bottom <= VISIBLE_AREA.1.into(), "{name}: {bottom}");

        let command_is_largest = "return await page.evaluate(() => {
            const size = (one) => parseFloat(getComputedStyle(one).fontSize);
            const sizes = (selector) => [...document.querySelectorAll(selector)].map(size);
            const [commands, others] = [sizes('.code .command'), sizes('h1, .comment')];
            if (commands.length === 0 || others.length === 0) return null;
            return Math.min(...commands) > Math.max(...others);
        })";
        let has_command = !matches!(name, "refund" | "deletion");
        assert_eq!(
            phone.run(command_is_largest).await,
            json!(has_command.then_some(true)),
            "{name}"
        );

        let text = phone.text().await;
        assert_eq!(text.matches(shown_once).count(), 1, "{text}");
        check(&text, &[], &["Too risky", "Not compared"]);
        assert_eq!(phone.run("return await page.locator('main .warning').count()").await, 0);
        assert_eq!(phone.run("return await page.locator('mark').allInnerTexts()").await, marked);
    }

    phone.start_denial("").await;
    phone.picture("one-screen-denial").await;
    check(&phone.text().await, &["Too risky"], &["Approve once"]);
    phone.check().await;

    phone.open(&site.url("/")).await;
    phone.picture("one-screen-list").await;
}

#[tokio::test]
async fn title_with_its_own_wording_stays_the_heading() {
    let site = OidcInbox::with_policy(POLICY).await;
    let held = site
        .backend
        .require_pending(request_with("w1", "as_root", json!({ "command": "dropdb a" })))
        .await
        .id;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = alice.read(&format!("/approvals/{held}")).await;
    check(&page, &["<h1", "As root on all hosts", "</h1>", "Drops or empties"], &[]);
}

#[tokio::test]
async fn requests_of_the_readers_own_agent_come_first_with_commands_as_code() {
    let site = OidcInbox::with_policy(POLICY).await;
    let older = site.backend.require_pending(run("dropdb a", "bob")).await.id;
    let own = site.backend.require_pending(run("dropdb \"b\"", "alice")).await.id;
    let list = Reader::new(&site, "alice", &["approvers"]).await.read("/").await;
    assert!(list.find(&own).unwrap() < list.find(&older).unwrap());
    check(&list, &["<code class=\"command\"><bdi>dropdb &quot;b&quot;</bdi></code>"], &[]);
}

#[tokio::test]
#[ignore = "slow"]
async fn large_requests_push_no_other_out_of_the_inbox_or_its_search() {
    let site = OidcInbox::with_policy(POLICY).await;
    let urgent = site.request("payments", "delete_workspace").await;
    let mut last = String::new();
    for number in 0..40 {
        let context = json!({ "name": format!("file-{number}"), "data": "x".repeat(60_000) });
        last = site.backend.require_pending(request_with("w1", "upload", context)).await.id;
    }
    let medium = request_with("w2", "secret_write", json!({ "data": "x".repeat(5_000) }));
    let medium = site.backend.require_pending(medium).await.id;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    check(
        &alice.read("/").await,
        &["Large requests that are not listed: 6.", &urgent, &medium],
        &[],
    );
    check(&alice.read("/?words=payments").await, &[&urgent], &["not listed"]);
    check(&alice.read("/?words=file-39").await, &[&last], &["not listed"]);

    for number in 40..60 {
        let context = json!({ "name": format!("file-{number}"), "data": "x".repeat(60_000) });
        site.ask(request_with("w1", "upload", context)).await;
    }
    // The preview of a stop counts them all, but lists only the newest.
    check(
        &alice.read("/stop/check").await,
        &["62 open", "Some of what will be cancelled"],
        &[&urgent],
    );
}

#[tokio::test]
async fn change_of_money_does_not_rewrite_what_was_approved() {
    let mut site = OidcInbox::with_policy(POLICY).await;
    let approved = site.backend.require_pending(refund()).await.id;
    site.process.caller("bob").await.approve(&approved).await;

    let policy = std::fs::read_to_string(site.process.file("policy.toml")).unwrap();
    let unrelated = policy.set("defaults.max_pending", 99);
    let in_euros = policy.must_replace("decimals = { EUR = 2 }", "major_units = true");

    for (policy, shown, hidden) in
        [(unrelated, "500.00 EUR", "with raw values"), (in_euros, "with raw values", "50000 EUR")]
    {
        site.process.write("policy.toml", &policy);
        site.process.signal(Signal::SIGHUP);
        site.process.logs("reloaded the policy").await;

        let alice = Reader::new(&site, "alice", &["approvers"]).await;
        for text in [
            alice.read(&format!("/approvals/{approved}")).await,
            alice.read("/history").await,
            Person::of("alice", site.process.address).runs(&["show", &approved]).await.out,
        ] {
            check(&text, &[shown], &[hidden]);
        }
    }
}

#[tokio::test]
async fn note_is_no_condition_and_reaches_the_requester() {
    let site = OidcInbox::new().await;
    let held = site.backend.require_pending(request("w1", "delete_workspace")).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    check(&alice.read(&format!("/approvals/{}", held.id)).await, &["not a condition"], &[]);
    let approve =
        ["approve", &held.id, "--request-hash", &held.request_hash, "--reason", "after 5"];
    assert_eq!(Person::of("bob", site.process.address).runs(&approve).await.code, Some(0));
    let backend = Person::of("backend", site.process.address);
    let allowed = backend.runs(&["require", "w1", "delete_workspace"]).await;
    assert!(allowed.out.ends_with("note from tokens:bob: after 5\n"), "{allowed:?}");
}
