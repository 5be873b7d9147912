//! What each endpoint for people was told about each request.
//!
//! A row is *outdated* if its request has an event that the endpoint has not dealt with. The
//! notifier then corrects its message, or decides that it need not.

use std::collections::{HashMap, HashSet};

use approval_api::names::Namespace;
use approval_core::approval::{ApprovalKey, stage::Stage};
use tokio_postgres::{Row, types::ToSql};
use uuid::Uuid;

use crate::{
    Store, StoreError,
    client::rows::{Columns, column, namespaces_and_ids},
    endpoints::EndpointLease,
    log::{Position, retention::end_pruning, tag},
    views::Deliveries,
};

/// The maximum number of rows that one statement reads or changes.
pub const MAX_ANNOUNCEMENTS: usize = 1_000;

/// Makes an endpoint's writers take turns. They change many rows each, and could deadlock.
const LOCK_ENDPOINT: &str = "\
SELECT /* lock_endpoint() */ e.holder FROM approval_authority.endpoints AS e
WHERE e.name = $1 FOR NO KEY UPDATE";

/// Joins each request `n` with its latest event `e`.
macro_rules! latest_event {
    () => {
        "
CROSS JOIN LATERAL (
    SELECT e.revision, coalesce(e.result, e.state) AS stage,
        CASE WHEN e.state IN ('PENDING', 'APPROVED') THEN e.expire_time ELSE e.event_time END
            AS end_time
    FROM approval_authority.events AS e
    WHERE e.namespace = n.namespace AND e.approval_id = n.id
    ORDER BY e.namespace DESC, e.approval_id DESC, e.version DESC LIMIT 1
) AS e
"
    };
}

const BEGIN: &str = concat!(
    "\
INSERT /* begin_announcements() */ INTO approval_authority.announcements AS a
    (endpoint, namespace, approval_id, revision, stage, end_time, shown_revision, shown_stage,
    recipient, sequence_ids)
SELECT $1::text, n.namespace, n.id, e.revision, e.stage, e.end_time, n.revision, n.stage,
    $6::text, $7::uuid[]
FROM unnest($2::text[], $3::uuid[], $4::bigint[], $5::text[]) AS n (namespace, id, revision, stage)",
    latest_event!(),
    "ON CONFLICT (endpoint, namespace, approval_id) DO UPDATE
SET revision = excluded.revision, stage = excluded.stage, end_time = excluded.end_time,
    shown_revision = excluded.shown_revision, shown_stage = excluded.shown_stage,
    recipient = coalesce(excluded.recipient, a.recipient),
    sequence_ids = CASE WHEN a.sequence_ids @> excluded.sequence_ids THEN a.sequence_ids
        ELSE a.sequence_ids || excluded.sequence_ids END"
);

/// Looks for events only if a request has a row, which most requests in a flood don't.
const ADVANCE: &str = concat!(
    "\
UPDATE /* advance_announcements() */ approval_authority.announcements AS a
SET revision = e.revision, stage = e.stage, end_time = e.end_time
FROM (
    SELECT o.namespace, o.approval_id AS id FROM unnest($2::text[], $3::uuid[]) AS k (namespace, id)
    JOIN approval_authority.announcements AS o
        ON o.endpoint = $1 AND o.namespace = k.namespace AND o.approval_id = k.id
    OFFSET 0
) AS n",
    latest_event!(),
    "WHERE a.endpoint = $1 AND a.namespace = n.namespace AND a.approval_id = n.id
    AND a.revision < e.revision"
);

const UNFINISHED: &str = "\
SELECT /* unfinished_announcements() */ a.namespace, a.approval_id
FROM approval_authority.announcements AS a
WHERE a.endpoint = $1 AND a.approval_id > $2
    AND a.stage IN ('PENDING', 'APPROVED', 'CONSUMED', 'UNKNOWN')
ORDER BY a.endpoint, a.approval_id LIMIT 1000";

/// Has the tag of the event before each latest one, which is needed to read that.
const OUTDATED: &str = "\
SELECT /* outdated_announcements() */ a.namespace, a.approval_id, a.revision, a.stage,
    a.shown_stage, a.recipient, a.channel, a.message_id, a.sequence_ids,
    (
        SELECT e.batch_id FROM approval_authority.events AS e
        WHERE e.namespace = a.namespace AND e.revision BETWEEN a.revision - 1 AND a.revision - 1
        ORDER BY e.namespace, e.revision LIMIT 1
    ) AS previous_batch_id,
    (SELECT l.floor_tag FROM approval_authority.logs AS l WHERE l.namespace = a.namespace)
        AS floor_tag
FROM approval_authority.announcements AS a
WHERE a.endpoint = $1 AND a.revision <> a.shown_revision
    AND ($3::boolean IS NULL OR (a.message_id IS NOT NULL) = $3)
    AND (SELECT h.holder FROM approval_authority.endpoints AS h WHERE h.name = $1) = $2
ORDER BY a.endpoint, a.approval_id LIMIT 1000";

const POSTS: &str = "\
SELECT /* posted_announcements() */ n.id, a.posted_revision, a.channel, a.message_id
FROM unnest($2::text[], $3::uuid[]) AS n (namespace, id)
CROSS JOIN LATERAL (
    SELECT a.posted_revision, a.channel, a.message_id FROM approval_authority.announcements AS a
    WHERE a.endpoint = $1 AND a.namespace = n.namespace AND a.approval_id = n.id OFFSET 0
) AS a";

const NEEDED_NOTIFICATIONS: &str = "\
SELECT /* needed_notifications() */ DISTINCT unnest(a.sequence_ids) AS id
FROM approval_authority.announcements AS a
WHERE a.endpoint = $1 AND a.stage = 'PENDING' AND a.sequence_ids <> '{}'";

const RECORD_POSTED: &str = "\
UPDATE /* record_posted() */ approval_authority.announcements AS a
SET posted_revision = greatest(a.posted_revision, n.revision),
    channel = coalesce($5::text, a.channel), message_id = coalesce($6::text, a.message_id)
FROM unnest($2::text[], $3::uuid[], $4::bigint[]) AS n (namespace, id, revision)
WHERE a.endpoint = $1 AND a.namespace = n.namespace AND a.approval_id = n.id";

const RECORD_SHOWN: &str = "\
UPDATE /* record_shown() */ approval_authority.announcements AS a
SET shown_revision = n.revision, shown_stage = n.stage
FROM unnest($2::text[], $3::uuid[], $4::bigint[], $5::text[]) AS n (namespace, id, revision, stage)
WHERE a.endpoint = $1 AND a.namespace = n.namespace AND a.approval_id = n.id";

const OUTDATE_PENDING: &str = "\
UPDATE /* outdate_pending_messages() */ approval_authority.announcements AS a
SET shown_revision = 0
WHERE a.endpoint = $1 AND a.stage = 'PENDING' AND a.message_id IS NOT NULL
    AND a.recipient IS NULL AND a.shown_revision = a.revision";

const FORGET_MESSAGE: &str = "\
UPDATE /* forget_message() */ approval_authority.announcements AS a
SET channel = NULL, message_id = NULL
WHERE a.endpoint = $1 AND a.namespace = $2 AND a.approval_id = $3";

const DELETE_OLD: &str = "\
DELETE /* delete_old_announcements() */ FROM approval_authority.announcements AS a
WHERE a.ctid = ANY (ARRAY(
    SELECT o.ctid FROM approval_authority.announcements AS o
    WHERE o.end_time < (SELECT approval_authority.clock() - interval '30 days')
    ORDER BY o.end_time LIMIT 1000 FOR UPDATE SKIP LOCKED
))";

/// The event that a message shows about one request.
#[derive(Clone, Debug)]
pub struct Shown {
    pub key: ApprovalKey,
    pub revision: i64,
    pub stage: Stage,
}

/// Where a Slack message is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MessageAddress {
    pub channel: String,
    /// Slack's `ts`.
    pub id: String,
}

/// What the Slack app has posted about a request.
#[derive(Clone, Debug)]
pub struct Post {
    /// The last event that it has posted about. 0 if Slack has accepted no post.
    pub revision: i64,
    /// The message that shows only this request.
    pub message: Option<MessageAddress>,
}

/// A request with an event that the endpoint has not dealt with.
#[derive(Clone, Debug)]
pub struct Outdated {
    /// Its latest event.
    pub latest: Shown,
    /// The position before that event.
    pub after: Position,
    /// The stage in the last message.
    pub shown_stage: Stage,
    /// The Slack user, if it was a direct message.
    pub recipient: Option<String>,
    /// The Slack message that shows only this request.
    pub message: Option<MessageAddress>,
    /// The ntfy notifications that include it.
    pub sequence_ids: Vec<Uuid>,
}

impl Outdated {
    pub fn needs_follow_up(&self) -> bool {
        self.latest.stage.needs_follow_up(self.shown_stage)
    }

    /// What to record once the follow-up is sent, or at once if none is needed.
    pub fn settled(&self) -> Shown {
        let stage = if self.needs_follow_up() { self.latest.stage } else { self.shown_stage };
        Shown { stage, ..self.latest.clone() }
    }
}

impl Deliveries {
    /// Records a message that is about to be sent. `recipient` is for a direct message, and
    /// `sequence_id` for ntfy. Returns false, and records nothing, if the lease is lost.
    pub async fn begin_announcements(
        &self,
        lease: &EndpointLease,
        shown: &[Shown],
        recipient: Option<&str>,
        sequence_id: Option<Uuid>,
    ) -> Result<bool, StoreError> {
        let (namespaces, ids) = namespaces_and_ids(shown.iter().map(|one| &one.key));
        let parameters: [&(dyn ToSql + Sync); 7] = [
            &lease.endpoint,
            &namespaces,
            &ids,
            &column(shown, |one| one.revision),
            &column(shown, |one| one.stage.as_str()),
            &recipient,
            &sequence_id.as_slice(),
        ];
        Ok(self.write_announcements(lease, true, BEGIN, &parameters).await?.is_some())
    }

    /// Brings the rows of some requests up to their latest events. Returns whether any has changed.
    pub async fn advance_announcements(
        &self,
        lease: &EndpointLease,
        keys: &[ApprovalKey],
    ) -> Result<bool, StoreError> {
        let mut has_changed = false;
        for chunk in keys.chunks(MAX_ANNOUNCEMENTS) {
            let (namespaces, ids) = namespaces_and_ids(chunk);
            let parameters: [&(dyn ToSql + Sync); 3] = [&lease.endpoint, &namespaces, &ids];
            let changed = self.write_announcements(lease, false, ADVANCE, &parameters).await?;
            has_changed |= changed != Some(0);
        }
        Ok(has_changed)
    }

    /// Advances every row whose stage can still change. An older server, or a replay that skips
    /// events, moves the cursor without doing that.
    pub async fn advance_all_announcements(&self, lease: &EndpointLease) -> Result<(), StoreError> {
        let mut after = Uuid::nil();
        loop {
            let connection = self.store.reading_connection().await?;
            let rows = connection.rows(UNFINISHED, &[&lease.endpoint, &after]).await?;
            drop(connection);

            let keys: Vec<ApprovalKey> =
                rows.iter().map(|row| key(&Columns::of(row))).collect::<Result<_, _>>()?;
            self.advance_announcements(lease, &keys).await?;
            match keys.get(MAX_ANNOUNCEMENTS - 1) {
                Some((_, last)) => after = *last,
                None => return Ok(()),
            }
        }
    }

    /// The oldest [`MAX_ANNOUNCEMENTS`] outdated rows, or none if the lease is lost. `has_message`
    /// selects the rows with or without a Slack message of their own.
    pub async fn outdated_announcements(
        &self,
        lease: &EndpointLease,
        has_message: Option<bool>,
    ) -> Result<Vec<Outdated>, StoreError> {
        let parameters: [&(dyn ToSql + Sync); 3] = [&lease.endpoint, &lease.id, &has_message];
        let rows = self.store.reading_connection().await?.rows(OUTDATED, &parameters).await?;
        rows.iter().map(outdated).collect()
    }

    /// What the Slack app has posted about those of the requests that have a row.
    pub async fn posts(
        &self,
        lease: &EndpointLease,
        keys: &[ApprovalKey],
    ) -> Result<HashMap<Uuid, Post>, StoreError> {
        let (namespaces, ids) = namespaces_and_ids(keys);
        let parameters: [&(dyn ToSql + Sync); 3] = [&lease.endpoint, &namespaces, &ids];
        let rows = self.store.reading_connection().await?.rows(POSTS, &parameters).await?;

        let mut posts = HashMap::new();
        for columns in rows.iter().map(Columns::of) {
            let id = columns.get("id")?;
            let revision = columns.get("posted_revision")?;
            posts.insert(id, Post { revision, message: message_address(&columns)? });
        }
        Ok(posts)
    }

    /// The sequence ids of the ntfy notifications that include a pending request.
    pub async fn needed_notifications(
        &self,
        lease: &EndpointLease,
    ) -> Result<HashSet<Uuid>, StoreError> {
        let connection = self.store.reading_connection().await?;
        let rows = connection.rows(NEEDED_NOTIFICATIONS, &[&lease.endpoint]).await?;
        rows.iter().map(|row| Columns::of(row).get("id")).collect()
    }

    /// Records that Slack has accepted a post, even if the lease is lost. `message` is set if the
    /// post is the request's own message.
    pub async fn record_posted(
        &self,
        lease: &EndpointLease,
        shown: &[Shown],
        message: Option<&MessageAddress>,
    ) -> Result<(), StoreError> {
        let (namespaces, ids) = namespaces_and_ids(shown.iter().map(|one| &one.key));
        let parameters: [&(dyn ToSql + Sync); 6] = [
            &lease.endpoint,
            &namespaces,
            &ids,
            &column(shown, |one| one.revision),
            &message.map(|message| &message.channel),
            &message.map(|message| &message.id),
        ];
        self.write_announcements(lease, false, RECORD_POSTED, &parameters).await.map(drop)
    }

    /// Records what people see now, even if the lease is lost. If that has replaced a newer update
    /// from another server, the row is outdated again, and so gets corrected.
    pub async fn record_shown(
        &self,
        lease: &EndpointLease,
        shown: &[Shown],
    ) -> Result<(), StoreError> {
        if shown.is_empty() {
            return Ok(());
        }

        let (namespaces, ids) = namespaces_and_ids(shown.iter().map(|one| &one.key));
        let parameters: [&(dyn ToSql + Sync); 5] = [
            &lease.endpoint,
            &namespaces,
            &ids,
            &column(shown, |one| one.revision),
            &column(shown, |one| one.stage.as_str()),
        ];
        self.write_announcements(lease, false, RECORD_SHOWN, &parameters).await.map(drop)
    }

    /// Marks the channel's own messages about pending requests as outdated, so that they are edited
    /// without a new event.
    pub async fn outdate_pending_messages(&self, lease: &EndpointLease) -> Result<(), StoreError> {
        self.write_announcements(lease, true, OUTDATE_PENDING, &[&lease.endpoint]).await.map(drop)
    }

    /// Records that a request's Slack message cannot be updated, so that it gets follow-ups.
    pub async fn forget_message(
        &self,
        lease: &EndpointLease,
        (namespace, id): &ApprovalKey,
    ) -> Result<(), StoreError> {
        let parameters: [&(dyn ToSql + Sync); 3] = [&lease.endpoint, &namespace.as_str(), id];
        self.write_announcements(lease, false, FORGET_MESSAGE, &parameters).await.map(drop)
    }

    /// Returns how many rows have changed, or `None` if the statement needs a lease that is lost.
    async fn write_announcements(
        &self,
        lease: &EndpointLease,
        needs_lease: bool,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Option<u64>, StoreError> {
        let tx = self.store.begin().await?;
        let locked = tx.rows(LOCK_ENDPOINT, &[&lease.endpoint]).await?;
        let holder: Option<Uuid> =
            locked.first().map(|row| Columns::of(row).get("holder")).transpose()?;
        if needs_lease && holder != Some(lease.id) {
            tx.rollback().await?;
            return Ok(None);
        }

        // Not cached: a plan that was made for an empty table would read all the endpoint's rows.
        let changed = tx.with_timeout(tx.execute(statement, parameters)).await?;
        if changed == 0 {
            tx.rollback().await?;
        } else {
            tx.commit().await?;
        }
        Ok(Some(changed))
    }
}

impl Store {
    /// Deletes up to [`MAX_ANNOUNCEMENTS`] rows whose requests ended more than 30 days ago, and
    /// returns their number.
    pub async fn delete_old_announcements(&self) -> Result<u64, StoreError> {
        let tx = self.begin_pruning().await?;
        let deleted = tx.with_timeout(tx.execute(DELETE_OLD, &[])).await?;
        end_pruning(tx, deleted.cast_signed()).await
    }
}

fn key(columns: &Columns<'_>) -> Result<ApprovalKey, StoreError> {
    Ok((columns.parse("namespace", Namespace::parse)?, columns.get("approval_id")?))
}

fn message_address(columns: &Columns<'_>) -> Result<Option<MessageAddress>, StoreError> {
    let channel: Option<String> = columns.get("channel")?;
    let id: Option<String> = columns.get("message_id")?;
    Ok(channel.zip(id).map(|(channel, id)| MessageAddress { channel, id }))
}

fn outdated(row: &Row) -> Result<Outdated, StoreError> {
    let columns = Columns::of(row);
    let latest = Shown {
        key: key(&columns)?,
        revision: columns.get("revision")?,
        stage: columns.parse("stage", str::parse::<Stage>)?,
    };
    let previous_batch_id: Option<Uuid> = columns.get("previous_batch_id")?;
    let floor_tag: Option<i64> = columns.get("floor_tag")?;
    let previous_tag = previous_batch_id.map(tag).or(floor_tag).unwrap_or_default();
    Ok(Outdated {
        after: Position { revision: latest.revision - 1, tag: previous_tag },
        latest,
        shown_stage: columns.parse("shown_stage", str::parse::<Stage>)?,
        recipient: columns.get("recipient")?,
        message: message_address(&columns)?,
        sequence_ids: columns.get("sequence_ids")?,
    })
}
