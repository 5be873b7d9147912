//! Retention: deletes old events and approvals in the background.

use std::{collections::HashMap, time::Duration};

use approval_api::names::Namespace;
use approval_runtime::telemetry::metrics::METRICS;
use approval_store::{Store, StoreError, log::retention::CHUNK_SIZE};
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

/// The delay after a round that left nothing to delete. Each round visits every log, so it must not
/// be shorter than [`Store::sweep_interval`].
const IDLE_INTERVAL: Duration = Duration::from_mins(1);

/// The delay after a round that failed.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Chunks that are deleted from one log before retention moves on to the next log.
const MAX_CHUNKS_PER_LOG: usize = 50;

/// How long a proxy's unused request counts are kept without `retention.events`. They are no
/// records, and the reports of observe mode should describe recent traffic.
const REQUEST_GROUP_AGE: SignedDuration = SignedDuration::from_hours(120 * 24);

/// The last denial that was logged for holding back each namespace, so that each is logged once.
type LoggedDenials = HashMap<Namespace, Uuid>;

/// Deletes old events and approvals until this is dropped. `age` is how long events are kept.
/// With `None`, this deletes only old request counts and announcements.
pub(super) async fn run(store: &Store, age: Option<SignedDuration>) {
    let mut logged = LoggedDenials::new();
    loop {
        let done = match age {
            Some(age) => one_round(store, age, &mut logged).await,
            None => {
                let deleted = store.delete_old_request_groups(REQUEST_GROUP_AGE).await;
                deleted.map(|()| RemainingWork::Nothing)
            }
        };
        let done = match store.delete_old_announcements().await {
            Ok(0) => done,
            Ok(_) => done.and(Ok(RemainingWork::More)),
            Err(failure) => Err(failure),
        };
        match &done {
            Ok(_) => METRICS.retention_last_run.set(Timestamp::now().as_second()),
            Err(failure) => failure.log("cannot delete all old data yet"),
        }
        tokio::time::sleep(delay_after(&done)).await;
    }
}

fn delay_after(round: &Result<RemainingWork, StoreError>) -> Duration {
    match round {
        Ok(RemainingWork::More) => Duration::ZERO,
        Ok(RemainingWork::Nothing) => IDLE_INTERVAL,
        Err(_) => RETRY_DELAY,
    }
}

/// Whether a round left work undone. If so, the next round starts immediately.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RemainingWork {
    Nothing,
    More,
}

/// Truncates every log that has expired events. Returns the last failure.
async fn one_round(
    store: &Store,
    age: SignedDuration,
    logged: &mut LoggedDenials,
) -> Result<RemainingWork, StoreError> {
    let mut done = Ok(RemainingWork::Nothing);
    for namespace in store.logs_to_prune(age).await? {
        match cut(store, &namespace, age, logged).await {
            Ok(RemainingWork::Nothing) => {}
            Ok(RemainingWork::More) => done = done.and(Ok(RemainingWork::More)),
            Err(failure) => {
                failure.log(&format!("cannot delete old events of {namespace}"));
                done = Err(failure);
            }
        }
    }
    if store.prune_workspaces().await? > 0 {
        done = done.and(Ok(RemainingWork::More));
    }
    store.delete_old_request_groups(age).await.and(done)
}

async fn cut(
    store: &Store,
    namespace: &Namespace,
    age: SignedDuration,
    logged: &mut LoggedDenials,
) -> Result<RemainingWork, StoreError> {
    let mut events = 0;
    let mut remaining = RemainingWork::More;
    for _ in 0..MAX_CHUNKS_PER_LOG {
        let deleted = store.prune_log(namespace, age).await?;
        events += deleted;
        if deleted < CHUNK_SIZE as u64 {
            remaining = RemainingWork::Nothing;
            break;
        }
    }
    if events > 0 {
        tracing::info!(%namespace, events, "deleted old events");
    }
    if let Some(denial) = store.blocking_denial(namespace, age).await?
        && logged.insert(namespace.clone(), denial.approval_id) != Some(denial.approval_id)
    {
        tracing::warn!(%namespace, approval = %denial.approval_id, until = %denial.cooldown_end,
            "a denial holds back retention until its cooldown ends or an approver lifts it");
    }
    Ok(remaining)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_round_that_left_nothing_waits_a_minute() {
        let failure = StoreError::Internal("a test".to_owned());
        assert_eq!(delay_after(&Ok(RemainingWork::Nothing)), Duration::from_mins(1));
        assert_eq!(delay_after(&Ok(RemainingWork::More)), Duration::ZERO);
        assert_eq!(delay_after(&Err(failure)), Duration::from_secs(10));
    }
}
