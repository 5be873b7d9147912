//! What an approval knows of its [series](crate::approval::series).

use approval_api::digest::RequestHash;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::state::OperationResult;

/// Identifies a series within a namespace: the hash of the workspace, the series name and the
/// values in `series_key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SeriesHash([u8; 32]);

impl SeriesHash {
    /// Wraps a SHA-256 digest.
    pub fn new(digest: [u8; 32]) -> Self {
        Self(digest)
    }

    /// The raw SHA-256 digest.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// An operation's place in a series, according to the current policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub series: SeriesHash,
    /// The operation's title. If it runs, the other requests of the series show this.
    pub title: String,
}

/// The last operation that ran in a series. It is stored as JSON, apart from approvals and events,
/// so that it outlives retention.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Run {
    /// When the operation ran. It also identifies the run: within a series it strictly increases,
    /// even within one batch or after the clock was set back.
    pub time: Timestamp,
    pub operation: RequestHash,
    /// `None` after `erase`, or once retention has deleted its event.
    pub title: Option<String>,
    /// The approval that it consumed. `None`: a budget allowed it.
    pub approval_id: Option<Uuid>,
    /// `None` until it is reported. Runs on a budget never have a reported result.
    pub result: Option<OperationResult>,
    /// The time of the latest run that consumed an approval: this one, or an earlier one.
    pub last_consume_time: Option<Timestamp>,
}
