//! One lookup: a read without locks that answers the calls which join a pending request or find a
//! denial. The others go into a batch.

use std::sync::Arc;

use approval_core::approval::gate::{self, LookupAnswer};
use approval_runtime::telemetry::traces;
use approval_store::{Store, StoreError, batch::Lookup};

use super::{
    Shared, batch,
    job::{self, Job},
};

/// Looks up some calls. If their approvals are too large to read together, or one of them cannot be
/// decoded, the halves run in turn. So a damaged row fails only the calls that need it.
pub(super) async fn run(shared: Arc<Shared>, jobs: Vec<Job>) {
    let mut parts = vec![jobs];
    while let Some(jobs) = parts.pop() {
        let traces = jobs.iter().map(|job| &job.trace);
        match traces::batch("executor.lookup", traces, read(&shared.store, &jobs)).await {
            Ok(found) => jobs.into_iter().for_each(|job| answer(&shared, job, &found)),
            Err(StoreError::TooLarge | StoreError::Corrupt(_)) if jobs.len() > 1 => {
                batch::push_halves(&mut parts, jobs)
            }
            Err(failure) => batch::fail(jobs, failure),
        }
    }
}

async fn read(store: &Store, jobs: &[Job]) -> Result<Lookup, StoreError> {
    let calls = job::calls(jobs);
    let found = store.look_up(&calls).await;
    let Err(failure @ (StoreError::Unavailable { .. } | StoreError::Busy(_))) = &found else {
        return found;
    };
    // A connection may have died unnoticed; the next one may work.
    failure.log("retrying a lookup");
    store.look_up(&calls).await
}

fn answer(shared: &Arc<Shared>, mut job: Job, found: &Lookup) {
    job.was_looked_up = true;
    match answer_without_locks(&job, found) {
        Some(answer) => job.reply_without_locks(answer),
        None => shared.queue_for_batch(job),
    }
}

/// The answer that needs no write: pending or denied. `None` if the call needs a batch, as it does
/// whenever a stop affects it.
fn answer_without_locks(job: &Job, found: &Lookup) -> Option<LookupAnswer> {
    let call = job.call()?;
    let inputs = found.inputs.get(&job.id)?;
    if gate::is_affected_by_stop(call, inputs, &job.permissions.people) {
        return None;
    }
    gate::answer_without_locks(call, inputs, found.now?)
}
