//! A tenant whose members all approve one request cannot make it, or reads of it, grow without
//! limit.

use std::time::Duration;

use approval_api::names::{Alias, Namespace, Principal, Text, WorkspaceId};
use approval_client::proto::{
    ApprovalState, Decision, Eligibility, Outcome, RequireApprovalRequest, WatchStart,
    watch_approvals_response::Message,
};
use approval_core::approval::{self, people::Actor, quorum::MAX_QUORUM, transition::Command};
use approval_engine::{
    auth::{commit_permissions::CommitPermissions, tokens},
    executor::Executor,
};
use approval_service::proto::convert;
use approval_store::{
    approvals::listing::{Filter, Selection},
    log::{Log, events::LoggedEvent},
};
use jiff::Timestamp;
use prost::Message as _;
use test_support::{
    database::Database,
    harness::{TestServer, assert_error, request},
    poll::eventually,
    server::{ServerBuilder, bare_server, policy_text, tokens_text},
    service::principal,
    watch::{from, next},
};
use tonic::Code;

/// The largest quorum, with as many required groups.
const LAUNCH: &str = "
[actions.launch]
approvals_required = 10
approvers_from = [
    'tokens:g0', 'tokens:g1', 'tokens:g2', 'tokens:g3', 'tokens:g4',
    'tokens:g5', 'tokens:g6', 'tokens:g7', 'tokens:g8', 'tokens:g9',
]
";

async fn server(database: &Database) -> TestServer {
    let groups = ["approvers", "g0", "g1", "g2", "g3", "g4", "g5", "g6", "g7", "g8", "g9"];
    let mut tokens = tokens_text();
    for subject in (0..10).map(|number| format!("member{number}")) {
        let token = format!("{subject}-token-for-tests");
        tokens += &format!("\n{}", tokens::entry(&subject, &token, &groups).unwrap());
    }

    let builder = ServerBuilder::new(&database.url).tokens(&tokens);
    builder.policy(&(policy_text() + LAUNCH)).start().await
}

/// Requests a launch, which nine people approve with two principals each. A member of any
/// group would complete it.
async fn approved_twice_by_nine(
    database: &Database,
    server: &TestServer,
    workspace: &str,
) -> String {
    let held = server.caller("backend").await.require_pending_id(workspace, "launch").await;
    let executor = Executor::new(database.store());
    for member in 0..9 {
        approve(&executor, &held, &format!("tokens:member{member}"), member).await;
        approve(&executor, &held, &format!("corp:member{member}"), member + 1).await;
    }
    held
}

/// Approves with the longest reason.
async fn approve(executor: &Executor, id: &str, approver: &str, group: usize) {
    let verdict = Command::Decide {
        approver: Actor::without_alias(&Principal::parse(approver).unwrap()),
        decision: approval::Decision::Approve,
        reason: longest_reason(),
        request_hash: None,
        last_run: None,
        allow_retry: false,
        groups: vec![principal(&format!("g{group}"))],
        signature: None,
        passkeys: Vec::new(),
    };
    let namespace = Namespace::default_namespace();
    let permissions = CommitPermissions::unchecked();
    let decided = executor.command(&namespace, id.parse().unwrap(), verdict, permissions);
    decided.await.unwrap().or_fail().unwrap();
}

fn longest_reason() -> Text {
    Text::parse("👍".repeat(Text::MAX_CHARS).as_str()).unwrap()
}

/// An upper bound: two principals for each person of the largest quorum, where each verdict has the
/// longest reason and names, and all groups, of 64 bytes.
#[test]
fn largest_approval_is_small() {
    let names = |count, width| (0..count).map(move |number| format!("{number:0width$}"));
    let groups = Vec::from_iter(names(MAX_QUORUM, 57).map(|name| principal(&name)));
    let mut largest = approval::Approval::example();
    largest.status.verdicts.extend(names(2 * MAX_QUORUM, 505).map(|name| approval::Verdict {
        approver: principal(&name),
        alias: Some(Alias::parse("a".repeat(256)).unwrap()),
        claimed_names: Default::default(),
        decision: approval::Decision::Approve,
        allow_retry: false,
        by_reviewer: false,
        reason: longest_reason(),
        time: Timestamp::UNIX_EPOCH,
        role_workspace: Some(WorkspaceId::parse("w".repeat(512)).unwrap()),
        groups: groups.clone(),
        passkeys: Vec::new(),
        signature: None,
    }));

    let policy = approval_policy::file::parse(&policy_text()).unwrap();
    let message = convert::approval(&largest, &Default::default(), &policy).unwrap();
    let stored = serde_json::to_vec(&largest.status.verdicts).unwrap().len();

    let kilobytes = [message.encoded_len(), stored].map(|bytes| bytes.div_ceil(10_000) * 10);
    assert_eq!(kilobytes, [190, 210], "docs/reference/limits.md has these figures");
}

/// Dana has two principals, in different groups. Erin is in finance, and Alice in neither.
#[tokio::test]
async fn approval_is_refused_until_it_can_help_and_the_view_predicts_that() {
    let database = Database::new().await;
    let mut tokens = tokens_text();
    for (subject, group) in [("dana", "finance"), ("dana-2", "security"), ("erin", "finance")] {
        let token = format!("{subject}-token-for-tests");
        tokens += &format!("\n{}", tokens::entry(subject, &token, &["approvers", group]).unwrap());
    }
    let rules = "
        [actions.refund]
        approvals_required = 2
        approvers_from = ['tokens:finance', 'tokens:security']
        [[people]]
        name = 'Dana'
        principals = ['tokens:dana', 'tokens:dana-2']\n";
    let builder = ServerBuilder::new(&database.url).tokens(&tokens);
    let server = builder.policy(&(policy_text() + rules)).start().await;
    let held = server.caller("backend").await.require_pending_id("w1", "refund").await;

    for (subject, expected, verdicts) in [
        ("alice", Eligibility::GroupRequired, 0),
        ("dana", Eligibility::Allowed, 1),
        ("erin", Eligibility::GroupRequired, 1),
        ("dana-2", Eligibility::Allowed, 2),
        ("erin", Eligibility::Allowed, 3),
    ] {
        let approver = server.caller(subject).await;
        let view = approver.get(&held).await.unwrap().reader_view.unwrap();
        assert_eq!(view.approve(), expected, "{subject}");
        assert_eq!(view.deny(), Eligibility::Allowed, "{subject}");

        let decided = approver.decide(&held, Decision::Approve).await;
        if expected == Eligibility::GroupRequired {
            assert_error(decided, Code::FailedPrecondition, "GROUP_REQUIRED");
        } else {
            decided.unwrap();
        }
        assert_eq!(approver.get(&held).await.unwrap().verdicts.len(), verdicts, "{subject}");
    }

    let approval = server.caller("viewer").await.get(&held).await.unwrap();
    assert_eq!(approval.state(), ApprovalState::Approved);
}

/// A principal that shows a further group replaces its verdict, but adds an event.
#[tokio::test]
#[ignore = "slow"]
async fn receipt_with_a_long_history_is_not_downloaded() {
    let database = Database::new().await;
    let server = server(&database).await;
    let held = approved_twice_by_nine(&database, &server, "w1").await;
    let executor = Executor::new(database.store());
    for member in 0..9 {
        for group in 0..10 {
            approve(&executor, &held, &format!("tokens:member{member}"), group).await;
        }
    }
    assert_eq!(server.caller("alice").await.deny(&held).await.verdicts.len(), 19);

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
        ids.push(approved_twice_by_nine(&database, &server, workspace).await);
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

    // The last event has 147 KB, and each reader of it stands for another log.
    let readers = vec![(&namespace, Some(position_before_last)); 64];
    let tails = store.read_tails(&readers, 64).await.unwrap();
    let returned: usize = tails.into_iter().map(|tail| tail.events.unwrap().len()).sum();
    assert_eq!(returned, 8);

    let uuids = Vec::from_iter(ids.iter().map(|id| id.parse().unwrap()));
    assert_eq!(store.approvals_as_of(&namespace, &uuids, head).await.unwrap().len(), 1);
    let page = store.approvals(&namespace, &Filter::open_in(Selection::All), None, 50).await;
    assert_eq!(page.unwrap().approvals.len(), 7, "each has 147 KB");

    let mut stream = server.caller("viewer").await.watch(from(WatchStart::Pending)).await.unwrap();
    for id in ids {
        let message = next(&mut stream).await.message;
        assert!(matches!(message, Some(Message::PendingApproval(approval)) if approval.id == id));
    }
}

#[tokio::test]
async fn call_waits_for_a_request_with_the_most_verdicts() {
    let database = Database::new().await;
    let server = server(&database).await;
    let held = approved_twice_by_nine(&database, &server, "w1").await;
    let backend = server.caller("backend").await;
    let waiting = RequireApprovalRequest {
        wait: Duration::from_secs(60).try_into().ok(),
        reason: "still waiting".to_owned(),
        ..request("w1", "launch")
    };

    let approve_last = async {
        eventually("the call has joined", async || {
            !backend.get(&held).await.unwrap().additional_reasons.is_empty()
        })
        .await;
        approve(&Executor::new(database.store()), &held, "tokens:member9", 9).await;
    };
    let (answer, ()) = tokio::join!(backend.ask(waiting), approve_last);

    assert_eq!(answer.unwrap().outcome(), Outcome::Approved);
}
