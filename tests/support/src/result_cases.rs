//! The conformance cases that map an HTTP status to a result.

use approval_client::proto::Approval;
use serde::Deserialize;

use crate::documents::read;

#[derive(Deserialize)]
pub struct ResultCase {
    pub status: u16,
    /// Whether the backend dies after a part of the body.
    #[serde(default)]
    pub breaks_off: bool,
    pub middleware: String,
    pub proxy: String,
    pub proxy_not_exclusive: String,
}

pub fn all() -> Vec<ResultCase> {
    serde_json::from_str(&read("clients/conformance/results.json")).unwrap()
}

/// Asserts an approval's result, and that any report gives the status as its evidence.
pub fn assert_result(approval: Approval, status: u16, expected: &str) {
    let result = approval.result().as_str_name();
    assert_eq!(result, format!("OPERATION_RESULT_{expected}"), "HTTP {status}");

    if expected != "UNSPECIFIED" {
        let detail = approval.follow_up.unwrap().note;
        assert!(detail.starts_with(&format!("HTTP {status}")), "{detail}");
    }
}
