//! Announces each new passkey, so that people notice one that was registered with a stolen
//! invitation.
//!
//! A passkey belongs to no namespace and is in no log. Every endpoint gets it, whatever its
//! filters.

use std::{convert::Infallible, time::Duration};

use approval_api::proto::{Event, EventType, Passkey, event::Subject};
use approval_service::{
    extension::{StoreError, logins::PasskeyRecord},
    proto::{self, convert},
};
use tokio::time::sleep;

use super::EndpointWorker;
use crate::{
    channels::Place,
    delivery::{Backoff, SendError},
    endpoint::Receiver,
    message::Message,
};

const PASSKEY_POLL_INTERVAL: Duration = Duration::from_secs(2);

impl EndpointWorker {
    /// Runs beside the delivery of events, while this server has the endpoint's lease.
    pub(super) async fn announce_passkeys(&self) -> Infallible {
        let mut backoff = Backoff::default();
        loop {
            let delay = self.announce_next_passkey(&mut backoff).await.unwrap_or_else(|failure| {
                failure.log("cannot announce new passkeys yet");
                PASSKEY_POLL_INTERVAL
            });
            sleep(delay).await;
        }
    }

    /// Returns the delay before the next attempt.
    async fn announce_next_passkey(&self, backoff: &mut Backoff) -> Result<Duration, StoreError> {
        let endpoint = &self.endpoint.name;
        let Some(key) = self.store.unannounced_passkey(endpoint).await? else {
            return Ok(PASSKEY_POLL_INTERVAL);
        };
        if let Err(failure) = self.send_passkey(&key).await {
            return Ok(self.record_failure(backoff, &failure));
        }

        *backoff = Backoff::default();
        self.record_delivery();
        self.store.mark_passkey_announced(key.id, endpoint).await?;
        Ok(Duration::ZERO)
    }

    async fn send_passkey(&self, key: &PasskeyRecord) -> Result<(), SendError> {
        match &self.endpoint.receiver {
            Receiver::People(channel) => channel
                .post(Place::Channel, &Message::of_passkey(key), Backoff::default())
                .await
                .map(drop),
            Receiver::Webhook(webhook) => {
                let event = Event {
                    r#type: EventType::PasskeyRegistered.into(),
                    actor: key.principal.to_string(),
                    time: key.register_time.map(convert::timestamp),
                    subject: Some(Subject::Passkey(Passkey { id: key.id.to_string() })),
                    ..Default::default()
                };
                let json = proto::line(&event).map_err(SendError::retryable)?;
                webhook.send(&format!("passkey-{}", key.id), &json).await
            }
        }
    }
}
