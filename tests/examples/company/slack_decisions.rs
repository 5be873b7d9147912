//! The payments team decides refunds in Slack.

use approval_client::proto::{ApprovalState, Decision};
use serde_json::json;
use test_support::{
    documents::read,
    edit::Edit,
    harness::{assert_error, request_with},
    notify::until_followed,
    poll::until_some,
    slack::{CHANNEL, Message, Slack},
};
use tonic::Code;

use super::fixture::{Company, PRIYA, TOMAS, policy};

const TOKEN_FILES: &str = "token_file = \"slack-bot\"\napp_token_file = \"slack-app\"\n";

/// Counts the buttons anywhere in a message's blocks.
fn button_count(message: &Message) -> usize {
    message.blocks.to_string().matches(r#""type":"button""#).count()
}

#[tokio::test]
async fn large_refund_needs_two_people_wherever_they_sign_in() {
    let slack = Slack::start();
    slack.add_user("U0PRIYA01", &PRIYA.address());
    slack.add_user("U0TOMAS01", &TOMAS.address());
    let policy = policy() + &read("examples/company/slack-policy.toml");
    let config = read("examples/company/slack.toml")
        .must_replace(
            TOKEN_FILES,
            slack.auth_section().trim_start().trim_start_matches("[auth.slack]\n"),
        )
        .must_replace("token_file = \"slack-bot\"\n", &slack.config_keys());
    let company = Company::with(&policy, &config).await;
    until_followed(&company.database, "payments-app").await;
    let context = json!({"amount": 250_000, "currency": "EUR", "order": "A-17"});
    let call = request_with("payments-eu", "refund", context);
    let id = company.support_agent.require_pending(call.clone()).await.id;

    let message =
        until_some("the request is announced", async || slack.messages(CHANNEL).pop()).await;
    let target = message.button("review").unwrap()["value"].as_str().unwrap();
    assert_eq!(button_count(&message), 1, "{message:?}");
    let dialog = slack.review("U0PRIYA01", target).await;
    assert!(dialog.text().contains(&company.url(&format!("/approvals/{id}"))), "{}", dialog.text());
    slack.approve(&dialog).await;

    let waiting = company.caller(PRIYA).await.get(&id).await.unwrap();
    assert_eq!(waiting.possible_approvers().unwrap().slack_users, [TOMAS.name]);

    let again = company.caller(PRIYA).await.decide(&id, Decision::Approve).await;
    assert_error(again, Code::FailedPrecondition, "ALREADY_COUNTED");
    assert_eq!(company.support_agent.state(&id).await, ApprovalState::Pending);

    slack.approve(&slack.review("U0TOMAS01", target).await).await;
    let approved = until_some("the message shows the approval", async || {
        let mut messages = slack.messages(CHANNEL).into_iter();
        messages.find(|one| one.ts == message.ts && one.text.starts_with("`Approved: "))
    })
    .await;
    assert_eq!(button_count(&approved), 0, "{approved:?}");
    assert_eq!(company.support_agent.require_approved(call).await.id, id);
}
