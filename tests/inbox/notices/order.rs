//! The warning that matters comes first, and a notice about another operation cannot bury it.

use approval_client::proto::{NoticeKind, NoticeScope, OperationResult, RequireApprovalRequest};
use serde_json::json;
use test_support::{
    browser::{Browser, PHONE},
    database::Database,
    harness::{Caller, request_with},
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::Person,
    samples::series::{execute, held},
    server::ServerBuilder,
};

use super::{
    next_request, paused_chats,
    scenes::{self, REASON, kinds, workspace},
};
use crate::{parameters::show, reading::routine_ids};

fn deletion(kind: NoticeKind, target: &str) -> RequireApprovalRequest {
    request_with(&workspace(kind), "delete", json!({ "target": target }))
}

/// Asks to delete 18 previews and then `billing-prod`. Returns their ids.
async fn request_deletions(backend: &Caller, kind: NoticeKind) -> Vec<String> {
    let mut ids = Vec::new();
    for number in 1..=18 {
        ids.push(held(backend, deletion(kind, &format!("preview-{number}"))).await);
    }
    ids.push(held(backend, deletion(kind, "billing-prod")).await);
    ids
}

fn group_path(kind: NoticeKind, action: &str) -> String {
    format!("/?workspace={}&action={action}&requester=tokens:backend", workspace(kind))
}

/// Compares the first occurrences.
fn assert_in_order(text: &str, parts: &[&str]) {
    check(text, parts, &[]);
    assert!(parts.iter().map(|part| text.find(part)).is_sorted(), "{parts:?}: {text}");
}

/// What `pending` prints in a terminal, without its line breaks.
async fn pending(site: &OidcInbox, kind: NoticeKind) -> String {
    let alice = Person::of("alice", site.process.address);
    let (_, screen) =
        alice.types_within(100, &["pending", "--workspace", &workspace(kind)]).ends().await;
    screen.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Requests the deletions, and gives them a notice about another operation.
async fn play(kind: NoticeKind, database: &Database, backend: &Caller, alice: &Caller) {
    let ids = request_deletions(backend, kind).await;
    let payments = deletion(kind, "payments-prod");
    match kind {
        NoticeKind::RecentDenials => {
            alice.deny(&held(backend, payments).await).await;
        }
        NoticeKind::RecentRevocation => {
            alice.revoke(&held(backend, payments).await, REASON).await.unwrap();
        }
        NoticeKind::ActionChangeRequested => {
            alice.ask_for_change(&held(backend, payments).await, REASON).await;
        }
        NoticeKind::EarlierRunFailed => {
            let id = execute(backend, alice, payments).await;
            backend.report(&id, OperationResult::Failed, "").await.unwrap();
        }
        NoticeKind::VariantRan => {
            scenes::run_variant(database, alice, &ids[9]).await;
        }
        _ => panic!("{kind:?} needs a scene"),
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn notice_about_another_operation_is_said_once_and_moves_no_row() {
    let kinds: Vec<_> =
        kinds().filter(|kind| scenes::scope(*kind) == NoticeScope::Action).collect();
    let database = Database::new().await;
    let (mut chats, endpoints) = paused_chats(&database, &kinds).await;
    let server = ServerBuilder::new(&database.url).policy(&scenes::policy()).start().await;
    for kind in &kinds {
        play(*kind, &database, &server.caller("backend").await, &server.caller("alice").await)
            .await;
    }
    server.drain().await;

    let site = OidcInbox::on(database, &scenes::policy(), &endpoints).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    for (kind, (chat, _)) in kinds.into_iter().zip(&mut chats) {
        let (words, label, quote) = scenes::wording(kind);
        // Only one of the previews has a variant that ran.
        let (routine, applies_to) = match kind {
            NoticeKind::VariantRan => (17, "This warning concerns 1 pending request in"),
            _ => (0, "This warning concerns 19 pending requests in"),
        };

        let path = group_path(kind, "delete");
        let group = alice.read(&path).await;
        assert_eq!(routine_ids(&group).len(), routine, "{group}");
        assert_eq!(group.matches("is-flagged").count(), 1, "{group}");
        check(&group, &["billing-prod", words, "Select 18 anyway"], &[]);
        check(&group, &[quote, "Select 18 anyway"], &[]);

        let inbox = alice.read(&format!("/?workspace={}", workspace(kind))).await;
        check(&inbox, &["billing-prod"], &["preview-"]);
        assert_eq!(inbox.matches(label).count(), 1, "{inbox}");

        for text in [group, pending(&site, kind).await, next_request(chat).await] {
            assert_eq!(text.matches(words).count(), 1, "{text}");
            check(&text, &[applies_to], &[]);
            assert_in_order(&text, &["billing-prod", "preview-2"]);
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn one_large_refund_is_named_before_ten_with_another_method() {
    // Any scene's workspace has approvers.
    let kind = NoticeKind::OverBudget;
    let database = Database::new().await;
    let (mut chats, endpoints) = paused_chats(&database, &[kind]).await;
    let server = ServerBuilder::new(&database.url).policy(&scenes::policy()).start().await;
    let backend = server.caller("backend").await;
    for amount in (101..130).chain([90_000]) {
        let method = if amount <= 110 { "paypal" } else { "card" };
        let context = json!({ "amount": amount, "method": method });
        held(&backend, request_with(&workspace(kind), "refund", context)).await;
    }
    server.drain().await;

    let site = OidcInbox::on(database, &scenes::policy(), &endpoints).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let group = alice.read(&group_path(kind, "refund")).await;
    check(&group, &["Select all 19"], &["anyway"]);
    let message = next_request(&mut chats[0].0).await;
    for text in [group, alice.read("/").await, pending(&site, kind).await, message] {
        assert_in_order(&text.replace("<bdi>", ""), &["Refund 90000", "Refund 101"]);
    }
}

async fn selected(phone: &mut Browser) -> serde_json::Value {
    phone.run("return await page.locator('input:checked').count()").await
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn denial_in_a_group_leaves_the_odd_request_first_and_the_rest_selectable() {
    let kind = NoticeKind::RecentDenials;
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::on(Database::new().await, &scenes::policy(), "").await;
    let alice = site.process.caller("alice").await;
    let ids = request_deletions(&site.backend, kind).await;
    let payments = held(&site.backend, deletion(kind, "payments-prod")).await;
    let path = group_path(kind, "delete");
    site.log_in(&mut phone, "alice", &path).await;
    check(&phone.text_on_screen().await, &["Select all 18", "payments-prod"], &["anyway"]);

    scenes::run_variant(&site.database, &alice, &ids[0]).await;
    phone.open(&site.url(&path)).await;
    phone.see("A variant ran").await;
    phone.press("button", "Select all 17").await;
    assert_eq!(selected(&mut phone).await, 17);

    alice.deny(&payments).await;
    phone.open(&site.url(&path)).await;
    let screen = phone.text_on_screen().await;
    assert_in_order(
        &screen,
        &["billing-prod", "Denied: Delete payments-prod", REASON, "Select 18 anyway"],
    );
    check(&screen, &[], &["Select all"]);
    phone.picture("group-after-denial").await;
    phone.check().await;

    phone.press("button", "Select 18 anyway").await;
    assert_eq!(selected(&mut phone).await, 18);
    phone.run("await page.getByRole('button', { name: 'Approve' }).press('Enter')").await;
    phone.see("18 of 18 decisions recorded").await;
    assert!(alice.get(&ids[18]).await.unwrap().verdicts.is_empty());
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn highlight_precedes_one_box_with_the_history_newest_first() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy("[actions.migrate]\nhighlight = ['DROP ']").await;
    let bob = site.process.caller("bob").await;
    let backend = &site.backend;
    let call = request_with("w1", "migrate", json!({ "sql": "DROP TABLE a" }));
    let sibling = request_with("w1", "migrate", json!({ "sql": "SELECT 1" }));
    let long_reason = format!("{}Ask Dana first.", "Reports still read this table. ".repeat(5));

    let ran = execute(backend, &bob, call.clone()).await;
    backend.report(&ran, OperationResult::Failed, "").await.unwrap();
    let denied = bob.deny(&held(backend, call.clone()).await).await;
    bob.lift(&denied.id).await.unwrap();
    bob.revoke(&held(backend, call.clone()).await, &long_reason).await.unwrap();
    bob.deny(&held(backend, sibling).await).await;
    let id = held(backend, call).await;

    site.log_in(&mut phone, "alice", &format!("/approvals/{id}")).await;
    let expected = [
        "Contains \"DROP\"",
        "Earlier",
        "revoked this operation",
        "Ask Dana first.",
        "was lifted",
        "and failed",
        "for other operations",
        "denied a different request",
    ];
    assert_in_order(&phone.text().await, &expected);
    assert_in_order(&show(&site, &[&id]).await, &expected);
    let bold = phone.run("return await page.locator('.earlier strong').allInnerTexts()").await;
    check(&bold.to_string(), &["revoked", "failed"], &["denied"]);
    assert_eq!(phone.run("return await page.locator('.earlier').count()").await, 1);
    phone.picture("many-notices").await;
    phone.check().await;

    phone.open(&site.url("/")).await;
    check(&phone.text().await, &["Revoked before", "+4 more flags"], &[]);
}
