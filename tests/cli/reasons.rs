//! Triggers each error reason with a real command, and checks the message and the exit code.

use std::{collections::BTreeSet, net::SocketAddr};

use approval_client::proto::{self, ErrorReason, RequireApprovalRequest, WatchStart};
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::request,
    program::Person,
    requests::{for_person, with_key},
    server::policy_text,
    watch,
};

/// The reasons that this test does not cause, and why.
const OTHER_REASONS: [(ErrorReason, &str); 28] = [
    (ErrorReason::Unspecified, "no server gives it"),
    (ErrorReason::TermsOutdated, "guarantees::stricter_policy causes it"),
    (ErrorReason::NotReviewable, "guarantees::reviewers causes it"),
    (ErrorReason::AlreadyCounted, "guarantees::duplicate_requests causes it"),
    (ErrorReason::GroupRequired, "guarantees::many_verdicts causes it"),
    (ErrorReason::WorkspaceDeleted, "guarantees::changing_tree causes it"),
    (ErrorReason::WorkspaceHasChildren, "guarantees::changing_tree causes it"),
    (ErrorReason::TreeTooDeep, "and this one"),
    (ErrorReason::ParentNotFound, "api::permissions::workspaces causes it"),
    (ErrorReason::WorkspaceCycle, "and this one"),
    (ErrorReason::Draining, "each run makes a connection, and a server that drains takes none"),
    (ErrorReason::SubscriberTooSlow, "`watch` connects again, and goes on where it was"),
    (ErrorReason::StoreUnavailable, "the tests of outages have it"),
    (ErrorReason::StoreFull, "so have those of a full disk"),
    (ErrorReason::OutcomeUnknown, "it needs a commit in doubt"),
    (ErrorReason::LogLocked, "it takes a call's complete timeout"),
    (ErrorReason::PolicyReloaded, "it needs a reload during the call"),
    (ErrorReason::Overloaded, "it needs the calls of many principals"),
    (ErrorReason::RequestIncomplete, "security::abuse::calls causes it"),
    (ErrorReason::ApprovalStale, "the tests of series have it"),
    (ErrorReason::OperationMismatch, "the tests of paused agents have it"),
    (ErrorReason::RefusedAfterUse, "the tests of refusals have it"),
    (ErrorReason::CertificateExpired, "security::credentials::tls causes it"),
    (ErrorReason::IssuerKeysUnavailable, "security::credentials::jwt causes it"),
    (ErrorReason::NoRoutes, "only a proxy gets it, as in proxy::gate_answers"),
    (ErrorReason::OwnStop, "the tests of stops have it"),
    (ErrorReason::TooManyStops, "api::many_stops::limit causes it"),
    (ErrorReason::DeadlineTooShort, "the terminal's deadlines are longer"),
];

/// A reason, its exit code, the caller, the command and the printed text.
type Case<'a> = (ErrorReason, i32, &'a str, &'a [&'a str], &'a str);

/// Runs commands against a server, and remembers which reasons they were given.
struct Runner {
    server: SocketAddr,
    met: BTreeSet<ErrorReason>,
}

impl Runner {
    async fn run_cases(&mut self, runs: &[Case<'_>]) {
        for (reason, exit, whose, arguments, words) in runs {
            let ran = Person::of(whose, self.server).runs(arguments).await;
            assert_eq!(ran.code, Some(*exit), "{reason:?}: {ran:?}");
            assert!(ran.err.contains(words), "{reason:?}: {ran:?}");
            assert!(self.met.insert(*reason), "{reason:?} again");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_error_reason_has_its_exit_code() {
    use ErrorReason as Reason;
    let refusals = inline(r#"[{ when = "workspace == 'prod'", reason = "never" }]"#);
    let policy = policy_text()
        .set("defaults.max_pending", 1)
        .add_key("actions.deprovision_workspace.confirm", "login")
        .set("unlisted_actions", "refuse")
        .add_key("actions.delete_workspace.refuse", refusals);
    let limits = r#"
        [limits]
        streams_per_principal = 8
"#;
    let Fixture { database, server, backend, alice, .. } =
        Fixture::spawn_with(|server| server.policy(&policy).config(limits)).await;
    let ask = async |request: RequireApprovalRequest| {
        let answer = backend.ask(request).await.unwrap();
        answer.approval.unwrap()
    };
    let mut runs = Runner { server: server.address, met: BTreeSet::new() };

    let one = ask(request("w1", "delete_workspace")).await;
    let in_a_name = for_person("alice", request("w2", "delete_workspace"));
    let own = ask(in_a_name).await;
    let confirmed = ask(request("w4", "deprovision_workspace")).await;
    let nobody = "0198c0de-0000-7000-8000-000000000000";
    let approve = ["approve", &one.id, "--request-hash", &one.request_hash];
    let another = ["approve", &one.id, "--request-hash", &own.request_hash];
    let approve_own = ["approve", &own.id, "--request-hash", &own.request_hash];
    let confirm = ["approve", &confirmed.id, "--request-hash", &confirmed.request_hash];
    let revoke = ["revoke", &one.id, "--reason", "a slip"];
    let lift = ["lift-denial", &one.id, "--reason", "a slip"];
    let second = ["require", "w1", "delete_workspace", "--context", r#"{"another":1}"#];
    let in_prod = ["require", "prod", "delete_workspace"];
    let settle = ["report-result", &one.id, "--result", "failed", "--reason", "it is there"];
    runs.run_cases(&[
        (Reason::FieldInvalid, 2, "alice", &["pending", "--action", "No"], "request is invalid"),
        (Reason::Unauthenticated, 4, "nobody", &["pending"], "a valid credential is required"),
        (Reason::RoleMissing, 5, "stranger", &["pending"], "none of your roles"),
        (Reason::ApprovalNotFound, 1, "alice", &["show", nobody], "no such approval"),
        (Reason::StopNotFound, 1, "admin", &["resume", nobody, "-r", "x"], "`approvalctl stops`"),
        (Reason::NotAnApprover, 5, "viewer", &approve, "does not allow you to decide"),
        (Reason::SelfApproval, 5, "alice", &approve_own, "this was requested for you"),
        (Reason::LoginRequired, 4, "alice", &confirm, "run `approvalctl login --again`"),
        (Reason::HashMismatch, 6, "alice", &another, "request_hash does not match this approval"),
        (Reason::NotDenied, 6, "alice", &lift, "was not denied; it is pending"),
        (Reason::NotConsumed, 6, "alice", &settle, "was not used; it is pending"),
        (Reason::TooManyPending, 7, "backend", &second, "1 pending"),
        (Reason::RefusedByPolicy, 5, "backend", &in_prod, "refused by the policy: never"),
        (Reason::ActionUnknown, 5, "backend", &["require", "w1", "guess"], "action \"guess\""),
    ])
    .await;

    alice.approve(&one.id).await;
    let attempt = with_key("attempt", request("w1", "delete_workspace"));
    ask(attempt).await;
    let reused = ["require", "w3", "delete_workspace", "--idempotency-key", "attempt"];
    runs.run_cases(&[
        (Reason::NotPending, 6, "bob", &approve, "not recorded: the request is already used"),
        (Reason::NotApproved, 6, "alice", &revoke, "can no longer be used or revoked; it is used"),
        (Reason::IdempotencyKeyReused, 2, "backend", &reused, "the same key for its retries"),
    ])
    .await;
    runs.run_cases(&[(Reason::NotTheRequester, 5, "alice", &settle, "only the requester")]).await;
    backend.report(&one.id, proto::OperationResult::Succeeded, "").await.unwrap();
    let spent = ["require", "w1", "delete_workspace", "--idempotency-key", "attempt"];
    runs.run_cases(&[
        (Reason::IdempotencyKeySpent, 6, "backend", &spent, "key is spent"),
        (Reason::ResultRecorded, 6, "alice", &settle, "already recorded: succeeded"),
    ])
    .await;

    let mut stream = alice.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    let mut others = Vec::new();
    while others.len() < 7 {
        // Calls that have just finished may still count against the limit.
        others.extend(alice.watch(watch::from(WatchStart::Oldest)).await);
    }
    let first = watch::next(&mut stream).await;
    let second = watch::next(&mut stream).await;
    runs.run_cases(&[
        (Reason::TooManyCalls, 7, "alice", &["watch"], "too many calls or streams"),
        (
            Reason::CursorInvalid,
            2,
            "bob",
            &["watch", "--after", "x"],
            "does not belong to this namespace",
        ),
    ])
    .await;
    let owner = database.connect().await;
    let cut = "DELETE FROM approval_authority.events WHERE revision <= 2;
        UPDATE approval_authority.logs SET floor_revision = 2";
    owner.batch_execute(cut).await.unwrap();
    let expired = ["watch", "--after", &first.cursor];
    runs.run_cases(&[(Reason::CursorExpired, 6, "carol", &expired, "has expired")]).await;
    let new_history = "UPDATE approval_authority.logs SET epoch = gen_random_uuid()";
    owner.batch_execute(new_history).await.unwrap();
    let changed = ["watch", "--after", &second.cursor];
    runs.run_cases(&[(Reason::HistoryChanged, 6, "viewer", &changed, "history has changed")]).await;

    let stop = ["stop", "--workspace", "w9", "--reason", "an agent runs wild"];
    let stopped = Person::of("bob", server.address).runs(&stop).await;
    assert_eq!(stopped.code, Some(0), "{stopped:?}");
    let asked = ["require", "w9", "secret_write"];
    runs.run_cases(&[(Reason::Stopped, 5, "backend", &asked, "tokens:bob: an agent runs wild")])
        .await;

    let stop = ["stop", "--workspace", "w1", "--reason", "here too"];
    Person::of("bob", server.address).runs(&stop).await;
    runs.run_cases(&[(Reason::StoppedAfterUse, 5, "backend", &spent, "may have run")]).await;

    let broken = "ALTER TABLE approval_authority.approvals RENAME TO lost";
    owner.batch_execute(broken).await.unwrap();
    let show = ["show", &own.id];
    runs.run_cases(&[(Reason::Internal, 7, "bob", &show, "internal error")]).await;

    runs.met.extend(OTHER_REASONS.map(|(reason, _)| reason));
    let all = (0..).map_while(|number| ErrorReason::try_from(number).ok());
    assert_eq!(runs.met, all.collect());
}
