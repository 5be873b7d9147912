//! An approval covers the complete request, and approvers see it.

use super::*;

/// The context field for the request itself.
fn bound(policy: &Policy, sent: Sent<'_>) -> Value {
    context(policy, sent)["request"].clone()
}

#[test]
fn approvers_read_the_whole_request() {
    let policy = policy(ROUTES);
    let headers = [JSON, ("x-team", "red"), ("accept-version", "2"), ("x-request-id", "7")];
    let body = r#"{"value": "s", "name": "key"}"#;
    let sent = ("POST /orgs/o%31/secrets?force=1&x", &headers[..], body);

    let expected = json!({
        "name": "key",
        "force": "1",
        "team": "red",
        "request": {
            "backend": "api",
            "method": "POST",
            "host": "api",
            "path": "/orgs/o%31/secrets",
            "query": "force=1&x",
            "headers": { "x-team": "red", "accept-version": "2" },
            "body": r#"{"name":"key","value":"s"}"#,
        },
    });
    assert_eq!(context(&policy, sent), expected);

    let form = ("POST /orgs/o/secrets", &[FORM][..], "name=a+key");
    assert_eq!(context(&policy, form)["name"], "a key");
    assert_eq!(context(&policy, ("POST /orgs/o/secrets", &[], "")).get("name"), None);

    let body = |content_type, body| {
        bound(&policy, ("DELETE /workspaces/w1", &[("content-type", content_type)], body))
    };
    let sql = "DROP TABLE a;\n-- all";
    assert_eq!(body("application/sql", sql)["body"], sql);
    assert_eq!(body("application/octet-stream", "a\0")["body_sha256"], sha256_hex("a\0"));

    let form = "--x1\r\nContent-Disposition: form-data; name=\"to\"\r\n\r\nKöln\r\n--x1--";
    assert!(body("multipart/form-data; boundary=x1", form)["body"].to_string().contains("Köln"));
    let long = "x".repeat(70_000);
    assert_eq!(body("text/plain", &long)["body_sha256"], sha256_hex(&long));
}

#[test]
fn an_approval_covers_all_that_can_change_the_operation() {
    let policy = with("");
    let bound = |headers: &[(&str, &str)], body: &str| {
        bound(&policy, ("DELETE /workspaces/w1", headers, body))
    };

    let first = bound(&[JSON], "1");
    for headers in [
        &[][..],
        &[FORM],
        &[("content-type", "application/json; charset=iso-8859-1")],
        &[JSON, ("content-encoding", "gzip")],
        &[JSON, ("stripe-account", "a")],
        &[JSON, ("x-forwarded-host", "b")],
        &[JSON, ("x-forwarded-prefix", "/b")],
        &[JSON, ("x_forwarded_host", "b")],
    ] {
        assert_ne!(first, bound(headers, "1"), "{headers:?}");
    }
    for headers in [
        &[("content-type", "APPLICATION/JSON")][..],
        &[JSON, ("authorization", "Bearer x"), ("traceparent", "1"), ("grpc-timeout", "1S")],
    ] {
        assert_eq!(first, bound(headers, "1"), "{headers:?}");
    }

    let form = |boundary: &str, delimiter: &str, value: &str| {
        let part = "Content-Disposition: form-data; name=\"a\"";
        let body = format!("--{delimiter}\r\n{part}\r\n\r\n{value}\r\n--{delimiter}--\r\n");
        bound(&[("content-type", &format!("multipart/form-data; boundary={boundary}"))], &body)
    };

    let first = form("x1", "x1", "1\n--y1\n");
    assert_eq!(first, form("z1", "z1", "1\n--y1\n"), "clients choose a new one for each attempt");
    assert_ne!(first, form("z1", "z1", "2"));
}

#[test]
fn a_hidden_value_is_covered_and_not_shown() {
    let policy = with(
        r#"[[backends.api.routes]]
request = "POST /hidden/{workspace_id}"
action = "secret_write"
redact = ["body:/value", "query:pin"]
"#,
    );
    let bound = |line: &str, content_type: &str, body: &str| {
        bound(&policy, (line, &[("content-type", content_type), ("x-shop-token", "hunter2")], body))
    };

    let json = |value: &str| bound("POST /hidden/w1?pin=hunter2", JSON.1, value);
    let first = json(r#"{"name":"a","value":"hunter2"}"#);
    assert_eq!(first, json(r#"{"value":"hunter2","name":"a"}"#));
    assert_ne!(first, json(r#"{"name":"a","value":"hunter3"}"#));
    assert!(
        first["body"]
            .as_str()
            .is_some_and(|body| body.starts_with(r#"{"name":"a","value":"hidden "#))
    );

    for (content_type, body) in [
        (JSON.1, r#"{"Value":{"a":"hunter2"}}"#),
        (FORM.1, "a=1&value=hunter2"),
        ("application/yaml", "value: hunter2"),
        (
            "multipart/form-data; boundary=x",
            "--x\r\nContent-Disposition: form-data; name=value\r\n\r\nhunter2\r\n--x--",
        ),
    ] {
        let shown = bound("POST /hidden/w1?a=1", content_type, body);
        let text = shown.to_string();
        assert!(!text.contains("hunter2") && text.contains("hidden "), "{text}");
        assert_eq!(shown.get("body_sha256"), None, "short values can be guessed from a plain hash");
    }
}

#[test]
fn a_policy_ignores_a_header_everywhere_or_binds_a_credential() {
    let routes = ROUTES.replacen("action =", "redact = [\"header:x-api-key\"]\naction =", 1);
    let policy = policy(&format!("ignore = [\"header:X-Attempt\"]{routes}"));
    let bound = |header| bound(&policy, ("DELETE /workspaces/w1", &[header], ""));
    assert_eq!(bound(("x-attempt", "1")), bound(("x-attempt", "2")));
    assert_ne!(bound(("x-api-key", "1")), bound(("x-api-key", "2")));
}

/// The test policy with a route that ignores some fields.
fn ignoring() -> Policy {
    with(
        r#"[[backends.api.routes]]
request = "POST /refunds/{workspace_id}"
action = "secret_write"
context = { amount = "body:/amount" }
reason = "body:/why"
ignore = ["query:requestId", "body:/client/token", "header:x-attempt"]
"#,
    )
}

#[test]
fn ignored_fields_do_not_need_a_new_approval() {
    let policy = ignoring();
    let attempt = std::cell::Cell::new(0);
    let gated = |line: &str, body: &str| match full(
        &policy,
        (line, &[JSON, ("x-attempt", &attempt.replace(attempt.get() + 1).to_string())], body),
    )
    .0
    {
        Treatment::Gated(gated) => *gated,
        other => panic!("{other:?}"),
    };

    let first = gated(
        "POST /refunds/w1?requestId=1&a=2",
        r#"{"amount":5,"why":"late","client":{"token":"x","id":1}}"#,
    );
    let again = gated(
        "POST /refunds/w1?requestId=2&a=2",
        r#"{"client":{"id":1,"token":"y"},"why":"it was late","amount":5}"#,
    );

    assert_eq!(first.context, again.context);
    assert!(
        !first.context.as_str().contains("late") && !first.context.as_str().contains("requestId")
    );
    let reason = "api: POST /refunds/w1. Not part of the approval: it was late";
    assert_eq!(again.reason.as_str(), reason);

    for (line, body) in [
        ("POST /refunds/w1?a=3", r#"{"amount":5,"client":{"id":1}}"#),
        ("POST /refunds/w1?a=2&requestId=1;b=1", r#"{"amount":5,"client":{"id":1}}"#),
        ("POST /refunds/w1?a=2", r#"{"amount":5,"client":{"id":2}}"#),
        ("POST /refunds/w1?a=2", r#"{"amount":5.0,"client":{"id":1}}"#),
    ] {
        assert_ne!(gated(line, body).context, first.context, "{line} {body}");
    }
}

#[test]
fn a_denial_holds_for_each_variant_of_a_request() {
    let policy = ignoring();
    let hash = |sent| match full(&policy, sent).0 {
        Treatment::Gated(gated) => gated.denial_hash,
        other => panic!("{other:?}"),
    };

    let delete = hash(("DELETE /workspaces/w1", &[][..], ""));
    for line in ["DELETE /WORKSPACES/w1/", "DELETE /workspaces/%571?y=2"] {
        assert_eq!(hash((line, &[], "")), delete, "{line}");
    }
    assert_ne!(hash(("DELETE /workspaces/w2", &[], "")), delete);
    for body in ["{}", r#"{"unknown":1}"#] {
        assert_eq!(hash(("DELETE /workspaces/w1", &[JSON], body)), delete, "{body}");
    }

    let refund = |body| hash(("POST /refunds/w1", &[JSON][..], body));
    let first = refund(r#"{"amount":5,"why":"late","id":1}"#);
    assert_eq!(refund(r#"{ "id":1, "why":"please", "amount":5 }"#), first);
    assert_ne!(refund(r#"{"amount":5,"id":2}"#), first);
    assert_ne!(refund(r#"{"amount":6,"id":1}"#), first);
    for body in [r#"{"amount":10.0}"#, r#"{"amount":1e1,"why":"again"}"#] {
        assert_eq!(refund(body), refund(r#"{"amount":10}"#), "{body}");
    }
}

#[test]
fn per_request_headers_of_cdns_and_tracers_are_not_covered() {
    let policy = policy(ROUTES);
    let shown =
        |name| bound(&policy, ("DELETE /workspaces/w1", &[(name, "1")], ""))["headers"].take();

    for name in "cdn-loop x-amz-cf-id cloudfront-viewer-address fastly-ff x-timer x-varnish \
                 x-request-start connect-time total-route-time x-cloud-trace-context x-azure-ref \
                 x-appgw-trace-id x-datadog-trace-id sentry-trace newrelic elastic-apm-traceparent \
                 x-dynatrace postman-token"
        .split(' ')
    {
        assert_eq!(shown(name), Value::Null, "{name}");
    }
    for name in ["fastly-soft-purge", "x-amz-bypass-governance-retention", "x-ms-delete-snapshots"]
    {
        assert!(shown(name).is_object(), "{name}");
    }
}

#[test]
fn signature_of_a_presigned_url_is_neither_covered_nor_stored() {
    let policy = policy(ROUTES);
    let signature = "X-Amz-Date=1&X-Amz-Signature=2&X-Amz-Credential=3&X-Amz-Expires=4&\
                     X-Amz-Security-Token=5";
    let target = format!("/workspaces/w1?{signature}&X-Amz-Algorithm=a&versionId=7");
    let shown = bound(&policy, (&format!("DELETE {target}"), &[("x-original-url", &target)], ""));
    assert_eq!(shown["query"], "X-Amz-Algorithm=a&versionId=7");
    assert_eq!(shown["headers"]["x-original-url"], "/workspaces/w1?X-Amz-Algorithm=a&versionId=7");

    let query = |query: &str| {
        bound(&policy, (&format!("DELETE /workspaces/w1?{query}"), &[], ""))["query"].to_string()
    };
    assert!(query(signature).contains("X-Amz-Date=1&X-Amz-Signature=hidden "));
    assert!(query("X-Amz-Algorithm=a&X-Amz-Date=1;force=true").contains("force=true"));
}

#[test]
fn final_star_ignores_or_hides_every_name_with_the_prefix() {
    let policy = with(&format!(
        "{}ignore = ['header:X-Mesh-*', 'query:utm_*']\nredact = ['header:x-pin-*', 'query:pin*']\n",
        gating("DELETE /a/{workspace_id}", "delete_workspace")
    ));
    let headers = [("x-mesh-id", "1"), ("x-meshes", "1"), ("x-pin-a", "hunter2")];
    let shown = bound(&policy, ("DELETE /a/w1?utm_a=1&utm=2&pin2=hunter2", &headers, ""));
    let names: Vec<&String> = shown["headers"].as_object().unwrap().keys().collect();
    assert_eq!(names, ["x-meshes", "x-pin-a"]);
    assert!(shown["query"].to_string().starts_with("\"utm=2&pin*=hidden "), "{shown}");
    assert!(!shown.to_string().contains("hunter2"), "{shown}");
}

#[test]
fn user_header_is_never_hidden() {
    let policy = policy(&ROUTES.replacen("action =", "redact = ['header:x-auth-*']\naction =", 1));
    let shown = bound(&policy, ("DELETE /workspaces/w1", &[("x-auth-user", "sam")], ""));
    assert_eq!(shown["headers"]["x-auth-user"], "sam");
}

#[test]
fn grpc_gateway_copy_of_a_header_is_covered_only_if_the_original_is() {
    let policy = with("");
    let line = "DELETE /workspaces/w1";

    for (name, is_covered) in [
        ("connect-timeout-ms", false),
        ("grpcgateway-authorization", false),
        ("grpcgateway-cookie", false),
        ("grpcgateway-user-agent", false),
        ("grpcgateway-content-type", true),
        ("grpcgateway-grpcgateway-accept", true),
        ("grpcgateway-host", true),
        ("grpcgateway-if-match", true),
        ("grpcgateway-x-approval-id", true),
    ] {
        let headers = &bound(&policy, (line, &[(name, "a=1")], ""))["headers"];
        assert_eq!(headers.get(name).is_some(), is_covered, "{name}");
    }
}

#[test]
fn grpc_gateway_cookie_cannot_name_another_workspace() {
    for cookies in ["a=1; workspace_id=w2", "a=1,\nworkspace_id=w2"] {
        let headers = [("cookie", "b=1"), ("grpcgateway-cookie", cookies)];
        assert_eq!(brief(&with(""), ("DELETE /workspaces/w1", &headers, "")), "400", "{cookies}");
    }
}

#[test]
fn redact_also_covers_and_hides_the_grpc_gateway_copy() {
    let route = gating("PUT /hidden/{workspace_id}", "secret_write");
    let policy = with(&(route + "redact = ['header:cookie']"));
    let first = bound(&policy, ("PUT /hidden/w1", &[("grpcgateway-cookie", "a=hunter1")], ""));
    let second = bound(&policy, ("PUT /hidden/w1", &[("grpcgateway-cookie", "a=hunter2")], ""));
    assert_ne!(first, second);
    assert!(!first.to_string().contains("hunter"), "{first}");
}

#[test]
fn ignore_also_applies_to_the_grpc_gateway_copy() {
    let route = gating("PUT /ignored/{workspace_id}", "secret_write");
    let policy = with(&(route + "ignore = ['header:x-attempt']"));
    let with_copy = bound(&policy, ("PUT /ignored/w1", &[("grpcgateway-x-attempt", "2")], ""));
    assert_eq!(with_copy, bound(&policy, ("PUT /ignored/w1", &[], "")));
}

#[test]
fn route_can_read_the_grpc_gateway_copy_itself() {
    let route = gating("PUT /sites/{workspace_id}", "secret_write");
    let policy = with(&(route + "context = { client = 'header:grpcgateway-user-agent' }"));
    let headers = [("user-agent", "grpc-go/1"), ("grpcgateway-user-agent", "curl")];
    assert_eq!(brief(&policy, ("PUT /sites/w1", &headers, "")), "secret_write in w1");
}

#[test]
fn grpc_gateway_copy_cannot_differ_from_a_header_that_the_route_reads() {
    let route = gating("PUT /sites/{workspace_id}", "secret_write");
    let policy = with(&(route + "context = { site = 'header:origin' }"));
    for (copy, expected) in [("a", "secret_write in w1"), ("b", "400")] {
        let headers = [("origin", "a"), ("grpcgateway-origin", copy)];
        assert_eq!(brief(&policy, ("PUT /sites/w1", &headers, "")), expected);
    }
}
