//! What a press records, also if things have changed since its dialog opened.

use approval_client::proto::ApprovalState;
use serde_json::json;
use test_support::{
    edit::{Edit, inline},
    evidence::{config_with_key_in, new_key},
    export,
    poll::eventually,
    program::{Person, bare, bare_server, run},
    relay::{CommitAction, Relay},
    requests::{delete_workspace, mint_token},
};

use super::*;

#[tokio::test]
async fn denial_needs_a_reason_and_binds_the_requester() {
    let site = Site::new().await;
    let id = site.request(delete_workspace("w1")).await;
    let dialog = site.review(ALICE, &id).await;

    site.slack.deliver("interactive", dialog.submission(" \n", false)).await;
    let kept = site.slack.current(&dialog);
    assert!(kept.errors["reason"].is_string() && !kept.is_closed);
    assert_eq!(kept.controls(), ALL_CONTROLS);

    assert_says(&site.slack.deny(&dialog, "still in use").await, "You denied this request");
    let denied = site.backend.require_denied(delete_workspace("w1")).await;
    assert_eq!(denied.closed_by, "slack:U0ALICE");
    assert_eq!(denied.close_reason, "still in use");
}

#[tokio::test]
async fn request_for_a_change_allows_a_retry_that_needs_the_page() {
    let site = Site::new().await;
    let id = site.request(delete_workspace("w1")).await;
    let dialog = site.review(ALICE, &id).await;

    let outcome = site.slack.interact(&dialog, &[dialog.submission("back it up", true)]).await;

    assert_says(&outcome, "You asked for a change");
    let retry = site.backend.require_pending(delete_workspace("w1")).await;
    assert_eq!(retry.previous_denial_reason, "back it up");
    assert_eq!(site.review(ALICE, &retry.id).await.controls(), DENY_CONTROLS);
}

#[tokio::test]
async fn press_is_refused_after_its_request_has_closed() {
    let site = Site::new().await;
    let bob = site.server.caller("bob").await;
    let mut dialogs = Vec::new();
    for workspace in ["withdrawn", "denied", "stopped", "expired"] {
        let id = site.request(delete_workspace(workspace)).await;
        dialogs.push((site.review(ALICE, &id).await, id));
    }

    site.backend.withdraw(&dialogs[0].1).await.unwrap();
    bob.deny(&dialogs[1].1).await;
    bob.stop("stopped", "").await.unwrap();
    site.viewer.until_state(&dialogs[2].1, ApprovalState::Cancelled).await;
    site.database.set_clock_offset("25 hours").await;

    for (dialog, id) in &dialogs {
        assert_refused(&site.slack.approve(dialog).await, "no longer pending");
        assert_refused(&site.slack.deny(dialog, "no").await, "not pending");
        assert!(!site.approvers(id).await.contains(&"slack:U0ALICE".to_owned()));
        assert_eq!(site.review(ALICE, id).await.controls(), NO_CONTROLS);
    }
}

#[tokio::test]
async fn press_is_checked_against_the_current_policy() {
    let mut site = Site::new().await;
    let id = site.request(refund("A-17", 1499)).await;
    let dialog = site.review(ALICE, &id).await;

    for (changed, reason) in [
        (policy().must_replace("[\"slack:U0ALICE\"]", "[\"slack:U0KIM\"]"), "you have no role"),
        (format!("distrusted = ['slack:U0ALICE']\n{}", policy()), "you have no role"),
        (policy().set("people.0.principals", inline("[]")), "no entry of [[people]]"),
        (policy().add_key("actions.refund.severity", "high"), "high severity"),
        (policy().add_key("actions.refund.highlight", inline("['visa']")), "a warning"),
        (policy().add_key("actions.refund.confirm", "login"), "became stricter"),
        (policy().add_key("actions.refund.approvals_required", 2), "became stricter"),
        (policy().set("actions.refund.money.amount.decimals.EUR", 0), "a warning"),
    ] {
        site.reload(&changed).await;

        assert_refused(&site.slack.approve(&dialog).await, reason);
        site.assert_undecided(&id).await;
    }
}

#[tokio::test]
async fn approve_works_only_in_the_dialog_that_offered_it() {
    let mut site = Site::new().await;
    let shown_id = site.request(refund("A-17", 1499)).await;
    let other_id = site.request(refund("B-99", 99_900)).await;

    // The obstacle is gone by the time of the press, but the person never saw the parameters.
    site.reload(&policy().add_key("actions.refund.severity", "high")).await;
    let without_approve = site.review(ALICE, &shown_id).await;
    site.reload(&policy()).await;
    assert_refused(&site.slack.approve(&without_approve).await, "did not offer it");

    let dialog = site.review(ALICE, &shown_id).await;
    let mut by_another = dialog.press("approve", "");
    by_another["user"]["id"] = json!(DANA);
    assert_refused(&site.slack.interact(&dialog, &[by_another]).await, "did not offer it");
    site.assert_undecided(&shown_id).await;

    site.slack.interact(&dialog, &[dialog.press("approve", &format!("default/{other_id}"))]).await;
    assert_eq!(site.viewer.state(&shown_id).await, ApprovalState::Approved);
    site.assert_undecided(&other_id).await;
}

#[tokio::test]
async fn words_reactions_and_buttons_in_messages_decide_nothing() {
    let site = Site::new().await;
    let id = site.request(delete_workspace("w1")).await;
    let target = format!("default/{id}");
    let in_message = |action_id: &str, value: &str| {
        let actions = json!([{"action_id": action_id, "value": value}]);
        json!({"type": "block_actions", "user": {"id": ALICE}, "trigger_id": "1", "actions": actions})
    };

    for (kind, payload) in [
        ("events_api", json!({"event": {"type": "message", "user": ALICE, "text": "approve"}})),
        (
            "events_api",
            json!({"event": {"type": "reaction_added", "user": ALICE, "reaction": "+1"}}),
        ),
        ("slash_commands", json!({"command": "/approve", "user_id": ALICE, "text": id})),
        ("interactive", in_message("approve", &target)),
        ("interactive", in_message("review", "no request")),
        ("interactive", json!([])),
    ] {
        site.slack.deliver(kind, payload).await;
    }

    assert_eq!(site.review(ALICE, &id).await.controls(), ALL_CONTROLS);
    assert_eq!(site.slack.calls("users.info").len(), 1);
    site.assert_undecided(&id).await;
}

#[tokio::test]
async fn double_click_records_one_verdict_on_two_servers() {
    let site = Site::new().await;
    let _second = server(&site.database.url, &site.slack).spawn().await;
    site.slack.until_connections(2).await;

    for call in [delete_workspace("w1"), mint_token("w1")] {
        let id = site.request(call).await;
        let dialog = site.review(ALICE, &id).await;

        let press = dialog.press("approve", "");
        let outcome = site.slack.interact(&dialog, &[press.clone(), press]).await;

        assert_says(&outcome, "You approved this request");
        assert_says(&site.slack.approve(&dialog).await, "You approved this request");
        assert_eq!(site.approvers(&id).await, ["slack:U0ALICE"]);
        assert_eq!(site.viewer.get(&id).await.unwrap().version, 2);
    }
}

/// A repeated verdict adds no event, so the server cannot look up whether its COMMIT succeeded.
#[tokio::test]
async fn unconfirmed_commit_is_reported_as_maybe_recorded() {
    let database = Database::new().await;
    let relay = Relay::to_database(&database.url).await;
    let slack = slack_with_members();
    let server = server(&relay.url, &slack).spawn().await;
    let id = server.caller("backend").await.require_pending(delete_workspace("w1")).await.id;
    let dialog = slack.review(ALICE, &format!("default/{id}")).await;

    relay.next(&[CommitAction::AnswerLost]);
    assert_says(&slack.deny(&dialog, "no").await, "You denied this request");

    relay.next(&[CommitAction::AnswerLost]);
    assert_says(&slack.deny(&dialog, "no").await, "Your decision may have been recorded");
}

#[tokio::test]
async fn history_export_and_receipt_show_that_a_verdict_came_from_slack() {
    let dir = tempfile::tempdir().unwrap();
    let key = new_key(dir.path()).await;
    let site = Site::with(|server, _| server.config(&config_with_key_in(dir.path()))).await;
    let id = site.request(delete_workspace("w1")).await;
    site.slack.approve(&site.review(ALICE, &id).await).await;
    site.backend.require_approved(delete_workspace("w1")).await;
    let viewer = Person::of("viewer", site.server.address);

    let history = viewer.runs(&["list"]).await.out;
    assert!(history.contains("a.smith@corp.example via Slack"), "{history}");

    let rows = export::rows(&viewer.runs(&["list", "--output", "csv"]).await.out);
    assert_eq!(rows[0]["approvers"], "slack:U0ALICE");

    let config = site.server.file("approval-authority.toml");
    let receipt = dir.path().join("receipt.json");
    let receipt = receipt.to_str().unwrap();
    let write = ["receipt", &id, "--output", receipt, "--config", config.to_str().unwrap()];
    eventually("the receipt has the verdict", async || {
        run(bare_server(&write)).await;
        run(bare(&["verify", receipt, "--key", &key])).await.out.contains("slack:U0ALICE")
    })
    .await;
}
