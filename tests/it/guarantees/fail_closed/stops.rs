//! Once a stop is committed, no server allows an operation that it applies to.

use std::time::Duration;

use approval_api::names::{Namespace, Text, WorkspaceId};
use approval_client::proto::{
    self, ApprovalState, EventType, Outcome, StopRequest, WatchStart, event::Subject,
    watch_approvals_response::Message,
};
use approval_core::{
    approval::{
        State,
        gate::{Consumes, GateOutcome, Require},
    },
    error::Error,
};
use approval_engine::executor::Executor;
use approval_service::proto::envoy::{
    self, AttributeContext, CheckRequest, HttpRequest, check_response::HttpResponse,
};
use approval_store::postgres::{Cluster, Keep};
use tonic::{Code, Status};

use crate::{
    database::{cluster_dir, deploy, installation},
    fixture::Fixture,
    harness::{Caller, id, is_stopped, refusal, request},
    requests::{for_person, with_key, with_wait},
    server::{ServerBuilder, policy_text},
    service::{Service, call, principal, revocation, stop_of_everything},
    watch,
};

fn is_stopped_after_use<T: std::fmt::Debug>(answer: Result<T, Status>) {
    let refused = answer.expect_err("stopped");
    assert_eq!(refusal(&refused), (Code::FailedPrecondition, "STOPPED_AFTER_USE".to_owned()));
}

async fn until_allowed(backend: &Caller, workspace: &str) -> proto::RequireApprovalResponse {
    loop {
        match backend.ask(request(workspace, "delete_workspace")).await {
            Ok(answer) => return answer,
            refused => is_stopped(refused),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_holds_on_every_server_and_through_a_crash() {
    let Fixture { database, server: mut here, alice, .. } = Fixture::spawn().await;
    let there = ServerBuilder::new(&database.url).spawn().await;
    let backend = there.caller("backend").await;
    let approved = id(&backend.require("w1", "delete_workspace").await);
    alice.approve(&approved).await;
    let attempt = with_key("attempt", request("w2", "delete_workspace"));
    let used = id(&backend.ask(attempt.clone()).await.expect("held"));
    alice.approve(&used).await;
    assert_eq!(backend.ask(attempt.clone()).await.unwrap().outcome(), Outcome::Approved);
    let pending = id(&backend.require("w3", "delete_workspace").await);
    let waiting = with_wait(60, request("w3", "delete_workspace"));
    let waiting = tokio::spawn({
        let backend = backend.clone();
        async move { backend.ask(waiting).await }
    });

    let stopped = alice.stop("", "").await.expect("stopped");
    // The very next call, on the other server.
    is_stopped(backend.ask(request("w1", "delete_workspace")).await);
    is_stopped_after_use(backend.ask(attempt.clone()).await);
    is_stopped(waiting.await.expect("no panic"));
    backend.until_refused().await;
    let unused = alice.until_state(&approved, ApprovalState::Cancelled).await;
    let ended = alice.until_state(&pending, ApprovalState::Cancelled).await;
    for approval in [unused, ended] {
        let closed = (approval.closed_by.as_str(), approval.close_reason.as_str());
        assert_eq!(closed, ("tokens:alice", ""));
        assert_eq!(approval.cancellation.expect("a cause").stop_id, stopped);
    }

    here.child.kill().await.expect("SIGKILL");
    let again = ServerBuilder::new(&database.url).spawn().await;
    let [backend, admin] = [again.caller("backend").await, again.caller("admin").await];
    is_stopped(backend.ask(request("w1", "unlisted")).await);
    is_stopped(backend.ask(request("w1", "delete_workspace")).await);
    assert_eq!(admin.stops().await[0].id, stopped);

    admin.resume(&stopped).await.expect("an admin may");
    assert_eq!(admin.stops().await, []);
    let asked = until_allowed(&backend, "w1").await;
    assert_eq!(asked.outcome(), Outcome::Pending, "what has ended stays ended");
    // The attempt stays refused, even after the stop has no effect any more.
    is_stopped_after_use(backend.ask(attempt.clone()).await);
    let in_effect =
        "SELECT count(*) FROM approval_authority.stops WHERE resume_time IS NULL OR NOT is_swept";
    database.until_none(in_effect).await;
    is_stopped_after_use(backend.ask(attempt.clone()).await);
    let anew = with_key("anew", attempt);
    assert_eq!(backend.ask(anew).await.expect("held").outcome(), Outcome::Pending);
    let count_events =
        async || database.count("SELECT count(*) FROM approval_authority.events").await;
    let events = count_events().await;
    admin.resume(&stopped).await.expect("a repeated call succeeds");
    assert_eq!(count_events().await, events);
    assert_eq!(refusal(&backend.resume(&stopped).await.unwrap_err()).1, "ROLE_MISSING");
    let unknown = admin.resume(&uuid::Uuid::new_v4().to_string()).await.unwrap_err();
    assert_eq!(refusal(&unknown), (Code::NotFound, "STOP_NOT_FOUND".to_owned()));

    // The log records who did what.
    let mut stream =
        there.caller("alice").await.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    let mut received = Vec::new();
    while received.len() < 2 {
        if let Some(Message::Event(event)) = watch::next(&mut stream).await.message
            && matches!(event.subject, Some(Subject::Stop(_)))
        {
            received.push((event.r#type() == EventType::Resumed, event.actor, event.note));
        }
    }
    let events = [(false, "alice", "an agent runs wild"), (true, "admin", "it is off")];
    let events =
        events.map(|(resumed, who, why)| (resumed, format!("tokens:{who}"), why.to_owned()));
    assert_eq!(received, events);
}

#[tokio::test]
async fn stop_that_is_not_swept_yet_cancels_before_a_revocation() {
    let service = Service::new().await;
    let id = service.pending().await;
    service.store.stop(stop_of_everything()).await.unwrap();
    let revoked = service.command(id, revocation("bob")).await;
    assert_eq!(revoked.err(), Some(Error::NotApproved(State::Cancelled)));
}

/// There is no server here that would revoke them.
#[tokio::test]
async fn an_approval_that_is_older_than_a_stop_is_never_consumed() {
    let service = Service::new().await;
    let id = service.pending().await;
    service.decide(id, approval_core::approval::Decision::Approve).await.expect("approved");
    let stop = service.store.stop(stop_of_everything()).await.expect("stopped");
    let refused = service.require(call()).await;
    assert!(matches!(refused, Err(Error::Stopped { .. })), "{refused:?}");
    service.store.resume(&stop, &principal("alice"), &[], Text::empty()).await.expect("lifted");
    let named = Require { consumes: Consumes::Only(id), ..call() };
    let refused = service.require(named).await;
    assert!(refused.is_err(), "{refused:?}");
    match service.require(call()).await.expect("an answer") {
        GateOutcome::Pending { approval, .. } => assert_ne!(approval.id(), id),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn stop_is_scoped_to_its_workspaces_and_its_requester() {
    let Fixture { server, .. } = Fixture::new().await;
    let [backend, admin, alice, bob, tree, secrets] =
        ["backend", "admin", "alice", "bob", "tree-approver", "secrets-approver"]
            .map(|who| server.caller(who));
    let [backend, admin, alice] = [backend.await, admin.await, alice.await];
    for (workspace, parent) in [("tree", ""), ("branch", "tree"), ("leaf", "branch")] {
        admin.put_workspace(workspace, parent).await.expect("put");
    }
    let bob = bob.await;
    let tree = tree.await;
    let secrets = secrets.await;
    let not_theirs = (Code::PermissionDenied, "NOT_AN_APPROVER".to_owned());
    for (who, workspace) in [(&tree, ""), (&tree, "w1"), (&secrets, "tree"), (&admin, "tree")] {
        let refused = who.stop(workspace, "").await.expect_err("not theirs");
        assert_eq!(refusal(&refused), not_theirs);
    }

    // A subtree, for a name that is mentioned.
    let stopped = alice.stop("branch", "sam").await.expect("stopped");
    let ask = async |workspace: &str, action: &str, on_behalf_of: &str| {
        backend.ask(for_person(on_behalf_of, request(workspace, action))).await
    };
    for action in ["delete_workspace", "unlisted"] {
        is_stopped(ask("leaf", action, "agent 7 of Sam").await);
        for (workspace, name) in [("leaf", "kim"), ("leaf", ""), ("tree", "sam"), ("w1", "sam")] {
            ask(workspace, action, name).await.expect("not stopped");
        }
    }
    admin.put_workspace("branch", "").await.expect("it moves with all below it");
    admin.put_workspace("branch", "tree").await.expect("and back");
    let refused = secrets.resume(&stopped).await.expect_err("not theirs");
    assert_eq!(refused.code(), Code::PermissionDenied);
    tree.resume(&stopped).await.expect("whoever may stop it may lift it");
    ask("leaf", "unlisted", "sam").await.expect("it goes on");

    // Nobody can resume a stop that applies to themselves.
    let own = bob.stop("", "tokens:alice").await.expect("stopped");
    let refused = alice.resume(&own).await.expect_err("her own");
    assert_eq!(refusal(&refused), (Code::PermissionDenied, "OWN_STOP".to_owned()));
    bob.resume(&own).await.expect("lifted");
    let mut hasty = alice.approvals.clone();
    let refused = hasty.stop(StopRequest::default()).await.expect_err("no reason");
    assert_eq!(refused.code(), Code::InvalidArgument);
}

/// An ungated request behind a proxy names no workspace.
#[tokio::test]
async fn a_stop_of_everything_reaches_ungated_requests_behind_a_proxy() {
    let routes = "
        [[backends.api.routes]]
        request = \"GET /{rest...}\"
        allow = true
        [[backends.api.routes]]
        request = \"DELETE /{workspace_id}\"
        action = \"delete_workspace\"\n";
    let policy = policy_text() + routes;
    let Fixture { backend, alice, .. } = Fixture::with_policy(&policy).await;
    let ask = async |method: &str| {
        let method = method.to_owned();
        let path = "/w1".to_owned();
        let http = Some(HttpRequest { method, path, ..Default::default() });
        let attributes = Some(AttributeContext {
            request: Some(envoy::Request { http }),
            context_extensions: [("backend".into(), "api".into())].into(),
            ..Default::default()
        });
        let answer = backend.authorization.clone().check(CheckRequest { attributes }).await;
        answer.expect("an answer").into_inner()
    };
    let check = async || ask("GET").await.status.expect("a status").code;
    let [ok, refused] = [Code::Ok, Code::PermissionDenied].map(|code| code as i32);
    assert_eq!(check().await, ok);
    for (workspace, requester, expected) in
        [("w1", "", ok), ("", "somebody", ok), ("", "tokens:backend", refused), ("", "", refused)]
    {
        let stopped = alice.stop(workspace, requester).await.expect("stopped");
        assert_eq!(check().await, expected, "{workspace} {requester}");
        if requester.is_empty() {
            let Some(HttpResponse::DeniedResponse(gated)) = ask("DELETE").await.http_response
            else {
                panic!("stopped")
            };
            assert_eq!(gated.status.expect("a status").code, 403);
            assert!(gated.body.contains("an agent runs wild"), "{gated:?}");
        }
        alice.resume(&stopped).await.expect("lifted");
    }
    assert_eq!(check().await, ok);
}

/// A server that cannot read the stops soon refuses everything, including ungated operations.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn ungated_calls_end_without_the_database() {
    let dir = cluster_dir();
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.expect("started");
    let url = deploy(&cluster, "approvals").await;
    let server = ServerBuilder::new(&url).settings(&[("STOP__MAX_STALENESS", "8s")]).spawn().await;
    let backend = server.caller("backend").await;
    backend.ask(request("w1", "unlisted")).await.expect("allowed");
    cluster.stop();
    backend.ask(request("w1", "unlisted")).await.expect("still allowed");
    let refused = loop {
        match backend.ask(request("w1", "unlisted")).await {
            Ok(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            Err(refused) => break refused,
        }
    };
    assert_eq!(refusal(&refused), (Code::Unavailable, "STORE_UNAVAILABLE".to_owned()));
}

#[tokio::test]
async fn bulk_cancellation_reaches_every_page_and_spares_other_requesters() {
    let service = Service::new().await;
    let requests = (0..250).map(|number| {
        let mut call = call();
        call.operation.workspace_id = WorkspaceId::parse(format!("w{number}")).unwrap();
        call.operation.requested_by = principal(["removed", "backend"][number % 2]);
        service.require(call)
    });
    futures_util::future::try_join_all(requests).await.unwrap();

    assert_eq!(service.executor.cancel_requests_of(&[principal("removed")]).await, Ok(125));
    let spared = "SELECT count(*) FROM approval_authority.approvals
        WHERE state = 'PENDING' AND requested_by = 'tokens:backend'";
    assert_eq!(service.database.count(spared).await, 125);
    let owner = Executor::new(service.database.owners_store());
    assert_eq!(owner.begin_histories(&[Namespace::default_namespace()]).await, Ok(125));
}

#[tokio::test]
async fn stop_cancels_a_postdated_approval_behind_many_closed_ones() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    database.move_clock("2 days").await;
    let approved = id(&backend.require("w1", "delete_workspace").await);
    alice.approve(&approved).await;
    for _cycle in 0..120 {
        alice.approve(&id(&backend.require("w2", "delete_workspace").await)).await;
        assert_eq!(backend.require("w2", "delete_workspace").await.outcome(), Outcome::Approved);
    }
    database.move_clock("0 days").await;

    alice.resume(&alice.stop("", "").await.unwrap()).await.unwrap();
    database.until_swept().await;
    assert_eq!(backend.state(&approved).await, ApprovalState::Cancelled);
    assert_eq!(until_allowed(&backend, "w1").await.outcome(), Outcome::Pending);
}
