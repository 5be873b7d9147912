//! The rule of `docs/guides/events.md`: a subscriber that lists the stops again after four types of
//! event always has the true list.

use std::collections::BTreeSet;

use approval_client::proto::{
    EventType, WatchApprovalsRequest, event::Subject, watch_approvals_response::Message,
};
use fastrand::Rng;
use test_support::{fixture::Fixture, harness::Caller, rng::seeded_rng, tree::Tree, watch};

use super::{Stream, current_cursor};

const RULE: [EventType; 4] = [
    EventType::Stopped,
    EventType::Resumed,
    EventType::WorkspaceMoved,
    EventType::WorkspaceCreated,
];

/// `tree-approver` has a role in `tree`.
const WORKSPACES: [&str; 6] = ["a", "b", "c", "tree", "d", "e"];
const ROUNDS: usize = 120;

/// The requester of a stop that marks the end of a round. Subscribers ignore its events, which
/// would otherwise make them list the stops every time.
const MARKER: &str = "marker";

struct Subscriber {
    caller: Caller,
    /// The root of the caller's role. `None` for all workspaces.
    role: Option<&'static str>,
    request: WatchApprovalsRequest,
    /// `None` while it is offline.
    stream: Option<Stream>,
    /// The ids of the stops that it believes to apply to its workspaces.
    stops: BTreeSet<String>,
}

impl Subscriber {
    async fn new(
        caller: &Caller,
        role: Option<&'static str>,
        filter: &[&str],
        include_descendants: bool,
    ) -> Self {
        let request = WatchApprovalsRequest {
            workspace_ids: filter.iter().map(ToString::to_string).collect(),
            include_descendants,
            event_types: RULE.map(i32::from).to_vec(),
            after_cursor: current_cursor(caller).await,
            ..Default::default()
        };
        Self { caller: caller.clone(), role, request, stream: None, stops: BTreeSet::new() }
    }

    fn watches(&self, workspace: &str, tree: &Tree) -> bool {
        let WatchApprovalsRequest { workspace_ids, include_descendants, .. } = &self.request;
        let is_selected = workspace_ids.is_empty()
            || workspace_ids
                .iter()
                .any(|id| id == workspace || *include_descendants && tree.is_within(workspace, id));
        is_selected && self.role.is_none_or(|root| tree.is_within(workspace, root))
    }

    async fn list_stops(&self, tree: &Tree) -> BTreeSet<String> {
        let mut stops = self.caller.stops().await;
        stops.retain(|stop| {
            WORKSPACES
                .iter()
                .any(|id| self.watches(id, tree) && tree.is_within(id, &stop.workspace_id))
        });
        stops.into_iter().map(|stop| stop.id).collect()
    }

    /// Reads up to the resumption of a marker. Returns whether any other event has arrived.
    async fn catch_up(&mut self, marker_id: &str) -> bool {
        if self.stream.is_none() {
            self.stream = Some(self.caller.watch(self.request.clone()).await.unwrap());
        }

        let mut has_events = false;
        loop {
            let response = watch::next(self.stream.as_mut().unwrap()).await;
            self.request.after_cursor = response.cursor;
            let Some(Message::Event(event)) = response.message else { continue };
            match &event.subject {
                Some(Subject::Stop(stop)) if stop.requester == MARKER => {
                    if stop.id == marker_id && event.r#type() == EventType::Resumed {
                        return has_events;
                    }
                }
                _ => has_events = true,
            }
        }
    }
}

/// Registers, moves, revives or deletes a workspace, or stops or resumes one.
async fn change_something(fixture: &Fixture, tree: &mut Tree, rng: &mut Rng) {
    let Fixture { alice, admin, .. } = fixture;
    let workspace = rng.choice(WORKSPACES).unwrap();
    match rng.u8(..10) {
        0 => {
            println!("delete {workspace}");
            admin.delete_workspace(workspace, true).await.unwrap();
        }
        1..=2 => {
            println!("stop {workspace}");
            alice.stop(workspace, "sam").await.unwrap();
        }
        3..=4 => {
            if let Some(stop) = rng.choice(alice.stops().await) {
                println!("resume {}", stop.workspace_id);
                alice.resume(&stop.id).await.unwrap();
            }
        }
        _ => {
            // The server refuses a cycle, and a parent that is unregistered or deleted.
            let parent = if rng.u8(..4) == 0 { "" } else { rng.choice(WORKSPACES).unwrap() };
            if admin.put_workspace(workspace, parent).await.is_ok() {
                println!("put {workspace} below {parent:?}");
                tree.0.insert(workspace, parent);
            }
        }
    }
}

#[tokio::test]
async fn subscriber_that_follows_the_rule_always_has_the_true_list_of_stops() {
    let mut rng = seeded_rng();
    let fixture = Fixture::new().await;
    let Fixture { server, viewer, alice, .. } = &fixture;
    let lead = server.caller("tree-approver").await;
    let mut tree = Tree::default();
    let mut subscribers = Vec::new();
    for (caller, role) in [(&lead, Some("tree")), (viewer, None)] {
        for (filter, descendants) in [(&[][..], false), (&["a"], true), (&["d", "e"], false)] {
            subscribers.push(Subscriber::new(caller, role, filter, descendants).await);
        }
    }

    for _ in 0..ROUNDS {
        change_something(&fixture, &mut tree, &mut rng).await;
        let marker_id = alice.stop("", MARKER).await.unwrap();
        alice.resume(&marker_id).await.unwrap();

        for subscriber in &mut subscribers {
            if rng.u8(..4) == 0 {
                subscriber.stream = None;
                continue;
            }

            let has_events = subscriber.catch_up(&marker_id).await;
            let true_list = subscriber.list_stops(&tree).await;
            if has_events {
                subscriber.stops = true_list;
            } else {
                let Subscriber { role, request, stops, .. } = subscriber;
                assert_eq!(*stops, true_list, "{role:?} with {request:?} in {tree:?}");
            }
        }
    }
}
