//! Reads events in the form in which their leaves encode them, borrowing from the rows.

use std::{borrow::Cow, sync::LazyLock};

use approval_core::approval::{
    Approval, CancelCause, Decision, EventKind, OperationResult, State, signature::Signature,
};
use approval_evidence::{
    audit::{StoredEvent, StoredPlainEvent},
    leaf::{Hex, Leaf, LeafFormat, LeafTerms, PlainLeaf, Private, PrivateRequest, StoredVerdict},
    tree::Hash,
};
use serde::Deserialize;
use tokio_postgres::{
    Row,
    types::{FromSql, Json, Type, accepts},
};
use uuid::Uuid;

use crate::{
    StoreError,
    approvals::{columns, decode},
    client::rows::Columns,
    log::{self, columns::Group},
};

/// The events of the approvals in a range of ids.
pub(crate) static EVENTS: LazyLock<String> = LazyLock::new(|| {
    let columns = leaf_columns(Group::Approval, Group::NonApproval);
    format!(
        "\
SELECT /* events_to_check() */ {columns}
FROM approval_authority.events AS e
WHERE e.namespace = $1 AND e.approval_id >= $2 AND e.approval_id <= $3
ORDER BY e.namespace, e.approval_id, e.version"
    )
});

/// The events without an approval. The same index finds them.
pub(crate) static PLAIN_EVENTS: LazyLock<String> = LazyLock::new(|| {
    let columns = leaf_columns(Group::NonApproval, Group::Approval);
    format!(
        "\
SELECT /* plain_events_to_check() */ {columns}
FROM approval_authority.events AS e WHERE e.namespace = $1 AND e.approval_id IS NULL"
    )
});

pub(crate) static PLAIN_EVENTS_BETWEEN: LazyLock<String> = LazyLock::new(|| {
    let columns = leaf_columns(Group::NonApproval, Group::Approval);
    format!(
        "\
SELECT /* plain_events_to_erase() */ {columns}
FROM approval_authority.events AS e
WHERE e.namespace = $1 AND e.revision BETWEEN $2 AND $3 AND e.state IS NULL"
    )
});

pub(crate) static USE_EVENT: LazyLock<String> = LazyLock::new(|| {
    let columns = leaf_columns(Group::NonApproval, Group::Approval);
    format!(
        "\
SELECT /* event_of_use() */ {columns}
FROM approval_authority.events AS e
WHERE e.namespace = $1 AND e.revision = (
    SELECT u.revision FROM approval_authority.budget_uses AS u WHERE u.namespace = $1 AND u.id = $2
)"
    )
});

/// The columns of one kind of event. Its leaf does not cover those of the other kind, so they must
/// be empty: see [`check_no_stray_column`].
fn leaf_columns(own: Group, other: Group) -> String {
    let covered = log::columns::list(&[Group::Position, Group::Proof, Group::Common, own]);
    let stray = log::columns::first_non_null_column(other);
    format!("{covered}, e.private_hash, {stray} AS stray_column")
}

fn check_no_stray_column(columns: &Columns<'_>) -> Result<(), StoreError> {
    match columns.get::<Option<&str>>("stray_column")? {
        None => Ok(()),
        Some(name) => Err(StoreError::corrupt(format!("{name} is set in an event that has none"))),
    }
}

/// Approvals from a given id onwards.
pub(crate) static APPROVALS: LazyLock<String> = LazyLock::new(|| {
    let approval = columns::all();
    format!(
        "\
SELECT /* approvals_to_check() */ {approval}
FROM approval_authority.approvals AS a
WHERE a.namespace = $1 AND a.id >= $2 ORDER BY a.namespace, a.id LIMIT $3"
    )
});

/// A time as microseconds since 1970.
pub(crate) struct Microseconds(pub(crate) i64);

impl<'a> FromSql<'a> for Microseconds {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        // PostgreSQL counts from 2000.
        let time = i64::from_be_bytes(raw.try_into()?).checked_add(946_684_800_000_000);
        Ok(Self(time.ok_or("the time is out of range")?))
    }

    accepts!(TIMESTAMPTZ);
}

fn time(columns: &Columns<'_>, name: &str) -> Result<i64, StoreError> {
    columns.get(name).map(|Microseconds(time)| time)
}

fn optional_time(columns: &Columns<'_>, name: &str) -> Result<Option<i64>, StoreError> {
    columns.get::<Option<Microseconds>>(name).map(|time| time.map(|Microseconds(time)| time))
}

fn text<'a>(columns: &Columns<'a>, name: &str) -> Result<Cow<'a, str>, StoreError> {
    columns.get(name).map(Cow::Borrowed)
}

fn optional_text<'a>(
    columns: &Columns<'a>,
    name: &str,
) -> Result<Option<Cow<'a, str>>, StoreError> {
    columns.get::<Option<&str>>(name).map(|text| text.map(Cow::Borrowed))
}

/// Reads a 32-byte hash.
fn hash(columns: &Columns<'_>, name: &str) -> Result<Option<Hash>, StoreError> {
    let hash: Option<&[u8]> = columns.get(name)?;
    hash.map(Hash::try_from).transpose().map_err(StoreError::corrupt)
}

fn count(columns: &Columns<'_>, name: &str) -> Result<u32, StoreError> {
    columns.get::<i32>(name).map(i32::cast_unsigned)
}

/// A verdict as stored in the database.
#[derive(Deserialize)]
struct JsonVerdict<'a> {
    #[serde(borrow)]
    approver: Cow<'a, str>,
    alias: Option<Cow<'a, str>>,
    decision: Decision,
    #[serde(default)]
    allow_retry: bool,
    #[serde(default)]
    by_reviewer: bool,
    #[serde(borrow)]
    reason: Cow<'a, str>,
    time: jiff::Timestamp,
    role_workspace: Option<Cow<'a, str>>,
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
            allow_retry: verdict.allow_retry,
            by_reviewer: verdict.by_reviewer,
            reason: verdict.reason,
            verdict_time: verdict.time.as_microsecond(),
            role_workspace: verdict.role_workspace,
            groups: verdict.groups,
            passkeys: verdict.passkeys,
            signature: verdict.signature,
        }
    }
}

fn verdicts<'a>(columns: &Columns<'a>) -> Result<Vec<StoredVerdict<'a>>, StoreError> {
    let Json(verdicts): Json<Vec<JsonVerdict<'_>>> = columns.get("verdicts")?;
    Ok(verdicts.into_iter().map(StoredVerdict::from).collect())
}

/// Reads a row of `APPROVALS`.
pub(crate) fn approval(row: &Row) -> Result<Approval, StoreError> {
    decode::approval(&Columns::of(row))
}

/// Reads a row of `EVENTS`. Its approval has the request and the idempotency key.
pub(crate) fn event<'a>(
    row: &'a Row,
    approval: Option<&'a Approval>,
) -> Result<StoredEvent<'a>, StoreError> {
    let columns = &Columns::of(row);
    let revision = columns.get::<i64>("revision")?.cast_unsigned();
    let approval_id = columns.get("approval_id")?;
    let salt = hash(columns, "salt")?;
    let private_hash = hash(columns, "private_hash")?;
    let leaf_hash = hash(columns, "leaf_hash")?;
    check_no_stray_column(columns)?;

    let r#type = columns.parse("type", str::parse::<EventKind>)?;
    let workspace_id = text(columns, "workspace_id")?;
    let version = count(columns, "version")?;
    let state = columns.parse("state", str::parse::<State>)?;
    let verdicts = verdicts(columns)?;
    let expire_time = time(columns, "expire_time")?;
    let decide_time = optional_time(columns, "decide_time")?;
    let consume_time = optional_time(columns, "consume_time")?;
    let consumed_by = optional_text(columns, "consumed_by")?;
    let cooldown_end = optional_time(columns, "cooldown_end")?;
    let result = columns.parse_optional("result", str::parse::<OperationResult>)?;
    let actor = optional_text(columns, "actor")?;
    let note = optional_text(columns, "note")?;
    let passkeys: Option<Json<Vec<Uuid>>> = columns.get("passkeys")?;
    let event_time = time(columns, "event_time")?;
    let stale_time = optional_time(columns, "stale_time")?;

    let cancellation = decode::cancellation(columns)?;
    if cancellation == Some(CancelCause::Unknown) {
        return Err(if r#type == EventKind::Cancelled {
            StoreError::NeedsNewerVersion { revision }
        } else {
            StoreError::corrupt("a cancellation cause in an event that cancels nothing")
        });
    }

    let first = if r#type == EventKind::Requested { approval } else { None };
    let consumed = if r#type == EventKind::Consumed { approval } else { None };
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
        stale_time,
        cancellation,
        batch_id: columns.get("batch_id")?,
        request: first.map(|approval| LeafTerms::from(&*approval.request)),
        private: Hex::default(),
    };

    let private = Private {
        salt: salt.map(Hex),
        actor,
        actor_alias: optional_text(columns, "actor_alias")?,
        note,
        passkeys: passkeys.map(|Json(ids)| ids).unwrap_or_default(),
        consumed_by,
        consumed_key: consumed
            .and_then(|approval| approval.status.consumption.as_ref()?.key.as_ref())
            .map(|key| key.as_str().into()),
        verdicts,
        request: first.map(|approval| PrivateRequest::from(&*approval.request)),
    };

    Ok(StoredEvent { revision, leaf, private, private_hash, leaf_hash })
}

/// Reads a row of `PLAIN_EVENTS`, `PLAIN_EVENTS_BETWEEN` or `USE_EVENT`.
pub(crate) fn plain_event(row: &Row) -> Result<StoredPlainEvent<'_>, StoreError> {
    let columns = &Columns::of(row);
    let revision = columns.get::<i64>("revision")?.cast_unsigned();
    let leaf = PlainLeaf {
        format: LeafFormat,
        r#type: columns.get("type")?,
        workspace_id: columns.get("workspace_id")?,
        parent_id: columns.get("parent_id")?,
        moved_from: columns.get("moved_from")?,
        tags: columns.optional_json("tags")?,
        stop_id: columns.get("stop_id")?,
        requester: columns.get("requester")?,
        budget_use: columns.optional_json("budget_use")?,
        stop_aliases: columns.optional_json("stop_aliases")?,
        is_merged_stop: columns.get("is_merged_stop")?,
        note: columns.get("note")?,
        passkeys: columns.optional_json("passkeys")?,
        event_time: columns.get("event_time")?,
        actor: columns.get("actor")?,
        actor_alias: columns.get("actor_alias")?,
        batch_id: columns.get("batch_id")?,
    };
    let salt = hash(columns, "salt")?;
    let private_hash = hash(columns, "private_hash")?;
    let leaf_hash = hash(columns, "leaf_hash")?;
    check_no_stray_column(columns)?;
    Ok(StoredPlainEvent { revision, leaf, salt, private_hash, leaf_hash })
}
