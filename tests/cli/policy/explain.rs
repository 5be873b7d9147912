//! `policy explain`: prints what happens to an HTTP request behind a proxy.

use std::path::Path;

use approval_engine::auth::tokens;
use test_support::{
    edit::{Edit, inline},
    program::approvalctl,
    snapshot::assert_snapshot,
};

/// Explains a request under the policy of the example.
async fn explain(arguments: &[&str]) -> (Option<i32>, String) {
    let example = Path::new(env!("CARGO_WORKSPACE_DIR")).join("examples/envoy/policy.toml");
    explain_under(&std::fs::read_to_string(example).unwrap(), arguments).await
}

/// The configuration has no database.
async fn explain_under(policy: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let file = dir.path().join(name);
        std::fs::write(&file, text).unwrap();
        file
    };
    write("policy.toml", policy);
    let files = r#"
        [policy]
        file = "policy.toml"
"#;
    let config = write("authority.toml", files);
    write(
        "call.json",
        r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"delete_database","arguments":{"project":"p1"}}}"#,
    );
    let mut command = approvalctl();
    command.args(["policy", "explain", "--config"]).arg(config).args(arguments);
    let output = command.current_dir(dir.path()).output().await.unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

#[tokio::test]
async fn a_request_is_explained_without_a_server() {
    for (arguments, expected) in [
        (
            &["DELETE", "/workspaces/w1?x=1"][..],
            "hold: delete_workspace in w1, until it is approved\n",
        ),
        (&["GET", "/workspaces/w1"], "allow: the request needs no approval\n"),
        (
            &["PUT", "/workspaces/w1", "--header", "X-HTTP-Method: DELETE"],
            "refuse: 403, the policy does not list PUT /workspaces/w1\n",
        ),
        (
            &["GET", "/workspaces/w1", "--header", "X-HTTP-Method: DELETE"],
            "refuse: 400, \"x-http-method\" overrides the method on some backends\n",
        ),
        (
            &["DELETE", "/workspaces/w1;x"],
            "refuse: 403, the policy does not list DELETE /workspaces/w1;x\n",
        ),
        (&["POST", "/mcp", "--body", "@call.json"], "hold: delete_database in p1"),
        (
            &["POST", "/mcp", "--body", "{}"],
            "refuse: 400, the body must be a JSON-RPC 2.0 message\n",
        ),
    ] {
        let (code, text) = explain(arguments).await;
        assert_eq!(code, Some(0), "{text}");
        assert!(text.starts_with(expected), "{arguments:?}: {text}");
    }

    let of_action = ["--action", "delete_workspace", "--workspace", "w1"];
    let (code, text) = explain(&of_action).await;
    assert_eq!(code, Some(0), "{text}");
    assert!(text.starts_with("hold: "), "{text}");
    assert_snapshot!("explain_action", text);

    let (code, text) = explain(&["POST", "/", "--body", "@missing"]).await;
    assert_eq!(code, Some(1));
    assert!(text.contains("cannot read missing"), "{text}");
}

#[tokio::test]
async fn a_request_that_a_case_allows_is_explained() {
    let policy = r#"
[actions.refund]
fields = { amount = "number" }
[[actions.refund.cases]]
when = "context.amount > 0 && context.amount <= 20"
allow = true
[[backends.api.routes]]
request = "POST /refunds/{workspace_id}"
action = "refund"
context = { amount = "body:/amount" }
"#;

    for (body, lines) in [
        (
            r#"{"amount": 10}"#,
            &[
                "allow: refund in w1 needs no approval",
                "because case 1 allows it: context.amount > 0",
            ][..],
        ),
        (
            r#"{"amount": 10, "refund": {"amount": 5000}}"#,
            &[
                "hold: refund in w1, until it is approved",
                "case 1 would allow it, but the route neither reads nor ignores body:/refund, a second amount",
            ],
        ),
        (r#"{"amount": "50.00"}"#, &["hold: ", "case 1 does not match with amount = 50: context"]),
        (r#"{"amount": "1e1"}"#, &["refuse: 400, ", "context.amount must be a number"]),
    ] {
        let json = ["--header", "Content-Type: application/json", "--body", body];
        let arguments = [&["POST", "/refunds/w1"][..], &json].concat();
        let (code, text) = explain_under(policy, &arguments).await;

        assert_eq!(code, Some(0), "{text}");
        assert!(text.starts_with(lines[0]) && text.contains(lines[1]), "{body}: {text}");
    }
}

#[tokio::test]
async fn policy_check_compares_the_policy_with_the_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let example = Path::new(env!("CARGO_WORKSPACE_DIR")).join("examples/envoy/policy.toml");
    let plain = std::fs::read_to_string(example).unwrap();
    let hiding = plain.add_key("backends.api.tools.0.redact", inline("['arguments:/password']"));
    let token = tokens::entry("workspace-server", "a token", &["approvers"]).unwrap();
    std::fs::write(dir.path().join("tokens.toml"), token).unwrap();
    let config = dir.path().join("authority.toml");
    let no_key = r#"
        [proxy]
        on_behalf_of = "nobody"
"#;
    let with_key = no_key.add_key("proxy.redaction_key_file", "key");

    for (policy, more, code, words) in [
        (&hiding, no_key, 1, "set proxy.redaction_key_file"),
        (&plain, no_key, 0, "warning: proxy.redaction_key_file is not set"),
        (&hiding, with_key.as_str(), 0, "(MCP server)"),
    ] {
        std::fs::write(dir.path().join("policy.toml"), policy).unwrap();
        let files = r#"
            [policy]
            file = "policy.toml"
            [auth.tokens]
            file = "tokens.toml"
"#;
        std::fs::write(&config, format!("{files}{more}")).unwrap();

        let output =
            approvalctl().args(["policy", "check", "--config"]).arg(&config).output().await;
        let output = output.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();

        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(text.contains(words), "{text}");
        assert!(!(more.contains("redaction_key_file") && text.contains("warning")), "{text}");
    }
}

#[tokio::test]
async fn policy_check_prints_the_routes_and_tools() {
    let example = Path::new(env!("CARGO_WORKSPACE_DIR")).join("examples/envoy/policy.toml");
    let output = approvalctl().args(["policy", "check"]).arg(example).output().await;
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    let table = text.find("\nREQUEST ").unwrap();
    assert_snapshot!("check_routes_and_tools", text[table..].trim_start());
}

#[tokio::test]
async fn policy_given_as_the_configuration_is_recognised() {
    let example = Path::new(env!("CARGO_WORKSPACE_DIR")).join("examples/envoy/policy.toml");
    for command in [&["policy", "explain", "GET", "/"][..], &["policy", "check"]] {
        let output = approvalctl().args(command).arg("--config").arg(&example).output().await;
        let output = output.unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(text.contains("policy.toml is a policy, but --config expects"), "{text}");
    }
}

#[tokio::test]
async fn policy_check_lists_the_paths_that_gated_routes_close() {
    let policy = r#"
[actions.delete_workspace]
[[backends.api.routes]]
request = "DELETE /repos/{workspace_id}"
action = "delete_workspace"
[[backends.api.routes]]
request = "PATCH /{rest...}"
allow = true
"#;

    let check = async |policy: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, policy).unwrap();
        let output = approvalctl().args(["policy", "check"]).arg(file.path()).output().await;
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };

    let text = check(policy).await;
    let row = text.lines().skip_while(|line| !line.starts_with("GATED ROUTE")).nth(1).expect(&text);
    let cells: Vec<&str> = row.split("  ").filter(|cell| !cell.is_empty()).map(str::trim).collect();
    let opener = "PATCH /repos/{workspace_id}";
    assert_eq!(cells, ["DELETE /repos/{workspace_id}", "PATCH /{rest...}", opener]);

    let with_route = format!(
        r#"
        {policy}
        [[backends.api.routes]]
        request = "{opener}"
        allow = true
"#
    );
    let opened = check(&with_route).await;
    assert!(!opened.contains("GATED ROUTE"), "{opened}");
}

#[tokio::test]
async fn backend_option_selects_the_routes() {
    let policy = r#"
        [actions.delete_workspace]
        [[backends.git.routes]]
        request = "DELETE /{workspace_id}"
        action = "delete_workspace"
        [[backends.wiki.routes]]
        request = "DELETE /{page}"
        allow = true
"#;

    for (option, code, expected) in [
        (&["--backend", "git"][..], 0, r#""backend":"git""#),
        (&["--backend", "wiki"], 0, "allow: "),
        (&["--backend", "other"], 1, "no backend \"other\": set --backend to one of git, wiki"),
        (&[], 1, "several backends: set --backend"),
    ] {
        let (actual, text) = explain_under(policy, &[&["DELETE", "/w1"], option].concat()).await;
        assert!(actual == Some(code) && text.contains(expected), "{option:?}: {text}");
    }
}
