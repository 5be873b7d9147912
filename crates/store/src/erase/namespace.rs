//! Erases a whole namespace. Each transaction is short, and leaves a log that an audit accepts.

use std::ops::RangeInclusive;

use approval_api::names::Namespace;
use approval_core::approval::stop::Stop;
use uuid::Uuid;

use super::{erase_approvals, plain_private_hash};
use crate::{
    Store, StoreError,
    approvals::sizes::{self, HISTORY_SIZES},
    client::{rows::Columns, transaction::Transaction},
    evidence::leaves::{self, PLAIN_EVENTS_BETWEEN},
};

/// The maximum number of approvals or revisions in one transaction.
const CHUNK_SIZE: i64 = 100;

/// A budget use can outlive its event.
const CONTENTS: &str = "\
SELECT /* contents_to_erase() */
    (SELECT count(*) FROM approval_authority.approvals AS a WHERE a.namespace = $1) AS approvals,
    (SELECT count(*) FROM approval_authority.open_approvals AS o WHERE o.namespace = $1)
        AS open_approvals,
    (SELECT count(*) FROM approval_authority.budget_uses AS u WHERE u.namespace = $1)
        AS budget_uses,
    (SELECT count(*) FROM approval_authority.workspaces AS w WHERE w.namespace = $1) AS workspaces,
    (SELECT count(*) FROM approval_authority.stops AS s WHERE s.namespace = $1) AS stops,
    least(
        l.floor_revision + 1,
        (SELECT min(u.revision) FROM approval_authority.budget_uses AS u WHERE u.namespace = $1)
    ) AS first_revision,
    greatest(
        l.floor_revision,
        (SELECT max(e.revision) FROM approval_authority.events AS e WHERE e.namespace = $1)
    ) AS last_revision
FROM approval_authority.logs AS l WHERE l.namespace = $1";

const LOCK_APPROVALS: &str = "\
SELECT /* erase_approvals_after() */ a.id FROM approval_authority.approvals AS a
WHERE a.namespace = $1 AND a.id > $2 ORDER BY a.namespace, a.id LIMIT $3 FOR UPDATE";

/// Follows `UPDATE`. A stop without a requester would apply to everybody, so it gets a placeholder.
macro_rules! erase_stops {
    () => {
        "approval_authority.stops AS s
SET stopped_by = 'erased:erased', stopped_by_alias = NULL, reason = '', aliases = '{}',
    people = NULL, requester = CASE WHEN s.requester IS NOT NULL THEN 'erased:erased' END
WHERE s.namespace = $1 AND s.stopped_by <> 'erased:erased' AND s.resume_time IS NOT NULL"
    };
}
pub(super) use erase_stops;

/// Erases events, and the rows that an audit compares them with.
const ERASE_PLAIN_EVENTS: &str = concat!(
    "\
WITH /* erase_plain_events() */ erased_events AS (
    UPDATE approval_authority.events AS e
    SET salt = NULL, private_hash = n.private_hash, note = NULL, passkeys = NULL,
        stop_aliases = NULL, actor_alias = NULL,
        actor = CASE WHEN e.type = 'BUDGET_USED' THEN e.actor ELSE 'erased:erased' END,
        requester = CASE WHEN e.type <> 'BUDGET_USED' AND e.requester IS NOT NULL
            THEN 'erased:erased' END,
        budget_use = e.budget_use || jsonb_build_object(
            'context', '{}'::text, 'request_hash', repeat('00', 32),
            'erase_time',
                coalesce(e.budget_use -> 'erase_time', to_jsonb(approval_authority.clock()))
        )
    FROM unnest($4::bigint[], $5::bytea[]) AS n (revision, private_hash)
    WHERE e.namespace = $1 AND e.revision = n.revision AND e.revision BETWEEN $2 AND $3
    RETURNING e.stop_id
), erased_uses AS (
    UPDATE approval_authority.budget_uses AS u
    SET on_behalf_of = NULL, request_hash = decode(repeat('00', 32), 'hex')
    WHERE u.namespace = $1 AND u.revision BETWEEN $2 AND $3
)
UPDATE ",
    erase_stops!(),
    " AND s.id IN (SELECT e.stop_id FROM erased_events AS e)"
);

/// Updates or deletes up to 1,000 of a namespace's rows that meet a condition.
macro_rules! in_chunks {
    ($verb:literal, $table:literal, $assignments:literal, $condition:literal) => {
        concat!(
            $verb,
            " /* erase_rows() */ approval_authority.",
            $table,
            " ",
            $assignments,
            " WHERE ctid = ANY (ARRAY(SELECT ctid FROM approval_authority.",
            $table,
            " WHERE namespace = $1 AND ",
            $condition,
            " LIMIT 1000))"
        )
    };
    ($verb:literal, $table:literal) => {
        in_chunks!($verb, $table, "", "true")
    };
}

/// The names and unsalted hashes that no event covers. Each statement runs until it changes
/// nothing.
const ERASE_OTHER_ROWS: [&str; 9] = [
    // Stops that have outlived their events.
    concat!("UPDATE /* erase_rows() */ ", erase_stops!()),
    in_chunks!("UPDATE", "workspaces", "SET display_name = ''", "display_name <> ''"),
    in_chunks!("UPDATE", "denials", "SET denial_hash = ''", "denial_hash <> ''"),
    in_chunks!("DELETE FROM", "lifted_denials"),
    in_chunks!("DELETE FROM", "budget_blocks"),
    in_chunks!("DELETE FROM", "first_requests"),
    in_chunks!("DELETE FROM", "series"),
    in_chunks!("DELETE FROM", "request_groups"),
    // Direct messages that have outlived their approvals.
    in_chunks!("DELETE FROM", "announcements", "", "recipient IS NOT NULL"),
];

/// How many rows a namespace has, including those that are erased already.
#[derive(Debug)]
pub struct Contents {
    pub approvals: i64,
    pub open_approvals: i64,
    pub budget_uses: i64,
    pub workspaces: i64,
    pub stops: i64,
    revisions: RangeInclusive<i64>,
}

/// How far an erasure has come, in the order of its phases.
#[derive(Clone, Copy, Debug)]
pub enum Progress {
    Approvals { done: i64, total: i64 },
    Events { done: i64, total: i64 },
    OtherRows { done: u64 },
}

impl Store {
    /// `None` if the namespace was never used.
    pub async fn contents(&self, namespace: &Namespace) -> Result<Option<Contents>, StoreError> {
        let rows = self.reading_connection().await?.rows(CONTENTS, &[&namespace.as_str()]).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let columns = Columns::of(row);
        Ok(Some(Contents {
            approvals: columns.get("approvals")?,
            open_approvals: columns.get("open_approvals")?,
            budget_uses: columns.get("budget_uses")?,
            workspaces: columns.get("workspaces")?,
            stops: columns.get("stops")?,
            revisions: columns.get::<i64>("first_revision")?
                ..=columns.get::<i64>("last_revision")?,
        }))
    }

    /// Erases all names, reasons, contexts and unsalted hashes, regardless of cooldowns. It is safe
    /// to repeat. Only the schema's owner may do this.
    ///
    /// # Errors
    ///
    /// Fails if an approval is open or an event was altered, and unless the permanent stop is the
    /// namespace's only active one.
    pub async fn erase_namespace(
        &self,
        namespace: &Namespace,
        mut report: impl FnMut(Progress),
    ) -> Result<(), StoreError> {
        let stops = self.active_stops_in(namespace).await?;
        if !matches!(stops.as_slice(), [stop] if stop.is_permanent()) {
            return Err(StoreError::Internal(
                "the namespace is not stopped permanently".to_owned(),
            ));
        }
        let name = namespace.as_str();
        let contents = self.contents(namespace).await?.ok_or(StoreError::NoLog)?;

        let mut after = Uuid::nil();
        let mut done = 0;
        loop {
            let erased = self.erase_approvals_after(name, after).await?;
            let Some(last) = erased.last() else { break };
            after = *last;
            done += erased.len() as i64;
            report(Progress::Approvals { done, total: contents.approvals });
        }

        let (start, end) = contents.revisions.into_inner();
        for first in (start..=end).step_by(CHUNK_SIZE as usize) {
            let last = end.min(first + CHUNK_SIZE - 1);
            let tx = self.begin_erasure(name).await?;
            erase_plain_events(&tx, name, first, last).await?;
            tx.commit().await?;
            report(Progress::Events { done: last - start + 1, total: end - start + 1 });
        }

        let mut done = 0;
        for statement in ERASE_OTHER_ROWS {
            loop {
                let tx = self.begin_erasure(name).await?;
                let changed = tx.with_timeout(tx.execute(statement, &[&name])).await?;
                tx.commit().await?;
                if changed == 0 {
                    break;
                }
                done += changed;
                report(Progress::OtherRows { done });
            }
        }
        Ok(())
    }

    /// Erases one chunk, and returns its ids. There are none if no approval is left.
    async fn erase_approvals_after(
        &self,
        namespace: &str,
        after: Uuid,
    ) -> Result<Vec<Uuid>, StoreError> {
        let tx = self.begin_erasure(namespace).await?;
        let rows = tx.rows(LOCK_APPROVALS, &[&namespace, &after, &CHUNK_SIZE]).await?;
        let mut ids = Vec::new();
        if let Some(row) = rows.first() {
            let first: Uuid = Columns::of(row).get("id")?;
            let histories = tx.rows(HISTORY_SIZES, &[&namespace, &first, &CHUNK_SIZE]).await?;
            ids = sizes::first_chunk(&histories)?;
            erase_approvals(&tx, namespace, first, ids.len() as i64).await?;
        }
        tx.commit().await?;
        Ok(ids)
    }
}

/// Erases the events without an approval in a range of revisions. The permanent stop keeps its
/// actor and its reason, as the record of the erasure.
pub(super) async fn erase_plain_events(
    tx: &Transaction,
    namespace: &str,
    first: i64,
    last: i64,
) -> Result<(), StoreError> {
    let mut revisions: Vec<i64> = Vec::new();
    let mut hashes: Vec<Option<Vec<u8>>> = Vec::new();
    for row in &tx.rows(&PLAIN_EVENTS_BETWEEN, &[&namespace, &first, &last]).await? {
        let event = leaves::plain_event(row)?;
        if event.leaf.stop_id != Some(Stop::PERMANENT_ID) {
            revisions.push(event.revision.cast_signed());
            hashes.push(plain_private_hash(&event)?);
        }
    }

    tx.rows(ERASE_PLAIN_EVENTS, &[&namespace, &first, &last, &revisions, &hashes]).await.map(drop)
}
