//! A connection for Socket Mode (`apis/events-api/using-socket-mode`).
//!
//! Its URL is a credential, and its payloads contain parameters, so no error quotes either.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use approval_service::{extension::http_client, urls::is_secure_url};
use approval_slack_api::{WebApi, loggable_code};
use futures_util::{SinkExt, StreamExt};
use reqwest::{StatusCode, Upgraded, Url, header};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        handshake::{client::generate_key, derive_accept_key},
        protocol::Role,
    },
};

/// Slack pings more often. Its own SDK for Node.js gives up after the same time.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// A message from Slack.
#[derive(Debug, PartialEq)]
pub(crate) enum Envelope {
    Hello,
    /// Holds the reason, such as `too_many_websockets`.
    Disconnect(String),
    Interactive {
        envelope_id: String,
        payload: Value,
    },
    /// An event or a slash command, which the app's manifest does not ask for.
    Other {
        envelope_id: String,
    },
}

impl Envelope {
    /// `None` for an unknown message that needs no acknowledgement.
    fn parse(text: &str) -> Option<Self> {
        let mut message: Value = serde_json::from_str(text).ok()?;
        let payload = message.get_mut("payload").map(Value::take).unwrap_or_default();
        let envelope_id = message["envelope_id"].as_str().map(str::to_owned);

        Some(match message["type"].as_str()? {
            "hello" => Self::Hello,
            "disconnect" => {
                Self::Disconnect(loggable_code(message["reason"].as_str().unwrap_or_default()))
            }
            "interactive" => Self::Interactive { envelope_id: envelope_id?, payload },
            _ => Self::Other { envelope_id: envelope_id? },
        })
    }
}

pub(crate) struct Socket<Stream>(WebSocketStream<Stream>);

impl Socket<Upgraded> {
    /// `app` has the app-level token.
    pub(crate) async fn open(app: &WebApi) -> Result<Self> {
        #[derive(Deserialize)]
        struct Opened {
            url: String,
        }

        let opened = app.call::<Opened>("apps.connections.open", &json!({})).await;
        let url = http_url(&opened.context("auth.slack.app_token_file")?.url)
            .context("Slack returned no valid wss URL")?;

        // reqwest makes the handshake, so that it uses the same proxy and certificates as calls do.
        let key = generate_key();
        let request = http_client::new(&url)?
            .get(url)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(header::SEC_WEBSOCKET_KEY, &key);
        let response = request.send().await.map_err(reqwest::Error::without_url)?;

        let status = response.status();
        let accept = response.headers().get(header::SEC_WEBSOCKET_ACCEPT);
        ensure!(
            status == StatusCode::SWITCHING_PROTOCOLS
                && accept.is_some_and(|value| *value == derive_accept_key(key.as_bytes())),
            "the WebSocket handshake failed with {status}"
        );

        let stream = response.upgrade().await.map_err(reqwest::Error::without_url)?;
        Ok(Self(WebSocketStream::from_raw_socket(stream, Role::Client, None).await))
    }
}

impl<Stream: AsyncRead + AsyncWrite + Unpin> Socket<Stream> {
    /// Waits for the next message, and answers pings meanwhile.
    pub(crate) async fn receive(&mut self) -> Result<Envelope> {
        loop {
            let frame = timeout(SILENCE_TIMEOUT, self.0.next()).await;
            match frame.context("Slack has gone silent")?.transpose()? {
                Some(Message::Text(text)) => {
                    if let Some(envelope) = Envelope::parse(text.as_str()) {
                        return Ok(envelope);
                    }
                }
                Some(Message::Close(_)) | None => bail!("Slack has closed the connection"),
                Some(_) => {}
            }
        }
    }

    /// Slack allows three seconds for this (`surfaces/modals`).
    pub(crate) async fn acknowledge(&mut self, id: &str, response: Option<Value>) -> Result<()> {
        let mut message = json!({"envelope_id": id});
        if let Some(response) = response {
            message["payload"] = response;
        }

        let sent = timeout(SILENCE_TIMEOUT, self.0.send(Message::text(message.to_string()))).await;
        Ok(sent.context("Slack has stopped reading")??)
    }
}

/// The URL for the handshake. Whoever can write to the connection can press buttons as anybody, so
/// it needs TLS unless it is on this machine.
fn http_url(websocket_url: &str) -> Option<Url> {
    let url = Url::parse(&format!("http{}", websocket_url.strip_prefix("ws")?)).ok()?;
    if is_secure_url(&url) { Some(url) } else { None }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[test]
    fn socket_url_needs_tls_unless_it_is_local() {
        assert_eq!(http_url("wss://a.example/?t=1").unwrap().as_str(), "https://a.example/?t=1");
        assert!(http_url("ws://127.0.0.1:1/").is_some());
        for refused in ["ws://a.example/", "https://a.example/", ""] {
            assert_eq!(http_url(refused), None, "{refused}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn socket_fails_30_seconds_after_slacks_last_ping() {
        let (ours, theirs) = tokio::io::duplex(1024);
        let mut socket = Socket(WebSocketStream::from_raw_socket(ours, Role::Client, None).await);
        let mut slack = WebSocketStream::from_raw_socket(theirs, Role::Server, None).await;
        let start = Instant::now();

        let (received, answer) = tokio::join!(socket.receive(), async {
            sleep(Duration::from_secs(20)).await;
            slack.send(Message::Ping(Default::default())).await.unwrap();
            slack.next().await.unwrap().unwrap()
        });

        assert!(answer.is_pong());
        assert_eq!(received.unwrap_err().to_string(), "Slack has gone silent");
        assert_eq!(start.elapsed().as_secs(), 50);
    }
}

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::{self as fuzz, few_mutations, mutate_text, run, texts};
    use proptest::{option, prelude::*, sample::select};
    use serde_json::{Value, json};

    use super::Envelope;

    #[test]
    fn envelope_keeps_its_id_and_only_an_interaction_has_a_payload() {
        let kind = select(vec!["hello", "disconnect", "interactive", "events_api"]);
        let cases = (kind, option::of(texts()), fuzz::json(), few_mutations());
        let wanted = ["hello", "disconnect", "interactive", "other", "ignored"];
        run("envelopes", &wanted, cases, |(kind, id, payload, mutations)| {
            let message = json!({"type": kind, "envelope_id": id, "payload": payload});
            let text = mutate_text(&message.to_string(), &mutations);
            let sent: Value = serde_json::from_str(&text).unwrap_or_default();

            let outcome = match Envelope::parse(&text) {
                Some(Envelope::Hello) => "hello",
                Some(Envelope::Disconnect(_)) => "disconnect",
                Some(Envelope::Interactive { envelope_id, payload }) => {
                    prop_assert_eq!(sent["envelope_id"].as_str(), Some(envelope_id.as_str()));
                    prop_assert_eq!(&sent["payload"], &payload);
                    "interactive"
                }
                Some(Envelope::Other { envelope_id }) => {
                    prop_assert_eq!(sent["envelope_id"].as_str(), Some(envelope_id.as_str()));
                    prop_assert!(sent["type"].as_str() != Some("interactive"));
                    return Ok("other");
                }
                None => {
                    // Slack repeats a message that is not acknowledged.
                    prop_assert!(!sent["type"].is_string() || !sent["envelope_id"].is_string());
                    return Ok("ignored");
                }
            };
            prop_assert_eq!(sent["type"].as_str(), Some(outcome));
            Ok(outcome)
        });
    }
}
