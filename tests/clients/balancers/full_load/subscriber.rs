//! The platform's subscribers, which record what they receive, and the log to compare it with.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use approval_client::{
    Gate,
    subscribe::{Message, WatchApprovalsRequest, WatchStart},
};
use parking_lot::Mutex;
use test_support::database::connect;
use tonic::Status;

/// What a stream follows: a tenant, or one of its teams.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Topic {
    pub tenant: String,
    pub team: Option<String>,
}

/// One stream. Its record survives a restart of the platform, as the platform's database would.
#[derive(Debug)]
pub struct Subscriber {
    pub topic: Topic,
    record: Mutex<Record>,
}

#[derive(Debug, Default)]
struct Record {
    cursor: String,
    sessions: Vec<Session>,
    interruptions: usize,
    last_error: Option<Status>,
}

/// A snapshot, and the events after it, however often the stream was resumed.
#[derive(Debug)]
struct Session {
    snapshot: BTreeSet<String>,
    snapshot_revision: i64,
    /// The revisions of the approvals' events.
    events: Vec<i64>,
    /// The revision of the latest event or bookmark.
    position: i64,
}

impl Subscriber {
    pub fn new(topic: Topic) -> Arc<Self> {
        Arc::new(Self { topic, record: Mutex::default() })
    }

    /// Makes the next start a snapshot.
    pub fn forget_cursor(&self) {
        self.record.lock().cursor.clear();
    }

    pub fn interruptions(&self) -> usize {
        self.record.lock().interruptions
    }

    pub fn has_reached(&self, revision: i64) -> bool {
        self.record.lock().sessions.last().is_some_and(|session| session.position >= revision)
    }

    /// Follows the topic from the stored cursor, or else from a snapshot, until it is dropped.
    pub async fn run(self: Arc<Self>, gate: Gate) {
        let after_cursor = self.record.lock().cursor.clone();
        let start =
            if after_cursor.is_empty() { WatchStart::Pending } else { WatchStart::Unspecified };
        let mut subscription = gate.subscribe(WatchApprovalsRequest {
            namespace: self.topic.tenant.clone(),
            workspace_ids: self.topic.team.iter().cloned().collect(),
            include_descendants: self.topic.team.is_some(),
            after_cursor,
            start: start.into(),
            ..Default::default()
        });

        let mut snapshot = BTreeSet::new();
        loop {
            let received = subscription.next_or_interruption().await.unwrap();
            let mut record = self.record.lock();
            match received {
                Ok((Message::PendingApproval(approval), _)) => {
                    snapshot.insert(approval.id);
                }
                Ok((Message::Bookmark(bookmark), cursor)) if bookmark.pending_complete => {
                    record.cursor = cursor;
                    record.sessions.push(Session {
                        snapshot: std::mem::take(&mut snapshot),
                        snapshot_revision: bookmark.revision,
                        events: Vec::new(),
                        position: bookmark.revision,
                    });
                }
                Ok((Message::Bookmark(bookmark), cursor)) => {
                    record.advance(cursor, bookmark.revision);
                }
                Ok((Message::Event(event), cursor)) => {
                    let session = record.advance(cursor, event.revision);
                    if event.approval().is_some() {
                        session.events.push(event.revision);
                    }
                }
                Err(status) => {
                    record.last_error = Some(status);
                    record.interruptions += 1;
                    // An interrupted snapshot starts again.
                    snapshot.clear();
                }
            }
        }
    }

    /// Asserts that each snapshot and the events after it are exactly those of the log. Returns the
    /// number of events.
    pub fn assert_matches(&self, log: &Log) -> usize {
        let topic = &self.topic;
        let logged = log.events(topic);
        let record = self.record.lock();
        for session in &record.sessions {
            let (before, after) = logged.split_at(
                logged.partition_point(|event| event.revision <= session.snapshot_revision),
            );
            let revisions = after.iter().map(|event| event.revision);
            let expected: Vec<i64> = revisions.filter(|it| *it <= session.position).collect();
            assert_eq!(session.events, expected, "{topic:?}");

            // A snapshot may leave out a request that is decided while it is being sent.
            let pending = pending_after(before);
            let mut differences = session.snapshot.symmetric_difference(&pending);
            let is_decided_later = |id: &String| {
                pending.contains(id) && after.iter().any(|event| event.approval_id == *id)
            };
            assert_eq!(differences.find(|id| !is_decided_later(id)), None, "{topic:?}");
        }
        record.sessions.iter().map(|session| session.events.len()).sum()
    }
}

impl Record {
    fn advance(&mut self, cursor: String, revision: i64) -> &mut Session {
        self.cursor = cursor;
        let session = self.sessions.last_mut().expect("a snapshot should come first");
        session.position = session.position.max(revision);
        session
    }
}

/// The approvals' events in the database, in order.
pub struct Log(HashMap<Topic, Vec<LoggedEvent>>);

#[derive(Clone)]
pub struct LoggedEvent {
    pub revision: i64,
    approval_id: String,
    is_request: bool,
}

impl Log {
    pub async fn read(owner_url: &str) -> Self {
        let query =
            "SELECT namespace, workspace_id, revision, approval_id::text, type = 'REQUESTED'
            FROM approval_authority.events WHERE namespace <> '*' AND approval_id IS NOT NULL
            ORDER BY revision";
        let mut topics: HashMap<Topic, Vec<LoggedEvent>> = HashMap::new();
        for row in connect(owner_url).await.query(query, &[]).await.unwrap() {
            let event = LoggedEvent {
                revision: row.get(2),
                approval_id: row.get(3),
                is_request: row.get(4),
            };
            for team in [None, Some(row.get(1))] {
                topics.entry(Topic { tenant: row.get(0), team }).or_default().push(event.clone());
            }
        }
        Self(topics)
    }

    pub fn events(&self, topic: &Topic) -> &[LoggedEvent] {
        self.0.get(topic).map_or(&[], Vec::as_slice)
    }

    pub fn last_revision(&self, topic: &Topic) -> i64 {
        self.events(topic).last().map_or(0, |event| event.revision)
    }

    /// The tenant and the revision of every event.
    pub fn positions(&self) -> BTreeSet<(String, i64)> {
        let mut positions = BTreeSet::new();
        for (topic, events) in &self.0 {
            positions.extend(events.iter().map(|event| (topic.tenant.clone(), event.revision)));
        }
        positions
    }
}

/// The ids of the pending requests. In this test, any later event ends a request's wait.
fn pending_after(events: &[LoggedEvent]) -> BTreeSet<String> {
    let latest: BTreeMap<&String, bool> =
        events.iter().map(|event| (&event.approval_id, event.is_request)).collect();
    latest.into_iter().filter(|(_, is_request)| *is_request).map(|(id, _)| id.clone()).collect()
}
