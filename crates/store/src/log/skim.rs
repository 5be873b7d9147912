//! Passes over the events that people need not read about. Most requests of a busy log are decided
//! before a message is due, and reading them in full would slow the gate.

use approval_api::names::Namespace;
use approval_core::approval::{EventKind, State};
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::{Position, tag};
use crate::{
    StoreError,
    client::rows::{Columns, column},
    views::Deliveries,
};

/// From the position itself, whose tag is checked, up to the first event that cannot be skipped.
const SKIM: &str = "\
SELECT /* skim_events() */ e.revision, e.batch_id, e.approval_id, e.type, e.state
FROM approval_authority.events AS e
WHERE e.namespace = $1 AND e.revision BETWEEN $2::bigint AND coalesce(
    (
        SELECT n.revision - 1 FROM approval_authority.events AS n
        WHERE n.namespace = $1 AND n.revision BETWEEN $2::bigint + 1 AND $2::bigint + 1000
            AND CASE WHEN n.state = 'PENDING' THEN (
                SELECT a.state = 'PENDING' FROM approval_authority.approvals AS a
                WHERE a.namespace = n.namespace AND a.id = n.approval_id
            ) ELSE n.type <> ALL ($3::text[]) END
        ORDER BY n.namespace, n.revision LIMIT 1
    ),
    $2::bigint + 1000
)
ORDER BY e.namespace, e.revision LIMIT 1001";

/// An event about an approval, without its content.
#[derive(Clone, Copy, Debug)]
pub struct SkimmedEvent {
    /// The position after it.
    pub position: Position,
    pub approval_id: Uuid,
    pub kind: EventKind,
    /// The approval's state after the event.
    pub state: State,
}

impl Deliveries {
    /// Up to 1,000 consecutive events after a position. They end before the first event that shows
    /// a request that is still pending, or that shows no pending request and is not `unwanted`. No
    /// failover can remove them. There are none if the position is no longer in the log.
    pub async fn skim_events(
        &self,
        namespace: &Namespace,
        after: Position,
        unwanted: &[EventKind],
    ) -> Result<Vec<SkimmedEvent>, StoreError> {
        let unwanted = column(unwanted, |kind| kind.as_str());
        let parameters: [&(dyn ToSql + Sync); 3] =
            [&namespace.as_str(), &after.revision, &unwanted];
        let rows = self.store.reading_connection().await?.confirmed_rows(SKIM, &parameters).await?;

        let mut events = Vec::new();
        for (index, columns) in rows.iter().map(Columns::of).enumerate() {
            let position =
                Position { revision: columns.get("revision")?, tag: tag(columns.get("batch_id")?) };
            match index {
                0 if position == after => {}
                0 => break,
                _ => events.push(SkimmedEvent {
                    position,
                    approval_id: columns.get("approval_id")?,
                    kind: columns.parse("type", str::parse::<EventKind>)?,
                    state: columns.parse("state", str::parse::<State>)?,
                }),
            }
        }
        Ok(events)
    }
}
