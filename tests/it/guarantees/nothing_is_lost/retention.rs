//! Old data is deleted, and subscribers learn about every gap.

use approval_api::names::Namespace;
use approval_client::proto::{Outcome, WatchApprovalsRequest, WatchApprovalsResponse, WatchStart};
use approval_core::{
    approval::{Decision, gate::GateOutcome},
    error::Error,
};
use approval_store::{Store, log::Position};
use jiff::SignedDuration;
use tonic::Code;

use crate::{
    database::Database,
    fixture::Fixture,
    harness::{Caller, id, refusal},
    server::{RETENTION, ServerBuilder},
    service::{Service, call},
};

const FLOOR: &str = "SELECT floor_revision FROM approval_authority.logs";
const EVENTS: &str = "SELECT count(*) FROM approval_authority.events";
const APPROVALS: &str = "SELECT count(*) FROM approval_authority.approvals";

fn namespace() -> Namespace {
    Namespace::default_namespace()
}

/// Prunes all expired events, and returns their number.
async fn cut(store: &Store) -> u64 {
    let mut all = 0;
    loop {
        match store.prune_log(&namespace(), RETENTION).await.expect("cut") {
            0 => return all,
            some => all += some,
        }
    }
}

/// An approval that is requested, approved and consumed: three events.
async fn through(service: &Service) {
    let id = service.pending().await;
    service.decide(id, Decision::Approve).await.expect("approved");
    let gate = service.require(call()).await.expect("an answer");
    assert!(matches!(gate, GateOutcome::Approved { .. }));
}

#[tokio::test]
async fn log_is_pruned_up_to_the_oldest_open_approval() {
    let service = Service::new().await;
    through(&service).await;
    service.database.move_clock("89 days 23 hours").await;
    assert_eq!(cut(&service.store).await, 0, "nothing is old");
    service.database.move_clock("91 days").await;
    let open = service.pending().await;
    service.database.move_clock("200 days").await;
    assert_eq!(cut(&service.store).await, 3);
    assert_eq!((service.database.count(FLOOR).await, service.database.count(EVENTS).await), (3, 1));
    assert_eq!(service.database.count(APPROVALS).await, 1, "the open one");

    // It expired long ago, but its event is written now, so it is recent.
    let late = service.decide(open, Decision::Approve).await;
    assert!(late.is_err());
    let newest = "SELECT max(revision) FROM approval_authority.events";
    assert_eq!(service.database.count(newest).await, 5, "the numbers go on");
    assert_eq!(cut(&service.store).await, 1, "its beginning is old, its end is not");
    assert_eq!(service.database.count(APPROVALS).await, 1, "its last event is there");
    service.database.move_clock("300 days").await;
    assert_eq!(cut(&service.store).await, 1);
    assert_eq!(service.database.count(APPROVALS).await, 0);
    service.pending().await;
    assert_eq!(service.database.count(newest).await, 6, "an empty log goes on too");
}

#[tokio::test]
async fn a_denial_is_kept_during_its_cooldown() {
    let service = Service::new().await;
    let mut asked = call();
    asked.terms.deny_cooldown = SignedDuration::from_hours(24 * 200);
    let Ok(GateOutcome::Pending { approval: held, .. }) = service.require(asked.clone()).await
    else {
        panic!("held")
    };
    service.decide(held.id(), Decision::Deny).await.expect("denied");
    service.database.move_clock("199 days").await;
    assert_eq!(cut(&service.store).await, 0);
    let again = service.require(asked).await.expect("an answer");
    assert!(matches!(again, GateOutcome::Denied { .. }), "{again:?}");
    service.database.move_clock("201 days").await;
    assert_eq!(cut(&service.store).await, 2);
    assert_eq!(service.database.count(APPROVALS).await, 0);
    let denials = "SELECT count(*) FROM approval_authority.denials WHERE namespace <> '*'";
    assert_eq!(service.database.count(denials).await, 0);
}

#[tokio::test]
async fn pruning_blocks_no_calls_and_never_runs_concurrently() {
    let service = Service::new().await;
    through(&service).await;
    service.database.move_clock("91 days").await;
    let mut other = service.database.connect().await;
    let cutting = other.transaction().await.expect("begun");
    for statement in [
        "SELECT floor_revision FROM approval_authority.logs FOR NO KEY UPDATE",
        "DELETE FROM approval_authority.events WHERE revision <= 3",
        "DELETE FROM approval_authority.approvals",
        "UPDATE approval_authority.logs SET floor_revision = 3",
    ] {
        cutting.batch_execute(statement).await.expect("as the service does");
    }
    assert_eq!(cut(&service.store).await, 0, "another is at it");
    through(&service).await;
    cutting.commit().await.expect("committed");
    assert_eq!(
        service.database.count("SELECT max(revision) FROM approval_authority.events").await,
        6
    );
}

/// A reader either continues without a gap or gets an error, wherever the log is cut.
#[tokio::test]
async fn reading_pruned_events_is_an_error() {
    let service = Service::new().await;
    for _ in 0..4 {
        through(&service).await;
    }
    let start = Position { revision: 0, tag: 0 };
    let read = service.store.events_after(&namespace(), start, 100).await.expect("whole");
    service.database.move_clock("91 days").await;
    through(&service).await;
    assert_eq!(cut(&service.store).await, 12);
    let place = |revision: usize| match revision {
        0 => start,
        _ => Position { revision: read[revision - 1].revision, tag: read[revision - 1].tag },
    };
    for before in 0..12 {
        let gone = service.store.events_after(&namespace(), place(before), 100).await;
        assert_eq!(gone.map(|events| events.len()), Err(Error::CursorExpired), "after {before}");
    }
    let rest = service.store.events_after(&namespace(), place(12), 100).await.expect("it follows");
    assert_eq!(rest.iter().map(|logged| logged.revision).collect::<Vec<_>>(), [13, 14, 15]);

    service.database.move_clock("200 days").await;
    assert_eq!(cut(&service.store).await, 3);
    let nothing = service.store.events_after(&namespace(), start, 100).await;
    assert_eq!(nothing.map(|events| events.len()), Err(Error::CursorExpired), "an empty log too");
    let last = Position { revision: rest[2].revision, tag: rest[2].tag };
    assert!(service.store.events_after(&namespace(), last, 100).await.expect("the end").is_empty());
}

async fn bookmark(
    caller: &Caller,
    after: &str,
    start: WatchStart,
) -> Result<WatchApprovalsResponse, tonic::Status> {
    let request = WatchApprovalsRequest {
        after_cursor: after.to_owned(),
        start: start.into(),
        ..Default::default()
    };
    let mut stream = caller.watch(request).await?;
    Ok(stream.message().await?.expect("a message"))
}

/// Through the wire, with the server's own retention job.
#[tokio::test]
#[ignore = "slow"]
async fn server_prunes_old_events_and_their_cursors_expire() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let begin = bookmark(&alice, "", WatchStart::Oldest).await.expect("a place").cursor;
    let asked = id(&backend.require("w1", "delete_workspace").await);
    alice.approve(&asked).await;
    assert_eq!(backend.require("w1", "delete_workspace").await.outcome(), Outcome::Approved);
    let end = bookmark(&alice, "", WatchStart::Unspecified).await.expect("a place").cursor;
    database.move_clock("91 days").await;
    // A new server runs retention at once, instead of within a minute.
    let _new_server = ServerBuilder::new(&database.url).start().await;
    database.until_none(APPROVALS).await;
    let expired = bookmark(&alice, &begin, WatchStart::Unspecified).await.expect_err("gone");
    assert_eq!(refusal(&expired), (Code::OutOfRange, "CURSOR_EXPIRED".to_owned()));
    let floor = bookmark(&alice, "", WatchStart::Oldest).await.expect("what is left").cursor;
    assert_eq!(floor, end, "the log begins where it ended");
    bookmark(&alice, &end, WatchStart::Unspecified).await.expect("nothing was missed");
    let missing = alice.get(&asked).await.expect_err("deleted");
    assert_eq!(missing.code(), Code::NotFound);
}

/// Regression: one log with a large backlog delayed retention for all others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_log_does_not_keep_others_from_being_pruned() {
    let database = Database::new().await;
    let fill = "INSERT INTO approval_authority.logs (namespace, epoch)
            SELECT unnest('{large,small}'::text[]), gen_random_uuid();
        INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context, request_hash,
            requested_by, on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest,
            create_time, state, version, expire_time)
        SELECT l.namespace, gen_random_uuid(), 'w1', 'delete_workspace', '{}', sha256(''), 'tokens:backend', '', '', 1, 1, 1,
            '', t.time, 'EXPIRED', CASE l.namespace WHEN 'large' THEN 50001 ELSE 1 END, t.time
        FROM approval_authority.logs AS l CROSS JOIN (SELECT clock_timestamp() - interval '121 days') AS t (time);
        INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state,
            verdicts, expire_time, event_time, batch_id)
        SELECT a.namespace, n, 'REVIEWED', 'w1', a.id, n, 'PENDING', '[]', a.create_time, a.create_time, gen_random_uuid()
        FROM approval_authority.approvals AS a
        CROSS JOIN LATERAL generate_series(1, CASE a.namespace WHEN 'large' THEN 50001 ELSE 1 END) AS n";
    database.execute(fill).await;
    let mut process = ServerBuilder::new(&database.url).spawn().await;
    let mut cut = Vec::new();
    while cut.len() < 3 {
        let lines = process.logs("deleted old events").await;
        let line = lines.last().expect("what was waited for").clone();
        let whose = line.split_once("namespace").expect("whose log").1.to_owned();
        cut.push(whose);
    }
    for (line, [namespace, events]) in
        cut.iter().zip([["large", "50000"], ["small", "1"], ["large", "1"]])
    {
        assert!(line.contains(namespace) && line.contains(events), "{cut:#?}");
    }
}

#[tokio::test]
async fn log_is_pruned_once_it_is_an_hour_overdue() {
    let service = Service::new().await;
    through(&service).await;
    for (clock, logs) in [("24 hours 30 minutes", 0), ("25 hours 1 minute", 1)] {
        service.database.move_clock(clock).await;
        let due = service.store.logs_to_prune(SignedDuration::from_hours(24)).await.unwrap();
        assert_eq!(due.len(), logs, "{clock}");
    }
}
