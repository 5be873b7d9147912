//! Searches in a history that is longer than one batch.

use approval_client::proto::Outcome;
use futures_util::future::join_all;

use super::{
    OidcInbox,
    reading::{Reader, check},
};
use crate::{poll::eventually, samples::history::fill};

/// The path of a search for one approval of the second batch, and the link that it should find.
async fn search_for_old_approval(site: &OidcInbox) -> (String, String) {
    let query =
        "SELECT id::text FROM approval_authority.approvals ORDER BY id DESC OFFSET 505 LIMIT 1";
    let id: String = site.database.connect().await.query_one(query, &[]).await.unwrap().get(0);
    (format!("/history?words={id}"), format!("/approvals/{id}"))
}

#[tokio::test]
async fn search_continues_until_its_page_is_full() {
    let site = OidcInbox::new().await;
    fill(&site.database, 0).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let (search, link) = search_for_old_approval(&site).await;
    // On a starved machine, the first batch can use up the time.
    eventually("one search finds it", async || alice.read(&search).await.contains(&link)).await;
    check(&alice.read("/history?words=backend").await, &["Older"], &[&link]);

    let failed = alice.read("/history?words=Failed&workspace=tree").await;
    assert_eq!(failed.matches("href=\"/approvals/").count(), 14);
}

#[tokio::test]
#[ignore = "slow"]
async fn gate_and_stop_page_answer_beside_ten_searches() {
    let site = OidcInbox::new().await;
    fill(&site.database, 5_000).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let bob = Reader::new(&site, "bob", &["approvers"]).await;
    let (search, link) = search_for_old_approval(&site).await;

    let (pages, _, answer) = tokio::join!(
        biased;
        join_all((0..10).map(|_| alice.read(&search))),
        bob.read("/stop"),
        site.backend.require("w1", "delete_workspace"),
    );

    assert_eq!(answer.outcome(), Outcome::Pending);
    for page in pages.iter().filter(|page| !page.contains(&link)) {
        check(page, &["so far", "Searched back to", "Search further back"], &[]);
    }
}

#[tokio::test]
async fn retention_is_mentioned_only_for_a_period_and_at_the_end_of_the_list() {
    let site = OidcInbox::new().await;
    site.request("w1", "delete_workspace").await;
    fill(&site.database, 0).await;
    site.database.execute("UPDATE approval_authority.logs SET floor_time = '2020-06-01'").await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    check(&alice.read("/history").await, &["Older"], &["incomplete"]);
    check(&alice.read("/history?since=2020-01-01").await, &["incomplete", "Older"], &[]);
    check(&alice.read("/history?state=EXPIRED").await, &["incomplete"], &["Older"]);
}
