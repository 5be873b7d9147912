//! The company's pages, on a phone and on a desktop.

use approval_display::short_id;
use serde_json::json;
use test_support::{
    browser::{Browser, DESKTOP, PHONE},
    requests::for_person,
    samples::series::held,
};

use super::{
    fixture::{AUDITOR, Company, DANA, LEILA, MANAGER, PRIYA, SOFIA},
    week::{SUSPICIOUS_REASON, deploy, refund},
};

/// The text of the row that contains some words.
async fn row(browser: &mut Browser, words: &str) -> String {
    let row = format!("page.locator('main li, main tr').filter({{ hasText: {} }})", json!(words));
    browser.run(&format!("return await {row}.first().innerText()")).await.to_string()
}

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn each_row_of_a_group_has_its_own_reasons_and_warnings() {
    let company = Company::new().await;
    let week = company.play_week().await;
    let agent = &company.support_agent;
    held(agent, refund(1053, 2400, "Or maybe only once")).await;
    held(agent, refund(1055, 6000, &("All is well. ".repeat(40) + SUSPICIOUS_REASON))).await;
    let mut phone = company.browser(PRIYA, PHONE, "/").await;
    phone.picture("company-list").await;
    phone.press("link", "5 requests from").await;
    phone.see("Select all 4").await;
    phone.picture("company-group").await;
    phone.check().await;
    assert_has(&row(&mut phone, "A-1052").await, &[SUSPICIOUS_REASON, "Over budget: 45.00 EUR"]);
    assert_has(&row(&mut phone, "A-1053").await, &["Charged twice", "Or maybe only once"]);
    assert_has(&row(&mut phone, "A-1055").await, &["Open to read"]);
    assert!(!row(&mut phone, "A-1054").await.contains("Over budget"));

    phone.open(&company.url(&format!("/approvals/{}", week.suspicious_refund))).await;
    phone.picture("company-refund").await;
    let page = phone.text().await;
    assert!(page.contains("Differs in amount, order") && !page.contains("78.00"), "{page}");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn history_names_the_approvers_and_finds_a_short_id() {
    let company = Company::new().await;
    let week = company.play_week().await;
    let mut desktop = company.browser(AUDITOR, DESKTOP, "/history").await;
    desktop.picture("company-history").await;
    assert_has(&row(&mut desktop, "Export 300").await, &[&PRIYA.address(), &SOFIA.address()]);
    assert_has(&row(&mut desktop, "Grant owner").await, &["Denied by", &SOFIA.address()]);
    assert_has(&row(&mut desktop, "checkout v40").await, &["Release", "Failed"]);
    let broken_addresses = "return await page.locator('.history bdi').evaluateAll((names) =>
        names.filter((name) => name.innerText.includes('@') && name.getClientRects().length > 1).length)";
    assert_eq!(desktop.run(broken_addresses).await, 0);
    let labels = desktop.run("return await page.locator('[name=state]').textContent()").await;
    assert_has(&labels.to_string(), &["Approved, not used yet", "Allowed by a budget"]);

    let search = format!("/history?words={}", short_id(&week.export));
    desktop.open(&company.url(&search)).await;
    assert!(!desktop.text().await.contains("Refund"));
    desktop.press("link", "Export 300").await;
    desktop.see(&format!("{} (payments)", PRIYA.address())).await;
    assert!(!desktop.text().await.contains(&PRIYA.subject()));
    desktop.run("await page.getByText('Technical details').click()").await;
    desktop.see(&format!("corp:{}", PRIYA.subject())).await;
    company.browser(AUDITOR, PHONE, "/history").await.picture("company-history-phone").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn list_says_who_can_approve_and_keeps_the_reason_visible() {
    let company = Company::new().await;
    let week = company.play_week().await;
    let mut phone = company.browser(MANAGER, PHONE, "/").await;
    phone.picture("company-others").await;
    assert_has(&row(&mut phone, "Deploy checkout").await, &["Waiting for anyone in platform"]);
    assert_has(&row(&mut phone, "Refund").await, &["Waiting for anyone in payments"]);
    assert_has(&row(&mut phone, "paymnets-eu").await, &["Cannot be approved"]);
    assert_has(
        &row(&mut phone, "Migrate").await,
        &["Highlighted", "1 of 3 approvals · needs dba, leads"],
    );
    let subject = DANA.subject();
    let shortened = format!("{}…{}", &subject[..6], &subject[37..]);
    assert_has(&row(&mut phone, "gateway").await, &[&shortened, &DANA.address()]);
    phone.check().await;
    let list = phone.text().await;
    assert!(!list.contains("Your role"), "{list}");
    let is_reason_visible = "return await page.getByText('Fixes the rounding').evaluate((reason) =>
        reason.getBoundingClientRect().bottom <= reason.parentNode.getBoundingClientRect().bottom + 1)";
    assert_eq!(phone.run(is_reason_visible).await, true);

    phone.open(&company.url(&format!("/approvals/{}", week.danas_deploy))).await;
    phone.see(&format!("{} ({})", DANA.subject(), DANA.address())).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn row_cuts_the_alias_before_the_person() {
    let company = Company::new().await;
    let call = for_person("kim@acme.example", deploy("gateway", "v3", &"Long reason. ".repeat(20)));
    held(&company.caller(DANA).await, call).await;
    let mut phone = company.browser(LEILA, PHONE, "/").await;
    let is_cut = "return await page.locator('.requester > span, .reason').evaluateAll((parts) =>
        parts.map((part) => part.scrollWidth > part.clientWidth))";
    // The principal, the alias, the person and the reason.
    assert_eq!(phone.run(is_cut).await, json!([false, true, false, true]));
}

/// The README's picture.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn lead_sees_who_has_approved_a_migration() {
    let company = Company::new().await;
    let page = format!("/approvals/{}", company.play_week().await.migration);
    let mut desktop = company.browser(LEILA, DESKTOP, &page).await;
    desktop.see("jonas.weber@acme.example (dba)").await;
    desktop.see("someone in leads").await;
    desktop.picture("company-migration").await;
}
