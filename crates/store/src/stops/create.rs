//! Creates a stop, within its principal's limit.

use approval_api::names::{OnBehalfOf, WorkspaceId};
use approval_core::{
    approval::{
        Entry,
        stop::Stop,
        stop_limit::{ExistingStops, StopOutcome},
    },
    error::Error,
};
use jiff::Timestamp;
use tokio_postgres::types::ToSql;

use super::{insert, people, read_stops};
use crate::{Lease, Store, StoreError, client::rows::Columns, log::append::LockedLog};

/// When the newest approval was requested, or the newest budget use was allowed. A stop must not be
/// earlier, because it cancels only older approvals and ends only older idempotency keys. The clock
/// can be behind after a failover or a correction. Ids sort by time.
///
/// Forged approvals must not prevent a stop, however many they are and whatever their times. A stop
/// in the future ends all idempotency keys until then, so a time more than a day after `$2` counts
/// only while the approval can still allow a call. `migrate --new-history` closes forged approvals,
/// so they no longer count. A budget use that far ahead never counts.
///
/// Any number of closed approvals can be newer than an open one, so that has a lookup of its own.
const NEWEST: &str = "\
SELECT /* newest_approval() */ max(newest.create_time) AS create_time FROM (
    (
        SELECT a.create_time FROM (
            SELECT n.id, n.create_time, n.state, n.consumed_key, n.result
            FROM approval_authority.approvals AS n
            WHERE n.namespace = $1 ORDER BY n.namespace DESC, n.id DESC LIMIT 100
        ) AS a
        WHERE a.create_time < $2::timestamptz + approval_authority.max_future_offset()
            OR a.state IN ('PENDING', 'APPROVED') OR a.consumed_key IS NOT NULL AND a.result IS NULL
        ORDER BY a.id DESC LIMIT 1
    )
    UNION ALL
    SELECT a.create_time FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = (
        SELECT o.approval_id FROM approval_authority.open_approvals AS o
        WHERE o.namespace = $1 ORDER BY o.namespace DESC, o.approval_id DESC LIMIT 1
    )
    UNION ALL
    SELECT u.use_time FROM (
        SELECT n.use_time FROM approval_authority.budget_uses AS n
        WHERE n.namespace = $1 ORDER BY n.namespace DESC, n.id DESC LIMIT 100
    ) AS u
    WHERE u.use_time < $2::timestamptz + approval_authority.max_future_offset()
) AS newest
WHERE newest.create_time BETWEEN 'epoch' AND '9999-01-01'";

/// See [`ExistingStops::similar`].
const SIMILAR: &str = concat!(
    "\
SELECT /* similar_stop() */ ",
    stop!(),
    " FROM approval_authority.stops AS s
WHERE s.namespace = $1 AND s.resume_time IS NULL AND (
    s.id = 'ffffffff-ffff-ffff-ffff-ffffffffffff'
    OR s.stopped_by = $2 AND s.workspace_id = $3 AND s.requester IS NOT DISTINCT FROM $4
)
ORDER BY s.id = 'ffffffff-ffff-ffff-ffff-ffffffffffff' DESC, s.reason = $5 DESC,
    s.people IS NOT DISTINCT FROM $6::jsonb DESC, s.stop_time
LIMIT 1"
);

const COUNT_ACTIVE: &str = "\
SELECT /* count_stops() */ count(*)::integer AS active FROM approval_authority.stops AS s
WHERE s.namespace = $1 AND s.stopped_by = $2 AND s.resume_time IS NULL";

impl Store {
    /// Like [`Self::stop_with_role`], for a principal whose role covers the whole namespace.
    pub async fn stop(&self, stop: Stop) -> Result<Stop, Error> {
        self.stop_with_role(stop, &[]).await
    }

    /// Stops operations, for a principal whose role has these roots. The stop gets the time of the
    /// database, and is active from the commit onwards. The result can be an existing stop.
    ///
    /// # Errors
    ///
    /// Those of [`ExistingStops::decide`], and [`Error::LogLocked`].
    pub async fn stop_with_role(
        &self,
        stop: Stop,
        role_roots: &[WorkspaceId],
    ) -> Result<Stop, Error> {
        // The stops are counted under the lock, so two servers cannot both take the last place.
        let log = self.lock_for_stop(&stop.namespace).await?;
        let (existing, stop_time) =
            tokio::try_join!(biased; read_existing(&log.tx, &stop), read_stop_time(&log))?;

        match existing.decide(&stop, role_roots) {
            Ok(StopOutcome::Create) => {
                let created = Stop { stop_time, ..stop.clone() };
                insert(&log.tx, &created).await?;
                log.commit(Entry::Stop(created.event())).await?;
                Ok(created)
            }
            Ok(StopOutcome::Reuse(existing)) => {
                // The caller will report success, so the standby must have that stop.
                log.tx.commit().await?;
                Ok(*existing)
            }
            Err(refusal) => {
                log.tx.rollback().await?;
                Err(refusal)
            }
        }
    }
}

async fn read_existing(tx: &Lease, new: &Stop) -> Result<ExistingStops, StoreError> {
    let parameters: [&(dyn ToSql + Sync); 6] = [
        &new.namespace.as_str(),
        &new.stopped_by.as_str(),
        &new.workspace_id.as_str(),
        &new.requester.as_ref().map(OnBehalfOf::as_str),
        &new.reason.as_str(),
        &people(new),
    ];
    let (mut similar, count) = tokio::try_join!(
        biased;
        read_stops(tx, SIMILAR, &parameters),
        tx.row(COUNT_ACTIVE, &parameters[..2]),
    )?;

    Ok(ExistingStops { similar: similar.pop(), active_count: Columns::of(&count).count("active")? })
}

/// The time of a new stop. See [`NEWEST`].
async fn read_stop_time(log: &LockedLog<'_>) -> Result<Timestamp, StoreError> {
    let row = log.tx.row(NEWEST, &[&log.namespace.as_str(), &log.now]).await?;
    let newest: Option<Timestamp> = Columns::of(&row).get("create_time")?;
    Ok(newest.map_or(log.now, |newest| newest.max(log.now)))
}
