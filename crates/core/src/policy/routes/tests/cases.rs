//! Cases with `allow` behind a proxy.

use super::*;
use crate::policy::Requirement;

/// Refunds up to 20 are free.
const REFUNDS: &str = r#"
[actions.refund]
members = { amount = "number" }
[[actions.refund.cases]]
when = "context.amount > 0 && context.amount <= 20"
allow = true
others = ["currency"]

[actions.restart]
[[actions.restart.cases]]
when = "workspace == 'sandbox'"
allow = true

[[routes]]
request = "POST /refunds/{workspace_id}"
action = "refund"
context = { amount = "body:/amount", currency = "body:/currency" }
reason = "body:/client/note"
ignore = ["query:requestId"]

[[routes]]
request = "POST /{org}/refunds/{workspace_id}"
action = "refund"
context = { amount = "body:/amount" }

[[routes]]
request = "POST /restarts/{workspace_id}"
action = "restart"

[[tools]]
tool = "refund"
action = "refund"
workspace_id = "arguments:/shop"
context = { amount = "arguments:/amount", currency = "arguments:/currency" }
"#;

fn is_allowed(sent: Sent<'_>) -> bool {
    let policy = policy(REFUNDS);
    let Treatment::Gated(gated) = full(&policy, sent).0 else { panic!("{sent:?}") };
    let operation = gated.operation(Principal::parse("tokens:proxy").unwrap(), None);
    match policy.gating(&operation, &gated.reason, None).unwrap() {
        Requirement::Exempt => true,
        Requirement::Approval(_) => false,
        Requirement::Nothing => panic!("{sent:?}"),
    }
}

#[test]
fn a_case_allows_a_request_of_which_the_route_names_every_value() {
    let (form, empty) = ([FORM], [("content-length", "0")]);
    let refund = "POST /refunds/w1";
    for (line, headers, body, expected) in [
        (refund, &[JSON][..], r#"{"amount":10}"#, true),
        (refund, &[JSON], r#"{"amount":10,"currency":"EUR","client":{"note":"late"}}"#, true),
        ("POST /refunds/w1?requestId=1", &[JSON], r#"{"amount":10}"#, true),
        (refund, &[JSON], r#"{"amount":10,"refund":{"amount":5000}}"#, false),
        (refund, &[JSON], r#"{"amount":10,"currency":{"amount":5000}}"#, false),
        (refund, &[JSON, ("stripe-account", "another")], r#"{"amount":10}"#, false),
        (refund, &[JSON], r#"{"amount":10,"all":{}}"#, false),
        (refund, &[JSON], r#"{"amount":10,"client":{"note":"late","total":5000}}"#, false),
        (refund, &[JSON], r#"{"amount":50}"#, false),
        ("POST /refunds/w1?total=5000", &[JSON], r#"{"amount":10}"#, false),
        ("POST /refunds/w1?5000", &[JSON], r#"{"amount":10}"#, false),
        ("POST /acme/refunds/w1", &[JSON], r#"{"amount":10}"#, false),
        ("POST /restarts/sandbox", &empty, "", true),
        ("POST /restarts/sandbox", &form, "workspace=prod", false),
        ("POST /restarts/sandbox", &[("content-type", "application/grpc")], "\0\0\0\0\x01a", false),
        ("POST /restarts/prod", &empty, "", false),
    ] {
        assert_eq!(is_allowed((line, headers, body)), expected, "{line} {body}");
    }
}

#[test]
fn a_case_allows_a_tool_call_of_which_the_policy_names_every_argument() {
    let call = |arguments: &str, more: &str| {
        let body = format!(
            r#"{{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{{"name":"refund","arguments":{arguments}{more}}}}}"#
        );
        is_allowed(("POST /mcp", &[JSON], &body))
    };
    assert!(call(r#"{"shop":"w1","amount":10}"#, r#","_meta":{"progressToken":1}"#));
    assert!(!call(r#"{"shop":"w1","amount":10,"currency":{"shop":"w2"}}"#, ""));
    assert!(!call(r#"{"shop":"w1","amount":10,"total":5000}"#, ""));
    assert!(!call(r#"{"shop":"w1","amount":10}"#, r#","requestState":"s""#));
}
