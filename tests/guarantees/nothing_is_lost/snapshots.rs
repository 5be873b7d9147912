//! A snapshot and the events after it give the current state, although others write meanwhile. A
//! snapshot is a list of approvals, or the pending approvals at the start of a stream.

use std::collections::BTreeMap;

use approval_client::proto::{
    Approval, ApprovalState, Decision, EventType, ListApprovalsRequest, WatchApprovalsResponse,
    WatchStart, watch_approvals_response::Message,
};
use fastrand::Rng;
use futures_util::future::try_join_all;
use test_support::{
    database::Database,
    harness::{Caller, id},
    rng::seeded_rng,
    stream_check::{Entry, EventCoverage, check_stream, entries},
    watch::{after, from, next, revision},
};
use tokio::sync::watch;

use super::{Stream, read_up_to};
use crate::support::TwoServers;

const WRITERS: usize = 16;

/// Few enough that all approvals fit on one page.
const CHANGES_PER_WRITER: usize = 70;

const SNAPSHOTS_PER_METHOD: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    /// One page of a list.
    OnePage,
    /// Several pages of a list. Later pages may already show events after the cursor.
    ManyPages,
    /// `WATCH_START_PENDING`, which omits all approvals that are not pending.
    PendingOnly,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn snapshot_and_the_events_after_it_give_the_current_state() {
    let TwoServers { database, first, second } = TwoServers::new().await;
    let servers = [&first, &second];
    let mut rng = seeded_rng();

    // Writers change approvals on both servers.
    let change_count = watch::Sender::new(0);
    let mut writers = Vec::new();
    for server in servers.iter().cycle().take(WRITERS) {
        let backend = server.caller("backend").await;
        let alice = server.caller("alice").await;
        writers.push(tokio::spawn(write(backend, alice, rng.fork(), change_count.clone())));
    }

    // Meanwhile, readers take snapshots at random moments, and follow the log from there.
    let final_revision = watch::Sender::new(None);
    let mut readers = Vec::new();
    for method in
        [Method::OnePage, Method::ManyPages, Method::PendingOnly].repeat(SNAPSHOTS_PER_METHOD)
    {
        let server = rng.usize(0..2);
        let lister = servers[server].caller("alice").await;
        let watcher = servers[1 - server].caller("viewer").await;
        let moment = rng.usize(0..WRITERS * CHANGES_PER_WRITER);
        let mut change_count = change_count.subscribe();
        let final_revision = final_revision.subscribe();
        readers.push(tokio::spawn(async move {
            change_count.wait_for(|count| *count >= moment).await.unwrap();
            record(method, &lister, &watcher, final_revision).await
        }));
    }

    try_join_all(writers).await.unwrap();
    let head = database.count("SELECT max(revision) FROM approval_authority.events").await;
    final_revision.send_replace(Some(head));

    let final_state = Snapshot::read(&database).await;
    for recording in try_join_all(readers).await.unwrap() {
        assert_leads_to(recording, &final_state);
    }
}

/// Changes approvals in a few workspaces that other writers change, too.
async fn write(backend: Caller, alice: Caller, mut rng: Rng, change_count: watch::Sender<usize>) {
    for _ in 0..CHANGES_PER_WRITER {
        // The outcome can be anything, and the command fails if another writer was faster.
        let workspace = format!("w{}", rng.usize(0..30));
        let id = id(&backend.require(&workspace, "secret_write").await);
        match rng.u8(..16) {
            0..4 => drop(alice.decide(&id, Decision::Approve).await),
            4..8 => drop(backend.withdraw(&id).await),
            8 => drop(alice.decide(&id, Decision::Deny).await),
            _ => {}
        }
        change_count.send_modify(|count| *count += 1);
    }
}

/// A snapshot, and the stream's messages.
struct Recording {
    method: Method,
    snapshot: Snapshot,
    messages: Vec<WatchApprovalsResponse>,
}

/// Takes a snapshot, and reads the events after it up to the final revision.
async fn record(
    method: Method,
    lister: &Caller,
    watcher: &Caller,
    mut final_revision: watch::Receiver<Option<i64>>,
) -> Recording {
    let mut messages = Vec::new();
    let (approvals, mut stream) = if method == Method::PendingOnly {
        let mut stream = watcher.watch(from(WatchStart::Pending)).await.unwrap();
        (read_pending_approvals(&mut stream, &mut messages).await, stream)
    } else {
        let (approvals, cursor) = list(lister, method).await;
        let mut stream = watcher.watch(after(&cursor)).await.unwrap();
        messages.push(next(&mut stream).await);
        (approvals, stream)
    };

    let head = final_revision.wait_for(Option::is_some).await.unwrap().unwrap();
    if revision(messages.last().unwrap()) < head {
        read_up_to(&mut stream, head, &mut messages).await.unwrap();
    }
    Recording { method, snapshot: Snapshot::of(&approvals), messages }
}

/// Reads a stream up to the bookmark that ends its pending approvals.
async fn read_pending_approvals(
    stream: &mut Stream,
    messages: &mut Vec<WatchApprovalsResponse>,
) -> Vec<Approval> {
    let mut approvals = Vec::new();
    loop {
        let response = next(stream).await;
        messages.push(response.clone());
        match response.message.unwrap() {
            Message::PendingApproval(approval) => approvals.push(approval),
            Message::Bookmark(bookmark) if bookmark.pending_complete => return approvals,
            other => panic!("before the last pending approval: {other:?}"),
        }
    }
}

/// Returns all approvals, and the first page's cursor.
async fn list(caller: &Caller, method: Method) -> (Vec<Approval>, String) {
    let page_size = if method == Method::OnePage { 500 } else { 7 };
    let mut request = ListApprovalsRequest { page_size, ..Default::default() };
    let first_page = caller.list(request.clone()).await.unwrap();

    let mut approvals = first_page.approvals;
    request.page_token = first_page.next_page_token;
    while !request.page_token.is_empty() {
        assert_eq!(method, Method::ManyPages, "one page should have been enough");
        let page = caller.list(request.clone()).await.unwrap();
        approvals.extend(page.approvals);
        request.page_token = page.next_page_token;
    }
    (approvals, first_page.watch_cursor)
}

fn assert_leads_to(recording: Recording, final_state: &Snapshot) {
    let Recording { method, mut snapshot, messages } = recording;
    assert_eq!(check_stream(&messages, EventCoverage::All), [], "{method:?}");

    let mut events = entries(&messages);
    if method == Method::ManyPages {
        events.retain(|event| event.version > snapshot.version(&event.approval));
    }
    for event in &events {
        assert!(snapshot.can_apply(event, method), "{method:?}: {event:?}");
        snapshot.apply(event);
    }

    if method == Method::PendingOnly {
        assert_eq!(snapshot.pending(), final_state.pending());
    } else {
        assert_eq!(&snapshot, final_state, "{method:?}");
    }
}

/// The version and the state of each approval, by id.
#[derive(Debug, Default, PartialEq, Eq)]
struct Snapshot(BTreeMap<String, (i32, ApprovalState)>);

impl Snapshot {
    fn of(approvals: &[Approval]) -> Self {
        Self(approvals.iter().map(|it| (it.id.clone(), (it.version, it.state()))).collect())
    }

    async fn read(database: &Database) -> Self {
        let query = "SELECT id::text, version, state FROM approval_authority.approvals";
        let rows = database.connect().await.query(query, &[]).await.unwrap();

        let approvals = rows.iter().map(|row| {
            let state = format!("APPROVAL_STATE_{}", row.get::<_, &str>(2));
            (row.get(0), (row.get(1), ApprovalState::from_str_name(&state).unwrap()))
        });
        Self(approvals.collect())
    }

    fn pending(&self) -> Self {
        let pending = self.0.iter().filter(|(_, (_, state))| *state == ApprovalState::Pending);
        Self(pending.map(|(id, status)| (id.clone(), *status)).collect())
    }

    /// Zero for an approval that the snapshot lacks.
    fn version(&self, id: &str) -> i32 {
        self.0.get(id).map_or(0, |(version, _)| *version)
    }

    /// Whether the event is the next one of its approval, so that none was missed or repeated.
    fn can_apply(&self, event: &Entry, method: Method) -> bool {
        let version = self.version(&event.approval);

        // A snapshot of the pending approvals lacks those that were already approved.
        let may_have_been_omitted = method == Method::PendingOnly
            && version == 0
            && matches!(event.kind, EventType::Consumed | EventType::Withdrawn);
        event.version == version + 1 || may_have_been_omitted
    }

    fn apply(&mut self, event: &Entry) {
        let state = match event.kind {
            EventType::Requested => ApprovalState::Pending,
            EventType::Approved => ApprovalState::Approved,
            EventType::Denied => ApprovalState::Denied,
            EventType::Consumed => ApprovalState::Consumed,
            EventType::Withdrawn => ApprovalState::Withdrawn,
            other => panic!("no writer causes {other:?}"),
        };
        self.0.insert(event.approval.clone(), (event.version, state));
    }
}

/// These tests check that [`Snapshot`] would notice a fault.
mod tests {
    use super::*;

    fn event(version: i32, kind: EventType) -> Entry {
        let workspace = "w1".to_owned();
        Entry { revision: i64::from(version), kind, workspace, approval: "a1".to_owned(), version }
    }

    fn life_of_an_approval() -> [Entry; 3] {
        [
            event(1, EventType::Requested),
            event(2, EventType::Approved),
            event(3, EventType::Consumed),
        ]
    }

    #[test]
    fn consecutive_events_lead_to_the_final_state() {
        let mut snapshot = Snapshot::default();

        for event in life_of_an_approval() {
            assert!(snapshot.can_apply(&event, Method::OnePage));
            snapshot.apply(&event);
        }

        assert_eq!(snapshot.0["a1"], (3, ApprovalState::Consumed));
    }

    #[test]
    fn repeated_and_missing_events_are_rejected() {
        let [requested, approved, consumed] = life_of_an_approval();
        let empty = Snapshot::default();
        let mut pending = Snapshot::default();
        pending.apply(&requested);

        for method in [Method::OnePage, Method::PendingOnly] {
            assert!(!pending.can_apply(&requested, method), "the request is repeated");
            assert!(!pending.can_apply(&consumed, method), "the verdict is missing");
            assert!(!empty.can_apply(&approved, method), "the request is missing");
        }
    }

    #[test]
    fn only_a_snapshot_of_pending_approvals_may_lack_one_that_is_then_consumed() {
        let [_, _, consumed] = life_of_an_approval();
        let empty = Snapshot::default();

        assert!(empty.can_apply(&consumed, Method::PendingOnly));
        assert!(!empty.can_apply(&consumed, Method::OnePage));
    }
}
