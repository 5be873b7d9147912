//! The service's checks at run time, with the tests acting as an extension. The doctests cover the
//! compiler's checks.

use std::time::Duration;

use approval_api::{
    digest::Context,
    names::{Namespace, Text},
    proto::ApprovalState,
};
use approval_core::{
    approval::{Decision, Operation, OperationResult, gate::Consumes},
    error::Error,
};
use approval_service::{
    extension::auth::{Caller, Rpc, SignIn},
    proto::fields::FieldParser,
    rpc::{decide::NewVerdict, read::ApprovalQuery, require::ParsedRequire, stop::NewStop},
    server::Drained,
};
use jiff::Timestamp;
use test_support::{database::Database, fixture::Fixture, server::bare_server, service::call};
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot},
};
use uuid::Uuid;

/// A subject of the tests, as if it had been authenticated for this call.
async fn caller(sign_in: &SignIn, subject: &str, rpc: Rpc) -> Caller {
    let token = format!("{subject}-token-for-tests");
    sign_in.holder_of(&token, Timestamp::now()).await.unwrap().into_calling(rpc)
}

fn approval() -> NewVerdict {
    let decision = Some(Decision::Approve);
    FieldParser::run(|fields| NewVerdict::parse(fields, decision, false, "", "", "")).unwrap()
}

fn stop_of_everything() -> NewStop {
    let namespace = Some(Namespace::default_namespace());
    FieldParser::run(|fields| NewStop::parse(fields, namespace, "", "")).unwrap()
}

fn reason() -> Text {
    Text::parse("because").unwrap()
}

#[tokio::test]
async fn role_to_read_changes_nothing() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    let held = backend.require_pending_id("w1", "delete_workspace").await;
    let id = Uuid::try_parse(&held).unwrap();
    let namespace = &Namespace::default_namespace();
    let (bare, sign_in) = bare_server(&database.url).await;
    let service = bare.approvals();
    // This call's grants cover every approval.
    let viewer = caller(&sign_in, "viewer", Rpc::ListApprovals).await;

    let approved = service.record_verdict(viewer.clone(), namespace, id, approval()).await;
    assert_eq!(approved.err(), Some(Error::NotAnApprover));
    let revoked = service.record_revocation(viewer.clone(), namespace, id, reason()).await;
    assert_eq!(revoked.err(), Some(Error::NotAnApprover));
    let lifted = service.record_lifted_denial(viewer.clone(), namespace, id, reason()).await;
    assert_eq!(lifted.err(), Some(Error::NotAnApprover));
    let result = OperationResult::Failed;
    let reported = service.record_result(viewer.clone(), namespace, id, result, reason()).await;
    assert_eq!(reported.err(), Some(Error::RoleMissing));
    let stopped = service.create_stop(&viewer, stop_of_everything(), reason()).await;
    assert_eq!(stopped.err(), Some(Error::NotAnApprover));

    let alice = caller(&sign_in, "alice", Rpc::ListApprovals).await;
    let approved = service.record_verdict(alice.clone(), namespace, id, approval()).await.unwrap();
    assert_eq!(approved.state(), ApprovalState::Approved);
    let stop = service.create_stop(&alice, stop_of_everything(), reason()).await.unwrap();
    assert_eq!(stop.stopped_by, *alice.principal());
    let resumed = service.resume_stop(&viewer, namespace, stop.id, reason()).await;
    assert_eq!(resumed, Err(Error::RoleMissing));
}

#[tokio::test]
async fn role_to_request_lists_nothing() {
    let database = Database::new().await;
    let (bare, sign_in) = bare_server(&database.url).await;
    let service = bare.approvals();
    let proxy = caller(&sign_in, "backend", Rpc::Check).await;
    let namespace = Namespace::default_namespace();
    let found = service.find(&proxy, &namespace, ApprovalQuery::default(), None, 10).await;
    assert_eq!(found.err(), Some(Error::RoleMissing));
}

#[tokio::test]
async fn operation_must_match_its_hash_and_its_requester() {
    let database = Database::new().await;
    let (bare, sign_in) = bare_server(&database.url).await;
    let service = bare.approvals();
    let call_by = |requester: &Caller| {
        let Operation { workspace_id, action, context, .. } = call().operation;
        let requester = requester.principal().clone();
        ParsedRequire {
            namespace: Namespace::default_namespace(),
            operation: Operation::new(workspace_id, action, context, requester, None),
            proxied: None,
            reason: reason(),
            key: None,
            consumes: Consumes::Any,
            wait: Duration::ZERO,
        }
    };
    let backend = caller(&sign_in, "backend", Rpc::Check).await;
    let other = caller(&sign_in, "backend-2", Rpc::Check).await;
    let viewer = caller(&sign_in, "viewer", Rpc::ListApprovals).await;

    assert!(service.requirement(&backend, &call_by(&backend)).await.is_ok());
    let in_other_name = service.requirement(&backend, &call_by(&other)).await;
    assert!(matches!(in_other_name, Err(Error::Internal(_))), "{in_other_name:?}");
    let mut disguised = call_by(&backend);
    disguised.operation.context = Context::from_canonical(r#"{"dry_run":true}"#);
    let disguised = service.requirement(&backend, &disguised).await;
    assert!(matches!(disguised, Err(Error::Internal(_))), "{disguised:?}");
    let by_viewer = service.requirement(&viewer, &call_by(&viewer)).await;
    assert_eq!(by_viewer.err(), Some(Error::RoleMissing));
}

#[tokio::test]
async fn shutdown_finishes_work_in_order_and_aborts_background_tasks_last() {
    let database = Database::new().await;
    let (mut server, _) = bare_server(&database.url).await;
    let (steps, mut done) = mpsc::unbounded_channel();
    let (ask_background, questions) = mpsc::unbounded_channel::<oneshot::Sender<()>>();
    let questions = std::sync::Arc::new(tokio::sync::Mutex::new(questions));
    server.add_background_task("test", questions, |questions| async move {
        while let Some(answer) = questions.lock().await.recv().await {
            answer.send(()).unwrap();
        }
    });
    for name in ["first", "second"] {
        let steps = steps.clone();
        let ask_background = ask_background.clone();
        let draining = server.approvals().draining();
        server.add_shutdown_task(async move {
            assert!(draining.is_cancelled());
            let (answer, answered) = oneshot::channel();
            ask_background.send(answer).unwrap();
            answered.await.expect("the background task still runs");
            steps.send(name).unwrap();
        });
    }

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    assert_eq!(server.run(listener, std::future::ready(())).await, Drained::Completely);
    assert_eq!([done.try_recv(), done.try_recv()], [Ok("first"), Ok("second")]);
    // Returns once the background task has been dropped.
    ask_background.closed().await;
}

#[tokio::test]
async fn extension_cannot_shut_the_server_down() {
    let database = Database::new().await;
    let (bare, _) = bare_server(&database.url).await;
    bare.approvals().draining().cancel();
    assert!(!bare.approvals().draining().is_cancelled());
}
