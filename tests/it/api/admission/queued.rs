//! A large call queues again after it has read the tree, and must not miss what changes meanwhile.

use std::pin::pin;

use approval_client::proto::Outcome;
use approval_engine::turns::Class::Write;

use super::AliceTurns;
use crate::{
    fixture::Fixture,
    harness::{binding, refusal},
    requests::large_request,
    server::policy_text,
};

/// Alice is a requester in `team`, but not in `other`.
async fn start(policy: &str) -> (Fixture, AliceTurns) {
    let policy = policy_text() + policy + &binding("requester", "alice", "workspaces = ['team']");
    let fixture = Fixture::with_policy(&policy).await;
    for root in ["team", "other"] {
        fixture.admin.put_workspace(root, "").await.unwrap();
    }

    let turns = AliceTurns(fixture.server.service().await);
    (fixture, turns)
}

#[tokio::test]
async fn queued_call_loses_its_exemption_after_a_move() {
    let (Fixture { alice, admin, .. }, turns) = start("").await;
    for (parent, expected) in
        [("team", Ok(Outcome::NotRequired)), ("other", Err("ROLE_MISSING".to_owned()))]
    {
        admin.put_workspace("w1", "team").await.unwrap();
        let mut held = turns.hold(&[Write]).await;
        let mut call = pin!(alice.ask(large_request("w1", "unlisted", 10_000)));
        turns.assert_waits("parsing", &mut call).await;
        turns.lend(Write, &mut held).await;
        turns.assert_waits("the policy", &mut call).await;

        admin.put_workspace("w1", parent).await.unwrap();
        drop(held);
        let outcome = call.await.map(|answer| answer.outcome());
        assert_eq!(outcome.map_err(|status| refusal(&status).1), expected, "{parent}");
    }
}
