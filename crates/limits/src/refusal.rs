//! The one place that names, counts and logs a refusal at a limit.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use approval_api::names::Principal;
use approval_core::error::Error;
use approval_runtime::telemetry::metrics::METRICS;
use parking_lot::Mutex;

use crate::table::Limit;

/// Each kind of refusal has its own interval, so that a flood at one limit hides no other limit.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The reason that work got no permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LimitExceeded {
    /// The caller has used up its share.
    Principal(Limit),
    /// Too little of the total is left.
    Server(Limit),
}

impl LimitExceeded {
    /// Counts and logs the refusal, and returns the error for the caller.
    pub fn report(self, principal: Option<&Principal>) -> Error {
        let (scope, name, error) = match self {
            Self::Principal(limit) => {
                ("principal", limit.name(), Error::TooManyCalls(limit.name()))
            }
            Self::Server(limit) => ("server", limit.name(), Error::Overloaded(limit.name())),
        };

        METRICS.refused_calls.with_label_values(&[scope, name]).inc();
        if self.should_log(Instant::now()) {
            let principal = principal.map(tracing::field::display);
            tracing::info!(
                principal,
                limit = %scope,
                limit_name = %name,
                "refused a call at a limit"
            );
        }
        error
    }

    fn should_log(self, now: Instant) -> bool {
        static NEXT_LINE: Mutex<BTreeMap<LimitExceeded, Instant>> = Mutex::new(BTreeMap::new());
        let mut next_line = NEXT_LINE.lock();
        let is_due = next_line.get(&self).is_none_or(|due| now >= *due);
        if is_due {
            next_line.insert(self, now + LOG_INTERVAL);
        }
        is_due
    }
}

/// Exports each counter before its first refusal, because an alert on its rate needs the 0.
pub(crate) fn register_counters() {
    for limit in Limit::ALL.iter().filter(|limit| limit.can_refuse()) {
        for scope in ["principal", "server"] {
            METRICS.refused_calls.with_label_values(&[scope, limit.name()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_at_one_limit_is_logged_once_a_second_and_hides_no_other_limit() {
        let flood = LimitExceeded::Principal(Limit::Reads);
        let now = Instant::now();

        assert!(flood.should_log(now));
        assert!(!flood.should_log(now + LOG_INTERVAL / 2));
        assert!(LimitExceeded::Principal(Limit::Streams).should_log(now + LOG_INTERVAL / 2));
        assert!(flood.should_log(now + LOG_INTERVAL));
    }
}
