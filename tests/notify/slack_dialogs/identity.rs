//! Who counts as a person in Slack, and which roles they have.

use approval_client::proto::ApprovalState;
use serde_json::json;
use test_support::{
    edit::{Edit, inline},
    harness::{assert_error, request},
    requests::{delete_workspace, for_person, in_namespace, mint_token},
    slack::Fault,
};
use tonic::Code;

use super::*;

#[tokio::test]
async fn unlisted_member_sees_only_the_lines_that_would_list_them() {
    let mut site = Site::new().await;
    let id = site.request(refund("A-17", 1499)).await;

    let dialog = site.review(MALLORY, &id).await;

    assert_says(&dialog, "You (slack:U0MALLORY) cannot decide in Slack");
    assert_hides(&dialog, "A-17");
    assert_eq!(dialog.controls(), NO_CONTROLS);

    // The lines work as they are, but grant no role.
    let lines = dialog.text().split("```").nth(1).unwrap().to_owned();
    site.reload(&(policy() + &lines)).await;
    assert_says(&site.review(MALLORY, &id).await, "you have no role");
}

#[tokio::test]
async fn every_press_needs_a_full_member_with_the_listed_address() {
    let site = Site::new().await;
    let id = site.request(refund("A-17", 1499)).await;
    let users = site.slack.workspace().users.clone();

    for (field, value, reason) in [
        ("profile", json!({"email": "new@corp.example"}), "lacks the person's address"),
        ("profile", json!({"email": "dana@corp.example"}), "lacks the person's address"),
        ("profile", json!({}), "no e-mail address"),
        ("is_restricted", json!(true), "not an active, full member"),
        ("is_ultra_restricted", json!(true), "not an active, full member"),
        ("is_bot", json!(true), "not an active, full member"),
        ("deleted", json!(true), "not an active, full member"),
        ("team_id", json!("T0OTHER"), "not an active, full member"),
    ] {
        let open = site.review(ALICE, &id).await;
        assert_eq!(open.controls(), ALL_CONTROLS);
        site.slack.change_user(ALICE, field, value);

        assert_refused(&site.slack.approve(&open).await, reason);
        assert_refused(&site.slack.deny(&open, "no").await, reason);

        let reopened = site.review(ALICE, &id).await;
        assert_says(&reopened, reason);
        assert_says(&reopened, "slack:U0ALICE");
        assert_hides(&reopened, "visa-4242");
        assert_eq!(reopened.controls(), NO_CONTROLS);

        site.slack.workspace().users.clone_from(&users);
    }
    site.assert_undecided(&id).await;
}

#[tokio::test]
async fn member_with_single_sign_on_decides_if_the_address_is_the_listed_one() {
    let site = Site::new().await;
    site.slack.change_user(ALICE, "is_email_confirmed", json!(false));
    let approved = site.review(ALICE, &site.request(delete_workspace("w1")).await).await;
    let denied = site.review(ALICE, &site.request(delete_workspace("w2")).await).await;
    let refused = site.review(ALICE, &site.request(delete_workspace("w3")).await).await;

    assert_says(&site.slack.approve(&approved).await, "You approved");
    assert_says(&site.slack.deny(&denied, "no").await, "You denied");

    site.slack.change_user(ALICE, "profile", json!({"email": "dana@corp.example"}));
    assert_refused(&site.slack.approve(&refused).await, "lacks the person's address");
}

#[tokio::test]
async fn failed_lookup_shows_and_records_nothing() {
    let site = Site::new().await;
    let id = site.request(refund("A-17", 1499)).await;
    let open = site.review(ALICE, &id).await;

    for fault in [Fault::Error("invalid_auth"), Fault::RateLimit(1), Fault::FailAfterEffect] {
        site.slack.fail("users.info", fault);

        assert_refused(&site.slack.approve(&open).await, "looking you up failed");

        let reopened = site.review(ALICE, &id).await;
        assert_says(&reopened, "You (slack:U0ALICE) cannot decide in Slack");
        assert_hides(&reopened, "visa-4242");
    }
    site.assert_undecided(&id).await;
}

#[tokio::test]
async fn listed_member_without_a_role_cannot_tell_that_a_request_exists() {
    let site = Site::new().await;
    let id = site.request(refund("A-17", 1499)).await;
    let missing_id = uuid::Uuid::now_v7().to_string();

    let hidden = site.review(KIM, &id).await;
    let missing = site.review(KIM, &missing_id).await;

    assert_says(&hidden, "This request does not exist, or you have no role");
    assert_eq!(hidden.view.to_string().replace(&id, &missing_id), missing.view.to_string());
}

#[tokio::test]
async fn role_covers_only_its_namespace_and_subtree() {
    let site = Site::new().await;
    let admin = site.server.caller("admin").await.in_namespace("acme");
    admin.put_tree(&[("root", ""), ("tree", "root"), ("leaf", "tree")]).await;
    let inside = site.request(in_namespace("acme", delete_workspace("leaf"))).await;
    let above = site.request(in_namespace("acme", delete_workspace("root"))).await;
    let other_tenant = site.request(delete_workspace("tree")).await;

    for target in [format!("acme/{above}"), format!("default/{other_tenant}")] {
        assert_says(&site.slack.review(DANA, &target).await, "you have no role");
    }

    let dialog = site.slack.review(DANA, &format!("acme/{inside}")).await;
    assert_says(&dialog, "Where: tree / leaf\nNamespace: acme");
    site.slack.approve(&dialog).await;
    assert_eq!(site.viewer.in_namespace("acme").state(&inside).await, ApprovalState::Approved);
}

#[tokio::test]
async fn person_counts_once_in_slack_and_elsewhere() {
    let site = Site::new().await;
    let alice = site.server.caller("alice").await;

    let slack_first = site.request(mint_token("w1")).await;
    let approved = site.slack.approve(&site.review(ALICE, &slack_first).await).await;
    assert_says(&approved, "1 of 2 approvals");
    let again = alice.decide(&slack_first, approval_client::proto::Decision::Approve).await;
    assert_error(again, Code::FailedPrecondition, "ALREADY_COUNTED");

    let slack_second = site.request(mint_token("w2")).await;
    let open = site.review(ALICE, &slack_second).await;
    alice.approve(&slack_second).await;
    assert_refused(&site.slack.approve(&open).await, "already approved this request with another");
    assert_eq!(site.approvers(&slack_second).await, ["tokens:alice"]);

    let by_two = site.server.caller("bob").await.approve(&slack_first).await;
    assert_eq!(by_two.state(), ApprovalState::Approved);
}

#[tokio::test]
async fn nobody_approves_in_slack_what_was_requested_on_their_behalf() {
    let site = Site::new().await;
    let alice = site.server.caller("alice").await;

    for name in ["a.smith@corp.example", "Alice", "<@U0ALICE>"] {
        let id = site.request(for_person(name, request("w1", "own"))).await;

        let dialog = site.review(ALICE, &id).await;
        assert_says(&dialog, "because it was requested on your behalf");
        assert_eq!(dialog.controls(), ["reason", "submit"]);

        assert_refused(&site.slack.approve(&dialog).await, "on your behalf");
        // The extension does not check this one, so the refusal is the service's.
        let change = site.slack.interact(&dialog, &[dialog.submission("again", true)]).await;
        assert_refused(&change, "on your behalf");
        site.assert_undecided(&id).await;

        assert_eq!(alice.approve(&id).await.state(), ApprovalState::Approved);
    }
}

#[tokio::test]
async fn approval_from_slack_stops_counting_when_its_approver_is_unlisted() {
    let mut site = Site::new().await;
    let id = site.request(delete_workspace("w1")).await;
    site.slack.approve(&site.review(ALICE, &id).await).await;
    assert_eq!(site.viewer.state(&id).await, ApprovalState::Approved);

    site.reload(&policy().set("people.0.principals", inline("['tokens:alice']"))).await;

    assert_ne!(site.request(delete_workspace("w1")).await, id);
}
