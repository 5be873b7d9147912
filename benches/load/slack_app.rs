//! Compares the gate's speed with and without the Slack app, which posts to a stand-in.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use axum::{Router, routing::post};
use serde_json::json;
use tokio::net::TcpListener;

use crate::{
    DEFAULT_CALLERS, ROUNDS,
    bench::{
        Bench, CURRENT_BINARY, Deployment,
        measure::{Figures, head},
    },
    create, cycle,
};

/// Measures both servers by turns, so that a busy machine slows both.
pub async fn compare() {
    let (api_url, calls) = start_slack().await;
    let mut deployment = Deployment::default();
    deployment.config += &format!(
        "[[notify]]\nname = 'app'\nkind = 'slack-app'\napi_url = '{api_url}'\n\
         token_file = 'slack-bot'\nchannel = 'C0123ABCD'\nnamespaces = ['*']\n"
    );
    deployment.files.push(("slack-bot", "xoxb-bench".to_owned()));
    let with_app = Bench::deploy(Path::new(CURRENT_BINARY), &deployment).await;
    let without = Bench::deploy(Path::new(CURRENT_BINARY), &Deployment::default()).await;

    println!("{}", head());
    let mut summary = Vec::new();
    for (what, callers) in [("cycle", 1), ("cycle", DEFAULT_CALLERS), ("create", DEFAULT_CALLERS)] {
        let mut rates = Vec::new();
        let mut latencies = Vec::new();
        for turn in 0..ROUNDS {
            let plain = measure(&without, what, &format!("{turn}, without"), callers).await;
            let app = measure(&with_app, what, &format!("{turn}, with the app"), callers).await;
            rates.push(app.per_second / plain.per_second);
            latencies.push(app.p50.as_secs_f64() / plain.p50.as_secs_f64());
            until_caught_up(&with_app).await;
        }
        let (rate, p50) = (median(rates), median(latencies));
        summary.push(format!("{what}, {callers} callers: rate {rate:.2}, p50 {p50:.2}"));
    }

    let calls = calls.load(Ordering::Relaxed);
    assert!(calls > 0, "the app has posted nothing");
    println!("\nWith / without the app, medians of {ROUNDS} turns. Slack got {calls} calls.");
    println!("{}", summary.join("\n"));
}

async fn measure(bench: &Bench, what: &str, turn: &str, callers: usize) -> Figures {
    let name = format!("{what} {turn}");
    let figures = match what {
        "create" => create(bench, &name, callers, 1).await,
        _ => cycle(bench, &name, callers, 1).await,
    };
    println!("{}", figures.line());
    figures
}

/// The app's backlog would slow the other server's next turn, and so hide the app's cost.
async fn until_caught_up(bench: &Bench) {
    let is_caught_up = "SELECT (SELECT count(*) FROM approval_authority.events)
        <= (SELECT coalesce(sum(revision), 0) FROM approval_authority.endpoint_cursors)";
    let connection = bench.connect().await;
    while !connection.query_one(is_caught_up, &[]).await.unwrap().get::<_, bool>(0) {
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns the `api_url` of a Slack that accepts every call, and the number of its calls.
async fn start_slack() -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/api", listener.local_addr().unwrap());

    let calls = Arc::new(AtomicUsize::new(0));
    let counted = calls.clone();
    let handler = post(move |_form: String| async move {
        let ts = counted.fetch_add(1, Ordering::Relaxed).to_string();
        json!({"ok": true, "channel": "C0123ABCD", "ts": ts}).to_string()
    });
    let app: Router = Router::new().route("/api/{method}", handler);
    tokio::spawn(async move { axum::serve(listener, app).await });
    (url, calls)
}
