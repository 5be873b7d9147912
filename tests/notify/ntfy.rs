//! Messages through a real ntfy server, as a phone reads them.

use std::{process::Stdio, time::Duration};

use serde_json::Value;
use test_support::{
    database::Database,
    edit::{Edit, inline},
    harness::request,
    notify::{Endpoint, until_followed},
    port::unused_host,
    server::{ServerBuilder, policy_text},
    tool::{listening, tool},
};
use tokio::process::Command;

use super::INBOX;

/// The message about a request of high severity, whose reason has 4 KB. A denial clears it.
async fn message(workspace: &str, options: &[&str]) -> Value {
    let mut ntfy = Command::new(tool("ntfy"));
    let address = unused_host();
    ntfy.args(["serve", "--listen-http", &address.to_string()]).args(options);
    let _ntfy = listening(ntfy.stderr(Stdio::null()), address).await;
    let database = Database::new().await;
    let topic = format!("http://{address}/on-call");
    let endpoint = Endpoint::new("phone", "ntfy", &topic, "");
    let policy = policy_text().add_key("actions.drop_database", inline("{ severity = 'high' }"));
    let config = [INBOX, &endpoint.config].concat();
    let server = ServerBuilder::new(&database.url).policy(&policy).config(&config).spawn().await;
    until_followed(&database, "phone").await;
    let mut asked = request(workspace, "drop_database");
    asked.reason = vec!["拆".repeat(112); 12].join("\n");
    let id = server.caller("backend").await.require_pending(asked).await.id;

    let phone = reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(30)).build();
    let stream = phone.unwrap().get(format!("{topic}/json?since=all")).send().await;
    let mut stream = stream.unwrap();
    let mut read = Vec::new();
    let mut is_denied = false;
    loop {
        read.extend(stream.chunk().await.unwrap().unwrap());
        let mut events = serde_json::Deserializer::from_slice(&read).into_iter::<Value>().flatten();
        if let Some(message) = events.find(|event| event["event"] == "message") {
            let link = format!("https://approvals.example.com/approvals/{id}");
            assert_eq!(message["click"], link);
            assert_eq!(message["priority"], 5);
            if !std::mem::replace(&mut is_denied, true) {
                server.caller("alice").await.deny(&id).await;
            }
            if let Some(clear) = events.find(|event| event["event"] == "message_clear") {
                assert_eq!(clear["sequence_id"], message["sequence_id"]);
                return message;
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs ntfy"]
async fn a_phone_gets_the_beginning_of_a_long_reason() {
    let message = message("prod", &[]).await;
    assert_eq!(message["title"], "Approval requested (high severity): Drop database in prod");
    let text = message["message"].as_str().unwrap();
    assert!(text.contains("\n> 拆") && text.ends_with(" UTC"), "{text}");
}

#[tokio::test]
#[ignore = "needs ntfy"]
async fn fallback_message_keeps_its_priority_if_ntfy_refuses_the_text() {
    let message = message("prod", &["--message-size-limit", "512"]).await;
    assert_eq!(message["message"], "1 request for approval");
}

#[tokio::test]
#[ignore = "needs ntfy"]
async fn ntfy_decodes_no_encoded_word_in_the_title() {
    let message = message("the file =?utf-8?q?notes?=", &[]).await;

    let title = message["title"].as_str().unwrap();
    assert!(title.ends_with(r#" in "the file [=]?utf-8?q?notes?=""#), "{title}");
}
