//! The calls that are measured.

use approval_client::proto::{RequireApprovalRequest, RequireApprovalResponse};
use prost_types::{Struct, Value, value::Kind};

use crate::bench::Caller;

/// Asks for an operation that differs for each number.
pub async fn require(
    backend: &Caller,
    user: &str,
    action: &str,
    number: usize,
) -> RequireApprovalResponse {
    let n = Value { kind: Some(Kind::NumberValue(number as f64)) };
    let request = RequireApprovalRequest {
        workspace_id: format!("w{}", number % 50),
        action: action.to_owned(),
        on_behalf_of: user.to_owned(),
        context: Some(Struct { fields: [("n".to_owned(), n)].into_iter().collect() }.into()),
        ..Default::default()
    };
    backend.0.clone().require_approval(request).await.unwrap().into_inner()
}
