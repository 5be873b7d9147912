//! Approvers revoke or stop an operation, and the agent asks again.

use approval_client::proto::ApprovalState;

use super::{
    fixture::{Company, DANA, JONAS},
    week::migrate,
};
use crate::browser::PHONE;

#[tokio::test]
#[ignore = "needs Chromium"]
async fn first_of_three_approvers_revokes_on_the_page() {
    let company = Company::new().await;
    let call = migrate("orders", "ALTER TABLE orders ADD COLUMN note text;", "For checkout v42");
    let first = company.request(&company.ops_agent, call.clone(), &[JONAS]).await;
    let page = format!("/approvals/{first}");
    let mut dana = company.browser(DANA, PHONE, &page).await;
    assert!(!dana.text().await.contains("Revoke"));

    let mut jonas = company.browser(JONAS, PHONE, &page).await;
    jonas.run("await page.getByText('Revoke your approval').click()").await;
    jonas.run("await page.locator('#change-reason').fill('locks the table')").await;
    jonas.check().await;
    jonas.picture("company-revoke").await;
    jonas.press("button", "Revoke").await;
    jonas.see("Revoked by").await;
    assert_eq!(company.ops_agent.state(&first).await, ApprovalState::Revoked);
}
