//! Cards for Microsoft Teams, drawn by Microsoft's own renderer in a real browser.

use axum::http::StatusCode;
use futures_util::future::join_all;
use serde_json::{Value, json};
use test_support::{
    browser::{Browser, PHONE},
    database::Database,
    harness::request,
    notify::{Endpoint, until_followed},
    receiver::{Received, Receiver},
    server::{Process, ServerBuilder},
    tool::tool,
};

use super::{INBOX, commands::notify};

/// A workflow's URL has its secret in the query.
const TARGET: &str = "/workflows/1/invoke?api-version=1&sp=%2Ftriggers%2Fmanual%2Frun&sig=s3cret";

const MAX_REQUEST_BYTES: usize = 20_000;

/// Without a Markdown processor, every kind of element would look literal.
const RENDER: &str = r#"
    await page.addScriptTag({ path: `${modules}/adaptivecards/dist/adaptivecards.js` });
    await page.addScriptTag({ path: `${modules}/markdown-it/dist/browser/markdown-it.umd.min.js` });
    return page.evaluate((json) => {
        AdaptiveCards.AdaptiveCard.onProcessMarkdown = (text, result) => {
            result.outputHtml = markdownit({ linkify: true }).render(text);
            result.didProcess = true;
        };
        const [card, parsing] = [new AdaptiveCards.AdaptiveCard(), new AdaptiveCards.SerializationContext()];
        card.parse(json, parsing);
        document.body.replaceChildren(card.render());
        const runs = [...document.querySelectorAll(".ac-textRun")];
        return {
            problems: parsing.eventCount + card.validateProperties().validationEvents.length,
            text: document.body.innerText.replaceAll("\u00a0", " ").replaceAll("\u200b", "").replace(/\n+/g, "\n"),
            links: document.querySelectorAll("a").length,
            fits: runs.length > 0 && runs.every((run) => run.getBoundingClientRect().right <= innerWidth),
        };
    }, card);
"#;

async fn start(database: &Database) -> (Process, Receiver, Endpoint) {
    let channel = Receiver::new().await;
    channel.answers(StatusCode::ACCEPTED, None);
    let endpoint =
        Endpoint::new("ops", "teams", &format!("http://{}{TARGET}", channel.address), "");
    let config = [INBOX, &endpoint.config].concat();
    let server = ServerBuilder::new(&database.url).config(&config).spawn().await;
    until_followed(database, "ops").await;
    (server, channel, endpoint)
}

fn card(received: &Received) -> Value {
    assert_eq!(received.path, TARGET);
    assert!(received.body.len() < MAX_REQUEST_BYTES, "{} bytes", received.body.len());
    let body = received.json();
    let attachment = &body["attachments"][0];
    assert_eq!(body["type"], "message");
    assert_eq!(attachment["contentType"], "application/vnd.microsoft.card.adaptive");
    assert_eq!(attachment["content"]["version"], "1.4");
    attachment["content"].clone()
}

/// The text that a reader sees on a phone.
async fn render(browser: &mut Browser, card: &Value) -> String {
    let modules = json!(tool("node-tests"));
    let shown = browser.run(&format!("const [modules, card] = [{modules}, {card}];{RENDER}")).await;
    let checked = json!([shown["problems"], shown["links"], shown["fits"]]);
    assert_eq!(checked, json!([0, 0, true]), "{shown}");
    shown["text"].as_str().unwrap().to_owned()
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn card_shows_a_requesters_text_literally_and_only_links_to_the_page() {
    let mut browser = Browser::new(PHONE).await;
    let database = Database::new().await;
    let (server, mut channel, _endpoint) = start(&database).await;
    let checksum = "0123456789abcdef".repeat(6);
    let lines = [
        "rm -r build/*/tmp/* a_b_c",
        "    - \\\\srv\\share &amp; <b>bold</b> [text](target)",
        "{{DATE(2026-12-26T10:00:00Z)}} {{TIME(2026-12-26T10:00:00Z)}}",
        &checksum,
    ];
    let mut asked = request("*w1*", "delete_workspace");
    asked.reason = lines.join("\n");
    let id = server.caller("backend").await.require_pending(asked).await.id;

    let request = card(&channel.next().await);
    let shown = render(&mut browser, &request).await;
    assert!(shown.starts_with("Approval requested: Delete workspace *w1*\n"), "{shown}");
    assert!(shown.contains(&format!("\nWhy:\n> {}\n", lines.join("\n> "))), "{shown}");
    let url = format!("https://approvals.example.com/approvals/{id}");
    assert_eq!(
        request["actions"],
        json!([{"type": "Action.OpenUrl", "title": "Open", "url": url}])
    );

    server.caller("alice").await.deny(&id).await;
    let shown = render(&mut browser, &card(&channel.next().await)).await;
    assert!(shown.starts_with("Denied: Delete workspace *w1*\n"), "{shown}");
}

#[tokio::test]
#[ignore = "slow"]
async fn burst_stays_below_the_size_limit_and_counts_what_it_omits() {
    let database = Database::new().await;
    let (server, mut channel, _endpoint) = start(&database).await;
    let printed = notify(&server, &["test", "ops"]).await.unwrap();
    assert!(printed.starts_with("ops accepted a test message; look for it"), "{printed}");
    card(&channel.next().await);

    // While the channel is down, the requests collect in one message.
    channel.answers(StatusCode::BAD_GATEWAY, None);
    let backend = server.caller("backend").await;
    let actions = ["delete_workspace", "deprovision_workspace", "secret_write"];
    let requests = actions.into_iter().enumerate().map(|(number, action)| {
        let mut asked = request(&format!("w{number}"), action);
        asked.reason = format!("{number}{}\n", "{{DATE".repeat(26)).repeat(12);
        backend.ask(asked)
    });
    join_all(requests).await;
    loop {
        let card = card(&channel.next().await).to_string();
        if card.contains("3 requests") {
            assert!(card.contains(" more\""), "{card}");
            break;
        }
    }
}
