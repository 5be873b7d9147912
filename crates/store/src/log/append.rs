//! The only way to append to a log: under its lock, after its head, with a leaf.

use std::collections::BTreeMap;

use approval_api::names::Namespace;
use approval_core::approval::{ApprovalStatus, NewEntry, OperationResult};
use approval_evidence::{leaf::PlainLeaf, seal::Seal};
use jiff::Timestamp;
use tokio_postgres::{
    Statement,
    types::{Json, ToSql},
};
use uuid::Uuid;

use crate::{
    Store, StoreError,
    client::{
        rows::{Columns, column, sparse_column},
        transaction::Transaction,
    },
    lock_mode::LockMode,
    log::{self, Position, confirmed::ConfirmedEvent},
};

/// `unnest` is faster in the select list than in `FROM`, where PostgreSQL first copies each array.
pub(crate) const APPEND: &str = "\
INSERT /* append_events() */ INTO approval_authority.events (
    batch_id,
    namespace, revision, type,
    workspace_id, actor, note,
    event_time, salt, leaf_hash,
    approval_id, version, state,
    verdicts, expire_time, decide_time,
    consume_time, consumed_by, cooldown_end,
    result, stale_time, parent_id,
    moved_from, stop_id, requester,
    budget_use, stop_aliases, passkeys,
    cancellation, move_paths, tags,
    is_merged_stop
)
SELECT $1,
    unnest($2::text[]), unnest($3::bigint[]), unnest($4::text[]),
    unnest($5::text[]), unnest($6::text[]), unnest($7::text[]),
    unnest($8::timestamptz[]), unnest($9::bytea[]), unnest($10::bytea[]),
    unnest($11::uuid[]), unnest($12::integer[]), unnest($13::text[]),
    unnest($14::jsonb[]), unnest($15::timestamptz[]), unnest($16::timestamptz[]),
    unnest($17::timestamptz[]), unnest($18::text[]), unnest($19::timestamptz[]),
    unnest($20::text[]), unnest($21::timestamptz[]), unnest($22::text[]),
    unnest($23::text[]), unnest($24::uuid[]), unnest($25::text[]),
    unnest($26::jsonb[]), unnest($27::jsonb[]), unnest($28::jsonb[]),
    unnest($29::jsonb[]), unnest($30::jsonb[]), unnest($31::jsonb[]),
    unnest($32::boolean[])";

/// The events of one transaction, with their revisions and seals.
pub struct NewEvents<'a> {
    pub(crate) batch_id: Uuid,
    pub(crate) entries: &'a [(Namespace, NewEntry)],
    revisions: Vec<i64>,
    /// The last of these events in each log.
    ends: Vec<ConfirmedEvent>,
    /// Empty without `[evidence]`: `unnest` fills a short array with nulls.
    seals: Vec<Seal>,
}

/// Proof that a batch is durable. Only the store makes one, after it has seen the commit confirmed,
/// or has found the batch in the log:
///
/// ```compile_fail,E0451
/// # use approval_store::log::append::Committed;
/// let forged = Committed { batch_id: uuid::Uuid::nil() };
/// ```
#[derive(Debug)]
pub struct Committed {
    pub(crate) batch_id: Uuid,
}

impl Committed {
    /// Whether it is about the batch of these events.
    pub fn is_of(&self, events: &NewEvents<'_>) -> bool {
        self.batch_id == events.batch_id
    }
}

impl<'a> NewEvents<'a> {
    /// Numbers and seals events. `heads` has the last revision of each log that `tx` has locked.
    pub(crate) fn new(
        tx: &Transaction,
        entries: &'a [(Namespace, NewEntry)],
        mut heads: BTreeMap<Namespace, i64>,
    ) -> Result<Self, StoreError> {
        let batch_id = Uuid::new_v4();
        let starts = &tx.progress.lock().heads;
        let mut revisions = Vec::with_capacity(entries.len());
        let mut ends = BTreeMap::new();
        for (namespace, _) in entries {
            let unlocked =
                || StoreError::Internal("an event for a log that is not locked".to_owned());
            let (head, start) =
                heads.get_mut(namespace).zip(starts.get(namespace)).ok_or_else(unlocked)?;
            *head += 1;
            revisions.push(*head);
            let position = Position { revision: *head, tag: log::tag(batch_id) };
            ends.insert(namespace, ConfirmedEvent { position, ..start.clone() });
        }
        let seals = if tx.writes_leaves {
            Seal::all(entries.iter().map(|(_, entry)| entry), batch_id)
                .map_err(|error| StoreError::Internal(error.to_string()))?
        } else {
            Vec::new()
        };
        Ok(Self { batch_id, entries, revisions, ends: ends.into_values().collect(), seals })
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Runs `APPEND`.
    pub(crate) async fn append(
        &self,
        tx: &Transaction,
        statement: &Statement,
    ) -> Result<(), tokio_postgres::Error> {
        if self.is_empty() {
            return Ok(());
        }
        let Self { batch_id, entries, revisions, ends, seals } = self;
        let plain = column(entries, |(_, entry)| PlainLeaf::of(entry, *batch_id));
        let approvals =
            column(entries, |(_, entry)| entry.of_approval().map(|event| &event.approval));
        let statuses = column(&approvals, |approval| approval.map(|approval| &approval.status));
        let consumptions = column(&statuses, |s| s.and_then(|s| s.consumption.as_ref()));
        let parameters: &[&(dyn ToSql + Sync)] = &[
            batch_id,
            &column(entries, |(namespace, _)| namespace.as_str()),
            revisions,
            &column(&plain, |event| event.r#type),
            &column(&plain, |event| event.workspace_id),
            &column(&plain, |event| event.actor),
            &sparse_column(&plain, |event| event.note),
            &column(&plain, |event| event.event_time),
            &column(seals, |seal| &seal.salt[..]),
            &column(seals, |seal| &seal.leaf_hash[..]),
            &column(&approvals, |approval| approval.map(|approval| approval.request.id)),
            &column(&statuses, |s| s.map(|s| s.version.cast_signed())),
            &column(&statuses, |s| s.map(|s| s.state.as_str())),
            &column(&statuses, |s| s.map(|s| Json(&s.verdicts))),
            &column(&statuses, |s| s.map(|s| s.expire_time)),
            &sparse_column(&statuses, |s| s.and_then(|s| s.decide_time)),
            &sparse_column(&consumptions, |c| c.map(|c| c.time)),
            &sparse_column(&consumptions, |c| c.map(|c| c.by.as_str())),
            &sparse_column(&statuses, |s| s.and_then(|s| s.cooldown_end)),
            &sparse_column(&statuses, |s| s.and_then(|s| s.result).map(OperationResult::as_str)),
            &sparse_column(&statuses, |s| s.and_then(|s| s.stale_time)),
            &sparse_column(&plain, |event| event.parent_id),
            &sparse_column(&plain, |event| event.moved_from),
            &sparse_column(&plain, |event| event.stop_id),
            &sparse_column(&plain, |event| event.requester),
            &sparse_column(&plain, |event| event.budget_use.as_ref().map(Json)),
            &sparse_column(&plain, |event| event.stop_aliases.as_ref().map(Json)),
            &sparse_column(&plain, |event| event.passkeys.as_ref().map(Json)),
            &sparse_column(&statuses, |s| s.and_then(ApprovalStatus::cancellation).map(Json)),
            &sparse_column(entries, |(_, entry)| entry.move_paths().map(Json)),
            &sparse_column(&plain, |event| event.tags.as_ref().map(Json)),
            &column(&plain, |event| event.is_merged_stop),
        ];
        tx.execute(statement, parameters).await?;
        tx.progress.lock().appended.extend_from_slice(ends);
        Ok(())
    }
}

/// A log that is locked outside a batch. Stops and changes of the tree do not queue with the
/// commands: a stop must not wait behind the calls of the agent that it stops.
pub(crate) struct LockedLog<'a> {
    store: &'a Store,
    pub(crate) tx: Transaction,
    pub(crate) namespace: &'a Namespace,
    /// The last revision, including the events of this transaction.
    pub(crate) head: i64,
    /// The time, read under the lock.
    pub(crate) now: Timestamp,
}

impl LockedLog<'_> {
    /// Numbers and seals the events that follow the head.
    pub(crate) fn next_events<'e>(
        &self,
        entries: &'e [(Namespace, NewEntry)],
    ) -> Result<NewEvents<'e>, StoreError> {
        NewEvents::new(&self.tx, entries, [(self.namespace.clone(), self.head)].into())
    }

    /// Appends the event, and commits.
    pub(crate) async fn commit(self, entry: NewEntry) -> Result<(), StoreError> {
        let Self { store, tx, namespace, head, .. } = self;
        let entries = [(namespace.clone(), entry)];
        store.commit_events(tx, [(namespace.clone(), head)].into(), &entries).await
    }
}

impl Store {
    /// Locks a log, and creates it first if there is none. [`StoreError::Busy`] if another
    /// transaction holds the lock for too long, or at all with [`LockMode::SkipLocked`].
    pub(crate) async fn lock_log<'a>(
        &'a self,
        namespace: &'a Namespace,
        lock_mode: LockMode,
    ) -> Result<LockedLog<'a>, StoreError> {
        loop {
            let tx = self.begin().await?;
            let locked = log::lock_and_read_heads(&tx, &[namespace.as_str()], lock_mode).await;
            match locked {
                Ok((heads, now)) => {
                    let head = *heads.get(namespace).ok_or(StoreError::NoLog)?;
                    return Ok(LockedLog { store: self, tx, namespace, head, now });
                }
                Err(StoreError::NoLog) => {
                    tx.rollback().await?;
                    self.create_logs(&[namespace.clone()].into()).await?;
                }
                Err(busy @ StoreError::Busy(_)) => {
                    // Dropping the transaction would close its connection.
                    tx.rollback().await?;
                    return Err(busy);
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Appends events, and commits. `heads` has the last revision of each log that `tx` has locked.
    pub(crate) async fn commit_events(
        &self,
        tx: Transaction,
        heads: BTreeMap<Namespace, i64>,
        entries: &[(Namespace, NewEntry)],
    ) -> Result<(), StoreError> {
        let events = NewEvents::new(&tx, entries, heads)?;
        let append = tx.with_timeout(tx.prepare_cached(APPEND)).await?;
        tx.with_timeout(events.append(&tx, &append)).await?;
        tx.commit().await?;
        for (namespace, _) in entries {
            self.announcer().announce(namespace);
        }
        Ok(())
    }

    /// Looks for the transaction of some events in the log. `None`: it was rolled back.
    ///
    /// Locking the log waits until the in-doubt transaction has ended. This transaction commits,
    /// too, because a plain read would not wait for the standby.
    ///
    /// # Errors
    ///
    /// [`StoreError::Unknown`] without events.
    pub async fn find_commit(
        &self,
        events: &NewEvents<'_>,
    ) -> Result<Option<Committed>, StoreError> {
        let first = events.entries.first().zip(events.revisions.first());
        let ((namespace, _), revision) = first.ok_or(StoreError::Unknown)?;
        let tx = self.begin().await?;
        tx.with_timeout(log::lock(&tx, namespace)).await?;
        let rows = tx.rows(log::EVENT_AT, &[&namespace.as_str(), revision]).await?;
        let mut found = None;
        if let Some(row) = rows.first() {
            let batch_id = Columns::of(row).get("batch_id")?;
            // After a rollback, another batch can have taken the revision.
            if batch_id == events.batch_id {
                tx.progress.lock().appended.clone_from(&events.ends);
                found = Some(Committed { batch_id });
            }
        }
        tx.commit().await?;
        Ok(found)
    }
}
