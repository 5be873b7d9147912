//! A notice that quotes the denial of another operation names the denied request.

use approval_api::names::Namespace;
use approval_client::proto::{Notice, NoticeKind, RequireApprovalRequest};
use jiff::Timestamp;
use serde_json::json;
use test_support::{
    browser::{Browser, PHONE},
    database::Database,
    fixture::Fixture,
    harness::{self, request_with},
    oidc_inbox::{APPROVERS, OidcInbox},
    page_reader::{Reader, check},
    program::Person,
    relay::Relay,
    requests::for_person,
    server::{bare_server, policy_text},
};
use uuid::Uuid;

use super::scenes::{REASON, erase};
use crate::{earlier::views, parameters::show};

const ACTIONS: &str = r#"
[actions.delete]
title = "Delete {target} in {workspace}"
fields = { target = "string" }

[actions.migrate]
"#;

const GROUP_PAGE: &str = "/?action=delete&requester=tokens:backend";

fn deletion(target: &str) -> RequireApprovalRequest {
    request_with("w1", "delete", json!({ "target": target }))
}

/// Returns the id of the pending request.
async fn request(site: &OidcInbox, call: RequireApprovalRequest) -> String {
    site.backend.require_pending(call).await.id
}

/// Returns the id of the denied request.
async fn request_and_deny(site: &OidcInbox, call: RequireApprovalRequest) -> String {
    site.process.caller("bob").await.deny(&request(site, call).await).await.id
}

async fn request_previews(site: &OidcInbox) -> Vec<String> {
    let mut ids = Vec::new();
    for target in ["preview-1", "preview-2", "preview-3"] {
        ids.push(request(site, deletion(target)).await);
    }
    ids
}

/// A link to the request to delete `payments-prod`, with its title.
fn link_with_title(id: &str) -> String {
    format!("<a href=\"/approvals/{id}\">Delete <bdi>payments-prod</bdi> in <bdi>w1</bdi></a>")
}

fn review_page(ids: &[String]) -> String {
    format!("/review?approval={}", ids.join("&approval="))
}

async fn page_for_alice(site: &OidcInbox, path: &str) -> String {
    Reader::new(site, "alice", &["approvers"]).await.read(path).await
}

#[tokio::test]
async fn pages_link_to_the_denied_request_by_its_title() {
    let site = OidcInbox::with_policy(ACTIONS).await;
    let previews = request_previews(&site).await;

    let denied = request_and_deny(&site, deletion("payments-prod")).await;

    for path in [&format!("/approvals/{}", previews[0]), GROUP_PAGE, &review_page(&previews)] {
        let page = page_for_alice(&site, path).await;
        check(&page, &["Denied:", &link_with_title(&denied), REASON], &["See that request"]);
    }
}

#[tokio::test]
async fn show_names_the_denied_request() {
    let site = OidcInbox::with_policy(ACTIONS).await;
    let preview = request(&site, deletion("preview-1")).await;

    let denied = request_and_deny(&site, deletion("payments-prod")).await;

    let shown = show(&site, &[&preview]).await;
    check(&shown, &["Denied: Delete payments-prod in w1\n", &denied, REASON], &["differs by"]);
}

#[tokio::test]
async fn approve_names_the_denied_request_before_it_asks() {
    let site = OidcInbox::with_policy(ACTIONS).await;
    let preview = request(&site, deletion("preview-1")).await;
    request_and_deny(&site, deletion("payments-prod")).await;

    let alice = Person::of("alice", site.process.address);
    let mut terminal = alice.types(&["approve", &preview]);
    terminal.shows("[y/N]").await;
    terminal.types("n\n");

    check(&terminal.ends().await.1, &["Denied: Delete payments-prod in w1", "[y/N]"], &[]);
}

#[tokio::test]
async fn revoked_request_and_request_for_a_change_are_named_too() {
    let site = OidcInbox::with_policy(ACTIONS).await;
    let bob = site.process.caller("bob").await;
    let preview = request(&site, deletion("preview-1")).await;

    bob.revoke(&request(&site, deletion("billing-prod")).await, REASON).await.unwrap();
    bob.ask_for_change(&request(&site, deletion("payments-prod")).await, REASON).await;

    for view in views(&site, &preview).await {
        check(&view, &["Change requested:", "payments-prod", "Revoked:", "billing-prod"], &[]);
    }
}

#[tokio::test]
async fn denied_request_with_the_same_title_is_told_apart_by_a_parameter() {
    let site = OidcInbox::with_policy(ACTIONS).await;
    site.process.caller("admin").await.put_named("w1", "", "Shop").await;
    let migration = |table: &str| request_with("w1", "migrate", json!({ "table": table }));
    let pending = request(&site, migration("scratch")).await;

    request_and_deny(&site, migration("payments")).await;

    let [page, shown] = views(&site, &pending).await;
    let group = page_for_alice(&site, "/?action=migrate&requester=tokens:backend").await;
    for html in [page, group] {
        check(&html, &["Denied:", "Shop", "<bdi>table</bdi>: <bdi>payments</bdi>", REASON], &[]);
    }
    check(&shown, &["Denied: Migrate in w1 (Shop)", "differs by table: payments", REASON], &[]);
}

#[tokio::test]
async fn group_has_the_notice_in_a_card_without_any_row() {
    let site = OidcInbox::with_policy(ACTIONS).await;
    request_previews(&site).await;
    request(&site, deletion("billing-prod")).await;

    request_and_deny(&site, deletion("payments-prod")).await;

    let page = page_for_alice(&site, GROUP_PAGE).await;
    let card = page.split("<div class=\"card").find(|card| card.contains(REASON)).unwrap();
    check(card, &["payments-prod"], &["billing-prod", "preview-", "checkbox"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn first_screen_of_a_group_says_which_request_was_denied() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(ACTIONS).await;
    request_previews(&site).await;
    request(&site, deletion("billing-prod")).await;
    let payments = site.backend.require_pending(deletion("payments-prod")).await;
    let reason = "That is production.";
    let deny = ["deny", &payments.id, "--request-hash", &payments.request_hash, "--reason", reason];
    assert_eq!(Person::of("bob", site.process.address).runs(&deny).await.code, Some(0));

    site.log_in(&mut phone, "alice", GROUP_PAGE).await;

    phone.picture("group-with-a-denied-title").await;
    let expected = ["billing-prod", "Denied: Delete payments-prod in w1", reason, "preview-1"];
    check(&phone.text_on_screen().await, &expected, &[]);
    phone.check().await;
}

#[tokio::test]
async fn title_is_shortened_escaped_and_isolated() {
    let site = OidcInbox::with_policy(ACTIONS).await;
    let preview = request(&site, deletion("preview-1")).await;
    let padding = "x".repeat(1_000);

    request_and_deny(&site, deletion(&format!("<u>\u{202e}\u{1b}{padding}"))).await;

    let [page, shown] = views(&site, &preview).await;
    check(&page, &["Denied:", "<bdi>", "&lt;u&gt;", "…", "</bdi>", REASON], &["<u>"]);
    for view in [page, shown] {
        check(&view, &["Denied:", r"\u{202e}\u{1b}"], &["\u{202e}", "\u{1b}", &padding[..60]]);
    }
}

#[tokio::test]
async fn erased_request_keeps_its_warning_but_has_no_title() {
    let site = OidcInbox::with_policy(ACTIONS).await;
    let preview = request(&site, deletion("preview-1")).await;
    let denied = request_and_deny(&site, deletion("payments-prod")).await;

    // A denial cannot be erased during its cooldown.
    site.database.set_clock_offset("1 hour").await;
    erase(&site.database, &denied).await;
    site.database.set_clock_offset("0 hours").await;

    let [page, shown] = views(&site, &preview).await;
    for view in [page, shown, page_for_alice(&site, GROUP_PAGE).await] {
        check(&view, &["An approver denied", &denied], &["Denied:", "payments-prod"]);
    }
}

#[tokio::test]
async fn readers_who_may_not_see_the_denied_request_get_no_title() {
    let site = OidcInbox::with_policy(ACTIONS).await;
    let other_requester = site.process.caller("backend-2").await;
    let foreign = other_requester.require_pending(deletion("payments-prod")).await;
    site.process.caller("bob").await.deny(&foreign.id).await;
    let preview = request(&site, for_person("sam", deletion("preview-1"))).await;
    let path = format!("/approvals/{preview}");

    let for_requester = Person::of("backend", site.process.address).runs(&["show", &preview]).await;
    let for_user = Reader::without_role(&site, "sam", &path).await.read(&path).await;

    check(&for_requester.out, &["preview-1"], &["payments-prod"]);
    check(&for_user, &["Pending"], &["payments-prod"]);
    check(&page_for_alice(&site, &path).await, &["payments-prod"], &[]);
}

/// How many requests the service returns to a subject for notices with these ids.
async fn count_rejected_requests(database: &Database, subject: &str, ids: &[String]) -> usize {
    let (server, sign_in) = bare_server(&database.url).await;
    let token = format!("{subject}-token-for-tests");
    let caller = sign_in.holder_of(&token, Timestamp::now()).await.unwrap();
    let kind = NoticeKind::RecentDenials.into();
    let notices: Vec<_> = ids
        .iter()
        .map(|id| Notice { kind, approval_id: id.clone(), ..Notice::default() })
        .collect();

    let notices: Vec<&Notice> = notices.iter().collect();
    let namespace = Namespace::default_namespace();
    server.approvals().rejected_requests(&caller, &namespace, &notices).await.unwrap().len()
}

/// A workspace can move between the read of a notice and the read of its title.
#[tokio::test]
async fn notice_gives_no_access_to_the_request_that_it_names() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let pending = backend.require_pending(harness::request("w1", "delete_workspace")).await;
    let ids = [alice.deny(&pending.id).await.id];

    for (subject, expected) in [("alice", 1), ("tree-approver", 0), ("backend-2", 0)] {
        assert_eq!(count_rejected_requests(&database, subject, &ids).await, expected, "{subject}");
    }
}

#[tokio::test]
async fn page_reads_only_the_first_50_distinct_requests() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let pending = backend.require_pending(harness::request("w1", "delete_workspace")).await;
    let denied = alice.deny(&pending.id).await.id;

    for (preceding, expected) in [(49, 1), (50, 0)] {
        let others: Vec<_> = (0..preceding).map(|n| Uuid::from_u128(n).to_string()).collect();
        let ids = [others.clone(), others, vec![denied.clone()]].concat();
        assert_eq!(count_rejected_requests(&database, "alice", &ids).await, expected);
    }
}

#[tokio::test]
async fn notices_and_lists_have_no_title() {
    let site = OidcInbox::with_policy(ACTIONS).await;
    let preview = request(&site, deletion("preview-1")).await;

    request_and_deny(&site, deletion("payments-prod")).await;

    let approval = site.process.caller("alice").await.get(&preview).await.unwrap();
    let pending = Person::of("alice", site.process.address).runs(&["pending"]).await;
    for text in [format!("{approval:?}"), pending.out, page_for_alice(&site, "/").await] {
        check(&text, &["denied"], &["payments-prod"]);
    }
}

#[tokio::test]
async fn title_costs_a_page_one_statement_for_approvals_and_a_list_none() {
    let mut database = Database::new().await;
    let relay = Relay::to_database(&database.url).await;
    database.url.clone_from(&relay.url);
    let site = OidcInbox::on(database, &format!("{}{APPROVERS}{ACTIONS}", policy_text()), "").await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let previews = request_previews(&site).await;
    let paths = ["/", GROUP_PAGE, &format!("/approvals/{}", previews[0]), &review_page(&previews)];
    let count_reads = async || {
        let mut counts = Vec::new();
        for path in paths {
            let before = relay.runs_of("read_approvals");
            alice.read(path).await;
            counts.push(relay.runs_of("read_approvals") - before);
        }
        counts
    };
    let without_denial = count_reads().await;

    request_and_deny(&site, deletion("payments-prod")).await;

    let with_denial = count_reads().await;
    let added: Vec<_> =
        with_denial.iter().zip(without_denial).map(|(new, old)| new - old).collect();
    assert_eq!(added, [0, 1, 1, 1]);
}
