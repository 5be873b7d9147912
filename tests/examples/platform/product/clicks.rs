//! A click on the example's page does only what its user saw at that spot.

use serde_json::{Value, json};
use test_support::browser::{Browser, PHONE};

use super::{Example, see_history, show_update};

fn card(id: &str) -> String {
    format!("page.locator('[id=\"{id}\"]')")
}

/// Records the path of each call that changes something, in `page.changes`.
async fn record_changes(browser: &mut Browser) {
    let script = "page.changes = [];
        page.on('request', (call) => call.method() === 'GET' || page.changes.push(new URL(call.url()).pathname))";
    browser.run(script).await;
}

/// The centre of a card's Approve on the screen, as `[x, y]`.
async fn approve_position(browser: &mut Browser, id: &str) -> Value {
    let script = format!(
        "const {{ x, y, width, height }} = await {}.locator('[name=approve]').boundingBox();
        return [x + width / 2, y + height / 2]",
        card(id)
    );
    browser.run(&script).await
}

/// Waits until a card's Approve takes clicks, and points at it.
async fn point_at_approve(browser: &mut Browser, id: &str) -> Value {
    browser.run(&format!("await {}.locator('[name=approve]').hover()", card(id))).await;
    approve_position(browser, id).await
}

#[tokio::test]
#[ignore = "needs Python and a browser"]
async fn click_decides_only_the_request_that_was_under_the_pointer() {
    let example = Example::start().await;
    let first = example.ask("acme.sam", "POST /workspaces/w1/deprovision", json!({})).await;
    let second = example.ask("acme.sam", "DELETE /workspaces/w2", json!({})).await;
    let third = example.ask("acme.sam", "DELETE /workspaces/w1", json!({})).await;
    let mut olivia = example.sign_in("acme.olivia").await;
    record_changes(&mut olivia).await;

    // A colleague decides the request at which she points.
    let pointer = point_at_approve(&mut olivia, &first).await;
    let last_button = approve_position(&mut olivia, &third).await;
    example.approve("acme.omar", &first).await;
    see_history(&mut olivia, "Deprovision", "succeeded").await;
    olivia.run(&format!("await page.mouse.click(...{pointer})")).await;
    assert_eq!(olivia.run("return page.changes").await, json!([]));
    let history = r"agent of sam on \w+ \d+, \d{4}.*Approved by omar on \w+ \d+, \d{4}";
    see_history(&mut olivia, history, "succeeded").await;

    // Nor can an agent move a button with a longer text, or get it approved unread.
    let sam = example.person("acme.sam", "GET /tenant", json!({})).await;
    let reason = "It is unused. ".repeat(20);
    let again = format!(
        "approvalctl require w2 delete_workspace --namespace acme --on-behalf-of {} --reason '{reason}'",
        sam["user"]["id"]
    );
    assert_eq!(example.output(&again).await.status.code(), Some(3));
    olivia.see("This request has changed").await;
    olivia.picture("platform-updates").await;
    olivia.check().await;
    assert_eq!(approve_position(&mut olivia, &third).await, last_button);
    let outdated = approve_position(&mut olivia, &second).await;
    olivia.run(&format!("await page.mouse.click(...{outdated})")).await;

    // The cards move when she asks. Her own decision moves nothing either.
    show_update(&mut olivia, &second).await;
    olivia.see("It is unused").await;
    assert_eq!(olivia.run(&format!("return await {}.count()", card(&first))).await, 0);
    example.approve("acme.omar", &second).await;
    let pointer = point_at_approve(&mut olivia, &second).await;
    olivia.run(&format!("await page.mouse.click(...{pointer})")).await;
    see_history(&mut olivia, "Delete workspace w2", "succeeded").await;
    olivia.run(&format!("await page.mouse.click(...{pointer})")).await;
    assert_eq!(olivia.run("return page.changes").await, json!([format!("/approvals/{second}")]));

    // She declines one removal, and double-clicks another at a speed that lets the list redraw.
    let removals = "const questions = [];
        page.on('dialog', (dialog) => (questions.push(dialog.message()) > 1 ? dialog.accept() : dialog.dismiss()));
        await page.getByRole('button', { name: 'Remove lena' }).click();
        await page.getByRole('button', { name: 'Remove omar' }).click();
        await page.getByText('omar owner').waitFor({ state: 'detached' });
        await page.mouse.down({ clickCount: 2 });
        await page.mouse.up({ clickCount: 2 });
        return questions";
    let questions = olivia.run(removals).await;
    assert_eq!(questions, json!(["Remove lena from acme?", "Remove omar from acme?"]));
    let tenant = example.person("acme.olivia", "GET /tenant", json!({})).await;
    assert_eq!(tenant["members"].as_array().unwrap().len(), 4, "{tenant}");
}

#[tokio::test]
#[ignore = "needs Python and a browser"]
async fn card_says_why_its_decision_failed() {
    let example = Example::start().await;
    example.queue_writes(6).await;
    let id = example.ask("acme.sam", "DELETE /workspaces/w1", json!({})).await;
    let below = example.ask("acme.sam", "DELETE /workspaces/w2", json!({})).await;
    let mut olivia = example.sign_in("acme.olivia").await;
    let (width, height) = PHONE;
    olivia
        .run(&format!("await page.setViewportSize({{ width: {width}, height: {height} }})"))
        .await;
    record_changes(&mut olivia).await;
    let card = card(&id);
    let press = |name: &str| format!("await {card}.locator('[name={name}]').click()");
    let error = format!("return await {card}.locator('.error').textContent()");

    // While a new card ignores clicks, Playwright scrolls its buttons to the screen's edges.
    point_at_approve(&mut olivia, &id).await;
    let centre = "evaluate((status) => status.scrollIntoView({ block: 'center' }))";
    olivia.run(&format!("await {card}.locator('.status').{centre}")).await;

    olivia.run(&press("deny")).await;
    assert!(olivia.text_on_screen().await.contains("Give a reason to deny"));
    assert_eq!(olivia.run("return page.changes").await, json!([]));

    // The authority refuses a hash that is not the request's.
    let wrong_hash = "await page.route('**/approvals/0*', (route) => route.continue({
        postData: { ...route.request().postDataJSON(), request_hash: '0'.repeat(64) } }), { times: 1 })";
    olivia.run(wrong_hash).await;
    olivia.run(&press("approve")).await;
    olivia.see("Nothing was recorded").await;

    // A call during an outage may arrive later, so the page promises nothing.
    let button_below = approve_position(&mut olivia, &below).await;
    example.shell("kill -STOP $AUTHORITY_PID").await;
    olivia.run(&press("approve")).await;
    assert_eq!(olivia.run(&error).await, "");
    olivia.see("may not be recorded").await;
    olivia.see("Requests may be missing").await;
    let screen = olivia.text_on_screen().await;
    assert!(
        screen.contains("may not be recorded") && screen.contains("may be missing"),
        "{screen}"
    );
    assert_eq!(approve_position(&mut olivia, &below).await, button_below);
    olivia.picture("platform-outage").await;
    olivia.check().await;

    // The error also goes if the decision turns out to be recorded.
    example.shell("kill -CONT $AUTHORITY_PID").await;
    example.approve("acme.olivia", &id).await;
    olivia.see("1 of 2 approved").await;
    assert_eq!(olivia.run(&error).await, "");
}
