//! `chat.postMessage` and `chat.update` (`reference/methods`).

use serde_json::{Value, json};

use super::{
    Arguments, CHANNEL, Outcome, Slack, Workspace,
    blocks::{self, MAX_MESSAGE_BLOCKS},
};

/// `chat.update` refuses a longer `text`.
const MAX_TEXT_CHARS: usize = 4_000;

/// A message as people see it now.
#[derive(Clone, Debug)]
pub struct Message {
    pub channel: String,
    pub ts: String,
    /// The message that it replies to.
    pub thread_ts: Option<String>,
    /// Whether a reply is also shown in the channel.
    pub is_broadcast: bool,
    pub text: String,
    pub blocks: Value,
    pub updates: usize,
}

impl Message {
    /// The button with an `action_id`.
    pub fn button(&self, action_id: &str) -> Option<&Value> {
        let blocks = self.blocks.as_array().into_iter().flatten();
        blocks
            .filter_map(|block| block["elements"].as_array())
            .flatten()
            .find(|element| element["action_id"] == action_id)
    }
}

impl Slack {
    /// The messages and replies in a channel, or those to a user, oldest first.
    pub fn messages(&self, channel_or_user: &str) -> Vec<Message> {
        let channel = conversation(channel_or_user);
        self.workspace().messages.iter().filter(|one| one.channel == channel).cloned().collect()
    }
}

/// A message to a user goes to their direct channel with the app.
fn conversation(channel_or_user: &str) -> String {
    match channel_or_user.strip_prefix('U') {
        Some(rest) => format!("D{rest}"),
        None => channel_or_user.to_owned(),
    }
}

impl Workspace {
    pub(super) fn post_message(&mut self, arguments: &Arguments) -> Outcome {
        let channel = conversation(arguments.get("channel").map_or("", String::as_str));
        match channel.strip_prefix('D').map(|rest| self.user(&format!("U{rest}"))) {
            Some(Some(user)) if user["deleted"] == true => return Err("user_disabled"),
            Some(Some(_)) => {}
            None if channel == CHANNEL => {}
            None if channel.starts_with('C') => return Err("not_in_channel"),
            Some(None) | None => return Err("channel_not_found"),
        }

        let (text, blocks) = self.content(arguments)?;
        for unfurling in ["unfurl_links", "unfurl_media"] {
            if arguments.get(unfurling).is_none_or(|value| value != "false") {
                self.violation("unfurling", "Slack would fetch the message's links");
            }
        }

        let ts = format!("1700000000.{:06}", self.calls.len());
        self.messages.push(Message {
            channel: channel.clone(),
            ts: ts.clone(),
            thread_ts: arguments.get("thread_ts").cloned(),
            is_broadcast: arguments.get("reply_broadcast").is_some_and(|value| value == "true"),
            text,
            blocks,
            updates: 0,
        });
        Ok(json!({"channel": channel, "ts": ts}))
    }

    pub(super) fn update_message(&mut self, arguments: &Arguments) -> Outcome {
        let channel = arguments.get("channel").map_or("", String::as_str);
        if !channel.starts_with(['C', 'D']) {
            return Err(self.violation("channel_not_found", "an update needs the channel's id"));
        }
        if arguments.get("parse").is_none_or(|value| value != "none") {
            self.violation("parse", "an update defaults to parse=client, which creates links");
        }
        let (text, blocks) = self.content(arguments)?;

        let mut messages = self.messages.iter_mut();
        let message = messages
            .find(|one| one.channel == channel && Some(&one.ts) == arguments.get("ts"))
            .ok_or("message_not_found")?;
        message.text = text;
        message.blocks = blocks;
        message.updates += 1;
        Ok(json!({"channel": channel, "ts": message.ts}))
    }

    /// Both are required: notifications show the text, and an update without blocks can keep the
    /// old ones.
    fn content(&mut self, arguments: &Arguments) -> Result<(String, Value), &'static str> {
        let text = arguments.get("text").cloned().unwrap_or_default();
        if text.is_empty() {
            return Err(self.violation("no_text", "a message needs text"));
        }
        if text.chars().count() > MAX_TEXT_CHARS {
            return Err(self.violation("msg_too_long", &text));
        }

        let blocks = arguments.get("blocks").and_then(|json| serde_json::from_str(json).ok());
        let blocks = blocks.unwrap_or(Value::Null);
        match blocks::check(&blocks, MAX_MESSAGE_BLOCKS) {
            Ok(()) => Ok((text, blocks)),
            Err(why) => Err(self.violation("invalid_blocks", &why)),
        }
    }
}
