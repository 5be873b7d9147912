//! Variations of a call to the gate, as in `with_key("attempt", request("w1", "wipe"))`.

use approval_client::proto::RequireApprovalRequest;
use serde_json::json;

use crate::harness::{request, request_with};

/// A call that needs one approval under the tests' policy.
pub fn delete_workspace(workspace: &str) -> RequireApprovalRequest {
    request(workspace, "delete_workspace")
}

/// A call for a second action that needs one approval.
pub fn write_secret(workspace: &str) -> RequireApprovalRequest {
    request(workspace, "secret_write")
}

/// A call that needs two approvals.
pub fn mint_token(workspace: &str) -> RequireApprovalRequest {
    request(workspace, "org_token_mint")
}

/// A call that needs no approval, because the tests' policy doesn't list its action.
pub fn ungated(workspace: &str) -> RequireApprovalRequest {
    request(workspace, "unlisted")
}

pub fn in_namespace(namespace: &str, call: RequireApprovalRequest) -> RequireApprovalRequest {
    RequireApprovalRequest { namespace: namespace.to_owned(), ..call }
}

pub fn for_person(person: &str, call: RequireApprovalRequest) -> RequireApprovalRequest {
    RequireApprovalRequest { on_behalf_of: person.to_owned(), ..call }
}

pub fn with_reason(reason: &str, call: RequireApprovalRequest) -> RequireApprovalRequest {
    RequireApprovalRequest { reason: reason.to_owned(), ..call }
}

pub fn with_key(key: &str, call: RequireApprovalRequest) -> RequireApprovalRequest {
    RequireApprovalRequest { idempotency_key: key.to_owned(), ..call }
}

pub fn with_wait(seconds: i64, call: RequireApprovalRequest) -> RequireApprovalRequest {
    RequireApprovalRequest { wait: Some(prost_types::Duration { seconds, nanos: 0 }), ..call }
}

/// A call that may consume only this approval.
pub fn naming(approval: &str, call: RequireApprovalRequest) -> RequireApprovalRequest {
    RequireApprovalRequest { approval_id: approval.to_owned(), ..call }
}

/// A call with about so many bytes of context.
pub fn large_request(workspace: &str, action: &str, bytes: usize) -> RequireApprovalRequest {
    request_with(workspace, action, json!({ "payload": "x".repeat(bytes) }))
}
