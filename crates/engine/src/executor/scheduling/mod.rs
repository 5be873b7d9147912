//! Chooses the jobs for a lane's next batch.
//!
//! Jobs join batches in order of arrival, except that denials and revocations are *promoted*: they
//! skip the queue, because they may be about to prevent an operation. The order has two properties:
//!
//! 1. Later arrivals can only about double the number of batches that a job waits. Promoted jobs
//!    take no other job's place in a batch, and overtake the other commands on their approval at
//!    most in every second batch.
//! 2. Within that limit, a requester cannot delay a denial or a revocation with its own calls, and
//!    both overtake an approving verdict.
//!
//! A requester's large calls are spread over several batches, and other jobs pass them meanwhile:
//! see [`LargeCalls`].
//!
//! Batches need not commit in that order. The next one starts beside a slow batch, so that one
//! stuck connection doesn't hold up the lane, and it may get the log's lock first. Either order is
//! safe, because each batch decides on what it reads under that lock.

use std::{
    collections::{HashMap, HashSet},
    mem,
};

use approval_api::names::Principal;
use approval_core::approval::ApprovalKey;
use approval_limits::MAX_SMALL_BYTES;

use super::job::Job;

/// Eight of the largest contexts.
const MAX_LARGE_BYTES_PER_REQUESTER: usize = 512 * 1024;

/// Limits each requester's large contexts in one batch or lookup, because every other caller waits
/// for them. A turn cannot do that: held until the commit, it would let one tenant's locked log
/// block the requester's other tenants.
#[derive(Default)]
pub(super) struct LargeCalls {
    bytes: HashMap<Principal, usize>,
}

impl LargeCalls {
    /// Counts a job, and returns whether there is room for it.
    pub(super) fn admit(&mut self, job: &Job) -> bool {
        let Some(call) = job.call() else { return true };
        let size = call.operation.context.as_str().len();
        if size <= MAX_SMALL_BYTES {
            return true;
        }

        let bytes = self.bytes.entry(call.operation.requested_by.clone()).or_default();
        let has_room = *bytes < MAX_LARGE_BYTES_PER_REQUESTER;
        *bytes += size;
        has_room
    }
}

pub(super) struct Scheduler {
    /// The limit for ordinary jobs. A batch can also have half this number of promoted jobs.
    max_batch_size: usize,
    /// The approvals on which the previous batch ran a promoted job ahead of an older command.
    overtaken: HashSet<ApprovalKey>,
}

impl Scheduler {
    pub(super) fn new(max_batch_size: usize) -> Self {
        Self { max_batch_size, overtaken: HashSet::new() }
    }

    /// Splits the waiting jobs into a batch and the rest, which stays in order of arrival. Drops
    /// the jobs that nobody waits for.
    ///
    /// Two commands on one approval never share a batch, because the database refuses a row that
    /// skips a state. A call to the gate can share a batch with any job, because calls are decided
    /// first, and each sees the effects of those before it.
    pub(super) fn split_batch(&mut self, mut waiting: Vec<Job>) -> (Vec<Job>, Vec<Job>) {
        waiting.retain(|job| !job.is_abandoned());
        let (mut batch, others) = self.promote(waiting);
        let mut claimed: HashSet<ApprovalKey> = batch.iter().filter_map(Job::target).collect();
        let capacity = batch.len() + self.max_batch_size;
        let mut large_calls = LargeCalls::default();
        let mut rest = Vec::new();
        for job in others {
            let has_room = batch.len() < capacity && large_calls.admit(&job);
            if has_room && job.target().is_none_or(|approval| claimed.insert(approval)) {
                batch.push(job);
            } else {
                rest.push(job);
            }
        }
        (batch, rest)
    }

    /// Returns the jobs that skip the queue, at most one for each approval, and all other jobs.
    fn promote(&mut self, waiting: Vec<Job>) -> (Vec<Job>, Vec<Job>) {
        let overtaken_last_time = mem::take(&mut self.overtaken);
        let mut promoted = Vec::new();
        let mut others = Vec::new();
        // The approvals of the jobs that the loop has seen so far.
        let mut with_promoted_job = HashSet::new();
        let mut with_older_command = HashSet::new();
        for job in waiting {
            let Some(approval) = job.target() else {
                others.push(job);
                continue;
            };
            let is_urgent = job.denies() || job.revokes();
            let is_fair = promoted.len() < self.max_batch_size / 2
                && !overtaken_last_time.contains(&approval);
            if is_urgent && is_fair && with_promoted_job.insert(approval.clone()) {
                if with_older_command.contains(&approval) {
                    self.overtaken.insert(approval);
                }
                promoted.push(job);
            } else {
                with_older_command.insert(approval);
                others.push(job);
            }
        }
        (promoted, others)
    }
}

#[cfg(test)]
mod fuzz_tests;
