//! Creates and resumes the stops of a restore, for many namespaces in each transaction.

use std::slice;

use approval_api::names::{Namespace, Principal, Text};
use approval_core::approval::{Entry, stop::Stop};
use tokio_postgres::types::ToSql;

use super::stop;
use crate::{
    Store, StoreError,
    client::rows::{Columns, column},
    lock_mode::LockMode,
    log::{self, MAX_LOGS_PER_TRANSACTION},
};

/// How many locked logs a resume skips before it fails. Each costs a lock timeout, and more suggest
/// that a whole table is locked.
const MAX_LOCKED_LOGS: usize = 5;

/// Inserts a restore's stop. As with any stop, its time is not before that of the newest approval
/// or budget use. Ids sort by time, but revisions don't once the clock has gone back. A time more
/// than a day ahead counts as forged: a stop at that time would end all idempotency keys until
/// then.
const INSERT: &str = concat!(
    "\
INSERT /* stop_namespaces() */ INTO approval_authority.stops AS s
    (namespace, id, workspace_id, aliases, reason, stopped_by, is_swept, stop_time)
SELECT q.namespace, gen_random_uuid(), '*', '{}', $2::text, $3::text, true,
    greatest($4::timestamptz, (
        SELECT a.create_time FROM approval_authority.approvals AS a
        WHERE a.namespace = q.namespace
            AND a.create_time < $4::timestamptz + approval_authority.max_future_offset()
        ORDER BY a.namespace DESC, a.id DESC LIMIT 1
    ), (
        SELECT max(newest.use_time) FROM (
            SELECT u.use_time FROM approval_authority.budget_uses AS u
            WHERE u.namespace = q.namespace
                AND u.use_time < $4::timestamptz + approval_authority.max_future_offset()
            ORDER BY u.namespace DESC, u.id DESC LIMIT 100
        ) AS newest
    ))
FROM unnest($1::text[]) AS q (namespace)
RETURNING ",
    stop!()
);

const RESUME: &str = concat!(
    "\
UPDATE /* resume_together() */ approval_authority.stops AS s SET resume_time = $3
FROM unnest($1::text[], $2::uuid[]) AS q (namespace, id)
WHERE s.namespace = q.namespace AND s.id = q.id AND s.resume_time IS NULL
RETURNING ",
    stop!()
);

/// The result of [`Store::resume_namespaces`].
#[derive(Debug, Default)]
pub struct Resumed {
    /// Excludes stops that were already resumed.
    pub count: usize,
    /// The namespaces that stay stopped, because another transaction holds their log's lock.
    pub locked: Vec<Namespace>,
}

impl Store {
    /// Stops everything in some namespaces, and leaves it to the caller to close their open
    /// approvals. For the schema's owner. After a failure, some may be stopped.
    pub async fn stop_namespaces(
        &self,
        namespaces: &[Namespace],
        owner: &Principal,
        reason: &Text,
    ) -> Result<(), StoreError> {
        for namespaces in namespaces.chunks(MAX_LOGS_PER_TRANSACTION) {
            self.create_logs(&namespaces.iter().cloned().collect()).await?;
            let names = column(namespaces, Namespace::as_str);
            let tx = self.begin().await?;
            let log::HeadsAndTime { heads, now, .. } =
                log::lock_and_read_heads(&tx, &names, LockMode::Wait).await?;
            let parameters: [&(dyn ToSql + Sync); 4] =
                [&names, &reason.as_str(), &owner.as_str(), &now];
            let mut entries = Vec::new();
            for row in &tx.rows(INSERT, &parameters).await? {
                let created = stop(&Columns::of(row))?;
                entries.push((created.namespace.clone(), Entry::Stop(created.event())));
            }
            self.commit_events(tx, heads, &entries).await?;
        }
        Ok(())
    }

    /// Resumes stops, at most one in each namespace. It skips the first few logs that stay locked.
    /// After a failure, some may be resumed.
    pub async fn resume_namespaces(
        &self,
        stops: &[Stop],
        owner: &Principal,
        reason: &Text,
    ) -> Result<Resumed, StoreError> {
        let mut resumed = Resumed::default();
        for chunk in stops.chunks(MAX_LOGS_PER_TRANSACTION) {
            match self.resume_together(chunk, owner, reason).await {
                Err(StoreError::Busy(_)) => {}
                count => {
                    resumed.count += count?;
                    continue;
                }
            }
            for stop in chunk {
                match self.resume_together(slice::from_ref(stop), owner, reason).await {
                    Err(StoreError::Busy(_)) if resumed.locked.len() < MAX_LOCKED_LOGS => {
                        resumed.locked.push(stop.namespace.clone());
                    }
                    count => resumed.count += count?,
                }
            }
        }
        Ok(resumed)
    }

    /// Resumes stops in one transaction, and returns how many were still active.
    async fn resume_together(
        &self,
        stops: &[Stop],
        owner: &Principal,
        reason: &Text,
    ) -> Result<usize, StoreError> {
        let names = column(stops, |stop| stop.namespace.as_str());
        let ids = column(stops, |stop| stop.id);
        let tx = self.begin().await?;
        let log::HeadsAndTime { heads, now: time, .. } =
            log::lock_and_read_heads(&tx, &names, LockMode::Wait).await?;
        let mut entries = Vec::new();
        for row in &tx.rows(RESUME, &[&names, &ids, &time]).await? {
            let resumed = stop(&Columns::of(row))?;
            let event = resumed.resume_event(owner.clone(), reason.clone(), time);
            entries.push((resumed.namespace, Entry::Stop(event)));
        }
        self.commit_events(tx, heads, &entries).await?;
        Ok(entries.len())
    }
}
