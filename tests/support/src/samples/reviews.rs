//! The policy of `examples/reviewer`, and the calls that it is about.

use approval_client::proto::RequireApprovalRequest;
use approval_engine::auth::tokens::entry;
use serde_json::json;

use crate::{
    documents::read,
    edit::Edit,
    fixture::Fixture,
    harness::request_with,
    server::{policy_text, tokens_text},
};

/// The subject of the reviewer's token.
pub const LINTER: &str = "sql-linter";

pub fn policy() -> String {
    format!("{}\n{}", policy_text(), read("examples/reviewer/policy.toml"))
}

/// The example's tables with `stranger` as the reviewer, for a server that has the usual tokens.
pub fn tables_for_stranger() -> String {
    read("examples/reviewer/policy.toml").must_replace(LINTER, "stranger")
}

/// The reviewer is in the approvers' group, which must give it nothing.
pub fn tokens() -> String {
    let linter = entry(LINTER, &format!("{LINTER}-token-for-tests"), &["approvers"]).unwrap();
    format!("{}\n{linter}", tokens_text())
}

pub async fn fixture() -> Fixture {
    Fixture::start_with(|server| server.policy(&policy()).tokens(&tokens())).await
}

/// A call that matches the reviewer's case.
pub fn staging(workspace: &str, sql: &str) -> RequireApprovalRequest {
    request_with(workspace, "run_sql", json!({ "database": "staging", "sql": sql }))
}

/// A call that gets the action's own terms.
pub fn production(workspace: &str, sql: &str) -> RequireApprovalRequest {
    request_with(workspace, "run_sql", json!({ "database": "production", "sql": sql }))
}
