//! Measures exports and `stats` in a long history: `make bench ARGS="-- history"`.
//!
//! One database holds a week with 10,000 rows. The other holds the same week among a million closed
//! approvals, or as many as `BENCH_APPROVALS` says. The targets:
//!
//! - The week costs at most twice as much processor time in the long history.
//! - Exporting everything adds at most 50 MiB to the server and to the client.
//!
//! `make bench ARGS="-- review"` measures what a person does with 30,000 approvals: a JSON export,
//! a search for the oldest, and a repeated view of its page. `BASELINE` adds another build.
//!
//! `make bench ARGS="-- search-by-id"` compares a search for a complete id among those approvals
//! with the history's first page. The target is at most three times as long.

#![allow(clippy::unwrap_used)]

use std::{
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use jiff::{SignedDuration, Timestamp};
use nix::sys::{
    resource::{UsageWho, getrusage},
    time::TimeValLike,
};
use tokio::{io::AsyncReadExt, process::Command};

mod bench;

use bench::{
    Bench, CURRENT_BINARY, Deployment, inbox::Inbox, is_selected, percentile, place::Place,
    resources::peak_kib,
};

const CLOSED_APPROVALS: usize = 1_000_000;

/// Together with the budget uses, these make 10,000 rows.
const APPROVALS_IN_WEEK: usize = 9_000;
const ROWS_IN_WEEK: usize = 10_000;

/// The number of workspaces in `bench/history.sql`.
const WORKSPACES: usize = 100;

const ROUNDS: usize = 5;

const REVIEWED_APPROVALS: usize = 30_000;

const SEARCH_ROUNDS: usize = 11;

/// A server with its database and its inbox page.
struct Site {
    bench: Bench,
    inbox: Inbox,
}

/// The output size and resource usage of a command.
#[derive(Default)]
struct Run {
    lines: usize,
    /// The processor time of the client, the server and the database together.
    cpu: Duration,
    client_peak_kib: i64,
}

#[tokio::main]
async fn main() {
    if is_selected("review") {
        for (name, program) in bench::builds() {
            review(name, &program).await;
        }
    }
    if is_selected("search-by-id") {
        for (name, program) in bench::builds() {
            search_by_id(name, &program).await;
        }
    }
    if is_selected("history") {
        export_and_count(Path::new(CURRENT_BINARY)).await;
    }
}

async fn review(name: &str, program: &Path) {
    let site = Site::for_review(program).await;
    for format in ["csv", "json"] {
        let Run { lines, client_peak_kib, .. } = site.run(&["list", "--output", format]).await;
        println!(
            "{name}: the {format} export has {lines} lines, and peaks at {client_peak_kib} KiB"
        );
    }

    let oldest = "SELECT id::text FROM approval_authority.approvals AS a ORDER BY a.id LIMIT 1";
    let oldest: String = site.bench.connect().await.query_one(oldest, &[]).await.unwrap().get(0);
    let link = format!("/approvals/{oldest}");
    let mut clicks = 0;
    let mut page = site.inbox.text(&format!("/history?words={oldest}")).await;
    while !page.contains(&link) {
        let before = page.split("before=").nth(1).and_then(|rest| rest.get(..oldest.len()));
        page =
            site.inbox.text(&format!("/history?words={oldest}&before={}", before.unwrap())).await;
        clicks += 1;
    }
    println!("{name}: finding the oldest approval takes {clicks} more clicks");

    let html = site.inbox.text(&link).await;
    let mut uncached = 0;
    for path in html.split('"').filter(|text| text.ends_with(".css") || text.ends_with(".js")) {
        let file = site.inbox.get(path).await;
        if file.headers()["cache-control"] == "no-store" {
            uncached += file.bytes().await.unwrap().len();
        }
    }
    println!("{name}: a repeated view loads {} bytes of HTML, and {uncached} more", html.len());
}

async fn search_by_id(name: &str, program: &Path) {
    let site = Site::for_review(program).await;
    let owner = site.bench.connect().await;

    for (age, order) in [("newest", "DESC"), ("oldest", "ASC")] {
        let query = format!(
            "SELECT id::text FROM approval_authority.approvals AS a
            WHERE a.namespace = 'default' ORDER BY a.id {order} LIMIT 1"
        );
        let id: String = owner.query_one(&query, &[]).await.unwrap().get(0);

        let mut searches = Vec::new();
        let mut first_pages = Vec::new();
        for _ in 0..SEARCH_ROUNDS {
            searches.push(site.time_to_load(&format!("/history?words={id}")).await);
            first_pages.push(site.time_to_load("/history").await);
        }

        let search = percentile(&mut searches, 50).as_secs_f64() * 1e3;
        let first_page = percentile(&mut first_pages, 50).as_secs_f64() * 1e3;
        println!(
            "{name}: a search for the {age} id / the first page: {:.2} ({search:.1} / {first_page:.1} ms)",
            search / first_page
        );
    }
}

async fn export_and_count(program: &Path) {
    let approvals =
        std::env::var("BENCH_APPROVALS").map_or(CLOSED_APPROVALS, |count| count.parse().unwrap());
    // All of it is within the retention.
    let now = Timestamp::now();
    let days_ago = |days: i64| now - SignedDuration::from_hours(24 * days);
    let since = days_ago(47);
    let until = days_ago(40);
    let hour = SignedDuration::from_hours(1);
    // The first approvals of the week were requested before it, and ran in it.
    let week = (since - SignedDuration::from_mins(10), until, APPROVALS_IN_WEEK);
    let half = approvals.saturating_sub(APPROVALS_IN_WEEK).max(2) / 2;
    let short = Site::filled(program, &[week]).await;
    let mut long = Site::filled(
        program,
        &[(days_ago(80), since - hour, half), week, (until, days_ago(1), half)],
    )
    .await;

    println!("{approvals} closed approvals. Processor time for a week, median of {ROUNDS} rounds");
    println!("{:24} {:>12} {:>12} {:>6}", "", "alone ms", "among all ms", "ratio");
    let since = since.to_string();
    let until = until.to_string();
    let period = ["--since", &since, "--until", &until];
    let subtree = ["--workspace", "root"];
    let export = ["list", "--output", "csv"];
    for (name, command) in [
        ("export", [&export[..], &period].concat()),
        ("export of a subtree", [&export[..], &period, &subtree].concat()),
        ("stats", [&["stats"][..], &period].concat()),
        ("stats of a subtree", [&["stats"][..], &period, &subtree].concat()),
    ] {
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            let runs = [short.run(&command).await, long.run(&command).await];
            assert_eq!(runs[0].lines, runs[1].lines);
            assert!(command[0] == "stats" || runs[0].lines.abs_diff(ROWS_IN_WEEK) < 10);
            times.iter_mut().zip(runs).for_each(|(times, run)| times.push(run.cpu));
        }
        let [alone, among] = times.map(|mut times| percentile(&mut times, 50).as_secs_f64() * 1e3);
        println!("{name:24} {alone:>12.0} {among:>12.0} {:>6.2}", among / alone);
    }

    println!("\nExport of everything");
    for from_page in [false, true] {
        // A new process, whose peak is not that of an earlier export.
        long.bench.restart_server().await;
        let idle_kib = long.bench.server_kib();
        let started = Instant::now();
        let run = if from_page { long.download().await } else { long.run(&export).await };
        assert!(run.lines > approvals);
        let server = long.bench.server_pid().as_raw().cast_unsigned();
        let added = (peak_kib(server).unwrap() - idle_kib) / 1024;
        let client = if from_page {
            "from the page".to_owned()
        } else {
            format!("the whole client peaks at {} MiB", run.client_peak_kib / 1024)
        };
        let rows = run.lines - 1;
        let seconds = started.elapsed().as_secs_f64();
        println!("{rows} rows in {seconds:.0} s: the server grows by {added} MiB; {client}");
    }
}

impl Site {
    async fn for_review(program: &Path) -> Self {
        let now = Timestamp::now();
        let period = (now - SignedDuration::from_hours(24 * 80), now, REVIEWED_APPROVALS);
        Self::filled(program, &[period]).await
    }

    /// Each part has its start, its end and its number of approvals.
    async fn filled(program: &Path, parts: &[(Timestamp, Timestamp, usize)]) -> Self {
        let mut deployment = Deployment::default();
        let inbox = Inbox::add_to(&mut deployment);
        let bench = Bench::deploy(program, &deployment).await;
        Place::begin(&bench, &["default".to_owned()], WORKSPACES).await;
        let owner = bench.connect().await;
        let mut revision = 0;
        for (start, end, rows) in parts {
            let fill = format!(
                include_str!("bench/history.sql"),
                start = start,
                end = end,
                rows = rows,
                revision = revision
            );
            owner.batch_execute(&fill).await.unwrap();
            revision += rows * 10 / 9;
        }
        for statement in ["VACUUM ANALYZE", "CHECKPOINT"] {
            owner.batch_execute(statement).await.unwrap();
        }
        inbox.sign_in(&bench).await;
        Self { bench, inbox }
    }

    async fn run(&self, arguments: &[&str]) -> Run {
        let cpu = || {
            let clients = getrusage(UsageWho::RUSAGE_CHILDREN).unwrap();
            let micros = (clients.user_time() + clients.system_time()).num_microseconds();
            let clients = Duration::from_micros(micros.cast_unsigned());
            clients + self.bench.server_cpu() + self.bench.database_cpu()
        };
        let before = cpu();
        let mut run = Run::default();
        let mut client = Command::new(bench::approvalctl(&self.bench.program))
            .args(arguments)
            .args(["--server", &self.bench.servers[0].address])
            .env("APPROVAL_AUTHORITY_TOKEN", "viewer-token-for-benches")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let pid = client.id().unwrap();
        let mut output = client.stdout.take().unwrap();
        let mut buffer = vec![0; 1 << 16];
        while let count @ 1.. = output.read(&mut buffer).await.unwrap() {
            run.lines += count_lines(&buffer[..count]);
            run.client_peak_kib = peak_kib(pid).unwrap_or(run.client_peak_kib);
        }
        assert!(client.wait().await.unwrap().success());
        Run { cpu: cpu().saturating_sub(before), ..run }
    }

    async fn time_to_load(&self, path: &str) -> Duration {
        let started = Instant::now();
        self.inbox.text(path).await;
        started.elapsed()
    }

    async fn download(&self) -> Run {
        let mut response = self.inbox.get("/history.csv").await;
        let mut run = Run::default();
        while let Some(chunk) = response.chunk().await.unwrap() {
            run.lines += count_lines(&chunk);
        }
        run
    }
}

fn count_lines(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte == b'\n').count()
}
