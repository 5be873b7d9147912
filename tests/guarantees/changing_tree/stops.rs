//! No stop refuses a change of the tree, and no change escapes a stop.

use std::time::Duration;

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::{
    approval::{
        people::{Actor, People},
        tree::{Change, ChangeKind},
    },
    error::Error,
};
use approval_engine::background::stops::{StopSubject, Stops};
use approval_store::batch::LockMode;
use test_support::{
    database::connect,
    requests::for_person,
    service::{call, principal},
};

use super::*;

async fn stops_of(caller: &Caller, workspace: &str) -> Vec<proto::Stop> {
    caller.stops().await.into_iter().filter(|stop| stop.workspace_id == workspace).collect()
}

#[tokio::test]
async fn stop_does_not_let_the_old_lead_keep_a_workspace() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, lead, .. } = &tenant;
    backend.require_not_gated(keyed_call("refund")).await;
    lead.stop("tree", "nobody").await.unwrap();
    admin.put_workspace("w1", "other").await.unwrap();

    let held = backend.require_pending_id("w1", DELETE).await;
    lead.decide(&held, proto::Decision::Approve).await.expect_err("w1 has other approvers");
    assert!(backend.ask(keyed_call("refund")).await.unwrap().replayed);
}

#[tokio::test]
async fn moved_workspace_gets_its_own_stops_which_are_resumed_separately() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, lead, alice, .. } = &tenant;
    admin.put_workspace("child", "w1").await.unwrap();
    let original = lead.stop("tree", "sam").await.unwrap();
    lead.stop("tree", "kim").await.unwrap();
    let new_reader = tenant.server.caller("stranger").await;
    let mut stream = new_events(&new_reader).await;

    admin.put_workspace("w1", "other").await.unwrap();
    for expected in [EventType::WorkspaceMoved, EventType::Stopped, EventType::Stopped] {
        assert_eq!(next_event(&mut stream).await.r#type(), expected);
    }
    for parent in ["tree", "other"] {
        admin.put_workspace("w1", parent).await.unwrap();
    }

    let carried = new_reader.stops().await;
    assert_eq!(carried.len(), 2);
    let sams = carried.iter().find(|stop| stop.requester == "sam").unwrap();
    assert_eq!(sams.stopped_by, "tokens:admin");
    assert_eq!(sams.reason, format!("the workspace was moved out of stop {original}"));
    let with_aliases = "SELECT count(*) FROM approval_authority.stops WHERE aliases = '{sam,sam@}'";
    assert_eq!(tenant.database.count(with_aliases).await, 2);

    lead.resume(&original).await.unwrap();
    assert_error(lead.resume(&sams.id).await, Code::PermissionDenied, "ROLE_MISSING");
    let result = backend.ask(for_person("sam", request("child", DELETE))).await;
    assert_error(result, Code::FailedPrecondition, "STOPPED");
    alice.resume(&sams.id).await.unwrap();
    backend.require_pending(for_person("sam", request("child", DELETE))).await;
    let result = backend.ask(for_person("kim", request("child", DELETE))).await;
    assert_error(result, Code::FailedPrecondition, "STOPPED");
}

#[tokio::test]
async fn stopped_approver_cannot_resume_a_merged_stop() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, lead, alice, .. } = &tenant;
    admin.put_workspace("child", "w1").await.unwrap();
    let original = lead.stop("tree", "alice").await.unwrap();
    for number in 0..10 {
        alice.stop("tree", &format!("made-up-{number}")).await.unwrap();
    }

    // Her own stop for everybody must not replace the merged one, and a second move keeps it.
    for moved in ["w1", "child"] {
        let own = alice.stop(moved, "").await.unwrap();
        admin.put_workspace(moved, "other").await.unwrap();
        alice.resume(&own).await.unwrap();
        let merged = stops_of(alice, moved).await.pop().unwrap();
        assert_error(alice.resume(&merged.id).await, Code::PermissionDenied, "OWN_STOP");
        let result = backend.ask(for_person("alice", request(moved, DELETE))).await;
        assert_error(result, Code::FailedPrecondition, "STOPPED");
    }

    lead.resume(&original).await.unwrap();
    alice.resume(&stops_of(alice, "w1").await[0].id).await.unwrap();
    backend.require_pending(for_person("alice", request("w1", DELETE))).await;
}

/// A move that carries nothing, because the workspace has a merged stop, relies on that one.
#[tokio::test]
async fn approver_who_is_stopped_while_their_resume_waits_cannot_end_a_merged_stop() {
    let tenant = Tenant::new().await;
    let Tenant { admin, lead, alice, database, .. } = &tenant;
    for number in 0..11 {
        lead.stop("tree", &format!("agent-{number}")).await.unwrap();
    }
    admin.put_workspace("w1", "other").await.unwrap();
    let merged = stops_of(alice, "w1").await.pop().unwrap();

    let holder = database.connect().await;
    holder.batch_execute(&format!("BEGIN; {LOCK_LOG}")).await.unwrap();
    let stop_alice = async {
        database.until_a_lock_is_waited_for().await;
        let rename = "UPDATE approval_authority.stops SET requester = 'alice'
            WHERE requester = 'agent-0'; COMMIT";
        holder.batch_execute(rename).await.unwrap();
    };

    let result = tokio::join!(alice.resume(&merged.id), stop_alice).0;
    assert_error(result, Code::PermissionDenied, "OWN_STOP");
}

#[tokio::test]
async fn move_sees_the_stops_that_its_own_transaction_has_carried() {
    let tenant = Tenant::new().await;
    tenant.admin.put_workspace("child", "w1").await.unwrap();
    tenant.lead.stop("tree", "").await.unwrap();
    let changes = ["w1", "child"].map(|name| Change {
        id: WorkspaceId::parse(name).unwrap(),
        kind: ChangeKind::Put { parent_id: None, display_name: String::new(), tags: None },
        actor: principal("admin"),
        actor_alias: None,
    });

    let store = tenant.database.store();
    let namespace = Namespace::default_namespace();
    let mut tx =
        store.begin_tree_changes(&namespace, &changes.each_ref(), LockMode::Wait).await.unwrap();
    for change in &changes {
        let plan = tx.plan(change, &|_| true).unwrap();
        tx.apply(&change.id, plan, &People::default()).await.unwrap();
    }
    tx.commit().await.unwrap();

    assert_eq!(stops_of(&tenant.alice, "child").await.len(), 1);
}

#[tokio::test]
async fn ungated_call_stays_stopped_before_its_server_polls_the_carried_stop() {
    let tenant = Tenant::new().await;
    tenant.lead.stop("tree", "").await.unwrap();
    let cache = Stops::new(&tenant.database.store(), Duration::MAX);
    cache.read().await.unwrap();
    tenant.admin.put_workspace("w1", "other").await.unwrap();

    let call = call();
    let requester = Actor::new(principal("backend"), None);
    let subject = StopSubject { requester, on_behalf_of: None, people: &People::default() };
    let checked = cache.check(&call.namespace, &call.operation, None, &subject).await;
    assert!(matches!(checked, Err(Error::Stopped { .. })), "{checked:?}");
}

#[tokio::test]
async fn database_refuses_to_change_a_stop_with_an_earlier_event() {
    let tenant = Tenant::new().await;
    tenant.lead.resume(&tenant.lead.stop("tree", "").await.unwrap()).await.unwrap();
    let thief = connect(&tenant.database.url).await;

    for time in ["NULL", "stop_time"] {
        let update = format!("UPDATE approval_authority.stops SET resume_time = {time}");
        let refused = thief.batch_execute(&update).await.unwrap_err();
        assert!(format!("{refused:?}").contains("lacks an event"), "{refused:?}");
    }
}

#[tokio::test]
async fn registering_under_a_stop_cancels_what_it_covers() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, alice, database, .. } = &tenant;
    let older = backend.obtain_approval(alice, for_person("sam", request("new", DELETE))).await;
    let unrelated = backend.obtain_approval(alice, for_person("kim", request("new", DELETE))).await;
    alice.resume(&alice.stop("tree", "kim").await.unwrap()).await.unwrap();
    let stop_id = alice.stop("root", "sam").await.unwrap();
    let newer =
        backend.obtain_approval(alice, for_person("sam@example.com", request("new", DELETE))).await;
    database.until_swept().await;

    admin.put_workspace("new", "tree").await.unwrap();
    alice.resume(&stop_id).await.unwrap();
    for covered in [older, newer] {
        assert_eq!(tenant.cause(&covered).await, Some(CancellationCause::Stop));
    }
    assert_eq!(tenant.cause(&unrelated).await, None);
}
