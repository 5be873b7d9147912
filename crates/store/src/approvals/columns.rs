//! The columns of `approvals`. The statements that read or write a complete approval derive their
//! lists and parameters from [`COLUMNS`]. [`super::decode`] reads the resulting rows.

use std::{collections::BTreeMap, sync::LazyLock};

use approval_api::{
    digest::RequestHash,
    names::{Alias, OnBehalfOf, WorkspaceId},
};
use approval_core::approval::{
    Approval, OperationResult, PartialApproval, Verdict, people::ClaimedNames, series::SeriesHash,
};
use tokio_postgres::{Statement, types::Json};

use crate::client::{
    arity::Arity,
    rows::{Array, array, column, milliseconds},
    write::Write,
};

/// Turns a function of one approval into a function that builds the column for all approvals.
macro_rules! each {
    (|$approval:ident| $value:expr) => {
        |approvals| array(approvals, |&$approval| $value)
    };
}

/// Each entry has the column's name, its SQL type, and how to get its value from an approval `a`.
///
/// - Inserts write all `request` columns, and the `status` columns marked `inserted`.
/// - Updates write only `status` columns.
/// - Partial reads return all `status` columns, and the `request` columns marked `in_partial`.
static COLUMNS: &[Column] = &[
    request("id", "uuid", each!(|a| a.request.id)).in_partial(),
    request("namespace", "text", each!(|a| a.request.namespace.as_str())).in_partial(),
    request("workspace_id", "text", each!(|a| a.request.operation.workspace_id.as_str()))
        .in_partial(),
    request("action", "text", each!(|a| a.request.operation.action.as_str())).in_partial(),
    request("context", "text", each!(|a| a.request.operation.context.as_str())),
    request("request_hash", "bytea", each!(|a| bytes(&a.request.operation.request_hash)))
        .in_partial(),
    request("denial_hash", "bytea", each!(|a| a.request.operation.own_denial_hash().map(bytes)))
        .in_partial(),
    request("display_digest", "text", each!(|a| a.request.operation.display_digest.as_deref())),
    request("requested_by", "text", each!(|a| a.request.operation.requested_by.as_str()))
        .in_partial(),
    request(
        "on_behalf_of",
        "text",
        each!(|a| a.request.operation.on_behalf_of.as_ref().map_or("", OnBehalfOf::as_str)),
    )
    .in_partial(),
    request(
        "requester_alias",
        "text",
        each!(|a| a.request.requester_alias.as_ref().map(Alias::as_str)),
    )
    .in_partial(),
    request("requester_names", "jsonb", each!(|a| claimed_names(&a.request.requester_names)))
        .in_partial(),
    request("reason", "text", each!(|a| a.request.reason.as_str())),
    request("approvals_required", "integer", each!(|a| a.request.approvals_required.cast_signed())),
    request("approved_ttl_ms", "bigint", each!(|a| milliseconds(a.request.approved_ttl))),
    request("deny_cooldown_ms", "bigint", each!(|a| milliseconds(a.request.deny_cooldown))),
    request(
        "escalate_after_ms",
        "jsonb",
        each!(|a| Json(column(&a.request.escalate_after, |delay| milliseconds(*delay)))),
    ),
    request("self_approval", "boolean", each!(|a| a.request.self_approval)),
    request("needs_confirmation", "boolean", each!(|a| a.request.needs_confirmation)),
    request("reviewable", "boolean", each!(|a| a.request.is_reviewable)),
    request("policy_digest", "text", each!(|a| &*a.request.policy_digest)),
    request("create_time", "timestamptz", each!(|a| a.request.create_time)).in_partial(),
    request("approvers_from", "jsonb", each!(|a| Json(&*a.request.approvers_from))),
    request(
        "tags",
        "jsonb",
        each!(|a| (!a.request.tags.is_empty()).then_some(Json(&a.request.tags))),
    ),
    request("condition", "text", each!(|a| a.request.condition.as_deref())),
    request("series_hash", "bytea", each!(|a| a.request.series.as_ref().map(series_bytes)))
        .in_partial(),
    request("budget_excess", "jsonb", each!(|a| a.request.excess.as_ref().map(Json))).in_partial(),
    request("first_request_time", "timestamptz", each!(|a| a.request.first_request_time))
        .in_partial(),
    status("state", "text", InEvents::Copied, each!(|a| a.status.state.as_str())).inserted(),
    status("version", "integer", InEvents::Copied, each!(|a| a.status.version.cast_signed()))
        .inserted(),
    status("verdicts", "jsonb", InEvents::Copied, each!(|a| Json(&a.status.verdicts))),
    status(
        "approver_names",
        "jsonb",
        InEvents::Current,
        each!(|a| approver_names(&a.status.verdicts)),
    ),
    Column {
        is_in_partial: false,
        ..status(
            "additional_reasons",
            "jsonb",
            InEvents::Current,
            each!(|a| a.additional_reasons().map(Json)),
        )
    },
    status("expire_time", "timestamptz", InEvents::Copied, each!(|a| a.status.expire_time))
        .inserted(),
    status("decide_time", "timestamptz", InEvents::Copied, each!(|a| a.status.decide_time)),
    status(
        "consume_time",
        "timestamptz",
        InEvents::Copied,
        each!(|a| Some(a.status.consumption.as_ref()?.time)),
    ),
    status(
        "consumed_by",
        "text",
        InEvents::Copied,
        each!(|a| Some(a.status.consumption.as_ref()?.by.as_str())),
    ),
    status(
        "consumed_key",
        "text",
        InEvents::Missing,
        each!(|a| Some(a.status.consumption.as_ref()?.key.as_ref()?.as_str())),
    ),
    status("cooldown_end", "timestamptz", InEvents::Copied, each!(|a| a.status.cooldown_end)),
    status(
        "result",
        "text",
        InEvents::Copied,
        each!(|a| a.status.result.map(OperationResult::as_str)),
    ),
    status(
        "close_time",
        "timestamptz",
        InEvents::IfClosed("event_time"),
        each!(|a| Some(a.status.closing.as_ref()?.time)),
    ),
    status(
        "closed_by",
        "text",
        InEvents::IfClosed("actor"),
        each!(|a| Some(a.status.closing.as_ref()?.by.as_ref()?.as_str())),
    ),
    status(
        "closed_by_alias",
        "text",
        InEvents::IfClosed("actor_alias"),
        each!(|a| Some(a.status.closing.as_ref()?.alias.as_ref()?.as_str())),
    ),
    status(
        "close_reason",
        "text",
        InEvents::IfClosed("note"),
        each!(|a| Some(a.status.closing.as_ref()?.reason.as_ref()?.as_str())),
    ),
    status("cancellation", "jsonb", InEvents::Copied, each!(|a| a.status.cancellation().map(Json))),
    status(
        "escalated_to",
        "text",
        InEvents::Missing,
        each!(|a| a.status.escalated_to.as_ref().map(WorkspaceId::as_str)),
    )
    .inserted(),
    status("escalate_time", "timestamptz", InEvents::Missing, each!(|a| a.status.escalate_time))
        .inserted(),
    status("stale_time", "timestamptz", InEvents::Copied, each!(|a| a.status.stale_time))
        .inserted(),
    // Only `erase` writes it.
    Column { is_inserted: false, ..request("erase_time", "timestamptz", each!(|a| a.erase_time)) },
];

struct Column {
    name: &'static str,
    sql_type: &'static str,
    /// Whether `INSERT` writes the column. If not, a new approval gets the column's default, and
    /// `grants.sql` does not let the service insert another value.
    is_inserted: bool,
    /// Whether every [`PartialApproval`] has the column. If not, `UPDATE` takes null to mean "keep
    /// the stored value".
    is_in_partial: bool,
    in_events: InEvents,
    values: Values,
}

/// Where a column's value comes from when [`after_event`] reads an approval as it was after an
/// event.
#[derive(Clone, Copy, PartialEq)]
enum InEvents {
    /// The value comes from the approval as it is now.
    Current,
    /// The value comes from the column of the same name in `events`. See `log/columns.rs`.
    Copied,
    /// The value comes from this column of `events`, if the approval expired or was withdrawn,
    /// revoked or cancelled.
    IfClosed(&'static str),
    /// Nowhere: the value is null.
    Missing,
}

/// Builds a column's parameter for `unnest`, with one element for each approval.
#[derive(Clone, Copy)]
enum Values {
    /// No event changes the column, so it is written only for a new approval, which is whole.
    Request(ArrayOf<Approval>),
    Status(ArrayOf<PartialApproval>),
}

type ArrayOf<A> = for<'a> fn(&[&'a A]) -> Array<'a>;

/// A column that no event changes.
const fn request(name: &'static str, sql_type: &'static str, values: ArrayOf<Approval>) -> Column {
    Column {
        name,
        sql_type,
        is_inserted: true,
        is_in_partial: false,
        in_events: InEvents::Current,
        values: Values::Request(values),
    }
}

/// A column that events change.
const fn status(
    name: &'static str,
    sql_type: &'static str,
    in_events: InEvents,
    values: ArrayOf<PartialApproval>,
) -> Column {
    let values = Values::Status(values);
    Column { name, sql_type, is_inserted: false, is_in_partial: true, in_events, values }
}

impl Column {
    const fn inserted(self) -> Self {
        Self { is_inserted: true, ..self }
    }

    const fn in_partial(self) -> Self {
        Self { is_in_partial: true, ..self }
    }
}

/// Null if there are none.
pub(crate) fn claimed_names(names: &ClaimedNames) -> Option<Json<&ClaimedNames>> {
    if names.is_empty() { None } else { Some(Json(names)) }
}

/// The claimed names of each approver who has some. Null if nobody has.
fn approver_names(verdicts: &[Verdict]) -> Option<Json<BTreeMap<&str, &ClaimedNames>>> {
    let with_names = verdicts.iter().filter(|verdict| !verdict.claimed_names.is_empty());
    let names: BTreeMap<_, _> =
        with_names.map(|verdict| (verdict.approver.as_str(), &verdict.claimed_names)).collect();
    if names.is_empty() { None } else { Some(Json(names)) }
}

fn series_bytes(hash: &SeriesHash) -> &[u8] {
    hash.as_bytes()
}

fn bytes(hash: &RequestHash) -> &[u8] {
    hash.as_bytes()
}

fn inserted() -> impl Iterator<Item = &'static Column> {
    COLUMNS.iter().filter(|column| column.is_inserted)
}

fn updated() -> impl Iterator<Item = &'static Column> {
    COLUMNS.iter().filter(|column| matches!(column.values, Values::Status(_)))
}

fn names(prefix: &str, columns: impl Iterator<Item = &'static Column>) -> String {
    Vec::from_iter(columns.map(|column| format!("{prefix}{}", column.name))).join(", ")
}

/// All columns of `approvals AS a`.
pub(crate) fn all() -> String {
    names("a.", COLUMNS.iter())
}

/// The columns of `approvals AS a` that [`decode::partial`](super::decode::partial) needs.
pub(crate) fn partial() -> String {
    names("a.", COLUMNS.iter().filter(|column| column.is_in_partial))
}

/// The columns of `approvals AS a` that [`after_event`] needs.
pub(crate) fn beside_event() -> String {
    names("a.", COLUMNS.iter().filter(|column| column.in_events == InEvents::Current))
}

/// All columns as they were after an event, from `events AS e` and `approvals AS a`, followed by
/// [`series_status`].
///
/// `last_run` is the series' latest run as of now. It is left out if it happened after the event
/// and the event does not mark the request as stale. Otherwise an approver would see the newer run
/// without the warning that the request is stale.
pub(crate) fn after_event() -> String {
    const IS_CLOSED: &str = "e.state IN ('EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED')";
    const SHOWS_RUN: &str =
        "e.stale_time IS NOT NULL OR (s.last_run ->> 'time')::timestamptz < e.event_time";
    let mut list = column(COLUMNS, |Column { name, sql_type, in_events, .. }| match in_events {
        InEvents::Current => format!("a.{name}"),
        InEvents::Copied => format!("e.{name}"),
        InEvents::IfClosed(own) => format!("CASE WHEN {IS_CLOSED} THEN e.{own} END AS {name}"),
        InEvents::Missing => format!("NULL::{sql_type} AS {name}"),
    });
    list.push(series_status("e.state", SHOWS_RUN));
    list.join(", ")
}

/// The last run in the series of `approvals AS a`, if the approval is open and `shows_run` holds.
/// It is read in the same statement as the approval, so that the two agree on whether it is stale.
///
/// A second column, `restore_time`, has the time of the latest restore since that run. Without a
/// known run, it looks back 30 days from the request. It is set only for a pending approval.
pub(crate) fn series_status(state: &str, shows_run: &str) -> String {
    format!(
        "CASE WHEN a.series_hash IS NOT NULL AND {state} IN ('PENDING', 'APPROVED') THEN (
        SELECT s.last_run FROM approval_authority.series AS s
        WHERE s.namespace = a.namespace AND s.series_hash = a.series_hash
            AND ({shows_run})
    ) END AS last_run,
    CASE WHEN a.series_hash IS NOT NULL AND {state} = 'PENDING' THEN (
        SELECT max(r.restore_time) FROM (
            SELECT restore_time FROM approval_authority.restores
            UNION ALL SELECT replay_cutoff FROM approval_authority.history
        ) AS r
        WHERE r.restore_time > coalesce((
            SELECT (s.last_run ->> 'time')::timestamptz FROM approval_authority.series AS s
            WHERE s.namespace = a.namespace AND s.series_hash = a.series_hash
        ), a.create_time - interval '720 hours')
    ) END AS restore_time"
    )
}

/// The size of the large columns of `approvals AS a`, with the verdicts of the table `a` or `e`.
/// PostgreSQL knows most of it without reading them.
macro_rules! text_bytes {
    ($verdicts_of:literal) => {
        concat!(
            "octet_length(a.context) + octet_length(a.reason)
    + octet_length(a.additional_reasons::text) + pg_column_size(",
            $verdicts_of,
            ".verdicts)"
        )
    };
}

/// Erases the columns of `approvals AS a` that can identify a person, except the verdicts.
macro_rules! erased {
    () => {
        "context = '{}', request_hash = decode(repeat('00', 32), 'hex'), denial_hash = NULL,
    series_hash = NULL, budget_excess = NULL, requested_by = 'erased:erased',
    requester_alias = NULL, on_behalf_of = '', reason = '', additional_reasons = '[]',
    requester_names = NULL, approver_names = NULL,
    consumed_key = NULL, closed_by_alias = NULL, close_reason = NULL,
    consumed_by = CASE WHEN a.consumed_by IS NOT NULL THEN 'erased:erased' END,
    closed_by = CASE WHEN a.closed_by IS NOT NULL THEN 'erased:erased' END"
    };
}

pub(crate) use erased;
pub(crate) use text_bytes;

pub(crate) static INSERT: LazyLock<String> =
    LazyLock::new(|| format!("INSERT /* insert_approvals() */ {}", insert_target(Arity::Many, 1)));

pub(crate) static UPDATE: LazyLock<String> =
    LazyLock::new(|| format!("WITH /* update_approvals() */ {}", checked_update(Arity::Many, 1)));

/// Builds the SQL after `INSERT` for new approvals. Its parameters are numbered from `first`.
pub(crate) fn insert_target(arity: Arity, first: usize) -> String {
    let columns = names("", inserted());
    let values = arity.select_list(first, inserted().map(|column| column.sql_type));
    format!("INTO approval_authority.approvals ({columns})\nSELECT {values}")
}

/// Builds the SQL after `WITH` for changed approvals. Its parameters are numbered from `first`.
///
/// It fails unless every approval still has the version that was read. Plain SQL cannot raise an
/// error, so it casts the message to an integer.
///
/// `= ANY (ARRAY[…])` means `=`, but the planner cannot swap its two sides. That makes PostgreSQL
/// look up each approval by its primary key, even if the table was small enough to scan when the
/// plan was made.
pub(crate) fn checked_update(arity: Arity, first: usize) -> String {
    let columns = names("", updated());
    let values = updated()
        .map(|Column { name, is_in_partial, .. }| {
            if *is_in_partial {
                format!("n.{name}")
            } else {
                format!("coalesce(n.{name}, a.{name})")
            }
        })
        .collect::<Vec<_>>()
        .join(", ");
    let sql_types = updated().map(|column| column.sql_type);
    let rows = arity.select_list(first, ["text", "uuid", "integer"].into_iter().chain(sql_types));
    let count = arity.count(first + 1, "uuid");
    format!(
        "\
updated AS (
    UPDATE approval_authority.approvals AS a SET ({columns}) = ROW ({values})
    FROM (SELECT {rows})
        AS n (namespace, id, version_read, {columns})
    WHERE a.namespace = ANY (ARRAY[n.namespace]) AND a.id = n.id AND a.version = n.version_read
    RETURNING a.id
)
SELECT CASE WHEN count(*) = {count} THEN '0'
    ELSE 'version conflict: an approval has changed since it was read'
END::integer FROM updated"
    )
}

/// Binds `INSERT`, unless there is nothing to insert.
pub(crate) fn insert<'a>(
    statement: &Statement,
    new: &'a [(Approval, &PartialApproval)],
) -> Option<Write<'a>> {
    if new.is_empty() {
        return None;
    }
    let whole = column(new, |(whole, _)| whole);
    let partial = column(new, |(_, partial)| *partial);
    let arrays = Vec::from_iter(inserted().map(|column| match column.values {
        Values::Request(values) => values(&whole),
        Values::Status(values) => values(&partial),
    }));
    Some(Write::new(statement, arrays))
}

/// Binds `UPDATE`, unless there is nothing to update. The statement itself must fail if an approval
/// is not at its expected version: COMMIT is sent without waiting for the result, so checking the
/// row count would be too late.
pub(crate) fn update<'a>(
    statement: &Statement,
    changed: &[(u32, &'a PartialApproval)],
) -> Option<Write<'a>> {
    if changed.is_empty() {
        return None;
    }
    let approvals = column(changed, |(_, approval)| *approval);
    let mut arrays = vec![
        array(&approvals, |approval| approval.request.namespace.as_str()),
        array(&approvals, |approval| approval.request.id),
        array(changed, |(version_read, _)| version_read.cast_signed()),
    ];
    arrays.extend(COLUMNS.iter().filter_map(|column| match column.values {
        Values::Request(_) => None,
        Values::Status(values) => Some(values(&approvals)),
    }));
    Some(Write::new(statement, arrays))
}

#[cfg(test)]
mod tests {
    /// Otherwise a new column would survive `erase` by accident.
    #[test]
    fn each_column_is_erased_or_kept_on_purpose() {
        let kept = "id namespace workspace_id action approvals_required self_approval policy_digest \
            approvers_from condition state version verdicts cooldown_end result escalated_to \
            cancellation display_digest tags needs_confirmation reviewable";
        for column in super::COLUMNS.iter().map(|column| column.name) {
            let is_time = column.ends_with("_time") || column.ends_with("_ms");
            let is_kept = is_time || kept.split(' ').any(|kept| kept == column);
            let is_erased = concat!(" ", erased!()).contains(&format!(" {column} = "));
            assert_ne!(is_kept, is_erased, "{column}");
        }
    }
}
