use approval_api::names::Principal;
use approval_core::traffic::{RefusalRule, TrafficOutcome};
use approval_routes::{
    BodySent, GRAPHQL_FIELD, GatedRequest, HttpRequest, Settings, Treatment,
    decision::{CallKind, Routed},
};
use aws_lc_rs::hmac;
use serde_json::{Value, json};

use crate::{Requirement, file};

const POLICY: &str = r#"
[actions.other]
[actions.delete]
approvals_required = 2
fields = { id = "string" }
cases = [
    { when = "context.id == 'tmp'", allow = true },
    { when = "context.id == 'small'", approvals_required = 1 },
]

[backends.cloud]
graphql.path = "/api/graphql"

[[backends.cloud.graphql.rules]]
field = "mutation volumeDelete"
action = "delete"
workspace_id = "cloud"
context = { id = "arguments:/id" }
ignore = ["arguments:/nonce"]

[[backends.cloud.graphql.rules]]
field = "mutation projectDelete"
refuse = "projects stay"

[[backends.cloud.graphql.rules]]
field = "mutation ping"
allow = true

[[backends.cloud.graphql.rules]]
field = "query export"
action = "other"
workspace_id = "cloud"

[[backends.cloud.graphql.rules]]
field = "query *"
allow = true

[[backends.cloud.graphql.rules]]
field = "mutation *"
action = "other"
workspace_id = "cloud"
redact = ["arguments:/input/value"]
ignore = ["arguments:/input/nonce"]

[[backends.cloud.routes]]
request = "OPTIONS /api/graphql"
allow = true

[[backends.cloud.routes]]
request = "POST /docs/api/graphql"
allow = true

[[backends.cloud.routes]]
request = "POST /api/graphql/{rest...}"
allow = true

[[backends.cloud.routes]]
request = "GET /{rest...}"
allow = true

[[backends.cloud.routes]]
request = "POST /{rest...}"
allow = true
"#;

const POST: &str = "POST /api/graphql";
const JSON: (&str, &str) = ("content-type", "application/json");

fn decide(policy: &str, request: &HttpRequest<'_>) -> Routed {
    let policy = file::parse(policy).unwrap_or_else(|why| panic!("{why:?}"));
    let redaction_key = Some(hmac::Key::new(hmac::HMAC_SHA256, b"key"));
    let settings = Settings { max_body_bytes: 1 << 20, redaction_key, ..Settings::default() };
    policy.backends().get(Some("cloud")).unwrap().decide(request, &settings)
}

fn send(policy: &str, line: &str, headers: &[(&str, &str)], body: &str) -> Routed {
    let (method, target) = line.split_once(' ').unwrap();
    let body = body.as_bytes();
    decide(policy, &HttpRequest { method, target, headers, body, ..HttpRequest::default() })
}

fn post(policy: &str, document: &str) -> Routed {
    send(policy, POST, &[JSON], &json!({ "query": document }).to_string())
}

/// `allowed`, the action, or the reason for the refusal.
fn outcome(routed: Routed) -> String {
    match routed.decision.to_treatment() {
        Treatment::Ungated => "allowed".to_owned(),
        Treatment::Gated(gated) => format!("held as {}", gated.action),
        Treatment::Refused(refusal) => format!("{refusal:?}"),
    }
}

fn held(document: &str, variables: Value) -> GatedRequest {
    let body = json!({ "query": document, "variables": variables }).to_string();
    match send(POLICY, POST, &[JSON], &body).decision.to_treatment() {
        Treatment::Gated(gated) => *gated,
        other => panic!("{document}: {other:?}"),
    }
}

fn document(gated: &GatedRequest) -> String {
    let context: Value = serde_json::from_str(gated.context.as_str()).unwrap();
    let rest = context["request"][GRAPHQL_FIELD].as_str().unwrap();
    let rest: Value = serde_json::from_str(rest).unwrap();
    rest["document"].as_str().unwrap().to_owned()
}

#[test]
fn rule_is_selected_by_the_type_and_the_top_level_field() {
    for (document, expected) in [
        ("{ volumes { volumeDelete } volumeDelete }", "allowed"),
        ("mutation { ping again: ping }", "allowed"),
        ("mutation { PING }", "held as other"),
        ("{ volumes: export }", "held as other"),
        ("mutation { ping: volumeDelete(id: \"a\") @skip(if: true) }", "held as delete"),
        ("mutation { ...F } fragment F on Mutation { volumeDelete(id: \"a\") }", "held as delete"),
        ("mutation { ping volumeDelete(id: \"a\") }", "the only top-level field"),
        ("mutation { a: volumeDelete(id: \"a\") b: volumeDelete(id: \"b\") }", "occur once"),
        ("{ volumes export }", "the only top-level field"),
        ("mutation { ping other projectDelete }", "projects stay"),
        ("subscription { volumes }", "does not list subscription volumes"),
    ] {
        let routed = post(POLICY, document);
        assert_eq!(routed.kind, CallKind::Graphql);
        let found = outcome(routed);
        assert!(found.contains(expected), "{document}: {found}");
    }
}

#[test]
fn no_path_variant_or_transport_gets_around_the_rules() {
    let body = r#"{"query":"mutation { other }"}"#;
    let socket = [("upgrade", "websocket")];
    type Headers<'a> = &'a [(&'a str, &'a str)];
    let cases: &[(&str, Headers<'_>, &str, &str)] = &[
        ("POST /API/GraphQL/", &[JSON], body, "held"),
        ("POST /api/%67raphql", &[JSON], body, "held"),
        ("POST /api/%2567raphql", &[JSON], body, "send operations to /api/graphql"),
        ("POST /api/graphql/x", &[JSON], body, "send operations to"),
        ("POST /api/graphql.json", &[JSON], body, "send operations to"),
        ("POST /api%2Fgraphql", &[JSON], body, "send operations to"),
        ("POST /en/api/graphql", &[JSON], body, "send operations to"),
        ("POST /graphql", &[JSON], body, "send operations to"),
        ("GET //api/graphql?query=mutation{other}", &[], "", "send operations to"),
        ("POST /index.php?route=/api/graphql", &[JSON], body, "a field is the path"),
        ("POST /other", &[JSON, ("x-original-url", "/api/graphql")], body, "overrides the path"),
        ("GET /api/graphql", &socket, "", "a WebSocket"),
        ("GET /api/graphql?query=mutation{ping}", &[], "", "must not use GET"),
        ("GET /api/graphql?query={a}", &[JSON], body, "must not have a body"),
        ("GET /api/graphql", &[JSON], body, "must not have a body"),
        ("HEAD /api/graphql?query={a}", &[], "", "needs POST"),
        ("OPTIONS /api/graphql", &[JSON], body, "needs POST"),
        ("POST /api/graphql?query={a}", &[JSON], body, "must not have a query string"),
        (POST, &[JSON], r#"[{"query":"{a}"}]"#, "batch"),
        (POST, &[JSON, ("content-length", "21")], r#"{"query":1,"query":2}"#, "duplicate"),
        (POST, &[("content-type", "multipart/form-data; boundary=a")], "", "uploads"),
        (POST, &[("content-type", "application/graphql")], "{a}", "application/json"),
        (POST, &[JSON, ("x-http-method-override", "GET")], body, "overrides the method"),
        ("GET /api/graphql?query={a}", &[], "", "allowed"),
        ("OPTIONS /api/graphql", &[], "", "allowed"),
        ("POST /docs/api/graphql", &[JSON], body, "allowed"),
        ("POST /other", &[JSON], body, "allowed"),
    ];

    for (line, headers, body, expected) in cases {
        let routed = send(POLICY, line, headers, body);
        assert!(!routed.decision.may_upgrade());
        let found = outcome(routed);
        assert!(found.contains(expected), "{line} {body}: {found}");
    }

    let body = br#"{"query":"{a}"}"#;
    for sent in [BodySent::HeadersOnly, BodySent::Part] {
        let method = "POST";
        let target = "/api/graphql";
        let headers = &[JSON][..];
        let request = HttpRequest { method, target, headers, body, sent, ..Default::default() };
        assert!(outcome(decide(POLICY, &request)).contains("IncompleteBody"));
    }
}

#[test]
fn approvers_see_the_field_its_arguments_and_the_document() {
    let text = "mutation ($id: ID!, $force: Boolean = true, $n: Int) \
                { volumeDelete(id: $id, force: $force) { logs(last: $n) } }";
    let gated = held(text, json!({ "id": "vol_1", "n": 3 }));
    let context: Value = serde_json::from_str(gated.context.as_str()).unwrap();
    assert_eq!(context["id"], "vol_1");
    assert_eq!(context["request"]["field"], "mutation volumeDelete");
    assert_eq!(context["request"]["arguments"], r#"{"force":true}"#);
    assert_eq!(document(&gated), text.replace("last: $n", "last: $n<3>"));
    assert_eq!(gated.reason.as_str(), "cloud: POST /api/graphql: mutation volumeDelete");

    let padded = held(&format!("mutation {{ other(id: 7) }} #{}", "a".repeat(250_000)), json!({}));
    let context: Value = serde_json::from_str(padded.context.as_str()).unwrap();
    assert_eq!(context["request"]["arguments"], r#"{"id":7}"#);
    assert!(context["request"]["graphql_sha256"].is_string());
}

#[test]
fn secret_is_covered_but_shown_nowhere() {
    // Each `#` is a secret.
    for (text, variables) in [
        (r##"mutation { set(input: { name: "KEY", value: "#" }) }"##, "{}"),
        (r#"mutation ($a: A) { set(input: { name: "KEY", value: $a }) }"#, r##"{"a":"#"}"##),
        (r##"mutation ($a: A = "#") { set(input: { name: "KEY", value: [$a] }) }"##, "{}"),
        ("mutation ($a: A) { set(input: $a) }", r##"{"a":{"name":"KEY","value":"#"}}"##),
        (r##"mutation ($a: A = { name: "KEY", value: "#" }) { set(input: $a) }"##, "{}"),
        (r##"mutation { set(users: [{ name: "KEY", password: """#""" }]) }"##, "{}"),
        (r##"mutation { user { set(name: "KEY", apiKey: "#") } }"##, "{}"),
        (r#"mutation ($a: A) { user { set(name: "KEY", apiKey: $a) } }"#, r##"{"a":"#"}"##),
        (r#"mutation { set(name: "KEY") }"#, r##"{"unused":"#"}"##),
        (r##"mutation ($a: A = { value: "#" }) { set(input: $a) }"##, r#"{"a":{"name":"KEY"}}"#),
        (r##"mutation ($password: A = "#") { set(name: "KEY") }"##, "{}"),
        (r##"mutation { set(name: "KEY") } fragment F on M { set(input: { value: "#" }) }"##, "{}"),
    ] {
        let [one, other] = ["hunter1", "hunter2"].map(|secret| {
            let variables = serde_json::from_str(&variables.replace('#', secret)).unwrap();
            held(&text.replace('#', secret), variables).context
        });
        let shown = one.as_str();
        assert!(shown.contains("KEY") && !shown.contains("hunter"), "{shown}");
        assert_ne!(one, other, "{text}");
    }

    let target = "/api/graphql?query={export(password:\"hunter1\")}";
    let routed = send(POLICY, &format!("GET {target}"), &[("x-original-uri", target)], "");
    let Treatment::Gated(gated) = routed.decision.to_treatment() else { panic!("{routed:?}") };
    assert!(!gated.context.as_str().contains("hunter"));
}

#[test]
fn ignored_value_may_change_unless_it_feeds_something_else() {
    for (text, is_ignored) in [
        ("mutation { set(input: { nonce: # }) }", true),
        ("mutation ($a: A = #) { set(input: { nonce: $a }) }", true),
        ("mutation ($n: A) { set(input: { nonce: [$n] }) }", true),
        ("mutation ($n: A) { set(input: { nonce: $n, id: $n }) }", false),
        ("mutation ($n: A) { set(input: { nonce: $n }) { drop(id: $n) } }", false),
        ("mutation ($a: A = #) { set(input: { nonce: $a }) @audit(id: $a) }", false),
        ("mutation { set { drop(input: { nonce: # }) } }", false),
    ] {
        let [one, other] = [1, 2].map(|n| {
            let variables = if text.contains("$n") { json!({ "n": n }) } else { json!({}) };
            held(&text.replace('#', &n.to_string()), variables).context
        });
        assert_eq!(one == other, is_ignored, "{text}");
    }

    let text = "mutation ($a: A) { set(input: { value: $a }) { drop(input: { value: $a }) } }";
    assert!(document(&held(text, json!({ "a": "prod" }))).contains("prod"));
}

#[test]
fn denial_covers_every_layout_but_an_approval_only_one() {
    let first = held("mutation { drop(id: 7, tags: [\"a\"]) }", json!({}));

    for (text, variables) in [
        ("mutation Named {\n other: drop(tags: [\"a\"], id: 7) { id } }", json!({})),
        ("mutation { drop(id: 7, tags: [\"a\"]) { logs(last: 1) } }", json!({ "unused": 1 })),
        (
            "mutation ($a: ID) { ...F } fragment F on M { drop(id: $a, tags: a) }",
            json!({ "a": "7" }),
        ),
        ("mutation ($a: ID = 7.0) { drop(id: $a, tags: \"\\u0061\") }", json!({})),
    ] {
        let other = held(text, variables);
        assert_eq!(other.denial_hash, first.denial_hash, "{text}");
        assert_ne!(other.context, first.context, "{text}");
    }

    for text in
        ["mutation { drop(id: 8, tags: [\"a\"]) }", "mutation { add(id: 7, tags: [\"a\"]) }"]
    {
        assert_ne!(held(text, json!({})).denial_hash, first.denial_hash, "{text}");
    }

    let [bare, selected] = ["mutation { reset }", "mutation { reset { logs(last: 1) } }"]
        .map(|text| held(text, json!({})).denial_hash);
    assert_eq!(bare, selected);
}

#[test]
fn case_applies_only_if_it_accounts_for_every_input() {
    let policy = file::parse(POLICY).unwrap();
    let approvals = |id: &str, rest: &str| {
        let gated = held(&format!("mutation {{ volumeDelete(id: \"{id}\"{rest} }}"), json!({}));
        let operation = gated.operation(Principal::parse("tokens:proxy").unwrap(), None);
        match policy.requirement(&operation, Some(&gated.proxied()), &gated.reason, None).unwrap() {
            Requirement::Exempt => 0,
            Requirement::Gated(terms) if terms.refusal.is_some() => panic!("{terms:?}"),
            Requirement::Gated(terms) => terms.approvals_required,
            Requirement::Unlisted => panic!("{rest}"),
        }
    };

    for rest in [")", ", nonce: 1) @include(if: true) { id project { name } }"] {
        assert_eq!((approvals("tmp", rest), approvals("small", rest)), (0, 1), "{rest}");
    }
    for rest in [", force: true)", ") { project { drop(id: 1) } }", ") @cascade"] {
        assert_eq!((approvals("tmp", rest), approvals("small", rest)), (2, 2), "{rest}");
    }
}

#[test]
fn observe_mode_waives_nothing_that_may_reach_an_enforced_rule() {
    let observed = POLICY.replace("[backends.cloud]", "[backends.cloud]\nmode = 'observe'");
    let enforced = observed.replace("action = \"delete\"", "action = \"delete\"\nenforce = true");

    for (document, is_waived) in [
        ("mutation { other }", true),
        ("mutation { other projectDelete }", true),
        ("mutation { volumeDelete(id: \"a\") }", false),
        ("mutation { projectDelete volumeDelete(id: \"a\") }", false),
        ("mutation { other(a: 1, a: 2) }", false),
    ] {
        assert!(post(&observed, document).decision.is_waived(), "{document}");
        assert_eq!(post(&enforced, document).decision.is_waived(), is_waived, "{document}");
    }

    assert!(!send(&enforced, "POST /api/graphql/x", &[JSON], "{}").decision.is_waived());
    assert!(!send(&enforced, "GET /other", &[("upgrade", "websocket")], "").decision.may_upgrade());

    let group = post(&observed, "mutation { serviceCreate }").group;
    assert_eq!(group.outcome, TrafficOutcome::WouldHold);
    assert_eq!([group.route, group.target], ["mutation *", "mutation serviceCreate"]);
    assert_eq!(post(POLICY, "{").group.rule, Some(RefusalRule::AmbiguousGraphql));
}

#[test]
fn invalid_rules_are_reported() {
    for (from, to, expected) in [
        ("mutation ping", "ping", "field must be query, mutation or subscription"),
        ("query export", "mutation *", "this rule is unreachable"),
        ("field = \"query *\"", "tool = \"a\"", "a GraphQL rule must set field"),
        ("arguments:/id", "body:/id", "use arguments:"),
        ("\"/api/graphql\"", "\"/{tenant}/graphql\"", "graphql.path must not have fields"),
        ("\"GET /{rest...}\"", "\"GET /{rest...}\"\nwebsocket = true", "cannot have websocket"),
    ] {
        let found = format!("{:?}", file::parse(&POLICY.replace(from, to)).err());
        assert!(found.contains(expected), "{to}: {found}");
    }
}

#[test]
fn what_clients_add_by_themselves_is_accepted() {
    assert_eq!(outcome(post(POLICY, "mutation { other __typename }")), "held as other");
    let hash = r#"{"extensions":{"persistedQuery":{"version":1,"sha256Hash":"ab"}}}"#;
    assert!(outcome(send(POLICY, POST, &[JSON], hash)).contains("PersistedQueryNotFound"));
    let missed =
        json!({"version": 1, "sha256Hash": approval_api::digest::sha256_hex("{a}"), "miss": true});
    let retry = json!({"query": "{a}", "extensions": {"persistedQuery": missed}}).to_string();
    assert_eq!(outcome(send(POLICY, POST, &[JSON], &retry)), "allowed");

    let policy = POLICY.replace("graphql.path", "ignore = ['query:op*']\ngraphql.path");
    let with =
        |query| outcome(send(&policy, &format!("{POST}?{query}"), &[JSON], r#"{"query":"{a}"}"#));
    assert_eq!(with("op=Name"), "allowed");
    let get = format!("{}?op=Name&query=%7Ba%7D", POST.replace("POST", "GET"));
    assert_eq!(outcome(send(&policy, &get, &[], "")), "allowed");
    assert!(with("operationName=Name").contains("must not have a query string"));
}

fn operation(document: &str) -> approval_core::approval::Operation {
    held(document, json!({})).operation(Principal::parse("tokens:a").unwrap(), None)
}

#[test]
fn title_keeps_whole_paths_and_puts_targets_first() {
    let policy = file::parse("[actions.other]\ntitle = '{request} in {workspace}'\n").unwrap();
    let held = operation("mutation { deleteUsers(a: 1, b: 2, c: 3, where: {NOT: {id: 7}}) }");
    assert_eq!(
        policy.title(&held),
        "mutation deleteUsers(where.NOT.id: 7, a: 1, b: 2, …) in cloud"
    );
    assert_eq!(policy.message_title(&held), "mutation deleteUsers(…) in cloud");
}

#[test]
fn further_argument_does_not_trigger_a_refusal() {
    let refuse = "refuse = [{ when = \"context.id == 'main'\", reason = 'it stays' }]\ncases";
    let policy = file::parse(&POLICY.replace("cases", refuse)).unwrap();
    for (id, is_refused) in [("main", true), ("other", false)] {
        let held = operation(&format!("mutation {{ volumeDelete(id: \"{id}\", note: 1) }}"));
        assert_eq!(policy.refusal(&held, None).is_some(), is_refused, "{id}");
    }
}
