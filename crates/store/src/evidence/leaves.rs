//! Reads events in the form in which their leaves encode them, borrowing from the rows.

use std::borrow::Cow;

use approval_core::{
    approval::{Approval, Decision, EventKind, OperationResult, State, signature::Signature},
    evidence::{
        audit::{StoredEvent, StoredPlainEvent},
        leaf::{
            Hex, Leaf, LeafFormat, LeafTerms, PlainLeaf, Private, PrivateRequest, StoredVerdict,
        },
        tree::Hash,
    },
};
use serde::Deserialize;
use tokio_postgres::{
    Row,
    types::{FromSql, Json, Type, accepts},
};
use uuid::Uuid;

use crate::{StoreError, approvals::columns, client::rows::Columns};

/// The events of the approvals in a range of ids.
pub(crate) const EVENTS: &str = "-- events_to_check(): by approval
SELECT e.revision, e.approval_id, e.salt, e.private_hash, e.leaf_hash, coalesce(e.parent_id, e.moved_from, e.move_paths::text, e.stop_id::text, e.requester, e.budget_use::text, e.stop_aliases::text), e.type, e.workspace_id, e.version, e.state, e.verdicts, e.expire_time,
    e.decide_time, e.consume_time, e.consumed_by, e.cooldown_end, e.result, e.actor, e.note, e.passkeys, e.event_time, e.stale_time, e.cancellation, e.batch_id
FROM approval_authority.events AS e
WHERE e.namespace = $1 AND e.approval_id >= $2 AND e.approval_id <= $3
ORDER BY e.namespace, e.approval_id, e.version";

/// The columns of `events AS e` that `plain_event` reads.
macro_rules! plain_columns {
    () => {
        "e.revision, e.type, e.workspace_id, e.parent_id, e.moved_from, e.stop_id, e.requester, e.budget_use, e.stop_aliases, e.note, e.passkeys, e.event_time, e.actor, e.batch_id,
    e.salt, e.private_hash, e.leaf_hash,
    num_nonnulls(e.version, e.state, e.verdicts, e.expire_time, e.decide_time, e.consume_time, e.consumed_by, e.cooldown_end, e.result,
        e.stale_time, e.cancellation)"
    };
}

/// The events without an approval. The same index finds them.
pub(super) const PLAIN_EVENTS: &str = concat!(
    "-- plain_events_to_check()
SELECT ",
    plain_columns!(),
    "
FROM approval_authority.events AS e WHERE e.namespace = $1 AND e.approval_id IS NULL"
);

pub(crate) const USE_EVENT: &str = concat!(
    "-- event_of_use()
SELECT ",
    plain_columns!(),
    "
FROM approval_authority.events AS e WHERE e.namespace = $1 AND e.revision = (
    SELECT u.revision FROM approval_authority.budget_uses AS u WHERE u.namespace = $1 AND u.id = $2)"
);

/// Approvals from a given id onwards.
pub(crate) const APPROVALS: &str = concat!(
    "-- approvals_to_check(): by id
SELECT ",
    columns::request!("a."),
    ", ",
    columns::status!("a."),
    "
FROM approval_authority.approvals AS a
WHERE a.namespace = $1 AND a.id >= $2 ORDER BY a.namespace, a.id LIMIT $3"
);

/// A time as microseconds since 1970.
pub(crate) struct Microseconds(pub(crate) i64);

impl<'a> FromSql<'a> for Microseconds {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        // PostgreSQL counts from 2000.
        Ok(Self(i64::from_be_bytes(raw.try_into()?) + 946_684_800_000_000))
    }

    accepts!(TIMESTAMPTZ);
}

fn time(columns: &mut Columns<'_>) -> Result<i64, StoreError> {
    columns.next().map(|Microseconds(time)| time)
}

fn optional_time(columns: &mut Columns<'_>) -> Result<Option<i64>, StoreError> {
    columns.next::<Option<Microseconds>>().map(|time| time.map(|Microseconds(time)| time))
}

fn text<'a>(columns: &mut Columns<'a>) -> Result<Cow<'a, str>, StoreError> {
    columns.next().map(Cow::Borrowed)
}

fn optional_text<'a>(columns: &mut Columns<'a>) -> Result<Option<Cow<'a, str>>, StoreError> {
    columns.next::<Option<&str>>().map(|text| text.map(Cow::Borrowed))
}

/// Reads a 32-byte hash.
fn hash(columns: &mut Columns<'_>) -> Result<Option<Hash>, StoreError> {
    let hash: Option<&[u8]> = columns.next()?;
    hash.map(Hash::try_from).transpose().map_err(StoreError::corrupt)
}

fn count(columns: &mut Columns<'_>) -> Result<u32, StoreError> {
    columns.next::<i32>().map(i32::cast_unsigned)
}

/// A verdict as stored in the database.
#[derive(Deserialize)]
struct JsonVerdict<'a> {
    #[serde(borrow)]
    approver: Cow<'a, str>,
    alias: Option<Cow<'a, str>>,
    decision: Decision,
    #[serde(borrow)]
    reason: Cow<'a, str>,
    time: jiff::Timestamp,
    #[serde(borrow, default)]
    path: Vec<Cow<'a, str>>,
    #[serde(borrow, default)]
    groups: Vec<Cow<'a, str>>,
    #[serde(default)]
    passkeys: Vec<Uuid>,
    signature: Option<Box<Signature>>,
}

impl<'a> From<JsonVerdict<'a>> for StoredVerdict<'a> {
    fn from(verdict: JsonVerdict<'a>) -> Self {
        Self {
            approver: verdict.approver,
            approver_alias: verdict.alias,
            decision: verdict.decision,
            reason: verdict.reason,
            verdict_time: verdict.time.as_microsecond(),
            path: verdict.path,
            groups: verdict.groups,
            passkeys: verdict.passkeys,
            signature: verdict.signature,
        }
    }
}

fn verdicts<'a>(columns: &mut Columns<'a>) -> Result<Vec<StoredVerdict<'a>>, StoreError> {
    let Json(verdicts): Json<Vec<JsonVerdict<'_>>> = columns.next()?;
    Ok(verdicts.into_iter().map(StoredVerdict::from).collect())
}

/// Reads a row of `APPROVALS`.
pub(crate) fn approval(row: &Row) -> Result<Approval, StoreError> {
    columns::approval(&mut Columns::of(row))
}

/// Reads a row of `EVENTS`. Its approval has the request and the idempotency key.
pub(crate) fn event<'a>(
    row: &'a Row,
    approval: Option<&'a Approval>,
) -> Result<StoredEvent<'a>, StoreError> {
    let columns = &mut Columns::of(row);
    let revision = columns.next::<i64>()?.cast_unsigned();
    let approval_id = columns.next()?;
    let salt = hash(columns)?;
    let private_hash = hash(columns)?;
    let leaf_hash = hash(columns)?;
    if columns.next::<Option<&str>>()?.is_some() {
        return Err(StoreError::corrupt("the parent of a workspace in the event of an approval"));
    }
    let r#type = columns.name(str::parse::<EventKind>)?;
    let workspace_id = text(columns)?;
    let version = count(columns)?;
    let state = columns.name(str::parse::<State>)?;
    let verdicts = verdicts(columns)?;
    let expire_time = time(columns)?;
    let decide_time = optional_time(columns)?;
    let consume_time = optional_time(columns)?;
    let consumed_by = optional_text(columns)?;
    let cooldown_end = optional_time(columns)?;
    let result = columns.optional_name(str::parse::<OperationResult>)?;
    let actor = optional_text(columns)?;
    let note = optional_text(columns)?;
    let passkeys: Option<Json<Vec<Uuid>>> = columns.next()?;
    let event_time = time(columns)?;
    let first = approval.filter(|_| r#type == EventKind::Requested);
    let leaf = Leaf {
        format: LeafFormat,
        r#type,
        approval_id,
        version,
        state,
        workspace_id,
        event_time,
        expire_time,
        decide_time,
        consume_time,
        cooldown_end,
        result,
        stale_time: optional_time(columns)?,
        cancellation: columns.next::<Option<Json<_>>>()?.map(|Json(cause)| cause),
        batch_id: columns.next()?,
        request: first.map(|approval| LeafTerms::from(&*approval.request)),
        private: Hex::default(),
    };
    let private = Private {
        salt: salt.map(Hex),
        actor,
        note,
        passkeys: passkeys.map(|Json(ids)| ids).unwrap_or_default(),
        consumed_by,
        consumed_key: approval
            .filter(|_| r#type == EventKind::Consumed)
            .and_then(|approval| approval.status.consumption.as_ref()?.key.as_ref())
            .map(|key| key.as_str().into()),
        verdicts,
        request: first.map(|approval| PrivateRequest::from(&*approval.request)),
    };
    Ok(StoredEvent { revision, leaf, private, private_hash, leaf_hash })
}

/// Reads a row of `PLAIN_EVENTS` or `USE_EVENT`.
pub(crate) fn plain_event(row: &Row) -> Result<StoredPlainEvent<'_>, StoreError> {
    let columns = &mut Columns::of(row);
    let revision = columns.next::<i64>()?.cast_unsigned();
    let leaf = PlainLeaf {
        format: LeafFormat,
        r#type: columns.next()?,
        workspace_id: columns.next()?,
        parent_id: columns.next()?,
        moved_from: columns.next()?,
        stop_id: columns.next()?,
        requester: columns.next()?,
        budget_use: columns.next::<Option<Json<_>>>()?.map(|Json(used)| used),
        stop_aliases: columns.next::<Option<Json<_>>>()?.map(|Json(aliases)| aliases),
        note: columns.next()?,
        passkeys: columns.next::<Option<Json<_>>>()?.map(|Json(ids)| ids),
        event_time: columns.next()?,
        actor: columns.next()?,
        batch_id: columns.next()?,
    };
    let salt = hash(columns)?;
    let private_hash = hash(columns)?;
    let leaf_hash = hash(columns)?;
    match columns.next::<i32>()? {
        0 => Ok(StoredPlainEvent { revision, leaf, salt, private_hash, leaf_hash }),
        _ => Err(StoreError::corrupt("columns of an approval in the event of a workspace")),
    }
}
