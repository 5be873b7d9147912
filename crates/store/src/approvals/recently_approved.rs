//! Finds what people have just approved, to which a pending request can be compared.

use std::collections::BTreeSet;

use approval_api::names::Namespace;
use approval_core::approval::{ApprovalKey, ApprovalView, Operation};
use jiff::Timestamp;
use tokio_postgres::types::ToSql;

use super::{columns, find};
use crate::{
    Store, StoreError,
    client::{
        read_limit::ReadLimit,
        rows::{Columns, sql_limit},
    },
};

/// How many of the log's newest events are searched.
const MAX_SEARCHED_EVENTS: usize = 10_000;

/// The maximum size of the contexts, reasons and verdicts that are read.
const MAX_TEXT_BYTES: i64 = 1024 * 1024;

/// No index has the events' times, so `bounds` reads the log backwards until the first older event.
/// A quiet log therefore costs a few rows, however long it is.
const RECENTLY_APPROVED: &str = concat!(
    "\
WITH /* recently_approved() */ bounds AS MATERIALIZED (
    SELECT coalesce((
        SELECT n.revision FROM (
            SELECT e.revision, e.event_time FROM approval_authority.events AS e
            WHERE e.namespace = $1 ORDER BY e.namespace DESC, e.revision DESC LIMIT $3
        ) AS n
        WHERE n.event_time < $2 LIMIT 1
    ), 0) AS last_older
)
SELECT a.id, a.text_bytes FROM bounds AS b
CROSS JOIN LATERAL (
    SELECT e.revision, e.type, e.approval_id FROM approval_authority.events AS e
    WHERE e.namespace = $1 AND e.revision > b.last_older
    ORDER BY e.namespace DESC, e.revision DESC LIMIT $3
) AS e
CROSS JOIN LATERAL (
    SELECT a.id, a.action, a.requested_by, a.on_behalf_of, ",
    columns::text_bytes!("a"),
    " AS text_bytes
    FROM approval_authority.approvals AS a WHERE a.namespace = $1 AND a.id = e.approval_id OFFSET 0
) AS a
WHERE e.type = 'APPROVED' AND (a.action, a.requested_by, a.on_behalf_of) IN (
    SELECT g.action, g.requested_by, g.on_behalf_of
    FROM unnest($4::text[], $5::text[], $6::text[]) AS g (action, requested_by, on_behalf_of)
)
ORDER BY e.revision DESC LIMIT $7"
);

impl Store {
    /// The last `size` approvals that were approved since a time, and have the action, principal
    /// and user of one of the operations. There can be fewer if they are large, or if the log has
    /// grown by more than 10,000 events since.
    pub async fn recently_approved(
        &self,
        namespace: &Namespace,
        like: &[&Operation],
        since: Timestamp,
        size: usize,
    ) -> Result<Vec<ApprovalView>, StoreError> {
        let mut groups = BTreeSet::new();
        for operation in like {
            let user = operation.on_behalf_of.as_ref().map_or("", |name| name.as_str());
            groups.insert((operation.action.as_str(), operation.requested_by.as_str(), user));
        }
        let (actions, principals, users): (Vec<&str>, Vec<&str>, Vec<&str>) =
            groups.into_iter().collect();

        let lease = self.reading_connection().await?;
        let parameters: [&(dyn ToSql + Sync); 7] = [
            &namespace.as_str(),
            &since,
            &sql_limit(MAX_SEARCHED_EVENTS),
            &actions,
            &principals,
            &users,
            &sql_limit(size),
        ];

        let mut keys: Vec<ApprovalKey> = Vec::new();
        let mut bytes = 0;
        for row in &lease.rows(RECENTLY_APPROVED, &parameters).await? {
            let columns = Columns::of(row);
            let text_bytes: i32 = columns.get("text_bytes")?;
            if bytes + i64::from(text_bytes) <= MAX_TEXT_BYTES {
                bytes += i64::from(text_bytes);
                keys.push((namespace.clone(), columns.get("id")?));
            }
        }
        Ok(find(&lease, &keys, ReadLimit::NONE).await?.into_values().collect())
    }
}
