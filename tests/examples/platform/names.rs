//! People know workspaces by their names, and never by their UUIDs.

use serde_json::json;

use super::fixture::{
    LIDAR, PERCEPTION, Platform, RESEARCH_VISION, ROOT, TREE, User, VISION, assert_text,
};

#[tokio::test]
#[ignore = "needs Chromium"]
async fn no_page_shows_the_whole_id_of_a_named_workspace() {
    let platform = Platform::new().await;
    let deprovision = User::Member.asks("deprovision_workspace", VISION, json!({}));
    let mut ids = Vec::new();
    for _ in 0..3 {
        ids.push(platform.run(deprovision.clone(), &[User::Lead]).await);
    }
    for workspace in [PERCEPTION, VISION, LIDAR] {
        ids.push(platform.hold(User::Member.deletes(workspace)).await);
    }
    platform.backend.ask(User::Member.asks("restart", VISION, json!({}))).await.unwrap();
    for workspace in [ROOT, VISION] {
        platform.caller(User::Owner).await.stop(workspace, "nightly-agent").await.unwrap();
    }

    let requester = format!("requester=tokens:workspace-server&on_behalf_of={}", User::Member.id());
    let pages = [
        ("list", "/".to_owned()),
        ("group", format!("/?action=delete_workspace&{requester}")),
        ("used", format!("/approvals/{}", ids[0])),
        ("pending", format!("/approvals/{}", ids[4])),
        ("review", format!("/review?approval={}&approval={}", ids[4], ids[5])),
        ("history", "/history".to_owned()),
        ("insights", format!("/insights?workspace={PERCEPTION}")),
        ("stop", "/stop".to_owned()),
        ("stop-check", format!("/stop/check?workspace={VISION}")),
    ];

    for user in [User::Lead, User::OnCall] {
        let mut phone = platform.phone(user, &platform.tenant_url("/")).await;
        for (name, path) in &pages {
            phone.open(&platform.tenant_url(path)).await;
            phone.picture(&format!("platform-{user:?}-{name}")).await;
            let text = phone.text().await;
            assert_text(&text, &["#3d8e61b7 (vision-prod)"], &TREE.map(|(id, ..)| id));
            if matches!(user, User::Lead) {
                assert_text(&text, &["#7a90c214 (above your workspaces)"], &["Northwind"]);
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn lead_stops_a_workspace_by_its_name() {
    let platform = Platform::new().await;
    platform.hold(User::Member.deletes(VISION)).await;
    let mut phone = platform.phone(User::Lead, &platform.tenant_url("/stop")).await;
    phone.picture("platform-lead-stop-form").await;
    phone.check().await;
    assert_text(&phone.text().await, &["#52e4f7d0", "Perception"], &[]);
    phone.run("await page.getByText('One workspace').click()").await;
    phone.run("await page.getByLabel('name or id').fill('Vision-Prod')").await;
    phone.press("button", "Continue").await;
    phone.see("Stop everything in #3d8e61b7 (vision-prod)").await;
    assert_text(&phone.text().await, &[], &[RESEARCH_VISION, "Research"]);
    phone.run("await page.getByLabel('Reason for stopping').fill('It deletes datasets')").await;
    phone.press("button", "Stop everything in #3d8e61b7 (vision-prod)").await;
    phone.see("Stopped: everything in #3d8e61b7 (vision-prod)").await;
    phone.picture("platform-lead-stopped").await;
    let stop = platform.caller(User::Lead).await.stops().await.remove(0);
    assert_eq!([stop.workspace_id, stop.reason], [VISION, "It deletes datasets"]);

    phone.open(&platform.tenant_url(&format!("/stop/check?workspace={RESEARCH_VISION}"))).await;
    assert_text(&phone.text().await, &["does not allow"], &["075cda92 (vision-prod)"]);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn filter_offers_every_workspace_with_the_name() {
    let platform = Platform::new().await;
    platform.hold(User::Member.deletes(VISION)).await;
    platform.hold(User::Member.deletes("vision-prod")).await;
    let mut phone = platform.phone(User::Owner, &platform.tenant_url("/")).await;
    for path in ["/history", "/insights", "/stop/check", "/"] {
        phone.open(&platform.tenant_url(&format!("{path}?workspace=vision-prod"))).await;
        let offers = [VISION, "in Perception", RESEARCH_VISION, "in Research"];
        assert_text(&phone.text().await, &offers, &[]);
    }
    phone.picture("platform-which-workspace").await;
    phone.check().await;
    phone.press("button", VISION).await;
    phone.see("Delete workspace #3d8e61b7 (vision-prod)").await;

    // A display name must not shield an unregistered workspace with that id from a stop.
    phone.open(&platform.tenant_url("/stop/check?workspace=vision-prod")).await;
    phone.press("button", "as an id").await;
    phone.see("Stop everything in vision-prod?").await;
    platform.caller(User::Owner).await.stop("vision-prod", "").await.unwrap();
    phone.open(&platform.tenant_url("/")).await;
    phone.see("Stopped: everything in vision-prod (not a registered id)").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn results_of_several_decisions_name_their_workspaces() {
    let platform = Platform::new().await;
    let first = platform.hold(User::Member.deletes(VISION)).await;
    let second = platform.hold(User::Member.deletes(LIDAR)).await;
    let review = platform.tenant_url(&format!("/review?approval={first}&approval={second}"));
    let mut phone = platform.phone(User::Lead, &review).await;
    phone.start_denial("not these").await;
    phone.press("button", "Deny all 2").await;
    phone.see("2 of 2 decisions recorded").await;
    assert_text(&phone.text().await, &["#3d8e61b7 (vision-prod)"], &[VISION, LIDAR]);
}
