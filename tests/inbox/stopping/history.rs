//! Past stops on the page, and the stops that need a second look.

use approval_client::proto::ApprovalState;
use test_support::{
    page_reader::{Reader, check},
    requests::{delete_workspace, for_person},
};

use super::{
    SAM, active_stops,
    phone::{check_screen, sign_in, type_reason, typed_reason},
    start, text_of,
};

#[tokio::test]
#[ignore = "needs Chromium"]
async fn history_leads_to_who_resumed_a_stop_and_to_what_it_cancelled() {
    let site = start().await;
    let bob = site.process.caller("bob").await;
    let carol = site.process.caller("carol").await;
    // It cancels nothing.
    carol.resume(&bob.stop("search", "").await.unwrap()).await.unwrap();
    for workspace in ["legal", "payments"] {
        let request =
            site.backend.require_pending(for_person(SAM, delete_workspace(workspace))).await;
        let stop = bob.stop(workspace, SAM).await.unwrap();
        bob.until_state(&request.id, ApprovalState::Cancelled).await;
        carol.resume(&stop).await.unwrap();
    }
    bob.stop("payments-eu", "").await.unwrap();
    let mut phone = sign_in(&site, "approvers", "/history").await;

    phone.press("link", "Past stops").await;

    phone.see("Active stops").await;
    let record =
        ["Past stops", "in payments", "by bob", "runs wild", "Resumed", "by carol", "it is off"];
    check_screen(&mut phone, "stops-past-phone", &record).await;
    check(
        &phone.text().await,
        &["Past stops", "in payments", "in legal", "Everything in search"],
        &[],
    );
    phone.run("await page.setViewportSize({ width: 1280, height: 900 })").await;
    phone.picture("stops-past-desktop").await;

    phone.run("await page.getByRole('link', { name: 'What it cancelled' }).nth(1).click()").await;
    phone.see("Only what the stop").await;
    phone.picture("stops-cancelled-desktop").await;
    // The form keeps the filter.
    phone.press("button", "Apply").await;
    check(&phone.text().await, &["Delete workspace payments"], &["Delete workspace legal"]);
}

#[tokio::test]
async fn older_stops_have_their_own_page_and_a_role_limits_them() {
    let site = start().await;
    let bob = site.process.caller("bob").await;
    let mut last = String::new();
    for number in 1..=21 {
        last = bob.stop("payments", &format!("agent-{number}-x")).await.unwrap();
        bob.resume(&last).await.unwrap();
    }
    bob.resume(&bob.stop("legal", "").await.unwrap()).await.unwrap();
    let lead = Reader::new(&site, "leila", &["leads"]).await;

    let first = lead.read("/stops").await;
    let (_, rest) = first.split_once("href=\"/stops?older=").unwrap();
    let second = lead.read(&format!("/stops?older={}", rest.split_once('"').unwrap().0)).await;

    check(&first, &["agent-21-x", "agent-2-x"], &["agent-1-x", "legal"]);
    check(&second, &["agent-1-x"], &["agent-2-x", "Older stops", "Nothing is stopped"]);
    let ended = text_of(&lead.read(&format!("/resume?stop={last}")).await);
    check(&ended, &["This stop has ended", "Resumed", "by bob", "it is off"], &[]);
    let (status, _) = lead.send(lead.client.get(site.url("/stops?older=x"))).await;
    assert_eq!(status, 400);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn mistyped_stop_is_listed_last_and_resumed_with_a_prepared_reason() {
    let site = start().await;
    let mut phone = sign_in(&site, "approvers", "/stop/check?workspace=Payments").await;
    type_reason(&mut phone, "It runs wild").await;
    phone.press("button", "Stop everything in payments").await;
    let result = ["Stopped: everything in payments", "Mistyped? Resume everything in Payments"];
    phone.see(result[1]).await;
    check_screen(&mut phone, "stop-mistyped-result", &result).await;

    phone.press("link", "Show all 2 stops").await;
    phone.see("Active stops").await;
    let order = ["Active stops", "Stopped: everything in payments", "matches nobody so far"];
    check(&phone.text().await, &order, &[]);
    phone.run("await page.goBack()").await;
    phone.press("link", "Mistyped?").await;
    assert_eq!(typed_reason(&mut phone).await, "The name was mistyped, and matched nobody.");
    phone.press("button", "Resume everything in Payments").await;

    phone.see("Resumed: everything in Payments").await;
    check_screen(&mut phone, "stop-mistyped-resumed", &["by alice", "The name was mistyped"]).await;
    assert_eq!(active_stops(&site).await, [("payments".to_owned(), String::new())]);

    // The stop of a future caller is no typo.
    let future = site.process.caller("bob").await.stop("", "agent-9").await.unwrap();
    phone.open(&site.url(&format!("/resume?stop={future}"))).await;
    assert_eq!(typed_reason(&mut phone).await, "");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn preview_warns_of_an_own_stop_and_takes_a_name_with_one_match() {
    let site = start().await;
    for person in ["alice", SAM] {
        site.backend.require_pending(for_person(person, delete_workspace("legal"))).await;
    }
    site.process.caller("admin").await.put_named("w7", "", "Checkout").await;
    let warning = "somebody else must resume it";

    let mut phone = sign_in(&site, "approvers", "/stop/check?requester=alice").await;
    check_screen(&mut phone, "stop-own-preview", &["Stop alice?", warning, "Reason"]).await;
    phone.open(&site.url(&format!("/stop/check?requester={SAM}"))).await;
    check(&phone.text().await, &["Stop sam@"], &[warning]);

    let by_name = site.url("/stop/check?workspace=checkout");
    phone.open(&by_name).await;
    check_screen(&mut phone, "stop-name-preview", &["Stop everything in w7 (Checkout)?"]).await;
    phone.press("link", "as an id instead").await;
    phone.see("matches nobody so far: everything in checkout").await;
    phone.open(&by_name).await;
    type_reason(&mut phone, "It runs wild").await;
    phone.press("button", "Stop everything in w7").await;
    phone.see("Stopped: everything in w7").await;
    assert_eq!(active_stops(&site).await, [("w7".to_owned(), String::new())]);

    // A name must not divert the stop of an unregistered workspace with that id.
    site.request("checkout", "delete_workspace").await;
    phone.open(&by_name).await;
    check(&phone.text().await, &["Which workspace should stop?", "as an id"], &[]);
}
