//! Measures what large contexts cost lists and messages: `make bench ARGS="-- lists"`.
//!
//! `BASELINE` adds another build. Each part also runs by itself:
//!
//! | part | measures | target |
//! |---|---|---|
//! | `pages` | a page, beyond an empty one / `ListApprovals` for the same 30 requests | 4 |
//! | `highlight` | calls with `highlight` / without | 2 |
//! | `nesting` | a proxy's check of a nested body / of a flat one | 2 |
//! | `names` | the inbox with different field names / with equal ones | 2 |
//! | `stop` | the longest wait of `/stop` and the gate / the time of large pages | 0.15 |
//! | `burst` | the memory for announcing 300 large requests | all are announced |
//!
//! Run `stop` on one core, with `taskset -c 0`.

#![allow(clippy::unwrap_used)]

use std::{
    cell::Cell,
    path::Path,
    time::{Duration, Instant},
};

use approval_api::digest::Context;
use approval_client::proto::{
    GetApprovalRequest, ListApprovalsRequest, RequireApprovalRequest, Struct, WatchStart,
    WithdrawApprovalRequest, context::object, watch_approvals_response,
};
use approval_service::proto::envoy::{
    AttributeContext, CheckRequest, CheckResponse, Header, HttpRequest, Request,
};
use axum::Router;
use futures_util::future::join_all;
use http::uri::PathAndQuery;
use prost::Message;
use serde_json::json;
use tokio::{
    net::TcpListener,
    sync::watch,
    time::{sleep, timeout},
};
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

#[path = "../bench/mod.rs"]
mod bench;

use bench::{
    Bench, Caller, Deployment,
    contexts::{self, Generator},
    inbox::Inbox,
    is_selected,
    resources::counter,
};

const POLICY: &str = r#"
[actions.plain]
max_pending = 1000

[actions.marked]
highlight = ["DROP ", "delete", "destroy"]

[[backends.api.routes]]
request = "PUT /documents/{workspace_id}"
action = "plain"
"#;

const CHAT: &str = r#"
[[notify]]
name = "chat"
kind = "slack"
url_file = "chat-url"
events = ["REQUESTED"]
"#;

const LARGE_CONTEXTS: [(&str, Generator); 3] = [
    ("nested", contexts::nested_digits),
    ("plans", contexts::terraform_plan),
    ("manifests", contexts::manifests),
];

const BURST_REQUESTS: usize = 300;
const BURST_TIMEOUT: Duration = Duration::from_secs(100);

/// The time between two calls that measure how long a caller waits.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

#[tokio::main]
async fn main() {
    for (name, program) in bench::builds() {
        for part in ["pages", "highlight", "nesting", "names", "stop", "burst"] {
            if !is_selected("lists") && !is_selected(part) {
                continue;
            }
            println!("{name}, {part}:");
            match part {
                "pages" => pages(&program).await,
                "highlight" => highlight(&program).await,
                "nesting" => nesting(&program).await,
                "names" => names(&program).await,
                "stop" => stop(&program).await,
                _ => burst(&program).await,
            }
        }
    }
}

async fn pages(program: &Path) {
    let server = Server::start(program, Deployment::default()).await;
    server.page_cpu("/").await;
    let empty = server.page_cpu("/").await;
    for (namespace, context) in LARGE_CONTEXTS {
        let ids = server.request(namespace, "plain", context, 30).await;
        let small = server.request(namespace, "marked", |_| json!({}), 1).await.remove(0);
        let list = server.cpu(server.list(namespace)).await;
        for (page, path) in [
            ("inbox", "/?"),
            ("group", "/?action=plain&requester=tokens:backend&"),
            ("search", "/?words=absent&"),
            ("another request", &format!("/approvals/{small}?")),
            ("history", "/history?"),
        ] {
            if page == "history" {
                // It lists only closed requests.
                server.withdraw(namespace, &ids).await;
            }
            let cpu = server.page_cpu(&format!("{path}namespace={namespace}")).await;
            print_ratio(&format!("{namespace}, {page}"), cpu.saturating_sub(empty), list);
        }
    }
}

async fn highlight(program: &Path) {
    let server = Server::start(program, Deployment::default()).await;
    for (name, context) in LARGE_CONTEXTS {
        let without = read_calls(&server, &format!("{name}-plain"), "plain", context).await;
        let with = read_calls(&server, &format!("{name}-marked"), "marked", context).await;
        for ((call, with), (_, without)) in with.into_iter().zip(without) {
            print_ratio(&format!("{name}, {call}"), with, without);
        }
    }
}

/// The processor time of each kind of call that returns an approval with its highlights.
async fn read_calls(
    server: &Server,
    namespace: &str,
    action: &str,
    context: Generator,
) -> [(&'static str, Duration); 4] {
    let ids = server.request(namespace, action, context, 5).await;
    let get = server.cpu(async {
        for id in &ids {
            let request =
                GetApprovalRequest { namespace: namespace.into(), approval_id: id.clone() };
            server.backend.0.clone().get_approval(request).await.unwrap();
        }
    });
    let stream = server.cpu(async {
        let mut stream = server.viewer.watch(namespace, WatchStart::Oldest).await;
        let mut events = 0;
        while events < ids.len() {
            let message = stream.message().await.unwrap().unwrap();
            events += usize::from(matches!(
                message.message,
                Some(watch_approvals_response::Message::Event(_))
            ));
        }
    });
    let withdrawal = server.cpu(server.withdraw(namespace, &ids));
    [
        ("Get", get.await),
        ("List", server.cpu(server.list(namespace)).await),
        ("stream", stream.await),
        ("withdrawal", withdrawal.await),
    ]
}

async fn nesting(program: &Path) {
    let server = Server::start(program, Deployment::default()).await;
    let flat = server.cpu(check_bodies(&server.bench, 1)).await;
    let nested = server.cpu(check_bodies(&server.bench, 26)).await;
    print_ratio("ten checks", nested, flat);
}

async fn check_bodies(bench: &Bench, depth: usize) {
    let mut proxy = Grpc::new(bench.channel_of(&bench.servers[0], "backend").await);
    for number in 0..10 {
        let body = contexts::digits(number, depth).to_string();
        let http = HttpRequest {
            method: "PUT".to_owned(),
            path: "/documents/w1".to_owned(),
            host: "api.example.com".to_owned(),
            headers: vec![
                Header { key: "content-type".into(), value: "application/json".into() },
                Header { key: "x-envoy-auth-partial-body".into(), value: "false".into() },
            ],
            size: body.len().try_into().unwrap(),
            raw_body: body.into(),
            ..Default::default()
        };
        let attributes = Some(AttributeContext {
            request: Some(Request { http: Some(http) }),
            context_extensions: [("backend".into(), "api".into())].into(),
            ..Default::default()
        });
        let message = Struct::from_encoded(CheckRequest { attributes }.encode_to_vec());
        let path = PathAndQuery::from_static("/envoy.service.auth.v3.Authorization/Check");
        let codec = ProstCodec::<Struct, CheckResponse>::default();
        proxy.ready().await.unwrap();
        let answer = proxy.unary(tonic::Request::new(message), path, codec).await;
        let answer = format!("{answer:?}");
        assert!(answer.contains("approval_id"), "the request was not held: {answer}");
    }
}

async fn names(program: &Path) {
    let server = Server::start(program, Deployment::default()).await;
    server.request("equal", "plain", contexts::equal_names, 200).await;
    server.request("different", "plain", contexts::different_names, 200).await;
    let different = server.page_cpu("/?namespace=different").await;
    print_ratio("200 requests", different, server.page_cpu("/?namespace=equal").await);
}

async fn stop(program: &Path) {
    let server = Server::start(program, Deployment::default()).await;
    let id = server.request("large", "plain", contexts::nested_digits, 1).await.remove(0);
    print_waits(&server, "ten pages", &format!("/approvals/{id}?namespace=large"), 10).await;
    server.request("many", "plain", contexts::short_lists, 900).await;
    print_waits(&server, "a full inbox", "/?namespace=many", 1).await;
}

/// Measures how long `/stop` and the gate wait while a page is built `count` times at once.
async fn print_waits(server: &Server, name: &str, path: &str, count: usize) {
    let is_built = Cell::new(false);
    let pages = async {
        let start = Instant::now();
        join_all((0..count).map(|_| server.page_cpu(path))).await;
        is_built.set(true);
        start.elapsed()
    };
    let (page_time, stop_wait, gate_wait) = tokio::join!(
        pages,
        longest_wait(&is_built, async || drop(server.inbox.get("/stop").await)),
        longest_wait(&is_built, async || server.backend.require("default", "w1").await),
    );
    print_ratio(&format!("{name}, /stop"), stop_wait, page_time);
    print_ratio(&format!("{name}, the gate"), gate_wait, page_time);
}

/// Repeats a call until `is_done`. The last call must finish too, because it may have stalled.
async fn longest_wait(is_done: &Cell<bool>, call: impl AsyncFn()) -> Duration {
    let mut longest = Duration::ZERO;
    while !is_done.get() {
        sleep(PROBE_INTERVAL).await;
        let start = Instant::now();
        call().await;
        longest = start.elapsed().max(longest);
    }
    longest
}

async fn burst(program: &Path) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut deployment = Deployment::default();
    deployment.config += CHAT;
    let address = listener.local_addr().unwrap();
    deployment.files.push(("chat-url", format!("http://{address}/")));
    let (total, mut announced) = watch::channel(0);
    let chat = Router::new().fallback(async move |message: String| {
        total.send_modify(|total| *total += requests_in(&message));
    });
    tokio::spawn(axum::serve(listener, chat).into_future());

    let server = Server::start(program, deployment).await;
    let idle_kib = server.bench.server_kib();
    let sending_and_announcing = async {
        server.request("default", "plain", contexts::nested_digits, BURST_REQUESTS).await;
        announced.wait_for(|total| *total >= BURST_REQUESTS).await.is_ok()
    };
    // The count below shows whether it timed out.
    let _ = timeout(BURST_TIMEOUT, sending_and_announcing).await;
    let growth_mib = (counter(server.bench.server_pid(), "status", "VmHWM:") - idle_kib) / 1024;
    println!("  {} of {BURST_REQUESTS} announced, {growth_mib} MiB more", *announced.borrow());
}

fn requests_in(message: &str) -> usize {
    let Some((start, _)) = message.split_once(" requests ") else { return 1 };
    start.trim_start_matches(|c: char| !c.is_ascii_digit()).parse().unwrap()
}

fn print_ratio(what: &str, measured: Duration, reference: Duration) {
    let ratio = measured.div_duration_f64(reference);
    println!("  {what:28} {ratio:6.2} = {measured:.1?} / {reference:.1?}");
}

/// One running build, with an inbox page and API clients.
struct Server {
    bench: Bench,
    inbox: Inbox,
    backend: Caller,
    viewer: Caller,
}

impl Server {
    async fn start(program: &Path, mut deployment: Deployment) -> Self {
        deployment.policy += POLICY;
        let inbox = Inbox::add_to(&mut deployment);
        let bench = Bench::deploy(program, &deployment).await;
        inbox.sign_in(&bench).await;
        Self {
            backend: bench.caller("backend").await,
            viewer: bench.caller("viewer").await,
            bench,
            inbox,
        }
    }

    /// Makes requests with one title, and returns their ids.
    async fn request(
        &self,
        namespace: &str,
        action: &str,
        context: Generator,
        count: usize,
    ) -> Vec<String> {
        let mut ids = Vec::new();
        for number in 0..count {
            let context = Context::from_canonical(&context(number).to_string());
            let request = RequireApprovalRequest {
                namespace: namespace.to_owned(),
                workspace_id: "w1".to_owned(),
                action: action.to_owned(),
                context: Some(object(&context).unwrap()),
                ..Default::default()
            };
            let answer = self.backend.0.clone().require_approval(request).await.unwrap();
            ids.push(answer.into_inner().approval.unwrap().id);
        }
        ids
    }

    async fn withdraw(&self, namespace: &str, ids: &[String]) {
        for id in ids {
            let request = WithdrawApprovalRequest {
                namespace: namespace.into(),
                approval_id: id.clone(),
                ..Default::default()
            };
            self.backend.0.clone().withdraw_approval(request).await.unwrap();
        }
    }

    /// Reads all pages of `ListApprovals`.
    async fn list(&self, namespace: &str) {
        let mut client = self.viewer.0.clone().max_decoding_message_size(usize::MAX);
        let mut request =
            ListApprovalsRequest { namespace: namespace.into(), ..Default::default() };
        loop {
            let page = client.list_approvals(request.clone()).await.unwrap();
            request.page_token = page.into_inner().next_page_token;
            if request.page_token.is_empty() {
                return;
            }
        }
    }

    /// The server's processor time during some work.
    async fn cpu(&self, work: impl Future) -> Duration {
        let before = self.bench.server_cpu();
        work.await;
        self.bench.server_cpu() - before
    }

    async fn page_cpu(&self, path: &str) -> Duration {
        self.cpu(async {
            let status = self.inbox.get(path).await.status();
            if !status.is_success() {
                println!("  {path} failed with {status}");
            }
        })
        .await
    }
}
