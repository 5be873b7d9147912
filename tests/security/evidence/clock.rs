//! Honest histories with unusual times still verify.

use test_support::server::Process;

use super::SigningDeployment;

/// The hours from the request to its next escalation. The policy has steps after 1 and 4 hours.
const NEXT_STEP: &str = "SELECT extract(hour FROM escalate_time - create_time)::bigint
    FROM approval_authority.approvals";

async fn register_below_a_parent(server: &Process) {
    let admin = server.caller("admin").await;
    admin.put_workspace("team", "").await.unwrap();
    admin.put_workspace("w1", "team").await.unwrap();
}

async fn assert_only_the_second_step_verifies(site: &SigningDeployment, mut server: Process) {
    let tree = site.until_signed().await;
    server.child.kill().await.unwrap();
    let store = site.database.store();
    site.audit(&store, &tree).await.unwrap();
    assert_eq!(site.database.count(NEXT_STEP).await, 4);

    for time in ["create_time + interval '1 hour'", "create_time + interval '5 hours'", "NULL"] {
        let alter = format!("UPDATE approval_authority.approvals SET escalate_time = {time}");
        site.database.execute(&alter).await;
        let error = site.audit(&store, &tree).await.unwrap_err();
        assert!(error.to_string().contains("escalate_time"), "{time}: {error}");
    }
}

#[tokio::test]
async fn request_for_a_change_is_not_lifted_after_the_clock_steps_back() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let alice = server.caller("alice").await;
    let request = server.caller("backend").await.require_pending_id("w1", "delete_workspace").await;
    let denied = alice.ask_for_change(&request, "why?").await;

    site.database.set_clock_offset("-30 minutes").await;
    alice.lift(&request).await.unwrap();

    let tree = site.until_signed().await;
    site.audit(&site.database.store(), &tree).await.unwrap();
    assert_eq!(alice.get(&request).await.unwrap().cooldown_end_time, denied.cooldown_end_time);
}

#[tokio::test]
async fn registration_after_the_clock_steps_back_keeps_the_schedule() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    server.caller("backend").await.require("w1", "delete_workspace").await;
    site.database.set_clock_offset("1 hour").await;
    site.database.until_count(NEXT_STEP, 4..=4).await;

    site.database.set_clock_offset("30 minutes").await;
    register_below_a_parent(&server).await;

    assert_only_the_second_step_verifies(&site, server).await;
}

#[tokio::test]
async fn registration_completes_a_step_that_is_due() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    server.caller("backend").await.require("w1", "delete_workspace").await;
    // Otherwise the background job could get there first.
    let delay = "UPDATE approval_authority.open_approvals SET wake_time = now() + interval '1 day'";
    site.database.execute(delay).await;

    site.database.set_clock_offset("1 hour").await;
    register_below_a_parent(&server).await;

    assert_only_the_second_step_verifies(&site, server).await;
}
