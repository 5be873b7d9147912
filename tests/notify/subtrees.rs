//! What the endpoints of one subtree get, compared with a stream for the same subtree.

use approval_client::proto::{WatchApprovalsResponse, watch_approvals_response::Message};
use serde_json::Value;
use test_support::{
    fixture::Fixture, notify::Endpoint, receiver::Receiver, rng::seeded_rng, tree::Tree, watch,
};
use tonic::Streaming;

/// The subtree in which `tree-approver` has a role.
const TEAM: &str = "tree";

const WORKSPACES: [&str; 7] = ["org", "a", "b", TEAM, "c", "d", "e"];
const ROUNDS: usize = 10;

fn team_endpoint(kind: &str, receiver: &Receiver) -> Endpoint {
    let url = format!("http://{}", receiver.address);
    Endpoint::new("team", kind, &url, &format!("workspaces = ['{TEAM}']"))
}

/// The one kind of logged event that only the webhook gets.
fn is_escalation_above_team(event: &Value, tree: &Tree) -> bool {
    event["type"] == "EVENT_TYPE_ESCALATED"
        && !tree.is_within(event["workspaceId"].as_str().unwrap(), TEAM)
}

fn find_stop<'a>(events: &'a [Value], stop_id: &str) -> Option<&'a Value> {
    events.iter().find(|event| event["stop"]["id"] == stop_id)
}

async fn streamed_until(
    stream: &mut Streaming<WatchApprovalsResponse>,
    stop_id: &str,
) -> Vec<Value> {
    let mut events = Vec::new();
    while find_stop(&events, stop_id).is_none() {
        if let Some(Message::Event(event)) = watch::next(stream).await.message {
            let json = approval_service::proto::line(&event).unwrap();
            events.push(serde_json::from_str(&json).unwrap());
        }
    }
    events
}

async fn posted_until(webhook: &mut Receiver, stop_id: &str) -> Vec<Value> {
    let mut events = Vec::new();
    while find_stop(&events, stop_id).is_none() {
        events.push(webhook.next().await.json());
    }
    events
}

/// Both use the tree as it is when they read an event, so both catch up before each move. The stops
/// name other requesters than the backend, or they would cancel requests in the background.
#[tokio::test]
async fn webhook_and_stream_get_the_same_events_in_generated_trees() {
    let mut rng = seeded_rng();
    let mut webhook = Receiver::new().await;
    let endpoint = team_endpoint("webhook", &webhook);
    let Fixture { server, backend, alice, admin, .. } = endpoint.start().await;
    let lead = server.caller("tree-approver").await;
    let mut stream = lead.watch(Default::default()).await.unwrap();

    let mut tree = Tree::default();
    for (index, workspace) in WORKSPACES.into_iter().enumerate() {
        let parent = rng.choice(&WORKSPACES[..index]).copied().unwrap_or_default();
        admin.put_workspace(workspace, parent).await.unwrap();
        tree.0.insert(workspace, parent);
    }

    for round in 0..ROUNDS {
        let mut stops = Vec::new();
        for workspace in WORKSPACES {
            let approval = backend.require_pending_id(workspace, "delete_workspace").await;
            if rng.bool() {
                backend.withdraw(&approval).await.unwrap();
            }
            stops.push((workspace, alice.stop(workspace, "sam").await.unwrap()));
        }
        let last = alice.stop("", &format!("agent-{round}")).await.unwrap();

        let mut posted = posted_until(&mut webhook, &last).await;
        posted.retain(|event| !is_escalation_above_team(event, &tree));
        assert_eq!(posted, streamed_until(&mut stream, &last).await, "{tree:?}");

        // They share their rule for stops, so they could be wrong in the same way.
        for (workspace, stop_id) in &stops {
            let event = find_stop(&posted, stop_id);
            let is_own = tree.is_within(workspace, TEAM);
            let is_affected = is_own || tree.is_within(TEAM, workspace);
            assert_eq!(event.is_some(), is_affected, "{workspace} in {tree:?}");
            let has_reason = event.is_some_and(|event| event.to_string().contains("runs wild"));
            assert_eq!(has_reason, is_own, "{workspace} in {tree:?}");
        }

        let moved = rng.choice(WORKSPACES).unwrap();
        let mut parents = vec![""];
        parents.extend(WORKSPACES.into_iter().filter(|parent| !tree.is_within(parent, moved)));
        let parent = rng.choice(parents).unwrap();
        admin.put_workspace(moved, parent).await.unwrap();
        tree.0.insert(moved, parent);
        for (_, stop_id) in &stops {
            alice.resume(stop_id).await.unwrap();
        }
    }
}

#[tokio::test]
async fn chat_gets_the_stop_of_an_ancestor_without_its_reason() {
    let mut chat = Receiver::new().await;
    let endpoint = team_endpoint("slack", &chat);
    let Fixture { alice, admin, .. } = endpoint.start().await;
    for (workspace, parent) in [("org", ""), (TEAM, "org"), ("other", "org")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }

    alice.stop("other", "").await.unwrap();
    alice.resume(&alice.stop("org", "").await.unwrap()).await.unwrap();
    alice.stop(TEAM, "").await.unwrap();

    for (subject, reason, has_reason) in [
        ("Stopped: everything in org", "runs wild", false),
        ("One stop ended: everything in org", "it is off", false),
        ("Stopped: everything in tree", "runs wild", true),
    ] {
        let message = chat.next().await.json().to_string();
        assert!(message.contains(subject), "{message}");
        assert_eq!(message.contains(reason), has_reason, "{message}");
    }
}

#[tokio::test]
async fn only_the_parents_chat_gets_a_request_that_precedes_the_registration() {
    let mut chat = Receiver::new().await;
    let endpoint = team_endpoint("slack", &chat);
    let Fixture { backend, alice, admin, .. } = endpoint.start().await;
    admin.put_workspace(TEAM, "").await.unwrap();
    admin.put_workspace("unit", TEAM).await.unwrap();
    backend.require("distant", "delete_workspace").await;
    backend.require("near", "delete_workspace").await;
    // This message shows that the notifier has passed both requests.
    alice.stop("", "sam").await.unwrap();
    chat.next().await;

    admin.put_workspace("distant", "unit").await.unwrap();
    admin.put_workspace("near", TEAM).await.unwrap();

    let message = chat.next().await.json().to_string();
    assert!(message.contains("workspace near") && !message.contains("distant"), "{message}");
}
