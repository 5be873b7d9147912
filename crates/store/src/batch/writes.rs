//! The statements that write the changes of a batch.

use std::sync::LazyLock;

use approval_core::approval::{ApprovalKey, batch::Changes};

use super::{budgets, prepare, series};
use crate::{
    StoreError,
    approvals::{self, columns, due, lifted_denials},
    client::{arity::Arity, transaction::Transaction, write::Write},
    log::{
        self,
        append::NewEvents,
        columns::{APPEND, COLUMN_COUNT},
    },
};

/// One event and its new approval.
pub(crate) static APPEND_AND_INSERT: LazyLock<String> = LazyLock::new(|| {
    let append = log::columns::append_target(Arity::One);
    let insert = columns::insert_target(Arity::One, COLUMN_COUNT + 1);
    format!("WITH /* append_and_insert() */ appended AS (\nINSERT {append}\n)\nINSERT {insert}")
});

/// One event and the approval that it changes. The triggers run after both writes, so they see the
/// event.
pub(crate) static APPEND_AND_UPDATE: LazyLock<String> = LazyLock::new(|| {
    let append = log::columns::append_target(Arity::One);
    let update = columns::checked_update(Arity::One, COLUMN_COUNT + 1);
    format!("WITH /* append_and_update() */ appended AS (\nINSERT {append}\n), {update}")
});

pub(super) fn statements() -> [&'static str; 10] {
    [
        &APPEND,
        &columns::UPDATE,
        &columns::INSERT,
        &APPEND_AND_UPDATE,
        &APPEND_AND_INSERT,
        due::RESCHEDULE,
        budgets::END_BLOCKS,
        budgets::START_BLOCKS,
        series::WRITE,
        lifted_denials::INSERT,
    ]
}

/// The writes for a batch's changes, in the order in which they must run. `rows` has the approvals
/// as `events` leave them.
pub(crate) async fn prepare_writes<'a>(
    tx: &Transaction,
    events: &'a NewEvents<'_>,
    rows: &'a approvals::Rows<'_>,
    changes: &'a Changes,
    rescheduled: &'a [ApprovalKey],
) -> Result<Vec<Write<'a>>, StoreError> {
    let [
        append,
        update,
        insert,
        append_and_update,
        append_and_insert,
        reschedule,
        end_blocks,
        start_blocks,
        write_series,
        lift,
    ] = prepare(tx, statements()).await?;

    // The events come first, because a trigger checks each updated approval against its event.
    // Updates precede inserts, because a requester can have only one open approval for an
    // operation: an expired approval must be closed before its successor is inserted.
    let separate = [
        events.append(tx, &append),
        columns::update(&update, &rows.changed),
        columns::insert(&insert, &rows.new),
        columns::update(&update, &rows.changed_after_insert),
    ];
    let mut writes = match (events.entries, separate) {
        ([_], [Some(event), Some(changed), None, None]) => {
            vec![event.merge(changed, &append_and_update)]
        }
        ([_], [Some(event), None, Some(new), None]) => vec![event.merge(new, &append_and_insert)],
        (_, separate) => separate.into_iter().flatten().collect(),
    };

    let others = [
        due::reschedule(&reschedule, rescheduled),
        // A budget block keeps budgets from allowing an operation for a while after it was denied,
        // revoked or cancelled.
        budgets::end_blocks(&end_blocks, &changes.ended_blocks),
        budgets::start_blocks(&start_blocks, &changes.started_blocks),
        series::write(&write_series, changes),
        lifted_denials::insert(&lift, &changes.lifted_denials),
    ];
    writes.extend(others.into_iter().flatten());
    Ok(writes)
}
