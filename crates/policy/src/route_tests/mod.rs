//! Tests of routes, tools and backends that start from a policy file.

use approval_api::{digest::sha256_hex, names::Principal};
use approval_routes::{
    BodySent, Cause, ClientRequest, GatedRequest, HttpRequest, Refusal, RefusalKind, Settings,
    Treatment,
};
use aws_lc_rs::hmac;
use serde_json::{Value, json};

use crate::{Policy, file};

mod apis;
mod approved;
mod backends;
mod cases;
mod causes;
mod closed;
mod decision;
mod fuzz_tests;
mod graphql;
mod grpc;
mod multipart;
mod path_variants;
mod paths;
mod refused;
mod secrets;
mod stdio;
mod tools;
mod wait;
mod without_body;
mod work;

const ROUTES: &str = r#"
[[backends.api.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "delete_workspace"

[[backends.api.routes]]
request = "POST /orgs/{org}/secrets"
action = "secret_write"
workspace_id = "{org}"
context = { name = "body:/name", force = "query:force", team = "header:X-Team" }

[[backends.api.routes]]
request = "POST /open/{rest...}"
allow = true

[[backends.api.routes]]
request = "GET /{rest...}"
allow = true

[backends.api.mcp]
path = "/mcp"

[[backends.api.tools]]
tool = "delete_database"
action = "delete_workspace"
workspace_id = "arguments:/project"
context = { name = "arguments:/name" }
reason = "arguments:/explanation"
ignore = ["arguments:/requestId"]

[[backends.api.tools]]
tool = "list*"
allow = true
"#;

fn policy(text: &str) -> Policy {
    file::tests::parse_routes(text).unwrap_or_else(|errors| panic!("{errors:?}"))
}

/// `METHOD TARGET`, headers and a body.
type Sent<'a> = (&'a str, &'a [(&'a str, &'a str)], &'a str);

fn full(policy: &Policy, (line, headers, body): Sent<'_>) -> (Treatment, Option<ClientRequest>) {
    let (method, target) = line.split_once(' ').unwrap();
    let length = body.len().to_string();
    let mut headers = headers.to_vec();
    let is_grpc = headers.contains(&("content-type", "application/grpc"));
    if !body.is_empty() && !is_grpc && !headers.iter().any(|(name, _)| *name == "content-length") {
        headers.push(("content-length", &length));
    }
    let request = HttpRequest {
        method,
        host: "api",
        target,
        headers: &headers,
        body: body.as_bytes(),
        ..HttpRequest::default()
    };
    let settings = Settings {
        max_body_bytes: 0,
        redaction_key: Some(hmac::Key::new(hmac::HMAC_SHA256, b"key")),
        user_header: Some("x-auth-user".to_owned()),
    };
    policy.routes().gating(&request, &settings)
}

/// A short summary of the result.
fn brief(policy: &Policy, sent: Sent<'_>) -> String {
    match full(policy, sent).0 {
        Treatment::Ungated => "allow".to_owned(),
        Treatment::Gated(gated) => format!("{} in {}", gated.action, gated.workspace_id),
        Treatment::Refused(Refusal { cause, message }) => match cause.kind() {
            RefusalKind::Invalid => "400".to_owned(),
            RefusalKind::Unlisted => "403".to_owned(),
            RefusalKind::Incomplete => "413".to_owned(),
            RefusalKind::ByPolicy => message,
        },
    }
}

fn context(policy: &Policy, sent: Sent<'_>) -> Value {
    serde_json::from_str(gated(policy, sent).context.as_str()).unwrap()
}

const JSON: (&str, &str) = ("content-type", "application/json");
const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

/// The tests' policy with more routes, which come first.
fn with(routes: &str) -> Policy {
    policy(&ROUTES.replacen(
        "[[backends.api.routes]]",
        &format!("{routes}\n[[backends.api.routes]]"),
        1,
    ))
}

/// A route that allows requests.
fn allowing(request: &str) -> String {
    format!("[[backends.api.routes]]\nrequest = \"{request}\"\nallow = true\n")
}

/// A route that gates requests, in the workspace of its field `{workspace_id}`.
fn gating(request: &str, action: &str) -> String {
    format!("[[backends.api.routes]]\nrequest = \"{request}\"\naction = \"{action}\"\n")
}

fn gated(policy: &Policy, sent: Sent<'_>) -> GatedRequest {
    match full(policy, sent).0 {
        Treatment::Gated(gated) => *gated,
        other => panic!("{sent:?}: {other:?}"),
    }
}

#[test]
fn only_listed_requests_pass() {
    let policy = policy(ROUTES);

    for (line, expected) in [
        ("DELETE /workspaces/w1", "delete_workspace in w1"),
        ("delete /WorkSpaces/%771/", "delete_workspace in w1"),
        ("DELETE /workspaces/w1.json", "delete_workspace in w1.json"),
        ("DELETE /workspaces/w1?a=\u{fffd}", "400"),
        ("POST /open/x/y", "allow"),
        ("GET /workspaces/w1", "allow"),
        ("HEAD /a;c//..", "allow"),
        ("GET /100%25", "allow"),
        ("OPTIONS /a", "403"),
        ("PUT /x", "403"),
        ("PROPFIND /workspaces/w1", "403"),
        ("DELETE /workspaces/w1/x", "403"),
        ("POST /open%2fx", "403"),
        ("POST /open/x;y", "403"),
    ] {
        assert_eq!(brief(&policy, (line, &[], "")), expected, "{line}");
    }

    let text = ROUTES.replace("GET /{rest...}", "GET /a/{rest...}");
    assert_eq!(brief(&self::policy(&text), ("GET /b", &[], "")), "403");
}

#[test]
fn allow_route_matches_a_gated_path_only_with_the_same_fixed_segments() {
    let policy = with(&[
        "[[backends.api.routes]]\nrequest = \"DELETE /api/exports/{workspace_id}\"\naction = \"delete_workspace\"\n",
        "[[backends.api.routes]]\nrequest = \"GET /reports/{workspace_id}\"\naction = \"delete_workspace\"\n",
        &allowing("PUT /workspaces/{id}"),
        &allowing("PUT /orgs/{org}/secrets/{name}"),
        &allowing("PUT /{rest...}"),
        &allowing("DELETE /{rest...}"),
    ]
    .concat());

    for (line, expected) in [
        ("PUT /workspaces/w1", "allow"),
        ("PUT /workspaces/w1/files", "allow"),
        ("DELETE /users/1", "allow"),
        ("DELETE /workspaces-old/w1", "allow"),
        ("DELETE /workspaces/w1/files", "allow"),
        ("PUT /orgs/o/secrets/a", "allow"),
        // Backends drop these segments, or find the name beside other characters.
        ("DELETE /en/workspaces/w1", "403"),
        ("PUT /index.php/workspaces/w1", "403"),
        ("DELETE /workspaces.json/w1", "403"),
        ("DELETE /exports/w1", "403"),
        ("DELETE /api/v1/exports/w1", "403"),
        ("PUT /orgs/o/secrets", "403"),
        ("PUT /en/orgs/o/secrets", "403"),
        ("DELETE //workspaces/w1", "403"),
        ("DELETE /workspaces;x=1/w1", "403"),
        ("DELETE /x/%2e%2e/workspaces/w1", "403"),
        // Frameworks often run one handler for GET and POST.
        ("GET /workspaces/w1", "allow"),
        ("GET /orgs/o/secrets", "403"),
        ("GET /reports/w1", "delete_workspace in w1"),
        ("GET /v1/reports/w1", "403"),
        ("GET //reports/w1", "403"),
        ("GET /%2572eports/w1", "400"),
    ] {
        assert_eq!(brief(&policy, (line, &[], "")), expected, "{line}");
    }

    let refused = |line| match full(&policy, (line, &[], "")).0 {
        Treatment::Refused(Refusal { cause: Cause::UnlistedRoute, message: why }) => why,
        other => panic!("{other:?}"),
    };
    let why = refused("GET /orgs/o/secrets");
    assert!(why.ends_with(r#"such as "GET /orgs/{org}/secrets""#), "{why}");
    let why = refused("PUT /en/orgs/o/secrets");
    assert!(why.ends_with(r#"such as "PUT /en/orgs/o/secrets""#), "{why}");
}

#[test]
fn method_and_path_overrides_are_refused() {
    let policy = with(
        &[
            allowing("POST /workspaces/{id}"),
            allowing("PUT /workspaces/{id}"),
            allowing("POST /api/{rest...}"),
            allowing("DELETE /index.php"),
            allowing("MOVE /{rest...}"),
        ]
        .concat(),
    );
    let multipart = ("content-type", "multipart/form-data; boundary=x");
    let named = "--x\r\nContent-Disposition: form-data; name=\"_method\"\r\n\r\nDELETE\r\n--x--";

    for sent in [
        ("POST /workspaces/w1?a=1&_method=DELETE", &[][..], ""),
        ("GET /workspaces/w1?_method=DELETE", &[], ""),
        ("POST /workspaces/w1", &[FORM], "a=1&_METHOD[]=delete"),
        ("PUT /workspaces/w1", &[FORM], "_method=DELETE"),
        ("POST /workspaces/w1", &[], "_method=delete"),
        ("POST /workspaces/w1", &[JSON], r#"{"_method":"DELETE"}"#),
        ("POST /workspaces/w1", &[multipart], named),
        ("DELETE /workspaces/w1?_method=PUT", &[], ""),
        ("GET /x;/workspaces/w1?_method=DELETE", &[], ""),
        ("GET /x;y?_method=DELETE", &[], ""),
        ("GET /?s=/workspaces/w1&_method=DELETE", &[], ""),
        ("DELETE /index.php?s=/workspaces/w1", &[], ""),
        ("DELETE /index.php?/workspaces/w1", &[], ""),
        ("DELETE /index.php", &[FORM], "rest_route=workspaces/w1"),
        ("MOVE /x", &[("destination", "http://api/workspaces/w1")], ""),
        ("MOVE /x", &[("destination", "/dav//workspaces/w1")], ""),
        ("MOVE /x", &[("destination", "/workspaces%2Fw1")], ""),
        ("MOVE /x", &[("destination", "/workspaces/w1?from=http://api/y")], ""),
        ("POST /workspaces/w1", &[JSON], r#"{"_method":["DELETE"]}"#),
        ("POST /api/x", &[("x-http-method-override", "DELETE")], ""),
        ("POST /api/x", &[("x_http_method", "PUT,DELETE")], ""),
        ("POST /api/x", &[("x-http-method", "MERGE")], ""),
        ("PUT /workspaces/w1?_method=po\u{17f}t", &[], ""),
        ("POST /workspaces/w1", &[multipart], &named.replace("DELETE", "a")),
        ("POST /workspaces/w1", &[multipart], "--x\r\nContent-ID: _method\r\n\r\na\r\n--x--"),
        ("POST /api/x", &[("x-original-url", "/workspaces/w1")], ""),
    ] {
        assert_eq!(brief(&policy, sent), "400", "{sent:?}");
    }

    for sent in [
        ("POST /workspaces/w1", &[FORM][..], "payment_method=DELETE&_method=POST"),
        ("POST /workspaces/w1", &[JSON], r#"{"method":"DELETE","a":{"_method":"DELETE"}}"#),
        ("POST /workspaces/w1", &[("x-http-method-override", "POST")], ""),
        ("POST /workspaces/w1", &[multipart], &named.replace("_method", "a")),
        ("POST /workspaces/w1", &[multipart], &named.replace("_m", "m").replace("DELETE", "a")),
        ("GET /login?next=/workspaces/w1", &[], ""),
        ("GET /logs?method=DELETE&next=/workspaces/w1/files", &[], ""),
        ("POST /api/x?_method=PUT&next=/workspaces/w1x/a", &[], ""),
        ("MOVE /x", &[("destination", "http://api/y")], ""),
    ] {
        assert_eq!(brief(&policy, sent), "allow", "{sent:?}");
    }
}

#[test]
fn form_on_a_gated_path_must_be_complete_and_parseable() {
    let policy =
        with(&[allowing("POST /workspaces/{id}"), allowing("PUT /workspaces/{id}")].concat());
    let gzip = ("content-encoding", "gzip");
    let multipart = ("content-type", "multipart/mixed; boundary=x");
    let partial = ("x-envoy-auth-partial-body", "true");

    for (method, headers, body, expected) in [
        ("POST", &[FORM, gzip][..], "x", "400"),
        ("PUT", &[FORM, gzip], "x", "400"),
        ("PUT", &[multipart, partial], "x", "413"),
        ("POST", &[JSON, partial], "{", "413"),
        ("POST", &[FORM, ("content-length", "3")], "", "413"),
        ("POST", &[JSON], r#"{"a":1,"a":2}"#, "400"),
        ("POST", &[("content-type", "application/json; charset=utf-7")], "{}", "400"),
        ("POST", &[FORM], "{}", "400"),
        ("POST", &[], r#"{"a":1,"a":2}"#, "400"),
        ("POST", &[multipart], r#"{"a":1,"a":2}"#, "400"),
        ("POST", &[("content-type", "application/grpc+json"), ("content-length", "1")], "{", "400"),
        ("POST", &[("content-type", "application/grpc+json")], "\0\0\0\0\x01{", "allow"),
        ("PUT", &[JSON, gzip], "x", "allow"),
        ("PUT", &[JSON, partial], "{", "allow"),
        ("POST", &[("content-type", "image/png"), partial], "x", "allow"),
        ("POST", &[("content-type", "application/grpc")], "\0\0\0\0\x01a", "allow"),
    ] {
        let line = format!("{method} /workspaces/w1");
        assert_eq!(brief(&policy, (&line, headers, body)), expected, "{method} {headers:?}");
    }

    for headers in [&[FORM, gzip][..], &[multipart, partial]] {
        assert_eq!(
            brief(&policy, ("POST /open/x", headers, "x")),
            "allow",
            "nothing is gated there"
        );
    }
    assert_eq!(brief(&policy, ("DELETE /workspaces/w1", &[partial], "x")), "413");
}

#[test]
fn body_without_a_type_is_a_form_only_in_a_post() {
    let policy = with(
        &["POST", "PUT", "PATCH"]
            .map(|one| allowing(&format!("{one} /workspaces/{{id}}")))
            .concat(),
    );
    let partial = ("x-envoy-auth-partial-body", "true");
    let blank = ("content-type", " ");

    for (headers, body, as_form) in [
        (&[][..], "_method=DELETE", "400"),
        (&[blank], "_method=DELETE", "400"),
        (&[], r#"{"a":1}"#, "400"),
        (&[partial], "x", "413"),
    ] {
        for (method, expected) in
            [("POST", as_form), ("post", as_form), ("PUT", "allow"), ("PATCH", "allow")]
        {
            let line = format!("{method} /workspaces/w1");
            assert_eq!(brief(&policy, (&line, headers, body)), expected, "{method} {body}");
            let declared = [&[FORM], headers].concat();
            assert_eq!(brief(&policy, (&line, &declared, body)), as_form, "{method} {body}");
        }
    }
}

#[test]
fn a_route_that_ends_with_a_rest_gates_each_longer_path() {
    let gated = "[[backends.api.routes]]\nrequest = \"PURGE /cache/{workspace_id}/{rest...}\"\naction = \"secret_write\"\n";
    let policy = policy(
        &[gated, &allowing("POST /cache/{rest...}"), &allowing("PURGE /{rest...}")].concat(),
    );
    for (line, body, expected) in [
        ("PURGE /cache/w1/a/b", "", "secret_write in w1"),
        ("PURGE /en/cache/w1/a/b", "", "403"),
        ("POST /cache/w1/a/b", "{}", "allow"),
        ("POST /cache/w1/a/b", r#"{"_method":"PURGE"}"#, "400"),
        ("POST /cache/w1/a/b", r#"{"a":1,"a":2}"#, "400"),
    ] {
        let headers = if body.is_empty() { &[][..] } else { &[JSON] };
        assert_eq!(brief(&policy, (line, headers, body)), expected, "{line} {body}");
    }
}

#[test]
fn ambiguous_content_type_is_refused() {
    let policy = policy(ROUTES);
    for (content_type, body, expected) in [
        ("application/x-www-form-urlencoded; a=multipart", "a=1", "400"),
        ("application/x-www-form-urlencoded; a=json", "{}", "400"),
        ("application/json; a=multipart", "1", "400"),
        ("multipart/form-data; a=application/json", "1", "400"),
        ("application/grpc, application/x-www-form-urlencoded", "\0", "400"),
        ("multipart/form-data; boundary=FormBoundary7jSon", "1", "allow"),
        ("application/vnd.terraform+json", "{}", "allow"),
    ] {
        let sent = ("POST /open/x", &[("content-type", content_type)][..], body);
        assert_eq!(brief(&policy, sent), expected, "{content_type}");
    }
}

#[test]
fn a_request_has_the_reason_that_its_action_requires() {
    let policy = policy(
        "[actions.deploy]\nrequire_reason = true\n[[backends.api.routes]]\nrequest = \"POST /deploy/{workspace_id}\"\n\
         action = \"deploy\"\nreason = \"body:/why\"\n",
    );
    for (body, expected) in [
        (r#"{"why":"the fix"}"#, "deploy in w1"),
        (r#"{"why":7}"#, "deploy in w1"),
        (r#"{"why":" "}"#, "400"),
        (r#"{"why":null}"#, "400"),
        ("{}", "400"),
        ("", "413"),
    ] {
        assert_eq!(brief(&policy, ("POST /deploy/w1", &[JSON], body)), expected, "{body}");
    }
}

#[test]
fn a_field_with_two_values_is_refused() {
    let policy = policy(ROUTES);

    for (line, headers, body) in [
        ("POST /orgs/o/secrets?force=1&force=0", &[][..], ""),
        ("POST /orgs/o/secrets?force=1&FORCE=0", &[], ""),
        ("POST /orgs/o/secrets?force=1;force=0", &[], ""),
        ("POST /orgs/o/secrets?org=p", &[], ""),
        ("POST /orgs/o/secrets", &[JSON], r#"{"org":"p"}"#),
        ("POST /orgs/o/secrets?name=b", &[FORM], "name=a"),
        ("POST /orgs/o/secrets", &[("x-team", "red"), ("x_team", "blue")], ""),
        ("POST /orgs/o/secrets", &[("x-team", "red,blue")], ""),
        ("POST /orgs/o/secrets", &[FORM], "name=a&name=b"),
        ("POST /orgs/o/secrets", &[FORM], "name=a&name[]=b"),
        ("POST /orgs/o/secrets", &[JSON], r#"{"name":"a","Name":"b"}"#),
        ("POST /orgs/o/secrets", &[FORM], r#"{"name":"a","x":"&name=b&"}"#),
        ("DELETE /workspaces/w1?workspaceId=w2", &[], ""),
        ("DELETE /workspaces/w1", &[("workspace-id", "w2")], ""),
        ("DELETE /workspaces/w1", &[("cookie", "a=1; workspace_id=w2")], ""),
        ("DELETE /workspaces/w1?model.workspaceId=w2", &[], ""),
        ("POST /orgs/o/secrets?FORCE=1", &[], ""),
        (
            "DELETE /workspaces/w1",
            &[("content-type", "multipart/form-data; boundary=x")],
            "--x\r\ncontent-disposition: form-data; name=\"workspace_id\"\r\n\r\nw2\r\n--x--",
        ),
    ] {
        assert_eq!(brief(&policy, (line, headers, body)), "400", "{line} {body}");
    }

    for body in [r#"{"org":"7"}"#, r#"{"org":7}"#] {
        let repeated = ("POST /orgs/7/secrets", &[JSON][..], body);
        assert_eq!(brief(&policy, repeated), "secret_write in 7", "both say the same");
    }
}

#[test]
fn large_upload_beside_a_held_wildcard_is_told_the_limit_and_its_cause() {
    let wildcard = gating("DELETE /{rest...}", "delete_workspace") + "workspace_id = 'all'\n";
    let policy = with(&(allowing("POST /uploads") + &wildcard));

    let upload = |content_type: &str| {
        let headers = [("content-type", content_type), ("content-length", "300000")];
        let request = HttpRequest {
            method: "POST",
            target: "/uploads",
            headers: &headers,
            body: b"a=b",
            ..HttpRequest::default()
        };
        let settings = Settings { max_body_bytes: 3, ..Settings::default() };
        format!("{:?}", policy.routes().gating(&request, &settings).0)
    };

    let refused = upload(FORM.1);
    assert!(refused.contains("at most 3 bytes") && refused.contains("wildcard"), "{refused}");
    assert_eq!(upload("application/octet-stream"), "Ungated");
}
