//! What the example's page tells its users.

use serde_json::json;

use super::{Example, remove_member, see_history, show_update};

#[tokio::test]
#[ignore = "needs Python and a browser"]
async fn page_stays_current_and_acts_only_as_the_user_that_it_shows() {
    let example = Example::start().await;
    let mut sam = example.sign_in("acme.sam").await;
    let mut olivia = example.sign_in("acme.olivia").await;

    // A plain member follows their request, and 50 newer ones don't push it out of the history.
    let reason = "Zoë’s 支付";
    example
        .shell(&format!(
            "curl -sf -X POST -H 'X-Agent-Key: acme.sam' -H 'X-Reason: {reason}' \
             http://127.0.0.1:8000/workspaces/w1/deprovision"
        ))
        .await;
    see_history(&mut sam, "Deprovision", "pending").await;
    olivia.see(&format!("The agent says: {reason}")).await;
    example.queue_writes(50).await;
    olivia.press("button", "Approve").await;
    for page in [&mut olivia, &mut sam] {
        see_history(page, "Deprovision", "succeeded").await;
    }

    olivia.run("await page.getByLabel('New owner').fill('n'.repeat(64))").await;
    olivia.press("button", "Add owner").await;
    olivia.see("name: String should match pattern").await;

    // Two owners must approve, and only one remains. The lead has no role in this workspace.
    let id = example.ask("acme.sam", "DELETE /workspaces/w2", json!({})).await;
    let read_job = async || example.agent("acme.sam", &format!("GET /jobs/{id}"), json!({})).await;
    remove_member(&mut olivia, "omar").await;
    olivia.run("await page.getByText('omar owner').waitFor({ state: 'detached' })").await;
    assert!(read_job().await["blocked_reason"].is_null());
    remove_member(&mut olivia, "oscar").await;
    let blocked = "too few approvers: it needs 2, and has 1; add an owner";
    sam.see(blocked).await;
    show_update(&mut olivia, &id).await;
    olivia.see(blocked).await;
    assert_eq!(read_job().await["blocked_reason"], blocked);
    let own = example.agent("acme.olivia", "POST /tokens", json!({"scopes": []})).await;
    assert_eq!(own["blocked_reason"], "too few approvers: it needs 2, and has 0; add an owner");
    let with_lead = example.agent("acme.sam", "DELETE /workspaces/w1", json!({})).await;
    assert!(with_lead["status"] == "queued" && with_lead["blocked_reason"].is_null());
    example.person("acme.olivia", "POST /members", json!({"name": "otto", "is_owner": true})).await;
    sam.run("await page.getByText('is blocked').waitFor({ state: 'detached' })").await;
    show_update(&mut olivia, &id).await;

    // The first tab hides its buttons soon, so the script clicks one whether it is visible or not.
    let second_tab = format!(
        "const tab = await context.newPage();
        await tab.goto(page.url());
        await Promise.all([tab.waitForEvent('load'), tab.selectOption('#login', 'acme.otto')]);
        const response = page.waitForResponse('**/approvals/{id}');
        await page.locator('[id=\"{id}\"] [name=approve]').dispatchEvent('click');
        return (await response).status()"
    );
    assert_eq!(olivia.run(&second_tab).await, 412);
    olivia
        .run("await page.locator('#outage').getByText('Somebody else has signed in').waitFor()")
        .await;
    let pending = example.person("acme.otto", "GET /approvals?pending=true", json!({})).await;
    assert!(pending.to_string().contains(&id) && !pending.to_string().contains("verdicts"));
}
