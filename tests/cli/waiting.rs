//! `require --wait`.

use std::process::Stdio;

use approval_client::proto::{
    ApprovalState, Bookmark, Outcome, WatchApprovalsRequest, WatchApprovalsResponse,
    watch_approvals_response::Message,
};
use test_support::{
    database::Database,
    fake::{Fake, approved_response},
    fixture::Fixture,
    poll::eventually,
    port::unused_address,
    program::Person,
    relay::Relay,
    server::ServerBuilder,
};
use tokio::io::{AsyncBufReadExt, BufReader};
use tonic::Status;

const ASK: [&str; 5] = ["require", "w1", "delete_workspace", "--wait", "30m"];

/// A stream that wakes its subscriber at once.
fn one_bookmark(_: &WatchApprovalsRequest) -> (Vec<WatchApprovalsResponse>, Status) {
    let message = Some(Message::Bookmark(Bookmark::default()));
    (vec![WatchApprovalsResponse { message, cursor: "c1".to_owned() }], Status::ok(""))
}

#[tokio::test]
async fn long_wait_ends_with_its_own_request() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let backend = Person::of("backend", server.address);

    let mut job = backend.types(&ASK);
    job.shows("waiting: ").await;
    let id = alice.newest().await.id;
    let withdrawn = backend.runs(&["withdraw", &id, "--reason", "cancelled"]).await;
    assert_eq!(withdrawn.code, Some(0), "{withdrawn:?}");
    let (code, screen) = job.ends().await;
    assert!(code == Some(6) && screen.contains("is now withdrawn"), "{code:?}: {screen}");

    let timed_out = backend.runs(&["require", "w1", "delete_workspace", "--wait", "1s"]).await;
    assert_eq!(timed_out.code, Some(3), "{timed_out:?}");

    let mut jobs = [backend.types(&ASK), backend.types(&ASK)];
    for job in &mut jobs {
        job.shows("waiting: ").await;
    }
    alice.approve(&alice.newest().await.id).await;
    let [one, other] = jobs;
    let mut codes = [one.ends().await.0, other.ends().await.0];
    codes.sort();
    assert_eq!(codes, [Some(0), Some(6)], "one approval allows one job");

    let mut job = backend.types(&ASK);
    job.shows("waiting: ").await;
    let stop = Person::of("alice", server.address).runs(&["stop", "--reason", "incident"]).await;
    assert_eq!(stop.code, Some(0), "{stop:?}");
    // The stop refuses the call, unless it has already cancelled the request.
    let (code, screen) = job.ends().await;
    assert!(matches!(code, Some(5 | 6)), "{code:?}: {screen}");
}

#[tokio::test]
async fn waiting_job_and_its_rerun_print_the_approvers_question() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let backend = Person::of("backend", server.address);
    let question = "An approver asked for a change: \"Dump it first\". Change the call,";
    let mut job = backend.types(&ASK);
    job.shows("waiting: ").await;

    alice.ask_for_change(&alice.newest().await.id, "Dump it first").await;
    let (code, screen) = job.ends().await;
    assert!(code == Some(5) && screen.contains(question), "{code:?}: {screen}");
    assert!(screen.contains("sent back: ") && !screen.contains("denied"), "{screen}");

    let rerun = backend.runs(&["require", "w1", "delete_workspace", "--wait", "1s"]).await;
    let withdraw = format!("run `approvalctl withdraw {}`", alice.newest().await.id);
    assert!(rerun.out.contains(question) && rerun.out.contains(&withdraw), "{rerun:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn long_wait_survives_outages_before_and_after_its_request() {
    let database = Database::new().await;
    let address = unused_address();
    let listen = address.to_string();
    let variables = [("APPROVAL_AUTHORITY_SERVER__LISTEN", listen.as_str())];
    let serve = || ServerBuilder::new(&database.url).variables(&variables).spawn();
    let backend = Person::of("backend", address);
    let mut job = backend.types(&ASK);
    job.shows("retrying: ").await;
    let mut crashing = serve().await;
    job.shows("waiting: ").await;
    crashing.child.kill().await.unwrap();

    let server = serve().await;
    let alice = server.caller("alice").await;
    alice.approve(&alice.newest().await.id).await;
    let (code, screen) = job.ends().await;
    assert_eq!(code, Some(0), "{screen}");
    let all = alice.listed().await;
    assert_eq!(all.iter().map(|one| one.state()).collect::<Vec<_>>(), [ApprovalState::Consumed]);
}

#[tokio::test]
async fn long_wait_spans_calls_with_one_key_and_one_approval() {
    let mut calls = 0;
    let fake = Fake::with_streams(
        move |asked| {
            calls += 1;
            let mut response = approved_response(asked);
            let approval = response.approval.as_mut().unwrap();
            let wait_seconds = asked.wait.map_or(0, |wait| wait.seconds);
            if calls > 1 && (asked.approval_id != approval.id || wait_seconds > 0) {
                return Err(Status::invalid_argument("it must name its approval, and not wait"));
            }
            match calls {
                1 | 2 => {
                    approval.set_state(ApprovalState::Pending);
                    response.set_outcome(Outcome::Pending);
                    Ok(response)
                }
                3 => Err(Status::internal("an outage")),
                _ => Ok(response),
            }
        },
        one_bookmark,
    );
    let fake = fake.await;

    let ran = Person::of("backend", fake.address).runs(&ASK).await;

    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(fake.keys(), vec![fake.keys()[0].clone(); 4]);
}

#[tokio::test]
async fn long_wait_pauses_between_calls_if_it_cannot_read_the_approval() {
    let fake = Fake::with_streams(
        |asked| {
            let mut response = approved_response(asked);
            response.approval.as_mut().unwrap().set_state(ApprovalState::Pending);
            response.set_outcome(Outcome::Pending);
            Ok(response)
        },
        one_bookmark,
    );
    let fake = fake.await;
    let backend = Person::of("backend", fake.address);

    let ran = backend.runs(&["require", "w1", "delete_workspace", "--wait", "2s"]).await;

    assert_eq!(ran.code, Some(3), "{ran:?}");
    let calls = fake.keys().len();
    assert!(calls <= 4, "one creates the request, and then one a second, but there were {calls}");
}

#[tokio::test]
#[ignore = "slow"]
async fn long_wait_prints_a_line_each_minute() {
    let Fixture { server, .. } = Fixture::new().await;

    let mut jobs = Vec::new();
    for address in [server.address, unused_address()] {
        for (name, argv) in [("require", &[][..]), ("run", &["--", "true"])] {
            let backend = Person::of("backend", address);
            let mut command = backend.command(&[name, "w1", "delete_workspace", "--wait", "3m"]);
            command.args(argv).stdin(Stdio::null()).stderr(Stdio::piped());
            jobs.push((command.spawn().unwrap(), backend));
        }
    }

    for (job, _) in &mut jobs {
        let mut lines = BufReader::new(job.stderr.take().unwrap()).lines();
        lines.next_line().await.unwrap().expect("the request or the outage");
        for expected in ["still waiting after 1 min", "still waiting after 2 min"] {
            assert_eq!(lines.next_line().await.unwrap().as_deref(), Some(expected));
        }
    }
}

#[tokio::test]
async fn long_wait_does_not_read_its_approval_for_the_events_of_others() {
    const READ: &str = "placements_of_approvals";
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let relay = Relay::to_database(&database.url).await;
    let server = ServerBuilder::new(&relay.url).start().await;

    let person = Person::of("backend", server.address);
    let mut job = person.types(&ASK);
    job.shows("waiting: ").await;
    let id = alice.newest().await.id;
    eventually("the stream is open", async || relay.runs_of(READ) > 0).await;

    for number in 0..40 {
        backend.require(&format!("other-{number}"), "delete_workspace").await;
    }
    alice.approve(&id).await;
    assert_eq!(job.ends().await.0, Some(0));

    // The job also polls every five seconds.
    assert!(relay.runs_of(READ) < 15, "{} reads", relay.runs_of(READ));
}
