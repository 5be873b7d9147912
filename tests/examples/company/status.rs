//! A request's page says where the request stands, on a phone and without scrolling.

use approval_client::proto::{ApprovalState, OperationResult, RequireApprovalRequest};
use nix::sys::signal::Signal;
use serde_json::json;
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    edit::{Edit, inline},
};

use super::{
    fixture::{Company, DANA, Employee, JONAS, LEILA, PRIYA, policy},
    pages::assert_has,
    week::{export, migrate},
};

const QUORUM: [Employee; 3] = [DANA, JONAS, LEILA];

/// A request that fills several screens.
fn migration(database: &str) -> RequireApprovalRequest {
    let mut sql: Vec<String> =
        (1..80).map(|number| format!("ALTER TABLE items ADD c{number} text;")).collect();
    sql.push("ALTER TABLE items DROP COLUMN legacy;".to_owned());
    migrate(database, &sql.join("\n"), "Checkout v42 reads the new columns")
}

async fn open(company: &Company, phone: &mut Browser, id: &str) -> String {
    phone.open(&company.url(&format!("/approvals/{id}"))).await;
    phone.text_on_screen().await
}

async fn count(phone: &mut Browser, selector: &str) -> u64 {
    phone.run(&format!("return await page.locator('{selector}').count()")).await.as_u64().unwrap()
}

async fn reload(company: &mut Company, policy: &str) {
    company.server.write("policy.toml", policy);
    company.server.signal(Signal::SIGHUP);
    company.server.logs("reloaded the policy").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn first_of_three_approvers_sees_who_is_missing() {
    let company = Company::new().await;
    let id = company.request(&company.ops_agent, migration("orders"), &[]).await;
    let mut phone = company.browser(DANA, PHONE, &format!("/approvals/{id}")).await;
    assert_has(&phone.text_on_screen().await, &["platform-prod?", "Waiting for your decision"]);
    phone.picture("status-new").await;
    phone.run("await page.getByText('Add a note').click()").await;
    phone.run("await page.locator('#note').fill('checked the locks')").await;
    phone.press("button", "Approve once").await;
    phone.see("You approved").await;
    let screen = phone.text_on_screen().await;
    assert_has(&screen, &["You approved. Waiting for 2 more · 3 days left", ": 1 match"]);
    assert_has(&screen, &["You (dba)", "checked the locks", "someone in dba", "someone in leads"]);
    assert!(!screen.contains('?') && !screen.contains("maintainer"), "{screen}");
    phone.picture("status-waiting").await;
    phone.check().await;

    // A long note arrives while Dana is changing her mind.
    phone.start_denial("Not today").await;
    let hash = company.ops_agent.get(&id).await.unwrap().request_hash;
    let note = "I tried it on a copy. ".repeat(10);
    company.terminal(JONAS).runs(&["approve", &id, "--request-hash", &hash, "-r", &note]).await;
    phone.see("Waiting for 1 more").await;
    assert_eq!(count(&mut phone, ".deny[open]").await, 1);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn decided_request_leads_with_its_outcome() {
    let company = Company::new().await;
    let agent = &company.ops_agent;
    let jonas = company.caller(JONAS).await;
    let mut phone = company.browser(DANA, PHONE, "/").await;
    let mut expect = async |id: &str, heading: &str, colour: &str, ticks: u64| {
        assert_has(&open(&company, &mut phone, id).await, &[heading]);
        let class = phone.run("return await page.locator('.status').getAttribute('class')").await;
        assert_eq!(class, json!(format!("status {colour}")), "{heading}");
        assert_eq!(count(&mut phone, ".verdict.counts").await, ticks, "{heading}");
        phone.picture(&format!("status-{}", heading.split([' ', ',']).next().unwrap())).await;
    };

    let id = company.request(agent, migration("orders"), &QUORUM).await;
    expect(&id, "Approved, not used yet", "yes", 3).await;
    agent.ask(migration("orders")).await.unwrap();
    expect(&id, "Used, result not reported", "", 3).await;
    agent.report(&id, OperationResult::Unknown, "").await.unwrap();
    expect(&id, "Result unknown", "unsure", 3).await;
    jonas.report(&id, OperationResult::Succeeded, "The columns exist").await.unwrap();
    expect(&id, "Succeeded", "yes", 3).await;

    let id = company.request(agent, migration("users"), &[DANA]).await;
    jonas.deny(&id).await;
    expect(&id, "Denied by jonas.weber@acme.example (dba)", "no", 0).await;
    let id = company.request(agent, migration("carts"), &QUORUM).await;
    jonas.revoke(&id, "Not during the sale").await.unwrap();
    expect(&id, "Revoked by jonas.weber@acme.example", "no", 0).await;
    let id = company.request(agent, migration("prices"), &[]).await;
    agent.withdraw(&id).await.unwrap();
    expect(&id, "Withdrawn by ops-agent", "", 0).await;

    let id = company.request(agent, migration("stock"), &[DANA]).await;
    let stop = jonas.stop("platform-prod", "").await.unwrap();
    agent.until_state(&id, ApprovalState::Cancelled).await;
    jonas.resume(&stop).await.unwrap();
    expect(&id, "Stopped by jonas.weber@acme.example", "", 0).await;
    let id = company.request(agent, migration("search"), &[]).await;
    let admin = company.server.caller("directory-sync").await;
    admin.put_workspace("platform-prod", "platform-staging").await.unwrap();
    agent.until_state(&id, ApprovalState::Cancelled).await;
    expect(&id, "Cancelled by directory-sync", "", 0).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn failure_is_red_and_its_long_error_can_be_expanded() {
    let company = Company::new().await;
    let agent = &company.ops_agent;
    let id = company.request(agent, migration("orders"), &QUORUM).await;
    agent.ask(migration("orders")).await.unwrap();
    let error = format!("ERROR: lock timeout\n{}exit status 3", "  at migrate.py:41\n".repeat(40));
    agent.report(&id, OperationResult::Failed, &error).await.unwrap();
    let page = format!("/approvals/{id}");
    let mut phone = company.browser(DANA, PHONE, &page).await;
    let lead = format!("{} (leads)", LEILA.address());
    assert_has(
        &phone.text_on_screen().await,
        &["Failed", "may have had effects", "Reported by ops-agent", "lock timeout", &lead],
    );
    assert_eq!(count(&mut phone, ".status.no").await, 1);
    phone.picture("status-Failed").await;
    phone.check().await;
    phone.run("await page.getByText('Show all').click()").await;
    assert_has(&phone.text().await, &["exit status 3"]);

    let mut desktop = company.browser(LEILA, DESKTOP, &page).await;
    desktop.run("await page.emulateMedia({ colorScheme: 'dark' })").await;
    desktop.picture("status-desktop").await;
    desktop.check().await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn ticks_and_notes_follow_the_policy() {
    let mut company = Company::new().await;
    let id = company.request(&company.ops_agent, migration("orders"), &[JONAS]).await;
    let mut phone = company.browser(DANA, PHONE, "/").await;
    let distrusted = inline(&format!("['corp:{}']", JONAS.subject()));
    reload(&mut company, &policy().add_key("distrusted", distrusted)).await;
    let third_dba = Employee { name: "mei.tanaka", groups: &["dba"] };
    for approver in [third_dba, LEILA] {
        company.caller(approver).await.approve(&id).await;
    }
    assert_has(&open(&company, &mut phone, &id).await, &["not counted", "someone in dba"]);
    assert_eq!(count(&mut phone, ".verdict.counts").await, 2);
    phone.picture("status-distrusted").await;

    // Jonas is trusted again, and security loses its binding for exports.
    reload(&mut company, &policy().must_replace(r#", "export_customers"]"#, "]")).await;
    assert_has(&open(&company, &mut phone, &id).await, &["One approver must approve again"]);
    assert_eq!(count(&mut phone, ".verdict.counts").await, 3);
    phone.picture("status-again").await;

    let id = company.request(&company.support_agent, export(9, "For the tax office"), &[]).await;
    let mut phone = company.browser(PRIYA, PHONE, "/").await;
    assert_has(&open(&company, &mut phone, &id).await, &["members of security approvers"]);
    assert_eq!(count(&mut phone, "main .warning").await, 0);
    phone.picture("status-unbound").await;
    let in_both = Employee { name: "noor.aziz", groups: &["payments", "security"] };
    company.caller(in_both).await.approve(&id).await;
    assert_has(&open(&company, &mut phone, &id).await, &["someone in payments or security"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn approval_that_does_not_count_never_turns_green() {
    let mut company = Company::new().await;
    let used = company.request(&company.ops_agent, migration("orders"), &[JONAS]).await;
    let distrusted = inline(&format!("['corp:{}']", JONAS.subject()));
    let policy = policy().add_key("distrusted", distrusted);
    reload(&mut company, &policy).await;
    let others = [DANA, Employee { name: "mei.tanaka", groups: &["dba"] }, LEILA];
    company.request(&company.ops_agent, migration("orders"), &others).await;
    company.ops_agent.ask(migration("orders")).await.unwrap();
    let mut phone = company.browser(DANA, PHONE, &format!("/approvals/{used}")).await;
    assert_eq!(count(&mut phone, ".verdict.counts").await, 3);

    let unused = company.request(&company.ops_agent, migration("users"), &others).await;
    let principals = format!("['corp:{}', 'corp:{}']", DANA.subject(), LEILA.subject());
    let one_person = format!(
        r#"
        {policy}
        [[people]]
        name = 'dana'
        principals = {principals}
"#
    );
    reload(&mut company, &one_person).await;
    assert_has(&open(&company, &mut phone, &unused).await, &["Approved, but cannot be used"]);
    assert_eq!(count(&mut phone, ".status.yes, .verdict.counts").await, 2);
}
