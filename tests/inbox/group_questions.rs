//! A group's page quotes the questions to its requester, wherever they were asked.

use approval_client::proto::RequireApprovalRequest;
use serde_json::json;
use test_support::{
    browser::Browser,
    harness::{Caller, request_with},
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    requests::{delete_workspace, for_person},
    server::run_as_owner,
};

use super::reading::routine_ids;

const POLICY: &str = r#"
[actions.grant]
title = "Grant {role} in {workspace}"
fields.role = "string"
pending_ttl = "72h"

[[bindings]]
role = "approver"
principals = ["corp:noor"]
workspaces = ["staging"]
actions = ["*"]
"#;

const GROUP: &str = "/?action=grant&requester=tokens:backend&on_behalf_of=sam";

fn grant(workspace: &str, role: &str) -> RequireApprovalRequest {
    for_person("sam", request_with(workspace, "grant", json!({ "role": role })))
}

async fn send_back(
    requester: &Caller,
    approver: &Caller,
    call: RequireApprovalRequest,
    question: &str,
) -> String {
    let id = requester.require_pending(call).await.id;
    approver.ask_for_change(&id, question).await;
    id
}

async fn request_group(site: &OidcInbox, role: &str) -> Vec<String> {
    let mut ids = Vec::new();
    for number in 1..=7 {
        ids.push(site.backend.require_pending(grant(&format!("staging-{number}"), role)).await.id);
    }
    ids
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn question_follows_a_group_into_other_workspaces() {
    let site = OidcInbox::with_policy(POLICY).await;
    let bob = site.process.caller("bob").await;
    let question = "Use staging, and role viewer";
    for number in 1..=7 {
        send_back(&site.backend, &bob, grant(&format!("prod-{number}"), "editor"), question).await;
    }
    request_group(&site, "owner").await;
    site.backend.require_pending(grant("payments", "owner")).await;
    let mut phone = Browser::new((375, 812)).await;

    site.log_in(&mut phone, "alice", GROUP).await;

    let text = phone.text().await;
    let shown = ["Unlike the rest", "bob asked", question, "prod-7, and 6 more", "Select all 7"];
    check(&text, &shown, &["more question"]);
    assert_eq!(text.matches(question).count(), 1);
    phone.picture("group-question").await;
    phone.check().await;

    phone.press("link", "owner in staging-1").await;
    phone.see("bob sent back an earlier request").await;
    phone.picture("question-asker").await;
}

#[tokio::test]
async fn group_quotes_the_five_newest_questions_and_counts_the_rest() {
    let site = OidcInbox::with_policy(POLICY).await;
    let bob = site.process.caller("bob").await;
    let mut ids = Vec::new();
    for number in 0..7 {
        let call = grant(&format!("prod-{number}"), "editor");
        ids.push(send_back(&site.backend, &bob, call, &format!("<b>Why {number}?")).await);
    }
    let group = request_group(&site, "owner").await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    let page = alice.read(GROUP).await;

    let shown = ["Why 6?", &ids[6], "Why 2?", &ids[2], "2 more questions"];
    check(&page, &shown, &["Why 1?", "Why 0?", "<b>Why"]);
    assert_eq!(routine_ids(&page), group);
}

#[tokio::test]
async fn group_has_only_its_own_recent_and_readable_questions() {
    let site = OidcInbox::with_policy(POLICY).await;
    let admin = site.process.caller("admin").await;
    admin.put_tree(&[("staging", ""), ("eu", "staging"), ("eu-1", "eu")]).await;
    admin.put_tree(&[("staging-1", "staging")]).await;
    let backend = &site.backend;
    let bob = site.process.caller("bob").await;
    send_back(backend, &bob, grant("eu-1", "a"), "Too old?").await;
    site.database.set_clock_offset("25 hours").await;

    let visible = send_back(backend, &bob, grant("eu-1", "b"), "Readable?").await;
    let hidden = send_back(backend, &bob, grant("prod", "c"), "Readable?").await;
    send_back(backend, &bob, grant("prod", "d"), "Elsewhere?").await;
    let erased = send_back(backend, &bob, grant("eu-1", "e"), "Erased?").await;
    send_back(backend, &bob, for_person("kim", grant("eu-1", "f")), "For Kim?").await;
    send_back(backend, &bob, for_person("sam", delete_workspace("eu-1")), "Deletion?").await;
    send_back(&site.process.caller("backend-2").await, &bob, grant("eu-1", "g"), "Other?").await;
    request_group(&site, "owner").await;
    // The group has waited over a weekend, and its question still applies.
    site.database.set_clock_offset("75 hours").await;
    run_as_owner(&site.database.owner_url, &["erase", &erased]).await;

    let never = ["Too old?", &erased, "For Kim?", "Deletion?", "Other?", "more question"];
    let page = Reader::new(&site, "alice", &["approvers"]).await.read(GROUP).await;
    check(&page, &["Elsewhere?", "Readable?", &hidden, "and 1 more"], &never);
    let page = Reader::new(&site, "noor", &[]).await.read(GROUP).await;
    check(&page, &["Readable?", &visible], &never);
    check(&page, &[], &["Elsewhere?", &hidden, "and 1 more"]);
}
