//! Calls of MCP tools.

use super::*;

fn call(tool: &str, id: u32) -> String {
    json!({
        "jsonrpc": "2.0",
        "id": id,
        "method": "tools/call",
        "params": {
            "name": tool,
            "arguments": { "project": "p1", "name": "db", "requestId": id },
            "_meta": { "progressToken": id },
        },
    })
    .to_string()
}

#[test]
fn the_call_of_a_gated_tool_is_held_on_every_path() {
    let policy = policy(ROUTES);

    for path in ["/mcp", "/mcp/", "/open/x"] {
        let line = format!("POST {path}");
        let delete = call("delete_database", 1);
        let sent = (&*line, &[JSON][..], &*delete);
        assert_eq!(brief(&policy, sent), "delete_workspace in p1", "{path}");
        assert_eq!(full(&policy, sent).1.map(|client| client.id), Some(json!(1)));
    }

    for (tool, expected) in [("list", "allow"), ("list_all", "allow"), ("x", "403")] {
        for path in ["/mcp", "/open/x"] {
            let line = format!("POST {path}");
            assert_eq!(brief(&policy, (&line, &[JSON], &call(tool, 1))), expected, "{tool}");
        }
    }

    // A harmless call in the body does not open a gated route.
    let hidden = call("list", 1);
    let sent = ("DELETE /workspaces/w1", &[JSON][..], hidden.as_str());
    assert_eq!(brief(&policy, sent), "delete_workspace in w1");
    assert_eq!(context(&policy, sent)["request"]["body"], hidden);

    let both = call("delete_database", 1);
    assert_eq!(brief(&policy, ("DELETE /workspaces/w1", &[JSON], &both)), "400");
}

#[test]
fn a_repeated_call_of_a_tool_is_the_same_operation() {
    let policy = policy(ROUTES);
    let [one, two] = [1, 2].map(|id| call("delete_database", id));
    let one = context(&policy, ("POST /mcp", &[JSON], &one));
    assert_eq!(one, context(&policy, ("POST /mcp", &[JSON], &two)));
    assert_eq!(one["name"], "db");
    assert_eq!(one["request"]["tool"], "delete_database");
    let other = call("delete_database", 1).replace("\"name\":\"db\"", "\"Name\":\"db\"");
    assert_eq!(brief(&policy, ("POST /mcp", &[JSON], &other)), "400", "servers drop that name");
    assert_eq!(one["request"]["arguments"], r#"{"project":"p1"}"#, "the name is above");
}

#[test]
fn arguments_are_shown_once_and_as_they_were_written() {
    let policy = policy(ROUTES);
    let call = |arguments: &str| {
        let call = format!(
            r#"{{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{{"name":"delete_database","arguments":{arguments}}}}}"#
        );
        context(&policy, ("POST /mcp", &[JSON], &call))
    };
    let large = call(
        r#"{"project":"p","name":725653563933458433,"channel":725653563933458433,"rate":1.10}"#,
    );
    assert_eq!(large["name"], "725653563933458433");
    let written =
        r#"{"channel":725653563933458433,"name":725653563933458433,"project":"p","rate":1.10}"#;
    assert_eq!(large["request"]["arguments"], written);

    let sql = "DELETE ".repeat(4_700);
    let named = call(&json!({ "project": "p", "name": sql }).to_string());
    assert_eq!(
        (&named["name"], &named["request"]["arguments"]),
        (&json!(sql), &json!(r#"{"project":"p"}"#))
    );
    let unnamed = call(&json!({ "project": "p", "sql": sql }).to_string());
    assert!(unnamed["request"]["arguments"].as_str().is_some_and(|text| text.contains(&sql)));
    let twice = json!({ "project": "p", "sql": sql.repeat(3) }).to_string();
    let too_large = call(&twice);
    assert_eq!(too_large["request"].get("arguments"), None);
    assert_eq!(too_large["request"]["arguments_sha256"], sha256_hex(&twice));
}

#[test]
fn mcp_path_accepts_only_single_messages() {
    let policy = policy(ROUTES);
    let ping = r#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#;

    for (line, body, expected) in [
        ("POST /mcp", ping, "allow"),
        ("GET /mcp", "", "allow"),
        ("DELETE /mcp", "", "allow"),
        ("PUT /mcp", "", "403"),
        ("POST /mcp", "", "400"),
        ("POST /mcp", "[]", "400"),
        ("POST /mcp", "{}", "400"),
        ("POST /mcp?_method=PUT", ping, "400"),
        ("POST /MCP/", "{ping}", "400"),
        ("post /mcp", "{}", "400"),
        ("POST /other", ping, "403"),
        ("DELETE //users/mcp", "", "403"),
        ("POST /open/mcp", ping, "403"),
    ] {
        assert_eq!(brief(&policy, (line, &[], body)), expected, "{line} {body}");
    }

    let mixed = ("content-type", "application/json; a=multipart");
    assert_eq!(brief(&policy, ("POST /mcp", &[mixed], ping)), "400");
}

#[test]
fn a_call_cannot_hide_in_the_json_of_another_path() {
    let policy = policy(ROUTES);
    let call = call("delete_database", 1);
    let utf16: Vec<u8> = call.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let utf16 = String::from_utf8(utf16).unwrap();
    for (headers, body, expected) in [
        (&[JSON, ("content-encoding", "gzip")][..], "x", "400"),
        (&[JSON], &*utf16, "400"),
        (&[JSON, ("x-envoy-auth-partial-body", "true")], &call, "413"),
        (&[("content-type", "image/png"), ("content-encoding", "gzip")], "x", "allow"),
    ] {
        assert_eq!(brief(&policy, ("POST /open/x", headers, body)), expected, "{headers:?}");
    }
}

#[test]
fn a_denial_of_a_call_holds_with_other_arguments_than_the_named_ones() {
    let policy = policy(ROUTES);
    let hash = |arguments: Value| {
        let params = json!({ "name": "delete_database", "arguments": arguments });
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
        match full(&policy, ("POST /mcp", &[JSON], &call.to_string())).0 {
            Treatment::Gated(gated) => gated.denial_hash,
            other => panic!("{other:?}"),
        }
    };
    let denied = hash(json!({ "project": "p", "name": "db" }));
    assert_eq!(hash(json!({ "project": "p", "name": "db", "unknown": 1 })), denied);
    assert_ne!(hash(json!({ "project": "p", "name": "db2" })), denied);
}

#[test]
fn a_client_answers_a_server_only_if_no_tool_is_gated() {
    let sent =
        ("POST /mcp", &[JSON][..], r#"{"jsonrpc":"2.0","id":1,"result":{"action":"accept"}}"#);
    assert_eq!(brief(&policy(ROUTES), sent), "400");

    assert_eq!(
        brief(
            &policy(
                "[backends.api.mcp]\npath = '/mcp'\n[[backends.api.tools]]\ntool = \"*\"\nallow = true\n"
            ),
            sent
        ),
        "allow"
    );

    for (body, expected) in [
        (sent.2, "400"),
        (&format!("[{}]", sent.2), "400"),
        (r#"{"id":1,"result":{"colour":"blue"}}"#, "400"),
        (r#"{"result":7}"#, "allow"),
        (r#"{"id":1,"result":"passed"}"#, "allow"),
        (r#"{"result":{"colour":"blue"}}"#, "allow"),
    ] {
        assert_eq!(brief(&policy(ROUTES), ("POST /open/x", &[JSON], body)), expected, "{body}");
    }
}

#[test]
fn response_to_the_server_is_refused_with_several_gated_tools() {
    let second =
        "[[backends.api.tools]]\ntool = 'wipe'\naction = 'secret_write'\nworkspace_id = 'a'";
    let policy = policy(&format!("{ROUTES}{second}"));
    let response = r#"{"jsonrpc":"2.0","id":1,"result":{"action":"accept"}}"#;
    assert_eq!(brief(&policy, ("POST /mcp", &[JSON], response)), "400");
}

#[test]
fn pattern_allows_a_lookalike_of_an_allowed_tool() {
    let policy = policy(&format!("{ROUTES}[[backends.api.tools]]\ntool = '*'\nallow = true"));
    let call = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"files.list"}}"#;
    assert_eq!(brief(&policy, ("POST /mcp", &[JSON], call)), "allow");
}

#[test]
fn task_may_only_be_declined_while_a_tool_is_gated() {
    let gated = policy(ROUTES);
    let open = policy(
        "[backends.api.mcp]\npath = '/mcp'\n[[backends.api.tools]]\ntool = '*'\nallow = true",
    );

    for (params, expected) in [
        (r#""inputResponses":{"a":{"action":"decline"},"b":{"roots":[]}}"#, "allow"),
        (r#""inputResponses":{},"_meta":{"io.modelcontextprotocol/clientInfo":{}}"#, "allow"),
        (r#""inputResponses":{"a":{"action":"accept","content":{"name":"prod"}}}"#, "400"),
        (r#""inputResponses":{"a":{"action":"decline"},"b":{"action":"accept"}}"#, "400"),
        (r#""inputResponses":[{"action":"accept"}]"#, "400"),
        (r#""input_responses":{"a":{"action":"accept"}}"#, "400"),
        (r#""inputResponses":{},"_meta":{"database":"prod"}"#, "400"),
        (r#""inputResponses":{}},"Params":{"inputResponses":{"a":{"action":"accept"}}"#, "400"),
    ] {
        let body = format!(
            r#"{{"jsonrpc":"2.0","id":1,"method":"tasks/update","params":{{"taskId":"t",{params}}}}}"#
        );
        assert_eq!(brief(&gated, ("POST /mcp", &[JSON], &body)), expected, "{body}");
        assert_eq!(brief(&open, ("POST /mcp", &[JSON], &body)), "allow", "{body}");

        let without_version = body.replace(r#""jsonrpc":"2.0","#, "");
        for body in [format!("[{body}]"), without_version, body] {
            assert_eq!(brief(&gated, ("POST /open/x", &[JSON], &body)), expected, "{body}");
        }
    }
}

#[test]
fn unknown_method_is_refused_while_a_tool_is_gated() {
    let gated = policy(ROUTES);
    for (method, expected) in [
        (r#""method":"tasks/get""#, "allow"),
        (r#""method":"notifications/cancelled""#, "allow"),
        (r#""method":"tasks/steer""#, "400"),
        (r#""method":"notifications/steer""#, "400"),
        (r#""method":"ping","Method":"tasks/steer""#, "400"),
        (r#""method":["tasks/update"]"#, "400"),
    ] {
        let body = format!(r#"{{"jsonrpc":"2.0",{method}}}"#);
        for line in ["POST /mcp", "POST /open/x"] {
            assert_eq!(brief(&gated, (line, &[JSON], &body)), expected, "{line} {body}");
        }
    }

    assert_eq!(brief(&gated, ("POST /open/x", &[JSON], r#"{"method":"card"}"#)), "allow");
}
