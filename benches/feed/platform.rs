//! A platform with a stream for each workspace or tenant. Each event goes to exactly one stream.
//! Costs are the processor time of the server and PostgreSQL together.

use std::{
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use approval_client::proto::{
    Outcome, WatchApprovalsRequest, WatchApprovalsResponse, watch_approvals_response::Message,
};
use futures_util::{StreamExt, future::join_all, stream};
use tokio::{sync::mpsc, task::JoinSet};
use tonic::{Code, Streaming};

use crate::{
    STREAMS_PER_CONNECTION,
    bench::{Bench, CURRENT_BINARY, Caller, percentile, place::Operation},
    connections,
};

const CALLERS: usize = 16;

/// A cycle requests, approves and consumes.
const EVENTS_PER_CYCLE: usize = 3;
const MEASURED_CYCLES: usize = 6_000;
const MISSED_CYCLES: usize = 320;

/// How often two builds take turns.
const ROUNDS: usize = 15;
const CYCLES_PER_ROUND: usize = 1_000;

/// The server counts as idle once it uses less than a tenth of a processor for this long.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Layout {
    OneStream,
    StreamPerWorkspace,
    StreamPerTenant,
}

pub async fn compare(streams: usize) {
    println!("{streams} streams");
    let mut one_stream = None;
    for layout in [Layout::OneStream, Layout::StreamPerWorkspace, Layout::StreamPerTenant] {
        let mut platform = Platform::start(Path::new(CURRENT_BINARY), layout, streams).await;
        let cost = platform.measure_cycles().await;
        let ratio = cost.div_duration_f64(*one_stream.get_or_insert(cost));
        println!("  {layout:?}: a cycle costs {cost:.2?}, {ratio:.2} times that with one stream");
        if layout == Layout::StreamPerWorkspace {
            let none = platform.measure_reconnect(0).await;
            let missed = platform.measure_reconnect(MISSED_CYCLES).await;
            let ratio = missed.div_duration_f64(none);
            println!("  reconnecting after missed events / after none: {ratio:.2}");
        }
        drop(platform);
        if let Some(baseline) = crate::bench::path_from_env("BASELINE") {
            compare_builds(&baseline, layout, streams).await;
        }
    }
}

/// The builds take turns, so that a busy machine affects both.
async fn compare_builds(baseline: &Path, layout: Layout, streams: usize) {
    let mut new = Platform::start(Path::new(CURRENT_BINARY), layout, streams).await;
    let mut old = Platform::start(baseline, layout, streams).await;
    let mut new_streams = new.subscribe("", CALLERS).await;
    let mut old_streams = old.subscribe("", CALLERS).await;
    print_ratio(&format!("{layout:?}: a cycle"), async || {
        let (new_cost, _) = new.cycle_cost(&mut new_streams, CYCLES_PER_ROUND).await;
        let (old_cost, _) = old.cycle_cost(&mut old_streams, CYCLES_PER_ROUND).await;
        new_cost.div_duration_f64(old_cost)
    })
    .await;
    drop((new_streams, old_streams));
    if layout == Layout::StreamPerWorkspace {
        print_ratio("reconnecting after missed events", async || {
            let (new_cost, _) = new.reconnect_cost(MISSED_CYCLES).await;
            let (old_cost, _) = old.reconnect_cost(MISSED_CYCLES).await;
            new_cost.div_duration_f64(old_cost)
        })
        .await;
    }
}

/// Prints the median and the range of the rounds.
async fn print_ratio(work: &str, mut round: impl AsyncFnMut() -> f64) {
    let mut ratios = [0.0; ROUNDS];
    for ratio in &mut ratios {
        *ratio = round().await;
    }
    ratios.sort_by(f64::total_cmp);
    let [lowest, .., highest] = ratios;
    let median = ratios[ROUNDS / 2];
    println!("  {work}, new / baseline: {median:.2} ({lowest:.2} to {highest:.2})");
}

struct Platform {
    bench: Bench,
    layout: Layout,
    /// The number of workspaces or tenants.
    places: usize,
}

/// Open streams, which report each event's delay since its transaction read the time.
struct Streams {
    delays: mpsc::UnboundedReceiver<Duration>,
    _tasks: JoinSet<()>,
}

impl Streams {
    async fn receive(&mut self, cycles: usize) -> Vec<Duration> {
        stream::poll_fn(|cx| self.delays.poll_recv(cx))
            .take(cycles * EVENTS_PER_CYCLE)
            .collect()
            .await
    }
}

impl Platform {
    async fn start(program: &Path, layout: Layout, places: usize) -> Self {
        let mut platform = Self { bench: Bench::start_build(program).await, layout, places };
        // Creates the logs. The restart returns the memory that this has used.
        platform.run_cycles(places).await;
        platform.bench.restart_server().await;
        platform.run_cycles(CALLERS).await;
        platform
    }

    fn operation(&self, number: usize) -> Operation {
        let place = number % self.places;
        let tenant = if self.layout == Layout::StreamPerTenant { place } else { 0 };
        Operation {
            namespace: format!("tenant-{tenant}"),
            workspace: format!("w{place}"),
            number,
            context: Default::default(),
        }
    }

    fn subscription(&self, number: usize, cursor: &str) -> WatchApprovalsRequest {
        let Operation { namespace, workspace, .. } = self.operation(number);
        let is_filtered = self.layout == Layout::StreamPerWorkspace;
        WatchApprovalsRequest {
            namespace,
            workspace_ids: Vec::from_iter(is_filtered.then_some(workspace)),
            after_cursor: cursor.to_owned(),
            ..Default::default()
        }
    }

    fn cpu(&self) -> Duration {
        self.bench.server_cpu() + self.bench.database_cpu()
    }

    async fn run_cycles(&self, cycles: usize) {
        let backend = self.bench.caller("backend").await;
        let alice = self.bench.caller("alice").await;
        let cycle = async |number| {
            let operation = self.operation(number);
            alice.approve(&backend.ask_about(&operation).await).await;
            assert_eq!(backend.ask_about(&operation).await.outcome(), Outcome::Approved);
        };
        stream::iter(0..cycles).for_each_concurrent(CALLERS, &cycle).await;
    }

    /// Opens all streams, `concurrency` of them at a time.
    async fn subscribe(&self, cursor: &str, concurrency: usize) -> Streams {
        let count = if self.layout == Layout::OneStream { 1 } else { self.places };
        let callers = connections(&self.bench, count).await;
        let (sender, delays) = mpsc::unbounded_channel();
        let mut tasks = JoinSet::new();
        for numbers in Vec::from_iter(0..count).chunks(concurrency) {
            let opening = numbers.iter().map(|number| {
                open(&callers[number / STREAMS_PER_CONNECTION], self.subscription(*number, cursor))
            });
            for (stream, _) in join_all(opening).await {
                tasks.spawn(report_delays(stream, sender.clone()));
            }
        }
        Streams { delays, _tasks: tasks }
    }

    /// A stream without events cannot show its client that it has caught up.
    async fn until_idle(&self) {
        loop {
            let before = self.bench.server_cpu();
            tokio::time::sleep(IDLE_INTERVAL).await;
            if self.bench.server_cpu() - before < IDLE_INTERVAL / 10 {
                return;
            }
        }
    }

    async fn measure_cycles(&self) -> Duration {
        let layout = self.layout;
        let kib = self.bench.server_kib();
        let mut streams = self.subscribe("", CALLERS).await;
        self.until_idle().await;
        if layout != Layout::OneStream {
            let each = (self.bench.server_kib() - kib) as f64 / self.places as f64;
            println!("  {layout:?}: an idle stream takes {each:.1} KiB");
        }
        let (cost, mut delays) = self.cycle_cost(&mut streams, MEASURED_CYCLES).await;
        let [p50, p99] = [50, 99].map(|percent| percentile(&mut delays, percent));
        println!("  {layout:?}: delay p50 {p50:.1?}, p99 {p99:.1?}");
        cost
    }

    /// The mean cost of a cycle, and the delay of each event.
    async fn cycle_cost(&self, streams: &mut Streams, cycles: usize) -> (Duration, Vec<Duration>) {
        let before = self.cpu();
        self.run_cycles(cycles).await;
        let delays = streams.receive(cycles).await;
        ((self.cpu() - before) / cycles as u32, delays)
    }

    /// All streams reconnect at once to a restarted server. Returns the cost and their cursor.
    async fn reconnect_cost(&mut self, missed_cycles: usize) -> (Duration, String) {
        let (_, cursor) = open(&self.bench.caller("viewer").await, self.subscription(0, "")).await;
        self.run_cycles(missed_cycles).await;
        self.bench.restart_server().await;
        let before = self.cpu();
        let mut streams = self.subscribe(&cursor, self.places).await;
        streams.receive(missed_cycles).await;
        self.until_idle().await;
        (self.cpu() - before, cursor)
    }

    /// The cost is measured without other calls, and their latency in a second round.
    async fn measure_reconnect(&mut self, missed_cycles: usize) -> Duration {
        let (cost, cursor) = self.reconnect_cost(missed_cycles).await;
        self.bench.restart_server().await;
        let backend = self.bench.caller("backend").await;
        let (sender, latencies) = std::sync::mpsc::channel();
        let asking = tokio::spawn(async move {
            for number in 0..usize::MAX {
                let start = Instant::now();
                backend.require("bystander", &format!("w{missed_cycles}-{number}")).await;
                let _ = sender.send(start.elapsed());
            }
        });
        let start = Instant::now();
        self.subscribe(&cursor, self.places).await.receive(missed_cycles).await;
        asking.abort();
        println!(
            "  reconnecting after {} events costs {cost:.2?}, and takes {:.2?} beside RequireApproval with p99 {:.1?}",
            missed_cycles * EVENTS_PER_CYCLE,
            start.elapsed(),
            percentile(&mut Vec::from_iter(latencies.try_iter()), 99),
        );
        cost
    }
}

/// A stream and its first cursor. Retries after a timeout or a long queue, as clients do.
async fn open(
    caller: &Caller,
    request: WatchApprovalsRequest,
) -> (Streaming<WatchApprovalsResponse>, String) {
    loop {
        match caller.0.clone().watch_approvals(request.clone()).await {
            Ok(response) => {
                let mut stream = response.into_inner();
                let bookmark = stream.message().await.unwrap().unwrap();
                return (stream, bookmark.cursor);
            }
            Err(status) => {
                let retried = [Code::Unavailable, Code::ResourceExhausted];
                assert!(retried.contains(&status.code()), "{status}");
            }
        }
    }
}

async fn report_delays(
    mut stream: Streaming<WatchApprovalsResponse>,
    delays: mpsc::UnboundedSender<Duration>,
) {
    while let Ok(Some(response)) = stream.message().await {
        if let Some(Message::Event(event)) = response.message {
            let time = SystemTime::try_from(event.time.unwrap()).unwrap();
            let _ = delays.send(time.elapsed().unwrap_or_default());
        }
    }
}
