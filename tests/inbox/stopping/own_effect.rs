//! A stop's pages say only what is true of that stop, and of the person who reads them.

use test_support::page_reader::{Reader, check};

use super::{
    phone::{check_screen, sign_in, type_reason},
    start, text_of,
};

const CANNOT_RESUME: &str = "You cannot resume this stop";

#[tokio::test]
#[ignore = "needs Chromium"]
async fn stop_within_another_does_not_say_that_anything_runs() {
    let site = start().await;
    site.process.caller("bob").await.stop("", "").await.unwrap();
    let promises = ["keep running", "work again"];
    let mut phone = sign_in(&site, "approvers", "/stop/check?workspace=search").await;
    check(&phone.text().await, &["This stop doesn't cover other workspaces"], &promises);

    type_reason(&mut phone, "It runs wild").await;
    phone.press("button", "Stop everything in search").await;
    phone.see("New calls are refused").await;
    check(&phone.text().await, &["This stop doesn't cover other workspaces"], &promises);

    phone.press("link", "Show all 2 stops").await;
    phone.press("link", "Resume everything in search").await;
    phone.see("This stop will no longer block calls").await;
    check(&phone.text().await, &["Other active stops: everything"], &promises);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn stopper_learns_first_that_they_cannot_resume_and_later_who_did() {
    let site = start().await;
    let mut phone = sign_in(&site, "on-call", "/stop/check?workspace=search").await;
    check_screen(&mut phone, "stop-cannot-resume", &[CANNOT_RESUME, "Reason"]).await;
    type_reason(&mut phone, "It runs wild").await;
    phone.press("button", "Stop everything in search").await;
    phone.see("New calls are refused").await;

    let bob = site.process.caller("bob").await;
    bob.resume(&bob.stops().await[0].id).await.unwrap();

    phone.see("Resumed: everything in search").await;
    let record = ["This stop has ended", "Resumed", "by bob", "today", "it is off"];
    check_screen(&mut phone, "stop-resumed-by", &record).await;
}

#[tokio::test]
async fn preview_checks_the_role_to_resume_in_the_stopped_workspace() {
    let site = start().await;
    let reader = Reader::new(&site, "olga", &["on-call", "payments-admins"]).await;

    for (query, is_warned) in
        [("workspace=payments-eu", false), ("workspace=search", true), ("", true)]
    {
        let page = text_of(&reader.read(&format!("/stop/check?{query}")).await);
        assert_eq!(page.contains(CANNOT_RESUME), is_warned, "{page}");
    }
}
