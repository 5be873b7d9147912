//! A caller waits behind itself, at every entrance. These tests take Alice's turns themselves, and
//! count the calls that wait for one.

use std::{fmt::Debug, pin::pin, sync::Arc};

use approval_limits::{Limit, Permit, Share};
use approval_service::{rpc::ApprovalService, transport::limits::Limits};
use test_support::{
    fixture::Fixture,
    harness::binding,
    poll::eventually,
    server::{LIMITS, policy_text},
    service::principal,
};

mod calls;
mod pages;
mod queued;
mod queued_reads;
mod refusals;
mod starts;
mod timeouts;

const TURN_LIMITS: [Limit; 6] = [
    Limit::Reads,
    Limit::LargeRequests,
    Limit::StreamStarts,
    Limit::LargeEvents,
    Limit::Pages,
    Limit::StopPages,
];

/// A server with an inbox, on which Alice and Bob have every role.
async fn start() -> (Fixture, AliceTurns) {
    start_with(LIMITS).await
}

async fn start_with(limits: Limits) -> (Fixture, AliceTurns) {
    let mut policy = policy_text();
    for subject in ["alice", "bob"] {
        for role in ["requester", "admin"] {
            policy += &binding(role, subject, "namespaces = ['*']\nworkspaces = ['*']");
        }
    }

    let fixture = Fixture::start_with(|server| server.policy(&policy).limits(limits).inbox()).await;
    let turns = AliceTurns(fixture.server.service().await);
    (fixture, turns)
}

struct AliceTurns(Arc<ApprovalService>);

impl AliceTurns {
    fn queue(&self, limit: Limit) -> Share {
        self.0.limiter().share(limit, principal("alice"))
    }

    /// Takes all turns of some limits. Fails if one of them is never given back.
    async fn hold(&self, limits: &[Limit]) -> Vec<Permit> {
        let mut held = Vec::new();
        for &limit in limits {
            let queue = self.queue(limit);
            let share = limit.size(self.0.limiter().capacity()).share;
            eventually("the whole share is back", async || queue.available() == share).await;
            for _ in 0..share {
                held.push(queue.turn().await);
            }
        }
        held
    }

    async fn until_waiting(&self, count: usize) {
        let what = format!("{count} calls wait for a turn");
        eventually(&what, async || self.0.limiter().waiting() == count).await;
    }

    /// Runs a call until it waits for a turn.
    async fn assert_waits(&self, name: &str, call: impl Future<Output: Debug>) {
        tokio::select! {
            answer = call => panic!("{name} took no turn: {answer:?}"),
            () = self.until_waiting(1) => {}
        }
    }

    /// Lets the call that is waiting have one turn, and takes that turn back.
    async fn lend(&self, limit: Limit, held: &mut Vec<Permit>) {
        let queue = self.queue(limit);
        let (turn, ()) = tokio::join!(queue.turn(), async { drop(held.pop()) });
        held.push(turn);
    }

    /// Checks one row of the matrix. `call` makes the call as a subject, and panics unless it is
    /// served. `limit` is `None` if it needs no turn.
    async fn check(&self, name: &str, limit: Option<Limit>, call: impl AsyncFn(&'static str)) {
        let others: Vec<_> =
            TURN_LIMITS.into_iter().filter(|other| Some(*other) != limit).collect();
        let _other_turns = self.hold(&others).await;
        let Some(limit) = limit else { return call("alice").await };
        let held = self.hold(&[limit]).await;

        // The first call hangs up while it waits.
        self.assert_waits(name, call("alice")).await;
        self.until_waiting(0).await;

        let mut second = pin!(call("alice"));
        self.assert_waits(name, &mut second).await;
        call("bob").await;
        self.assert_waits(name, &mut second).await;

        drop(held);
        second.await;
        self.hold(&[limit]).await;
    }
}
