use approval_api::{escape::is_misleading, names::Principal};
use approval_policy::{Policy, file};
use approval_routes::{HttpRequest, Settings, Treatment};
use aws_lc_rs::hmac;
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::{Value, json};

use super::*;

fn options() -> Options {
    Options {
        backend: BackendName::parse("shop").unwrap(),
        workspace: None,
        self_approval: false,
        observe: false,
    }
}

fn draft(document: &Value) -> Draft {
    from_openapi(document, &options(), None).unwrap()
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

/// The title of a held request, or what else happens to it.
fn title(draft: &Draft, request: &HttpRequest<'_>) -> String {
    match treatment(draft, request) {
        Treatment::Gated(gated) => {
            policy(draft).title(&gated.operation(Principal::parse("tokens:agent").unwrap(), None))
        }
        other => brief(other),
    }
}

fn call(draft: &Draft, tool: &str, arguments: &Value) -> String {
    let params = json!({"name": tool, "arguments": arguments});
    let line = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
    title(draft, &HttpRequest::stdio(line.to_string().as_bytes()))
}

fn id(id: &str) -> Value {
    json!({"operationId": id})
}

/// The draft with its offered routes.
fn uncommented(draft: &Draft) -> Draft {
    let starts = ["[[", "request = ", "allow = "];
    let text = starts.iter().fold(draft.text.clone(), |text, start| {
        text.replace(&format!("\n# {start}"), &format!("\n{start}"))
    });
    Draft { text, ..draft.clone() }
}

#[test]
fn draft_without_a_description_has_one_action_for_each_write() {
    let draft = without_description(&options()).unwrap();

    assert_treats(
        &draft,
        &[
            ("GET /a", "allow"),
            ("HEAD /a", "allow"),
            ("OPTIONS /", "allow"),
            ("LIST /a/b/", "refuse"),
            ("POST /", "shop_post"),
            ("PUT /a", "shop_put"),
            ("PATCH /a", "shop_patch"),
            ("DELETE /a/b%2Fc", "shop_delete"),
            ("GET /a?_method=DELETE", "refuse"),
            ("PURGE /a", "refuse"),
        ],
    );
    assert!(draft.warnings[0].contains("cannot find GET requests that write"));
    assert!(draft.text.lines().count() <= 51, "{}", draft.text);

    let target = "/repos/agent/demo?force=1&token=s3cret";
    let request = HttpRequest { method: "DELETE", target, ..Default::default() };
    assert_eq!(title(&draft, &request), "DELETE /repos/agent/demo?force=1&token=… on shop");
}

#[test]
fn appended_routes_are_tried_before_the_held_wildcard() {
    let mut draft = without_description(&options()).unwrap();
    let route = |request: &str, keys: &str| {
        format!("[[backends.shop.routes]]\nrequest = \"{request}\"\n{keys}\n")
    };
    let gate = "action = \"named\"\nworkspace_id = \"shop\"";

    draft.text += "[actions.named]\n";
    draft.text += &(route("POST /{index}/_search", "allow = true") + &route("PUT /a/{b}", gate));
    draft.text += &(route("PUT /{rest...}:get", "allow = true") + &route("GET /deploy", gate));

    assert_treats(
        &draft,
        &[
            ("POST /logs/_search", "allow"),
            ("POST /logs/_delete_by_query", "shop_post"),
            ("PUT /a/1", "named"),
            ("PUT /b/1:get", "allow"),
            ("GET /deploy", "named"),
        ],
    );

    for keys in ["allow = true", gate] {
        let errors = file::parse(&(draft.text.clone() + &route("POST /{all...}", keys)));
        assert!(errors.unwrap_err()[0].message.contains("unreachable"));
    }
}

#[test]
fn options_set_the_workspace_and_self_approval_but_grant_no_role() {
    let with = |workspace: &str| Options {
        workspace: WorkspaceId::parse(workspace).ok(),
        self_approval: true,
        ..options()
    };
    let draft = without_description(&with("alice")).unwrap();
    let request = HttpRequest { method: "PUT", target: "/a", ..Default::default() };
    assert_eq!(title(&draft, &request), "PUT /a on shop in alice");
    let policy = policy(&draft);
    assert!(policy.bindings().is_empty() && policy.actions().values().all(|one| one.self_approval));
    for chosen_by_the_sender in ["{rest}", "query:team"] {
        assert!(without_description(&with(chosen_by_the_sender)).is_err());
    }
}

#[test]
fn get_that_sounds_like_a_write_is_held() {
    for (path, summary, id, is_held) in [
        ("/users/{id}/delete", "Do", "do_users__id__delete_get", true),
        ("/users/{id}", "", "deleteUserUsingGET", true),
        ("/members/{id}/x/", "", "members_purge_retrieve", true),
        ("/members/{id}/x/", "", "members_activate_retrieve", true),
        ("/members/{id}/x", "", "getMembersPurge", true),
        ("/deploy", "", "", true),
        ("/apps/{id}/restart.{format}", "Get it running", "", true),
        ("/auth.revoke", "", "", true),
        ("/keys/{id}:destroy", "", "", true),
        ("/removeUser/{id}", "", "", true),
        ("/users({id})/x", "Disables a user", "", true),
        ("/deleteuser", "", "", true),
        ("/cache/flushall", "", "", true),
        ("/users/deleted", "", "", false),
        ("/dropdown", "Get the choices", "", false),
        ("/orders", "", "listDeletedOrders", false),
        ("/deploy_keys", "", "deploy_keys_list", false),
        ("/deploy-keys/{id}", "Get a deploy key", "getDeployKey", false),
        ("/transfers/{id}", "", "getTransfer", false),
        ("/members/{id}", "", "members_retrieve", false),
    ] {
        let draft = with_paths(json!({path: {"get": {"summary": summary, "operationId": id}}}));
        let line = format!("GET {}", path.replace(['{', '}'], ""));
        assert_treats(&draft, &[(&line, if is_held { "shop_get" } else { "allow" })]);
    }
}

#[test]
fn described_read_that_resembles_a_held_get_still_passes() {
    let draft = with_paths(json!({
        "/apps/{id}": {"get": id("removeApp")},
        "/teams/{team}/apps/{id}": {"get": id("showApp")},
    }));
    assert_treats(
        &draft,
        &[
            ("GET /apps/1", "shop_get"),
            ("GET /teams/t/apps/1", "allow"),
            ("GET /en/apps/1", "refuse"),
        ],
    );
}

#[test]
fn operations_that_share_a_path_are_held_if_any_writes() {
    let same = with_paths(json!({"/a/{x}": {"get": id("show")}, "/a/{y}/": {"get": id("purge")}}));
    assert_treats(&same, &[("GET /a/1", "shop_get"), ("GET /b", "allow")]);

    let with_action = |action: &str| {
        with_paths(json!({
            "/#Action=DescribeDBInstances": {"get": id("GET_DescribeDBInstances")},
            format!("/#Action={action}"): {"get": id(&format!("GET_{action}"))},
        }))
    };
    for action in ["DeleteDBInstance", "FailoverDBCluster"] {
        let draft = with_action(action);
        assert_treats(&draft, &[("GET /?Action=X", "shop_get"), ("GET /other", "shop_get")]);
        assert!(draft.allowed == 0 && draft.warnings[0].contains("needs a policy by hand"));
    }
    assert_treats(&with_action("ListTags"), &[("GET /?Action=ListTags", "allow")]);

    let unnamed = with_paths(json!({"/a*/delete": {"get": {}}}));
    assert_treats(&unnamed, &[("GET /ab/delete", "shop_get")]);
}

#[test]
fn post_that_sounds_like_a_read_is_held_and_offered() {
    let draft = with_paths(json!({
        "/{index}/_search": {"post": {}},
        "/{index}/_delete_by_query": {"post": {}},
        "/{index}/_update_by_query": {"post": {}},
        "/points/{id}": {"post": {"summary": "Get", "operationId": "get_points"}},
        "/points/purge": {"post": {}},
        "/users/{id}": {"post": id("listUserRoles")},
        "/lists": {"post": id("createList")},
    }));

    let offered = ["POST /logs/_search", "POST /users/1"];
    assert_treats(&draft, &offered.map(|line| (line, "shop_post")));

    let draft = uncommented(&draft);
    assert_treats(&draft, &offered.map(|line| (line, "allow")));

    let held = [
        "POST /a/_delete_by_query",
        "POST /a/_update_by_query",
        "POST /points/purge",
        "POST /lists",
    ];
    assert_treats(&draft, &held.map(|line| (line, "shop_post")));
}

#[test]
fn base_path_comes_from_the_closest_server_or_the_option() {
    let paths = json!({"/purge": {"get": {}}, "/drop": {"get": {"servers": [{"url": "//h/up/"}]}}});
    let server = json!({"url": "https://{host}/api/{v}", "variables": {"v": {"default": "v2"}}});
    let document = json!({"openapi": "3.0.3", "servers": [server, {"url": "/"}], "paths": paths});
    let described = draft(&document);
    assert_treats(&described, &[("GET /api/v2/purge", "shop_get"), ("GET /up/drop", "shop_get")]);
    assert!(described.warnings[0].contains("different base paths"));
    let chosen = from_openapi(&document, &options(), Some("/admin/")).unwrap();
    assert_treats(&chosen, &[("GET /admin/purge", "shop_get")]);
    let swagger = json!({"swagger": 2.0, "basePath": "/v1", "paths": {"/purge": {"get": {}}}});
    assert_treats(&draft(&swagger), &[("GET /v1/purge", "shop_get")]);
}

#[test]
fn multi_segment_fields_take_slashes() {
    let parameters = json!([{"name": "ref", "in": "path", "x-multi-segment": true}]);
    let draft = with_paths(json!({
        "/drop/{ref}": {"parameters": parameters, "get": {}},
        "/purge/{key+}": {"get": {}},
    }));
    assert_treats(&draft, &[("GET /drop/heads/a", "shop_get"), ("GET /purge/a/b", "shop_get")]);
}

#[test]
fn external_operations_are_reported_and_no_credential_is_copied() {
    let external = json!({"$ref": "https://sam:s3cret@example.com/a.json?key=s3cret#/a"});
    let servers = json!([
        {"url": "https://sam:a/s3cret@h/bot{token}?key=s3cret", "variables": {"token": {"default": "s3cret"}}},
        {"url": "/"},
    ]);
    let body = json!({"content": {"application/json": {"schema": external}}});
    let paths = json!({
        "/a": external,
        "/purge?key=s3cret": {"get": external},
        "/b": {"put": {"requestBody": body}},
    });

    let draft = draft(&json!({"openapi": "3.0.3", "servers": servers, "paths": paths}));

    assert!(draft.warnings[0].starts_with("2 of the operations and paths are only an external"));
    assert!(draft.warnings[1].contains("its secrets are not listed"));
    assert!(!draft.text.contains("s3cret"), "{}", draft.text);
    assert_treats(&draft, &[("GET /bot123/purge", "shop_get")]);
}

#[test]
fn secret_fields_are_listed_but_not_paging_tokens_or_write_only_fields() {
    let user = json!({"$ref": "#/components/schemas/User"});
    let string = json!({"type": "string"});
    let properties = json!({
        "pin": {"allOf": [{"format": "password"}]},
        "hooks": {"items": {"properties": {"pushSecret": {"type": ["string", "null"]}}}},
        "client_secret": string,
        "has_secret": {"type": "boolean"},
        "authorized_keys": {"type": "string", "writeOnly": true},
        "nextPageToken": string,
        "continuation_token": string,
        "manager": user,
    });

    let draft = draft(&json!({
        "openapi": "3.0.3",
        "components": {"schemas": {"User": {"allOf": [user, {"properties": properties}]}}},
        "paths": {"/users": {"post": {
            "parameters": [{"name": "bot_token", "in": "formData", "type": "string"}],
            "requestBody": {"content": {"application/json": {"schema": user}}},
        }}},
    }));

    assert!(draft.text.contains(r#" = ["bot_token", "pin", "pushSecret"]"#), "{}", draft.text);
}

#[test]
fn broken_or_huge_description_is_an_error() {
    let many = (0..=openapi::MAX_OPERATIONS).map(|at| (format!("/{at}"), json!({"get": {}})));
    for (document, why) in [
        (json!([]), "neither OpenAPI 3 nor Swagger 2"),
        (json!({"openapi": "30", "paths": {}}), "neither OpenAPI 3 nor Swagger 2"),
        (json!({"openapi": "3.0.0", "paths": []}), "no `paths`"),
        (json!({"openapi": "3.0.0", "paths": many.collect::<Value>()}), "more than 20000"),
    ] {
        let error = from_openapi(&document, &options(), None).unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
}

#[test]
fn only_tools_with_the_read_only_hint_are_allowed() {
    let tool = |name: &str, annotations: Value| json!({"name": name, "annotations": annotations});
    let reads = json!({"readOnlyHint": true});
    let schema = json!({"properties": {"filename": {}}});
    let tools = [
        tool("status", reads.clone()),
        tool("get_log", json!({"destructiveHint": false, "readOnlyHint": "true"})),
        tool("drop_table", reads.clone()),
        tool("*", reads.clone()),
        json!({"name": "snapshot", "annotations": reads, "inputSchema": schema}),
        // The gate cannot tell these two apart.
        tool("Sync", reads),
        json!({"name": "sync"}),
    ];

    let draft = from_tools(&tools, &options()).unwrap();

    let treated = ["status", "get_log", "drop_table", "Sync", "other"]
        .map(|one| call(&draft, one, &json!({})));
    assert_eq!(treated, ["allow", "get_log on shop", "allow", "Sync on shop", "refuse"]);
    let flagged =
        ["drop_table", "snapshot"].map(|one| format!("{one} is allowed, but sounds like a write"));
    assert_eq!(draft.warnings[1..], flagged);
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
    for route in routes.routes.iter().filter(|route| route.effect.gate_rule().is_none()) {
        assert!(["GET", "OPTIONS", "LIST"].iter().any(|read| route.request.is_for(read)));
    }
}

proptest! {
    #[test]
    #[ignore = "slow"]
    fn no_description_injects_anything_or_breaks_the_policy(
        operations in vec(
            (path(), select(&["get", "post"][..]), select(&["Purge", "List"][..]), hostile_text()),
            0..12,
        ),
    ) {
        let mut document = json!({"openapi": "3.0.0", "paths": {"/ok": {"put": {}}}});
        for (path, method, verb, text) in operations {
            let schema = json!({"properties": {&text: {"format": "password"}}});
            let parameters = json!([{"in": "body", "schema": schema}, {"$ref": text}]);
            let summary = format!("{verb} {text}");
            document["paths"][path][method] =
                json!({"summary": summary, "operationId": text, "parameters": parameters});
        }
        let draft = draft(&document);
        assert_is_harmless(&draft);
        policy(&uncommented(&draft));
    }

    #[test]
    fn no_tool_injects_anything_or_breaks_the_policy(
        tools in vec((hostile_text(), hostile_text(), any::<bool>()), 0..8),
    ) {
        let tools = tools.into_iter().map(|(name, argument, reads)| {
            let schema = json!({"properties": {&argument: {"type": "string"}}, "required": [argument]});
            let hints = json!({"readOnlyHint": reads});
            json!({"name": format!("{name}."), "inputSchema": schema, "annotations": hints})
        });
        let tools: Vec<Value> = tools.chain([json!({"name": "ok"})]).collect();
        assert_is_harmless(&from_tools(&tools, &options()).unwrap());
    }
}

#[test]
fn draft_warns_when_it_cuts_its_offers() {
    for (count, is_cut) in [(50, false), (51, true)] {
        let paths = (0..count).map(|n| (format!("/index{n}/search"), json!({"post": {}})));
        let warnings = with_paths(Value::Object(paths.collect())).warnings;
        assert_eq!(warnings.iter().any(|one| one.contains("only the first 50")), is_cut);
    }
}
