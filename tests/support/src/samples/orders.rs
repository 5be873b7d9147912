//! Refunds of orders, with a budget and a series.

use approval_client::proto::{
    BudgetUse, BudgetUses, ListApprovalsRequest, Outcome, RequireApprovalRequest,
};
use serde_json::json;

use crate::{
    fixture::Fixture,
    harness::{Caller, request_with},
    requests::{for_person, with_reason},
    server::policy_text,
};

/// Refunds of up to 20 need no approval, until they add up to 50.
pub const REFUNDS: &str = r#"
[actions.refund]
title = "Refund order {order} in {workspace}"
fields = { amount = "number", order = "string" }
series_key = ["order"]

[[actions.refund.cases]]
when = "context.amount <= 20"
extra_fields = ["order"]
allow = true
budget = { name = "refunds", sum = "amount", max_sum = 50, window = "30d" }
"#;

pub fn refund(workspace: &str, order: &str, amount: u32) -> RequireApprovalRequest {
    for_person(
        "sam",
        with_reason(
            "arrived broken",
            request_with(workspace, "refund", json!({ "order": order, "amount": amount })),
        ),
    )
}

pub async fn use_budget(backend: &Caller, request: RequireApprovalRequest) {
    let response = backend.ask(request).await.unwrap();
    assert_eq!(response.outcome(), Outcome::NotRequired);
    assert_eq!(response.approval, None);
}

/// Newest first.
pub async fn uses(caller: &Caller) -> Vec<BudgetUse> {
    let request =
        ListApprovalsRequest { budget_uses: BudgetUses::Only.into(), ..Default::default() };
    let page = caller.list(request).await.unwrap();
    assert_eq!(page.approvals, []);
    page.budget_uses
}

pub async fn start() -> Fixture {
    Fixture::with_policy(&(policy_text() + REFUNDS)).await
}
