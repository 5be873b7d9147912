//! The refunds in the recipe "Budgets" of the docs.

use approval_client::proto::{Outcome, RequireApprovalRequest};
use serde_json::json;

use crate::{
    harness::{Caller, request_with},
    requests::for_person,
};

pub fn refund(workspace: &str, amount: f64) -> RequireApprovalRequest {
    request_with(workspace, "refund", json!({ "amount": amount, "currency": "EUR" }))
}

/// Uses 190, in ten workspaces and for ten people.
pub async fn use_190(backend: &Caller) {
    for n in 0..10 {
        let asked = for_person(&format!("user-{n}"), refund(&format!("w{n}"), 19.0));
        assert_eq!(backend.ask(asked).await.unwrap().outcome(), Outcome::NotRequired);
    }
}
