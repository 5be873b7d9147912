//! Reads the stops that have changed, for the servers' caches.

use approval_core::approval::stop::Stop;
use tokio_postgres::Row;
use uuid::Uuid;

use super::{CUT_REASON_CHARS, stop};
use crate::{
    Store, StoreError,
    client::rows::Columns,
    log::{
        confirmed::{ExpectedEvents, missing_event},
        history::{History, compared_history, history_columns},
        loss::{HistoryStatus, history_status},
    },
    schema::row_security::secured_tables,
};

/// The stops that changed after a version, or all that have an effect if the version is unknown.
/// One statement, so that the stops belong to exactly the version that it returns.
const CHANGES: &str = concat!(
    "\
SELECT /* read_stop_changes() */ v.number, v.tag, k.is_known,
    current_setting('transaction_read_only') AS read_only, s.is_swept, ",
    stop_with_cut_reason!("$6"),
    ", ",
    history_status!(),
    ", ",
    missing_event!(),
    ", ",
    secured_tables!(),
    ", ",
    history_columns!(),
    "
FROM (
    SELECT EXISTS (
        SELECT c.number FROM approval_authority.stop_changes AS c WHERE c.number = $4 AND c.tag = $5
    ) AS is_known
    OFFSET 0
) AS k
CROSS JOIN ",
    compared_history!(),
    "
LEFT JOIN (
    SELECT c.number, c.tag FROM approval_authority.stop_changes AS c ORDER BY c.number DESC LIMIT 1
) AS v ON true
LEFT JOIN LATERAL (
    SELECT c.namespace, c.stop_id FROM approval_authority.stop_changes AS c
    WHERE k.is_known AND c.number > $4
    UNION
    SELECT s.namespace, s.id FROM approval_authority.stops AS s
    WHERE NOT k.is_known AND (s.resume_time IS NULL OR NOT s.is_swept)
) AS c ON true
LEFT JOIN LATERAL (
    SELECT ",
    stop_row!(),
    "
    FROM approval_authority.stops AS s WHERE s.namespace = c.namespace AND s.id = c.stop_id OFFSET 0
) AS s ON true
ORDER BY s.stop_time"
);

/// Identifies the state of all stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopsVersion {
    number: i64,
    tag: Uuid,
}

#[derive(Debug)]
pub struct StoredStop {
    pub stop: Stop,
    /// Whether all older approvals are closed.
    pub is_swept: bool,
}

#[derive(Debug)]
pub struct StopChanges {
    /// `None` if nothing was ever stopped.
    pub version: Option<StopsVersion>,
    /// Whether `stops` has every stop with an effect, instead of only those that changed.
    pub is_complete: bool,
    /// Oldest first.
    pub stops: Vec<StoredStop>,
}

impl Store {
    /// The stops that have changed since a version. The result is complete without `since`, or if
    /// the database has pruned that version, or lost it in a failover or a restore. A reason of
    /// more than 200 characters is cut, and ends with an ellipsis.
    ///
    /// This is a server's poll, so it also fails if the database is read-only, was restored,
    /// has row-level security or the marker of a new history, or lacks this server's latest commit.
    pub async fn stop_changes(
        &self,
        since: Option<StopsVersion>,
    ) -> Result<StopChanges, StoreError> {
        let expected = self.losses.confirmed.lock().expected(&[]);
        let read = self.read_stop_changes(since, &expected, CUT_REASON_CHARS).await;
        // PostgreSQL reports row-level security with the same code as a missing privilege.
        if let Err(StoreError::Denied(_)) = read {
            self.check_row_security().await?;
        }

        let (changes, status) = read?;
        let columns = Columns::of(&status);
        self.check_history(HistoryStatus::from_columns(&columns)?, expected.missing(&columns)?)
            .await?;
        self.polled_history.record(History::from_columns(&columns, self.is_failover_synchronous)?);
        self.check_nothing_is_lost()?;
        Ok(changes)
    }

    /// Reads the changes of stops. Also returns a row with the columns that describe the database.
    pub(super) async fn read_stop_changes(
        &self,
        since: Option<StopsVersion>,
        expected: &ExpectedEvents,
        max_reason_chars: i32,
    ) -> Result<(StopChanges, Row), StoreError> {
        let (logs, revisions, tags) = expected.parameters();
        let (number, tag) = since.map(|since| (since.number, since.tag)).unzip();
        let lease = self.reading_connection().await?;
        let rows = lease
            .rows(CHANGES, &[&logs, &revisions, &tags, &number, &tag, &max_reason_chars])
            .await?;

        let mut stops = Vec::new();
        for columns in rows.iter().map(Columns::of) {
            if let Some(is_swept) = columns.get::<Option<bool>>("is_swept")? {
                stops.push(StoredStop { stop: stop(&columns)?, is_swept });
            }
        }

        let first = rows
            .into_iter()
            .next()
            .ok_or_else(|| StoreError::corrupt("stops without a version"))?;
        let columns = Columns::of(&first);
        lease.check_writable(columns.get("read_only")?)?;
        self.record_row_security(&first)?;
        let version = match columns.get::<Option<i64>>("number")? {
            Some(number) => Some(StopsVersion { number, tag: columns.get("tag")? }),
            None => None,
        };

        let is_complete = !columns.get::<bool>("is_known")?;
        Ok((StopChanges { version, is_complete, stops }, first))
    }
}
