//! The columns of `events`. The statements that append or read complete events derive their lists
//! and parameters from [`COLUMNS`].

use std::sync::LazyLock;

use approval_api::names::Namespace;
use approval_core::approval::{ApprovalStatus, NewEntry, OperationResult};
use approval_evidence::{leaf::PlainLeaf, seal::Seal};
use tokio_postgres::types::{Json, ToSql};

use self::Group::{Approval, Common, NonApproval, Position, Proof};
use crate::client::{
    arity::{Arity, ColumnValues},
    rows::{Array, array, column, sparse_column},
};

/// Turns a function of one event into a function that builds the column for all events.
macro_rules! each {
    ($value:expr) => {
        |rows| array(rows, $value)
    };
}

/// Like `each`, for a column that is null in many events.
macro_rules! optional {
    ($value:expr) => {
        |rows| sparse(rows, $value)
    };
}

/// All columns except `private_hash`, which only erasure writes. Each entry has a column's group,
/// name and SQL type, and a closure that reads the value from an event `e`.
static COLUMNS: &[Column] = &[
    Position.column("namespace", "text", each!(|e| e.namespace.as_str())),
    Position.column("revision", "bigint", each!(|e| e.revision)),
    Position.column("batch_id", "uuid", each!(|e| e.plain.batch_id)),
    Proof.column("salt", "bytea", optional!(|e| Some(&e.seal.as_ref()?.salt[..]))),
    Proof.column("leaf_hash", "bytea", optional!(|e| Some(&e.seal.as_ref()?.leaf_hash[..]))),
    Common.column("type", "text", each!(|e| e.plain.r#type)),
    Common.column("workspace_id", "text", each!(|e| e.plain.workspace_id)),
    Common.column("actor", "text", each!(|e| e.plain.actor)),
    Common.column("actor_alias", "text", optional!(|e| e.plain.actor_alias)),
    Common.column("note", "text", optional!(|e| e.plain.note)),
    Common.column("passkeys", "jsonb", optional!(|e| e.plain.passkeys.as_ref().map(Json))),
    Common.column("event_time", "timestamptz", each!(|e| e.plain.event_time)),
    Approval.column(
        "approval_id",
        "uuid",
        optional!(|e| Some(e.entry.of_approval()?.approval.request.id)),
    ),
    Approval.column("version", "integer", optional!(|e| Some(e.status()?.version.cast_signed()))),
    Approval.column("state", "text", optional!(|e| Some(e.status()?.state.as_str()))),
    Approval.column("verdicts", "jsonb", optional!(|e| Some(Json(&e.status()?.verdicts)))),
    Approval.column("expire_time", "timestamptz", optional!(|e| Some(e.status()?.expire_time))),
    Approval.column("decide_time", "timestamptz", optional!(|e| e.status()?.decide_time)),
    Approval.column(
        "consume_time",
        "timestamptz",
        optional!(|e| Some(e.status()?.consumption.as_ref()?.time)),
    ),
    Approval.column(
        "consumed_by",
        "text",
        optional!(|e| Some(e.status()?.consumption.as_ref()?.by.as_str())),
    ),
    Approval.column("cooldown_end", "timestamptz", optional!(|e| e.status()?.cooldown_end)),
    Approval.column(
        "result",
        "text",
        optional!(|e| e.status()?.result.map(OperationResult::as_str)),
    ),
    Approval.column("stale_time", "timestamptz", optional!(|e| e.status()?.stale_time)),
    Approval.column("cancellation", "jsonb", optional!(|e| e.status()?.cancellation().map(Json))),
    NonApproval.column("parent_id", "text", optional!(|e| e.plain.parent_id)),
    NonApproval.column("moved_from", "text", optional!(|e| e.plain.moved_from)),
    NonApproval.column("move_paths", "jsonb", optional!(|e| e.entry.move_paths().map(Json))),
    NonApproval.column("tags", "jsonb", optional!(|e| e.plain.tags.as_ref().map(Json))),
    NonApproval.column("stop_id", "uuid", optional!(|e| e.plain.stop_id)),
    NonApproval.column("requester", "text", optional!(|e| e.plain.requester)),
    NonApproval.column("budget_use", "jsonb", optional!(|e| e.plain.budget_use.as_ref().map(Json))),
    NonApproval.column(
        "stop_aliases",
        "jsonb",
        optional!(|e| e.plain.stop_aliases.as_ref().map(Json)),
    ),
    NonApproval.column("is_merged_stop", "boolean", each!(|e| e.plain.is_merged_stop)),
];

/// The number of parameters of [`append_target`].
pub(crate) const COLUMN_COUNT: usize = COLUMNS.len();

struct Column {
    name: &'static str,
    sql_type: &'static str,
    group: Group,
    values: Values,
}

/// Builds a column's parameter for `unnest`, with one element for each event.
type Values = for<'a> fn(&'a [NewRow<'a>]) -> Array<'a>;

/// Columns that are read together.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Group {
    /// The event's place in its log.
    Position,
    /// Null unless the configuration has an `[evidence]` section.
    Proof,
    /// The column is in events of every type.
    Common,
    /// Only in the event of an approval.
    Approval,
    /// Only in the event of a workspace, a stop or a budget.
    NonApproval,
}

impl Group {
    const fn column(self, name: &'static str, sql_type: &'static str, values: Values) -> Column {
        Column { name, sql_type, group: self, values }
    }
}

/// An event that is about to be appended.
pub(super) struct NewRow<'a> {
    pub(super) namespace: &'a Namespace,
    pub(super) revision: i64,
    pub(super) entry: &'a NewEntry,
    /// The event's own values, which are not copied from an approval. Events of every type have
    /// them.
    pub(super) plain: PlainLeaf<'a>,
    pub(super) seal: Option<Seal>,
}

impl NewRow<'_> {
    fn status(&self) -> Option<&ApprovalStatus> {
        Some(&self.entry.of_approval()?.approval.status)
    }
}

fn sparse<'a, T: ToSql + Send + Sync + 'a>(
    rows: &'a [NewRow<'a>],
    value: fn(&'a NewRow<'a>) -> Option<T>,
) -> Array<'a> {
    Box::new(ColumnValues(sparse_column(rows, value)))
}

pub(crate) static APPEND: LazyLock<String> =
    LazyLock::new(|| format!("INSERT /* append_events() */ {}", append_target(Arity::Many)));

/// Builds the SQL after `INSERT` for new events. Its parameters are numbered from 1.
pub(crate) fn append_target(arity: Arity) -> String {
    let names = column(COLUMNS, |column| column.name).join(", ");
    let values = arity.select_list(1, COLUMNS.iter().map(|column| column.sql_type));
    format!("INTO approval_authority.events ({names})\nSELECT {values}")
}

/// The parameters of [`APPEND`].
pub(super) fn arrays<'a>(rows: &'a [NewRow<'a>]) -> Vec<Array<'a>> {
    column(COLUMNS, |column| (column.values)(rows))
}

fn in_groups(groups: &[Group]) -> impl Iterator<Item = &'static Column> {
    COLUMNS.iter().filter(|column| groups.contains(&column.group))
}

/// These columns of `events AS e`.
pub(crate) fn list(groups: &[Group]) -> String {
    Vec::from_iter(in_groups(groups).map(|column| format!("e.{}", column.name))).join(", ")
}

/// The columns of `events AS e` that are not copied from an approval. Two are renamed, because an
/// approval has columns of the same name.
pub(super) fn beside_approval() -> String {
    let each = in_groups(&[Common, NonApproval]).map(|column| match column.name {
        "workspace_id" => "e.workspace_id AS addressed_to".to_owned(),
        "tags" => "e.tags AS workspace_tags".to_owned(),
        name => format!("e.{name}"),
    });
    Vec::from_iter(each).join(", ")
}

/// An SQL expression for `events AS e`: the name of the group's first non-null column, or null if
/// all are null. A boolean column counts only if it is true.
pub(crate) fn first_non_null_column(group: Group) -> String {
    let groups = [group];
    let cases = in_groups(&groups).map(|Column { name, sql_type, .. }| {
        let test = if *sql_type == "boolean" { "IS TRUE" } else { "IS NOT NULL" };
        format!("WHEN e.{name} {test} THEN '{name}'")
    });
    format!("CASE {} END", Vec::from_iter(cases).join(" "))
}
