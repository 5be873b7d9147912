//! Budgets together with denials, revocations, stops, open requests and reloads.

use approval_client::proto::{
    ApprovalState, BudgetExcessCause, LiftDenialRequest, Outcome, RequireApprovalRequest,
    RevokeApprovalRequest, WithdrawApprovalRequest,
};

use super::budgets::erase_and_cut;
use crate::{
    database::Database,
    documents::recipe,
    harness::{Caller, TestServer, id},
    program::Person,
    samples::budgets::refund,
    server::{ServerBuilder, policy_text, tokens_text},
};

/// A budget of one call, and a refund that is pending because the budget was used up.
struct Scene {
    server: TestServer,
    backend: Caller,
    alice: Caller,
    pending: String,
    database: Database,
}

fn policy(window: &str) -> String {
    policy_text()
        + &recipe("Budgets").replace("max_calls = 50", "max_calls = 1").replace("24h", window)
}

fn the_refund() -> RequireApprovalRequest {
    refund("w1", 15.0)
}

impl Scene {
    async fn with_window(window: &str) -> Self {
        let database = Database::new().await;
        let server = ServerBuilder::new(&database.url).policy(&policy(window)).start().await;
        let backend = server.caller("backend").await;
        let alice = server.caller("alice").await;
        backend.ask(refund("w1", 1.0)).await.expect("allowed");
        let pending = id(&backend.ask(the_refund()).await.expect("held"));
        Self { server, backend, alice, pending, database }
    }

    /// The budget has room again, and the refund is still pending.
    async fn new() -> Self {
        let scene = Self::with_window("5m").await;
        scene.database.move_clock("6 minutes").await;
        scene
    }

    /// Why no budget allows a call. `None`: one does. Withdraws the request that it causes.
    async fn cause(
        &self,
        principal: &str,
        call: RequireApprovalRequest,
    ) -> Option<BudgetExcessCause> {
        let mut caller = self.server.caller(principal).await;
        let answer = caller.ask(call).await.expect("an answer");
        let held = answer.approval?;
        let withdraw = WithdrawApprovalRequest { approval_id: held.id, ..Default::default() };
        caller.approvals.withdraw_approval(withdraw).await.expect("it was pending");
        Some(held.budget_excess.expect("a reason").cause())
    }

    async fn assert_blocked(&self) {
        for principal in ["backend", "backend-2"] {
            assert_eq!(self.cause(principal, the_refund()).await, Some(BudgetExcessCause::Blocked));
        }
    }

    /// Stops `backend`. The stop is stored as swept, so no server ends its request by itself.
    async fn stop_without_sweep(&self) -> String {
        let swept = "ALTER TABLE approval_authority.stops ALTER is_swept SET DEFAULT true";
        self.database.connect().await.batch_execute(swept).await.expect("altered");
        self.alice.stop("w1", "tokens:backend").await.expect("stopped")
    }

    async fn assert_allowed(&self) {
        assert_eq!(self.cause("backend", the_refund()).await, None);
    }
}

#[tokio::test]
async fn denial_blocks_budgets_for_a_day_after_its_cooldown_even_if_it_is_lifted() {
    let mut scene = Scene::new().await;
    scene.alice.deny(&scene.pending).await;
    let approval_id = scene.pending.clone();
    let reason = "ask again".to_owned();
    let lift = LiftDenialRequest { approval_id, reason, ..Default::default() };
    scene.alice.approvals.lift_denial(lift).await.expect("lifted");
    scene.assert_blocked().await;
    assert_eq!(scene.cause("backend-2", refund("w1", 16.0)).await, None, "another refund");
    // The denial came after 6 minutes, and had a cooldown of 15.
    scene.database.move_clock("24 hours 12 minutes").await;
    scene.assert_blocked().await;
    scene.database.move_clock("24 hours 30 minutes").await;
    scene.assert_allowed().await;
}

#[tokio::test]
async fn block_lasts_a_whole_window_and_survives_erase_and_retention() {
    let scene = Scene::with_window("7d").await;
    scene.alice.deny(&scene.pending).await;
    erase_and_cut(&scene.database, &scene.pending, "7 days 5 minutes").await;
    scene.assert_blocked().await;
    scene.database.move_clock("7 days 30 minutes").await;
    scene.assert_allowed().await;
}

#[tokio::test]
async fn revocation_blocks_budgets_until_the_operation_runs_on_an_approval() {
    let mut scene = Scene::new().await;
    scene.alice.approve(&scene.pending).await;
    let approval_id = scene.pending.clone();
    let reason = "fraud".to_owned();
    let revoke = RevokeApprovalRequest { approval_id, reason, ..Default::default() };
    scene.alice.approvals.revoke_approval(revoke).await.expect("revoked");
    scene.assert_blocked().await;

    let again = id(&scene.backend.ask(the_refund()).await.expect("held"));
    let shown = Person::of("alice", scene.server.address).runs(&["show", &again]).await.out;
    assert!(shown.contains("does not apply"), "{shown}");
    scene.alice.approve(&again).await;
    assert_eq!(scene.backend.ask(the_refund()).await.expect("used").outcome(), Outcome::Approved);
    scene.assert_allowed().await;
}

#[tokio::test]
async fn stop_blocks_budgets_for_the_requests_that_it_ended() {
    let scene = Scene::new().await;
    let stop_id = scene.alice.stop("w1", "").await.expect("stopped");
    scene.alice.resume(&stop_id).await.expect("resumed");
    // The first call ends the request itself, unless the server has done so already.
    scene.assert_blocked().await;
    assert_eq!(scene.alice.get(&scene.pending).await.unwrap().state(), ApprovalState::Cancelled);
}

#[tokio::test]
async fn stop_blocks_budgets_for_the_unused_approvals_that_it_cancelled() {
    let scene = Scene::new().await;
    scene.alice.approve(&scene.pending).await;
    let stop_id = scene.alice.stop("w1", "").await.expect("stopped");
    scene.alice.resume(&stop_id).await.expect("resumed");
    scene.assert_blocked().await;
    let cancelled = scene.alice.get(&scene.pending).await.unwrap();
    assert_eq!(cancelled.cancellation.expect("a cause").stop_id, stop_id);
}

#[tokio::test]
async fn withdrawal_before_the_sweep_does_not_avoid_the_block_of_a_stop() {
    let mut scene = Scene::new().await;
    let stop_id = scene.stop_without_sweep().await;
    let approval_id = scene.pending.clone();
    let withdraw = WithdrawApprovalRequest { approval_id, ..Default::default() };
    scene.backend.approvals.withdraw_approval(withdraw).await.expect_err("the stop ends it");
    let ended = scene.alice.get(&scene.pending).await.unwrap();
    assert_eq!((ended.state(), &*ended.closed_by), (ApprovalState::Cancelled, "tokens:alice"));
    scene.alice.resume(&stop_id).await.expect("resumed");
    scene.assert_blocked().await;
}

#[tokio::test]
async fn stop_blocks_the_budgets_of_other_requesters_before_the_sweep() {
    let scene = Scene::new().await;
    scene.stop_without_sweep().await;
    assert_eq!(scene.cause("backend-2", the_refund()).await, Some(BudgetExcessCause::Blocked));
}

#[tokio::test]
async fn expiry_and_withdrawal_start_no_block() {
    let mut withdrawn = Scene::new().await;
    let approval_id = withdrawn.pending.clone();
    let withdraw = WithdrawApprovalRequest { approval_id, ..Default::default() };
    withdrawn.backend.approvals.withdraw_approval(withdraw).await.expect("withdrawn");
    withdrawn.assert_allowed().await;

    let expired = Scene::new().await;
    expired.database.move_clock("25 hours").await;
    expired.assert_allowed().await;
}

#[tokio::test]
async fn open_request_holds_the_operation_for_its_principal_whoever_it_acts_for() {
    let scene = Scene::new().await;
    let for_sam = || RequireApprovalRequest { on_behalf_of: "sam".to_owned(), ..the_refund() };
    assert_eq!(scene.cause("backend", for_sam()).await, Some(BudgetExcessCause::OpenRequest));
    scene.alice.approve(&scene.pending).await;
    assert_eq!(scene.cause("backend", for_sam()).await, Some(BudgetExcessCause::OpenRequest));
    assert_eq!(scene.cause("backend-2", for_sam()).await, None, "it has a budget of its own");
}

#[tokio::test]
async fn key_is_replayed_after_a_reload_has_removed_its_budget() {
    let scene = Scene::new().await;
    let keyed = RequireApprovalRequest { idempotency_key: "k".to_owned(), ..refund("w2", 5.0) };
    let ask = async || scene.backend.ask(keyed.clone()).await.expect("an answer");
    assert_eq!(ask().await.outcome(), Outcome::NotRequired);
    scene.server.reload(&(policy_text() + "\n[actions.refund]\n"), &tokens_text()).await;
    // Without and with a pending request for the same, which a lookup alone would join.
    for _ in 0..2 {
        let repeated = ask().await;
        assert_eq!((repeated.outcome(), repeated.replayed), (Outcome::NotRequired, true));
        scene.backend.ask(refund("w2", 5.0)).await.expect("held");
    }
}

#[tokio::test]
async fn polling_with_a_key_for_an_operation_with_a_budget_takes_no_lock() {
    let scene = Scene::new().await;
    let owner = scene.database.connect().await;
    let lock = "BEGIN; SELECT namespace FROM approval_authority.log_locks FOR UPDATE";
    owner.batch_execute(lock).await.expect("locked");
    let keyed = RequireApprovalRequest { idempotency_key: "k".to_owned(), ..the_refund() };
    assert_eq!(id(&scene.backend.ask(keyed).await.expect("joined")), scene.pending);
}
