//! While the database may lack commits, the page and the terminal say so, and promise no run.

use test_support::{
    harness::request,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    poll::eventually,
    program::Person,
    requests::delete_workspace,
};

const WARNING: &str = "The database has lost commits";

#[tokio::test]
async fn every_page_warns_and_an_approval_may_have_run() {
    let site = OidcInbox::new().await;
    let alice = site.process.caller("alice").await;
    let id = site.backend.obtain_approval(&alice, delete_workspace("w1")).await;
    let page = format!("/approvals/{id}");
    let reader = Reader::new(&site, "bob", &["approvers"]).await;
    check(&reader.read(&page).await, &["not used yet", "It can run once"], &[WARNING]);

    site.database.execute("INSERT INTO approval_authority.new_history DEFAULT VALUES").await;
    eventually("the server refuses", async || {
        site.backend.ask(request("w1", "read")).await.is_err()
    })
    .await;

    for path in ["/", "/history", "/insights", "/stop", "/stops"] {
        let (_, page) = reader.send(reader.client.get(site.url(path))).await;
        check(&page, &[WARNING], &["not used yet</span>"]);
    }
    let shown = [WARNING, "cannot be used", "may already have run"];
    check(&reader.read(&page).await, &shown, &["not used yet", "can run once"]);
    let printed = Person::of("bob", site.process.address).runs(&["show", &id]).await;
    check(&printed.out, &["may already have run"], &["can run once"]);
}

#[tokio::test]
async fn nobody_signs_in() {
    let site = OidcInbox::new().await;
    site.database.execute("INSERT INTO approval_authority.new_history DEFAULT VALUES").await;
    eventually("the server refuses", async || {
        site.backend.ask(request("w1", "read")).await.is_err()
    })
    .await;

    let response =
        Reader::logs_in(&site, "bob", &serde_json::json!({"groups": ["approvers"]})).await;

    assert_ne!(response.status(), reqwest::StatusCode::INTERNAL_SERVER_ERROR);
    assert_eq!(site.database.count("SELECT count(*) FROM approval_authority.sessions").await, 0);
}
