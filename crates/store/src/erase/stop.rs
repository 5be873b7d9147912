//! Erases the names and the reasons of a stop that is over.

use approval_core::approval::gate::REPLAY_WINDOW;
use uuid::Uuid;

use super::{
    NotErased,
    namespace::{erase_plain_events, erase_stops},
};
use crate::{
    StoreError,
    client::{
        rows::{Columns, milliseconds},
        transaction::Transaction,
    },
};

/// A resumed stop still needs its requester until it has cancelled the older approvals, and for as
/// long as it forbids replaying their answers.
const LOCK: &str = "\
SELECT /* lock_stop_to_erase() */ s.stopped_by = 'erased:erased' AS is_erased,
    coalesce(s.is_swept AND greatest(s.stop_time, s.resume_time)
        < approval_authority.clock() - $3::bigint * interval '1 millisecond', false)
        AND s.resume_time IS NOT NULL AS is_over,
    ARRAY(
        SELECT e.revision FROM approval_authority.events AS e
        WHERE e.stop_id = s.id AND e.namespace = s.namespace
    ) AS revisions
FROM approval_authority.stops AS s WHERE s.namespace = $1 AND s.id = $2 FOR UPDATE";

/// Retention may have deleted the stop's events.
const ERASE_ROW: &str = concat!("UPDATE /* erase_stop() */ ", erase_stops!(), " AND s.id = $2");

/// Erases a stop and its events, and ends the transaction.
pub(super) async fn erase_stop(
    tx: Transaction,
    namespace: &str,
    id: Uuid,
) -> Result<Result<(), NotErased>, StoreError> {
    let locked = tx.rows(LOCK, &[&namespace, &id, &milliseconds(REPLAY_WINDOW)]).await?;
    let revisions = match locked.first().map(Columns::of) {
        None => Err(NotErased::Missing),
        Some(stop) if stop.get("is_erased")? => Err(NotErased::Already),
        Some(stop) if stop.get("is_over")? => Ok(stop.get::<Vec<i64>>("revisions")?),
        Some(_) => Err(NotErased::StopInForce),
    };
    let revisions = match revisions {
        Ok(revisions) => revisions,
        Err(refusal) => return tx.rollback().await.map(|()| Err(refusal)),
    };

    for revision in revisions {
        erase_plain_events(&tx, namespace, revision, revision).await?;
    }
    tx.with_timeout(tx.execute(ERASE_ROW, &[&namespace, &id])).await?;
    tx.commit().await?;
    Ok(Ok(()))
}
