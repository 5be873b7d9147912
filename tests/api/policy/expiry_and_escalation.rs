//! Approvals that expire or escalate, whether or not somebody calls.

use approval_client::proto::{
    Approval, ApprovalState, Decision, Event, EventType, Outcome, WatchApprovalsRequest, WatchStart,
};
use approval_core::{
    approval::{Decision as Verdict, State, gate::GateOutcome},
    error::Error,
};
use test_support::{
    edit::Edit,
    fixture::Fixture,
    harness::{BINDINGS, Caller, assert_error},
    server::{ACTIONS, ServerBuilder},
    service::{Service, call},
    watch::events,
};
use tonic::Code;

fn of_type(kind: EventType) -> WatchApprovalsRequest {
    WatchApprovalsRequest {
        start: WatchStart::Oldest.into(),
        event_types: vec![kind.into()],
        ..Default::default()
    }
}

fn approval(event: &Event) -> &Approval {
    event.approval().unwrap()
}

/// Creates workspaces, each below the one before.
async fn put_tree(admin: &Caller, path: &[&str]) {
    let parents = [""].iter().chain(path);
    for (workspace, parent) in path.iter().zip(parents) {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
}

#[tokio::test]
async fn approvals_expire_while_nobody_calls() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let pending = backend.require_pending_id("w1", "delete_workspace").await;
    let approved = backend.require_pending_id("w2", "delete_workspace").await;
    alice.approve(&approved).await;

    database.set_clock_offset("61 minutes").await;
    let [first] = &events(&alice, of_type(EventType::Expired), 1).await[..] else { panic!("one") };
    assert_eq!(&approval(first).id, &approved);
    assert_eq!(approval(first).version, 3);
    assert_eq!(first.actor, "");
    assert_eq!(alice.state(&pending).await, ApprovalState::Pending);

    database.set_clock_offset("24 hours").await;
    let lapsed = events(&alice, of_type(EventType::Expired), 2).await;
    assert_eq!(approval(&lapsed[1]).id, pending);
    assert_eq!(approval(&lapsed[1]).state(), ApprovalState::Expired);
    let late = alice.decide(&pending, Decision::Approve).await;
    assert_error(late, Code::FailedPrecondition, "NOT_PENDING");
    assert_eq!(backend.require("w2", "delete_workspace").await.outcome(), Outcome::Pending);
}

/// Measured from the deadline to the event by the database's clock. The best of three counts, since
/// the machine may be busy.
#[tokio::test]
async fn an_approval_expires_within_two_seconds_of_its_deadline() {
    let hasty = ACTIONS.set("defaults.pending_ttl", "1s");
    let Fixture { database, backend, viewer, .. } =
        Fixture::with_policy(&format!("{hasty}{BINDINGS}")).await;
    for number in 1..=3 {
        backend.require(&format!("w{number}"), "delete_workspace").await;
        events(&viewer, of_type(EventType::Expired), number).await;
    }
    let delay = "SELECT min(extract(epoch FROM e.event_time - a.expire_time) * 1000)::bigint
        FROM approval_authority.events AS e
        JOIN approval_authority.approvals AS a ON a.id = e.approval_id WHERE e.type = 'EXPIRED'";
    let delay = database.count(delay).await;
    println!("told {delay} ms after the deadline, at best");
    assert!((0..=2000).contains(&delay), "{delay} ms");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn background_jobs_of_two_servers_write_each_event_once() {
    const EXPIRING_APPROVALS: usize = 300;
    let Fixture { database, backend, .. } = Fixture::new().await;
    let other = ServerBuilder::new(&database.url).start().await;

    let asking = (0..EXPIRING_APPROVALS).map(|number| {
        let backend = backend.clone();
        async move { backend.require(&format!("w{number}"), "delete_workspace").await }
    });
    futures_util::future::join_all(asking).await;

    database.set_clock_offset("25 hours").await;
    let viewer = other.caller("viewer").await;
    let lapsed = events(&viewer, of_type(EventType::Expired), EXPIRING_APPROVALS).await;
    assert!(lapsed.iter().all(|event| approval(event).version == 2));

    // A second event of the earlier approvals would be in the log by the time this one expires.
    let last = backend.require_pending_id("w1", "secret_write").await;
    database.set_clock_offset("50 hours").await;
    let all = events(&viewer, of_type(EventType::Expired), EXPIRING_APPROVALS + 1).await;
    assert_eq!(approval(&all[EXPIRING_APPROVALS]).id, last);

    let recorded = "SELECT count(*) FROM approval_authority.events";
    assert_eq!(
        database.count(recorded).await,
        2 * (EXPIRING_APPROVALS as i64 + 1),
        "asked and expired, each"
    );
}

#[tokio::test]
async fn a_request_escalates_up_the_tree_and_keeps_its_deadline() {
    let Fixture { database, backend, admin, .. } = Fixture::new().await;
    put_tree(&admin, &["root", "area", "team", "leaf"]).await;
    let asked = backend.require("leaf", "delete_workspace").await;

    let climbed = |count| {
        let admin = admin.clone();
        async move { events(&admin, of_type(EventType::Escalated), count).await }
    };

    assert_eq!(climbed(1).await[0].workspace_id, "team", "the parent is told at once");

    database.set_clock_offset("61 minutes").await;
    assert_eq!(climbed(2).await[1].workspace_id, "area");

    database.set_clock_offset("241 minutes").await;
    let recorded = climbed(3).await;
    assert_eq!(recorded[2].workspace_id, "root");

    let before = asked.approval.unwrap();
    for (event, version) in recorded.iter().zip(2..) {
        let after = approval(event);
        assert_eq!(&after.id, &before.id);
        assert_eq!(after.version, version);
        assert_eq!(after.state(), ApprovalState::Pending);
        assert_eq!(after.expire_time, before.expire_time, "no deadline moves");
        assert_eq!(event.actor, "");
    }

    let area_only = WatchApprovalsRequest {
        workspace_ids: vec!["area".to_owned()],
        ..of_type(EventType::Escalated)
    };
    assert_eq!(events(&admin, area_only, 1).await[0].revision, recorded[1].revision);
}

#[tokio::test]
async fn a_request_escalates_along_the_tree_as_it_is_now() {
    let Fixture { database, backend, admin, .. } = Fixture::new().await;
    backend.require("leaf", "delete_workspace").await;
    put_tree(&admin, &["root", "area", "team", "leaf"]).await;
    database.set_clock_offset("5 hours").await;
    let recorded = events(&admin, of_type(EventType::Escalated), 2).await;
    let recorded: Vec<&str> = recorded.iter().map(|event| event.workspace_id.as_str()).collect();
    assert_eq!(recorded, ["team", "area"]);
}

#[tokio::test]
async fn escalation_without_a_parent_notifies_the_same_workspace_again() {
    let Fixture { database, backend, viewer, .. } = Fixture::new().await;
    let root = backend.require_pending_id("root", "delete_workspace").await;
    for (clock, count) in [("61 minutes", 1), ("241 minutes", 2)] {
        database.set_clock_offset(clock).await;
        let recorded = events(&viewer, of_type(EventType::Escalated), count).await;
        assert!(recorded.iter().all(|event| event.workspace_id == "root"), "{recorded:?}");
    }
    let after = backend.get(&root).await.unwrap();
    assert_eq!(after.state(), ApprovalState::Pending);
    assert_eq!(after.version, 3);
}

#[tokio::test]
async fn command_expires_an_approval_before_the_background_job_does() {
    let service = Service::new().await;
    let lapsed = service.pending().await;
    service.database.set_clock_offset("25 hours").await;
    let late = service.decide(lapsed, Verdict::Approve).await;
    assert_eq!(late, Err(Error::NotPending(State::Expired)));

    let unused = service.pending().await;
    assert_ne!(unused, lapsed);
    service.decide(unused, Verdict::Approve).await.unwrap();
    service.database.set_clock_offset("26 hours 1 minute").await;
    let Ok(GateOutcome::Pending { approval: anew, .. }) = service.require(call()).await else {
        panic!("held")
    };
    assert_ne!(anew.id(), unused);
    let log = "SELECT string_agg(type, ' ' ORDER BY revision) FROM approval_authority.events";
    let row = service.database.connect().await.query_one(log, &[]).await.unwrap();
    assert_eq!(row.get::<_, String>(0), "REQUESTED EXPIRED REQUESTED APPROVED EXPIRED REQUESTED");
}
