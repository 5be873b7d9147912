//! How late a chat announces stops while a requester keeps asking and withdrawing.

use std::time::{Duration, Instant};

use approval_client::proto::{StopRequest, WithdrawApprovalRequest};
use axum::{Router, routing::post};
use tokio::{
    net::TcpListener,
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    bench::{Bench, Caller, Deployment, builds},
    site::request,
};

const CHAT: &str =
    "[[notify]]\nname = 'chat'\nkind = 'slack'\nurl_file = 'url'\nnamespaces = ['*']\n";

const CALLERS: usize = 50;

/// The time for the notifier to fall behind.
const WARM_UP: Duration = Duration::from_secs(8);

const MESSAGE_TIMEOUT: Duration = Duration::from_secs(8);

pub async fn compare() {
    println!("\n| a stop in | build | announced after |\n|---|---|--:|");
    for (build, program) in builds() {
        let (url, mut messages) = start_chat().await;
        let mut deployment = Deployment::default();
        deployment.config += CHAT;
        deployment.files.push(("url", url));
        let bench = Bench::deploy(&program, &deployment).await;

        let mut flood = JoinSet::new();
        for number in 0..CALLERS {
            flood.spawn(ask_and_withdraw(bench.caller("flood").await, format!("w{number}")));
        }
        sleep(WARM_UP).await;

        for namespace in ["quiet", "noisy"] {
            let delay = stop_delay(&bench, namespace, &mut messages).await;
            println!("| {namespace} | {build} | {delay} |");
        }
        assert!(flood.try_join_next().is_none(), "the flood has failed");
        flood.shutdown().await;
    }
}

/// Returns the chat's URL, and the messages that it receives.
async fn start_chat() -> (String, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/chat", listener.local_addr().unwrap());

    let (sender, messages) = mpsc::unbounded_channel();
    let handler = post(move |body: String| async move { sender.send(body).unwrap() });
    let app: Router = Router::new().route("/chat", handler);
    tokio::spawn(async move { axum::serve(listener, app).await });
    (url, messages)
}

async fn ask_and_withdraw(mut backend: Caller, workspace: String) {
    for number in 0..usize::MAX {
        let held = backend.0.require_approval(request("noisy", &workspace, number, "")).await;
        let withdrawal = WithdrawApprovalRequest {
            namespace: "noisy".to_owned(),
            approval_id: held.unwrap().into_inner().approval.unwrap().id,
            ..Default::default()
        };
        backend.0.withdraw_approval(withdrawal).await.unwrap();
    }
}

async fn stop_delay(
    bench: &Bench,
    namespace: &str,
    messages: &mut mpsc::UnboundedReceiver<String>,
) -> String {
    let agent = format!("{namespace}-agent");
    let stop = StopRequest {
        namespace: namespace.to_owned(),
        requester: agent.clone(),
        reason: "a test".to_owned(),
        ..Default::default()
    };
    bench.caller("alice").await.0.stop(stop).await.unwrap();

    let start = Instant::now();
    let announced = async { while !messages.recv().await.unwrap().contains(&agent) {} };
    match timeout(MESSAGE_TIMEOUT, announced).await {
        Ok(()) => format!("{:.1?}", start.elapsed()),
        Err(_) => format!("over {MESSAGE_TIMEOUT:?}"),
    }
}
