//! The history answers an auditor's questions completely.

use approval_client::proto::{BudgetUses, ListApprovalsRequest};
use serde_json::json;
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    database::Database,
    documents::{read, recipe},
    edit::Edit,
    export::rows,
    harness::Caller,
    oidc_inbox::{APPROVERS, OidcInbox},
    page_reader::check,
    poll::eventually,
    program::Person,
    samples::budgets::refund,
    server::{policy_text, run_as_owner},
};

const AGENTS: &str = r#"
[[bindings]]
role = "requester"
groups = ["corp:agents"]
workspaces = ["*"]
"#;

async fn start_with_budget() -> OidcInbox {
    let policy = policy_text() + APPROVERS + AGENTS + &recipe("Budgets");
    let configure = |config: String| config.add_key("auth.jwt.corp.alias_claim", "email");
    OidcInbox::start(Database::new().await, &policy, configure).await
}

async fn agent(site: &OidcInbox, subject: &str, address: &str) -> Caller {
    let claims = json!({ "sub": subject, "email": address, "groups": ["agents"] });
    Caller::with_token(site.process.address, &site.provider.api_token(claims)).await
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn address_finds_the_budget_uses_of_its_principal() {
    let site = start_with_budget().await;
    let agent7 = agent(&site, "00u7", "Agent7@corp.example").await;
    let namesake = agent(&site, "00u8", "agent7@other.example").await;
    agent7.require_not_gated(refund("found", 5.0)).await;
    namesake.require_not_gated(refund("foreign", 5.0)).await;
    agent7.require_not_gated(refund("forgotten", 5.0)).await;
    let bob = site.process.caller("bob").await;
    let uses = ListApprovalsRequest { budget_uses: BudgetUses::Only.into(), ..Default::default() };
    let newest = bob.list(uses).await.unwrap().budget_uses.remove(0);
    run_as_owner(&site.database.owner_url, &["erase", &newest.id]).await;
    let aliases = "SELECT count(DISTINCT principal) FROM approval_authority.used_aliases";
    eventually("the aliases are stored", async || site.database.count(aliases).await == 2).await;
    let mut desktop = Browser::new(DESKTOP).await;

    site.log_in(&mut desktop, "alice", "/history?person=agent7@corp.example").await;

    let export = String::from_utf8(desktop.download("Export as CSV").await).unwrap();
    let list = ["list", "--person", "agent7@corp.example", "--output", "csv"];
    let listed = Person::of("bob", site.process.address).runs(&list).await;
    for text in [desktop.text().await, export, listed.out] {
        check(&text, &["found"], &["foreign", "forgotten"]);
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn approval_before_a_denial_was_not_enough() {
    let site = OidcInbox::new().await;
    let alice = site.process.caller("alice").await;
    let bob = site.process.caller("bob").await;
    let revoked = site.request("w1", "delete_workspace").await;
    alice.approve(&revoked).await;
    bob.revoke(&revoked, "A mistake").await.unwrap();
    let denied = site.request("w2", "org_token_mint").await;
    alice.approve(&denied).await;
    bob.deny(&denied).await;
    let mut phone = Browser::new(PHONE).await;

    site.log_in(&mut phone, "alice", "/history").await;

    let listed = Person::of("bob", site.process.address).runs(&["list"]).await;
    for text in [phone.text().await, listed.out] {
        check(&text, &["w2", "alice, which was not enough", "w1", "approved by"], &[]);
        assert_eq!(text.matches("not enough").count(), 1, "{text}");
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn search_for_a_pending_request_links_to_it() {
    let site = OidcInbox::new().await;
    let id = site.request("w1", "delete_workspace").await;
    let link = site.url(&format!("/approvals/{id}"));
    let mut phone = Browser::new(PHONE).await;
    site.log_in(&mut phone, "alice", "/history").await;

    for words in [id.as_str(), &id[28..], &link] {
        phone.open(&site.url(&format!("/history?words={words}"))).await;
        check(&phone.text().await, &["still pending: Delete workspace w1"], &["No matching"]);
    }
    phone.picture("history-pending").await;

    phone.press("link", "Delete workspace w1").await;
    phone.see("Waiting for your decision").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn exported_amount_is_what_a_budget_counted_as_the_guide_says() {
    let site = start_with_budget().await;
    site.backend.require_not_gated(refund("w1", 5.0)).await;
    site.backend.obtain_approval(&site.process.caller("bob").await, refund("w1", 750.0)).await;
    let mut desktop = Browser::new(DESKTOP).await;
    site.log_in(&mut desktop, "alice", "/history").await;

    let export = desktop.download("Export as CSV").await;

    let [approved, used] = rows(str::from_utf8(&export).unwrap()).try_into().unwrap();
    assert_eq!(used["amount"], "5");
    assert_eq!(approved["amount"], "");
    check(&approved["context"], &["amount", "750"], &[]);
    let guide = ["| `amount` | What a budget counted", "empty for approvals", "`context`"];
    check(&read("docs/guides/history.md"), &guide, &[]);
}
