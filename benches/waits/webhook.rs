//! A webhook's delay and connections, beside a stream of the same events.

use std::{
    convert::Infallible,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime},
};

use approval_client::proto::{
    WatchApprovalsResponse, WatchStart, watch_approvals_response::Message,
};
use axum::{
    Router,
    body::{Body, Bytes},
    serve::ListenerExt,
};
use futures_util::stream;
use jiff::Timestamp;
use serde_json::Value;
use tokio::{net::TcpListener, sync::mpsc, time::sleep};
use tonic::Streaming;

use crate::bench::{Bench, Deployment, percentile, table::Row};

const EVENTS: usize = 200;

/// It does not divide a second, so the events fall everywhere between two polls.
const EVENT_INTERVAL: Duration = Duration::from_millis(37);

const WEBHOOK: &str = r#"
[[notify]]
name = "audit"
kind = "webhook"
url_file = "webhook-url"
keys_file = "webhook-keys"
"#;

pub async fn measure(program: &Path) -> Vec<Row> {
    let connections = Arc::new(AtomicUsize::new(0));
    let (url, mut delays) = start_receiver(connections.clone()).await;
    let mut deployment = Deployment::default();
    deployment.config.push_str(WEBHOOK);
    deployment
        .files
        .extend([("webhook-url", url), ("webhook-keys", format!("whsec_{}", "A".repeat(32)))]);
    let bench = Bench::deploy(program, &deployment).await;
    let backend = bench.caller("backend").await;
    let viewer = bench.caller("viewer").await;

    let mut events = viewer.watch("default", WatchStart::Unspecified).await;
    // The first bookmark shows that the stream has started.
    events.message().await.unwrap().unwrap();
    let following = tokio::spawn(stream_delays(events));
    for number in 0..EVENTS {
        backend.require("default", &format!("w{number}")).await;
        sleep(EVENT_INTERVAL).await;
    }

    let mut of_stream = following.await.unwrap();
    let mut of_webhook = Vec::new();
    while of_webhook.len() < EVENTS {
        of_webhook.push(delays.recv().await.unwrap());
    }

    let webhook_ms = percentile(&mut of_webhook, 50).as_secs_f64() * 1e3;
    let stream_ms = percentile(&mut of_stream, 50).as_secs_f64() * 1e3;
    let opened = connections.load(Ordering::Relaxed) as f64;
    vec![
        Row::ratio("a webhook's median delay / a stream's", webhook_ms, stream_ms, "ms"),
        Row::ratio("a webhook's connections / its events", opened, EVENTS as f64, "in all"),
    ]
}

/// Starts a receiver whose responses have a small body. Returns its URL, and the delay of each
/// event since its timestamp.
async fn start_receiver(
    connections: Arc<AtomicUsize>,
) -> (String, mpsc::UnboundedReceiver<Duration>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let listener = listener.tap_io(move |_| {
        connections.fetch_add(1, Ordering::Relaxed);
    });

    let (sender, delays) = mpsc::unbounded_channel();
    let receiver: Router = Router::new().fallback(move |body: Bytes| async move {
        let event: Value = serde_json::from_slice(&body).unwrap();
        let time: Timestamp = event["time"].as_str().unwrap().parse().unwrap();
        sender.send(Timestamp::now().duration_since(time).unsigned_abs()).unwrap();
        Body::from_stream(stream::iter(["{\"ok\":", "true}"].map(Ok::<_, Infallible>)))
    });
    tokio::spawn(async move { axum::serve(listener, receiver).await });
    (url, delays)
}

async fn stream_delays(mut events: Streaming<WatchApprovalsResponse>) -> Vec<Duration> {
    let mut delays = Vec::new();
    while delays.len() < EVENTS {
        if let Some(Message::Event(event)) = events.message().await.unwrap().unwrap().message {
            let time = SystemTime::try_from(event.time.unwrap()).unwrap();
            delays.push(time.elapsed().unwrap_or_default());
        }
    }
    delays
}
