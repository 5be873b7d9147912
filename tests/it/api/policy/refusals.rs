//! Operations that the policy refuses, and the limit of pending requests.

use approval_client::proto::{ApprovalState, Outcome, RequireApprovalRequest};
use futures_util::future::join_all;

use crate::{
    fixture::Fixture,
    harness::{Caller, id, refusal, request},
    program::Person,
    requests::{with_key, with_wait},
    server::{policy_text, tokens_text},
};

const REFUSAL: &str = r#"
[[actions.delete_workspace.refuse]]
when = "workspace != 'sandbox'"
reason = "only sandboxes"
"#;

async fn outcome(caller: &Caller, call: RequireApprovalRequest) -> String {
    match caller.ask(call).await {
        Ok(answer) => answer.outcome().as_str_name().to_owned(),
        Err(status) => refusal(&status).1,
    }
}

#[tokio::test]
async fn new_refusal_overrides_approvals_and_replays() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let delete = |workspace| request(workspace, "delete_workspace");
    let attempt = with_key("attempt", delete("w1"));
    alice.approve(&id(&backend.require("w1", "delete_workspace").await)).await;
    assert_eq!(outcome(&backend, attempt.clone()).await, "OUTCOME_APPROVED");
    let unused = id(&backend.require("w2", "delete_workspace").await);
    alice.approve(&unused).await;
    backend.require("w3", "delete_workspace").await;

    server.reload(&(policy_text() + REFUSAL), &tokens_text()).await;
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("new.toml");
    std::fs::write(&file, policy_text() + REFUSAL).unwrap();
    let compare = ["policy", "compare", file.to_str().expect("UTF-8")];
    let compared = Person::of("alice", server.address).runs(&compare).await.out;
    assert_eq!(compared.matches("refused: only sandboxes").count(), 3, "{compared}");
    let events = "SELECT count(*) FROM approval_authority.events";
    let before = database.count(events).await;
    let named = RequireApprovalRequest { approval_id: unused.clone(), ..delete("w2") };
    let waiting = with_wait(20, delete("w3"));
    for call in [delete("w2"), named, delete("w3"), waiting, delete("w4")] {
        let status = backend.ask(call).await.expect_err("refused");
        assert_eq!(refusal(&status).1, "REFUSED_BY_POLICY");
        assert_eq!(status.message(), "refused by the policy: only sandboxes");
    }
    assert_eq!(outcome(&backend, attempt).await, "REFUSED_AFTER_USE");
    assert_eq!(database.count(events).await, before);
    assert_eq!(alice.state(&unused).await, ApprovalState::Approved);
    assert_eq!(backend.require("sandbox", "delete_workspace").await.outcome(), Outcome::Pending);
}

#[tokio::test]
async fn max_pending_counts_each_listed_action_and_all_unlisted_ones_together() {
    let policy = policy_text()
        .replace("max_pending = 100", "max_pending = 2")
        .replace("unlisted_actions = \"allow\"", "unlisted_actions = \"gate\"");
    let Fixture { backend, .. } = Fixture::with_policy(&policy).await;
    let actions = ["secret_write", "a", "secret_write", "b", "secret_write", "c"];
    // One by one, the database counts. Together, the batch does.
    for (workspace, batch_size) in [("w1", 1), ("w2", actions.len())] {
        let calls: Vec<_> = actions.iter().enumerate().collect();
        let mut pending = Vec::new();
        for batch in calls.chunks(batch_size) {
            let batch = batch.iter().map(|(number, action)| {
                let mut call = request(workspace, action);
                call.on_behalf_of = format!("agent-{number}");
                outcome(&backend, call)
            });
            pending.extend(join_all(batch).await.iter().map(|one| one == "OUTCOME_PENDING"));
        }
        for first in [0, 1] {
            let count =
                pending[first..].iter().step_by(2).filter(|is_pending| **is_pending).count();
            assert_eq!(count, 2, "{pending:?}");
        }
        assert_eq!(outcome(&backend, request(workspace, "d")).await, "TOO_MANY_PENDING");
        let deletion = request(workspace, "delete_workspace");
        assert_eq!(outcome(&backend, deletion).await, "OUTCOME_PENDING");
    }
}
