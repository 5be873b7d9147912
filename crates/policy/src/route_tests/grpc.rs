use std::io;

use approval_api::{digest::sha256_hex, names::Principal};
use approval_core::traffic::{RefusalRule, TrafficOutcome};
use approval_fuzz::grpc::{SHOP, delimited, frame, gzip, order, varint};
use approval_routes::{
    Cause, GatedRequest, HttpRequest, Refusal, Settings, Treatment, UNKNOWN_FIELD, UNKNOWN_MESSAGE,
    backend::Backend,
    decision::{Decision, Routed},
};
use aws_lc_rs::hmac;
use serde_json::{Value, json};

use crate::{Policy, file};

const POLICY: &str = r#"
[actions.other]
[actions.delete]
approvals_required = 2
fields = { id = "string", force = "boolean" }
cases = [
    { when = "context.id.startsWith('tmp') && !context.force", allow = true },
    { when = "context.id == 'small'", approvals_required = 1 },
]

[backends.shop]
descriptors = "shop.binpb"

[[backends.shop.routes]]
request = "POST /shop.v1.Orders/Delete"
action = "delete"
workspace_id = "shop"
context = { id = "body:/id", force = "body:/force" }
ignore = ["body:/request_id"]
redact = ["body:/key"]

[[backends.shop.routes]]
request = "POST /shop.v1.Orders/Watch"
allow = true

[[backends.shop.routes]]
request = "POST /{rest...}"
action = "other"
workspace_id = "shop"
"#;

const DELETE: &str = "/shop.v1.Orders/Delete";
const QUOTE: &str = "/shop.v1.Orders/Quote";
const IMPORT: &str = "/shop.v1.Orders/Import";
const GRPC: (&str, &str) = ("content-type", "application/grpc");

fn policy(text: &str) -> Policy {
    file::parse_with(text, &|_: &str| Ok(SHOP.clone())).unwrap_or_else(|why| panic!("{why:?}"))
}

fn without_descriptors(text: &str) -> Policy {
    policy(&text.replace("descriptors = \"shop.binpb\"", ""))
}

fn observed(text: &str) -> String {
    text.replace("[backends.shop]", "[backends.shop]\nmode = 'observe'")
}

fn settings() -> Settings {
    let redaction_key = Some(hmac::Key::new(hmac::HMAC_SHA256, b"key"));
    Settings { max_body_bytes: 1_000, redaction_key, ..Settings::default() }
}

fn shop(policy: &Policy) -> &Backend {
    policy.backends().get(Some("shop")).unwrap()
}

fn send(policy: &Policy, target: &str, headers: &[(&str, &str)], body: &[u8]) -> Routed {
    let request = HttpRequest { method: "POST", target, headers, body, ..HttpRequest::default() };
    shop(policy).decide(&request, &settings())
}

fn by_headers(policy: &Policy, target: &str, headers: &[(&str, &str)]) -> Option<Routed> {
    let request = HttpRequest { method: "POST", target, headers, ..HttpRequest::default() };
    shop(policy).decide_by_headers(&request, &settings())
}

fn gated(routed: Routed) -> GatedRequest {
    match routed.decision.to_treatment() {
        Treatment::Gated(gated) => *gated,
        other => panic!("{other:?}"),
    }
}

fn delete(message: &[u8]) -> GatedRequest {
    gated(send(&policy(POLICY), DELETE, &[GRPC], &frame(0, message)))
}

fn context(gated: &GatedRequest) -> Value {
    serde_json::from_str(gated.context.as_str()).unwrap()
}

/// The index of the case that applies.
fn case(message: &[u8]) -> Option<usize> {
    let policy = policy(POLICY);
    let gated = delete(message);
    let operation = gated.operation(Principal::parse("tokens:a").unwrap(), None);
    let rule = policy.rule(&operation.action);
    let (_, case) = rule.case(&operation, Some(&gated.proxied()), None);
    rule.cases.iter().position(|listed| Some(listed) == case)
}

#[test]
fn approvers_see_the_decoded_message_without_its_secrets() {
    let found = context(&delete(&order("id: 'o1' serial: 9007199254740993 request_id: 'r'")));
    assert_eq!((&found["id"], &found["force"]), (&json!("o1"), &json!(false)));
    assert_eq!(found["request"]["body"], r#"{"force":false,"id":"o1","serial":9007199254740993}"#);
    assert_eq!(found["request"].get(UNKNOWN_FIELD), None);

    let secrets = delete(&order("id: 'o1' key: 'hunter2' parent { password: 'hunter4' }"));
    assert!(!secrets.context.as_str().contains("hunter"));
    let other = order("id: 'o1' key: 'hunter3' parent { password: 'hunter4' }");
    assert_ne!(secrets.context, delete(&other).context);
}

#[test]
fn approval_covers_the_decoded_message_and_not_its_encoding() {
    let [a, b] = ["a", "b"].map(|key| order(&format!("labels {{ key: '{key}' value: 'x' }}")));
    let approved = delete(&[order("id: 'o1' request_id: '1'"), a.clone(), b.clone()].concat());
    let again = [b, a, order("id: 'o1' request_id: '2'")].concat();
    let headers = [GRPC, ("grpc-encoding", "gzip"), ("grpc-previous-rpc-attempts", "1")];
    assert_eq!(gated(send(&policy(POLICY), DELETE, &headers, &frame(1, &gzip(&again)))), approved);
    for more in [order("dry_run: false"), order("parent {}"), varint(99, 0)] {
        assert_ne!(delete(&[again.clone(), more].concat()).context, approved.context);
    }
}

#[test]
fn case_reads_defaults_but_never_applies_to_unknown_content() {
    assert_eq!(case(&order("id: 'tmp1' request_id: 'r'")), Some(0));
    assert_eq!(case(&order("id: 'tmp1' force: true")), None);
    assert_eq!(case(&order("id: 'tmp1' all: true")), None);
    assert_eq!(case(&order("id: 'small' all: true")), Some(1));
    let any = delimited(13, &delimited(1, b"x/other.Type"));
    for (unknown, expected) in
        [(varint(99, 1), "field 99 of shop.v1.Order"), (any, "the type of an Any")]
    {
        for id in ["id: 'tmp1'", "id: 'small'"] {
            let message = [order(id), unknown.clone()].concat();
            assert_eq!(case(&message), None, "{id}: {expected}");
            assert_eq!(context(&delete(&message))["request"][UNKNOWN_FIELD], json!([expected]));
        }
    }
}

#[test]
fn gated_call_must_be_one_protobuf_message_of_a_described_method() {
    let policy = policy(POLICY);
    let one = frame(0, &order("id: 'o1'"));
    let refusal = |target: &str, headers: &[(&str, &str)], body: &[u8]| {
        let Routed { decision, group, .. } = send(&policy, target, headers, body);
        let Decision::Refuse(Refusal { cause, message: why }) = decision else {
            panic!("{target} {headers:?}: {decision:?}")
        };
        assert_eq!(group.rule, Some(RefusalRule::UnreadableGrpc), "{why}");
        assert_eq!(cause == Cause::UnknownGrpcMethod, why.contains("must name a method"), "{why}");
        why
    };
    for kind in ["application/grpc+json", "application/grpc-web", "application/proto"] {
        assert!(refusal(DELETE, &[("content-type", kind)], &one).contains("must be a POST of"));
    }
    let json = [("content-type", "application/json"), ("content-length", "2")];
    assert!(refusal("/shop.v1.orders/%44elete/", &json, b"{}").contains("must be a POST of"));
    for encoding in [("grpc-encoding", "snappy"), ("content-encoding", "gzip")] {
        assert!(refusal(DELETE, &[GRPC, encoding], &one).contains("must be uncompressed"));
    }
    for target in ["/shop.v1.Orders/delete", "/shop.v1.Orders/Delete?a", "/shop.v1.Orders/New"] {
        assert!(refusal(target, &[GRPC], &one).contains("must name a method"), "{target}");
    }
    assert!(refusal(IMPORT, &[GRPC], &one).contains("must be one message"));
    assert!(refusal(DELETE, &[GRPC], &one.repeat(2)).contains("must be one message"));
    assert!(refusal(DELETE, &[GRPC], &frame(0, b"\x0a")).contains("is not valid protobuf"));
    let long = frame(1, &gzip(&delimited(1, &[b'a'; 1_000])));
    assert!(refusal(DELETE, &[GRPC, ("grpc-encoding", "gzip")], &long).contains("1000 bytes"));

    let truncated = send(&policy, DELETE, &[GRPC], &one[..6]).decision.to_treatment();
    assert!(
        matches!(truncated, Treatment::Refused(Refusal { cause: Cause::IncompleteBody, .. })),
        "{truncated:?}"
    );
    // The same port can serve plain HTTP.
    assert_eq!(context(&gated(send(&policy, "/v1/orders", &json, b"{}")))["request"]["body"], "{}");
}

#[test]
fn grpc_content_type_in_upper_case_is_not_plain_http() {
    let headers = [("content-type", "Application/GRPC"), ("content-length", "5")];
    let treatment =
        send(&without_descriptors(POLICY), QUOTE, &headers, &frame(0, b"")).decision.to_treatment();
    assert!(
        matches!(treatment, Treatment::Refused(Refusal { cause: Cause::UnreadableGrpc, .. })),
        "{treatment:?}"
    );
}

#[test]
fn without_descriptors_the_approval_covers_the_hash_of_one_message() {
    let policy = without_descriptors(POLICY);
    let one = frame(0, &order("id: 'o1'"));
    let request = &context(&gated(send(&policy, QUOTE, &[GRPC], &one)))["request"];
    assert_eq!(request["body_sha256"], sha256_hex(&one));
    assert_eq!(request[UNKNOWN_FIELD], json!([UNKNOWN_MESSAGE]));
    let two = send(&policy, QUOTE, &[GRPC, ("content-length", "18")], &one.repeat(2));
    assert!(
        matches!(
            two.decision.to_treatment(),
            Treatment::Refused(Refusal { cause: Cause::UnreadableGrpc, .. })
        ),
        "{two:?}"
    );
}

#[test]
fn headers_alone_allow_refuse_or_need_the_body() {
    let enforced = POLICY.replace("action = \"other\"", "action = \"other\"\nenforce = true");
    let watch = "/shop.v1.Orders/Watch";

    for (policy, target, expected) in [
        (policy(POLICY), watch, Some(TrafficOutcome::Allowed)),
        (policy(POLICY), IMPORT, Some(TrafficOutcome::Refused)),
        (policy(POLICY), DELETE, None),
        (without_descriptors(POLICY), IMPORT, None),
        (policy(&observed(POLICY)), IMPORT, Some(TrafficOutcome::WouldRefuse)),
        (policy(&observed(POLICY)), DELETE, None),
        (without_descriptors(&observed(POLICY)), IMPORT, Some(TrafficOutcome::WouldHold)),
        (without_descriptors(&observed(&enforced)), IMPORT, None),
    ] {
        let routed = by_headers(&policy, target, &[GRPC]);
        assert_eq!(routed.as_ref().map(|one| one.group.outcome), expected, "{target}");
        let is_observed =
            matches!(expected, Some(TrafficOutcome::WouldHold | TrafficOutcome::WouldRefuse));
        assert_eq!(routed.is_some_and(|one| one.decision.is_waived()), is_observed, "{target}");
    }

    // A backend may read any other body as JSON or a form.
    for kind in ["application/grpc+json", "application/json"] {
        assert_eq!(by_headers(&policy(POLICY), watch, &[("content-type", kind)]), None);
    }
}

#[test]
fn counts_keep_the_names_of_services_and_methods() {
    let known = "/shop.v1.Orders/Import";
    let unknown = "/other.v2beta1.Keys/DestroyVersion";
    let unlisted = without_descriptors(&POLICY.replace("POST /{rest...}", "PUT /{rest...}"));
    for (policy, target, headers, expected) in [
        (&policy(POLICY), known, &[GRPC][..], known),
        (&unlisted, unknown, &[GRPC][..], unknown),
        (&unlisted, unknown, &[][..], "/{id}/{id}"),
        (&unlisted, "/other.Keys/Key4f9a1c77e2", &[GRPC][..], "/{id}/{id}"),
    ] {
        assert_eq!(send(policy, target, headers, &frame(0, b"")).group.target, expected);
    }
}

#[test]
fn descriptors_count_in_the_digest() {
    let other = [SHOP.clone(), varint(99, 1)].concat();
    let changed = file::parse_with(POLICY, &|_: &str| Ok(other.clone())).unwrap();
    assert_eq!(policy(POLICY).digest(), policy(POLICY).digest());
    assert_ne!(policy(POLICY).digest(), changed.digest());
    assert_eq!(file::named_files(&format!("typo = 1\n{POLICY}")), ["shop.binpb"]);
}

#[test]
fn policy_is_refused_if_it_does_not_match_its_descriptors() {
    let errors = |text: &str, bytes: Option<&[u8]>| {
        let read = |_: &str| bytes.map(<[u8]>::to_vec).ok_or(io::Error::other("no such file"));
        format!("{:?}", file::parse_with(text, &read).unwrap_err())
    };

    assert!(errors(POLICY, None).contains("cannot be read: no such file"));
    assert!(errors(POLICY, Some(b"syntax = 'proto3';")).contains("not a binary descriptor set"));
    assert!(errors(POLICY, Some(b"")).contains("describes no method"));

    for (right, wrong, expected) in [
        ("Orders/Delete", "Orders/Delet", "lack the method /shop.v1.Orders/Delet"),
        ("body:/request_id", "body:/requestId", "lack body:/requestId in the request of /shop"),
        ("body:/key", "body:/kee", "lack body:/kee"),
    ] {
        let found = errors(&POLICY.replace(right, wrong), Some(SHOP.as_slice()));
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn written_zero_is_the_same_message() {
    let plain = order("id: 'o1'");
    assert_eq!(delete(&[plain.clone(), varint(5, 0)].concat()), delete(&plain));
    assert_ne!(delete(&[plain.clone(), varint(4, 0)].concat()), delete(&plain), "it has presence");
}

#[test]
fn well_known_types_read_as_json_and_marked_fields_are_hidden() {
    let message = order(
        "id: 'o1' dry {} before { seconds: 60 } grace { seconds: 1 nanos: 500000000 } pin: '4711' \
         settings { fields { key: 'password' value { string_value: 'hunter2' } } }",
    );
    let found = context(&delete(&message));
    let body = approval_routes::without_hidden_values(found["request"]["body"].as_str().unwrap());
    let expected = json!({
        "before": "1970-01-01T00:01:00Z", "dry": false, "force": false, "grace": "1.5s",
        "id": "o1", "pin": " ", "settings": {"password": " "},
    });
    assert_eq!(body, expected.to_string());
}
