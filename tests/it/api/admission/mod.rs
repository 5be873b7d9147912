//! A caller waits behind itself, at every entrance. These tests take Alice's turns themselves, and
//! count the calls that wait for one.

use std::{fmt::Debug, pin::pin, sync::Arc};

use approval_engine::turns::{Class, Turn, TurnQueue, Turns};
use approval_service::rpc::ApprovalService;

use crate::{
    fixture::Fixture, harness::binding, poll::eventually, server::policy_text, service::principal,
};

mod calls;
mod pages;
mod queued;
mod queued_reads;
mod starts;
mod timeouts;

const CLASSES: [Class; 5] =
    [Class::Read, Class::Write, Class::Start, Class::Stream, Class::Emergency];

/// A server with an inbox, on which Alice and Bob have every role.
async fn start() -> (Fixture, AliceTurns) {
    let mut policy = policy_text();
    for subject in ["alice", "bob"] {
        for role in ["requester", "admin"] {
            policy += &binding(role, subject, "namespaces = ['*']\nworkspaces = ['*']");
        }
    }

    let fixture = Fixture::start_with(|server| server.policy(&policy).inbox()).await;
    let turns = AliceTurns(fixture.server.service().await);
    (fixture, turns)
}

struct AliceTurns(Arc<ApprovalService>);

impl AliceTurns {
    fn queue(&self, class: Class) -> TurnQueue {
        self.0.turns().queue(&principal("alice"), class)
    }

    /// Takes all turns of some classes. Fails if one of them is never given back.
    async fn hold(&self, classes: &[Class]) -> Vec<Turn> {
        let mut held = Vec::new();
        for &class in classes {
            let queue = self.queue(class);
            let share = Turns::default().queue(&principal("alice"), class).free_turns();
            eventually("the whole share is back", async || queue.free_turns() == share).await;
            for _ in 0..share {
                held.push(queue.turn().await);
            }
        }
        held
    }

    async fn until_waiting(&self, count: usize) {
        let what = format!("{count} calls wait for a turn");
        eventually(&what, async || self.0.turns().waiting() == count).await;
    }

    /// Runs a call until it waits for a turn.
    async fn assert_waits(&self, name: &str, call: impl Future<Output: Debug>) {
        tokio::select! {
            answer = call => panic!("{name} took no turn: {answer:?}"),
            () = self.until_waiting(1) => {}
        }
    }

    /// Lets the call that is waiting have one turn, and takes that turn back.
    async fn lend(&self, class: Class, held: &mut Vec<Turn>) {
        let queue = self.queue(class);
        let (turn, ()) = tokio::join!(queue.turn(), async { drop(held.pop()) });
        held.push(turn);
    }

    /// Checks one row of the matrix. `call` makes the call as a subject, and panics unless it is
    /// served. `class` is `None` if it needs no turn.
    async fn check(&self, name: &str, class: Option<Class>, call: impl AsyncFn(&'static str)) {
        let others: Vec<_> = CLASSES.into_iter().filter(|other| Some(*other) != class).collect();
        let _other_turns = self.hold(&others).await;
        let Some(class) = class else { return call("alice").await };
        let held = self.hold(&[class]).await;

        // The first call hangs up while it waits.
        self.assert_waits(name, call("alice")).await;
        self.until_waiting(0).await;

        let mut second = pin!(call("alice"));
        self.assert_waits(name, &mut second).await;
        call("bob").await;
        self.assert_waits(name, &mut second).await;

        drop(held);
        second.await;
        self.hold(&[class]).await;
    }
}
