//! Cases with `allow` behind a proxy.

use super::*;
use crate::Requirement;

/// Refunds up to 20 need no approval.
const REFUNDS: &str = r#"
[actions.refund]
fields = { amount = "number" }
[[actions.refund.cases]]
when = "context.amount > 0 && context.amount <= 20"
allow = true
extra_fields = ["currency"]

[actions.restart]
[[actions.restart.cases]]
when = "workspace == 'sandbox'"
allow = true

[[backends.api.routes]]
request = "POST /refunds/{workspace_id}"
action = "refund"
context = { amount = "body:/amount", currency = "body:/currency" }
reason = "body:/client/note"
ignore = ["query:requestId"]

[[backends.api.routes]]
request = "POST /{org}/refunds/{workspace_id}"
action = "refund"
context = { amount = "body:/amount" }

[[backends.api.routes]]
request = "POST /restarts/{workspace_id}"
action = "restart"

[[backends.api.routes]]
request = "PUT /refunds/{workspace_id}"
action = "refund"
context = { amount = "query:amount" }
ignore = ["header:x-trace-*", "query:utm_*"]

[backends.api.mcp]
path = "/mcp"

[[backends.api.tools]]
tool = "refund"
action = "refund"
workspace_id = "arguments:/shop"
context = { amount = "arguments:/amount", currency = "arguments:/currency" }
"#;

fn is_allowed(sent: Sent<'_>) -> bool {
    let policy = policy(REFUNDS);
    let Treatment::Gated(gated) = full(&policy, sent).0 else { panic!("{sent:?}") };
    let operation = gated.operation(Principal::parse("tokens:proxy").unwrap(), None);
    match policy.requirement(&operation, Some(&gated.proxied()), &gated.reason, None).unwrap() {
        Requirement::Exempt => true,
        Requirement::Gated(terms) if terms.refusal.is_some() => panic!("{terms:?}"),
        Requirement::Gated(_) => false,
        Requirement::Unlisted => panic!("{sent:?}"),
    }
}

#[test]
fn a_case_allows_a_request_of_which_the_route_names_every_value() {
    let form = [FORM];
    let empty = [("content-length", "0")];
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
        (refund, &[JSON], r#"{"amount":"5.00"}"#, true),
        (refund, &[JSON], r#"{"amount":"20.01"}"#, false),
        (refund, &form, "amount=5", true),
        (refund, &form, "amount=50", false),
        ("PUT /refunds/w1?amount=5&utm_source=a", &[("x-trace-id", "1")], "", true),
        (refund, &[JSON, ("x-auth-user", "sam"), ("postman-token", "1")], r#"{"amount":10}"#, true),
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

#[test]
fn plain_decimal_string_is_read_exactly_where_a_number_is_declared() {
    let policy = policy(REFUNDS);
    let refund = |text: &str| {
        let body = json!({ "amount": text, "currency": text }).to_string();
        context(&policy, ("POST /refunds/w1", &[JSON], &body))
    };

    for (text, number) in [
        ("5", json!(5)),
        ("100", json!(100)),
        ("100.00", json!(100)),
        ("0.10", json!(0.1)),
        ("-19.99", json!(-19.99)),
        ("5.000000000000000000", json!(5)),
    ] {
        let context = refund(text);
        assert_eq!((&context["amount"], &context["currency"]), (&number, &json!(text)));
    }

    let inexact = ["20.0000000000000001", "9007199254740993"];
    let unusual =
        ["", "-", "+5", "05", "-05", "5.", ".5", "1e1", " 5", "5,00", "0x10", "1.0.0", "５"];
    for text in unusual.into_iter().chain(inexact) {
        assert_eq!(refund(text)["amount"], text);
    }
}

#[test]
fn approval_covers_a_number_as_it_was_sent_and_a_denial_covers_its_value() {
    let policy = policy(REFUNDS);
    let in_body = |amount| format!(r#"{{"amount":{amount}}}"#);
    let in_call = |amount| {
        let params =
            format!(r#"{{"name":"refund","arguments":{{"shop":"w1","amount":{amount}}}}}"#);
        format!(r#"{{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{params}}}"#)
    };
    let amounts = ["50", r#""50""#, r#""50.00""#];

    for (line, bodies) in
        [("POST /refunds/w1", amounts.map(in_body)), ("POST /mcp", amounts.map(in_call))]
    {
        let [a, b, c] = bodies.map(|body| gated(&policy, (line, &[JSON], &body)));
        assert!(a.context != b.context && b.context != c.context, "{line}");
        assert!(a.denial_hash == b.denial_hash && b.denial_hash == c.denial_hash, "{line}");
    }
}

#[test]
fn values_that_keep_a_case_from_matching_are_named() {
    let policy = policy(&REFUNDS.replace("extra_fields = [\"currency\"]", ""));
    let unread = |sent| {
        let gated = gated(&policy, sent);
        let operation = gated.operation(Principal::parse("tokens:proxy").unwrap(), None);
        policy.unread_values(&operation, Some(&gated.proxied()), &gated.undeclared).join(", ")
    };

    let refund = "POST /refunds/w1";
    let small = r#"{"amount":10}"#;
    let many = format!("amount=1&{}=1&b&c&d&e&f", "é".repeat(99));
    let shortened = format!("body:/{}, body:/b, body:/c, body:/d, body:/e", "é".repeat(27));
    let with_account = [JSON, ("stripe-account", "a")];

    for (sent, expected) in [
        ((refund, &[JSON][..], r#"{"amount":10,"client":{"note":"","id":1}}"#), "body:/client/id"),
        ((refund, &[JSON], r#"{"amount":10,"currency":"EUR"}"#), "context.currency"),
        (
            ("POST /acme/refunds/w1?all", &with_account, small),
            "{org}, query:all, header:stripe-account",
        ),
        ((refund, &[FORM], &many), &shortened),
        (("POST /restarts/sandbox", &[("content-type", "text/plain")], "x"), "the body"),
        // Naming the value would not help: the condition is false.
        ((refund, &[JSON], r#"{"amount":50,"id":1}"#), ""),
    ] {
        assert_eq!(unread(sent), expected, "{sent:?}");
    }
}

#[test]
fn body_in_which_the_route_finds_no_value_ends_the_case() {
    assert!(!is_allowed(("POST /restarts/sandbox", &[JSON], "{}")));
    assert!(!is_allowed(("POST /restarts/sandbox", &[FORM], "&")));
    assert!(!is_allowed(("PUT /refunds/w1?amount=5", &[JSON], "{}")));

    let policy = policy(REFUNDS);
    let [empty, none] = ["{}", ""].map(|body| {
        gated(
            &policy,
            (
                "PUT /refunds/w1?amount=5",
                &[("content-length", &body.len().to_string()), JSON],
                body,
            ),
        )
    });

    assert_eq!(
        (empty.undeclared, empty.denial_hash),
        (vec!["the body".to_owned()], none.denial_hash)
    );
}

#[test]
fn path_variants_have_the_workspace_and_the_denial_hash_of_the_plain_request() {
    let policy = policy(REFUNDS);
    let refund =
        |path: &str| gated(&policy, (&format!("POST {path}"), &[JSON], r#"{"amount":10}"#));
    let plain = refund("/a/refunds/w1");
    assert!(plain.other_workspaces.is_empty() && plain.other_denial_hashes.is_empty());
    let may_be_plain = |other: &GatedRequest| {
        other.denial_hash == plain.denial_hash
            || other.proxied().other_denial_hashes.contains(&plain.denial_hash)
    };
    for path in ["a/refunds/W1", "a/refunds/w1.json", "a/refunds/W1%20.x.json", "a%20/refunds/w1"] {
        let other = refund(&format!("/{path}"));
        let workspaces =
            [vec![other.workspace_id.clone()], other.proxied().other_workspaces].concat();
        assert!(workspaces.contains(&plain.workspace_id), "{path}");
        assert!(may_be_plain(&other), "{path}");
    }
    assert!(!may_be_plain(&refund("/a/refunds/w2.json")));

    let params = json!({ "name": "refund", "arguments": { "shop": "W1 ", "amount": 10 } });
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
    let others = gated(&policy, ("POST /mcp", &[JSON], &call.to_string())).other_workspaces;
    assert!(others.contains(&plain.workspace_id), "{others:?}");
}
