//! Logs outages of the database, an issuer, a notification receiver or the trace collector.
//!
//! Logging every failed attempt would flood the log, so an outage gets one line when it starts, one
//! per minute, and one when it ends.

use std::{
    borrow::Cow,
    fmt::Display,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use prometheus::IntGauge;

use super::metrics::METRICS;

/// The time between two log lines about one outage.
const REMINDER_INTERVAL: Duration = Duration::from_mins(1);

/// An external dependency that can fail.
#[derive(Debug)]
pub struct Outage {
    /// The `component` label in the metrics, such as `database`. Several outages can share one.
    component: &'static str,
    /// The dependency's name in the log, such as "the database".
    name: Cow<'static, str>,
    /// The dependency counts as recovered after this long without a failure, because some attempts
    /// may succeed during an outage.
    recovery_time: Duration,
    /// Whether it is failing. Successes are frequent, and must not contend for a lock.
    is_failing: AtomicBool,
    failure: Mutex<Option<OngoingFailure>>,
}

#[derive(Debug)]
struct OngoingFailure {
    since: Instant,
    last: Instant,
    logged: Instant,
    /// Whether it is logged as an error.
    is_error: bool,
}

impl Outage {
    pub const fn of(component: &'static str, name: Cow<'static, str>) -> Self {
        Self::with_recovery_time(component, name, Duration::ZERO)
    }

    /// Tracks the outages of a dependency with many concurrent users.
    pub const fn with_recovery_time(
        component: &'static str,
        name: Cow<'static, str>,
        recovery_time: Duration,
    ) -> Self {
        Self {
            component,
            name,
            recovery_time,
            is_failing: AtomicBool::new(false),
            failure: Mutex::new(None),
        }
    }

    /// Records a failure that may be transient.
    pub fn record_failure(&self, why: impl Display) {
        self.log(false, &why);
    }

    /// Records a refusal that an operator has to fix.
    pub fn record_refusal(&self, why: impl Display) {
        self.log(true, &why);
    }

    /// Like [`Self::record_refusal`], for a problem that a complete sentence describes better.
    pub fn report(&self, message: impl Display) {
        if self.line_due(true, Instant::now()).is_some() {
            tracing::error!("{message}");
        }
    }

    /// Whether it has failed and not yet recovered.
    pub fn is_ongoing(&self) -> bool {
        self.is_failing.load(Ordering::Acquire)
    }

    /// Records a success.
    pub fn record_success(&self) {
        if !self.is_ongoing() {
            return;
        }
        let mut failure = self.failure.lock();
        if let Some(over) = failure.take_if(|failure| failure.last.elapsed() >= self.recovery_time)
        {
            self.is_failing.store(false, Ordering::Release);
            failing(self.component).dec();
            let seconds = over.last.duration_since(over.since).as_secs();
            tracing::info!(seconds, "{} has recovered", self.name);
        }
    }

    fn log(&self, is_error: bool, why: &dyn Display) {
        let Some(age) = self.line_due(is_error, Instant::now()) else { return };
        let name = &self.name;
        let seconds = age.as_secs();
        match (is_error, age < REMINDER_INTERVAL) {
            (false, true) => tracing::warn!(%why, "{name} is failing"),
            (true, true) => tracing::error!(%why, "{name} is failing"),
            (_, false) => tracing::error!(%why, seconds, "{name} is still failing"),
        }
    }

    /// Records a failure. Returns the age of the outage if a log line is due.
    fn line_due(&self, is_error: bool, now: Instant) -> Option<Duration> {
        let mut failure = self.failure.lock();
        self.is_failing.store(true, Ordering::Release);
        let is_new = failure.is_none();
        if is_new {
            failing(self.component).inc();
        }
        let new = OngoingFailure { since: now, last: now, logged: now, is_error };
        let known = failure.get_or_insert(new);
        known.last = now;
        let is_worse = is_error && !known.is_error;
        if !is_new && !is_worse && now.duration_since(known.logged) < REMINDER_INTERVAL {
            return None;
        }
        (known.logged, known.is_error) = (now, is_error || known.is_error);
        Some(now.duration_since(known.since))
    }
}

/// A reload can remove an issuer while it fails.
impl Drop for Outage {
    fn drop(&mut self) {
        if *self.is_failing.get_mut() {
            failing(self.component).dec();
        }
    }
}

/// The metric that is above 0 while a component is failing. An alert watches it.
pub fn failing(component: &'static str) -> IntGauge {
    METRICS.failing.with_label_values(&[component])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_is_logged_once_a_minute() {
        let outage = Outage::of("test", "a test".into());
        let begin = Instant::now();
        let lines = |seconds: std::ops::Range<u64>, is_error| {
            let ages = seconds.filter_map(|second| {
                outage.line_due(is_error, begin + Duration::from_secs(second))
            });
            ages.map(|age| age.as_secs()).collect::<Vec<u64>>()
        };

        assert_eq!(lines(0..150, false), [0, 60, 120]);
        assert_eq!(lines(150..160, true), [150], "a refusal is told at once");

        outage.record_success();
        assert_eq!(lines(160..170, false), [0], "another outage");
        assert_eq!(failing("test").get(), 1);

        drop(outage);
        assert_eq!(failing("test").get(), 0);
    }
}
