//! `WatchApprovals` for subtrees, and for a platform with thousands of streams.

use approval_client::proto::{WatchApprovalsRequest, WatchApprovalsResponse};
use test_support::{
    harness::Caller,
    watch::{self, next_event},
};
use tonic::Streaming;

mod ancestors;
mod generated_trees;
mod large_filters;
mod shared_reads;
mod snapshots;

type Stream = Streaming<WatchApprovalsResponse>;

/// A request for the new events of a workspace and its descendants.
fn subtree(workspace: &str) -> WatchApprovalsRequest {
    WatchApprovalsRequest {
        workspace_ids: vec![workspace.to_owned()],
        include_descendants: true,
        ..Default::default()
    }
}

/// The cursor at the current end of the log.
async fn current_cursor(caller: &Caller) -> String {
    let mut stream = caller.watch(Default::default()).await.unwrap();
    watch::next(&mut stream).await.cursor
}
