//! A request that follows one which was sent back shows everything that has changed.

use approval_client::proto::RequireApprovalRequest;
use approval_display::notices::is_sent_back;
use serde_json::{Value, json};

use super::{
    OidcInbox,
    reading::{Reader, check, routine_ids},
};
use crate::{
    browser::{Browser, PHONE},
    harness::{Caller, request_with},
    program::Person,
    requests::for_person,
};

const QUESTION: &str = "Can you limit it to 30 days?";

fn grant(context: Value) -> RequireApprovalRequest {
    for_person("sam", request_with("w1", "grant", context))
}

fn changed() -> RequireApprovalRequest {
    grant(json!({ "expires_days": 30, "readers": "everyone", "public": true }))
}

/// A site at which Alice has sent a request back, and that request's id.
async fn after_a_question() -> (OidcInbox, Caller, String) {
    let site = OidcInbox::with_policy("[actions.grant]").await;
    let alice = site.process.caller("alice").await;
    let first = grant(json!({ "expires_days": 365, "readers": "ci", "audit": true }));
    let id = site.backend.require_pending(first).await.id;
    alice.ask_for_change(&id, QUESTION).await;
    (site, alice, id)
}

/// The id of the request with which a new one for this call is compared.
async fn compared_with(
    requester: &Caller,
    reader: &Caller,
    call: RequireApprovalRequest,
) -> Option<String> {
    let approval = reader.get(&requester.require_pending(call).await.id).await.unwrap();
    approval.notices().iter().find(|it| is_sent_back(it)).map(|it| it.approval_id.clone())
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn page_shows_the_question_and_then_every_change() {
    let mut phone = Browser::with(PHONE, json!({ "deviceScaleFactor": 2 })).await;
    let (site, _, _) = after_a_question().await;
    let id = site.backend.require_pending(changed()).await.id;

    site.log_in(&mut phone, "alice", &format!("/approvals/{id}")).await;

    let lines = "return await Promise.all(['del', 'ins'].map((it) => page.locator(`.sent-back ${it}`).allInnerTexts()))";
    let lines = phone.run(lines).await;
    check(&lines[0].to_string(), &["audit", "expires_days", "365", "readers", "ci"], &["public"]);
    check(&lines[1].to_string(), &["expires_days", "30", "public", "everyone"], &["audit"]);
    let shown = [QUESTION, "365", "Requested by", "expires_days", "everyone"];
    check(&phone.text().await, &shown, &["for other operations", "answered"]);
    phone.picture("changed-request").await;
    phone.check().await;
}

#[tokio::test]
async fn show_and_approve_print_the_question_and_every_change() {
    let (site, _, _) = after_a_question().await;
    let id = site.backend.require_pending(changed()).await.id;
    let shown = [QUESTION, "audit", "365", "30", "public", "ci", "everyone", "context", "everyone"];

    let bob = Person::of("bob", site.process.address);
    check(&bob.runs(&["show", &id]).await.out, &shown, &[]);
    let mut terminal = bob.types(&["approve", &id]);
    terminal.shows("[y/N]").await;
    terminal.types("n\n");
    check(&terminal.ends().await.1, &shown, &[]);

    // A requester sees only its own requests, and no history.
    let own = Person::of("backend", site.process.address).runs(&["show", &id]).await;
    check(&own.out, &["everyone"], &[QUESTION, "sent back"]);
}

#[tokio::test]
async fn comparison_outlasts_other_requests_until_one_of_theirs_is_approved() {
    let (site, alice, first) = after_a_question().await;
    let backend = &site.backend;
    let other_backend = site.process.caller("backend-2").await;
    let numbered = |number: u8| grant(json!({ "number": number }));

    backend.withdraw(&backend.require_pending(numbered(1)).await.id).await.unwrap();
    alice.deny(&backend.require_pending(numbered(2)).await.id).await;
    backend.obtain_approval(&alice, for_person("kim", numbered(3))).await;
    let others = other_backend.require_pending(numbered(4)).await;
    alice.ask_for_change(&others.id, "Why?").await;

    assert_eq!(compared_with(backend, &alice, changed()).await, Some(first));
    assert_eq!(compared_with(backend, &alice, for_person("kim", numbered(5))).await, None);

    let approved = backend.require_pending(numbered(6)).await.id;
    alice.approve(&approved).await;
    assert_eq!(compared_with(backend, &alice, numbered(7)).await, None);
}

#[tokio::test]
async fn comparison_with_the_last_approved_request_stays() {
    let (site, alice, _) = after_a_question().await;
    let kims = for_person("kim", grant(json!({ "readers": "ops" })));
    let approved = site.backend.obtain_approval(&alice, kims).await;
    let id = site.backend.require_pending(changed()).await.id;

    let view = alice.get(&id).await.unwrap().reader_view.unwrap();
    assert_eq!(view.compared_approval_id, approved);
    let reader = Reader::new(&site, "alice", &["approvers"]).await;
    let shown = [QUESTION, "that was sent back", "Compared with the last approved request", "ops"];
    check(&reader.read(&format!("/approvals/{id}")).await, &shown, &[]);
}

#[tokio::test]
async fn select_all_skips_a_changed_request() {
    let (site, _, _) = after_a_question().await;
    let mut others = Vec::new();
    for workspace in ["w2", "w3", "w4"] {
        let call = RequireApprovalRequest { workspace_id: workspace.to_owned(), ..changed() };
        others.push(site.backend.require_pending(call).await.id);
    }
    site.backend.require_pending(changed()).await;

    let reader = Reader::new(&site, "alice", &["approvers"]).await;
    let page = reader.read("/?action=grant&requester=tokens:backend&on_behalf_of=sam").await;

    assert_eq!(routine_ids(&page), others);
    check(&page, &["Select all 3", "Follows a change request", QUESTION], &["anyway"]);
}
