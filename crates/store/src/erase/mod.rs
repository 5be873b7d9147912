//! Erases the personal data of an approval, a budget use, a stop or a namespace. The Merkle leaves
//! stay.
//!
//! The writes don't use the statement cache, because only the `erase` command runs them.

use approval_api::names::Namespace;
use approval_core::approval::Approval;
use approval_evidence::{audit::StoredPlainEvent, leaf::Texts, tree::Hash};
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::{
    Store, StoreError,
    approvals::columns,
    client::{rows::Columns, transaction::Transaction},
    evidence::leaves::{self, APPROVALS, EVENTS, USE_EVENT},
    log::wakeup,
};

pub mod namespace;
mod stop;

/// Why nothing was erased.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotErased {
    /// There is no such approval, budget use or stop.
    Missing,
    /// The approval is open, or its denial still refuses the same request.
    InForce,
    /// The approval's denial was lifted, and the original cooldown has not ended. Until then, the
    /// person who lifted it cannot self-approve the operation, so their name is still needed.
    RecentlyLifted,
    /// The stop is active, or was resumed so recently that it still refuses retries.
    StopInForce,
    /// It was already erased.
    Already,
}

/// Makes the servers drop their cached events.
const COUNT_ERASURE: &str = "\
UPDATE /* begin_erasure() */ approval_authority.logs SET erasures = erasures + 1
WHERE namespace = $1";

/// Locks an approval. Also returns whether the approval still affects a decision, and whether it
/// was erased.
const LOCK: &str = "\
SELECT /* lock_to_erase() */
    a.state IN ('PENDING', 'APPROVED')
        OR coalesce(a.cooldown_end > approval_authority.clock(), false) AS is_in_force,
    a.erase_time IS NOT NULL AS is_erased
FROM approval_authority.approvals AS a WHERE a.namespace = $1 AND a.id = $2 FOR UPDATE";

/// Finds a lifted denial whose cooldown would not have ended yet. Not a part of `LOCK`, whose
/// snapshot would miss a lift that commits while it waits.
const RECENTLY_LIFTED: &str = "\
SELECT /* recently_lifted() */ l.approval_id FROM approval_authority.lifted_denials AS l
WHERE l.namespace = $1 AND l.approval_id = $2 AND l.end_time > approval_authority.clock()";

/// The names, reasons and signatures of some verdicts are erased. Decisions and times stay.
macro_rules! erased_verdicts {
    ($verdicts:literal) => {
        concat!(
            "(
        SELECT coalesce(jsonb_agg(jsonb_strip_nulls(jsonb_build_object(
            'approver', 'erased:' || v.place, 'decision', v.verdict -> 'decision', 'reason', '',
            'time', v.verdict -> 'time', 'allow_retry', v.verdict -> 'allow_retry',
            'by_reviewer', v.verdict -> 'by_reviewer'
        )) ORDER BY v.place), '[]')
        FROM jsonb_array_elements(",
            $verdicts,
            ") WITH ORDINALITY AS v (verdict, place))"
        )
    };
}

/// Keeps the hashes of the private parts.
const ERASE_EVENTS: &str = concat!(
    "\
UPDATE /* erase_events() */ approval_authority.events AS e
SET salt = NULL, private_hash = n.private_hash, actor_alias = NULL, note = NULL, passkeys = NULL,
    actor = CASE WHEN e.actor IS NOT NULL THEN 'erased:erased' END,
    consumed_by = CASE WHEN e.consumed_by IS NOT NULL THEN 'erased:erased' END,
    verdicts = ",
    erased_verdicts!("e.verdicts"),
    "
FROM unnest($2::bigint[], $3::bytea[]) AS n (revision, private_hash)
WHERE e.namespace = $1 AND e.revision = n.revision"
);

/// Keeps the workspace, the action, the state and the times.
const ERASE_APPROVAL: &str = concat!(
    "\
WITH /* erase_approval() */ lifted AS (
    DELETE FROM approval_authority.lifted_denials AS l
    WHERE l.namespace = $1 AND l.approval_id = ANY ($2)
), direct_messages AS (
    DELETE FROM approval_authority.announcements AS m
    WHERE m.namespace = $1 AND m.approval_id = ANY ($2) AND m.recipient IS NOT NULL
)
UPDATE approval_authority.approvals AS a
SET erase_time = approval_authority.clock(), ",
    columns::erased!(),
    ", verdicts = ",
    erased_verdicts!("a.verdicts"),
    "
WHERE a.namespace = $1 AND a.id = ANY ($2)"
);

/// A run's title quotes the context. Its time and result are kept.
const ERASE_RUN: &str = "\
UPDATE /* erase_run() */ approval_authority.series AS s SET last_run = s.last_run - 'title'
WHERE s.namespace = $1 AND s.last_run ->> 'approval_id' = $2::uuid::text";

const LOCK_USE: &str = "\
SELECT /* lock_use_to_erase() */ u.request_hash = decode(repeat('00', 32), 'hex') AS is_erased
FROM approval_authority.budget_uses AS u WHERE u.namespace = $1 AND u.id = $2 FOR UPDATE";

/// Keeps the principal, the amount and the key, so the budget still counts the use. A run does not
/// name its use, so it is found by its hash. All parts see the use as it was.
const ERASE_USE: &str = "\
WITH /* erase_use() */ used AS (
    SELECT u.revision, u.request_hash FROM approval_authority.budget_uses AS u
    WHERE u.namespace = $1 AND u.id = $2
), erased_event AS (
    UPDATE approval_authority.events AS e
    SET salt = NULL, private_hash = $3, requester = NULL, note = NULL,
        budget_use = e.budget_use || jsonb_build_object(
            'context', '{}'::text, 'request_hash', repeat('00', 32),
            'erase_time', approval_authority.clock()
        )
    FROM used WHERE e.namespace = $1 AND e.revision = used.revision
), erased_run AS (
    UPDATE approval_authority.series AS s SET last_run = s.last_run - 'title' FROM used
    WHERE s.namespace = $1 AND s.last_run ->> 'approval_id' IS NULL
        AND s.last_run ->> 'operation' = encode(used.request_hash, 'hex')
)
UPDATE approval_authority.budget_uses AS u
SET on_behalf_of = NULL, request_hash = decode(repeat('00', 32), 'hex')
WHERE u.namespace = $1 AND u.id = $2";

impl Store {
    /// Erases the names, the reasons and the context of a closed approval; the person, the reason
    /// and the context of a budget use; or the names and the reasons of a resumed stop. Only the
    /// schema's owner may do this.
    pub async fn erase(
        &self,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<Result<(), NotErased>, StoreError> {
        let name = namespace.as_str();
        let tx = self.begin_erasure(name).await?;
        let locked = tx.rows(LOCK, &[&name, &id]).await?;
        let refusal = match locked.first().map(|row| (row.get("is_in_force"), row.get("is_erased")))
        {
            None => return erase_use(tx, name, id).await,
            Some((true, _)) => Some(NotErased::InForce),
            Some((false, true)) => Some(NotErased::Already),
            Some((false, false)) => {
                let lifted = tx.rows(RECENTLY_LIFTED, &[&name, &id]).await?;
                (!lifted.is_empty()).then_some(NotErased::RecentlyLifted)
            }
        };
        if let Some(refusal) = refusal {
            tx.rollback().await?;
            return Ok(Err(refusal));
        }
        erase_approvals(&tx, name, id, 1).await?;
        tx.with_timeout(tx.execute(ERASE_RUN, &[&name, &id])).await?;
        tx.commit().await?;
        Ok(Ok(()))
    }

    async fn begin_erasure(&self, namespace: &str) -> Result<Transaction, StoreError> {
        let tx = self.begin().await?;
        // First, because retention also locks the log's row before its approvals.
        tx.rows(COUNT_ERASURE, &[&namespace]).await?;
        wakeup::notify(&tx, &[namespace]).await?;
        Ok(tx)
    }
}

/// Erases `count` locked approvals from `first` onwards, and skips those that are erased already.
async fn erase_approvals(
    tx: &Transaction,
    namespace: &str,
    first: Uuid,
    count: i64,
) -> Result<(), StoreError> {
    let rows = tx.rows(&APPROVALS, &[&namespace, &first, &count]).await?;
    let mut approvals: Vec<Approval> =
        rows.iter().map(leaves::approval).collect::<Result<_, _>>()?;
    approvals.retain(|approval| approval.erase_time.is_none());
    if approvals.iter().any(|approval| approval.state().is_open()) {
        return Err(StoreError::Internal("cannot erase an open approval".to_owned()));
    }
    let ids: Vec<Uuid> = approvals.iter().map(Approval::id).collect();
    let Some(last) = ids.last() else { return Ok(()) };
    let mut revisions: Vec<i64> = Vec::new();
    let mut hashes: Vec<Option<Vec<u8>>> = Vec::new();
    for row in &tx.rows(&EVENTS, &[&namespace, &first, last]).await? {
        let id: Uuid = Columns::of(row).get("approval_id")?;
        let Some(approval) = approvals.iter().find(|approval| approval.id() == id) else {
            continue;
        };
        let mut event = leaves::event(row, Some(approval))?;
        revisions.push(event.revision.cast_signed());
        hashes.push(match event.leaf_hash {
            Some(leaf_hash) => {
                Some(private_hash(event.texts().map_err(StoreError::corrupt)?, leaf_hash)?)
            }
            None => None,
        });
    }
    let events: [&(dyn ToSql + Sync); 3] = [&namespace, &revisions, &hashes];
    tx.with_timeout(tx.execute(ERASE_EVENTS, &events)).await?;
    tx.with_timeout(tx.execute(ERASE_APPROVAL, &[&namespace, &ids])).await?;
    Ok(())
}

async fn erase_use(
    tx: Transaction,
    namespace: &str,
    id: Uuid,
) -> Result<Result<(), NotErased>, StoreError> {
    let locked = tx.rows(LOCK_USE, &[&namespace, &id]).await?;
    let Some(used) = locked.first() else { return stop::erase_stop(tx, namespace, id).await };
    if used.get("is_erased") {
        tx.rollback().await?;
        return Ok(Err(NotErased::Already));
    }

    // Retention deletes the event first if the budget's window is longer.
    let rows = tx.rows(&USE_EVENT, &[&namespace, &id]).await?;
    let event = rows.first().map(leaves::plain_event).transpose()?;
    let hash = event.as_ref().map(plain_private_hash).transpose()?.flatten();
    tx.with_timeout(tx.execute(ERASE_USE, &[&namespace, &id, &hash])).await?;
    tx.commit().await?;
    Ok(Ok(()))
}

/// `None` if the event was written without `[evidence]`.
fn plain_private_hash(event: &StoredPlainEvent<'_>) -> Result<Option<Vec<u8>>, StoreError> {
    let Some(leaf_hash) = event.leaf_hash else { return Ok(None) };
    private_hash(event.texts().ok_or_else(altered)?, leaf_hash).map(Some)
}

fn altered() -> StoreError {
    StoreError::corrupt("an event was altered; run `approval-authority audit`")
}

/// The hash of a leaf's private part. Altered data is never erased, because that would destroy the
/// evidence of tampering.
fn private_hash(texts: Texts, leaf_hash: Hash) -> Result<Vec<u8>, StoreError> {
    if texts.hash() != leaf_hash {
        return Err(altered());
    }
    Ok(texts.private_hash.to_vec())
}
