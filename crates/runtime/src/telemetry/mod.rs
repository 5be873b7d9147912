//! Metrics, traces, and outage logging.

pub mod metrics;
pub mod outage;
#[cfg(feature = "server")]
pub mod traces;
