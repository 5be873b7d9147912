//! A team's lead sees that an ancestor is stopped, but not why. The lead, `tree-approver`, has a
//! role only for the workspace `tree`.

use approval_client::proto::{
    GetStatusRequest, Stop, WatchApprovalsRequest, WatchApprovalsResponse, WatchStart,
    event::Subject,
};
use test_support::{
    fixture::Fixture,
    harness::assert_error,
    held_lock::HeldLock,
    watch::{self, next_stop_event},
};
use tonic::{Code, Streaming};

/// `tree` is below `org` and `root`, and `other` is on another branch.
const WORKSPACES: &[(&str, &str)] =
    &[("root", ""), ("org", "root"), ("tree", "org"), ("other", "root")];

/// Each stop as "WORKSPACE: REASON".
fn summaries(stops: &[Stop]) -> Vec<String> {
    stops.iter().map(|stop| format!("{}: {}", stop.workspace_id, stop.reason)).collect()
}

/// The next event about a stop, as "TYPE WORKSPACE: REASON".
async fn next_summary(stream: &mut Streaming<WatchApprovalsResponse>) -> String {
    let event = next_stop_event(stream).await;
    let Some(Subject::Stop(stop)) = &event.subject else { unreachable!() };

    // The stop must not reveal a reason that the event's note hides.
    assert!(stop.reason.is_empty() || stop.reason == event.note, "{event:?}");
    format!("{:?} {}: {}", event.r#type(), stop.workspace_id, event.note)
}

fn only_workspace(id: &str) -> WatchApprovalsRequest {
    WatchApprovalsRequest { workspace_ids: vec![id.to_owned()], ..Default::default() }
}

#[tokio::test]
async fn lead_lists_the_stop_of_an_ancestor_without_its_reason_and_cannot_resume_it() {
    let Fixture { server, alice, admin, .. } = Fixture::new().await;
    admin.put_tree(WORKSPACES).await;
    let mut lead = server.caller("tree-approver").await;

    alice.stop("other", "").await.unwrap();
    let root_stop_id = alice.stop("root", "").await.unwrap();
    alice.stop("tree", "").await.unwrap();

    let expected = ["root: ", "tree: an agent runs wild"];
    assert_eq!(summaries(&lead.stops().await), expected);
    let status = lead.approvals.get_status(GetStatusRequest::default()).await.unwrap();
    assert_eq!(summaries(&status.into_inner().stops), expected);
    assert_error(lead.resume(&root_stop_id).await, Code::PermissionDenied, "ROLE_MISSING");
}

#[tokio::test]
async fn lead_receives_the_stop_of_an_ancestor_without_its_reason() {
    let Fixture { server, alice, admin, .. } = Fixture::new().await;
    admin.put_tree(WORKSPACES).await;
    let lead = server.caller("tree-approver").await;
    let live = lead.watch(WatchApprovalsRequest::default()).await.unwrap();

    alice.stop("other", "").await.unwrap();
    let root_stop_id = alice.stop("root", "").await.unwrap();
    alice.stop("tree", "").await.unwrap();
    alice.resume(&root_stop_id).await.unwrap();

    let replayed = lead.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    for mut stream in [live, replayed] {
        assert_eq!(next_summary(&mut stream).await, "Stopped root: ");
        assert_eq!(next_summary(&mut stream).await, "Stopped tree: an agent runs wild");
        assert_eq!(next_summary(&mut stream).await, "Resumed root: ");
    }
}

#[tokio::test]
async fn filter_for_a_workspace_includes_the_stops_of_its_ancestors() {
    let Fixture { alice, admin, .. } = Fixture::new().await;
    admin.put_tree(WORKSPACES).await;
    let mut stream = alice.watch(only_workspace("tree")).await.unwrap();

    alice.stop("other", "").await.unwrap();
    alice.stop("root", "").await.unwrap();

    assert_eq!(next_summary(&mut stream).await, "Stopped root: an agent runs wild");
}

#[tokio::test]
async fn lead_receives_the_end_of_a_stop_that_an_ancestor_has_moved_below() {
    let Fixture { server, alice, admin, .. } = Fixture::new().await;
    admin.put_tree(WORKSPACES).await;
    let lead = server.caller("tree-approver").await;
    let mut stream = lead.watch(WatchApprovalsRequest::default()).await.unwrap();
    let other_stop_id = alice.stop("other", "").await.unwrap();
    // The stream passes the first stop while `other` is not an ancestor yet.
    alice.stop("tree", "").await.unwrap();
    assert_eq!(next_summary(&mut stream).await, "Stopped tree: an agent runs wild");

    admin.put_workspace("org", "other").await.unwrap();
    alice.resume(&other_stop_id).await.unwrap();

    assert_eq!(next_summary(&mut stream).await, "Resumed other: ");
}

#[tokio::test]
async fn filter_reveals_no_stop_of_a_workspace_outside_the_leads_role() {
    let Fixture { server, alice, admin, .. } = Fixture::new().await;
    admin.put_tree(WORKSPACES).await;
    let lead = server.caller("tree-approver").await;
    let mut stream = lead.watch(only_workspace("other")).await.unwrap();

    let other_stop_id = alice.stop("other", "").await.unwrap();
    let root_stop_id = alice.stop("root", "").await.unwrap();
    alice.stop("tree", "").await.unwrap();
    alice.resume(&root_stop_id).await.unwrap();
    admin.put_workspace("org", "other").await.unwrap();
    alice.resume(&other_stop_id).await.unwrap();
    alice.stop("", "").await.unwrap();

    // The stream gets only the last stop, which is for the whole namespace.
    assert_eq!(next_summary(&mut stream).await, "Stopped : an agent runs wild");
}

#[tokio::test]
async fn resume_that_waited_behind_a_move_needs_a_role_in_the_new_place() {
    let Fixture { database, server, admin, .. } = Fixture::new().await;
    admin.put_tree(&[("tree", ""), ("prod", ""), ("w1", "tree")]).await;
    let lead = server.caller("tree-approver").await;
    let stop_id = lead.stop("w1", "").await.unwrap();

    // The move and then the resume queue for the log's lock.
    let lock = HeldLock::on_log(&database, "default").await;
    let resume = async {
        database.until_a_lock_is_waited_for().await;
        lead.resume(&stop_id).await
    };
    let release = async {
        database.until_waiting_for_locks(2).await;
        lock.release().await;
    };
    let (moved, resumed, ()) = tokio::join!(admin.put_workspace("w1", "prod"), resume, release);

    moved.unwrap();
    assert_error(resumed, Code::PermissionDenied, "ROLE_MISSING");
}
