//! The only way to append to a log: under its lock, with the next revisions and, if evidence is
//! configured, with a hash for the signed log.

use std::collections::BTreeMap;

use approval_api::names::Namespace;
use approval_core::approval::NewEntry;
use approval_evidence::{leaf::PlainLeaf, seal::Seal};
use jiff::Timestamp;
use tokio_postgres::Statement;
use uuid::Uuid;

use crate::{
    Store, StoreError,
    client::{
        rows::Columns,
        transaction::Transaction,
        write::{self, Write},
    },
    lock_mode::LockMode,
    log::{
        self, Position,
        columns::{self, APPEND, NewRow},
        confirmed::ConfirmedEvent,
        history::History,
    },
};

/// The events of one transaction, with their revisions and seals.
pub struct NewEvents<'a> {
    pub(crate) batch_id: Uuid,
    pub(crate) entries: &'a [(Namespace, NewEntry)],
    rows: Vec<NewRow<'a>>,
    /// The last new event in each log. After the commit, the server remembers these events, so that
    /// it notices if a failover loses them.
    ends: Vec<ConfirmedEvent>,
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
    /// Gives each event the next revision of its log and, if evidence is configured, a seal.
    /// `heads` has the last revision of each log that `tx` has locked.
    pub(crate) fn new(
        tx: &Transaction,
        entries: &'a [(Namespace, NewEntry)],
        mut heads: BTreeMap<Namespace, i64>,
    ) -> Result<Self, StoreError> {
        let batch_id = Uuid::new_v4();
        // Each log's last event as `heads_and_time` read it, which includes the log's epoch.
        let old_ends = &tx.progress.lock().heads;
        let mut rows = Vec::with_capacity(entries.len());
        let mut ends = BTreeMap::new();
        for (namespace, entry) in entries {
            let (Some(head), Some(old_end)) = (heads.get_mut(namespace), old_ends.get(namespace))
            else {
                return Err(StoreError::Internal(
                    "an event for a log that is not locked".to_owned(),
                ));
            };
            *head += 1;
            let plain = PlainLeaf::of(entry, batch_id);
            rows.push(NewRow { namespace, revision: *head, entry, plain, seal: None });
            let position = Position { revision: *head, tag: log::tag(batch_id) };
            ends.insert(namespace, ConfirmedEvent { position, ..old_end.clone() });
        }
        if tx.writes_leaves {
            let seals = Seal::all(entries.iter().map(|(_, entry)| entry), batch_id)
                .map_err(|error| StoreError::Internal(error.to_string()))?;
            for (row, seal) in rows.iter_mut().zip(seals) {
                row.seal = Some(seal);
            }
        }
        Ok(Self { batch_id, entries, rows, ends: ends.into_values().collect() })
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Binds `APPEND`, unless there are no events. `tx` must run this write before it commits,
    /// because its commit makes the server expect these events in the database.
    pub(crate) fn append(&self, tx: &Transaction, statement: &Statement) -> Option<Write<'_>> {
        if self.is_empty() {
            return None;
        }
        tx.progress.lock().appended.extend_from_slice(&self.ends);
        Some(Write::new(statement, columns::arrays(&self.rows)))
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
    pub(crate) history: History,
}

impl LockedLog<'_> {
    /// Like [`NewEvents::new`], for events that follow this log's head.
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
                Ok(log::HeadsAndTime { heads, now, history, .. }) => {
                    let head = *heads.get(namespace).ok_or(StoreError::NoLog)?;
                    return Ok(LockedLog { store: self, tx, namespace, head, now, history });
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
        let append = tx.with_timeout(tx.prepare_cached(&APPEND)).await?;
        tx.with_timeout(write::execute_all(&tx, events.append(&tx, &append).as_slice())).await?;
        tx.commit().await?;
        for (namespace, _) in entries {
            self.announcer().announce(namespace);
        }
        Ok(())
    }

    /// After a COMMIT with an unknown outcome, finds out whether the batch of these events was
    /// committed. `None`: it was rolled back.
    ///
    /// Taking the log's lock waits until the batch's transaction has ended. The check then commits
    /// its own transaction, and so returns only after the standby has received the events that the
    /// check saw.
    ///
    /// # Errors
    ///
    /// [`StoreError::Unknown`] if the batch has no events, because it then left nothing to look
    /// for.
    pub async fn find_commit(
        &self,
        events: &NewEvents<'_>,
    ) -> Result<Option<Committed>, StoreError> {
        let NewRow { namespace, revision, .. } = events.rows.first().ok_or(StoreError::Unknown)?;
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
