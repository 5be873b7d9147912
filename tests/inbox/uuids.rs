//! Workspaces whose ids are UUIDs, and which people know by their names.

use serde_json::json;
use test_support::{
    browser::{Browser, PHONE},
    harness::{request, request_with},
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    requests::with_reason,
};

use super::reading::routine_ids;

const PAYMENTS: &str = "0193b6f2-7c1e-7d40-9a55-3e0f5c21d8a4";
const SEARCH: &str = "0193b6f2-7c1f-7a02-8c3b-91d47be06f13";

async fn name(site: &OidcInbox, id: &str, display_name: &str) {
    site.process.caller("admin").await.put_named(id, "", display_name).await;
}

/// Whether each request is selected on a group's page.
fn selected(page: &str, ids: &[String]) -> Vec<bool> {
    ids.iter().map(|id| routine_ids(page).contains(&id.as_str())).collect()
}

#[tokio::test]
async fn search_finds_the_name_and_the_whole_id() {
    let site = OidcInbox::new().await;
    name(&site, PAYMENTS, "Payments").await;
    name(&site, SEARCH, "Search").await;
    let held = site.request(PAYMENTS, "delete_workspace").await;
    site.request(SEARCH, "delete_workspace").await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let title = "Delete workspace <bdi>#5c21d8a4</bdi> (<bdi>Payments</bdi>)";
    check(&alice.read(&format!("/approvals/{held}")).await, &[title, PAYMENTS], &[]);

    for page in ["/", "/history"] {
        for words in ["payments", PAYMENTS] {
            check(&alice.read(&format!("{page}?words={words}")).await, &[title], &["7be06f13"]);
        }
        if page == "/" {
            site.process.caller("bob").await.deny(&held).await;
        }
    }
}

#[tokio::test]
async fn workspace_that_imitates_another_is_listed_with_its_whole_id() {
    let site = OidcInbox::new().await;
    let imitation = "11111111-1111-7111-9111-11115c21d8a4";
    for workspace in [PAYMENTS, imitation] {
        name(&site, workspace, "Payments").await;
        site.request(workspace, "delete_workspace").await;
    }

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = alice.read("/").await;
    for workspace in [PAYMENTS, imitation] {
        check(&page, &[&format!("workspace id: <bdi>{workspace}</bdi>")], &[]);
    }

    // Three requests form a group.
    name(&site, SEARCH, "Search").await;
    site.request(SEARCH, "delete_workspace").await;
    let page = alice.read("/?action=delete_workspace&requester=tokens:backend").await;
    assert_eq!([PAYMENTS, imitation, SEARCH].map(|id| page.contains(id)), [true, true, false]);
}

#[tokio::test]
async fn select_all_leaves_out_the_workspace_with_an_odd_name() {
    let site = OidcInbox::new().await;
    let mut ids = Vec::new();
    for (number, shown) in ["preview-1", "preview-2", "payments-prod"].into_iter().enumerate() {
        let workspace = format!("0193b6f2-7c1e-7d40-9a55-3e0f5c21d8a{number}");
        name(&site, &workspace, shown).await;
        ids.push(site.request(&workspace, "delete_workspace").await);
    }
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = alice.read("/?action=delete_workspace&requester=tokens:backend").await;
    assert_eq!(selected(&page, &ids), [true, true, false]);
}

/// Only a request's own page warns if its diff starts from a state that nobody approved.
#[tokio::test]
async fn select_all_leaves_out_requests_with_a_diff() {
    let rules = r#"
        [actions.scale]
        diff = ['before', 'after']
"#;
    let site = OidcInbox::with_policy(rules).await;
    let mut ids = Vec::new();
    for after in 2..5 {
        let context = json!({ "before": 1, "after": after });
        ids.push(site.backend.require_pending(request_with(PAYMENTS, "scale", context)).await.id);
    }
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = alice.read("/?action=scale&requester=tokens:backend").await;
    assert_eq!(selected(&page, &ids), [false; 3]);
}

#[tokio::test]
async fn shortened_id_is_not_taken_for_a_cut_amount() {
    let rules = r#"
        [actions.refund]
        title = "Refund {amount} in {workspace}"
        fields = { amount = "string" }
"#;
    let site = OidcInbox::with_policy(rules).await;
    name(&site, PAYMENTS, "Payments").await;
    let padded = format!("{}19", "0".repeat(70));
    let mut ids = Vec::new();
    for amount in ["10", "11", "12", &padded] {
        let context = json!({ "amount": amount });
        ids.push(site.backend.require_pending(request_with(PAYMENTS, "refund", context)).await.id);
    }

    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let page = alice.read("/?action=refund&requester=tokens:backend").await;

    assert_eq!(selected(&page, &ids), [true, true, true, false]);
    assert_eq!(page.matches(">amount<").count(), 1, "only the cut one is repeated: {page}");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn heading_with_a_uuid_takes_two_lines_of_a_phone() {
    let mut phone = Browser::with(PHONE, json!({ "deviceScaleFactor": 2 })).await;
    let site = OidcInbox::new().await;
    name(&site, PAYMENTS, "Payments").await;
    let reason = "Its services have moved to the new cluster.";
    let held = site
        .backend
        .require_pending(with_reason(reason, request(PAYMENTS, "delete_workspace")))
        .await
        .id;

    site.log_in(&mut phone, "alice", &format!("/approvals/{held}")).await;
    phone.see("#5c21d8a4 (Payments)").await;
    phone.picture("uuid-390").await;

    let lines = "return await page.locator('.question').evaluate((heading) =>
        Math.round(heading.clientHeight / parseFloat(getComputedStyle(heading).lineHeight)))";
    assert_eq!(phone.run(lines).await, 2);
}
