//! Routes and tools with `refuse`.

use approval_core::traffic::{RefusalRule, TrafficOutcome};

use super::*;

const POLICY: &str = r#"
[[backends.api.routes]]
request = "DELETE /api/repos/scratch"
allow = true

[[backends.api.routes]]
request = "DELETE /api/repos/{repo}"
refuse = "never"

[[backends.api.routes]]
request = "PATCH /api/repos/{workspace_id}"
action = "secret_write"

[[backends.api.routes]]
request = "PUT /api/repos/{rest...}"
action = "secret_write"
workspace_id = "w1"

[[backends.api.routes]]
request = "DELETE /{rest...}"
action = "delete_workspace"
workspace_id = "w1"

[[backends.api.routes]]
request = "POST /{rest...}"
allow = true

[[backends.api.routes]]
request = "GET /{rest...}"
allow = true
"#;

const TOOLS: &str = r#"
[[backends.api.tools]]
tool = "drop_table"
refuse = "never"

[[backends.api.tools]]
tool = "*"
allow = true
"#;

fn settings() -> Settings {
    Settings { max_body_bytes: 1_000, ..Settings::default() }
}

fn tool_call(name: &str) -> String {
    json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": { "name": name } })
        .to_string()
}

/// The same tables in the observed backend `git`.
fn observed(text: &str) -> Policy {
    let tables = text.replace("backends.api", "backends.git");
    policy(&format!("[backends.git]\nmode = \"observe\"\n{tables}"))
}

#[test]
fn refused_route_closes_its_path_variants_and_other_writes() {
    let policy = policy(POLICY);
    let indirect = "never (some backends treat it as DELETE /api/repos/{repo})";

    for (line, expected) in [
        ("DELETE /api/repos/demo", "never"),
        ("DELETE /API/Repos/demo", "never"),
        ("DELETE /api/repos/a%25b", "never"),
        ("DELETE /en/api/repos/demo", indirect),
        ("DELETE /api/v2/repos/demo", indirect),
        ("DELETE /api/repos.json/demo", indirect),
        ("DELETE /api//repos/demo", indirect),
        ("POST /api/repos/demo", indirect),
        ("PUT /api/repos/demo", indirect),
        ("DELETE /api/repos/scratch", "allow"),
        ("GET /api/repos/demo", "allow"),
        ("GET /api/repos/demo?_method=DELETE", "400"),
        ("PATCH /api/repos/demo", "secret_write in demo"),
        ("PUT /api/repos/demo/topics", "secret_write in w1"),
        ("DELETE /api/users/sam", "delete_workspace in w1"),
    ] {
        assert_eq!(brief(&policy, (line, &[], "")), expected, "{line}");
    }
}

#[test]
fn held_wildcard_does_not_evade_the_refusal_of_an_action() {
    let text = r#"
backends.api.routes = [
    { request = "POST /{rest...}", action = "other", workspace_id = "w1" },
    { request = "PUT /{rest...}", action = "other", workspace_id = "w1" },
    { request = "POST /shops/{workspace_id}/refund", action = "refund" },
]
[actions.other]
[[actions.refund.refuse]]
when = "workspace == 'prod'"
reason = "never"
"#;
    let policy = file::tests::parse_routes(text).unwrap();

    for (line, expected) in [
        ("POST /shops/prod/refund", "refund in prod"),
        ("POST /shops/prod/refund.json", "403"),
        ("POST /en/shops/prod/refund", "403"),
        ("PUT /shops/prod/refund", "403"),
        ("POST /shops/prod/orders", "other in w1"),
    ] {
        assert_eq!(brief(&policy, (line, &[], "")), expected, "{line}");
    }
}

#[test]
fn refusing_one_method_everywhere_leaves_the_others_open() {
    let held = "action = \"delete_workspace\"\nworkspace_id = \"w1\"";
    let policy = policy(&POLICY.replace(held, "refuse = \"no deletions\""));
    assert_eq!(brief(&policy, ("DELETE /api/users/sam", &[], "")), "no deletions");
    assert_eq!(brief(&policy, ("POST /api/users/sam", &[], "")), "allow");
    assert_eq!(brief(&policy, ("POST /api/users/sam?_method=DELETE", &[], "")), "400");
}

#[test]
fn refused_tool_is_not_opened_by_a_later_pattern() {
    let policy = policy(TOOLS);
    let outcome = |name| {
        let line = tool_call(name);
        let settings = settings();
        policy.routes().gating(&HttpRequest::stdio(line.as_bytes()), &settings).0
    };
    for name in ["drop_table", "DROP_TABLE", "drop-table", "db.drop_table", " drop_table"] {
        let refusal = Refusal { cause: Cause::Policy, message: "never".to_owned() };
        assert_eq!(outcome(name), Treatment::Refused(refusal));
    }
    assert_eq!(outcome("list_tables"), Treatment::Ungated);
}

#[test]
fn refusal_also_applies_on_the_path_of_an_mcp_server() {
    let policy = with("[[backends.api.routes]]\nrequest = \"DELETE /mcp\"\nrefuse = \"never\"\n");
    assert_eq!(brief(&policy, ("DELETE /mcp", &[], "")), "never");
    assert_eq!(brief(&policy, ("POST /mcp", &[JSON], &tool_call("list"))), "allow");
}

#[test]
fn observe_mode_waives_a_refusal_unless_it_is_enforced() {
    let call = tool_call("drop_table");
    let http = |method, target| HttpRequest { method, target, ..HttpRequest::default() };

    for (text, request, route) in [
        (POLICY, http("DELETE", "/api/repos/demo"), "DELETE /api/repos/{repo}"),
        (POLICY, http("PUT", "/api/repos/demo"), ""),
        (POLICY, http("DELETE", "/en/api/repos/demo"), ""),
        (TOOLS, HttpRequest::stdio(call.as_bytes()), "drop_table"),
    ] {
        let enforced = text.replace("\"never\"", "\"never\"\nenforce = true");
        for (text, outcome) in
            [(text, TrafficOutcome::WouldRefuse), (&*enforced, TrafficOutcome::Refused)]
        {
            let policy = observed(text);
            let backend = policy.backends().get(Some("git")).unwrap();
            let routed = backend.decide(&request, &settings());
            let group = routed.group;

            assert_eq!(
                routed.decision.is_waived(),
                outcome == TrafficOutcome::WouldRefuse,
                "{}",
                request.target
            );
            assert_eq!(
                (group.outcome, group.rule, &*group.route),
                (outcome, Some(RefusalRule::Policy), route)
            );
        }
    }
}

#[test]
fn invalid_refused_routes_are_rejected() {
    let later = format!("{POLICY}{}", allowing("DELETE /api/repos/other"));
    for (text, why) in [
        (POLICY.replace("\"never\"", "\"\""), "needs a reason"),
        (POLICY.replace("\"never\"", "\"never\"\nallow = true"), "cannot be combined"),
        (later, "unreachable"),
    ] {
        let errors = file::tests::parse_routes(&text).expect_err(why);
        assert!(errors[0].message.contains(why), "{errors:?}");
    }
}
