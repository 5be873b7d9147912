//! The events that this server has seen confirmed. Every batch and every poll of the stops checks
//! that the database still has them, because a pooler can hide a failover. The module
//! [`loss`](super::loss) handles a missing one.

use std::collections::{BTreeMap, HashMap};

use approval_api::names::Namespace;
use jiff::Timestamp;
use uuid::Uuid;

use super::Position;
use crate::{
    StoreError,
    client::rows::{Columns, column, ordinal_to_index},
};

/// The column `missing`: the ordinal of an event in `$1` to `$3` that the database lacks, or null.
/// It compares tags, as cursors do, because a log can grow back to its length. An event that
/// retention has deleted is not missing.
macro_rules! missing_event {
    () => {
        "(
    SELECT min(c.ordinal)
    FROM unnest($1::text[], $2::bigint[], $3::bigint[])
        WITH ORDINALITY AS c (namespace, revision, tag, ordinal)
    WHERE NOT coalesce(
        (
            SELECT substring(uuid_send(e.batch_id) FOR 8) = int8send(c.tag)
            FROM approval_authority.events AS e
            WHERE e.namespace = c.namespace AND e.revision BETWEEN c.revision AND c.revision
            ORDER BY e.namespace, e.revision LIMIT 1
        ),
        (
            SELECT f.floor_revision > c.revision
                OR f.floor_revision = c.revision AND f.floor_tag = c.tag
            FROM approval_authority.logs AS f WHERE f.namespace = c.namespace
        ),
        c.revision = 0
    )
) AS missing"
    };
}
pub(crate) use missing_event;

/// An event that the database has confirmed to this server. Never build one from a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfirmedEvent {
    pub namespace: Namespace,
    /// The history of its log at the time.
    pub epoch: Uuid,
    pub position: Position,
    /// A restore that is known to be older than the event.
    pub after_restore: Option<Timestamp>,
}

/// The events that one statement looks for with `missing_event!`.
#[derive(Default)]
pub(crate) struct ExpectedEvents(pub(super) Vec<ConfirmedEvent>);

impl ExpectedEvents {
    /// `$1` to `$3`.
    pub(crate) fn parameters(&self) -> (Vec<&str>, Vec<i64>, Vec<i64>) {
        (
            column(&self.0, |event| event.namespace.as_str()),
            column(&self.0, |event| event.position.revision),
            column(&self.0, |event| event.position.tag),
        )
    }

    pub(crate) fn missing(
        &self,
        columns: &Columns<'_>,
    ) -> Result<Option<&ConfirmedEvent>, StoreError> {
        let ordinal: Option<i64> = columns.get("missing")?;
        ordinal.map(|ordinal| Ok(&self.0[ordinal_to_index(ordinal, self.0.len())?])).transpose()
    }
}

/// The events that a transaction has found and appended. They count once its COMMIT is confirmed.
#[derive(Default)]
pub(crate) struct LogProgress {
    pub(super) found: ExpectedEvents,
    /// The end of each of its logs, before it appended.
    pub(super) heads: BTreeMap<Namespace, ConfirmedEvent>,
    /// For each append, the last event in each of its logs.
    pub(super) appended: Vec<ConfirmedEvent>,
}

#[derive(Default)]
pub(crate) struct ConfirmedEvents {
    /// The last event in each log that this server has written, or answered a retry from.
    by_log: HashMap<Namespace, ConfirmedEvent>,
    /// An event of the latest commit, or of several if they were concurrent. A failover loses only
    /// the end of the WAL, so a database that has these also has all earlier commits.
    latest: Vec<ConfirmedEvent>,
    /// The heads that the last commit without events has read. They may be older than `latest`.
    last_read: Vec<ConfirmedEvent>,
}

impl ConfirmedEvents {
    /// The latest commits, and this server's last event in some logs.
    pub(crate) fn expected(&self, logs: &[&str]) -> ExpectedEvents {
        let own = logs.iter().filter_map(|log| self.by_log.get(&Namespace::parse(*log).ok()?));
        let own = own.filter(|event| !self.latest.contains(event));
        ExpectedEvents(self.latest.iter().chain(&self.last_read).chain(own).cloned().collect())
    }

    /// A commit replaces only the events that its own transaction has found. So a commit on a
    /// promoted standby cannot hide a concurrent one on the old primary.
    pub(crate) fn record_commit(&mut self, LogProgress { found, heads, appended }: LogProgress) {
        let Some(last) = appended.last() else {
            // A retry is answered from an event that another server may have written.
            if !heads.is_empty() {
                self.last_read = heads.values().cloned().collect();
            }
            for (log, head) in heads {
                let known = self.by_log.get(&log).filter(|known| known.epoch == head.epoch);
                if known.is_none_or(|known| known.position.revision < head.position.revision) {
                    self.by_log.insert(log, head);
                }
            }
            return;
        };
        self.last_read.retain(|event| !found.0.contains(event));
        self.latest.retain(|event| !found.0.contains(event));
        self.expect_everywhere(last);
        self.by_log.extend(appended.into_iter().map(|event| (event.namespace.clone(), event)));
    }

    /// Makes every batch and poll look for an event, until a commit has followed it.
    pub(super) fn expect_everywhere(&mut self, event: &ConfirmedEvent) {
        if !self.latest.contains(event) {
            self.latest.push(event.clone());
        }
    }

    /// Forgets the events of a history that a restore has replaced.
    pub(super) fn forget(&mut self, epoch: Uuid) {
        self.latest.retain(|event| event.epoch != epoch);
        self.last_read.retain(|event| event.epoch != epoch);
        self.by_log.retain(|_, event| event.epoch != epoch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(namespace: &str) -> ConfirmedEvent {
        let namespace = Namespace::parse(namespace).unwrap();
        ConfirmedEvent {
            namespace,
            epoch: Uuid::nil(),
            position: Position { revision: 1, tag: 1 },
            after_restore: None,
        }
    }

    #[test]
    fn concurrent_commits_are_all_expected_until_another_follows_them() {
        let mut confirmed = ConfirmedEvents::default();
        let commit =
            |found, log| LogProgress { found, appended: vec![event(log)], ..Default::default() };
        for concurrent in ["a", "b"].map(|log| commit(confirmed.expected(&[log]), log)) {
            confirmed.record_commit(concurrent);
        }
        assert_eq!(confirmed.expected(&["a"]).0, ["a", "b"].map(event));
        confirmed.record_commit(commit(confirmed.expected(&["c"]), "c"));
        assert_eq!(confirmed.expected(&[]).0, ["c"].map(event));
        assert_eq!(confirmed.expected(&["a"]).0, ["c", "a"].map(event));
    }
}
