//! A tenant whose members all approve one request cannot make it, or reads of it, grow without
//! limit.

use approval_api::names::{Namespace, Principal, Text};
use approval_client::proto::{Decision, Eligibility};
use approval_core::approval::{self, people::Actor, transition::Command};
use approval_engine::{auth::commit_permissions::CommitPermissions, executor::Executor};
use tonic::Code;

use crate::{
    database::Database,
    harness::{TestServer, id, refusal},
    server::{ServerBuilder, policy_text},
    service::principal,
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
        let verdict = Command::Decide {
            approver: Actor { principal: principal(&format!("member{number}")), alias: None },
            decision: approval::Decision::Approve,
            reason: Text::parse(symbol.repeat(Text::MAX_CHARS).as_str()).unwrap(),
            request_hash: None,
            last_run: None,
            allow_retry: false,
            groups: Vec::<Principal>::new(),
            signature: None,
            passkeys: Vec::new(),
        };
        let namespace = Namespace::default_namespace();
        let permissions = CommitPermissions::unchecked();
        let decided = executor.command(&namespace, held.parse().unwrap(), verdict, permissions);
        decided.await.unwrap().or_fail().unwrap();
    }
    held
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
}
