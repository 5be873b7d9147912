//! Searches in a history that is longer than one batch.

use approval_client::proto::{Outcome, RequireApprovalRequest};
use futures_util::future::join_all;
use test_support::{
    harness::request,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    poll::eventually,
    samples::{
        history::fill,
        orders::{REFUNDS, refund, use_budget},
    },
};

const VIEWER_OF_W2: &str = r#"
[[bindings]]
role = "viewer"
principals = ["corp:carol"]
workspaces = ["w2"]
"#;

/// The path of a search for one approval of the second batch, and the link that it should find. The
/// quotation marks make it a text search.
async fn search_for_old_approval(site: &OidcInbox) -> (String, String) {
    let query =
        "SELECT id::text FROM approval_authority.approvals ORDER BY id DESC OFFSET 505 LIMIT 1";
    let id: String = site.database.connect().await.query_one(query, &[]).await.unwrap().get(0);
    (format!("/history?words=%22{id}%22"), format!("/approvals/{id}"))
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

fn link_to(id: &str) -> String {
    format!("/approvals/{id}")
}

/// Returns the id of a denied request with this reason.
async fn denied_request(site: &OidcInbox, workspace: &str, reason: &str) -> String {
    let call = RequireApprovalRequest {
        reason: reason.to_owned(),
        ..request(workspace, "delete_workspace")
    };
    let id = site.backend.require_pending(call).await.id;
    site.process.caller("bob").await.deny(&id).await;
    id
}

#[tokio::test]
async fn id_finds_only_its_request_unless_it_is_quoted() {
    let site = OidcInbox::new().await;
    let id = denied_request(&site, "w1", "unused").await;
    let follow_up = denied_request(&site, "w2", &format!("instead of {id}")).await;
    fill(&site.database, 0).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    for typed in [id.clone(), id.to_uppercase(), id[28..].to_owned(), id[28..].to_uppercase()] {
        let page = alice.read(&format!("/history?words={typed}")).await;
        let mentions = format!("href=\"/history?words=%22{typed}%22\"");
        let hidden: [&str; 3] = [&link_to(&follow_up), "Older", "Search further back"];
        check(&page, &[&link_to(&id), &mentions], &hidden);
    }
    let exported = alice.read(&format!("/history.csv?words={id}")).await;
    check(&exported, &[&id], &[&follow_up]);

    let quoted = alice.read(&format!("/history?words=%22{id}%22")).await;
    check(&quoted, &[&link_to(&follow_up), &link_to(&id)], &[]);
}

#[tokio::test]
async fn search_by_id_applies_the_filters_and_the_role() {
    let site = OidcInbox::with_policy(VIEWER_OF_W2).await;
    let id = denied_request(&site, "w1", "unused").await;
    let follow_up = denied_request(&site, "w2", &format!("instead of {id}")).await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;
    let carol = Reader::new(&site, "carol", &[]).await;

    for filter in ["state=EXPIRED", "workspace=w2", "until=2020-01-01"] {
        let page = alice.read(&format!("/history?words={id}&{filter}")).await;
        check(&page, &[], &[&link_to(&id), &link_to(&follow_up)]);
    }

    // To Carol, the id of a hidden request is a word like any other.
    for typed in [&id[..], &id[28..]] {
        let page = carol.read(&format!("/history?words={typed}")).await;
        check(&page, &[&link_to(&follow_up)], &[&link_to(&id), "mentions of this id"]);
    }
}

#[tokio::test]
async fn id_finds_a_budget_use() {
    let site = OidcInbox::with_policy(REFUNDS).await;
    for order in ["first-order", "second-order"] {
        use_budget(&site.backend, refund("w1", order, 5)).await;
    }
    let query = "SELECT id::text FROM approval_authority.budget_uses
        WHERE namespace = 'default' ORDER BY revision LIMIT 1";
    let id: String = site.database.connect().await.query_one(query, &[]).await.unwrap().get(0);
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    for typed in [&id[..], &id[28..]] {
        let page = alice.read(&format!("/history?words={typed}")).await;
        check(&page, &["first-order", "mentions of this id"], &["second-order"]);
    }
}

#[tokio::test]
async fn uuid_of_a_workspace_is_an_ordinary_word() {
    const WORKSPACE: &str = "c5a80f31-92de-47b6-8a04-1e7fbb13c5af";
    let site = OidcInbox::new().await;
    let inside = denied_request(&site, WORKSPACE, "unused").await;
    let outside = denied_request(&site, "w1", "unused").await;
    let alice = Reader::new(&site, "alice", &["approvers"]).await;

    let page = alice.read(&format!("/history?words={WORKSPACE}")).await;

    check(&page, &[&link_to(&inside)], &[&link_to(&outside)]);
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
