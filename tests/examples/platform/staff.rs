//! Staff have a role in every namespace, so each page must say which one it is about.

use test_support::{fixture::Fixture, harness::assert_error, notify::Endpoint, receiver::Receiver};
use tonic::Code;

use super::fixture::{LIDAR, Platform, TENANT, User, assert_text};

#[tokio::test]
#[ignore = "needs Chromium"]
async fn stop_names_its_namespace_and_says_that_it_stops_no_other() {
    let platform = Platform::new().await;
    platform.fill_tenants().await;
    let warning = ["This stops no other namespace", "Stop all tenants"];
    let mut phone = platform.phone(User::OnCall, &platform.url("/stop")).await;
    phone.picture("platform-staff-stop-form").await;
    phone.check().await;
    assert_text(&phone.text_on_screen().await, &warning, &[]);
    phone.press("link", "Everything that I can stop").await;
    phone.see("matches nobody so far: everything in the namespace default").await;
    phone.picture("platform-staff-stop-check").await;
    assert_text(&phone.text_on_screen().await, &warning, &["coding agent"]);
    phone.run("await page.getByLabel('Reason for stopping').fill('Prompt injection')").await;
    phone.press("button", "Stop everything in the namespace default").await;
    phone.see("Stop something else").await;
    phone.see("Stop matches nobody so far: everything in the namespace default").await;
    phone.picture("platform-staff-stopped").await;
    assert_text(&phone.text_on_screen().await, &warning, &[]);
    platform.hold(User::Member.deletes(LIDAR)).await;

    phone.press("link", "Stop something else").await;
    phone.run(&format!("await page.getByLabel('another namespace').fill('{TENANT}')")).await;
    phone.press("button", "Go").await;
    phone.press("link", "Everything that I can stop").await;
    phone.run("await page.getByLabel('Reason for stopping').fill('Prompt injection')").await;
    phone.press("button", "Stop everything").await;
    phone.see(&format!("Stopped: everything in the namespace {TENANT}")).await;
    let refused = platform.backend.ask(User::Member.deletes(LIDAR)).await;
    assert_error(refused, Code::FailedPrecondition, "STOPPED");

    let mut owner = platform.phone(User::Owner, &platform.tenant_url("/stop")).await;
    owner.picture("platform-owner-stopped").await;
    assert_text(&owner.text().await, &["Stopped: everything"], &["namespace"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn support_is_not_caught_up_while_tenants_wait() {
    let platform = Platform::new().await;
    let mut phone = platform.phone(User::Support, &platform.url("/")).await;
    phone.see("You're all caught up").await;
    platform.fill_tenants().await;
    phone.open(&platform.url("/")).await;
    phone.picture("platform-support").await;
    phone.check().await;
    let page = phone.text().await;
    assert_text(&page, &["41 other namespaces have pending requests"], &["caught up"]);
    assert_eq!(page.matches("org_").count(), 41);

    phone.press("link", TENANT).await;
    phone.see("40 other namespaces").await;
    phone.picture("platform-support-tenant").await;
    assert_text(&phone.text_on_screen().await, &["lidar-training"], &["caught up"]);

    for number in 0..60 {
        platform.backend.in_namespace(&format!("new{number}")).require("w", "migrate").await;
    }
    phone.open(&platform.url("/")).await;
    phone.see("More than 100 other namespaces").await;
}

#[tokio::test]
async fn chat_of_several_namespaces_names_even_the_default_one() {
    let mut chat = Receiver::new().await;
    let url = format!("http://{}", chat.address);
    let endpoint = Endpoint::new("chat", "slack", &url, "namespaces = ['default', 'acme']");
    let Fixture { alice, .. } = endpoint.start().await;
    alice.stop("", "").await.unwrap();
    let message = chat.next().await.json().to_string();
    assert_text(&message, &["Stopped: everything in the namespace default"], &[]);
}

#[tokio::test]
async fn chat_says_that_a_stopped_id_is_not_registered() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}", chat.address), "");
    let Fixture { alice, admin, .. } = endpoint.start().await;
    admin.put_named(LIDAR, "", "lidar").await;

    for (workspace, has_note) in [("lidar", true), (LIDAR, false), ("", false)] {
        alice.stop(workspace, "").await.unwrap();
        let message = chat.next().await.json().to_string();
        assert_eq!(message.contains("not a registered id"), has_note, "{message}");
    }
}
