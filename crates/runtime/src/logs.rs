//! The log on stderr, as text or JSON.

use std::{
    io::{self, IsTerminal, Write, stderr, stdout},
    net::SocketAddr,
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use serde::Deserialize;
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::{EnvFilter, fmt::MakeWriter};

use crate::telemetry::metrics::METRICS;

/// How many lines can wait for a slow reader of a server's log. They take a few megabytes.
const MAX_QUEUED_LINES: usize = 10_000;

/// The longest time that a stalled reader can delay the exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Silences libraries whose detailed levels would log statement parameters, or Slack's payloads.
const LIBRARY_LOG_FILTERS: [&str; 2] = ["tokio_postgres=warn", "tungstenite=warn"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Lines for people to read.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

/// Starts logging for a command. It waits for a slow reader, so no line is dropped. RUST_LOG sets
/// the level.
pub fn init(format: LogFormat) {
    init_with(format, stderr);
}

fn init_with(format: LogFormat, writer: impl for<'a> MakeWriter<'a> + Send + Sync + 'static) {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    let quiet = LIBRARY_LOG_FILTERS.iter().filter_map(|directive| directive.parse().ok());
    let filter = quiet.fold(filter, EnvFilter::add_directive);
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer);
    // Otherwise the logger would report a failed write on stderr, and panic. `serve &` outlives its
    // terminal.
    let log = log.log_internal_errors(false);
    match format {
        LogFormat::Human => log.with_ansi(stderr().is_terminal()).init(),
        LogFormat::Json => log.json().flatten_event(true).init(),
    }
}

/// The log of a process that serves calls. It never blocks them: lines that cannot be written are
/// dropped and counted. Dropping this value writes the queued lines, for at most two seconds.
#[must_use]
pub struct ServerLog {
    queue: Queue,
    worker: Option<WorkerGuard>,
}

impl ServerLog {
    /// Starts logging. RUST_LOG sets the level.
    pub fn start(format: LogFormat) -> Self {
        let (lines, worker) = NonBlockingBuilder::default()
            .buffered_lines_limit(MAX_QUEUED_LINES)
            .finish(CountingStderr);
        let queue = Queue { lines };
        let writer = queue.clone();
        init_with(format, move || writer.clone());
        Self { queue, worker: Some(worker) }
    }

    /// Appends a line as it is, whatever RUST_LOG says.
    pub fn write_line(&mut self, line: &str) {
        // The queue drops a line instead of failing.
        let _ = self.queue.write_all(format!("{line}\n").as_bytes());
    }
}

impl Drop for ServerLog {
    fn drop(&mut self) {
        // The guard has timeouts of its own. But if the queue is full, tracing-appender 0.2.6
        // reports that on stdout, which can be the same stalled pipe.
        let worker = self.worker.take();
        let (finished, flushed) = mpsc::channel::<()>();
        let _ = thread::Builder::new().spawn(move || drop((worker, finished)));
        let _ = flushed.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// Prints `listening on ADDRESS` on stdout, for scripts. A server does not wait for that, and
/// ignores a failure.
pub fn announce_address(address: SocketAddr) {
    let _ = thread::Builder::new().spawn(move || writeln!(stdout(), "listening on {address}"));
}

/// Counts the lines that are dropped because the queue is full.
#[derive(Clone)]
struct Queue {
    lines: NonBlocking,
}

impl Write for Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        /// How much of the library's count the metric already has.
        static COUNTED: AtomicUsize = AtomicUsize::new(0);

        let written = self.lines.write(line);
        let dropped = self.lines.error_counter().dropped_lines();
        let counted = COUNTED.fetch_max(dropped, Ordering::Relaxed);
        METRICS.log_lines_dropped.inc_by(dropped.saturating_sub(counted) as u64);
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Counts the lines that stderr refuses, for example on a full disk. The library ignores those.
struct CountingStderr;

impl Write for CountingStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if stderr().write_all(line).is_err() {
            METRICS.log_lines_dropped.inc();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
