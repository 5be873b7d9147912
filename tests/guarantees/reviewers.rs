//! A program decides only reviewable requests, never overrules a person, and is always marked.

use approval_client::proto::{
    ApprovalState, CancellationCause, Decision, Eligibility, GetStatusRequest,
    ListApprovalsRequest, NoticeKind, OperationResult, WatchStart,
    watch_approvals_response::Message,
};
use serde_json::json;
use test_support::{
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, assert_error, request_with},
    program::{Person, bare, run},
    requests::{delete_workspace, for_person},
    samples::reviews::{LINTER, fixture, policy, production, staging, tokens},
    watch,
};
use tonic::Code;

async fn assert_needs_a_person(reviewer: &Caller, id: &str, why: &str) {
    for decision in [Decision::Approve, Decision::Deny] {
        let result = reviewer.decide(id, decision).await;
        let error = assert_error(result, Code::FailedPrecondition, "NOT_REVIEWABLE");
        assert!(error.message().contains(why), "{error:?}");
    }
    let view = reviewer.get(id).await.unwrap().reader_view.unwrap();
    assert_eq!(view.approve(), Eligibility::NotReviewable);
}

#[tokio::test]
async fn reviewers_approval_works_once_and_is_marked() {
    let Fixture { server, backend, alice, .. } = fixture().await;
    let linter = server.caller(LINTER).await;
    let call = for_person("sam@corp.example", staging("w1", "a"));
    let request = backend.require_pending(call.clone()).await;
    assert!(request.reviewable);

    let approved = linter.approve(&request.id).await;

    assert_eq!(linter.approve(&request.id).await.version, approved.version);
    assert!(backend.require_approved(call.clone()).await.verdicts[0].by_reviewer);
    let shown = Person::of("alice", server.address).runs(&["show", &request.id]).await;
    assert!(shown.out.contains("program sql-linter"), "{shown:?}");

    let next = backend.require_pending(call).await;
    assert!(next.reviewable);
    let view = alice.get(&next.id).await.unwrap().reader_view.unwrap();
    assert_eq!(view.compared_approval_id, "");
    assert!(!alice.approve(&next.id).await.verdicts[0].by_reviewer);
}

#[tokio::test]
async fn reviewer_decides_nothing_outside_its_case() {
    let Fixture { server, backend, .. } = fixture().await;
    let linter = server.caller(LINTER).await;
    let context = json!({ "database": "staging", "sql": "a", "as_superuser": true });

    for call in [production("w1", "a"), request_with("w1", "run_sql", context)] {
        let id = backend.require_pending(call).await.id;
        assert_needs_a_person(&linter, &id, "no case with reviewer").await;
    }
}

#[tokio::test]
async fn reviewer_gets_no_other_role_from_its_groups() {
    let Fixture { server, backend, alice, .. } = fixture().await;
    let linter = server.caller(LINTER).await;
    let other_action = backend.require_pending(delete_workspace("w1")).await.id;
    let id = backend.require_pending(staging("w1", "a")).await.id;
    let stop = alice.stop("elsewhere", "").await.unwrap();

    assert_error(linter.get(&other_action).await, Code::NotFound, "APPROVAL_NOT_FOUND");
    let verdict = linter.decide(&other_action, Decision::Approve).await;
    assert_error(verdict, Code::NotFound, "APPROVAL_NOT_FOUND");
    for error in [
        linter.revoke(&id, "no").await.unwrap_err(),
        linter.lift(&id).await.unwrap_err(),
        linter.report(&id, OperationResult::Failed, "").await.unwrap_err(),
        linter.stop("w1", "").await.unwrap_err(),
        linter.resume(&stop).await.unwrap_err(),
        linter.ask(staging("w1", "b")).await.unwrap_err(),
        linter.list(ListApprovalsRequest::default()).await.unwrap_err(),
    ] {
        assert_eq!(error.code(), Code::PermissionDenied, "{error:?}");
    }
}

#[tokio::test]
async fn reviewer_watches_only_its_actions_in_its_subtree() {
    let Fixture { server, backend, alice, admin, .. } = fixture().await;
    let binding = "workspaces = [\"*\"]\nactions = [\"run_sql\"]";
    let in_team = policy().must_replace(binding, "workspaces = ['team']\nactions = ['run_sql']");
    server.reload(&in_team, &tokens()).await;
    admin.put_tree(&[("team", ""), ("w1", "team")]).await;
    let mut linter = server.caller(LINTER).await;
    backend.require_pending(delete_workspace("w1")).await;
    let outside = backend.require_pending(staging("w2", "a")).await.id;
    let first = backend.require_pending(staging("w1", "a")).await.id;

    let mut stream = linter.watch(watch::from(WatchStart::Pending)).await.unwrap();

    let mut pending = Vec::new();
    while let Some(Message::PendingApproval(approval)) = watch::next(&mut stream).await.message {
        pending.push(approval.id);
    }
    assert_eq!(pending, [first.as_str()]);
    let status = linter.approvals.get_status(GetStatusRequest::default()).await.unwrap();
    assert_eq!(status.into_inner().pending_count, 1);

    alice.stop("team", "somebody").await.unwrap();
    admin.put_workspace("w3", "team").await.unwrap();
    backend.require_pending(delete_workspace("w3")).await;
    backend.require_pending(staging("w2", "b")).await;
    let second = backend.require_pending(staging("w3", "b")).await.id;
    assert_eq!(watch::next_event(&mut stream).await.approval().unwrap().id, second);

    let verdict = linter.decide(&outside, Decision::Approve).await;
    assert_error(verdict, Code::NotFound, "APPROVAL_NOT_FOUND");
    linter.approve(&first).await;
    backend.require_approved(staging("w1", "a")).await;
}

#[tokio::test]
async fn operation_needs_a_person_for_a_day_after_a_setback() {
    let Fixture { database, server, backend, alice, bob, .. } = fixture().await;
    let linter = server.caller(LINTER).await;
    let workspaces = ["withdrawn", "revoked", "stopped", "sent-back", "lifted"];
    let mut ids = Vec::new();
    for workspace in workspaces {
        ids.push(backend.require_pending(staging(workspace, "a")).await.id);
    }

    backend.withdraw(&ids[0]).await.unwrap();
    alice.revoke(&ids[1], "no").await.unwrap();
    let stop = alice.stop("stopped", "").await.unwrap();
    alice.until_state(&ids[2], ApprovalState::Cancelled).await;
    alice.resume(&stop).await.unwrap();
    alice.ask_for_change(&ids[3], "Why?").await;
    alice.deny(&ids[4]).await;
    bob.lift(&ids[4]).await.unwrap();

    for workspace in workspaces {
        let retry = backend.require_pending(for_person("sam", staging(workspace, "a"))).await;
        assert_needs_a_person(&linter, &retry.id, "within 24 hours").await;
        alice.approve(&retry.id).await;
        backend.require_approved(for_person("sam", staging(workspace, "a"))).await;

        let variant = backend.require_pending(staging(workspace, "b")).await;
        let was_denied = ["sent-back", "lifted"].contains(&workspace);
        assert_eq!(variant.reviewable, !was_denied, "{workspace}");
    }

    database.set_clock_offset("25 hours").await;
    for workspace in workspaces {
        assert!(backend.require_pending(staging(workspace, "a")).await.reviewable, "{workspace}");
    }
    let after_expiry = backend.require_pending(staging("withdrawn", "b")).await;
    assert!(!after_expiry.reviewable);
}

#[tokio::test]
async fn pending_request_needs_a_person_after_a_later_setback() {
    let Fixture { server, backend, alice, .. } = fixture().await;
    let linter = server.caller(LINTER).await;

    for (workspace, other_sql) in [("sent-back", "a"), ("revoked", "a"), ("variant", "b")] {
        let first = backend.require_pending(staging(workspace, "a")).await;
        let other = for_person("sam", staging(workspace, other_sql));
        let other = backend.require_pending(other).await.id;
        assert!(first.reviewable);
        if workspace == "revoked" {
            alice.revoke(&other, "no").await.unwrap();
        } else {
            alice.ask_for_change(&other, "Why?").await;
        }

        let verdict = linter.decide(&first.id, Decision::Approve).await;

        assert_error(verdict, Code::FailedPrecondition, "NOT_REVIEWABLE");
        alice.approve(&first.id).await;
        backend.require_approved(staging(workspace, "a")).await;
    }
}

#[tokio::test]
async fn every_operation_needs_a_person_after_a_failover() {
    let Fixture { database, server, backend, alice, .. } = fixture().await;
    let linter = server.caller(LINTER).await;
    let id = backend.obtain_approval(&linter, staging("w1", "a")).await;

    database.change_timeline().await;
    alice.until_state(&id, ApprovalState::Cancelled).await;

    let request = backend.require_pending_eventually(staging("w2", "b")).await;
    assert!(!request.reviewable);
}

#[tokio::test]
async fn reviewer_cannot_close_what_a_person_approved_for_somebody_else() {
    let Fixture { server, backend, alice, .. } = fixture().await;
    let linter = server.caller(LINTER).await;
    let first = backend.require_pending(for_person("sam", staging("w1", "a"))).await;
    let second = backend.require_pending(for_person("kim", staging("w1", "a"))).await;
    assert!(first.reviewable && !second.reviewable);
    alice.approve(&second.id).await;

    let denial = linter.decide(&first.id, Decision::Deny).await;

    assert_error(denial, Code::FailedPrecondition, "NOT_REVIEWABLE");
    backend.require_approved(for_person("kim", staging("w1", "a"))).await;
}

#[tokio::test]
async fn policy_without_the_key_applies_at_once() {
    let Fixture { server, backend, alice, .. } = fixture().await;
    let linter = server.caller(LINTER).await;
    let approved = backend.obtain_approval(&linter, staging("w1", "a")).await;
    let pending = backend.require_pending(staging("w1", "b")).await.id;

    server.reload(&policy().unset("actions.run_sql.cases"), &tokens()).await;

    for decision in [Decision::Approve, Decision::Deny] {
        let verdict = linter.decide(&pending, decision).await;
        assert_error(verdict, Code::FailedPrecondition, "TERMS_OUTDATED");
    }
    assert!(!backend.require_pending(staging("w1", "a")).await.reviewable);
    let cancellation = alice.get(&approved).await.unwrap().cancellation.unwrap();
    assert_eq!(cancellation.cause(), CancellationCause::StricterPolicy);
}

#[tokio::test]
async fn verdict_counts_only_while_its_reviewer_is_bound_and_trusted() {
    let Fixture { server, backend, alice, .. } = fixture().await;
    let linter = server.caller(LINTER).await;
    // Without its binding, the program is an approver through its group.
    let unbound = policy().must_replace("tokens:sql-linter", "tokens:another-linter");
    let distrusted = format!("distrusted = ['tokens:{LINTER}']\n{}", policy());

    for (workspace, changed) in [("w1", unbound), ("w2", distrusted)] {
        server.reload(&policy(), &tokens()).await;
        let id = backend.obtain_approval(&linter, staging(workspace, "a")).await;

        server.reload(&changed, &tokens()).await;

        assert!(!backend.require_pending(staging(workspace, "a")).await.reviewable);
        assert_eq!(alice.state(&id).await, ApprovalState::Revoked);
    }
}

#[tokio::test]
async fn requester_and_later_approvers_learn_that_a_program_asked() {
    let Fixture { server, backend, alice, .. } = fixture().await;
    let linter = server.caller(LINTER).await;
    let id = backend.require_pending(staging("w1", "a")).await.id;
    linter.ask_for_change(&id, "Add a WHERE clause").await;

    let retry = backend.require_pending(staging("w1", "a")).await;

    let told = approval_api::question::sentences(&retry, "").unwrap();
    assert!(told.starts_with("A program asked for a change"), "{told}");
    let shown = alice.get(&retry.id).await.unwrap();
    assert!(shown.notices()[0].message.starts_with("A program asked for a change"), "{shown:?}");
}

#[tokio::test]
async fn reviewers_approval_does_not_clear_the_warning_about_a_denial() {
    let Fixture { database, server, backend, alice, .. } = fixture().await;
    let linter = server.caller(LINTER).await;
    alice.deny(&backend.require_pending(staging("w1", "a")).await.id).await;
    database.set_clock_offset("25 hours").await;
    backend.obtain_approval(&linter, staging("w1", "a")).await;
    backend.require_approved(staging("w1", "a")).await;

    let id = backend.require_pending(staging("w1", "a")).await.id;

    let shown = alice.get(&id).await.unwrap();
    assert!(shown.notices().iter().any(|one| one.kind() == NoticeKind::DeniedBefore), "{shown:?}");
}

#[tokio::test]
async fn schema_refuses_a_programs_verdict_on_a_request_that_is_not_reviewable() {
    let Fixture { database, backend, .. } = fixture().await;
    backend.require_pending(production("w1", "a")).await;
    let service = test_support::database::connect(&database.url).await;

    for (change, refusal) in [
        (r#"verdicts = '[{"by_reviewer": true}]'"#, "approvals_reviewer_check"),
        ("reviewable = true", "permission denied"),
    ] {
        let update =
            format!("UPDATE approval_authority.approvals SET {change} WHERE action = 'run_sql'");
        let error = service.batch_execute(&update).await.unwrap_err();
        assert!(error.as_db_error().unwrap().message().contains(refusal), "{error:?}");
    }
}

#[tokio::test]
async fn policy_commands_know_the_key() {
    let Fixture { server, backend, .. } = fixture().await;
    backend.require_pending(staging("w1", "a")).await;
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let with_key = write("with.toml", &policy());
    let without_key = write("without.toml", &policy().unset("actions.run_sql.cases"));
    let example = "[[tests]]\nname = 'staging'\naction = 'run_sql'\nworkspace = 'w1'\n\
                   context = { database = 'staging', sql = 'a' }\nexpect = 'hold'\n";
    let expects_person = write("person.toml", example);
    let expects_program = write("program.toml", &format!("{example}reviewer = true"));
    let context = r#"{"database": "staging", "sql": "a"}"#;
    let operation = ["--action", "run_sql", "--workspace", "w1", "--context", context];
    let explain =
        [&["policy", "explain", "--policy", with_key.as_str()][..], &operation[..]].concat();
    let viewer = Person::of("viewer", server.address);

    for (arguments, expected) in [
        (explain, "until 1 person or a reviewer program"),
        (vec!["policy", "test", &with_key, &expects_program], "1 of 1 tests passed"),
        (vec!["policy", "test", &with_key, &expects_person], "actual:   reviewer = true"),
        (vec!["policy", "compare", &with_key], "0 of 1 recorded requests"),
        (vec!["policy", "compare", &without_key], "1 approval, a program may approve"),
    ] {
        let needs_server = arguments[1] == "compare";
        let ran =
            if needs_server { viewer.runs(&arguments).await } else { run(bare(&arguments)).await };
        assert!(ran.out.contains(expected), "{arguments:?}: {ran:?}");
    }
}

#[tokio::test]
async fn reviewer_reads_neither_the_last_run_of_a_series_nor_stops() {
    let Fixture { server, backend, alice, .. } = fixture().await;
    let series_key = test_support::edit::inline("['database']");
    server.reload(&policy().add_key("actions.run_sql.series_key", series_key), &tokens()).await;
    let linter = server.caller(LINTER).await;
    backend.obtain_approval(&alice, staging("w1", "a")).await;
    backend.require_approved(staging("w1", "a")).await;
    let id = backend.require_pending(staging("w1", "b")).await.id;
    assert!(alice.get(&id).await.unwrap().last_run().is_some());

    let status = Person::of(LINTER, server.address).runs(&["status"]).await.out;
    assert!(status.contains("1 for your actions") && !status.contains("stopped"), "{status}");
    assert_eq!(linter.get(&id).await.unwrap().last_run(), None);
    assert_eq!(linter.approve(&id).await.last_run(), None);
}
