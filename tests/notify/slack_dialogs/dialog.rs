//! What a dialog shows and offers.

use approval_client::proto::{ApprovalState, OperationResult};
use serde_json::json;
use test_support::{
    harness::request,
    requests::{delete_workspace, for_person, in_namespace, with_reason},
    samples::series::execute,
    slack::{Fault, check_with_sdk},
    snapshot::assert_snapshot,
};

use super::*;

fn without_expiry(dialog: &Dialog) -> String {
    let expiry = regex::Regex::new("expires .* UTC").unwrap();
    expiry.replace_all(&dialog.text(), "expires TIME").into_owned()
}

#[tokio::test]
async fn routine_request_is_shown_in_full_and_approved_once() {
    let site = Site::new().await;
    let call = for_person("sam", with_reason("It arrived broken.", refund("A-17", 1499)));
    let id = site.request(call.clone()).await;

    let dialog = site.review(ALICE, &id).await;
    assert_eq!(dialog.controls(), ALL_CONTROLS);
    assert_says(&dialog, "amount: 14.99 EUR (sent as 1499)");
    assert_says(&dialog, "card: visa-4242");
    site.assert_undecided(&id).await;

    let outcome = site.slack.approve(&dialog).await;

    assert_snapshot!("routine", without_expiry(&dialog) + "\n" + &without_expiry(&outcome));
    let approval = site.backend.require_approved(call.clone()).await;
    assert_eq!(approval.id, id);
    assert_eq!(site.approvers(&id).await, ["slack:U0ALICE"]);
    assert_ne!(site.request(call).await, id);
}

#[tokio::test]
async fn dialog_has_no_parameters_and_no_approve_unless_it_is_routine_and_complete() {
    let site = Site::new().await;
    let long_reason = "a\n".repeat(41);

    for (action, context, reason, cause) in [
        ("severe", json!({"a": "VALUE"}), "", "high severity"),
        ("migrate", json!({"sql": "DROP TABLE VALUE"}), "", "a warning"),
        ("apply", json!({"before": "a", "after": "VALUE"}), "", "a diff"),
        ("run", json!({"command": "echo VALUE"}), "", "a shell command"),
        ("run", json!({"command": "rm -rf /srv/VALUE"}), "", "a warning"),
        ("secret_write", json!({"request": {"query": "a=VALUE"}}), "", "a query"),
        ("secret_write", json!({"request": {"body_sha256": "VALUE"}}), "", "a warning"),
        ("secret_write", json!({"sql": "VALUE\n".repeat(40)}), "", "too long"),
        ("secret_write", json!({"sql": "VALUE ".repeat(500)}), "", "too long"),
        ("secret_write", json!({"a": "VALUE"}), &long_reason, "too long"),
        ("secret_write", json!({"a": "VALUE ".repeat(6) + "b: 1"}), "", "another parameter"),
        ("secret_write", json!({"a": "VALUE א 1 - 2"}), "", "right-to-left"),
    ] {
        let id = site.request(with_reason(reason, request_with("w1", action, context))).await;

        let dialog = site.review(ALICE, &id).await;

        assert_says(&dialog, cause);
        assert_says(&dialog, &format!("approvalctl show {id}"));
        assert_hides(&dialog, "VALUE");
        assert_eq!(dialog.controls(), DENY_CONTROLS, "{action}");

        assert_refused(&site.slack.approve(&dialog).await, cause);
        site.assert_undecided(&id).await;
    }
}

#[tokio::test]
async fn earlier_run_keeps_approve_unless_it_may_have_failed() {
    let site = Site::new().await;
    let bob = site.server.caller("bob").await;

    for (workspace, result, words, controls) in [
        ("w1", None, "No result was reported.", &ALL_CONTROLS[..]),
        ("w2", Some(OperationResult::Succeeded), "and succeeded.", &ALL_CONTROLS),
        ("w3", Some(OperationResult::Failed), "and failed.", &DENY_CONTROLS),
        ("w4", Some(OperationResult::Unknown), "its result is unknown.", &DENY_CONTROLS),
    ] {
        let ran = execute(&site.backend, &bob, delete_workspace(workspace)).await;
        if let Some(result) = result {
            site.backend.report(&ran, result, "").await.unwrap();
        }

        let dialog = site.review(ALICE, &site.request(delete_workspace(workspace)).await).await;

        assert_says(&dialog, "Warning: This operation already ran");
        assert_says(&dialog, words);
        assert_eq!(dialog.controls(), controls, "{result:?}");
    }
}

#[tokio::test]
async fn denial_of_another_operation_is_quoted_with_its_title_above_the_parameters() {
    let site = Site::new().await;
    let denied = site.request(refund("A-17", 1499)).await;
    site.slack.deny(&site.review(ALICE, &denied).await, "That order is a fraud.").await;
    let id = site.request(refund("B-2", 500)).await;

    let dialog = site.review(ALICE, &id).await;

    let text = dialog.text();
    let (above, _) = text.split_once("Parameters").unwrap();
    assert!(above.contains("Warning: An approver denied a different request"), "{text}");
    assert!(above.contains(": Refund order A-17 in w1\n> That order is a fraud.\n"), "{text}");
    assert_says(&site.slack.approve(&dialog).await, "You approved");
}

#[tokio::test]
async fn changed_request_is_shown_with_the_question_and_both_values() {
    let site = Site::new().await;
    let bob = site.server.caller("bob").await;
    bob.ask_for_change(&site.request(refund("A-17", 1499)).await, "Only half of it.").await;
    let id = site.request(refund("A-17", 750)).await;

    let dialog = site.review(ALICE, &id).await;

    assert_says(&dialog, ": Refund order A-17 in w1\n> Only half of it.\n");
    assert_says(&dialog, "\n- amount: 14.99 EUR");
    assert_says(&dialog, "\n+ amount: 7.50 EUR");
    assert_eq!(dialog.text().matches("sent back an earlier request").count(), 1);
    assert_says(&site.slack.approve(&dialog).await, "You approved");
}

#[tokio::test]
async fn question_from_another_workspace_is_shown_only_to_its_readers() {
    let site = Site::new().await;
    site.server.caller("admin").await.in_namespace("acme").put_tree(&[("tree", "")]).await;
    let bob = site.server.caller("bob").await;
    let mut ids = Vec::new();
    for namespace in ["default", "acme"] {
        let wrong = site.request(in_namespace(namespace, delete_workspace("prod"))).await;
        bob.in_namespace(namespace).ask_for_change(&wrong, "Wrong workspace.").await;
        ids.push(site.request(in_namespace(namespace, delete_workspace("tree"))).await);
    }

    let dialog = site.review(ALICE, &ids[0]).await;
    assert_says(&dialog, "> Wrong workspace.");
    assert_says(&dialog, "The workspace has changed\n```\n- prod\n+ tree\n```");
    assert_eq!(dialog.controls(), ALL_CONTROLS);

    let of_subtree = site.slack.review(DANA, &format!("acme/{}", ids[1])).await;
    assert_hides(&of_subtree, "prod");
    assert_hides(&of_subtree, "Wrong workspace");
}

#[tokio::test]
async fn request_needs_the_page_unless_it_answers_one_question_about_a_routine_request() {
    let site = Site::new().await;
    let bob = site.server.caller("bob").await;

    // Each has its own action, because a question applies to all of an action's workspaces.
    for (action, sent_back, cause) in [
        ("own", vec![json!({"a": "VALUE"}), json!({"a": 2})], "several requests"),
        ("secret_write", vec![json!({"request": {"query": "a=VALUE"}})], "cannot be shown here"),
        ("delete_workspace", vec![json!({"a": 1})], "a warning"),
    ] {
        for context in sent_back {
            let earlier = site.request(request_with("w1", action, context)).await;
            bob.ask_for_change(&earlier, "Why?").await;
        }
        let id = site.request(request_with("w1", action, json!({"a": 1}))).await;

        let dialog = site.review(ALICE, &id).await;

        assert_says(&dialog, cause);
        assert_hides(&dialog, "VALUE");
        assert_eq!(dialog.controls(), DENY_CONTROLS, "{action}");
    }
}

#[tokio::test]
async fn lifted_denial_keeps_approve() {
    let site = Site::new().await;
    let denied = site.request(delete_workspace("w1")).await;
    site.slack.deny(&site.review(ALICE, &denied).await, "Not yet.").await;
    site.server.caller("bob").await.lift(&denied).await.unwrap();

    let dialog = site.review(ALICE, &site.request(delete_workspace("w1")).await).await;

    assert_says(&dialog, "but that denial was lifted.");
    assert_says(&dialog, ": Delete workspace w1\n> Not yet.\n");
    assert_eq!(dialog.controls(), ALL_CONTROLS);
}

#[tokio::test]
async fn requesters_other_pending_requests_do_not_remove_approve() {
    let site = Site::new().await;
    let production = site.request(delete_workspace("payments-prod")).await;
    for number in 1..=5 {
        site.request(delete_workspace(&format!("preview-{number}"))).await;
    }

    assert_eq!(site.review(ALICE, &production).await.controls(), ALL_CONTROLS);
}

#[tokio::test]
#[ignore = "needs Python"]
async fn slacks_sdk_accepts_every_kind_of_dialog() {
    let site = Site::new().await;
    let routine = site.request(with_reason("Broken", refund("A-17", 1499))).await;
    let severe = site.request(request("w1", "severe")).await;

    let dialog = site.review(ALICE, &routine).await;
    let views = [
        site.review(ALICE, &severe).await.view,
        site.review(MALLORY, &routine).await.view,
        site.slack.approve(&dialog).await.view,
        dialog.view,
    ];

    assert_eq!(check_with_sdk(&views).await, Ok(()));
}

#[tokio::test]
async fn action_with_confirm_is_not_even_denied_in_slack() {
    let site = Site::new().await;
    let id = site.request(request_with("w1", "confirmed", json!({"a": "VALUE"}))).await;

    let dialog = site.review(ALICE, &id).await;

    assert_says(&dialog, "it needs a fresh sign-in");
    assert_hides(&dialog, "VALUE");
    assert_eq!(dialog.controls(), NO_CONTROLS);

    // Not even a dialog that was made with a stolen token gets past the service.
    let mut forged = dialog.clone();
    let shown = json!({
        "user_id": ALICE,
        "namespace": "default",
        "id": id,
        "request_hash": site.viewer.get(&id).await.unwrap().request_hash,
        "last_run_id": "",
        "has_approve": true,
    });
    forged.view["private_metadata"] = json!(shown.to_string());
    assert_refused(&site.slack.approve(&forged).await, "fresh sign-in");
    assert_refused(&site.slack.deny(&forged, "no").await, "requires a login");
    site.assert_undecided(&id).await;
}

#[tokio::test]
async fn slack_user_fills_no_place_of_a_required_group() {
    let site = Site::new().await;
    let id = site.request(request("w1", "grouped")).await;

    let dialog = site.review(ALICE, &id).await;

    assert_snapshot!("group_required", without_expiry(&dialog));
    assert_eq!(dialog.controls(), DENY_CONTROLS);
    assert_refused(&site.slack.approve(&dialog).await, "a member of a group");
    site.assert_undecided(&id).await;
}

#[tokio::test]
async fn hidden_value_is_shown_as_its_digest() {
    let site = Site::new().await;
    let hidden = format!("hidden {}", "a".repeat(32));
    let id = site.request(request_with("w1", "secret_write", json!({"password": hidden}))).await;

    let dialog = site.review(ALICE, &id).await;

    assert_says(&dialog, "password: hidden aaaa");
    assert_eq!(dialog.controls(), ALL_CONTROLS);
}

#[tokio::test]
async fn requesters_text_stays_literal() {
    let site = Site::new().await;
    let markup = "<!channel> <https://a.example|ok> ``` *b* &lt; :smile:";
    let context = json!({"order": markup, "amount": 1, "currency": "EUR", "note": "a\u{202e}b"});
    let id = site.request(with_reason(markup, request_with(markup, "refund", context))).await;

    let dialog = site.review(ALICE, &id).await;

    assert_says(&dialog, &format!("\norder: {markup}\n"));
    assert_says(&dialog, &format!("\n> {markup}\n"));
    assert_says(&dialog, "note: a\\u{202e}b");
    let blocks = dialog.view["blocks"].as_array().unwrap();
    for block in blocks.iter().filter(|block| block.to_string().contains("<!channel>")) {
        let parts = block["elements"][0]["elements"].as_array().unwrap();
        assert_eq!(block["type"], "rich_text");
        assert!(parts.iter().all(|part| part["type"] == "text"), "{block}");
    }
}

#[tokio::test]
async fn dialog_shows_the_last_run_and_is_void_after_the_next() {
    let site = Site::new().await;
    let bob = site.server.caller("bob").await;
    execute(&site.backend, &bob, refund("A-17", 100)).await;
    let id = site.request(refund("A-17", 200)).await;

    let dialog = site.review(ALICE, &id).await;
    assert_says(&dialog, "Note: Last run for this order: Refund order A-17 in w1");
    assert_says(&dialog, "Compared with the last run: 1 line removed, 1 added");
    assert_says(&dialog, "\n- amount: 1.00 EUR");
    assert_eq!(dialog.controls(), ALL_CONTROLS);

    execute(&site.backend, &bob, refund("A-17", 300)).await;

    assert_refused(&site.slack.approve(&dialog).await, "Another operation of this series ran");
    site.assert_undecided(&id).await;
    let reopened = site.review(ALICE, &id).await;
    assert_says(&reopened, "Warning: Refund order A-17 in w1 ran");
    assert_eq!(reopened.controls(), DENY_CONTROLS);
}

#[tokio::test]
async fn dialog_that_slack_refuses_loses_approve() {
    let site = Site::new().await;
    let id = site.request(refund("A-17", 1499)).await;
    site.slack.fail_once("views.update", Fault::Error("invalid_blocks"));

    let dialog = site.review(ALICE, &id).await;

    assert_says(&dialog, "Slack refused to display it");
    assert_hides(&dialog, "visa-4242");
    assert_eq!(dialog.controls(), DENY_CONTROLS);
    assert_refused(&site.slack.approve(&dialog).await, "did not offer it");

    site.slack.deny(&dialog, "no").await;
    assert_eq!(site.viewer.state(&id).await, ApprovalState::Denied);
}

#[tokio::test]
async fn dialog_opens_before_the_lookup_and_delays_nobody_else() {
    let site = Site::new().await;
    let id = site.request(delete_workspace("w1")).await;
    site.slack.fail_once("users.info", Fault::Hang);

    let placeholder = site.slack.press_review(KIM, &format!("default/{id}")).await;
    test_support::poll::eventually("the lookup hangs", async || {
        !site.slack.calls("users.info").is_empty()
    })
    .await;

    assert_eq!(site.review(ALICE, &id).await.controls(), ALL_CONTROLS);
    assert_says(&placeholder, "Loading");
}
