//! An approver learns whether their stop has taken effect, and whether it matches anything.

use std::time::Duration;

use approval_api::names::Namespace;
use approval_client::proto::{StopRequest, StopResponse};
use approval_store::batch::{LockMode, Subjects};
use test_support::{
    documents::recipe,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, assert_error},
    held_lock::HeldLock,
    poll::eventually,
    program::Person,
    requests::{delete_workspace, for_person, in_namespace, ungated},
    samples::budgets::refund,
    server::policy_text,
};
use tokio::time::timeout;
use tonic::Code;

use super::corp::{CORP_BINDINGS, Corp};

const UNKNOWN_WORKSPACE: &str = "no such workspace is known; check its spelling and case";
const UNKNOWN_REQUESTER: &str = "nobody with this name has requested an approval";

/// Makes a stop, and returns a response that has the number of cancelled requests.
async fn stop_and_count(caller: &Caller, workspace: &str, requester: &str) -> StopResponse {
    let request = StopRequest {
        workspace_id: workspace.to_owned(),
        requester: requester.to_owned(),
        // Two stops with one reason are counted together.
        reason: format!("a test of {workspace} {requester}"),
        ..Default::default()
    };

    // A busy server gives up counting.
    for _ in 0..10 {
        let response = caller.approvals.clone().stop(request.clone()).await.unwrap().into_inner();
        if response.cancelled_count.is_some() {
            return response;
        }
    }
    panic!("{request:?} is never counted")
}

#[tokio::test]
async fn stop_response_counts_cancelled_requests_and_warns_of_unknown_names() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    for person in ["sam", "Sam <sam@corp.example>", "kim"] {
        backend.require_pending(for_person(person, delete_workspace("w1"))).await;
    }

    for (workspace, requester, cancelled_count, warning) in [
        ("", "agnet-7", 0, UNKNOWN_REQUESTER),
        ("w1", "agnet-7", 0, &format!("{UNKNOWN_REQUESTER} in this workspace")),
        ("W1", "", 0, UNKNOWN_WORKSPACE),
        ("paymnets", "kim", 0, UNKNOWN_WORKSPACE),
        ("w1", "sam", 2, ""),
        ("", "kim", 1, ""),
    ] {
        let response = stop_and_count(&alice, workspace, requester).await;

        assert_eq!(response.cancelled_count, Some(cancelled_count), "{workspace} {requester}");
        assert_eq!(response.warning, warning, "{workspace} {requester}");
        assert_eq!(response.matches_nobody, Some(!warning.is_empty()), "{workspace} {requester}");
        database.until_swept().await;
    }

    assert_eq!(alice.stops().await.len(), 6, "a warning doesn't prevent the stop");
}

#[tokio::test]
async fn retried_stop_gets_the_same_response_after_its_requests_were_cancelled() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    for person in ["sam", "Sam <sam@corp.example>"] {
        backend.require_pending(for_person(person, delete_workspace("w1"))).await;
    }
    let first = stop_and_count(&alice, "w1", "sam").await;
    database.until_swept().await;

    let retry = stop_and_count(&alice, "w1", "sam").await;

    assert_eq!(retry.cancelled_count, Some(2));
    assert_eq!(retry.warning, "");
    assert_eq!(retry.stop.unwrap().id, first.stop.unwrap().id);
    assert_eq!(alice.stops().await.len(), 1);
}

#[tokio::test]
async fn stop_recognises_requesters_that_have_only_used_budgets() {
    let policy = policy_text() + &recipe("Budgets");
    let Fixture { backend, alice, .. } = Fixture::with_policy(&policy).await;
    backend.require_not_gated(for_person("agent-7", refund("shop", 5.0))).await;

    for (workspace, requester, warning) in [
        ("", "agent-7", ""),
        ("", "tokens:backend", ""),
        ("shop", "", ""),
        ("", "agnet-7", UNKNOWN_REQUESTER),
        ("shpo", "", UNKNOWN_WORKSPACE),
    ] {
        let response = stop_and_count(&alice, workspace, requester).await;
        assert_eq!(response.warning, warning, "{workspace} {requester}");
    }
}

#[tokio::test]
async fn warning_does_not_reveal_the_addresses_of_another_namespace() {
    let corp = Corp::new().await;
    let acme_bindings = CORP_BINDINGS
        .add_key("bindings.0.namespaces", inline("['acme']"))
        .add_key("bindings.1.namespaces", inline("['acme']"));
    let server = corp.start_server_with(&acme_bindings).await;
    let alice = server.caller("alice").await;
    let sam = corp.agent(&server, "7", Some("sam@corp.example")).await;
    sam.require_pending(in_namespace("acme", delete_workspace("w1"))).await;

    let for_unknown_address = stop_and_count(&alice, "", "kim@corp.example").await;
    let for_acme_address = stop_and_count(&alice, "", "sam@corp.example").await;

    assert_eq!(for_acme_address.warning, for_unknown_address.warning);

    // The stop still applies to the subject that has used the address.
    let result = corp.agent(&server, "7", None).await.ask(ungated("w1")).await;
    assert_error(result, Code::FailedPrecondition, "STOPPED");
}

#[tokio::test]
async fn terminal_prints_what_a_stop_affects() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("payments")).await;
    let terminal = Person::of("alice", server.address);

    for (workspace, expected) in [("paymnets", "no such workspace"), ("payments", "1 open request")]
    {
        let ran = terminal.runs(&["stop", "--workspace", workspace, "--reason", "a test"]).await;
        assert!(ran.out.contains(expected) || ran.err.contains(expected), "{ran:?}");
    }
}

#[tokio::test]
async fn server_that_freezes_with_the_logs_lock_delays_a_stop_only_by_seconds() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("w1")).await;
    // This transaction stands for a server that freezes between its reads and its writes.
    let namespaces = [Namespace::default_namespace()].into();
    let subjects = Subjects { namespaces, ..Subjects::default() };
    let (frozen, _) = database.store().lock_and_read(&subjects, LockMode::Wait).await.unwrap();

    let result = timeout(Duration::from_secs(5), alice.stop("", "")).await;

    result.expect("the stop should not wait for the frozen server").unwrap();
    frozen.commit().await.expect_err("PostgreSQL should have ended the idle transaction");
}

/// PostgreSQL ends a frozen server's transaction, but not that of a person with `psql`.
#[tokio::test]
#[ignore = "slow"]
async fn stop_behind_a_locked_log_reports_the_delay_and_takes_effect_later() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("w1")).await;
    let lock = HeldLock::on_log(&database, "default").await;

    let error = assert_error(alice.stop("", "").await, Code::Unavailable, "LOG_LOCKED");
    assert!(error.message().contains("another server has locked"), "{error:?}");
    assert_eq!(alice.stops().await, []);

    lock.release().await;
    eventually("the stop exists", async || !alice.stops().await.is_empty()).await;
}
