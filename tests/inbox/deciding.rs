//! What the page tells an approver before and after a decision.

use approval_client::proto::{Outcome, RequireApprovalRequest};
use serde_json::json;
use test_support::{
    browser::{Browser, PHONE},
    edit::Edit,
    harness::{id, request, request_with},
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::Person,
    requests::for_person,
};

fn for_sam(workspace: &str) -> RequireApprovalRequest {
    for_person("sam", request(workspace, "delete_workspace"))
}

#[tokio::test]
async fn approval_that_cannot_count_is_not_offered() {
    let rule = r#"
        [actions.grant]
        approvals_required = 2
        approvers_from = ["corp:security"]
"#;
    let site = OidcInbox::with_policy(rule).await;
    let approval = site.request("w1", "grant").await;
    let page = format!("/approvals/{approval}");
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let others = "<bdi>tree-approver";
    let shown = [
        "someone in <bdi>security</bdi>",
        "Can be approved by you or",
        "anyone in <bdi>approvers</bdi>",
        "Approve once",
    ];
    check(&alice.read(&page).await, &shown, &[others]);

    site.process.caller("bob").await.approve(&approval).await;
    let waiting = "someone in <bdi>security</bdi>";
    check(&alice.read(&page).await, &["would not count", waiting, "Deny"], &["Approve once"]);
    check(
        &alice.read("/").await,
        &["No requests to review", "1 of 2 approvals · needs <bdi>security</bdi>"],
        &["would not count"],
    );
    let carol = Reader::new(&site, "carol", &["approvers", "security"]).await;
    check(&carol.read(&page).await, &[waiting, "Approve once"], &["would not count"]);
}

#[tokio::test]
async fn request_offers_both_stops_and_each_lists_what_it_ends() {
    let site = OidcInbox::with_policy("[actions.run_command]").await;
    let page = format!("/approvals/{}", site.backend.require_pending(for_sam("w1")).await.id);
    let other_bot = site.process.caller("backend-2").await.require_pending(for_sam("w2")).await;
    site.process.caller("bob").await.approve(&other_bot.id).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    let links = ["requester=tokens%3Abackend\">Stop <bdi>backend", "requester=sam\">Stop <bdi>sam"];
    check(&alice.read(&page).await, &links, &[]);

    // A busy server gives up counting.
    let confirmation = async |requester: &str| loop {
        let page = alice.read(&format!("/stop/check?requester={requester}")).await;
        if page.contains("ending-list") {
            break page;
        }
        assert!(page.contains("Open requests and approvals"), "{page}");
    };

    let ended = [
        "commands that its hook does not ask about",
        "<bdi>w2",
        "Approved",
        "backend-2",
        "<bdi>w1",
    ];
    check(&confirmation("sam").await, &ended, &[]);
    check(&confirmation("tokens:backend").await, &["<bdi>w1"], &["<bdi>w2"]);
}

#[tokio::test]
async fn search_finds_titles_and_parameters_but_no_hidden_values() {
    let site = OidcInbox::new().await;
    let hash = "0123456789abcdef".repeat(2);
    let context = json!({ "plan": { "table": "Invoices" }, "pin": format!("hidden {hash}") });
    let approval =
        site.backend.require_pending(request_with("w1", "secret_write", context)).await.id;
    let other = site.request("w2", "delete_workspace").await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    for list in ["/", "/history"] {
        for words in ["invoices", "write+a+SECRET"] {
            let page = alice.read(&format!("{list}?words={words}")).await;
            check(&page, &["Write a secret in <bdi>w1"], &["<bdi>w2"]);
        }
        check(&alice.read(&format!("{list}?words={hash}")).await, &["No matching"], &["<bdi>w1"]);

        for id in [&approval, &other] {
            site.process.caller("bob").await.deny(id).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn approver_asks_for_a_change_to_their_own_request() {
    let mut phone = Browser::new(PHONE).await;
    let rules = r#"
        [actions.run]
        self_approval = true
"#;
    let site = OidcInbox::with_policy(rules).await;
    let asked = for_person("alice", request("w1", "run"));
    let first = site.backend.require_pending(asked.clone()).await.id;
    site.log_in(&mut phone, "alice", &format!("/approvals/{first}")).await;

    phone.start_denial("").await;
    phone.press("button", "Too risky").await;
    phone.picture("denial").await;

    let gap = "const box = (selector) => page.locator(selector).boundingBox();
        const [buttons, stop] = [await box('.decide .buttons'), await box('.stop-links')];
        return stop.y - buttons.y - buttons.height >= 2 * 44";
    assert_eq!(phone.run(gap).await, true, "two fingertips lie between a decision and the stop");
    assert_eq!(phone.run("return await page.inputValue('#reason')").await, "Too risky");

    phone.run("await page.getByText('Ask for a change…').click()").await;
    phone.see("the approvals start again").await;
    phone.run("await page.fill('#question', 'Too risky')").await;
    phone.picture("change-request").await;
    phone.press("button", "Send to the requester").await;
    phone.see("Change requested").await;
    assert_eq!(phone.run("return await page.locator('.status.unsure').count()").await, 1);
    phone.see("it can be requested again").await;
    phone.see("Back to inbox").await;

    let again = site.ask(asked).await;
    assert_eq!(again.outcome(), Outcome::Pending);
    phone.open(&site.url(&format!("/approvals/{}", id(&again)))).await;
    phone.see("You asked for a change to this operation").await;

    let bob = Person::of("bob", site.process.address);
    let shown = bob.runs(&["show", &id(&again)]).await;
    assert!(shown.out.contains("Too risky"), "{shown:?}");

    let mut terminal = bob.types(&["approve", &id(&again)]);
    terminal.shows("[y/N]").await;
    terminal.types("n\n");
    check(
        &terminal.ends().await.1,
        &["asked for a change to this operation", "Too risky", "[y/N]"],
        &[],
    );

    assert_eq!(again.approval.unwrap().previous_denial_reason, "Too risky");
}

#[tokio::test]
async fn lists_tell_equal_titles_apart_and_show_what_you_approved() {
    let rules = r#"
        [actions.grant]
        approvals_required = 2
"#;
    let site = OidcInbox::with_policy(rules).await;
    let bob = site.process.caller("bob").await;
    let mut ids = Vec::new();
    for role in ["reader", "<admin>"] {
        let context = json!({ "account": "same", "role": role });
        ids.push(site.backend.require_pending(request_with("w1", "grant", context)).await.id);
    }
    bob.approve(&ids[0]).await;
    let terminal = Person::of("bob", site.process.address).runs(&["pending"]).await;
    assert_eq!(terminal.out.matches("You approved this").count(), 1, "{terminal:?}");
    // The last command lists the requests because the workspace is ambiguous.
    for list in [&["pending"][..], &["list"], &["show", "w1"]] {
        let ran = Person::of("bob", site.process.address).runs(list).await;
        let output = format!("{}{}", ran.out, ran.err);
        for text in ["differs by role: reader", "differs by role: <admin>", "You approved this"] {
            check(&output, &[text], &["account"]);
        }
    }
    let context = r#"{"account":"same","role":"reader"}"#;
    let backend = Person::of("backend", site.process.address);
    let held = backend.runs(&["require", "w1", "grant", "--context", context]).await;
    assert!(held.out.contains("1 of 2 approvals"), "{held:?}");

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    check(&alice.read("/").await, &["<bdi>role", "reader", "&lt;admin"], &["<bdi>account"]);
    for approval in &ids {
        site.process.caller("alice").await.deny(approval).await;
    }
    check(&alice.read("/history").await, &["rowgroup", "&lt;admin", "reader"], &["<bdi>account"]);
}

#[tokio::test]
async fn page_does_not_promise_one_run_after_a_change_of_the_policy() {
    let mut site = OidcInbox::with_policy("[actions.wipe]").await;
    let pending = site.request("w1", "wipe").await;
    let approved = site.request("w2", "wipe").await;
    site.process.caller("bob").await.approve(&approved).await;

    let policy = std::fs::read_to_string(site.process.file("policy.toml")).unwrap();
    let removed = policy.unset("actions.wipe");
    let refused = removed.set("unlisted_actions", "refuse");

    for (policy, expected) in [
        (policy.add_key("actions.wipe.approvals_required", 2), "the policy became stricter"),
        (removed, "allows this operation without approval"),
        (refused, "the policy now refuses"),
    ] {
        site.process.write("policy.toml", &policy);
        site.process.signal(nix::sys::signal::Signal::SIGHUP);
        site.process.logs("reloaded the policy").await;
        let alice = Reader::new(&site, "alice", &["approvers"]).await;
        for id in [&pending, &approved] {
            let page = alice.read(&format!("/approvals/{id}")).await;
            check(&page, &[expected], &["run once", "Approve once"]);
        }
    }
}
