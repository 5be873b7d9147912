//! The list beside a request ends early, and says what it leaves out.

use futures_util::future::join_all;

use super::reading::check;
use crate::{
    edit::Edit, fixture::Fixture, harness::request, requests::for_person, server::policy_text,
    site::Site,
};

async fn start() -> Fixture {
    let policy = policy_text().add_key("actions.secret_write.severity", "high");
    Fixture::start_with(|server| server.policy(&policy).inbox()).await
}

/// Makes requests that form no group, because each is for another person.
async fn request_separately(fixture: &Fixture, action: &str, count: usize) -> Vec<String> {
    let ids = (0..count).map(async |number| {
        let call = for_person(&format!("agent-{number}"), request(&format!("w{number}"), action));
        fixture.backend.require_pending(call).await.id
    });
    join_all(ids).await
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
    let ordinary = request_separately(&fixture, "delete_workspace", 50).await;
    let complete = sidebar(&site, &ordinary[0]).await;
    assert_eq!(count_links(&complete), 50);
    check(&complete, &[">50<"], &["Not listed here"]);

    request_separately(&fixture, "secret_write", 52).await;

    let cut = sidebar(&site, &ordinary[0]).await;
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
}
