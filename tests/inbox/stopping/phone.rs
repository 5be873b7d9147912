//! The stop's pages in a browser of a phone's size.

use serde_json::{Value, json};
use test_support::{
    browser::{Browser, PHONE},
    harness::assert_error,
    oidc_inbox::OidcInbox,
    page_reader::check,
    requests::{delete_workspace, for_person, ungated},
};
use tonic::Code;

use super::{SAM, active_stops, start};

pub(super) async fn sign_in(site: &OidcInbox, group: &str, path: &str) -> Browser {
    let mut phone = Browser::new(PHONE).await;
    *site.provider.forged.lock() = json!({ "groups": [group] });
    site.log_in(&mut phone, "alice", path).await;
    phone
}

pub(super) async fn type_reason(phone: &mut Browser, reason: &str) {
    phone.run(&format!("await page.getByLabel('Reason for').fill('{reason}')")).await;
}

pub(super) async fn typed_reason(phone: &mut Browser) -> Value {
    phone.run("return await page.getByLabel('Reason for').inputValue()").await
}

/// Checks that the first screen has some texts in this order, and that the page is accessible.
pub(super) async fn check_screen(phone: &mut Browser, picture: &str, shown: &[&str]) {
    phone.picture(picture).await;
    check(&phone.text_on_screen().await, shown, &[]);
    phone.check().await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn on_call_stops_a_recent_requester_without_typing_a_name() {
    let site = start().await;
    site.backend.require_pending(for_person("kim", delete_workspace("legal"))).await;
    for number in 0..15 {
        site.backend
            .require_pending(for_person(SAM, delete_workspace(&format!("db-{number}"))))
            .await;
    }
    let mut phone = sign_in(&site, "on-call", "/stop").await;
    let choices = ["Everything that I can stop", "One requester", "One workspace"];
    check_screen(&mut phone, "stop-1-form", &choices).await;

    phone.run("await page.getByText('One requester').click()").await;
    check_screen(&mut phone, "stop-2-form-requesters", &["tokens:backend", SAM, "kim"]).await;
    phone.press("link", SAM).await;
    let preview =
        ["Stop sam@corp.example?", "doesn't cover other requesters", "Reason", "Stop sam@"];
    check_screen(&mut phone, "stop-3-preview", &preview).await;

    type_reason(&mut phone, "It deletes every database").await;
    phone.press("button", "Stop sam@").await;
    phone.see("were cancelled").await;
    check_screen(&mut phone, "stop-4-result", &["Stopped: sam@", "what ran in the last hour"])
        .await;
    assert_error(
        site.backend.ask(for_person(SAM, ungated("legal"))).await,
        Code::FailedPrecondition,
        "STOPPED",
    );
    site.backend.require_not_gated(for_person("kim", ungated("legal"))).await;

    // An admin resumes it, starting from the banner, and the open page notices.
    let mut admin = sign_in(&site, "admins", "/").await;
    admin.press("link", "Show this stop").await;
    check_screen(&mut admin, "stop-8-list", &["Active stops", "It deletes every database"]).await;
    admin.press("link", "Resume sam@").await;
    check_screen(&mut admin, "stop-9-resume", &["Resume sam@corp.example?"]).await;
    type_reason(&mut admin, "The agent is off").await;
    admin.run("await page.reload()").await;
    assert_eq!(typed_reason(&mut admin).await, "The agent is off");
    admin.press("button", "Resume sam@").await;
    admin.see("Resumed: sam@").await;
    phone.see("Resumed: sam@").await;
    check(&phone.text().await, &[], &["Stopped:"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn stop_of_everyone_says_that_it_matches_nobody() {
    let site = start().await;
    site.backend.require_pending(for_person(SAM, delete_workspace("legal"))).await;
    let mut phone = sign_in(&site, "on-call", "/stop").await;

    phone.run("await page.getByText('One requester').click()").await;
    phone.run("await page.getByLabel('Type a requester').fill('Everyone')").await;
    phone.press("button", "Continue").await;
    phone.see("matches nobody so far").await;
    let shown = ["matches nobody so far", "Stop everything that I can stop"];
    check_screen(&mut phone, "stop-5-nobody-preview", &shown).await;
    type_reason(&mut phone, "Agents run wild").await;
    phone.press("button", "anyway").await;

    phone.see("It has stopped nothing").await;
    check_screen(&mut phone, "stop-6-nobody-result", &shown).await;
    check(&phone.text().await, &[], &["Stopped:"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn twelve_stops_leave_the_red_button_on_the_first_screen() {
    let site = start().await;
    let bob = site.process.caller("bob").await;
    for number in 1..=11 {
        let agent = format!("agent-{number}");
        site.backend.require_pending(for_person(&agent, delete_workspace("search"))).await;
        bob.stop("", &agent).await.unwrap();
    }
    bob.stop("payments", "").await.unwrap();
    site.request("legal", "delete_workspace").await;

    let mut phone = sign_in(&site, "on-call", "/").await;
    let shown = ["in payments", "agent-11", "agent-10", "Show all 12 stops", "Delete workspace"];
    check_screen(&mut phone, "stop-7-twelve-stops", &shown).await;

    phone.open(&site.url("/stop/check?workspace=legal")).await;
    let shown = ["Stop everything in legal?", "Reason", "Stop everything in legal"];
    check(&phone.text_on_screen().await, &shown, &[]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn back_stops_the_name_on_the_page_whatever_has_arrived_since() {
    let site = start().await;
    site.backend.require_pending(for_person(SAM, delete_workspace("legal"))).await;
    let mut phone = sign_in(&site, "on-call", "/stop").await;
    phone.run("await page.getByText('One requester').click()").await;
    phone.press("link", SAM).await;
    type_reason(&mut phone, "It runs wild").await;
    phone.press("link", "Delete workspace").await;

    site.backend.require_pending(for_person("kim", delete_workspace("legal"))).await;
    for step in ["await page.goBack()", "await page.reload()"] {
        phone.run(step).await;
        assert_eq!(typed_reason(&mut phone).await, "It runs wild", "{step}");
    }
    phone.press("button", "Stop sam@").await;

    phone.see("Stopped: sam@").await;
    assert_eq!(active_stops(&site).await, [(String::new(), SAM.to_owned())]);
}
