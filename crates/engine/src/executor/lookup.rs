//! One lookup: a read without locks that answers the calls which join a pending request or find a
//! denial. The others go into a batch.

use std::sync::Arc;

use approval_core::approval::gate;
use approval_runtime::telemetry::traces;
use approval_store::{Store, StoreError, batch::Lookup};

use super::{
    Shared, batch,
    job::{self, Job, Task},
};

/// Looks up some calls. If their approvals are too large to read together, the halves run in turn.
pub(super) async fn run(shared: Arc<Shared>, jobs: Vec<Job>) {
    let mut parts = vec![jobs];
    while let Some(jobs) = parts.pop() {
        let traces = jobs.iter().map(|job| &job.trace);
        match traces::batch("executor.lookup", traces, read(&shared.store, &jobs)).await {
            Ok(found) => jobs.into_iter().for_each(|job| answer(&shared, job, &found)),
            Err(StoreError::TooLarge) if jobs.len() > 1 => batch::push_halves(&mut parts, jobs),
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
    let (Task::Require(call, reply), Some(inputs), Some(now)) =
        (&mut job.task, found.inputs.get(&job.id), found.now)
    else {
        return shared.commit(job);
    };
    if gate::is_affected_by_stop(call, inputs, &job.permissions.people) {
        return shared.commit(job);
    }
    let Some(outcome) = gate::join(call, inputs, now) else { return shared.commit(job) };
    // The lookup may have been slow.
    reply.prepare(job.permissions.check().map(|current| current.map(|_| outcome)));
    job.reply();
}
