//! Budgets together with denials, revocations, stops, open requests and reloads.

use approval_client::proto::{ApprovalState, BudgetExcessCause, Outcome, RequireApprovalRequest};
use test_support::{
    database::Database,
    documents::recipe,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, TestServer, assert_error},
    program::Person,
    requests::{for_person, with_key},
    samples::budgets::refund,
    server::{policy_text, tokens_text},
};
use tonic::Code;

use super::budgets::erase_and_cut;

/// A budget of one call, and a refund that is pending because the budget was used up.
struct SpentBudget {
    server: TestServer,
    backend: Caller,
    alice: Caller,
    pending: String,
    database: Database,
}

fn policy(window: &str) -> String {
    policy_text()
        + &recipe("Budgets")
            .set("actions.refund.cases.0.budget.max_calls", 1)
            .set("actions.refund.cases.0.budget.window", window)
}

fn the_refund() -> RequireApprovalRequest {
    refund("w1", 15.0)
}

impl SpentBudget {
    async fn with_window(window: &str) -> Self {
        let Fixture { database, server, backend, alice, .. } =
            Fixture::with_policy(&policy(window)).await;
        backend.require_not_gated(refund("w1", 1.0)).await;
        let pending = backend.require_pending(the_refund()).await.id;
        Self { server, backend, alice, pending, database }
    }

    /// The budget has room again, and the refund is still pending.
    async fn new() -> Self {
        let budget = Self::with_window("5m").await;
        budget.database.set_clock_offset("6 minutes").await;
        budget
    }

    /// Why no budget allows a call. `None`: one does. Withdraws the request that it causes.
    async fn cause(
        &self,
        principal: &str,
        call: RequireApprovalRequest,
    ) -> Option<BudgetExcessCause> {
        let caller = self.server.caller(principal).await;
        let answer = caller.ask(call).await.unwrap();
        let held = answer.approval?;
        caller.withdraw(&held.id).await.unwrap();
        Some(held.budget_excess.unwrap().cause())
    }

    async fn assert_blocked(&self) {
        for principal in ["backend", "backend-2"] {
            assert_eq!(self.cause(principal, the_refund()).await, Some(BudgetExcessCause::Blocked));
        }
    }

    /// Stops `backend`. The stop is stored as swept, so no server ends its request by itself.
    async fn stop_without_sweep(&self) -> String {
        let swept = "ALTER TABLE approval_authority.stops ALTER is_swept SET DEFAULT true";
        self.database.execute(swept).await;
        self.alice.stop("w1", "tokens:backend").await.unwrap()
    }

    async fn assert_allowed(&self) {
        assert_eq!(self.cause("backend", the_refund()).await, None);
    }
}

#[tokio::test]
async fn denial_blocks_budgets_for_a_day_after_its_cooldown_even_if_it_is_lifted() {
    let budget = SpentBudget::new().await;
    budget.alice.deny(&budget.pending).await;
    budget.alice.lift(&budget.pending).await.unwrap();
    budget.assert_blocked().await;
    assert_eq!(budget.cause("backend-2", refund("w1", 16.0)).await, None, "another refund");
    // The denial came after 6 minutes, and had a cooldown of 15.
    budget.database.set_clock_offset("24 hours 12 minutes").await;
    budget.assert_blocked().await;
    budget.database.set_clock_offset("24 hours 30 minutes").await;
    budget.assert_allowed().await;
}

#[tokio::test]
async fn block_lasts_a_whole_window_and_survives_erase_and_retention() {
    let budget = SpentBudget::with_window("7d").await;
    budget.alice.deny(&budget.pending).await;
    erase_and_cut(&budget.database, &budget.pending, "7 days 5 minutes").await;
    budget.assert_blocked().await;
    budget.database.set_clock_offset("7 days 30 minutes").await;
    budget.assert_allowed().await;
}

#[tokio::test]
async fn revocation_blocks_budgets_until_the_operation_runs_on_an_approval() {
    let budget = SpentBudget::new().await;
    budget.alice.approve(&budget.pending).await;
    budget.alice.revoke(&budget.pending, "fraud").await.unwrap();
    budget.assert_blocked().await;

    let again = budget.backend.require_pending(the_refund()).await.id;
    let shown = Person::of("alice", budget.server.address).runs(&["show", &again]).await.out;
    assert!(shown.contains("does not apply"), "{shown}");
    budget.alice.approve(&again).await;
    assert_eq!(budget.backend.ask(the_refund()).await.unwrap().outcome(), Outcome::Approved);
    budget.assert_allowed().await;
}

#[tokio::test]
async fn stop_blocks_budgets_for_the_requests_that_it_ended() {
    let budget = SpentBudget::new().await;
    let stop_id = budget.alice.stop("w1", "").await.unwrap();
    budget.alice.resume(&stop_id).await.unwrap();
    // The first call ends the request itself, unless the server has done so already.
    budget.assert_blocked().await;
    assert_eq!(budget.alice.state(&budget.pending).await, ApprovalState::Cancelled);
}

#[tokio::test]
async fn stop_blocks_budgets_for_the_unused_approvals_that_it_cancelled() {
    let budget = SpentBudget::new().await;
    budget.alice.approve(&budget.pending).await;
    let stop_id = budget.alice.stop("w1", "").await.unwrap();
    budget.alice.resume(&stop_id).await.unwrap();
    budget.assert_blocked().await;
    let cancelled = budget.alice.get(&budget.pending).await.unwrap();
    assert_eq!(cancelled.cancellation.unwrap().stop_id, stop_id);
}

#[tokio::test]
async fn withdrawal_before_the_sweep_does_not_avoid_the_block_of_a_stop() {
    let budget = SpentBudget::new().await;
    let stop_id = budget.stop_without_sweep().await;
    budget.backend.withdraw(&budget.pending).await.expect_err("the stop ends it");
    let ended = budget.alice.get(&budget.pending).await.unwrap();
    assert_eq!(ended.state(), ApprovalState::Cancelled);
    assert_eq!(ended.closed_by, "tokens:alice");
    budget.alice.resume(&stop_id).await.unwrap();
    budget.assert_blocked().await;
}

#[tokio::test]
async fn stop_blocks_the_budgets_of_other_requesters_before_the_sweep() {
    let budget = SpentBudget::new().await;
    budget.stop_without_sweep().await;
    assert_eq!(budget.cause("backend-2", the_refund()).await, Some(BudgetExcessCause::Blocked));
}

#[tokio::test]
async fn expiry_and_withdrawal_start_no_block() {
    let withdrawn = SpentBudget::new().await;
    withdrawn.backend.withdraw(&withdrawn.pending).await.unwrap();
    withdrawn.assert_allowed().await;

    let expired = SpentBudget::new().await;
    expired.database.set_clock_offset("25 hours").await;
    expired.assert_allowed().await;
}

#[tokio::test]
async fn open_request_holds_the_operation_for_its_principal_whoever_it_acts_for() {
    let budget = SpentBudget::new().await;
    let for_sam = || for_person("sam", the_refund());
    assert_eq!(budget.cause("backend", for_sam()).await, Some(BudgetExcessCause::OpenRequest));
    budget.alice.approve(&budget.pending).await;
    assert_eq!(budget.cause("backend", for_sam()).await, Some(BudgetExcessCause::OpenRequest));
    assert_eq!(budget.cause("backend-2", for_sam()).await, None, "it has a budget of its own");
}

#[tokio::test]
async fn key_is_replayed_after_a_reload_has_removed_its_budget() {
    let budget = SpentBudget::new().await;
    let keyed = with_key("k", refund("w2", 5.0));
    let ask = async || budget.backend.ask(keyed.clone()).await.unwrap();
    assert_eq!(ask().await.outcome(), Outcome::NotRequired);
    let no_budget = policy_text().add_key("actions.refund", inline("{}"));
    budget.server.reload(&no_budget, &tokens_text()).await;
    // Without and with a pending request for the same, which a lookup alone would join.
    for _ in 0..2 {
        let repeated = ask().await;
        assert_eq!(repeated.outcome(), Outcome::NotRequired);
        assert!(repeated.replayed);
        budget.backend.require_pending(refund("w2", 5.0)).await;
    }
}

#[tokio::test]
async fn polling_with_a_key_for_an_operation_with_a_budget_takes_no_lock() {
    let budget = SpentBudget::new().await;
    let owner = budget.database.connect().await;
    let lock = "BEGIN; SELECT namespace FROM approval_authority.log_locks FOR UPDATE";
    owner.batch_execute(lock).await.unwrap();
    let keyed = with_key("k", the_refund());
    assert_eq!(budget.backend.require_pending(keyed).await.id, budget.pending);
}

#[tokio::test]
async fn stop_ends_the_keys_of_budget_uses_after_the_clock_has_gone_back() {
    let Fixture { database, backend, alice, .. } =
        Fixture::with_policy(&(policy_text() + &recipe("Budgets"))).await;
    let before = with_key("before", refund("w1", 1.0));
    let after = with_key("after", refund("w1", 2.0));
    backend.ask(before.clone()).await.unwrap();
    database.set_clock_offset("-5 minutes").await;
    backend.ask(after.clone()).await.unwrap();
    alice.resume(&alice.stop("", "").await.unwrap()).await.unwrap();
    for retry in [before, after] {
        assert_error(backend.ask(retry).await, Code::FailedPrecondition, "STOPPED_AFTER_USE");
    }
}

#[tokio::test]
async fn forged_budget_uses_neither_prevent_nor_postdate_a_stop() {
    for time in ["'infinity'", "'-infinity'", "'200000-01-01'", "now() + interval '1 year'"] {
        let Fixture { database, alice, .. } = Fixture::new().await;

        let forge = format!(
            "INSERT INTO approval_authority.budget_uses (namespace, revision, id, workspace_id,
                principal, budget, amount, use_time, end_time, request_hash, total_amount, total_calls)
            SELECT 'default', n, gen_random_uuid(), 'w1', 'tokens:backend', 'b', 0, {time},
                'infinity', sha256(''), 0, n
            FROM generate_series(1, 200) AS n"
        );
        database.execute(&forge).await;

        alice.stop("", "").await.unwrap();

        let current = "SELECT count(*) FROM approval_authority.stops
            WHERE stop_time BETWEEN now() - interval '1 hour' AND now()";
        assert_eq!(database.count(current).await, 1, "{time}");
    }
}
