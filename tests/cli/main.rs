//! The CLI commands, run as the real binaries against a real server.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

use approval_client::proto::{Approval, RequireApprovalRequest};
use test_support::harness::{TestServer, request};

mod comparing;
mod config_option;
mod deciding;
mod dev;
mod ended_denials;
mod exits;
mod export;
mod helping;
mod hook;
mod hook_branch;
mod hook_connect;
mod hook_editors;
mod hook_install;
mod hook_session;
mod identifying;
mod policy;
mod printing;
mod reaching;
mod reasons;
mod running;
mod saved_files;
mod signing_in;
mod stats;
mod status;
mod waiting;
mod watching;
mod workspaces;

/// Requests the deletion of a workspace. Returns the pending approval.
pub async fn pending(server: &TestServer, workspace: &str) -> Approval {
    asked(server, request(workspace, "delete_workspace")).await
}

pub async fn asked(server: &TestServer, request: RequireApprovalRequest) -> Approval {
    let answer = server.caller("backend").await.ask(request).await.unwrap();
    answer.approval.unwrap()
}

/// The end of an id.
pub fn short(approval: &Approval) -> &str {
    &approval.id[28..]
}
