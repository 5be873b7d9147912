//! The channels that people read. Each posts, edits or clears messages behind [`Channel`], and no
//! other module knows their kinds.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use approval_service::extension::deliveries::MessageAddress;
use approval_slack_api::WebApi;
use tokio::time::Instant;
use uuid::Uuid;

pub(crate) use self::slack_app::Addressee;
use self::{email::Mailer, ntfy::Topic, slack_app::SlackApp};
use crate::{
    config::{EndpointKind, NotifyConfig},
    delivery::{Backoff, ReceiverUrl, SendError},
    message::Message,
};

mod email;
mod ntfy;
mod slack;
mod slack_app;
mod teams;

/// Clones share their connections and rate limits.
#[derive(Clone, Debug)]
pub(crate) struct Channel {
    /// For the log.
    endpoint: String,
    kind: Kind,
}

#[derive(Clone, Debug)]
enum Kind {
    Slack(ReceiverUrl),
    SlackApp(SlackApp),
    Teams(ReceiverUrl),
    Ntfy(Topic),
    Email(Mailer),
}

/// What a channel can do besides posting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Capabilities {
    /// Several people read it, so it gets follow-ups.
    pub(crate) is_chat: bool,
    /// A request can get its own message, which is kept up to date.
    pub(crate) edits: bool,
    /// It can dismiss a notification.
    pub(crate) clears: bool,
    /// It writes only to each request's owner. Stops and passkeys have none.
    pub(crate) is_direct: bool,
}

impl Capabilities {
    /// Whether the table `announcements` records its messages.
    pub(crate) fn tracks_messages(self) -> bool {
        self.is_chat || self.edits || self.clears
    }
}

/// Where a new message goes. Only a channel that edits has other places than itself.
#[derive(Clone, Copy)]
pub(crate) enum Place<'a> {
    Channel,
    /// The id that [`Channel::find`] has returned.
    User(&'a str),
    Thread(&'a MessageAddress),
    /// A thread, and also its channel.
    Broadcast(&'a MessageAddress),
}

pub(crate) struct Posted {
    /// `None` if the channel cannot edit, or the user or the thread is unreachable.
    pub(crate) address: Option<MessageAddress>,
    /// Whether people got all of the message, including its follow-ups.
    pub(crate) is_complete: bool,
}

#[derive(Clone, Copy)]
enum Call<'a> {
    Post(Place<'a>),
    Edit(&'a MessageAddress),
}

impl Channel {
    /// `url` is the content of `url_file`.
    pub(crate) fn new(config: &NotifyConfig, url: &str) -> Result<Self> {
        let kind = match config.kind {
            EndpointKind::Webhook => bail!("a webhook is not read by people"),
            EndpointKind::SlackApp => {
                let token_file = config.token_file.as_deref().context("needs token_file")?;
                let api_url = config.api_url.clone().unwrap_or_default();
                let api = WebApi::new(&api_url, token_file).context("token_file")?;
                Ok(Kind::SlackApp(SlackApp::new(api, config.channel.clone())))
            }
            EndpointKind::Slack => ReceiverUrl::parse(url).map(Kind::Slack),
            EndpointKind::Teams => ReceiverUrl::parse(url).map(Kind::Teams),
            EndpointKind::Ntfy => ReceiverUrl::parse(url).and_then(Topic::new).map(Kind::Ntfy),
            EndpointKind::Email => {
                let from = config.from.clone().context("needs from")?;
                let to = config.to.clone();
                Mailer::new(&config.name, url, from, to, config.allow_plaintext).map(Kind::Email)
            }
        };
        Ok(Self { endpoint: config.name.clone(), kind: kind.context("url_file")? })
    }

    /// One person's topic. `None` unless its name has 1 to 64 ASCII letters, digits, `-` and `_`.
    pub(crate) fn personal(endpoint: &str, server: ReceiverUrl, topic: &str) -> Option<Self> {
        let kind = Kind::Ntfy(Topic::on_server(server, topic)?);
        Some(Self { endpoint: endpoint.to_owned(), kind })
    }

    /// Sets the time between two posts, if the channel has such a limit.
    pub(crate) fn set_post_interval(&mut self, interval: Duration) {
        if let Kind::SlackApp(app) = &mut self.kind {
            app.post_interval = interval;
        }
    }

    pub(crate) fn capabilities(&self) -> Capabilities {
        let none = Capabilities::default();
        match &self.kind {
            Kind::Slack(_) | Kind::Teams(_) => Capabilities { is_chat: true, ..none },
            Kind::SlackApp(app) => {
                let is_chat = app.has_channel();
                Capabilities { is_chat, is_direct: !is_chat, edits: true, ..none }
            }
            Kind::Ntfy(_) => Capabilities { clears: true, ..none },
            Kind::Email(_) => none,
        }
    }

    /// Makes one attempt to post a message. `backoff` has the failures before it.
    pub(crate) async fn post(
        &self,
        place: Place<'_>,
        message: &Message,
        backoff: Backoff,
    ) -> Result<Posted, SendError> {
        self.call_with_fallbacks(Call::Post(place), message, backoff).await
    }

    /// Replaces a message. Returns false if that will never be possible.
    pub(crate) async fn edit(
        &self,
        address: &MessageAddress,
        message: &Message,
    ) -> Result<bool, SendError> {
        let edited = self.call_with_fallbacks(Call::Edit(address), message, Backoff::default());
        Ok(edited.await?.address.is_some())
    }

    /// Dismisses the notification that was posted with this [`Message::sequence_id`].
    pub(crate) async fn clear(&self, sequence_id: Uuid) -> Result<(), SendError> {
        let Kind::Ntfy(topic) = &self.kind else { return Ok(()) };
        topic.clear(sequence_id).await
    }

    /// The id for a direct message. `None` if the person cannot get one.
    pub(crate) async fn find(&self, addressee: &Addressee) -> Result<Option<String>, SendError> {
        let Kind::SlackApp(app) = &self.kind else { return Ok(None) };
        app.find(addressee).await
    }

    /// Posts a test message, and edits it if the channel can. Direct messages need an `address`.
    pub(crate) async fn test(&self, address: Option<&str>) -> Result<(), SendError> {
        match &self.kind {
            Kind::SlackApp(app) => app.test(&self.endpoint, address).await,
            _ => self
                .call(Call::Post(Place::Channel), &Message::test(&self.endpoint))
                .await
                .map(drop),
        }
    }

    /// If a message's content may be why it fails, people get one of its
    /// [fallbacks](Message::fallbacks), so that later messages are not blocked.
    async fn call_with_fallbacks(
        &self,
        call: Call<'_>,
        message: &Message,
        backoff: Backoff,
    ) -> Result<Posted, SendError> {
        let start = Instant::now();
        let mut failure = match self.call(call, message).await {
            Ok(address) => {
                return Ok(Posted { address, is_complete: !self.omits_follow_ups(message) });
            }
            Err(failure) => failure,
        };

        let why = failure.to_string();
        for fallback in message.fallbacks() {
            if !failure.may_be_due_to_content(backoff.unexplained_failures, start.elapsed()) {
                break;
            }
            match self.call(call, &fallback).await {
                Ok(address) => {
                    tracing::warn!(
                        why,
                        endpoint = self.endpoint,
                        "a message was rejected, so it was resent without user-supplied text"
                    );
                    return Ok(Posted { address, is_complete: false });
                }
                Err(next) => failure = next,
            }
        }
        Err(failure)
    }

    async fn call(
        &self,
        call: Call<'_>,
        message: &Message,
    ) -> Result<Option<MessageAddress>, SendError> {
        match (&self.kind, call) {
            (Kind::SlackApp(app), Call::Post(place)) => return app.post(place, message).await,
            (Kind::SlackApp(app), Call::Edit(address)) => return app.edit(address, message).await,
            (_, Call::Edit(_)) => {}
            (Kind::Slack(url), Call::Post(_)) => slack::send(url, message).await?,
            (Kind::Teams(url), Call::Post(_)) => teams::send(url, message).await?,
            (Kind::Ntfy(topic), Call::Post(_)) => topic.send(message).await?,
            (Kind::Email(mailer), Call::Post(_)) => mailer.send(message).await?,
        }
        Ok(None)
    }

    fn omits_follow_ups(&self, message: &Message) -> bool {
        match self.kind {
            Kind::Slack(_) | Kind::SlackApp(_) => slack::omits_follow_ups(message),
            Kind::Teams(_) => teams::omits_follow_ups(message),
            // Their messages have none.
            Kind::Ntfy(_) | Kind::Email(_) => false,
        }
    }
}
