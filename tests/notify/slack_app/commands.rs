//! The app in a real server process: `notify test`, the log and the metrics.

use test_support::{
    documents::read,
    fixture::Fixture,
    harness::request,
    metrics::until_page,
    notify::until_followed,
    requests::for_person,
    slack::{BOT_TOKEN, CHANNEL, Fault, Slack},
};

use super::{POST, channel_config, direct_config};
use crate::commands::notify;

#[tokio::test]
async fn test_message_is_posted_and_updated() {
    let slack = Slack::start();
    slack.add_user("U0SAM", "sam@example.com");
    let config = channel_config(&slack) + &direct_config(&slack);
    let Fixture { server, .. } = Fixture::spawn_with(|server| server.config(&config)).await;

    let printed = notify(&server, &["test", "payments"]).await.unwrap();
    assert_eq!(printed, "sent a test message to payments, and updated it\n");
    notify(&server, &["test", "owners", "--to", "sam@example.com"]).await.unwrap();
    for conversation in [CHANNEL, "U0SAM"] {
        let [message] = &slack.messages(conversation)[..] else { panic!("expected one message") };
        assert!(message.text.contains("Updates work too"), "{message:?}");
    }

    slack.fail(POST, Fault::Error("not_in_channel"));
    for (arguments, expected) in [
        (&["test", "payments"][..], "invite the app to the channel"),
        (&["test", "owners"], "pass --to"),
        (&["test", "owners", "--to", "nobody@example.com"], "has this address"),
    ] {
        let error = notify(&server, arguments).await.unwrap_err();
        assert!(error.contains(expected) && !error.contains(BOT_TOKEN), "{error}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn outage_is_logged_without_the_token_and_skipped_recipients_are_counted() {
    let slack = Slack::start();
    slack.fail(POST, Fault::Error("invalid_auth"));
    let config = channel_config(&slack) + &direct_config(&slack);
    let Fixture { database, mut server, backend, .. } =
        Fixture::spawn_with(|server| server.config(&config)).await;
    let admin = server.admin().await;
    until_followed(&database, "payments").await;
    until_followed(&database, "owners").await;

    backend.require_pending(for_person("nobody@example.com", request("w1", "secret_write"))).await;

    let log = server.logs("invalid_auth").await.concat();
    assert!(!log.contains(BOT_TOKEN), "{log}");
    until_page(admin, |numbers| {
        let mut skipped = numbers.iter().filter(|(name, _)| name.contains("skipped_direct"));
        skipped.any(|(name, count)| name.contains("unreachable") && *count == 1.0)
    })
    .await;
}

#[test]
fn manifest_asks_only_for_what_the_app_needs() {
    let manifest: serde_json::Value =
        serde_saphyr::from_str(&read("deploy/slack/manifest.yaml")).unwrap();

    let scopes = serde_json::json!({"bot": ["chat:write", "users:read", "users:read.email"]});
    assert_eq!(manifest["oauth_config"]["scopes"], scopes);
    assert!(manifest["settings"].get("event_subscriptions").is_none());
}
