//! The list beside a request and each page of the inbox end early, and say what they leave out.

use futures_util::future::join_all;
use test_support::{
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, request},
    page_reader::check,
    requests::for_person,
    server::policy_text,
    site::Site,
};

async fn start() -> Fixture {
    let policy = policy_text().add_key("actions.secret_write.severity", "high");
    Fixture::start_with(|server| server.policy(&policy).inbox()).await
}

/// Makes requests that form no group, because each is for another person. They are listed in this
/// order.
pub(super) async fn request_separately(
    backend: &Caller,
    action: &str,
    count: usize,
) -> Vec<String> {
    let mut ids = Vec::new();
    for number in 0..count {
        let call = for_person(&format!("agent-{number}"), request(&format!("w{number}"), action));
        ids.push(backend.require_pending(call).await.id);
    }
    ids
}

async fn sidebar(site: &Site, id: &str) -> String {
    let response = site.send("alice", &format!("/approvals/{id}"), None).await;
    let page = response.text().await.unwrap();
    page.split_once("<aside").unwrap().1.to_owned()
}

fn count_links(sidebar: &str) -> usize {
    sidebar.matches("href=\"/approvals/").count()
}

#[tokio::test]
async fn sidebar_ends_after_50_rows_and_counts_the_severe_requests_that_it_omits() {
    let fixture = start().await;
    let site = Site::of(&fixture).await;
    let ordinary = request_separately(&fixture.backend, "delete_workspace", 50).await;
    let complete = sidebar(&site, &ordinary[0]).await;
    assert_eq!(count_links(&complete), 50);
    check(&complete, &[">50<"], &["Not listed here"]);

    let severe = request_separately(&fixture.backend, "secret_write", 52).await;

    let cut = sidebar(&site, &severe[0]).await;
    assert_eq!(count_links(&cut), 50);
    let note = "Not listed here: 52 more, including 2 of high severity.";
    check(&cut, &[">102<", note, "Open the inbox"], &["Delete workspace"]);
}

#[tokio::test]
async fn large_group_does_not_push_other_requests_out_of_the_sidebar() {
    let fixture = start().await;
    let site = Site::of(&fixture).await;
    let workspaces: Vec<String> = (0..60).map(|number| format!("preview-{number}")).collect();
    let calls =
        workspaces.iter().map(|name| fixture.backend.require_pending_id(name, "delete_workspace"));
    let group = join_all(calls).await;
    let other = fixture.backend.require_pending_id("w1", "deprovision_workspace").await;

    let listed = sidebar(&site, &group[0]).await;

    assert_eq!(count_links(&listed), 51);
    check(&listed, &["and 10 more", &other], &["Not listed here"]);
    for id in [&group[0], &group[59]] {
        check(&sidebar(&site, id).await, &["aria-current", id], &[]);
    }
}

/// Makes a group of three previews and one outlier, whose id it returns.
async fn request_group(fixture: &Fixture) -> String {
    for name in ["preview-1", "preview-2", "preview-3"] {
        fixture.backend.require_pending_id(name, "delete_workspace").await;
    }
    fixture.backend.require_pending_id("orders-prod", "delete_workspace").await
}

pub(super) async fn html(site: &Site, path: &str) -> String {
    site.send("alice", path, None).await.text().await.unwrap().replace("&#38;", "&")
}

#[tokio::test]
async fn request_beyond_the_first_rows_keeps_its_flag() {
    let fixture = start().await;
    let site = Site::of(&fixture).await;
    let ordinary = request_separately(&fixture.backend, "delete_workspace", 55).await;
    let outlier = request_group(&fixture).await;

    let page = html(&site, &format!("/approvals/{outlier}")).await;
    let note = "Not listed above: 7 more. The inbox shows their flags.";
    check(&page, &["Unlike the rest", ">59<", note], &[]);

    let review = format!("/review?approval={}&approval={outlier}", ordinary[0]);
    check(&html(&site, &review).await, &["Unlike the rest"], &[]);
}

#[tokio::test]
async fn long_sidebar_counts_only_the_requests_that_the_person_can_approve() {
    let fixture = start().await;
    let site = Site::of(&fixture).await;
    let ordinary = request_separately(&fixture.backend, "delete_workspace", 52).await;
    let needs_two = fixture.backend.require_pending_id("w1", "org_token_mint").await;
    check(&sidebar(&site, &ordinary[0]).await, &[">53<", "here: 3 more."], &[]);

    fixture.alice.approve(&needs_two).await;

    check(&sidebar(&site, &ordinary[0]).await, &[">52<", "here: 2 more."], &[]);
}

#[tokio::test]
async fn inbox_is_grouped_flagged_and_sorted_before_it_is_paged() {
    let fixture = start().await;
    let site = Site::of(&fixture).await;
    let ordinary = request_separately(&fixture.backend, "delete_workspace", 55).await;
    request_group(&fixture).await;
    let severe = fixture.backend.require_pending_id("w1", "secret_write").await;

    let first = html(&site, "/").await;
    assert_eq!(count_links(&first), 50);
    let later = "To review on later pages: 10 more, including 1 flagged.";
    let expected = ["60 requests to review", &severe, "Page 1 of 2", later, "href=\"/?after="];
    check(&first, &expected, &["Previous page", "orders-prod"]);

    let second = html(&site, "/?page=2").await;
    let expected = ["4 requests from", "orders-prod", "Unlike the rest", "Previous page"];
    check(&second, &expected, &["Next page", "later pages", &severe]);
    for id in &ordinary {
        assert_ne!(first.contains(id), second.contains(id), "{id} must be on one page");
    }

    check(&html(&site, "/?page=9").await, &["Page 2 of 2"], &[]);
    check(&html(&site, "/?page=0").await, &["Page 1 of 2"], &[]);
    check(&html(&site, "/?words=delete").await, &["/?words=delete&after="], &[]);
    check(&html(&site, "/?after=1.x").await, &["Page 1 of 2"], &[]);
}
