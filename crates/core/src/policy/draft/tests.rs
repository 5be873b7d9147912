use approval_api::escape::is_misleading;
use aws_lc_rs::hmac;
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::{Value, json};

use super::*;
use crate::policy::{
    Policy, file,
    routes::{HttpRequest, Settings, Treatment},
};

fn backend() -> BackendName {
    BackendName::parse("shop").unwrap()
}

fn draft(document: &Value) -> Draft {
    from_openapi(document, &backend(), None).unwrap()
}

fn with_paths(paths: Value) -> Draft {
    draft(&json!({"openapi": "3.1.0", "paths": paths}))
}

fn policy(draft: &Draft) -> Policy {
    file::parse(&draft.text).unwrap_or_else(|errors| panic!("{errors:?}\n{}", draft.text))
}

fn treatment(draft: &Draft, request: &HttpRequest<'_>) -> Treatment {
    let redaction_key = Some(hmac::Key::new(hmac::HMAC_SHA256, b"key"));
    let settings = Settings { max_body_bytes: 1_000, redaction_key, ..Settings::default() };
    policy(draft).backends().get(Some("shop")).unwrap().routes.gating(request, &settings).0
}

fn brief(treatment: Treatment) -> String {
    match treatment {
        Treatment::Ungated => "allow".to_owned(),
        Treatment::Gated(gated) => gated.action.to_string(),
        Treatment::Refused(_) => "refuse".to_owned(),
    }
}

#[track_caller]
fn assert_treats(draft: &Draft, expected: &[(&str, &str)]) {
    for (line, expected) in expected {
        let (method, target) = line.split_once(' ').unwrap();
        let request = HttpRequest { method, target, ..Default::default() };
        assert_eq!(brief(treatment(draft, &request)), *expected, "{line}\n{}", draft.text);
    }
}

fn call(draft: &Draft, tool: &str) -> String {
    let line = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": tool}});
    brief(treatment(draft, &HttpRequest::stdio(line.to_string().as_bytes())))
}

fn id(id: &str) -> Value {
    json!({"operationId": id})
}

#[test]
fn method_alone_decides_and_words_only_sort_and_flag() {
    let draft = with_paths(json!({
        "/a/search": {"post": id("searchOrders"), "options": {}},
        "/auth.revoke": {"get": id("auth_revoke")},
        "/orders": {"get": id("listDeletedOrders"), "head": {}},
        "/orders/{id}/purge": {"post": {"summary": "Purge an order.\nForever."}},
    }));
    assert_treats(
        &draft,
        &[
            ("POST /a/search", "shop_search_orders"),
            ("OPTIONS /a/search", "allow"),
            ("GET /auth.revoke", "allow"),
            ("HEAD /orders", "allow"),
            ("DELETE /orders", "refuse"),
        ],
    );
    assert_eq!(draft.warnings, ["GET /auth.revoke is allowed, but sounds like a write"]);
    assert_eq!((draft.held, draft.allowed), (2, 3));
    let (_, entries) = draft.text.split_once("[backends.shop]\nmode = \"observe\"").unwrap();
    let first = "[[backends.shop.routes]]\nrequest = \"POST /orders/{id}/purge\"\n\
                 action = \"shop_post_orders_id_purge\"\nworkspace_id = \"shop\"\n\
                 [actions.shop_post_orders_id_purge]\ntitle = \"Purge an order in {workspace}\"\n\
                 # severity = \"high\"";
    assert_eq!(entries.split("\n\n").nth(1), Some(first));
}

#[test]
fn literal_segments_precede_fields_even_if_the_field_sounds_more_dangerous() {
    let draft = with_paths(json!({
        "/keys/{id}": {"post": id("destroy")},
        "/keys/{id}:sign": {"post": id("sign")},
        "/keys/~import": {"post": id("import")},
    }));
    assert_treats(
        &draft,
        &[
            ("POST /keys/1", "shop_destroy"),
            ("POST /keys/1:sign", "shop_sign"),
            ("POST /keys/~import", "shop_import"),
        ],
    );
}

#[test]
fn merged_operations_get_a_title_that_is_true_for_all() {
    let draft = with_paths(json!({
        "/{Bucket}#cors": {"delete": {"summary": "Delete the CORS rules"}},
        "/{name}/": {"delete": {"summary": "Delete the bucket"}},
    }));
    assert_treats(&draft, &[("DELETE /b?cors", "shop_delete_bucket")]);
    assert!(draft.text.contains("# Delete the CORS rules\n# Delete the bucket\n"));
    assert!(draft.text.contains("title = \"DELETE /Bucket in {workspace}\""), "{}", draft.text);
}

#[test]
fn base_path_comes_from_the_closest_server_or_the_option() {
    let paths = json!({"/a": {"get": {}, "put": {"servers": [{"url": "//up.example/files/"}]}}});
    let server = json!({"url": "https://{host}/api/{v}", "variables": {"v": {"default": "v2"}}});
    let document = json!({"openapi": "3.0.3", "servers": [server, {"url": "/"}], "paths": paths});
    let described = draft(&document);
    assert_treats(&described, &[("GET /api/v2/a", "allow"), ("PUT /files/a", "shop_put_files_a")]);
    assert!(described.warnings[0].contains("different base paths"));
    let chosen = from_openapi(&document, &backend(), Some("/admin/")).unwrap();
    assert_treats(&chosen, &[("GET /admin/a", "allow"), ("GET /api/v2/a", "refuse")]);
    let swagger = json!({"swagger": 2.0, "basePath": "/v1", "paths": {"/a": {"get": {}}}});
    assert_treats(&draft(&swagger), &[("GET /v1/a", "allow"), ("GET /a", "refuse")]);
}

#[test]
fn multi_segment_fields_take_slashes() {
    let parameters = json!([{"$ref": "#/components/parameters/ref"}]);
    let draft = draft(&json!({
        "openapi": "3.0.3",
        "components": {"parameters": {"ref": {"name": "ref", "in": "path", "x-multi-segment": true}}},
        "paths": {
            "/refs/{ref}": {"parameters": parameters, "delete": id("deleteRef")},
            "/refs/{ref}/lock": {"delete": {"operationId": "unlock", "parameters": parameters}},
            "/files/{key+}": {"get": {}},
            "/pulls/{pull.id}.{format}": {"get": {}},
        },
    }));
    assert_treats(
        &draft,
        &[
            ("DELETE /refs/heads/a", "shop_delete_ref"),
            ("DELETE /refs/heads%2Fa/lock", "shop_unlock"),
            ("GET /files/a/b", "allow"),
            ("GET /pulls/1.diff", "allow"),
        ],
    );
}

#[test]
fn inexpressible_operation_becomes_a_comment_and_a_warning() {
    let draft = with_paths(json!({
        "/a": {"get": {}},
        "/elsewhere": {"$ref": "https://example.com/paths.json#/a"},
        "/ping": {"head": {}},
        "/users('{id}')": {"delete": {}},
    }));
    let starts = ["left out DELETE /users('{id}')", "left out HEAD /ping", "the external $ref"];
    assert_eq!(draft.warnings.len(), starts.len());
    for (warning, start) in draft.warnings.iter().zip(starts) {
        assert!(warning.starts_with(start), "{warning}");
        assert!(draft.text.contains(&format!("\n# WARNING: {warning}\n")));
    }
    assert_treats(&draft, &[("DELETE /users('1')", "refuse"), ("GET /ping", "refuse")]);
}

#[test]
fn passwords_and_write_only_fields_are_hidden() {
    let user = json!({"$ref": "#/components/schemas/User"});
    let properties = json!({
        "adminPassword": {"type": ["string", "null"]},
        "must_change_password": {"type": "boolean"},
        "keys": {"items": {"properties": {"pem": {"writeOnly": true}}}},
        "a/b": {"allOf": [{"format": "password"}]},
        "manager": user,
    });
    let draft = draft(&json!({
        "openapi": "3.0.3",
        "components": {"schemas": {"User": {"allOf": [user, {"properties": properties}]}}},
        "paths": {"/users": {"post": {
            "parameters": [{"name": "pin", "in": "query", "schema": {"format": "password"}}],
            "requestBody": {"content": {"application/json": {"schema": user}}},
        }}},
    }));
    let body = json!({
        "adminPassword": "s3cret", "keys": [{"pem": "s3cret"}], "a/b": "s3cret",
        "manager": {"adminPassword": "s3cret", "name": "kim"}, "must_change_password": false,
    });
    let (body, headers) = (body.to_string(), &[("content-type", "application/json")]);
    let (method, target, body) = ("POST", "/users?pin=s3cret", body.as_bytes());
    let request = HttpRequest { method, target, headers, body, ..Default::default() };
    let Treatment::Gated(gated) = treatment(&draft, &request) else { panic!("not held") };
    let shown = gated.context.as_str();
    assert!(
        !shown.contains("s3cret") && shown.contains("kim") && shown.contains("false"),
        "{shown}"
    );
}

#[test]
fn lists_and_maps_of_passwords_are_hidden() {
    let password = json!({"type": "string", "format": "password"});
    let schema = json!({"properties": {
        "codes": {"type": "array", "items": password},
        "labels": {"additionalProperties": {"type": "string"}},
        "logins": {"additionalProperties": password},
        "users": {"additionalProperties": {"properties": {"pin": password}}},
    }});
    let draft =
        with_paths(json!({"/a": {"post": {"parameters": [{"in": "body", "schema": schema}]}}}));
    assert!(draft.text.contains("redact = [\"body:/codes\", \"body:/logins\"]"), "{}", draft.text);
    assert_eq!(draft.warnings.len(), 1, "{:?}", draft.warnings);
    assert!(draft.warnings[0].starts_with("the secret /pin in a map"), "{:?}", draft.warnings);
}

#[test]
fn swagger_bodies_and_forms_hide_passwords() {
    let body = json!({"in": "body", "schema": {"properties": {"password": {"type": "string"}}}});
    let form = json!({"in": "formData", "name": "pin", "type": "string", "format": "password"});
    let paths = json!({"/a": {"post": {"parameters": [body, form]}}});
    let draft = draft(&json!({"swagger": "2.0", "paths": paths}));
    assert!(draft.text.contains("redact = [\"body:/password\", \"body:/pin\"]"), "{}", draft.text);
}

#[test]
fn broken_or_huge_description_is_an_error() {
    let many = (0..=MAX_OPERATIONS).map(|number| (format!("/{number}"), json!({"get": {}})));
    for (document, why) in [
        (json!([]), "neither OpenAPI 3 nor Swagger 2"),
        (json!({"openapi": "30", "paths": {}}), "neither OpenAPI 3 nor Swagger 2"),
        (json!({"openapi": "3.0.0", "paths": []}), "no `paths`"),
        (json!({"openapi": "3.0.0", "paths": {"/a*": {"get": {}}}}), "left out GET /a*"),
        (json!({"openapi": "3.0.0", "paths": many.collect::<Value>()}), "more than 5000"),
    ] {
        let error = from_openapi(&document, &backend(), None).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn only_tools_with_the_read_only_hint_are_allowed() {
    let tool = |name: &str, annotations: Value| json!({"name": name, "annotations": annotations});
    let (reads, schema) = (json!({"readOnlyHint": true}), json!({"pin": {"writeOnly": true}}));
    let tools = [
        tool("status", reads.clone()),
        tool("get_log", json!({"destructiveHint": false, "readOnlyHint": "true"})),
        tool("drop_table", reads.clone()),
        tool("*", reads.clone()),
        // The gate cannot tell these two apart.
        tool("Sync", reads),
        json!({"name": "sync", "inputSchema": {"properties": schema}}),
    ];
    let draft = from_tools(&tools, &backend()).unwrap();
    let treated = ["status", "get_log", "drop_table", "Sync", "other"].map(|one| call(&draft, one));
    assert_eq!(treated, ["allow", "shop_get_log", "allow", "shop_sync", "refuse"]);
    assert_eq!(draft.warnings.len(), 2, "{:?}", draft.warnings);
    assert!(draft.text.contains("the server's own claim"));
    assert!(draft.text.contains("redact = [\"arguments:/pin\"]"));
}

#[test]
fn read_only_tool_with_an_output_file_is_flagged() {
    let (hints, schema) = (json!({"readOnlyHint": true}), json!({"properties": {"filename": {}}}));
    let tool = json!({"name": "snapshot", "annotations": hints, "inputSchema": schema});
    let draft = from_tools(&[tool], &backend()).unwrap();
    assert_eq!(draft.warnings, ["snapshot is allowed, but sounds like a write"]);
}

/// Text that tries to break out of its string, comment or line.
fn hostile_text() -> impl Strategy<Value = String> {
    let long = "Long".repeat(30);
    let parts = [
        "a",
        "B",
        "é",
        " ",
        ".",
        "\"",
        "'''",
        "\\",
        "\n",
        "\r",
        "#",
        "*",
        "~",
        "{",
        "}",
        "{command}",
        "\u{1b}[2J",
        "\u{9b}",
        "\u{7f}",
        "\u{202e}",
        "\u{2028}",
        "\nallow = true\n",
        &long,
    ];
    vec(select(parts.map(str::to_owned).to_vec()), 0..5).prop_map(|parts| parts.concat())
}

fn path() -> impl Strategy<Value = String> {
    let usual = ["a", "A", "b", "{x}", "{y}", "{x+}", "{x}:get", "{y+}:get", "{x}.{y}", "a:get"];
    let segment =
        prop_oneof![6 => select(usual.to_vec()).prop_map(String::from), 1 => hostile_text()];
    vec(segment, 0..4).prop_map(|segments| format!("/{}", segments.join("/")))
}

fn assert_is_harmless(draft: &Draft) {
    let printed = draft.text.replace('\n', "") + &draft.warnings.concat();
    assert!(!printed.contains(is_misleading), "{printed:?}");
    let policy = policy(draft);
    let routes = &policy.backends().get(Some("shop")).unwrap().routes;
    assert_eq!(routes.routes.len() + routes.tools.len(), draft.held + draft.allowed);
    assert_eq!(routes.gate_rules().count(), draft.held);
    for route in &routes.routes {
        assert_eq!(route.gate.is_none(), route.request.to_string().starts_with("GET "));
    }
    for title in policy.actions().values().filter_map(|rule| rule.title.as_ref()) {
        assert_eq!(title.as_str().matches('{').count(), 1, "{title:?}");
    }
}

proptest! {
    #[test]
    fn no_description_injects_anything_or_breaks_the_policy(
        operations in vec((path(), select(&["get", "post", "head"][..]), hostile_text()), 0..12),
    ) {
        let mut document = json!({"openapi": "3.0.0", "paths": {"/ok": {"put": {}}}});
        for (path, method, text) in operations {
            let schema = json!({"properties": {&text: {"writeOnly": true}}});
            let query = json!({"in": "query", "name": text, "format": "password"});
            let parameters = json!([{"in": "body", "schema": schema}, query, {"$ref": text}]);
            document["paths"][path][method] =
                json!({"summary": text, "operationId": text, "parameters": parameters});
        }
        assert_is_harmless(&draft(&document));
    }

    #[test]
    fn no_tool_injects_anything_or_breaks_the_policy(
        tools in vec((hostile_text(), hostile_text(), any::<bool>()), 0..8),
    ) {
        let tools = tools.into_iter().map(|(name, title, reads)| {
            json!({"name": format!("{name}."), "title": title, "annotations": {"readOnlyHint": reads}})
        });
        let tools: Vec<Value> = tools.chain([json!({"name": "ok"})]).collect();
        assert_is_harmless(&from_tools(&tools, &backend()).unwrap());
    }
}
