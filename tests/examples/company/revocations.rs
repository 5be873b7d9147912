//! Approvers revoke or stop an operation, and the agent asks again.

use approval_client::proto::{ApprovalState, OperationResult, WatchStart};
use approval_display::short_id;
use test_support::{
    browser::PHONE,
    notify::{Endpoint, until_followed},
    program::Person,
    receiver::Receiver,
    watch,
};

use super::{
    fixture::{Company, DANA, JONAS, policy},
    week::{deploy, migrate},
};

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

    let second = company.request(&company.ops_agent, call, &[]).await;
    dana.open(&company.url(&format!("/approvals/{second}"))).await;
    dana.see("locks the table").await;
    dana.check().await;
    dana.picture("company-revoked-before").await;
    dana.press("link", "See that request").await;
    dana.see("Revoked by").await;
}

#[tokio::test]
async fn approvers_learn_who_revoked_lifted_or_settled_but_the_agent_does_not() {
    let mut chat = Receiver::new().await;
    let url = format!("http://{}/x", chat.address);
    let endpoint = Endpoint::new("chat", "slack", &url, "events = ['REVOKED']");
    let company = Company::with(&policy(), &endpoint.config).await;
    until_followed(&company.database, "chat").await;
    let agent = &company.ops_agent;
    let dana = company.caller(DANA).await;
    let jonas = company.caller(JONAS).await;
    let call = |service| deploy(service, "v1", "A test");

    let revoked = company.request(agent, call("search"), &[JONAS]).await;
    dana.revoke(&revoked, "Not now").await.unwrap();
    let lifted = jonas.deny(&company.request(agent, call("cart"), &[]).await).await.id;
    dana.lift(&lifted).await.unwrap();
    let settled = company.request(agent, call("shop"), &[JONAS]).await;
    agent.ask(call("shop")).await.unwrap();
    agent.report(&settled, OperationResult::Unknown, "").await.unwrap();
    dana.report(&settled, OperationResult::Failed, "I checked").await.unwrap();

    let terminal = company.terminal(JONAS);
    for id in [revoked, lifted, settled] {
        let shown = terminal.runs(&["show", &id]).await;
        assert!(shown.out.contains(&DANA.address()), "{shown:?}");
        let own_request = agent.get(&id).await.unwrap();
        assert!(!format!("{own_request:?}").contains(DANA.name), "{own_request:?}");
    }
    let export = terminal.runs(&["list", "-o", "csv"]).await.out;
    assert_eq!(export.matches(&DANA.address()).count(), 3, "{export}");
    while !chat.next().await.json().to_string().contains("`dana.okafor@") {}
    let events = watch::events(agent, watch::from(WatchStart::Oldest), 11).await;
    let seen = format!("{events:?}");
    assert!(seen.contains("I checked") && !seen.contains(DANA.name), "{seen}");
}

#[tokio::test]
async fn approvers_learn_who_stopped_but_the_agent_does_not() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}/x", chat.address), "");
    let company = Company::with(&policy(), &endpoint.config).await;
    until_followed(&company.database, "chat").await;
    let agent = &company.ops_agent;
    let call = migrate("orders", "ANALYZE orders;", "The plans are slow");
    let held = company.request(agent, call.clone(), &[]).await;
    let stop = company.caller(DANA).await.stop("platform-prod", "").await.unwrap();
    agent.until_state(&held, ApprovalState::Cancelled).await;

    let jonas = company.terminal(JONAS);
    for command in [&["stops"][..], &["status"], &["show", short_id(&held)]] {
        let shown = jonas.runs(command).await;
        assert!(shown.out.contains(&DANA.address()), "{shown:?}");
    }
    let row = jonas.runs(&["list"]).await.out;
    assert!(row.contains("stopped") && !row.contains(&DANA.subject()), "{row}");
    while !chat.next().await.json().to_string().contains("By: `dana.okafor@") {}

    let status =
        Person::of("ops-agent", company.server.address).runs(&["status", "-o", "json"]).await;
    assert!(status.out.contains(&stop), "{status:?}");
    let error = agent.ask(call).await.unwrap_err();
    let own_request = agent.get(&held).await.unwrap();
    let events = watch::events(agent, watch::from(WatchStart::Oldest), 2).await;
    let seen = format!("{status:?} {error:?} {own_request:?} {events:?}");
    assert!(!seen.contains(DANA.name), "{seen}");

    company.caller(JONAS).await.resume(&stop).await.unwrap();
    while !chat.next().await.json().to_string().contains("By: `jonas.weber@") {}
}
