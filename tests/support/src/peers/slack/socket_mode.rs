//! Socket Mode (`apis/events-api/using-socket-mode`).

use std::{
    collections::{HashMap, HashSet, VecDeque},
    fs,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc::{UnboundedSender, unbounded_channel},
    time::interval,
};
use tokio_tungstenite::{
    accept_hdr_async,
    tungstenite::{
        Message,
        handshake::server::{ErrorResponse, Request, Response},
    },
};

use super::{Outcome, Shared, Slack, Workspace};
use crate::poll::{eventually, until_some};

pub const APP_TOKEN: &str = "xapp-fake-app-token";

/// The start of the secret in each connection's URL.
pub const TICKET: &str = "fake-ticket";

const MAX_CONNECTIONS: usize = 10;
const PING_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct SocketMode {
    address: Option<SocketAddr>,
    /// The queries of the URLs that have not been used.
    tickets: HashSet<String>,
    /// They take turns, so that with two servers, each gets every other press.
    connections: VecDeque<UnboundedSender<Value>>,
    /// The payloads that were not acknowledged, by the id of their envelope.
    unacknowledged: HashMap<String, Value>,
    sent: usize,
}

impl Slack {
    /// The section `[auth.slack]` of a configuration.
    pub fn auth_section(&self) -> String {
        self.start_socket_mode();

        let file = self.files.path().join("slack-app");
        fs::write(&file, APP_TOKEN).unwrap();
        let file = toml::Value::from(file.to_str().unwrap());
        format!("[auth.slack]\n{}app_token_file = {file}\n", self.config_keys())
    }

    fn start_socket_mode(&self) {
        if self.workspace().socket_mode.address.is_some() {
            return;
        }
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        self.workspace().socket_mode.address = Some(listener.local_addr().unwrap());

        let workspace = self.workspace.clone();
        self.runtime.as_ref().unwrap().spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, workspace.clone()));
            }
        });
    }

    pub async fn until_connections(&self, count: usize) {
        eventually(&format!("Slack has {count} connections"), async || {
            let mut workspace = self.workspace();
            workspace.socket_mode.connections.retain(|one| !one.is_closed());
            workspace.socket_mode.connections.len() == count
        })
        .await;
    }

    /// Asks every server for a new connection, as Slack does every few hours.
    pub fn refresh_connections(&self) {
        self.disconnect("refresh_requested");
    }

    pub fn disconnect(&self, reason: &str) {
        for connection in self.workspace().socket_mode.connections.drain(..) {
            drop(connection.send(json!({"type": "disconnect", "reason": reason})));
        }
    }

    /// Closes every connection without a word.
    pub fn cut_connections(&self) {
        self.workspace().socket_mode.connections.clear();
    }

    /// Sends an envelope of a kind such as `interactive`, and waits for its acknowledgement.
    pub async fn deliver(&self, kind: &str, payload: Value) {
        let id = until_some("a server is connected", async || {
            self.workspace().socket_mode.send(kind, &payload)
        })
        .await;

        eventually("the envelope is acknowledged", async || {
            !self.workspace().socket_mode.unacknowledged.contains_key(&id)
        })
        .await;
    }
}

impl SocketMode {
    /// Returns the envelope's id. `None` without a connection.
    fn send(&mut self, kind: &str, payload: &Value) -> Option<String> {
        self.sent += 1;
        let id = format!("envelope-{}", self.sent);
        let connection = self.connections.pop_front()?;
        connection.send(json!({"type": kind, "envelope_id": id, "payload": payload})).ok()?;

        self.connections.push_back(connection);
        self.unacknowledged.insert(id.clone(), payload.clone());
        Some(id)
    }
}

impl Workspace {
    /// `apps.connections.open`, the only method that takes the app-level token.
    pub(super) fn open_connection(&mut self, token: &str) -> Outcome {
        if token != APP_TOKEN {
            return Err("not_allowed_token_type");
        }
        if self.socket_mode.connections.iter().filter(|one| !one.is_closed()).count()
            >= MAX_CONNECTIONS
        {
            return Err(self.violation("too_many_websockets", "an app has ten connections"));
        }

        let query = format!("ticket={TICKET}-{}", self.calls.len());
        let url = format!("ws://{}/link/?{query}", self.socket_mode.address.unwrap());
        self.socket_mode.tickets.insert(query);
        Ok(json!({"url": url}))
    }

    fn acknowledge(&mut self, text: &str) {
        let acknowledgement: Value = serde_json::from_str(text).unwrap_or_default();
        let id = acknowledgement["envelope_id"].as_str().unwrap_or_default();

        match self.socket_mode.unacknowledged.remove(id) {
            Some(payload) if payload["type"] == "view_submission" => {
                self.finish_submission(&payload["view"]["id"], &acknowledgement["payload"]);
            }
            Some(_) if acknowledgement.get("payload").is_none() => {}
            Some(_) => drop(self.violation("payload", "only a submission takes a response")),
            None => drop(self.violation("envelope_id", text)),
        }
    }
}

async fn serve(stream: TcpStream, workspace: Shared) {
    #[allow(clippy::result_large_err)] // the library's signature
    let check_ticket = |request: &Request, response: Response| -> Result<Response, ErrorResponse> {
        let mut workspace = workspace.lock();
        if !workspace.socket_mode.tickets.remove(request.uri().query().unwrap_or_default()) {
            workspace.violation("ticket", "a connection's URL works once");
        }
        Ok(response)
    };
    let Ok(mut socket) = accept_hdr_async(stream, check_ticket).await else { return };

    let (connection, mut envelopes) = unbounded_channel();
    connection.send(json!({"type": "hello"})).unwrap();
    workspace.lock().socket_mode.connections.push_back(connection);

    let mut pings = interval(PING_INTERVAL);
    loop {
        let frame = tokio::select! {
            _ = pings.tick() => Message::Ping(Default::default()),
            envelope = envelopes.recv() => match envelope {
                Some(envelope) => Message::text(envelope.to_string()),
                None => return,
            },
            received = socket.next() => {
                match received {
                    Some(Ok(Message::Text(text))) => workspace.lock().acknowledge(text.as_str()),
                    Some(Ok(_)) => {}
                    Some(Err(_)) | None => return,
                }
                continue;
            }
        };
        if socket.send(frame).await.is_err() {
            return;
        }
    }
}
