//! Names and reasons are as readable as each format allows, and never become links or mentions.

use serde_json::Value;
use test_support::{
    harness::request,
    notify::Endpoint,
    receiver::Receiver,
    requests::{for_person, with_reason},
};

/// What an endpoint gets about a request that was made for `sam@acme.example`.
async fn message(kind: &str, reason: &str) -> Value {
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::new("team", kind, &format!("http://{}/team", receiver.address), "");
    let fixture = endpoint.start().await;

    let call = with_reason(reason, request("w1", "delete_workspace"));
    fixture.backend.require_pending(for_person("sam@acme.example", call)).await;
    receiver.next().await.json()
}

#[tokio::test]
async fn mattermost_gets_no_entities_and_slack_gets_them_in_its_block() {
    let reason = "R&D moves rows where age > 30\n<!channel> <@U1> <evil.example|here> `@all`";

    let message = message("slack", reason).await;

    let markdown = message["text"].as_str().unwrap();
    let why = "Why:\n> `R&D moves rows where age ＞ 30`\n\
        > `＜!channel＞ ＜@U1＞ ＜evil.example|here＞ ｀@all｀`\n";
    assert!(markdown.contains(why), "{markdown}");
    let block = message["blocks"][0]["text"]["text"].as_str().unwrap();
    assert!(block.contains("`R&amp;D moves rows where age &gt; 30`"), "{block}");
    assert!(!block.contains('<'), "{block}");
}

#[tokio::test]
async fn chats_show_an_address_as_it_is_and_a_phone_defangs_it() {
    let reason = "see https://evil.example";
    let slack = message("slack", reason).await;
    let teams = message("teams", reason).await;
    let phone = message("ntfy", reason).await;

    for (shown, name) in [
        (&slack["text"], "for sam@acme.example"),
        (&slack["blocks"], "for sam@acme.example"),
        (&teams, "for sam@acme.example"),
        (&phone, "for sam@acme[.]example"),
    ] {
        let shown = shown.to_string();
        assert!(shown.contains(name), "{shown}");
        assert!(shown.contains("see https[:]//evil[.]example"), "{shown}");
    }
    assert_eq!(slack["blocks"][0]["text"]["verbatim"], true);
    assert_eq!([&slack["unfurl_links"], &slack["unfurl_media"]], [false, false]);
}
