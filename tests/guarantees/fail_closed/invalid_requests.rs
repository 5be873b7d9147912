//! An invalid request gets one error that names every invalid field, and a valid one gets a
//! response that its client can read.

use std::fmt::Debug;

use approval_client::proto::{
    self, Approval, ApprovalState, DecideRequest, Decision, GetPolicyRequest, ListApprovalsRequest,
    ListApprovalsResponse, RequireApprovalRequest, WatchApprovalsRequest,
};
use prost_types::{ListValue, Struct, Value, value::Kind};
use test_support::{
    fixture::Fixture,
    harness::{Caller, assert_error, context},
    requests::write_secret,
};
use tonic::{Code, Status};
use tonic_types::StatusExt;

/// Asserts that a call failed with `FIELD_INVALID`, and returns the fields that the error names.
#[track_caller]
fn invalid_fields<T: Debug>(result: Result<T, Status>) -> Vec<String> {
    let error = assert_error(result, Code::InvalidArgument, "FIELD_INVALID");
    let violations = error.get_details_bad_request().unwrap().field_violations;
    violations.into_iter().map(|violation| violation.field).collect()
}

#[tokio::test]
async fn require_approval_names_all_its_invalid_fields() {
    let Fixture { backend, .. } = Fixture::new().await;
    let request = RequireApprovalRequest {
        namespace: "Acme!".to_owned(),
        workspace_id: String::new(),
        action: "Delete Workspace".to_owned(),
        reason: "x".repeat(2_001),
        context: Some(context(&[("n", f64::NAN)])),
        idempotency_key: "k".repeat(129),
        wait: Some(prost_types::Duration { seconds: 61, nanos: 0 }),
        on_behalf_of: "o".repeat(257),
        approval_id: "7".to_owned(),
    };

    let fields = invalid_fields(backend.ask(request).await);

    assert_eq!(
        fields,
        [
            "namespace",
            "workspace_id",
            "action",
            "reason",
            "context",
            "idempotency_key",
            "approval_id",
            "wait",
            "on_behalf_of"
        ]
    );
}

#[tokio::test]
async fn decide_names_all_its_invalid_fields() {
    let Fixture { mut alice, .. } = Fixture::new().await;
    let request = DecideRequest {
        namespace: "-".repeat(64),
        approval_id: "7".to_owned(),
        decision: 9,
        reason: "\0".to_owned(),
        request_hash: "ABC".to_owned(),
        last_run_id: "last".to_owned(),
        allow_retry: false,
    };

    let fields = invalid_fields(alice.approvals.decide(request).await);

    assert_eq!(
        fields,
        ["namespace", "approval_id", "decision", "reason", "request_hash", "last_run_id"]
    );
}

#[tokio::test]
async fn reads_name_all_their_invalid_fields() {
    let Fixture { alice, .. } = Fixture::new().await;
    let list = ListApprovalsRequest {
        namespace: "!".to_owned(),
        workspace_ids: vec!["fine".to_owned(), String::new()],
        states: vec![1, 0],
        actions: vec!["?".to_owned()],
        page_size: -1,
        ..Default::default()
    };
    let watch = WatchApprovalsRequest {
        namespace: "!".to_owned(),
        event_types: vec![77],
        start: 5,
        ..Default::default()
    };

    assert_eq!(
        invalid_fields(alice.list(list).await),
        ["namespace", "workspace_ids[1]", "states", "actions[0]", "page_size"]
    );
    assert_eq!(invalid_fields(alice.watch(watch).await), ["namespace", "event_types", "start"]);
    assert_eq!(invalid_fields(alice.get("").await), ["approval_id"]);
}

#[tokio::test]
async fn error_names_at_most_twenty_invalid_items_of_each_list() {
    let Fixture { alice, .. } = Fixture::new().await;
    let list = ListApprovalsRequest {
        workspace_ids: vec![String::new(); 1_000],
        actions: vec!["?".to_owned(); 50],
        page_size: -1,
        ..Default::default()
    };

    let fields = invalid_fields(alice.list(list).await);

    for (prefix, expected_count) in [("workspace_ids", 20), ("actions", 20), ("page_size", 1)] {
        let count = fields.iter().filter(|field| field.starts_with(prefix)).count();
        assert_eq!(count, expected_count, "{prefix}");
    }
}

#[tokio::test]
async fn list_with_too_many_items_is_named_as_a_whole() {
    let Fixture { alice, .. } = Fixture::new().await;
    let list = ListApprovalsRequest {
        workspace_ids: vec!["w1".to_owned(); 1_001],
        states: vec![1; 101],
        actions: vec!["deploy".to_owned(); 51],
        ..Default::default()
    };

    let fields = invalid_fields(alice.list(list).await);

    assert_eq!(fields, ["workspace_ids", "states", "actions"]);
}

#[tokio::test]
async fn denial_needs_a_reason() {
    let Fixture { backend, mut alice, .. } = Fixture::new().await;
    let deny = DecideRequest {
        approval_id: backend.require_pending(write_secret("w1")).await.id,
        decision: Decision::Deny.into(),
        reason: " \n".to_owned(),
        ..Default::default()
    };

    let fields = invalid_fields(alice.approvals.decide(deny).await);

    assert_eq!(fields, ["reason"]);
}

#[tokio::test]
async fn verdict_with_another_request_hash_is_refused() {
    let Fixture { backend, mut alice, .. } = Fixture::new().await;
    let request = backend.require_pending(write_secret("w1")).await;
    let with_right_hash = DecideRequest {
        approval_id: request.id,
        decision: Decision::Approve.into(),
        request_hash: request.request_hash,
        ..Default::default()
    };
    let with_wrong_hash = DecideRequest { request_hash: "0".repeat(64), ..with_right_hash.clone() };

    assert_error(alice.approvals.decide(with_wrong_hash).await, Code::Aborted, "HASH_MISMATCH");
    alice.approvals.decide(with_right_hash).await.unwrap();
}

#[tokio::test]
async fn late_verdict_is_told_the_state_of_the_request() {
    let Fixture { backend, alice, bob, .. } = Fixture::new().await;
    let request_id = backend.require_pending(write_secret("w1")).await.id;
    alice.deny(&request_id).await;

    let result = bob.decide(&request_id, Decision::Approve).await;

    let error = assert_error(result, Code::FailedPrecondition, "NOT_PENDING");
    assert_eq!(error.get_details_error_info().unwrap().metadata["state"], "DENIED");
}

#[tokio::test]
async fn verdict_on_an_unknown_request_is_refused() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    backend.require_pending(write_secret("w1")).await;

    let result = alice.decide("01890000-0000-7000-8000-000000000000", Decision::Approve).await;

    assert_error(result, Code::NotFound, "APPROVAL_NOT_FOUND");
}

const MAX_CONTEXT_BYTES: usize = 64 * 1024;

/// The largest integer that JSON parsers agree on (RFC 7493 section 2.2).
const MAX_SAFE_INTEGER: f64 = 9_007_199_254_740_991.0;

fn call_with(workspace: &str, context: proto::Struct) -> RequireApprovalRequest {
    RequireApprovalRequest { context: Some(context), ..write_secret(workspace) }
}

/// The context `{"k": VALUE}`.
fn context_with_value(kind: Option<Kind>) -> proto::Struct {
    Struct { fields: [("k".to_owned(), Value { kind })].into_iter().collect() }.into()
}

/// A context whose JSON has exactly this length.
fn context_of_size(bytes: usize) -> proto::Struct {
    let text = "x".repeat(bytes - r#"{"k":""}"#.len());
    context_with_value(Some(Kind::StringValue(text)))
}

/// Nested lists. The context itself and the innermost list count as levels too.
fn context_of_depth(levels: usize) -> proto::Struct {
    let mut list = Kind::ListValue(ListValue::default());
    for _ in 2..levels {
        list = Kind::ListValue(ListValue { values: vec![Value { kind: Some(list) }] });
    }
    context_with_value(Some(list))
}

#[tokio::test]
async fn context_at_a_limit_is_stored_unchanged() {
    let Fixture { backend, .. } = Fixture::new().await;

    for context in [
        context_of_size(MAX_CONTEXT_BYTES),
        context_of_depth(32),
        context(&[("n", MAX_SAFE_INTEGER)]),
        context_with_value(Some(Kind::StringValue("a\0b\u{202e}".to_owned()))),
    ] {
        let request = backend.require_pending(call_with("w1", context.clone())).await;
        assert_eq!(request.context, Some(context));
    }
}

#[tokio::test]
async fn context_over_a_limit_is_refused() {
    let Fixture { backend, .. } = Fixture::new().await;

    for context in [
        context_of_size(MAX_CONTEXT_BYTES + 1),
        context_of_depth(33),
        context_of_depth(200),
        context(&[("n", MAX_SAFE_INTEGER + 1.0)]),
        context(&[("n", f64::INFINITY)]),
        context_with_value(None),
    ] {
        assert_eq!(invalid_fields(backend.ask(call_with("w1", context)).await), ["context"]);
    }

    // A far larger request is refused before its fields are read.
    let oversized = call_with("w1", context_of_size(600 * 1024));
    assert_eq!(invalid_fields(backend.ask(oversized).await), ["request"]);
}

async fn all_pages(caller: &Caller, mut list: ListApprovalsRequest) -> Vec<ListApprovalsResponse> {
    let mut pages = Vec::new();
    loop {
        let page = caller.list(list.clone()).await.unwrap();
        list.page_token.clone_from(&page.next_page_token);
        pages.push(page);
        if list.page_token.is_empty() {
            return pages;
        }
    }
}

fn ids(approvals: &[Approval]) -> Vec<String> {
    approvals.iter().map(|approval| approval.id.clone()).collect()
}

/// Returns the ids of the new requests, newest first.
async fn create_seven_requests(backend: &Caller) -> Vec<String> {
    let mut ids = Vec::new();
    for number in 0..7 {
        ids.insert(0, backend.require_pending(write_secret(&format!("w{number}"))).await.id);
    }
    ids
}

#[tokio::test]
async fn list_has_pages_with_the_newest_approvals_first() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let newest_first = create_seven_requests(&backend).await;

    let pages =
        all_pages(&alice, ListApprovalsRequest { page_size: 3, ..Default::default() }).await;

    let listed: Vec<_> = pages.iter().flat_map(|page| ids(&page.approvals)).collect();
    assert_eq!(listed, newest_first);
    let has_watch_cursor: Vec<_> = pages.iter().map(|page| !page.watch_cursor.is_empty()).collect();
    assert_eq!(has_watch_cursor, [true, false, false], "only the first of three pages has one");
}

#[tokio::test]
async fn list_is_filtered_by_state_action_and_position() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let newest_first = create_seven_requests(&backend).await;
    let newest_id = &newest_first[0];
    alice.approve(newest_id).await;

    let approved = ListApprovalsRequest {
        states: vec![ApprovalState::Approved.into()],
        actions: vec!["secret_write".to_owned()],
        ..Default::default()
    };
    assert_eq!(ids(&alice.list(approved.clone()).await.unwrap().approvals), newest_first[..1]);

    let older = ListApprovalsRequest { before_id: newest_id.clone(), ..Default::default() };
    assert_eq!(ids(&alice.list(older).await.unwrap().approvals), newest_first[1..]);

    // An id is a position only as `before_id`.
    let id_as_token = ListApprovalsRequest { page_token: newest_id.clone(), ..approved };
    assert_eq!(invalid_fields(alice.list(id_as_token).await), ["page_token"]);
}

#[tokio::test]
async fn list_is_filtered_by_the_end_of_an_id() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let id = create_seven_requests(&backend).await.remove(3);
    let ending_in =
        |text: &str| ListApprovalsRequest { id_suffix: text.to_owned(), ..Default::default() };

    for text in [&id[..], &id[20..], &id[28..].to_uppercase(), &id[29..]] {
        let found = alice.list(ending_in(text)).await.unwrap().approvals;
        assert_eq!(ids(&found), std::slice::from_ref(&id), "{text}");
    }

    let denied = vec![ApprovalState::Denied.into()];
    for request in [
        // Only the last eight digits are indexed.
        ending_in(&format!("f{}", &id[1..])),
        ListApprovalsRequest { states: denied, ..ending_in(&id) },
        ListApprovalsRequest { before_id: id.clone(), ..ending_in(&id) },
        ListApprovalsRequest { workspace_ids: vec!["other".to_owned()], ..ending_in(&id) },
    ] {
        let listed = alice.list(request.clone()).await;
        assert!(listed.unwrap().approvals.is_empty(), "{request:?}");
    }

    for text in ["abc", "2233aab%", &format!("{id}0")] {
        assert_eq!(invalid_fields(alice.list(ending_in(text)).await), ["id_suffix"], "{text}");
    }
}

/// Regression: a dozen requests with the largest context made a page too large for clients.
#[tokio::test]
async fn no_page_is_too_large_for_a_client() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let values = vec![Value { kind: Some(Kind::NumberValue(1.0)) }; 32_000];
    let context = context_with_value(Some(Kind::ListValue(ListValue { values })));
    for number in 0..12 {
        backend.require_pending(call_with(&format!("w{number}"), context.clone())).await;
    }

    // The client refuses a message of more than 4 MiB.
    let pages = all_pages(&alice, ListApprovalsRequest::default()).await;

    assert_eq!(pages.iter().map(|page| page.approvals.len()).sum::<usize>(), 12);
}

#[tokio::test]
async fn requester_can_read_the_policy_that_its_request_was_made_under() {
    let Fixture { mut backend, .. } = Fixture::new().await;
    let request = backend.require_pending(write_secret("w1")).await;

    let policy = backend.approvals.get_policy(GetPolicyRequest {}).await.unwrap().into_inner();

    assert_eq!(policy.digest, request.policy_digest);
    let actions: Vec<&str> = policy.actions.iter().map(|rule| rule.action.as_str()).collect();
    assert_eq!(
        actions,
        ["delete_workspace", "deprovision_workspace", "org_token_mint", "secret_write"]
    );
}
