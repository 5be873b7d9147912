//! The Slack app keeps one message for each request, and updates it in place.

use std::time::Duration;

use approval_notify::Delays;
use test_support::{
    announcements::Announcer,
    notify::SHORT_DELAYS,
    poll::eventually,
    slack::{CHANNEL, Slack},
};

mod channel;
mod commands;
mod direct_messages;
mod failures;

const POST: &str = "chat.postMessage";
const UPDATE: &str = "chat.update";

/// Nothing waits for the message interval, and nothing counts against the five separate posts.
const NO_INTERVAL: Delays = Delays { message_interval: Duration::ZERO, ..SHORT_DELAYS };

fn config(slack: &Slack, name: &str, destination: &str) -> String {
    let keys = slack.config_keys();
    format!("[[notify]]\nname = '{name}'\nkind = 'slack-app'\n{keys}{destination}\n")
}

pub(super) fn channel_config(slack: &Slack) -> String {
    config(slack, "payments", &format!("channel = '{CHANNEL}'"))
}

pub(super) fn direct_config(slack: &Slack) -> String {
    config(slack, "owners", "direct_messages = true")
}

async fn start(delays: Delays) -> (Announcer, Slack) {
    let slack = Slack::start();
    (Announcer::new(&channel_config(&slack), delays).await, slack)
}

/// The first line of each message in a channel or to a user, once nothing more is due.
async fn headings(team: &Announcer, slack: &Slack, conversation: &str) -> Vec<String> {
    team.until_settled().await;
    let messages = slack.messages(conversation);
    messages.iter().map(|one| one.text.lines().next().unwrap().replace('`', "")).collect()
}

async fn until_calls(slack: &Slack, method: &str, count: usize) {
    eventually("Slack was called", async || slack.calls(method).len() >= count).await;
}
