//! Agents that pause: they request first, and name the approval when they resume.

use approval_client::proto::{
    Approval, ApprovalState, Outcome, PrepareApprovalRequest, RequireApprovalRequest,
};
use tonic::{Code, Status};

use crate::{
    fixture::Fixture,
    harness::{Caller, id, outcome_and_state, refusal, request},
    poll::eventually,
    server::{policy_text, tokens_text},
};

async fn ask(caller: &Caller, workspace: &str, action: &str) -> Option<Approval> {
    let request = PrepareApprovalRequest {
        workspace_id: workspace.to_owned(),
        action: action.to_owned(),
        ..Default::default()
    };
    let response = caller.approvals.clone().prepare_approval(request).await.expect("an answer");
    response.into_inner().approval
}

/// Resumes with an approval, as a new attempt.
async fn resume_with(
    caller: &Caller,
    workspace: &str,
    id: &str,
) -> Result<Outcome, (Code, String)> {
    let named = RequireApprovalRequest {
        approval_id: id.to_owned(),
        idempotency_key: uuid::Uuid::new_v4().to_string(),
        ..request(workspace, "delete_workspace")
    };
    let answer = caller.ask(named).await.map_err(|status: Status| refusal(&status))?;
    Ok(answer.outcome())
}

fn refused(code: Code, reason: &str) -> Result<Outcome, (Code, String)> {
    Err((code, reason.to_owned()))
}

#[tokio::test]
async fn an_agent_that_pauses_asks_once_and_executes_once() {
    let Fixture { server, backend, alice, viewer, .. } = Fixture::new().await;

    let asked = ask(&backend, "w1", "delete_workspace").await.expect("an approval");
    assert_eq!(asked.state(), ApprovalState::Pending);
    assert_eq!(resume_with(&backend, "w1", &asked.id).await, Ok(Outcome::Pending), "too early");

    alice.approve(&asked.id).await;
    for _ in 0..2 {
        let again = ask(&backend, "w1", "delete_workspace").await.expect("an approval");
        assert_eq!((again.state(), &again.id), (ApprovalState::Approved, &asked.id));
    }
    let other = resume_with(&backend, "w2", &asked.id).await;
    assert_eq!(other, refused(Code::Aborted, "OPERATION_MISMATCH"));
    let stranger = server.caller("backend-2").await;
    let theirs = resume_with(&stranger, "w1", &asked.id).await;
    assert_eq!(theirs, refused(Code::NotFound, "APPROVAL_NOT_FOUND"));

    assert_eq!(resume_with(&backend, "w1", &asked.id).await, Ok(Outcome::Approved));
    for _ in 0..2 {
        let twice = resume_with(&backend, "w1", &asked.id).await;
        assert_eq!(twice, refused(Code::FailedPrecondition, "NOT_APPROVED"));
    }
    let all = viewer.listed().await;
    assert_eq!(all.len(), 1, "nobody was asked again");
}

#[tokio::test]
async fn ask_only_call_reports_a_denial() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let asked = ask(&backend, "w1", "delete_workspace").await.expect("an approval");
    alice.deny(&asked.id).await;
    let again = ask(&backend, "w1", "delete_workspace").await.expect("the denial");
    assert_eq!((again.state(), &again.id), (ApprovalState::Denied, &asked.id));
    assert_eq!(resume_with(&backend, "w1", &asked.id).await, Ok(Outcome::Denied));
}

#[tokio::test]
async fn asking_about_an_ungated_operation_records_nothing() {
    let Fixture { backend, viewer, .. } = Fixture::new().await;
    assert_eq!(ask(&backend, "w1", "unlisted").await, None);
    let all = viewer.listed().await;
    assert_eq!(all, []);
    let later = backend.require("w1", "delete_workspace").await;
    assert_eq!(outcome_and_state(&later), (Outcome::Pending, ApprovalState::Pending));
}

/// Otherwise the approval would stay unused, and permit the same once more after the next reload.
#[tokio::test]
async fn named_approval_decides_the_outcome_even_if_the_action_is_now_ungated() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let [used, open] = ["w1", "w2"].map(|workspace| ask(&backend, workspace, "delete_workspace"));
    let used = used.await.expect("asked").id;
    let open = open.await.expect("asked").id;
    alice.approve(&used).await;
    assert_eq!(resume_with(&backend, "w1", &used).await, Ok(Outcome::Approved));
    let none = r#"
        [[actions.delete_workspace.cases]]
        when = "true"
        allow = true
"#;
    server.reload(&(policy_text() + none), &tokens_text()).await;

    let ended = refused(Code::FailedPrecondition, "NOT_APPROVED");
    assert_eq!(resume_with(&backend, "w1", &used).await, ended, "its response may have been lost");
    assert_eq!(resume_with(&backend, "w2", &open).await, Ok(Outcome::Pending));
    let other = resume_with(&backend, "w3", &open).await;
    assert_eq!(other, refused(Code::Aborted, "OPERATION_MISMATCH"));
    alice.approve(&open).await;
    assert_eq!(resume_with(&backend, "w2", &open).await, Ok(Outcome::Approved));
    assert_eq!(resume_with(&backend, "w2", &open).await, ended);
    let unnamed = backend.require("w2", "delete_workspace").await;
    assert_eq!(unnamed.outcome(), Outcome::NotRequired);
}

#[tokio::test]
async fn used_key_is_not_replayed_for_another_approval() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let call = |id: &str| RequireApprovalRequest {
        approval_id: id.to_owned(),
        idempotency_key: "attempt".to_owned(),
        ..request("w1", "delete_workspace")
    };
    let first = ask(&backend, "w1", "delete_workspace").await.expect("asked").id;
    alice.approve(&first).await;
    assert_eq!(backend.ask(call(&first)).await.unwrap().outcome(), Outcome::Approved);
    let pending = ask(&backend, "w1", "delete_workspace").await.expect("asked").id;
    for other in [pending, uuid::Uuid::new_v4().to_string()] {
        let reused = backend.ask(call(&other)).await.expect_err("another approval");
        assert_eq!(refusal(&reused), (Code::Aborted, "IDEMPOTENCY_KEY_REUSED".to_owned()));
    }
    let again = backend.ask(call(&first)).await.expect("its own");
    assert!(again.replayed && again.outcome() == Outcome::Approved);
}

#[tokio::test]
async fn call_waiting_for_a_named_approval_reports_its_withdrawal() {
    let Fixture { backend, .. } = Fixture::new().await;
    let asked = ask(&backend, "w1", "delete_workspace").await.expect("asked").id;
    let wait = Some(prost_types::Duration { seconds: 60, nanos: 0 });
    let reason = "approvers read this once the call waits".to_owned();
    let call = RequireApprovalRequest {
        approval_id: asked.clone(),
        wait,
        reason,
        ..request("w1", "delete_workspace")
    };
    let waiting = tokio::spawn({
        let backend = backend.clone();
        async move { backend.ask(call).await }
    });
    eventually("the call has joined", async || {
        !backend.get(&asked).await.unwrap().additional_reasons.is_empty()
    })
    .await;
    backend.withdraw(&asked).await.expect("withdrawn");
    let ended = waiting.await.expect("no panic").expect_err("nothing to use");
    assert_eq!(refusal(&ended), (Code::FailedPrecondition, "NOT_APPROVED".to_owned()));
}

#[tokio::test]
async fn closed_or_unknown_named_approval_answers_despite_later_denials_and_stops() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let other = server.caller("backend-2").await;
    let ask = async |caller: &Caller| id(&caller.require("w1", "delete_workspace").await);
    let naming = async |caller: &Caller, named: &str| {
        let call = request("w1", "delete_workspace");
        let answer =
            caller.ask(RequireApprovalRequest { approval_id: named.to_owned(), ..call }).await;
        answer.map(|it| (it.outcome(), id(&it))).map_err(|it| refusal(&it).1)
    };
    let consumed = ask(&backend).await;
    alice.approve(&consumed).await;
    ask(&backend).await;
    let open = ask(&backend).await;
    let denied = ask(&other).await;
    alice.deny(&denied).await;
    let unknown = uuid::Uuid::now_v7().to_string();
    let assert_closed_answers = async || {
        assert_eq!(naming(&backend, &consumed).await, Err("NOT_APPROVED".to_owned()));
        assert_eq!(naming(&backend, &unknown).await, Err("APPROVAL_NOT_FOUND".to_owned()));
        for caller in [&backend, &other] {
            assert_eq!(naming(caller, &denied).await, Ok((Outcome::Denied, denied.clone())));
        }
    };
    assert_closed_answers().await;
    assert_eq!(naming(&backend, &open).await, Ok((Outcome::Denied, denied.clone())));
    alice.stop("w1", "").await.expect("stopped");
    assert_closed_answers().await;
}
