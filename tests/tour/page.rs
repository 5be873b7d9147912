//! An approver signs in, and decides on the inbox page.

use serde_json::json;
use test_support::{
    harness::request_with,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::Person,
    requests::for_person,
};

#[tokio::test]
async fn group_says_how_many_you_approved_and_the_requester_sees_the_progress() {
    let rules = r#"
        [actions.grant]
        approvals_required = 2
"#;
    let site = OidcInbox::with_policy(rules).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let mut pages = Vec::new();
    for role in ["reader", "writer", "admin"] {
        let grant = request_with("w1", "grant", json!({ "role": role }));
        let asked = for_person("sam", grant);
        let approval = site.backend.require_pending(asked).await;
        pages.push((format!("/approvals/{}", approval.id), approval));
    }
    check(&alice.read("/").await, &["3 requests from"], &["You approved"]);
    let sam = Reader::without_role(&site, "sam", &pages[0].0).await;
    check(&sam.read(&pages[0].0).await, &["Pending, "], &["of 2 approvals"]);

    for (_, approval) in &pages {
        let form = format!("decision=approve&approval={}+{}", approval.id, approval.request_hash);
        alice.send(alice.client.post(site.url("/decide")).body(form)).await;
    }
    check(&alice.read("/").await, &["3 requests from", "You approved 3"], &[]);
    check(&sam.read(&pages[0].0).await, &["Pending, ", ", 1 of 2 approvals"], &["alice"]);
    let bob = Person::of("bob", site.process.address);
    let mut terminal = bob.types(&["pending"]);
    terminal.shows("differs by role: admin").await;
    check(&terminal.ends().await.1, &["3 requests from"], &["you approved"]);
}
