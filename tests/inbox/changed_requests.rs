//! A request that follows one which was sent back shows everything that has changed.

use approval_client::proto::RequireApprovalRequest;
use approval_display::notices::is_sent_back;
use serde_json::{Value, json};
use test_support::{
    browser::{Browser, PHONE},
    harness::{Caller, request_with},
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::Person,
    requests::{for_person, with_reason},
    server::run_as_owner,
};

use super::reading::routine_ids;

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

/// The ids of the requests with which a pending one is compared.
async fn sent_back_before(reader: &Caller, id: &str) -> Vec<String> {
    reader.get(id).await.unwrap().reader_view.unwrap().sent_back_approval_ids
}

async fn send_back(site: &OidcInbox, call: RequireApprovalRequest, question: &str) -> String {
    let id = site.backend.require_pending(call).await.id;
    site.process.caller("alice").await.ask_for_change(&id, question).await;
    id
}

/// Opens a request's page as Alice, and returns each panel's text, removed lines and added lines.
async fn panels(site: &OidcInbox, id: &str) -> Vec<[String; 3]> {
    let mut phone = Browser::with(PHONE, json!({})).await;
    site.log_in(&mut phone, "alice", &format!("/approvals/{id}")).await;

    let read = "return await page.locator('.sent-back').evaluateAll((all) => all.map((panel) => [
        panel.innerText,
        ...['del', 'ins'].map((tag) => [...panel.querySelectorAll(tag)].map((it) => it.innerText).join('\\n')),
    ]))";
    let panels = serde_json::from_value(phone.run(read).await).unwrap();
    phone.check().await;
    panels
}

fn secret(name: &str, readers: &str) -> RequireApprovalRequest {
    grant(json!({ "name": name, "path": format!("/{name}"), "readers": readers }))
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn each_question_has_its_own_differences_and_the_closest_comes_first() {
    let site = OidcInbox::with_policy("[actions.grant]").await;
    for (name, readers) in [("first", "ci"), ("second", "ops"), ("third", "everyone")] {
        send_back(&site, secret(name, readers), &format!("Why the {name}?")).await;
    }

    let id = site.backend.require_pending(secret("first", "everyone")).await.id;

    let [closest, next, farthest] = panels(&site, &id).await.try_into().unwrap();
    let [text, removed, added] = closest;
    check(&text, &["Why the first?"], &[]);
    check(&removed, &["readers", "ci"], &["name"]);
    check(&added, &["readers", "everyone"], &["name"]);
    check(&next[0], &["Why the third?"], &[]);
    check(&farthest[0], &["Why the second?"], &[]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn comparison_stays_after_another_request_is_approved() {
    let (site, alice, _) = after_a_question().await;
    let id = site.backend.require_pending(changed()).await.id;

    site.backend.obtain_approval(&alice, secret("other", "ci")).await;

    let [[text, _, added]] = panels(&site, &id).await.try_into().unwrap();
    check(&text, &[QUESTION], &[]);
    check(&added, &["everyone"], &[]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn question_follows_a_request_into_another_workspace() {
    let site = OidcInbox::with_policy("[actions.grant]").await;
    send_back(&site, secret("first", "ci"), "Wrong workspace, you mean staging").await;

    let call = RequireApprovalRequest {
        workspace_id: "staging".to_owned(),
        ..secret("first", "everyone")
    };
    let id = site.backend.require_pending(call).await.id;

    let [[text, removed, added]] = panels(&site, &id).await.try_into().unwrap();
    check(&text, &["you mean staging", "The workspace has changed"], &[]);
    check(&removed, &["w1", "ci"], &[]);
    check(&added, &["staging", "everyone"], &[]);
    let shown = Person::of("bob", site.process.address).runs(&["show", &id]).await;
    check(&shown.out, &["you mean staging", "from w1 to staging", "everyone"], &[]);
    let notices = site.process.caller("alice").await.get(&id).await.unwrap().notices().to_vec();
    assert!(!notices.iter().any(is_sent_back), "{notices:?}");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn repeated_request_says_that_nothing_has_changed() {
    let site = OidcInbox::with_policy("[actions.grant]").await;
    let first = site.backend.require_pending(with_reason("for the launch", changed())).await.id;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let hash = site.backend.get(&first).await.unwrap().request_hash;
    let form = format!("approval={first}+{hash}&decision=retry&question=Why+everyone");
    alice.send(alice.client.post(site.url("/decide")).body(form)).await;
    assert!(site.backend.get(&first).await.unwrap().change_requested);

    let id = site.backend.require_pending(with_reason("legal wants it", changed())).await.id;

    let [[text, ..]] = panels(&site, &id).await.try_into().unwrap();
    let shown = ["Why everyone", "Nothing has changed since you asked", "legal wants it"];
    check(&text, &shown, &["for the launch"]);
    let shown = Person::of("bob", site.process.address).runs(&["show", &id]).await;
    check(&shown.out, &["Nothing has changed since", "New reason: legal wants it"], &[]);
    assert_eq!(shown.out.matches("Why everyone").count(), 1, "{shown:?}");
}

#[tokio::test]
async fn five_questions_are_shown_and_the_rest_are_linked() {
    let site = OidcInbox::with_policy("[actions.grant]").await;
    let mut ids = Vec::new();
    for number in 0..7 {
        ids.push(send_back(&site, secret(&format!("s{number}"), "ci"), "Why?").await);
    }

    let id = site.backend.require_pending(secret("s0", "everyone")).await.id;

    let reader = Reader::new(&site, "alice", &["approvers"]).await;
    let page = reader.read(&format!("/approvals/{id}")).await;
    assert_eq!(page.matches("panel sent-back").count(), 5);
    check(
        &page,
        &["sent back 7 requests", &ids[0], &ids[6], "Also sent back", &ids[2], &ids[1]],
        &[],
    );
    let shown = Person::of("bob", site.process.address).runs(&["show", &id]).await;
    assert_eq!(shown.out.matches("Why?").count(), 5, "{shown:?}");
    check(&shown.out, &[&ids[0], &ids[6], &ids[2], &ids[1]], &[]);
}

#[tokio::test]
async fn unreadable_and_erased_requests_are_neither_shown_nor_counted() {
    let site = OidcInbox::with_policy("[actions.grant]").await;
    let in_workspace = |workspace: &str, name| RequireApprovalRequest {
        workspace_id: workspace.to_owned(),
        ..secret(name, "ci")
    };
    let visible = send_back(&site, in_workspace("tree", "visible"), "Why?").await;
    let erased = send_back(&site, in_workspace("tree", "erased"), "Why?").await;
    let hidden = send_back(&site, in_workspace("elsewhere", "new"), "Why?").await;
    site.database.set_clock_offset("1 minute").await;
    run_as_owner(&site.database.owner_url, &["erase", &erased]).await;

    let id = site.backend.require_pending(in_workspace("tree", "new")).await.id;

    let alice = site.process.caller("alice").await;
    assert_eq!(sent_back_before(&alice, &id).await, [hidden, visible.clone()]);
    let approver = site.process.caller("tree-approver").await;
    assert_eq!(sent_back_before(&approver, &id).await, [visible.as_str()]);
    let approval = approver.get(&id).await.unwrap();
    let notice = approval.notices().iter().find(|notice| is_sent_back(notice)).unwrap();
    assert_eq!(notice.approval_id, visible);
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
async fn question_counts_for_24_hours_and_only_for_its_principal_and_user() {
    let (site, alice, first) = after_a_question().await;
    let backend = &site.backend;
    let other_backend = site.process.caller("backend-2").await;
    let numbered = |number: u8| grant(json!({ "number": number }));

    backend.withdraw(&backend.require_pending(numbered(1)).await.id).await.unwrap();
    alice.deny(&backend.require_pending(numbered(2)).await.id).await;
    backend.obtain_approval(&alice, for_person("kim", numbered(3))).await;
    let others = other_backend.require_pending(numbered(4)).await;
    alice.ask_for_change(&others.id, "Why?").await;

    for (offset, call, expected) in [
        ("0 hours", for_person("kim", numbered(5)), vec![]),
        ("23 hours", numbered(6), vec![first]),
        ("25 hours", numbered(7), vec![]),
    ] {
        site.database.set_clock_offset(offset).await;
        let id = backend.require_pending(call).await.id;

        assert_eq!(sent_back_before(&alice, &id).await, expected, "{offset}");
        let is_flagged = alice.get(&id).await.unwrap().notices().iter().any(is_sent_back);
        assert_eq!(is_flagged, !expected.is_empty(), "{offset}");
    }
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
    check(&page, &["Follows a change request", QUESTION, "Select all 3"], &["anyway"]);
}
