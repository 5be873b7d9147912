//! A tenant whose members all approve one request cannot make it, or reads of it, grow without
//! limit.

use std::time::Duration;

use approval_api::names::{Namespace, Principal, Text, WorkspaceId};
use approval_client::proto::{
    Decision, Eligibility, Outcome, RequireApprovalRequest, WatchStart,
    watch_approvals_response::Message,
};
use approval_core::approval::{
    self,
    gate::{Consumes, GateOutcome, Require},
    people::Actor,
    transition::Command,
};
use approval_engine::{auth::commit_permissions::CommitPermissions, executor::Executor};
use approval_service::proto::convert;
use approval_store::{
    StoreError,
    approvals::listing::{Filter, Selection},
    batch::{LockMode, Subjects},
    log::{Log, events::LoggedEvent},
};
use futures_util::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use jiff::Timestamp;
use prost::Message as _;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::{
    database::Database,
    harness::{TestServer, id, refusal, request, request_with},
    poll,
    server::{ServerBuilder, bare_server, policy_text},
    service::{call, principal},
    watch::{from, next},
};

const ACTION: &str = "
[actions.launch]
approvals_required = 2
approvers_from = ['tokens:owners']

[[bindings]]
role = 'approver'
groups = ['tokens:owners']
workspaces = ['*']
actions = ['*']
";

async fn server(database: &Database) -> TestServer {
    ServerBuilder::new(&database.url).policy(&(policy_text() + ACTION)).start().await
}

/// Requests a launch, which members without the required group approve. Each reason is the
/// longest possible, and repeats `symbol`.
async fn approved_by_members(
    database: &Database,
    server: &TestServer,
    workspace: &str,
    member_count: usize,
    symbol: &str,
) -> String {
    let held = id(&server.caller("backend").await.require(workspace, "launch").await);
    let executor = Executor::new(database.store());
    for number in 0..member_count {
        let reason = symbol.repeat(Text::MAX_CHARS);
        approve(&executor, &held, &format!("member{number}"), &reason, Vec::new()).await;
    }
    held
}

async fn approve(
    executor: &Executor,
    id: &str,
    approver: &str,
    reason: &str,
    groups: Vec<Principal>,
) {
    let verdict = Command::Decide {
        approver: Actor::example(approver),
        decision: approval::Decision::Approve,
        reason: Text::parse(reason).unwrap(),
        request_hash: None,
        last_run: None,
        allow_retry: false,
        groups,
        signature: None,
        passkeys: Vec::new(),
    };
    let namespace = Namespace::default_namespace();
    let permissions = CommitPermissions::unchecked();
    let decided = executor.command(&namespace, id.parse().unwrap(), verdict, permissions);
    decided.await.unwrap().or_fail().unwrap();
}

fn verdict_of(approver: &str) -> approval::Verdict {
    approval::Verdict {
        approver: principal(approver),
        alias: None,
        decision: approval::Decision::Approve,
        reason: Text::empty(),
        time: Timestamp::UNIX_EPOCH,
        path: Vec::new(),
        groups: Vec::new(),
        passkeys: Vec::new(),
        signature: None,
    }
}

/// An upper bound: twice the largest quorum, where each verdict has the longest reason, 100 groups
/// of 64 bytes, and the longest path.
#[test]
fn largest_approval_fits_into_a_response() {
    let names = |count, width| (0..count).map(move |number| format!("{number:0width$}"));
    let groups = Vec::from_iter(names(100, 57).map(|name| principal(&name)));
    let path = Vec::from_iter(names(100, 512).map(|id| WorkspaceId::parse(id).unwrap()));
    let reason = Text::parse("👍".repeat(Text::MAX_CHARS).as_str()).unwrap();
    let mut largest = approval::Approval::example();
    largest.status.verdicts.extend(names(200, 505).map(|name| approval::Verdict {
        reason: reason.clone(),
        path: path.clone(),
        groups: groups.clone(),
        ..verdict_of(&name)
    }));
    let policy = approval_policy::file::parse(&policy_text()).unwrap();
    let message = convert::approval(&largest, &Default::default(), &policy).unwrap();
    let stored = serde_json::to_vec(&largest.status.verdicts).unwrap().len();
    let tenths_of_megabytes = [message.encoded_len(), stored].map(|bytes| bytes.div_ceil(100_000));
    assert_eq!(tenths_of_megabytes, [31, 134], "docs/reference/limits.md has these figures");
}

#[test]
fn size_includes_the_overhead_of_short_names() {
    let path = vec![WorkspaceId::parse("w").unwrap(); 100];
    let pointer_bytes = size_of_val(&path[..]);
    let mut deep = approval::Approval::example();
    deep.status.verdicts.push(approval::Verdict { path, ..verdict_of("alice") });
    assert!(deep.text_bytes() > pointer_bytes);
}

#[tokio::test]
#[ignore = "slow"]
async fn approval_that_does_not_help_is_refused_after_a_hundred_verdicts() {
    let database = Database::new().await;
    let server = server(&database).await;
    let held = approved_by_members(&database, &server, "w1", 100, "x").await;
    let alice = server.caller("alice").await;
    let view = alice.get(&held).await.unwrap().reader_view.unwrap();
    assert_eq!((view.approve(), view.deny()), (Eligibility::GroupRequired, Eligibility::Allowed));
    let refused = alice.decide(&held, Decision::Approve).await.unwrap_err();
    assert_eq!(refusal(&refused), (Code::FailedPrecondition, "GROUP_REQUIRED".to_owned()));
    assert_eq!(alice.deny(&held).await.verdicts.len(), 101);

    let (bare, sign_in) = bare_server(&database.url).await;
    let viewer = sign_in.holder_of("viewer-token-for-tests", Timestamp::now()).await.unwrap();
    let namespace = Namespace::default_namespace();
    let receipt = bare.approvals().receipt(&viewer, &namespace, held.parse().unwrap()).await;
    assert!(receipt.err().unwrap().to_string().contains("too large to download"));
}

#[tokio::test]
#[ignore = "slow"]
async fn reads_of_large_approvals_are_short_but_skip_nothing() {
    let database = Database::new().await;
    let server = server(&database).await;
    let mut ids = Vec::new();
    for workspace in ["w1", "w2", "w3", "w4", "w5", "w6", "w7", "w8"] {
        ids.push(approved_by_members(&database, &server, workspace, 20, "👍").await);
    }
    let store = database.store();
    let namespace = Namespace::default_namespace();
    let head = store.log(&namespace).await.unwrap().head;

    let mut position = Log::NONE.end();
    let mut position_before_last = position;
    while position.revision < head {
        let mut tails = store.read_tails(&[(&namespace, Some(position))], 16).await.unwrap();
        let events = tails.remove(0).events.unwrap();
        let bytes: usize = events.iter().map(LoggedEvent::text_bytes).sum();
        assert!(events.len() == 1 || bytes <= 128 * 1024, "{bytes} in {} events", events.len());
        assert_eq!(events[0].previous(), position);
        position_before_last = events.last().unwrap().previous();
        position = events.last().unwrap().position();
    }

    // The last event has 160 KB, and each reader of it stands for another log.
    let readers = vec![(&namespace, Some(position_before_last)); 64];
    let tails = store.read_tails(&readers, 64).await.unwrap();
    let returned: usize = tails.into_iter().map(|tail| tail.events.unwrap().len()).sum();
    assert_eq!(returned, 7);

    let uuids = Vec::from_iter(ids.iter().map(|id| id.parse().unwrap()));
    assert_eq!(store.approvals_as_of(&namespace, &uuids, head).await.unwrap().len(), 1);
    let page = store.approvals(&namespace, &Filter::open_in(Selection::All), None, 50).await;
    assert_eq!(page.unwrap().approvals.len(), 6, "each has 160 KB");

    let mut stream = server.caller("viewer").await.watch(from(WatchStart::Pending)).await.unwrap();
    for id in ids {
        let message = next(&mut stream).await.message;
        assert!(matches!(message, Some(Message::PendingApproval(approval)) if approval.id == id));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn calls_that_are_too_large_together_run_separately_and_one_is_allowed() {
    let database = Database::new().await;
    let server = server(&database).await;
    let held = approved_by_members(&database, &server, "w1", 20, "👍").await;
    let store = database.store();
    let namespace = Namespace::default_namespace();
    let large = store.approval(&namespace, held.parse().unwrap()).await.unwrap().unwrap();
    let operation = large.request.operation.clone();
    let policy = approval_policy::file::parse(&(policy_text() + ACTION)).unwrap();
    let retry = Require { terms: policy.terms_of(&operation), operation, ..call() };

    // 64 copies of 160 KB.
    let calls = vec![&retry; 64];
    assert!(matches!(store.look_up(&calls).await, Err(StoreError::TooLarge)));
    let empty = || Subjects { namespaces: [namespace.clone()].into(), ..Subjects::default() };
    for subjects in
        [Subjects { calls, ..empty() }, Subjects { named: vec![large.key(); 64], ..empty() }]
    {
        let read = store.lock_and_read(&subjects, LockMode::Wait).await;
        assert!(matches!(read, Err(StoreError::TooLarge)));
    }

    // On one thread, all calls are queued before the executor takes the first.
    let executor = Executor::new(store);
    let never_cancelled = CancellationToken::new();
    let count_allowed = async || {
        let ask = |_| {
            executor.submit_call(retry.clone(), CommitPermissions::unchecked(), &never_cancelled)
        };
        let outcomes = join_all((0..64).map(ask)).await.into_iter();
        let outcomes = outcomes.map(|attempt| attempt.unwrap().or_fail().unwrap());
        outcomes.filter(|outcome| matches!(outcome, GateOutcome::Approved { .. })).count()
    };
    assert_eq!(count_allowed().await, 0);
    approve(&executor, &held, "owner", "", vec![principal("owners")]).await;
    assert_eq!(count_allowed().await, 1);

    // Each operation is new to the executor, so all go into one batch. Each reads the large
    // approval that it names, and is refused because that is for another operation.
    let ask_with_id = |number| {
        let mut other = Require { consumes: Consumes::Only(large.id()), ..retry.clone() };
        other.operation.requested_by = principal(&format!("backend{number}"));
        executor.submit_call(other, CommitPermissions::unchecked(), &never_cancelled)
    };
    let alone = ask_with_id(0).await.expect_err("refused");
    for together in join_all((1..=64).map(ask_with_id)).await {
        assert_eq!(together.err().as_ref(), Some(&alone));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn call_does_not_wait_for_a_large_request() {
    let database = Database::new().await;
    let server = server(&database).await;
    approved_by_members(&database, &server, "w1", 20, "👍").await;
    let wait = Duration::from_secs(60);
    let backend = server.caller("backend").await;
    let waiting = RequireApprovalRequest { wait: wait.try_into().ok(), ..request("w1", "launch") };
    let answer = tokio::time::timeout(wait / 2, backend.ask(waiting)).await.expect("no wait");
    assert_eq!(answer.unwrap().outcome(), Outcome::Pending);
}

/// Contexts count like verdicts, and are quicker to create. 69 of these fit into a chunk.
#[tokio::test]
#[ignore = "slow"]
async fn move_expiry_and_restore_close_large_approvals_in_chunks() {
    let (database, server) = TestServer::new().await;
    let backend = server.caller("backend").await;
    let admin = server.caller("admin").await;
    let closes_in_chunks = async |cause: &str, close: BoxFuture<'_, ()>| {
        for number in 0..80 {
            let context = json!({ "number": number, "data": "x".repeat(60_000) });
            backend.ask(request_with("w1", "delete_workspace", context)).await.unwrap();
        }
        close.await;
        let open = "SELECT count(*) FROM approval_authority.approvals WHERE state = 'PENDING'";
        while database.count(open).await > 0 {
            poll::pause().await;
        }
        let largest = "SELECT count(*) FROM approval_authority.events
            GROUP BY batch_id ORDER BY 1 DESC LIMIT 1";
        assert!(database.count(largest).await <= 69, "{cause}");
    };
    for (workspace, parent) in [("old", ""), ("new", ""), ("w1", "old")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
    let moved = async { admin.put_workspace("w1", "new").await.unwrap() };
    closes_in_chunks("a move", moved.boxed()).await;
    closes_in_chunks("expiry", database.move_clock("2 days").boxed()).await;
    let restored = async {
        let executor = Executor::new(database.owners_store());
        executor.begin_histories(&[Namespace::default_namespace()]).await.unwrap();
    };
    closes_in_chunks("a restore", restored.boxed()).await;
}
