//! Counts the round trips to PostgreSQL that follow one another, on all connections together.
//!
//! A statement that arrives after a response may have waited for it, so it belongs to a later round
//! trip. The count is never too low. It is too high if a connection prepares a statement, if
//! unrelated work overlaps, or if the server is interrupted in the middle of a pipeline.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::sleep;

use super::Relay;

/// Keeps a response from overtaking the rest of its pipeline, as a network would.
const RESPONSE_DELAY: Duration = Duration::from_millis(2);

/// What the database has seen during some work.
#[derive(Default)]
pub struct Trace {
    pub round_trips: usize,
    /// Their labels, or else their texts.
    pub statements: Vec<String>,
    ignored: Vec<&'static str>,
    /// The round trip of each session's latest statement.
    sent: HashMap<usize, usize>,
}

/// `None` while nothing is traced.
#[derive(Default)]
pub(super) struct Tracer(Mutex<Option<Trace>>);

impl Tracer {
    pub(super) fn record_statement(&self, session: usize, statement: &str) {
        if let Some(trace) = self.0.lock().as_mut()
            && !trace.ignored.contains(&statement)
        {
            trace.sent.insert(session, trace.round_trips + 1);
            trace.statements.push(statement.to_owned());
        }
    }

    /// Call this before the end of a response is passed on.
    pub(super) async fn record_response(&self, session: usize) {
        if self.0.lock().is_none() {
            return;
        }

        sleep(RESPONSE_DELAY).await;
        if let Some(trace) = self.0.lock().as_mut() {
            let answered = trace.sent.get(&session).copied().unwrap_or_default();
            trace.round_trips = trace.round_trips.max(answered);
        }
    }
}

impl Relay {
    /// Runs some work, and traces all statements except those with the `ignored` labels.
    pub async fn trace(&self, ignored: &[&'static str], work: impl Future<Output = ()>) -> Trace {
        let Tracer(trace) = &self.shared.faults.tracer;
        *trace.lock() = Some(Trace { ignored: ignored.to_vec(), ..Trace::default() });
        work.await;
        trace.lock().take().unwrap()
    }
}
