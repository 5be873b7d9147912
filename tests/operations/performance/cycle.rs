//! Counts the round trips to the database that the steps of a cycle wait for. A batch takes two.

use approval_client::proto::{OperationResult, Outcome};
use test_support::{
    database::Database,
    harness::{Caller, TestServer},
    relay::{Relay, Trace},
    requests::delete_workspace,
    server::ServerBuilder,
    waiting::join_and_wait,
};

use super::BACKGROUND_STATEMENTS;

/// A trace can count too much, but never too little, so the best of these attempts is exact.
const MAX_ATTEMPTS: usize = 50;

/// A server that reaches its database through a relay.
struct Site {
    server: TestServer,
    relay: Relay,
    backend: Caller,
    alice: Caller,
}

impl Site {
    async fn start() -> Self {
        let database = Database::new().await;
        let relay = Relay::to_database(&database.url).await;
        let server = ServerBuilder::new(&relay.url).start().await;
        let backend = server.caller("backend").await;
        let alice = server.caller("alice").await;
        Self { server, relay, backend, alice }
    }

    async fn trace(&self, work: impl Future) -> Trace {
        self.relay.trace(&BACKGROUND_STATEMENTS, async { drop(work.await) }).await
    }
}

/// Repeats an attempt until it takes the `expected` round trips, and returns that attempt's trace.
async fn assert_round_trips(expected: usize, attempt: impl AsyncFn() -> Trace) -> Trace {
    let mut counts = Vec::new();
    for _ in 0..MAX_ATTEMPTS {
        let trace = attempt().await;
        if trace.round_trips == expected {
            return trace;
        }
        counts.push(trace.round_trips);
    }
    panic!("no attempt took {expected} round trips: {counts:?}");
}

fn has_run(trace: &Trace, label: &str) -> bool {
    trace.statements.iter().any(|statement| statement == label)
}

#[tokio::test]
async fn report_takes_only_its_batch_and_does_not_read_the_tree() {
    let site = Site::start().await;

    let trace = assert_round_trips(2, async || {
        let id = site.backend.obtain_approval(&site.alice, delete_workspace("w1")).await;
        site.backend.require_approved(delete_workspace("w1")).await;
        let report = site.backend.report(&id, OperationResult::Succeeded, "");
        site.trace(async { report.await.unwrap() }).await
    })
    .await;

    assert!(!has_run(&trace, "placements_of_approvals"), "{:?}", trace.statements);
}

/// The feed cannot read any event, so only the verdict itself can wake the call.
#[tokio::test]
async fn waiting_call_takes_only_its_batch_after_a_verdict_on_its_server() {
    let site = Site::start().await;
    site.relay.hold_statement("read_pages");

    let trace = assert_round_trips(2 + 2, async || {
        let id = site.backend.require_pending(delete_workspace("w1")).await.id;
        let call = join_and_wait(&site.backend, &id, delete_workspace("w1")).await;

        site.trace(async {
            site.alice.approve(&id).await;
            assert_eq!(call.await.unwrap().unwrap().outcome(), Outcome::Approved);
        })
        .await
    })
    .await;

    let locks = trace.statements.iter().filter(|statement| *statement == "lock_logs").count();
    assert_eq!(locks, 2, "the verdict and the use each lock the log: {:?}", trace.statements);
}

/// Only the approver of an ancestor needs a read of the tree, which concurrent calls share.
#[tokio::test]
async fn approver_of_a_subtree_does_not_read_the_approval_before_the_batch() {
    let site = Site::start().await;
    site.server.caller("admin").await.put_tree(&[("tree", ""), ("branch", "tree")]).await;
    let lead = site.server.caller("tree-approver").await;

    for (workspace, expected) in [("tree", 2), ("branch", 3)] {
        let trace = assert_round_trips(expected, async || {
            let id = site.backend.require_pending(delete_workspace(workspace)).await.id;
            let trace = site.trace(lead.approve(&id)).await;
            site.backend.require_approved(delete_workspace(workspace)).await;
            trace
        })
        .await;

        assert!(!has_run(&trace, "read_approvals"), "{workspace}: {:?}", trace.statements);
    }
}
