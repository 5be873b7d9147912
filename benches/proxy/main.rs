//! Measures the service for proxies with requests that need no approval: beside an empty call, and
//! through a real Envoy with and without its filter. Compare only ratios of one run.
//!
//! The part `builtin` compares the processor time and the memory of `approvalctl proxy` with
//! those of Envoy. The part `grpc` does so for unary gRPC calls, in less than a minute.
//! The part `http-checks` compares the two other kinds of check with that of Envoy.
//!
//! `SERVER_BINARY` and `CTL_BINARY` name other builds of the two programs to measure.
//!
//! With `BASELINE=path/to/approval-authority`, it compares this build with another one instead.

#![allow(clippy::unwrap_used)]

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use approval_client::proto::Struct;
use approval_service::proto::envoy::{
    AttributeContext, CheckRequest, CheckResponse, Header, HttpRequest, Request,
};
use http::uri::PathAndQuery;
use http_body_util::BodyExt;
use nix::unistd::Pid;
use prost::Message;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    process::{Child, Command},
};
use tonic::{
    client::Grpc,
    metadata::MetadataValue,
    transport::{Endpoint, Server, server::TcpIncoming},
};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use tonic_prost::ProstCodec;

#[path = "../bench/mod.rs"]
mod bench;
mod http_checks;

use bench::{
    Bench, all_selected, is_selected,
    measure::{Figures, head, measure},
    resources::{counter, cpu_time},
    server_binary,
};

const CALLERS: [usize; 3] = [1, 16, 64];

/// How often the calls take turns, so that a busy machine slows all of them.
const ROUNDS: usize = 5;

/// Fewer than for the other parts, to keep this one short.
const GRPC_CALLERS: [usize; 2] = [1, 64];
const GRPC_ROUNDS: usize = 3;

/// Makes Envoy speak HTTP/2 to a cluster.
const HTTP2_OPTIONS: &str = r#"    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: { http2_protocol_options: {} }
"#;

/// Callers on one connection: fewer than may ask for health there at once.
const CALLERS_PER_CONNECTION: usize = 12;

/// The size of a typical JSON request.
const BODY_BYTES: usize = 1024;

const UPLOAD_MIB: usize = 1024;

/// The headers that a browser sends, and Envoy adds.
const HEADERS: [(&str, &str); 14] = [
    (":authority", "api.example.com"),
    (":method", "GET"),
    (":path", "/workspaces/w1/files?page=2"),
    (":scheme", "https"),
    ("accept", "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"),
    ("accept-encoding", "gzip, deflate, br, zstd"),
    ("accept-language", "en-US,en;q=0.5"),
    ("cookie", "session=0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"),
    ("referer", "https://www.example.com/workspaces"),
    ("user-agent", "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"),
    ("x-envoy-internal", "true"),
    ("x-forwarded-for", "203.0.113.7"),
    ("x-forwarded-proto", "https"),
    ("x-request-id", "0b0f0d6e-5b0a-4b0e-9b0a-0b0f0d6e5b0a"),
];

#[tokio::main]
async fn main() {
    let bench = Bench::start_build(&server_binary()).await;
    println!("{}", head());
    if let Some(baseline) = bench::path_from_env("BASELINE") {
        return compare(&bench, &Bench::start_build(&baseline).await).await;
    }
    if is_selected("builtin") {
        beside_envoy(&bench).await;
    }
    if is_selected("grpc") {
        grpc_beside_envoy(&bench).await;
    }
    if is_selected("http-checks") {
        http_checks::compare(&bench).await;
    }
    if !all_selected() {
        return;
    }
    for callers in CALLERS {
        let mut ratios = Vec::new();
        for _ in 0..ROUNDS {
            let empty = rpc(&bench, callers).await;
            let known = policy(&bench, callers).await;
            let check = check(&bench, callers).await;
            println!("{}\n{}\n{}", empty.line(), known.line(), check.line());
            ratios.push([&empty, &known].map(|other| check.per_second / other.per_second));
        }
        for (place, other) in ["rpc", "get policy"].iter().enumerate() {
            ratios.sort_by(|one, two| one[place].total_cmp(&two[place]));
            let median = ratios[ROUNDS / 2][place];
            println!("check / {other}: {median:.2} as many a second, the median of {ROUNDS} turns");
        }
    }
    let backend = backend().await;
    for callers in CALLERS {
        let mut p50 = Vec::new();
        for (what, filter) in [("envoy", false), ("envoy with the filter", true)] {
            let (_envoy, address) = envoy(&bench, backend, filter, "").await;
            let figures = through(what, &address, callers, false).await;
            println!("{}", figures.line());
            p50.push(figures.p50.as_secs_f64() * 1_000.0);
        }
        println!("the filter adds {:.2} ms at p50", p50[1] - p50[0]);
    }
}

fn ctl_binary() -> PathBuf {
    bench::path_from_env("CTL_BINARY").unwrap_or_else(|| bench::approvalctl(&server_binary()))
}

/// Measures this build and another one by turns, with 64 callers.
async fn compare(ours: &Bench, other: &Bench) {
    let mut turns = Vec::new();
    for _ in 0..ROUNDS {
        let all = [
            other.with_costs(check(other, 64)).await,
            ours.with_costs(check(ours, 64)).await,
            policy(ours, 64).await,
            rpc(ours, 64).await,
        ];
        all.iter().for_each(|figures| println!("{}", figures.line()));
        // Unlike the rate, this leaves out the time of the callers.
        let cpu = all[1].database.server_cpu.div_duration_f64(all[0].database.server_cpu);
        let [old, check, policy, rpc] = all.map(|figures| figures.per_second);
        turns.push([check / old, cpu, check / policy, policy / rpc]);
    }
    for (place, name) in [
        "check, new / old",
        "server CPU of a check, new / old",
        "check / get policy",
        "get policy / rpc",
    ]
    .iter()
    .enumerate()
    {
        turns.sort_by(|one, two| one[place].total_cmp(&two[place]));
        println!("{name}: {:.2}, the median of {ROUNDS} turns", turns[ROUNDS / 2][place]);
    }
}

fn endpoint(bench: &Bench) -> Endpoint {
    Endpoint::from_shared(format!("http://{}", bench.servers[0].address)).unwrap()
}

async fn rpc(bench: &Bench, count: usize) -> Figures {
    health(endpoint(bench), count).await
}

async fn health(endpoint: Endpoint, count: usize) -> Figures {
    let mut connections = Vec::new();
    for _ in 0..count.div_ceil(CALLERS_PER_CONNECTION) {
        connections.push(HealthClient::new(endpoint.connect().await.unwrap()));
    }
    let callers = (0..count).map(|number| connections[number % connections.len()].clone());
    measure("rpc", callers.collect(), usize::MAX, |mut caller, _| async move {
        caller.check(HealthCheckRequest::default()).await.unwrap();
    })
    .await
}

/// Calls with a credential that need no database either.
async fn policy(bench: &Bench, count: usize) -> Figures {
    let mut connections = Vec::new();
    for _ in 0..count.div_ceil(CALLERS_PER_CONNECTION) {
        connections.push(bench.caller("backend").await);
    }
    let callers = (0..count).map(|number| connections[number % connections.len()].clone());
    measure("get policy", callers.collect(), usize::MAX, |caller, _| async move {
        caller.policy().await;
    })
    .await
}

/// Sends Envoy's check of a request that no route lists. The request is encoded beforehand, because
/// this measures the server.
async fn check(bench: &Bench, count: usize) -> Figures {
    let mut connections = Vec::new();
    for _ in 0..count.div_ceil(CALLERS_PER_CONNECTION) {
        let channel = endpoint(bench).connect().await.unwrap();
        connections.push(Grpc::new(channel));
    }
    let callers = (0..count).map(|number| connections[number % connections.len()].clone());

    let headers =
        HEADERS.iter().map(|(key, value)| Header { key: (*key).into(), value: (*value).into() });
    let http = HttpRequest {
        method: "GET".to_owned(),
        path: "/workspaces/w1/files?page=2".to_owned(),
        host: "api.example.com".to_owned(),
        headers: headers.collect(),
        ..Default::default()
    };
    let request = Some(Request { http: Some(http) });
    let attributes = Some(AttributeContext {
        request,
        context_extensions: [("backend".into(), "api".into())].into(),
        ..Default::default()
    });
    // A message that consists of these bytes.
    let asked = Struct::from_encoded(CheckRequest { attributes }.encode_to_vec());

    let token: MetadataValue<_> = "Bearer backend-token-for-benches".parse().unwrap();
    let path = PathAndQuery::from_static("/envoy.service.auth.v3.Authorization/Check");
    measure("check", callers.collect(), usize::MAX, move |mut caller, _| {
        let mut request = tonic::Request::new(asked.clone());
        request.metadata_mut().insert("authorization", token.clone());
        let path = path.clone();
        let codec = ProstCodec::<Struct, CheckResponse>::default();
        async move {
            caller.ready().await.unwrap();
            let answer = caller.unary(request, path, codec).await.unwrap().into_inner();
            assert_eq!(answer.status.unwrap().code, 0);
        }
    })
    .await
}

/// A backend that responds at once; its port.
async fn backend() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let app = axum::Router::new().fallback(async |mut body: axum::body::Body| {
        while let Some(frame) = body.frame().await {
            frame.unwrap();
        }
        "done"
    });
    tokio::spawn(async move { axum::serve(listener, app).await });
    port
}

/// A gRPC backend with the health service; its port.
fn grpc_backend() -> u16 {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = incoming.local_addr().unwrap().port();
    let (_, health) = tonic_health::server::health_reporter();
    let server = Server::builder().add_service(health);
    tokio::spawn(server.serve_with_incoming(incoming.with_nodelay(Some(true))));
    port
}

/// An Envoy with the configuration of the example, with or without the filter. `cluster` has
/// further lines for the backend's cluster.
async fn envoy(bench: &Bench, backend: u16, filter: bool, cluster: &str) -> (Child, String) {
    let root = Path::new(env!("CARGO_WORKSPACE_DIR"));
    let config = std::fs::read_to_string(root.join("examples/envoy/envoy.yaml")).unwrap();
    let port = {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        free.local_addr().unwrap().port()
    };
    let authority = bench.servers[0].address.rsplit(':').next().unwrap();

    // In this order, no port that the system assigns can be mistaken for one of the example's.
    let mut config = config
        .replace("  - name: backend\n", &format!("  - name: backend\n{cluster}"))
        .replace("port_value: 50051", &format!("port_value: {authority}"))
        .replace("port_value: 8081", &format!("port_value: {backend}"))
        .replace("port_value: 10000", &format!("port_value: {port}"));
    if !filter {
        let from = config.find("- name: envoy.filters.http.ext_authz").unwrap();
        let to = config.find("- name: envoy.filters.http.router").unwrap();
        config.replace_range(from..to, "");
    }

    let mut command = Command::new(bench::tool("envoy").await);
    command.args(["--disable-hot-restart", "--concurrency", "1", "--config-yaml", &config]);
    command.env("BACKEND", "backend-token-for-benches").kill_on_drop(true);
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();

    let mut log = BufReader::new(child.stderr.take().unwrap()).lines();
    while let Some(line) = log.next_line().await.unwrap() {
        if line.contains("starting main dispatch loop") {
            break;
        }
    }
    tokio::spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
    (child, format!("127.0.0.1:{port}"))
}

async fn through(what: &str, address: &str, count: usize, has_body: bool) -> Figures {
    let client = reqwest::Client::new();
    let path = if has_body { "uploads/a" } else { "workspaces/w1/files?page=2" };
    let url = format!("http://{address}/{path}");
    measure(what, vec![client; count], usize::MAX, move |client, _| {
        let request =
            if has_body { client.put(&url).body(vec![b'x'; BODY_BYTES]) } else { client.get(&url) };
        async move {
            let answer = request.send().await.unwrap();
            assert_eq!(answer.text().await.unwrap(), "done");
        }
    })
    .await
}

/// `approvalctl proxy`, with its token in a file as in a deployment.
async fn builtin(bench: &Bench, backend: u16, token: &Path, options: &[&str]) -> (Child, String) {
    let mut command = Command::new(ctl_binary());
    command
        .args(["proxy", "--backend", "api", "--user", "agent", "--listen", "127.0.0.1:0"])
        .args(options);
    command.args(["--to", &format!("http://127.0.0.1:{backend}")]);
    command.args(["--server", &bench.servers[0].address, "--token-file"]).arg(token);
    let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let line = lines.next_line().await.unwrap().unwrap();
    (child, line.strip_prefix("listening on ").unwrap().to_owned())
}

/// Gives both proxies the same work by turns. Each has one thread for requests.
async fn beside_envoy(bench: &Bench) {
    let backend = backend().await;
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "backend-token-for-benches").unwrap();
    // New processes for each row, because a peak never falls.
    let start = async |options: &[&str]| {
        [
            builtin(bench, backend, token.path(), options).await,
            envoy(bench, backend, true, "").await,
        ]
    };
    let reuse = ["--backend-reads-bodies"];
    let kinds = [
        ("no body", false, &[][..], ", target 0.6"),
        ("1 KiB body", true, &[], ""),
        ("1 KiB body, --backend-reads-bodies", true, &reuse, ""),
    ];
    let rows = kinds.into_iter().flat_map(|kind| CALLERS.map(|callers| (kind, callers)));
    for ((kind, has_body, options, target), callers) in rows {
        let load = async |address: &str| through("", address, callers, has_body).await;
        let what = format!("{kind}, {callers} callers");
        by_turns(&what, &start(options).await, ROUNDS, target, load).await;
    }
    let proxies = start(&[]).await;
    let mut seconds = [0.0; 2];
    for (seconds, (child, address)) in seconds.iter_mut().zip(&proxies) {
        *seconds = with_cpu(child, upload(address)).await.1.as_secs_f64();
    }
    print_ratio("1 GiB upload", "s of processor time", seconds, "");
    print_peaks("1 GiB upload", &proxies);
}

/// The same for allowed unary calls, with HTTP/2 on both sides.
async fn grpc_beside_envoy(bench: &Bench) {
    let backend = grpc_backend();
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "backend-token-for-benches").unwrap();
    for callers in GRPC_CALLERS {
        let proxies = [
            builtin(bench, backend, token.path(), &[]).await,
            envoy(bench, backend, true, HTTP2_OPTIONS).await,
        ];
        let load = async |address: &str| {
            let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
            health(endpoint, callers).await
        };
        let what = format!("unary gRPC, {callers} callers");
        by_turns(&what, &proxies, GRPC_ROUNDS, ", target 0.6", load).await;
    }
}

/// Prints the median of the rounds, and the peaks of memory.
async fn by_turns(
    what: &str,
    proxies: &[(Child, String); 2],
    rounds: usize,
    target: &str,
    load: impl AsyncFn(&str) -> Figures,
) {
    let mut turns = Vec::new();
    for _ in 0..rounds {
        let mut micros = [0.0_f64; 2];
        for (micros, (child, address)) in micros.iter_mut().zip(proxies) {
            let (figures, cpu) = with_cpu(child, load(address.as_str())).await;
            *micros = cpu.as_secs_f64() * 1e6 / figures.calls as f64;
        }
        turns.push(micros);
    }
    turns.sort_by(|one, two| (one[0] / one[1]).total_cmp(&(two[0] / two[1])));
    print_ratio(what, "µs of processor time a request", turns[rounds / 2], target);
    print_peaks(what, proxies);
}

fn pid(child: &Child) -> Pid {
    Pid::from_raw(child.id().unwrap().cast_signed())
}

/// Runs `work`, and also returns the processor time that a process has used meanwhile.
async fn with_cpu<T>(child: &Child, work: impl Future<Output = T>) -> (T, Duration) {
    let used = || cpu_time(pid(child)).unwrap();
    let before = used();
    (work.await, used() - before)
}

fn print_peaks(what: &str, proxies: &[(Child, String); 2]) {
    let kib = proxies.each_ref().map(|(child, _)| counter(pid(child), "status", "VmHWM:"));
    print_ratio(what, "MiB of peak RSS", kib.map(|kib| kib as f64 / 1024.0), ", target 0.5");
}

fn print_ratio(what: &str, unit: &str, [ours, envoy]: [f64; 2], target: &str) {
    println!("{what}: proxy / envoy = {:.2}{target} ({ours:.1} / {envoy:.1} {unit})", ours / envoy);
}

async fn upload(address: &str) {
    let mut connection = TcpStream::connect(address).await.unwrap();
    let mib = vec![b'x'; 1024 * 1024];
    let length = UPLOAD_MIB * mib.len();
    let head = format!("PUT /uploads/a HTTP/1.1\r\nhost: api\r\ncontent-length: {length}\r\n\r\n");
    connection.write_all(head.as_bytes()).await.unwrap();
    for _ in 0..UPLOAD_MIB {
        connection.write_all(&mib).await.unwrap();
    }
    let status = BufReader::new(connection).lines().next_line().await.unwrap();
    assert_eq!(status.as_deref(), Some("HTTP/1.1 200 OK"));
}
