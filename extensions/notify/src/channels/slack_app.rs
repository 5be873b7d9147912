//! The Slack app, which posts and updates messages through the Web API.

use std::{collections::HashMap, sync::Arc, time::Duration};

use approval_service::extension::deliveries::MessageAddress;
use approval_slack_api::{ApiError, Member, REVIEW_ACTION_ID, ReviewTarget, Team, WebApi};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    sync::{Mutex, OnceCell},
    time::{Instant, sleep_until},
};

use super::{Place, slack};
use crate::{delivery::SendError, message::Message};

const POST_METHOD: &str = "chat.postMessage";

/// The errors that another text could avoid.
const CONTENT_ERRORS: [&str; 4] =
    ["invalid_blocks", "invalid_blocks_format", "msg_blocks_too_long", "msg_too_long"];

/// The errors that say that a message can no longer be updated or replied to.
const LOST_MESSAGE_ERRORS: [&str; 5] = [
    "cannot_reply_to_message",
    "cant_update_message",
    "edit_window_closed",
    "message_not_found",
    "thread_not_found",
];

/// A workspace's setting forbids the message, such as the one about who may use `@channel`. Longer
/// codes with this prefix name other causes, such as `restricted_action_thread_locked`.
const RESTRICTED: &str = "restricted_action";

/// The errors that concern one channel or one user, and not the whole app.
const UNREACHABLE_ERRORS: [&str; 9] = [
    "cannot_dm_bot",
    "channel_not_found",
    "invalid_email",
    "is_archived",
    "not_in_channel",
    "user_disabled",
    "user_not_found",
    "user_not_visible",
    "users_not_found",
];

/// The app, with the destination of one endpoint. Clones share the rate limit for posts.
#[derive(Clone, Debug)]
pub(super) struct SlackApp {
    api: WebApi,
    /// The channel's id. `None` if the endpoint sends direct messages.
    channel: Option<String>,
    /// The time between two posts to one channel.
    pub(super) post_interval: Duration,
    next_posts: Arc<Mutex<HashMap<String, Instant>>>,
    team: Arc<OnceCell<Team>>,
}

/// How to find a person in Slack.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Addressee {
    UserId(String),
    /// An e-mail address, in lower case.
    Address(String),
}

#[derive(Deserialize)]
struct Posted {
    channel: String,
    ts: String,
}

#[derive(Deserialize)]
struct Found {
    user: Member,
}

impl SlackApp {
    pub(super) fn new(api: WebApi, channel: Option<String>) -> Self {
        let post_interval = Duration::ZERO;
        Self { api, channel, post_interval, next_posts: Arc::default(), team: Arc::default() }
    }

    /// False if the endpoint sends direct messages.
    pub(super) fn has_channel(&self) -> bool {
        self.channel.is_some()
    }

    /// `None` if the user or the thread is unreachable.
    pub(super) async fn post(
        &self,
        place: Place<'_>,
        message: &Message,
    ) -> Result<Option<MessageAddress>, SendError> {
        let mut arguments = match place {
            Place::Channel => json!({"channel": self.channel}),
            Place::User(id) => json!({"channel": id}),
            Place::Thread(parent) => json!({"channel": parent.channel, "thread_ts": parent.id}),
            Place::Broadcast(parent) => {
                json!({"channel": parent.channel, "thread_ts": parent.id, "reply_broadcast": true})
            }
        };
        arguments["unfurl_links"] = json!(false);
        arguments["unfurl_media"] = json!(false);
        self.call(POST_METHOD, &arguments, message).await
    }

    /// `None` if the message can never be edited.
    pub(super) async fn edit(
        &self,
        address: &MessageAddress,
        message: &Message,
    ) -> Result<Option<MessageAddress>, SendError> {
        let arguments = json!({"channel": address.channel, "ts": address.id});
        self.call("chat.update", &arguments, message).await
    }

    /// The user id of an addressee. `None` unless that is a full member of the app's workspace.
    pub(super) async fn find(&self, addressee: &Addressee) -> Result<Option<String>, SendError> {
        let no_arguments = json!({});
        let team = self.team.get_or_try_init(|| self.api.call("auth.test", &no_arguments)).await;
        let team = team.map_err(send_error)?;

        let (method, arguments) = match addressee {
            Addressee::UserId(id) => ("users.info", json!({"user": id})),
            Addressee::Address(address) => ("users.lookupByEmail", json!({"email": address})),
        };
        let user = match self.api.call::<Found>(method, &arguments).await {
            Ok(Found { user }) => user,
            // A requester chose the argument, and must not be able to cause an outage with it.
            Err(error) if is_among(&error, &["invalid_arguments"]) => return Ok(None),
            Err(error) if is_among(&error, &UNREACHABLE_ERRORS) => return Ok(None),
            Err(error) => return Err(send_error(error)),
        };

        let is_meant = match addressee {
            Addressee::UserId(_) => true,
            Addressee::Address(address) => {
                user.address().is_some_and(|own| own.eq_ignore_ascii_case(address))
            }
        };
        Ok(if is_meant && user.is_full_member_of(team) { Some(user.id) } else { None })
    }

    /// Posts a test message to the channel, or to the member with an address, and updates it.
    pub(super) async fn test(&self, name: &str, address: Option<&str>) -> Result<(), SendError> {
        let posted = match address {
            None => self.post(Place::Channel, &Message::test(name)).await?,
            Some(address) => match self.find(&Addressee::Address(address.to_owned())).await? {
                Some(user) => self.post(Place::User(&user), &Message::test(name)).await?,
                None => None,
            },
        };
        let Some(posted) = posted else {
            let why = "no reachable, full member of the Slack workspace has this address";
            return Err(SendError::Refused(why.to_owned()));
        };

        let mut updated = Message::test(name);
        updated.subject += ". Updates work too";
        if self.edit(&posted, &updated).await?.is_some() {
            Ok(())
        } else {
            Err(SendError::Refused("it was posted, but cannot be updated".to_owned()))
        }
    }

    async fn call(
        &self,
        method: &str,
        arguments: &Value,
        message: &Message,
    ) -> Result<Option<MessageAddress>, SendError> {
        let mut sent = self.call_once(method, arguments.clone(), message).await;
        if message.is_severe && sent.as_ref().is_err_and(|error| is_among(error, &[RESTRICTED])) {
            sent =
                self.call_once(method, arguments.clone(), &slack::without_mention(message)).await;
        }

        let is_reply = arguments["thread_ts"].is_string();
        let has_earlier_message = is_reply || arguments["ts"].is_string();
        // The endpoint's own channel is worth waiting for, but not a user or a former channel.
        let is_elsewhere = arguments["channel"].as_str() != self.channel.as_deref();
        match sent {
            Ok(Posted { channel, ts }) => Ok(Some(MessageAddress { channel, id: ts })),
            // If the whole channel is restricted, the message without the thread fails too.
            Err(ApiError::Rejected(code)) if is_reply && code.starts_with(RESTRICTED) => Ok(None),
            Err(error) if has_earlier_message && is_among(&error, &LOST_MESSAGE_ERRORS) => Ok(None),
            Err(error) if is_elsewhere && is_among(&error, &UNREACHABLE_ERRORS) => Ok(None),
            Err(error) => Err(send_error(error)),
        }
    }

    async fn call_once(
        &self,
        method: &str,
        mut arguments: Value,
        message: &Message,
    ) -> Result<Posted, ApiError> {
        let section = slack::section(message);
        // An update would default to `client`, which turns names into links.
        arguments["parse"] = json!("none");
        arguments["text"] = section["text"]["text"].clone();
        arguments["blocks"] =
            [section].into_iter().chain(message.review.as_ref().map(review_block)).collect();
        if method != POST_METHOD {
            return self.api.call(method, &arguments).await;
        }

        let channel = arguments["channel"].as_str().unwrap_or_default();
        sleep_until(self.reserve_post(channel).await).await;
        let posted = self.api.call(method, &arguments).await;
        self.delay_next_post(channel).await;
        posted
    }

    /// The time at which the caller may post to a channel.
    async fn reserve_post(&self, channel: &str) -> Instant {
        let now = Instant::now();
        let mut next_posts = self.next_posts.lock().await;
        next_posts.retain(|_, next| *next > now);
        let next = next_posts.entry(channel.to_owned()).or_insert(now);
        let reserved = *next;
        *next += self.post_interval;
        reserved
    }

    /// Slack counts from the arrival of a post, which may be as late as its response.
    async fn delay_next_post(&self, channel: &str) {
        let earliest = Instant::now() + self.post_interval;
        let mut next_posts = self.next_posts.lock().await;
        let next = next_posts.entry(channel.to_owned()).or_insert(earliest);
        *next = earliest.max(*next);
    }
}

fn review_block(target: &ReviewTarget) -> Value {
    let button = json!({
        "type": "button",
        "text": {"type": "plain_text", "text": "Review"},
        "action_id": REVIEW_ACTION_ID,
        "value": target.to_string(),
    });
    json!({"type": "actions", "elements": [button]})
}

fn is_among(error: &ApiError, codes: &[&str]) -> bool {
    matches!(error, ApiError::Rejected(code) if codes.contains(&code.as_str()))
}

/// Only Slack's own word blames a message's content. Any other error is an outage.
fn send_error(error: ApiError) -> SendError {
    let why = error.to_string();
    match &error {
        ApiError::RateLimited(delay) => SendError::Retryable { why, delay: Some(*delay) },
        ApiError::Unavailable(_) => SendError::busy(why),
        ApiError::Rejected(_) if is_among(&error, &CONTENT_ERRORS) => SendError::Refused(why),
        ApiError::Rejected(code) => match code.as_str() {
            "not_in_channel" | "channel_not_found" | "is_archived" => SendError::Unauthorized(
                format!("{why}; check the channel's ID, and invite the app to the channel"),
            ),
            "invalid_auth"
            | "not_authed"
            | "account_inactive"
            | "token_revoked"
            | "token_expired"
            | "missing_scope"
            | "not_allowed_token_type" => SendError::Unauthorized(format!(
                "{why}; token_file needs the bot token of an app with the manifest's scopes"
            )),
            _ => SendError::busy(why),
        },
    }
}
