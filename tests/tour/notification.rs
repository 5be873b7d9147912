//! A request reaches a chat and a webhook.

use std::time::Duration;

use approval_notify::Delays;
use serde_json::json;
use test_support::{
    fixture::Fixture,
    harness::request,
    notify::{Endpoint, SHORT_DELAYS, until_followed},
    receiver::Receiver,
    snapshot::assert_snapshot,
};

/// The team is notified of requests below its workspace, with no second message for their first
/// escalation. Channels of ancestors are notified of escalations to them, which remind the team.
#[tokio::test]
async fn request_notifies_once_and_its_escalation_notifies_the_parent() {
    let mut team = Receiver::new().await;
    let mut above = Receiver::new().await;
    let url = |receiver: &Receiver| format!("http://{}/services/T0/B0/x", receiver.address);
    let of_team = Endpoint::new("team", "slack", &url(&team), "workspaces = [\"payments\"]");
    let escalated = r#"
        events = ["ESCALATED"]
        workspaces = ["org"]
"#;
    let of_org = Endpoint::new("org", "slack", &url(&above), escalated);
    // Webhooks get all events below their workspaces, wherever the requests are escalated.
    let mut program = Receiver::new().await;
    let for_program = r#"
        events = ["*"]
        workspaces = ["org"]
"#;
    let of_program = Endpoint::new("audit", "webhook", &url(&program), for_program);
    let config = [of_team.config.as_str(), &of_org.config, &of_program.config].concat();
    let delays = Delays { message_interval: Duration::from_millis(200), ..SHORT_DELAYS };
    let Fixture { database, server, backend, admin, .. } =
        Fixture::start_with(|server| server.inbox().notify(&config, delays)).await;
    for (workspace, parent) in [("org", ""), ("payments", "org"), ("w1", "payments")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
    until_followed(&database, "team").await;
    until_followed(&database, "org").await;
    until_followed(&database, "audit").await;
    let mut asked = request("w1", "delete_workspace");
    asked.reason = "<!channel> see <http://evil.example|this> `now` @here".to_owned();
    asked.on_behalf_of = "alice".to_owned();
    let id = backend.require_pending(asked).await.id;

    let message = team.next().await.json();
    let text = message["blocks"][0]["text"]["text"].as_str().unwrap();
    assert_snapshot!("slack_request", text);
    assert!(text.contains(&format!("/approvals/{id}|")), "{text}");
    assert!(!text.contains("<!channel>") && !text.contains("http://evil"), "{text}");
    // The documented shape of an incoming webhook with a section.
    let section = json!({"type": "mrkdwn", "text": text, "verbatim": true});
    assert_eq!(message["blocks"], json!([{"type": "section", "text": section}]));
    // The cursor advances once an event is delivered or skipped.
    let passed = "SELECT revision FROM approval_authority.endpoint_cursors WHERE endpoint = 'org'";
    database.until_count(passed, 2..).await;
    assert!(above.received().is_empty(), "it was brought to the team");
    // The registrations come first, unless the endpoint's cursor was created after them.
    let mut event = program.next().await.json();
    while event["type"] == "EVENT_TYPE_WORKSPACE_CREATED" {
        event = program.next().await.json();
    }
    assert_eq!(event["type"], "EVENT_TYPE_REQUESTED");
    assert_eq!(program.next().await.json()["type"], "EVENT_TYPE_ESCALATED");

    database.set_clock_offset("61 minutes").await;
    let message = above.next().await.json();
    assert!(message["text"].as_str().unwrap().contains("Delete workspace w1"), "{message}");
    let reminder = team.next().await.json().to_string();
    assert!(reminder.contains("Undecided after"), "{reminder}");

    // Both chats were notified of the request, so they are notified of its outcome.
    server.caller("alice").await.deny(&id).await;
    for chat in [&mut team, &mut above] {
        let message = chat.next().await.json();
        let text = message["text"].as_str().unwrap();
        assert!(text.starts_with("`Denied: Delete workspace w1`\nBy: `alice`"), "{text}");
        assert!(text.contains(&format!("Request: `{}`", &id[id.len() - 8..])), "{text}");
    }
}
