//! A team's lead sees that an ancestor is stopped, but not why.

use approval_client::proto::{
    self, WatchApprovalsRequest, WatchApprovalsResponse, WatchStart, event::Subject,
    watch_approvals_response::Message,
};
use tonic::Streaming;

use crate::{fixture::Fixture, watch};

fn summary(stop: &proto::Stop) -> String {
    format!("{}: {}", stop.workspace_id, stop.reason)
}

async fn next_stop(stream: &mut Streaming<WatchApprovalsResponse>) -> String {
    loop {
        if let Some(Message::Event(event)) = watch::next(stream).await.message
            && let Some(Subject::Stop(stop)) = &event.subject
        {
            assert!(stop.reason.is_empty() || stop.reason == event.note, "{event:?}");
            return format!("{:?} {}: {}", event.r#type(), stop.workspace_id, event.note);
        }
    }
}

#[tokio::test]
async fn lead_sees_the_stop_of_an_ancestor_without_its_reason() {
    let Fixture { server, alice, admin, .. } = Fixture::new().await;
    for (id, parent) in [("root", ""), ("org", "root"), ("tree", "org"), ("other", "root")] {
        admin.put_workspace(id, parent).await.unwrap();
    }
    let mut lead = server.caller("tree-approver").await;
    let only = |id: &str| WatchApprovalsRequest {
        workspace_ids: vec![id.to_owned()],
        ..Default::default()
    };
    let mut live = lead.watch(Default::default()).await.unwrap();
    let mut prying = lead.watch(only("other")).await.unwrap();
    let mut filtered = alice.watch(only("tree")).await.unwrap();
    let beside = alice.stop("other", "").await.unwrap();
    let above = alice.stop("root", "").await.unwrap();
    alice.stop("tree", "").await.unwrap();

    let status = lead.approvals.get_status(proto::GetStatusRequest::default()).await.unwrap();
    for seen in [lead.stops().await, status.into_inner().stops] {
        assert_eq!(
            Vec::from_iter(seen.iter().map(summary)),
            ["root: ", "tree: an agent runs wild"]
        );
    }
    lead.resume(&above).await.unwrap_err();
    alice.resume(&above).await.unwrap();
    let mut replayed = lead.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    for stream in [&mut live, &mut replayed] {
        for expected in ["Stopped root: ", "Stopped tree: an agent runs wild", "Resumed root: "] {
            assert_eq!(next_stop(stream).await, expected);
        }
    }
    assert_eq!(next_stop(&mut filtered).await, "Stopped root: an agent runs wild");

    // The lead gets no event about this move.
    admin.put_workspace("org", "other").await.unwrap();
    alice.resume(&beside).await.unwrap();
    assert_eq!(next_stop(&mut live).await, "Resumed other: ");

    // A filter reveals nothing about a workspace outside the lead's scope.
    alice.stop("", "").await.unwrap();
    assert_eq!(next_stop(&mut prying).await, "Stopped : an agent runs wild");
}

#[tokio::test]
async fn resume_that_waited_behind_a_move_needs_a_role_in_the_new_place() {
    let Fixture { database, server, admin, .. } = Fixture::new().await;
    for (id, parent) in [("tree", ""), ("prod", ""), ("w1", "tree")] {
        admin.put_workspace(id, parent).await.unwrap();
    }
    let lead = server.caller("tree-approver").await;
    let stop_id = lead.stop("w1", "").await.unwrap();
    let holder = database.connect().await;
    holder
        .batch_execute("BEGIN; SELECT FROM approval_authority.log_locks FOR UPDATE")
        .await
        .unwrap();
    let resume = async {
        database.until_a_lock_is_waited_for().await;
        lead.resume(&stop_id).await
    };
    let release = async {
        database.until_waiting_for_locks(2).await;
        drop(holder);
    };
    let (moved, resumed, ()) = tokio::join!(admin.put_workspace("w1", "prod"), resume, release);
    moved.unwrap();
    assert_eq!(crate::harness::refusal(&resumed.unwrap_err()).1, "ROLE_MISSING");
}
