//! Checks an entire log: each event against its leaf in the tree, the tree against its signed
//! checkpoint, and each approval, stop, denial and budget use against its events.

use std::sync::{Arc, atomic::Ordering};

use approval_core::approval::{Approval, EventKind};
use jiff::Timestamp;

use self::approval::{difference, escalates_in_time, has_enough_verdicts};
use super::{
    VerifyError, change_leaf,
    counts::Counts,
    leaf::{Leaf, PlainLeaf, Private, Salt, Texts},
    passkey::{Requirements, audit::VerdictAudit},
    tables::{Deleted, ReplayedTables, TableRow},
    tree::{self, Hash},
    tree_check::CheckedTree,
    use_leaf,
};

mod approval;

/// An event as stored in the database. The first event of an approval holds the request, which is
/// stored with the approval.
#[derive(Debug)]
pub struct StoredEvent<'a> {
    pub revision: u64,
    /// The leaf. Its `private` is still empty.
    pub leaf: Leaf<'a>,
    pub private: Private<'a>,
    /// The hash of the private part, if that was erased.
    pub private_hash: Option<Hash>,
    /// The hash that was stored with it. None: the event was written without `[evidence]`.
    pub leaf_hash: Option<Hash>,
}

impl StoredEvent<'_> {
    /// The serialised parts of its leaf.
    ///
    /// # Errors
    ///
    /// If it cannot be serialized as JSON.
    pub fn texts(&mut self) -> Result<Texts, serde_json::Error> {
        match self.private_hash {
            Some(private_hash) => Texts::erased(&mut self.leaf, private_hash),
            None => Texts::write(&mut self.leaf, &self.private),
        }
    }
}

/// A stored event that does not belong to an approval.
#[derive(Debug)]
pub struct StoredPlainEvent<'a> {
    pub revision: u64,
    pub leaf: PlainLeaf<'a>,
    /// The random bytes in its private part.
    pub salt: Option<Salt>,
    /// The hash of that part, if it was erased.
    pub private_hash: Option<Hash>,
    /// The hash that was stored with it. None: the event was written without `[evidence]`.
    pub leaf_hash: Option<Hash>,
}

impl StoredPlainEvent<'_> {
    /// The serialised parts of its leaf. `None` for column values that the service never writes.
    pub fn texts(&self) -> Option<Texts> {
        match self.leaf.budget_use {
            Some(_) => use_leaf::texts(&self.leaf, self.salt, self.private_hash),
            None => change_leaf::texts(&self.leaf, self.salt, self.private_hash),
        }
    }
}

/// Events still unsigned after this delay are late. It also bounds how far the database's clock may
/// go back, for example after a failover.
const MAX_DELAY_MICROS: i64 = 60_000_000;

/// `check_age()` prevents retention from deleting anything younger.
const MIN_RETENTION_MICROS: i64 = 86_400_000_000;

/// The revision under which errors in approvals sort: they are reported only if all events are
/// intact.
const AFTER_EVENTS: u64 = u64::MAX;

/// The tree and the bounds of a log. An audit reads them before the events.
#[derive(Debug)]
pub struct Log {
    pub tree: CheckedTree,
    /// The last revision that retention has deleted.
    pub floor: u64,
    /// The newest revision.
    pub newest: u64,
    /// The time of the oldest event that is left. None: there is none.
    pub oldest_time: Option<i64>,
    /// The database's time.
    pub time: i64,
}

impl Log {
    fn deleted(&self) -> Deleted {
        let time = self.oldest_time.unwrap_or(i64::MAX).min(self.time - MIN_RETENTION_MICROS);
        Deleted { revision: self.floor, time: time + MAX_DELAY_MICROS }
    }

    /// Whether retention can have deleted events of an approval. It deletes the oldest first, and
    /// stops at the first event of an open approval.
    fn may_lack_events(&self, approval: &Approval) -> bool {
        let oldest =
            self.oldest_time.map_or(i64::MAX, |time| time.saturating_add(MAX_DELAY_MICROS));
        self.floor > 0
            && !approval.state().is_open()
            && approval.request.create_time.as_microsecond() <= oldest
    }
}

/// An audit in progress, or the part of it that one reader does.
#[derive(Debug)]
pub struct Audit {
    log: Arc<Log>,
    counts: Counts,
    tables: ReplayedTables,
    verdicts: VerdictAudit,
    /// The error at the lowest revision.
    first_error: Option<(u64, String)>,
}

impl Audit {
    pub fn new(log: Arc<Log>, requirements: Arc<Requirements>) -> Self {
        Self {
            log,
            counts: Counts::default(),
            tables: ReplayedTables::default(),
            verdicts: VerdictAudit::new(requirements),
            first_error: None,
        }
    }

    /// Merges another reader's results.
    pub fn add(&mut self, part: Self) {
        self.counts += part.counts;
        self.tables.add_part(part.tables);
        self.verdicts.add_part(part.verdicts);
        if let Some((revision, why)) = part.first_error {
            self.record_error(revision, || why);
        }
    }

    /// Records a value that the service never writes. `revision` is set if the value is in an
    /// event.
    pub fn unreadable(&mut self, revision: Option<u64>, why: &str) {
        match revision {
            Some(revision) => {
                self.record_error(revision, || format!("revision {revision} was altered: {why}"))
            }
            None => self.record_error(AFTER_EVENTS, || format!("an approval was altered: {why}")),
        }
    }

    fn record_error(&mut self, revision: u64, why: impl FnOnce() -> String) {
        if self.first_error.as_ref().is_none_or(|(first, _)| revision < *first) {
            self.first_error = Some((revision, why()));
        }
    }

    /// Checks an approval and all its events, oldest first.
    pub fn check(&mut self, approval: Option<&Approval>, events: &mut [StoredEvent<'_>]) {
        events.iter_mut().for_each(|event| self.check_leaf(event));
        match (approval, events.first()) {
            (None, None) => {}
            (None, Some(event)) => self.record_error(AFTER_EVENTS, || {
                format!("approval {} is missing, but its events exist", event.leaf.approval_id)
            }),
            // Retention deletes an approval with its last event.
            (Some(approval), None) => self.record_error(AFTER_EVENTS, || {
                format!("approval {} was added: it has no events", approval.id())
            }),
            (Some(approval), Some(first)) => {
                self.tables.add_approval(approval, first.revision);
                self.replay(approval, events);
                let events = events.iter().map(|one| (one.revision, &one.leaf, &one.private));
                self.verdicts.check(approval, events, &mut self.counts);
            }
        }
    }

    /// Checks an event without an approval.
    pub fn check_plain_event(&mut self, event: &StoredPlainEvent<'_>) {
        let StoredPlainEvent { revision, leaf, leaf_hash, .. } = event;
        let name = || format!("revision {revision}, {}", leaf.r#type);
        self.check_hash(
            *revision,
            name,
            leaf.event_time.as_microsecond(),
            event.texts().map(|texts| texts.hash()),
            *leaf_hash,
        );

        self.counts.erased += u64::from(event.private_hash.is_some());
        if event.private_hash.is_some() && leaf.budget_use.is_none() {
            match leaf.stop_id {
                Some(id) => self.tables.add_erased_stop(id),
                None => self.tables.require_permanent_stop(|| {
                    format!("{} was erased, but its namespace was not", name())
                }),
            }
        }

        self.verdicts.check_use(*revision, leaf);
        self.tables.add_event(*revision, leaf);
    }

    /// Checks a row of a table that the gate reads, after all events and parts.
    pub fn check_row(&mut self, row: TableRow) {
        if let Err(why) = self.tables.check(row, self.log.deleted()) {
            self.record_error(AFTER_EVENTS, || why);
        }
    }

    /// Records a value in one of these tables that the service never writes.
    pub fn unreadable_row(&mut self, table: &str, why: &str) {
        self.record_error(AFTER_EVENTS, || format!("a row of {table} was altered: {why}"));
    }

    fn check_leaf(&mut self, event: &mut StoredEvent<'_>) {
        let revision = event.revision;
        let kind = event.leaf.r#type;
        let id = event.leaf.approval_id;
        let name = || format!("revision {revision}, {} of approval {id}", kind.as_str());
        // Otherwise anyone could substitute other names and claim that the old ones were erased.
        let is_forged = event.private_hash.is_some() && !event.private.is_erased();
        let texts = if is_forged { None } else { event.texts().ok() };
        let hash = texts.map(|texts| texts.hash());
        self.check_hash(revision, name, event.leaf.event_time, hash, event.leaf_hash);
        self.counts.erased += u64::from(event.private_hash.is_some());
    }

    /// Compares the hash of a leaf with the one that was stored with its event, and with the tree.
    fn check_hash(
        &mut self,
        revision: u64,
        name: impl Fn() -> String,
        event_time: i64,
        hash: Option<Hash>,
        leaf_hash: Option<Hash>,
    ) {
        let Some(index) = revision.checked_sub(self.log.floor + 1) else {
            return self.record_error(revision, || format!("{} was added", name()));
        };
        if let Some(has_event) = self.log.tree.has_event.get(index as usize) {
            has_event.store(true, Ordering::Relaxed);
        }

        let hash = if leaf_hash.is_some() { hash } else { Some(tree::leaf_hash(b"")) };
        let in_tree = self.log.tree.retained_leaves.get(index as usize).copied();
        if (in_tree.is_some() && in_tree != hash) || (leaf_hash.is_some() && leaf_hash != hash) {
            return self
                .record_error(revision, || format!("{} was altered, or its approval was", name()));
        }

        match (in_tree, leaf_hash) {
            (None, _) if event_time < self.log.time - MAX_DELAY_MICROS => self.counts.late += 1,
            (None, _) => self.counts.unsigned += 1,
            (Some(_), None) => self.counts.without_leaf += 1,
            (Some(_), Some(_)) => self.counts.verified += 1,
        }
    }

    /// Replays the states of an approval, and compares the last one with its row.
    fn replay(&mut self, approval: &Approval, events: &[StoredEvent<'_>]) {
        let mut previous = None;
        for event in events {
            self.check_transition(approval, previous, event);
            self.check_quorum(approval, event, events);
            previous = Some(event);
        }
        let is_complete = events.first().is_some_and(|event| event.leaf.version == 1);
        self.counts.partial += u64::from(!is_complete);
        self.check_first_events(approval, is_complete);
        self.compare_with_events(approval, events, is_complete);
        self.check_erased_denial(approval);
        self.check_escalation(approval, events);
    }

    /// Checks that an event can follow the previous event of its approval.
    fn check_transition(
        &mut self,
        approval: &Approval,
        previous: Option<&StoredEvent<'_>>,
        event: &StoredEvent<'_>,
    ) {
        let StoredEvent { revision, leaf, .. } = event;
        let follows = match previous {
            // Retention may have deleted the earlier events.
            None => {
                leaf.version == 1 && leaf.r#type.allows_transition(None, leaf.state)
                    || self.log.floor > 0 && leaf.version > 1
            }
            Some(previous) => {
                leaf.version == previous.leaf.version + 1
                    && leaf.r#type.allows_transition(Some(previous.leaf.state), leaf.state)
            }
        };
        if !follows {
            let kind = leaf.r#type.as_str();
            let id = approval.id();
            self.record_error(*revision, || {
                format!(
                    "revision {revision}, {kind}, cannot follow the event before it of approval \
                     {id}"
                )
            });
        }
    }

    /// Checks that an `APPROVED` event has enough verdicts.
    fn check_quorum(
        &mut self,
        approval: &Approval,
        event: &StoredEvent<'_>,
        all_events: &[StoredEvent<'_>],
    ) {
        let StoredEvent { revision, leaf, private, .. } = event;
        if leaf.r#type == EventKind::Approved && !has_enough_verdicts(all_events, private) {
            let id = approval.id();
            self.record_error(*revision, || {
                format!("revision {revision} approves {id} with too few verdicts")
            });
        }
    }

    /// Checks that an approval has its first events, unless retention may have deleted them.
    fn check_first_events(&mut self, approval: &Approval, is_complete: bool) {
        if !is_complete && !self.log.may_lack_events(approval) {
            let id = approval.id();
            self.record_error(AFTER_EVENTS, || {
                format!("the first events of approval {id} are missing")
            });
        }
    }

    /// Checks that an approval's row matches its events.
    fn compare_with_events(
        &mut self,
        approval: &Approval,
        events: &[StoredEvent<'_>],
        is_complete: bool,
    ) {
        if let Some(why) = difference(approval, events, is_complete) {
            self.record_error(AFTER_EVENTS, || {
                format!("approval {} was altered: {why}", approval.id())
            });
        }
    }

    /// Checks that no denial was erased during its cooldown, unless its namespace is stopped for
    /// good. After an erasure, the hash in `denials` cannot be checked, so a forged erasure could
    /// hide that the denial now applies to another operation.
    fn check_erased_denial(&mut self, approval: &Approval) {
        let is_erased = *approval.request.operation.request_hash.as_bytes() == [0; 32];
        let cooldown_end = approval.status.cooldown_end.map(Timestamp::as_microsecond);
        if is_erased && cooldown_end > Some(self.log.time + MAX_DELAY_MICROS) {
            self.tables.require_permanent_stop(|| {
                format!("approval {} was erased while its denial is active", approval.id())
            });
        }
    }

    fn check_escalation(&mut self, approval: &Approval, events: &[StoredEvent<'_>]) {
        if !escalates_in_time(approval, events) {
            let id = approval.id();
            self.record_error(AFTER_EVENTS, || {
                format!(
                    "approval {id} was altered: its escalate_time does not match its escalation \
                     schedule"
                )
            });
        }
    }

    /// Finishes the audit, after all parts were added. The tree must match each signed checkpoint.
    /// It is computed from the hashes that the events were compared with.
    ///
    /// # Errors
    ///
    /// If the events do not match their proofs.
    pub fn end(mut self) -> Result<Counts, VerifyError> {
        let has_event = &self.log.tree.has_event;
        if let Some(missing) = has_event.iter().position(|found| !found.load(Ordering::Relaxed)) {
            let revision = self.log.floor + 1 + missing as u64;
            self.record_error(revision, || format!("revision {revision} is missing"));
        }

        let signed = self.log.floor + self.log.tree.retained_leaves.len() as u64;
        let newest = self.log.newest;
        self.counts.deleted = self.log.floor;
        if signed + self.counts.unsigned + self.counts.late < newest {
            self.record_error(newest, || {
                format!("a revision between {signed} and {newest} is missing")
            });
        }

        if let Err(why) = self.tables.finish() {
            self.record_error(AFTER_EVENTS, || why);
        }
        if self.first_error.is_none()
            && let Some(mismatch) = &self.log.tree.mismatch
        {
            return Err(mismatch.clone());
        }

        // One malformed event must not hide which verdicts were forged.
        self.verdicts.finish(self.first_error.map(|(_, why)| why))?;
        Ok(self.counts)
    }
}
