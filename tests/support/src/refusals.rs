//! Checks that a refusal names its limit everywhere. The server must run in this process.

use std::{io, sync::Once};

use approval_limits::Limit;
use approval_runtime::telemetry::metrics::METRICS;
use parking_lot::Mutex;
use tonic::Status;
use tonic_types::StatusExt;

use crate::{poll::Wait, service::principal};

/// The lines about refusals, from all tests in this process.
static LOG: Mutex<String> = Mutex::new(String::new());

struct LogWriter;

impl io::Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LOG.lock().push_str(&String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The subscriber is global, because pages are built on other threads.
fn capture_log() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let log = tracing_subscriber::fmt().with_env_filter("approval_limits=info");
        log.with_ansi(false).with_writer(|| LogWriter).init();
    });
}

fn counted(limit: Limit) -> u64 {
    let counters = ["principal", "server"]
        .map(|scope| METRICS.refused_calls.with_label_values(&[scope, limit.name()]));
    counters.iter().map(|counter| counter.get()).sum()
}

/// The message of an error whose metadata names the limit.
pub fn message_of(limit: Limit, status: &Status) -> Option<String> {
    let name = status.get_details_error_info()?.metadata.remove("limit_name")?;
    (name == limit.name()).then(|| status.message().to_owned())
}

/// Asserts that the message, the metric and the log name a limit. `attempt` returns the message if
/// the limit has refused it. It is repeated, because the log has only one such line a second.
/// `subject` is `None` for a call without a credential.
pub async fn assert_refusal_is_named(
    limit: Limit,
    subject: Option<&str>,
    attempt: impl AsyncFn() -> Option<String>,
) {
    capture_log();
    let name = limit.name();
    let name_field = format!("limit_name={name}");
    let principal_field = subject.map(|subject| format!("principal={}", principal(subject)));
    let is_about_it = |line: &str| {
        let has = |field: &String| line.split(' ').any(|word| word == field.as_str());
        has(&name_field) && principal_field.iter().all(has)
    };

    let what = format!("a refusal at {name} is logged");
    let wait = Wait::until(&what);
    loop {
        let before = counted(limit);
        if let Some(message) = attempt().await {
            assert!(message.contains(&format!("(limit: {name})")), "{message}");
            assert!(counted(limit) > before, "a refusal at {name} was not counted");
            if LOG.lock().lines().any(is_about_it) {
                return;
            }
        }
        wait.pause().await;
    }
}
