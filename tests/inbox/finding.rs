//! Finding requests, and telling them apart before and after a decision.

use approval_client::proto::ApprovalState;
use serde_json::json;
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    database::Database,
    edit::Edit,
    harness::{request, request_with},
    oidc_inbox::{APPROVERS, OidcInbox},
    page_reader::{Reader, check},
    requests::with_reason,
    server::policy_text,
};

const TWO_APPROVERS: &str = "[actions.migrate]\napprovals_required = 2";

async fn request_migrations(site: &OidcInbox, tables: &[&str]) -> Vec<String> {
    let mut ids = Vec::new();
    for table in tables {
        let call = request_with("w1", "migrate", json!({ "table": table }));
        ids.push(site.backend.require_pending(call).await.id);
    }
    ids
}

fn review_of(ids: &[String]) -> String {
    format!("/review?approval={}", ids.join("&approval="))
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn group_in_search_results_keeps_the_search() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    for workspace in ["eu-1", "eu-2", "eu-3", "us-1", "us-2"] {
        site.request(workspace, "delete_workspace").await;
    }
    site.log_in(&mut browser, "alice", "/?words=eu-").await;

    browser.press("link", "3 requests").await;
    browser.see("Select all 3").await;

    browser.press("link", "Show the whole group").await;
    browser.see("5 requests").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn review_and_result_tell_equal_titles_apart() {
    let mut browser = Browser::with(DESKTOP, json!({ "javaScriptEnabled": false })).await;
    let site = OidcInbox::with_policy(TWO_APPROVERS).await;
    // A form does not keep a context of this size for its result page.
    let large = format!("users{}", "_".repeat(2_000));
    let ids = request_migrations(&site, &["invoices", "orders", &large]).await;
    site.log_in(&mut browser, "alice", &review_of(&ids)).await;
    let differences =
        browser.run("return await page.locator('form .difference').allInnerTexts()").await;
    check(
        &differences.to_string(),
        &["table", "invoices", "table", "orders", "table", "users"],
        &[],
    );

    site.process.caller("bob").await.deny(&ids[1]).await;
    browser.press("button", "Approve all 3").await;

    let waiting = "You approved. Waiting for 1 more";
    let shown = ["2 of 3", "orders", "not recorded", "invoices", waiting, "users", waiting];
    check(&browser.text().await, &shown, &[]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn review_notices_a_decision_but_never_adds_a_request() {
    let mut browser = Browser::new(DESKTOP).await;
    let site = OidcInbox::with_policy("[actions.migrate]").await;
    let mut ids = request_migrations(&site, &["invoices"]).await;
    // Only one of these fits on the page, until the other is decided.
    for number in [1, 2] {
        let call =
            request_with("w2", "migrate", json!({ "sql": format!("{number}\n").repeat(12_000) }));
        ids.push(site.backend.require_pending(call).await.id);
    }
    site.log_in(&mut browser, "alice", &review_of(&ids)).await;
    browser.see("Review 2 requests").await;

    site.process.caller("bob").await.deny(&ids[1]).await;

    browser.see("Left out when you opened this page").await;
    assert_eq!(
        browser.run("return await page.locator('h1').innerText()").await,
        "Review 1 request"
    );
    browser.run("await page.press('button[value=approve]', 'Enter')").await;
    site.backend.until_state(&ids[0], ApprovalState::Approved).await;
    assert_eq!(site.backend.state(&ids[2]).await, ApprovalState::Pending);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn page_with_an_error_notices_a_decision() {
    let mut browser = Browser::new(PHONE).await;
    let site = OidcInbox::new().await;
    let id = site.request("w1", "delete_workspace").await;
    site.log_in(&mut browser, "alice", &format!("/approvals/{id}")).await;
    browser.start_denial(" ").await;
    browser.press("button", "Deny").await;
    browser.see("Enter a reason to deny").await;

    site.process.caller("bob").await.approve(&id).await;

    browser.see("Approved, not used yet").await;
    browser.run("await page.reload()").await;
    browser.see("Approved, not used yet").await;
}

#[tokio::test]
async fn search_finds_actions_quoted_words_and_accented_letters() {
    let site = OidcInbox::new().await;
    site.backend.require_pending(with_reason("for Zoë", request("w1", "secret_write"))).await;
    site.request("w2", "delete_workspace").await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    for words in ["secret_write", "zoe", "ZOË", "zoe\u{308}", "%22zoe%22", "“for+zoe”"] {
        check(&alice.read(&format!("/?words={words}")).await, &["<bdi>w1"], &["<bdi>w2"]);
    }
}

#[tokio::test]
async fn search_matches_across_colour_codes() {
    let site = OidcInbox::new().await;
    let plan = json!({ "plan": "will be de\u{1b}[31mstroyed\u{1b}[0m" });
    site.backend.require_pending(request_with("w1", "secret_write", plan)).await;
    site.request("w2", "delete_workspace").await;

    let page = Reader::new(&site, "alice", &["approvers"]).await.read("/?words=destroyed").await;

    check(&page, &["<bdi>w1"], &["<bdi>w2"]);
}

#[tokio::test]
async fn action_filter_offers_a_pending_action_that_the_policy_does_not_list() {
    let policy = (policy_text() + APPROVERS).set("unlisted_actions", "gate");
    let site = OidcInbox::on(Database::new().await, &policy, "").await;
    site.request("w1", "surprise").await;

    let page = Reader::new(&site, "alice", &["approvers"]).await.read("/").await;

    check(&page, &["<option value=\"surprise\""], &[]);
}

#[tokio::test]
async fn list_counts_further_flags_and_pages_that_approve_explain_them() {
    let site = OidcInbox::with_policy("[actions.wipe]\nhighlight = ['force']").await;
    let odd = request_with("customers-prod", "wipe", json!({ "mode": "force" }));
    let id = site.backend.require_pending(odd.clone()).await.id;
    site.process.caller("bob").await.ask_for_change(&id, "Why?").await;
    let id = site.backend.require_pending(odd).await.id;
    for number in 1001..1009 {
        let call = request_with(&format!("preview-{number}"), "wipe", json!({ "mode": "safe" }));
        site.backend.require_pending(call).await;
    }
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    let further = ["Highlighted", "Unlike the rest"];
    check(&alice.read("/").await, &["Change was requested", "+2 more flags"], &further);

    let unusual = "differs from the pattern";
    let group = alice.read("/?action=wipe&requester=tokens:backend").await;
    check(&group, &["Highlighted", "Change was requested", "Unlike the rest", unusual], &[]);
    let page = alice.read(&format!("/approvals/{id}")).await;
    check(&page, &["Unlike the rest", unusual, "force", "asked for a change"], &[]);
}

#[tokio::test]
async fn review_flags_a_request_that_is_unlike_the_rest_of_its_group() {
    let site = OidcInbox::new().await;
    let mut ids = Vec::new();
    for workspace in ["customers-prod", "preview-1", "preview-2", "preview-3"] {
        ids.push(site.request(workspace, "delete_workspace").await);
    }
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    // The two selected requests alone are too few to have an outlier.
    let page = alice.read(&review_of(&ids[..2])).await;

    check(&page, &["Unlike the rest", "customers-prod", "differs from the pattern"], &[]);
    assert_eq!(page.matches("Unlike the rest").count(), 1);
    check(&alice.read(&review_of(&ids[1..])).await, &["Review 3 requests"], &["Unlike the rest"]);
}

#[tokio::test]
async fn approver_is_not_listed_again_under_another_principal() {
    let policy = "[actions.migrate]
        approvals_required = 2
        [[bindings]]
        role = 'approver'
        principals = ['corp:alice', 'tokens:alice']
        workspaces = ['*']
        actions = ['*']";
    let site = OidcInbox::with_policy(policy).await;
    let id = site.request("w1", "migrate").await;

    let page = Reader::new(&site, "alice", &[]).await.read(&format!("/approvals/{id}")).await;

    let (_, names) = page.split_once("Can be approved by you").unwrap();
    check(names.split_once("</p>").unwrap().0, &["<bdi>"], &["alice"]);
}
