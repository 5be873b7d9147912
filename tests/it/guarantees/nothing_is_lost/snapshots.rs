//! A snapshot and the events after it give the current state. A snapshot is a list of approvals, or
//! the pending approvals at the start of a stream. Others write meanwhile.

use std::collections::BTreeMap;

use approval_client::proto::{
    Approval, ApprovalState, EventType, ListApprovalsRequest, WatchApprovalsResponse, WatchStart,
    watch_approvals_response::Message,
};
use fastrand::Rng;
use futures_util::future::join_all;
use tokio::sync::watch;

use super::read_up_to;
use crate::{
    database::Database,
    harness::{Caller, id},
    rng::seeded_rng,
    server::ServerBuilder,
    stream_check::{Entry, EventCoverage, check_stream, entries},
    watch::{after, from, next},
};

const WRITERS: usize = 16;

/// Changes by each writer. All approvals fit on one page.
const CHANGES: usize = 70;

const SNAPSHOTS: usize = 15;

/// The version and the state of each approval.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Snapshot(BTreeMap<String, (i32, ApprovalState)>);

impl Snapshot {
    fn of(approvals: &[Approval]) -> Self {
        let approvals = approvals
            .iter()
            .map(|approval| (approval.id.clone(), (approval.version, approval.state())));
        Self(approvals.collect())
    }

    fn pending(&self) -> Self {
        let pending = self.0.iter().filter(|(_, (_, state))| *state == ApprovalState::Pending);
        Self(pending.map(|(id, status)| (id.clone(), *status)).collect())
    }
}

/// Applies events to a snapshot. Also returns the events that are inconsistent with it. `whole`:
/// the snapshot has every approval, and not only the pending ones.
fn follow(mut snapshot: Snapshot, events: &[Entry], whole: bool) -> (Snapshot, Vec<Entry>) {
    let mut mismatched = Vec::new();
    for event in events {
        let before = snapshot.0.get(&event.approval).map_or(0, |(version, _)| *version);
        let of_one_that_was_approved = before == 0
            && !whole
            && matches!(
                event.kind,
                EventType::Consumed
                    | EventType::Revoked
                    | EventType::Cancelled
                    | EventType::Withdrawn
                    | EventType::ResultReported
            );
        if event.version != before + 1 && !of_one_that_was_approved {
            mismatched.push(event.clone());
        }
        let state = match event.kind {
            EventType::Requested => ApprovalState::Pending,
            EventType::Approved => ApprovalState::Approved,
            EventType::Denied => ApprovalState::Denied,
            EventType::Consumed => ApprovalState::Consumed,
            EventType::Withdrawn => ApprovalState::Withdrawn,
            other => panic!("nobody does {other:?} here"),
        };
        snapshot.0.insert(event.approval.clone(), (event.version, state));
    }
    (snapshot, mismatched)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SnapshotMethod {
    /// One page of a list.
    Page,
    /// Several pages of a list. Later pages may already show events after the cursor.
    Pages,
    /// WATCH_START_PENDING.
    Pending,
}

/// A snapshot, and the messages after it.
struct SnapshotWithMessages {
    way: SnapshotMethod,
    snapshot: Snapshot,
    messages: Vec<WatchApprovalsResponse>,
}

/// Takes a snapshot from one server, and the events after it from another.
async fn take(
    way: SnapshotMethod,
    one: Caller,
    other: Caller,
    mut end: watch::Receiver<Option<i64>>,
) -> SnapshotWithMessages {
    let mut approvals = Vec::new();
    let mut messages = Vec::new();
    let mut stream = if way == SnapshotMethod::Pending {
        let mut stream = other.watch(from(WatchStart::Pending)).await.expect("a stream");
        loop {
            let response = next(&mut stream).await;
            messages.push(response.clone());
            match response.message.expect("a message") {
                Message::PendingApproval(approval) => approvals.push(approval),
                Message::Bookmark(mark) => {
                    assert!(mark.pending_complete);
                    break stream;
                }
                other => panic!("before the bookmark: {other:?}"),
            }
        }
    } else {
        let page_size = if way == SnapshotMethod::Page { 500 } else { 7 };
        let mut request = ListApprovalsRequest { page_size, ..Default::default() };
        let first = one.list(request.clone()).await.expect("a page");
        let cursor = first.watch_cursor;
        let mut token = first.next_page_token;
        approvals.extend(first.approvals);
        while !token.is_empty() {
            assert_eq!(way, SnapshotMethod::Pages, "all of them on one page");
            request.page_token = token;
            let page = one.list(request.clone()).await.expect("a page");
            approvals.extend(page.approvals);
            token = page.next_page_token;
        }
        let mut stream = other.watch(after(&cursor)).await.expect("a stream");
        messages.push(next(&mut stream).await);
        stream
    };
    let head = end.wait_for(Option::is_some).await.expect("an end").expect("is some");
    let at = messages.last().expect("a bookmark");
    if crate::watch::revision(at) < head {
        read_up_to(&mut stream, head, &mut messages).await.expect("it goes on");
    }
    SnapshotWithMessages { way, snapshot: Snapshot::of(&approvals), messages }
}

/// Changes approvals in a few workspaces that other writers change, too.
async fn write(backend: Caller, alice: Caller, mut rng: Rng, done: watch::Sender<usize>) {
    for _ in 0..CHANGES {
        let workspace = format!("w{}", rng.usize(0..30));
        // A pending approval, or one that another writer approved.
        let asked = id(&backend.require(&workspace, "secret_write").await);
        match rng.usize(0..4) {
            // A late decision is refused.
            0 => drop(alice.decide(&asked, approval_client::proto::Decision::Approve).await),
            1 if rng.u8(..4) == 0 => {
                let deny = approval_client::proto::Decision::Deny;
                drop(alice.decide(&asked, deny).await);
            }
            2 => {
                drop(backend.withdraw(&asked).await);
            }
            _ => {}
        }
        done.send_modify(|done| *done += 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_snapshot_and_the_events_after_it_give_the_current_state() {
    let database = Database::new().await;
    let (one, two) = tokio::join!(
        ServerBuilder::new(&database.url).spawn(),
        ServerBuilder::new(&database.url).spawn()
    );
    let servers = [&one, &two];
    let (done, doing) = watch::channel(0);
    let mut writers = Vec::new();
    let mut rng = seeded_rng();
    for writer in 0..WRITERS {
        let server = servers[writer % 2];
        let backend = server.caller("backend").await;
        let alice = server.caller("alice").await;
        let rng = rng.fork();
        writers.push(tokio::spawn(write(backend, alice, rng, done.clone())));
    }
    let (end, ending) = watch::channel(None);
    let mut snapshots = Vec::new();
    for number in 0..SNAPSHOTS {
        let way =
            [SnapshotMethod::Page, SnapshotMethod::Pages, SnapshotMethod::Pending][number % 3];
        let first = rng.usize(0..2);
        let one = servers[first].caller("alice").await;
        let other = servers[1 - first].caller("viewer").await;
        let moment = rng.usize(0..WRITERS * CHANGES);
        let mut doing = doing.clone();
        let ending = ending.clone();
        snapshots.push(tokio::spawn(async move {
            doing.wait_for(|done| *done >= moment).await.expect("writers");
            take(way, one, other, ending).await
        }));
    }
    for writer in join_all(writers).await {
        writer.unwrap();
    }
    let head = database.count("SELECT max(revision) FROM approval_authority.events").await;
    end.send_replace(Some(head));
    let state = state(&database).await;
    for taken in join_all(snapshots).await {
        let SnapshotWithMessages { way, snapshot, messages } = taken.expect("taken");
        assert_eq!(check_stream(&messages, EventCoverage::All), []);
        let mut events = entries(&messages);
        println!("{way:?}: {} approvals, {} events after them", snapshot.0.len(), events.len());
        if way == SnapshotMethod::Pages {
            // Later pages already showed these events.
            events.retain(|event| {
                snapshot.0.get(&event.approval).is_none_or(|(version, _)| event.version > *version)
            });
        }
        let (reached, mismatched) = follow(snapshot, &events, way != SnapshotMethod::Pending);
        assert_eq!(mismatched, [], "{way:?}");
        if way == SnapshotMethod::Pending {
            assert_eq!(reached.pending(), state.pending());
        } else {
            assert_eq!(reached, state, "{way:?}");
        }
    }
}

async fn state(database: &Database) -> Snapshot {
    let read = "SELECT id::text, version, state FROM approval_authority.approvals";
    let rows = database.connect().await.query(read, &[]).await.expect("approvals");
    let approvals = rows.iter().map(|row| {
        let state = format!("APPROVAL_STATE_{}", row.get::<_, &str>(2));
        let state = ApprovalState::from_str_name(&state).expect("a state");
        (row.get(0), (row.get(1), state))
    });
    Snapshot(approvals.collect())
}

#[test]
fn snapshot_rejects_repeated_and_missing_events() {
    let event = |version, kind| Entry {
        revision: i64::from(version),
        kind,
        workspace: "w1".to_owned(),
        approval: "a1".to_owned(),
        version,
    };
    let [asked, approved, used] = [
        event(1, EventType::Requested),
        event(2, EventType::Approved),
        event(3, EventType::Consumed),
    ];
    let empty = Snapshot::default();
    let (all, mismatched) =
        follow(empty.clone(), &[asked.clone(), approved.clone(), used.clone()], true);
    assert_eq!((all.0["a1"], mismatched), ((3, ApprovalState::Consumed), vec![]));
    let (pending, _) = follow(empty.clone(), std::slice::from_ref(&asked), true);
    for whole in [true, false] {
        let (_, twice) = follow(pending.clone(), std::slice::from_ref(&asked), whole);
        assert_eq!(twice, std::slice::from_ref(&asked));
        let (_, lost) = follow(pending.clone(), std::slice::from_ref(&used), whole);
        assert_eq!(lost, std::slice::from_ref(&used));
        let (_, unknown) = follow(empty.clone(), std::slice::from_ref(&approved), whole);
        assert_eq!(unknown, std::slice::from_ref(&approved));
    }
    assert_eq!(follow(empty.clone(), std::slice::from_ref(&used), false).1, []);
    assert_eq!(follow(empty, std::slice::from_ref(&used), true).1, [used]);
}
