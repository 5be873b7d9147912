//! Lists resumed stops. Who resumed a stop, and why, is only in its event.

use std::collections::HashMap;

use approval_api::names::{Alias, Namespace, Principal, Text, WorkspaceId};
use approval_core::approval::stop::{Stop, StopEvent};
use jiff::Timestamp;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::{
    Store, StoreError,
    client::rows::{Columns, sql_limit},
    log,
};

/// Retention keeps a stop's row, so the scan ends where the events end. The constant condition
/// selects `stops_past_idx`.
const NEWEST: &str = "\
SELECT /* resumed_stops() */ s.id, s.workspace_id, s.resume_time FROM approval_authority.stops AS s
WHERE s.namespace = $1 AND s.resume_time > '-infinity'
    AND s.resume_time > coalesce(
        (SELECT l.floor_time FROM approval_authority.logs AS l WHERE l.namespace = $1), '-infinity')
    AND (s.resume_time, s.id) < (coalesce($2::timestamptz, 'infinity'), $3::uuid)
ORDER BY s.namespace DESC, s.resume_time DESC, s.id DESC LIMIT $4";

const RESUME_EVENTS: &str = "\
SELECT /* resume_events() */ q.id, e.actor, e.actor_alias, coalesce(e.note, '') AS reason,
    e.event_time
FROM unnest($2::uuid[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT e.type, e.actor, e.actor_alias, e.note, e.event_time FROM approval_authority.events AS e
    WHERE e.stop_id = q.id AND e.namespace = $1 OFFSET 0
) AS e
WHERE e.type = 'RESUMED'";

/// Enough of a resumed stop to decide who may see it, and where a list continues.
#[derive(Clone, Debug)]
pub struct ResumedStop {
    pub id: Uuid,
    pub workspace_id: WorkspaceId,
    pub resume_time: Timestamp,
}

impl Store {
    /// At most `limit` stops below a resume time and id, the last resumed first. Also returns the
    /// time up to which retention has deleted records.
    pub async fn resumed_stops(
        &self,
        namespace: &Namespace,
        before: Option<(Timestamp, Uuid)>,
        limit: usize,
    ) -> Result<(Vec<ResumedStop>, Option<Timestamp>), StoreError> {
        let (time, id) = before.unzip();
        let parameters: [&(dyn ToSql + Sync); 4] =
            [&namespace.as_str(), &time, &id.unwrap_or_default(), &sql_limit(limit)];
        let lease = self.reading_connection().await?;
        let (rows, log) =
            tokio::join!(biased; lease.rows(NEWEST, &parameters), log::read(&lease, namespace));

        let mut stops = Vec::new();
        for row in &rows? {
            let columns = Columns::of(row);
            stops.push(ResumedStop {
                id: columns.get("id")?,
                workspace_id: columns.parse("workspace_id", WorkspaceId::parse)?,
                resume_time: columns.get("resume_time")?,
            });
        }
        Ok((stops, log?.floor_time))
    }

    /// The events that resumed some stops, by the stop's id and without their passkeys. A stop has
    /// none while it is active, or after retention has deleted it.
    pub async fn resume_events(
        &self,
        namespace: &Namespace,
        stops: &[Stop],
    ) -> Result<HashMap<Uuid, StopEvent>, StoreError> {
        let resumed: HashMap<Uuid, &Stop> =
            stops.iter().filter(|stop| stop.is_resumed).map(|stop| (stop.id, stop)).collect();
        if resumed.is_empty() {
            return Ok(HashMap::new());
        }

        let ids: Vec<Uuid> = resumed.keys().copied().collect();
        let lease = self.reading_connection().await?;
        let rows = lease.rows(RESUME_EVENTS, &[&namespace.as_str(), &ids]).await?;

        let mut events = HashMap::new();
        for row in &rows {
            let columns = Columns::of(row);
            let Some(stop) = resumed.get(&columns.get::<Uuid>("id")?) else { continue };
            let event = stop.resume_event(
                columns.parse("actor", Principal::parse)?,
                columns.parse("reason", Text::parse)?,
                columns.get("event_time")?,
            );
            let actor_alias = columns.parse_optional("actor_alias", Alias::parse)?;
            events.insert(stop.id, StopEvent { actor_alias, ..event });
        }
        Ok(events)
    }
}
