//! Limits the memory for the client's lines, from when they are read until they are dropped.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::codegen::Bytes;

use super::check::MAX_MESSAGE_BYTES;

/// The maximum length of a line from the client, including its line feed.
pub(super) const MAX_LINE_BYTES: usize = 4 * 1024 * 1024;

/// The total size of the lines that need a check. Each is copied for its check.
const MAX_CHECKED_BYTES: usize = 2 * 1024 * 1024;

/// The minimum charge for such a line, which covers its task and stream. This allows 128 calls.
const MIN_CHECKED_BYTES: usize = 16 * 1024;

/// The minimum charge for any other line, which covers its queue entry.
const MIN_UNCHECKED_BYTES: usize = 256;

/// The two kinds have separate limits, so that held calls never keep other messages out.
pub(super) struct Backlog {
    checked: Arc<Semaphore>,
    unchecked: Arc<Semaphore>,
}

/// The memory reserved for one line.
pub(super) struct Reservation(OwnedSemaphorePermit);

struct ReservedLine {
    line: Box<[u8]>,
    _permit: OwnedSemaphorePermit,
}

impl Backlog {
    pub(super) fn new() -> Self {
        Self {
            checked: Arc::new(Semaphore::new(MAX_CHECKED_BYTES)),
            unchecked: Arc::new(Semaphore::new(MAX_LINE_BYTES)),
        }
    }

    /// Reserves room for a line that the authority must check. The error says why it is refused.
    pub(super) fn reserve_checked(&self, line: &[u8]) -> Result<Reservation, String> {
        if line.len() >= MAX_MESSAGE_BYTES {
            return Err(format!(
                "the message must be shorter than {} KiB",
                MAX_MESSAGE_BYTES / 1024
            ));
        }
        reserve(&self.checked, line.len().max(MIN_CHECKED_BYTES)).ok_or_else(|| {
            "too many calls are waiting; try again when some have finished".to_owned()
        })
    }

    /// Reserves room for a line that goes straight to the server. `None` if too much is still
    /// unread.
    pub(super) fn reserve_unchecked(&self, line: &[u8]) -> Option<Reservation> {
        reserve(&self.unchecked, line.len().max(MIN_UNCHECKED_BYTES))
    }
}

fn reserve(limit: &Arc<Semaphore>, bytes: usize) -> Option<Reservation> {
    limit.clone().try_acquire_many_owned(bytes.try_into().ok()?).ok().map(Reservation)
}

impl Reservation {
    /// The reservation is released when the last clone of the result is dropped.
    pub(super) fn fill(self, line: Vec<u8>) -> Bytes {
        Bytes::from_owner(ReservedLine { line: line.into(), _permit: self.0 })
    }
}

impl AsRef<[u8]> for ReservedLine {
    fn as_ref(&self) -> &[u8] {
        &self.line
    }
}
