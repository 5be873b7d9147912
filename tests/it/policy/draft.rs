//! `policy draft`, with the descriptions of real APIs and with real MCP servers.

use std::{collections::HashSet, fs};

use approval_core::policy::{
    Policy, file,
    routes::{HttpRequest, Settings, Treatment},
};
use serde_json::{Value, json};

use crate::{
    cli::{CommandOutput, bare, run},
    gitea::Gitea,
    port::unused_address,
    tool::{optional_tool, tool},
};

async fn draft(arguments: &[&str]) -> CommandOutput {
    run(bare(&[&["policy", "draft", "--backend", "api"], arguments].concat())).await
}

async fn draft_of_file(content: impl AsRef<[u8]>) -> CommandOutput {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, content).expect("written");
    draft(&["--openapi", file.path().to_str().expect("UTF-8")]).await
}

#[track_caller]
fn policy(draft: &CommandOutput) -> Policy {
    assert_eq!(draft.code, Some(0), "{}", draft.err);
    file::parse(&draft.out).expect("a valid policy")
}

/// The title of a held request, or `None` if it is allowed.
fn title(policy: &Policy, request: &HttpRequest<'_>) -> Option<String> {
    let settings = Settings { max_body_bytes: 1_000, ..Settings::default() };
    let routes = &policy.backends().get(Some("api")).expect("drafted").routes;
    match routes.gating(request, &settings).0 {
        Treatment::Ungated => None,
        Treatment::Gated(gated) => {
            Some(policy.actions()[&gated.action].title.as_ref()?.as_str().to_owned())
        }
        Treatment::Refused(why) => panic!("{} {}: {why:?}", request.method, request.target),
    }
}

fn title_of(policy: &Policy, method: &str, target: &str) -> Option<String> {
    title(policy, &HttpRequest { method, target, ..Default::default() })
}

/// Each read is allowed, and each write is held under its own summary. Returns their number.
fn assert_treats_every_operation_as_listed(policy: &Policy, description: &Value) -> usize {
    let base = description["basePath"].as_str().unwrap_or_default();
    let start = |text: &str| -> String {
        text.chars().take(80).filter(char::is_ascii_alphanumeric).take(60).collect()
    };
    let mut tried = HashSet::new();
    for (path, item) in description["paths"].as_object().expect("paths") {
        // `/repos/{owner}` becomes `/repos/my-owner`.
        let target = format!("{base}{}", path.replace('{', "my-").replace('}', ""));
        for (method, operation) in item.as_object().expect("operations") {
            let Some(summary) = operation["summary"].as_str() else { continue };
            let held = title_of(policy, &method.to_uppercase(), &target);
            let held = held.map(|title| start(title.trim_end_matches(" in {workspace}")));
            assert_eq!(held, (method != "get").then(|| start(summary)), "{method} {path}");
            tried.insert((method, path));
        }
    }
    tried.len()
}

#[tokio::test]
async fn draft_of_github_treats_every_operation_as_listed() {
    let file = tool("openapi-github");
    let policy = policy(&draft(&["--openapi", &file]).await);
    let description = serde_json::from_slice(&fs::read(file).expect("fetched")).expect("JSON");
    assert_eq!(assert_treats_every_operation_as_listed(&policy, &description), 1_234);
    let deletion = title_of(&policy, "DELETE", "/repos/o/r/git/refs/heads/feature/x");
    assert_eq!(deletion.as_deref(), Some("Delete a reference in {workspace}"));
    for read in ["contents/docs/a.md", "branches/a%2Fb/protection", "compare/main...a%2Fb"] {
        assert_eq!(title_of(&policy, "GET", &format!("/repos/o/r/{read}")), None);
    }
}

#[tokio::test]
async fn draft_of_gitea_treats_every_operation_as_listed() {
    let Some(_) = optional_tool("gitea") else { return };
    let gitea = Gitea::start(unused_address()).await;
    let url = format!("http://{}/swagger.v1.json", gitea.address);
    let drafted = draft(&["--openapi", &url]).await;
    let client = reqwest::Client::builder().no_proxy().build().expect("a client");
    let description = client.get(&url).send().await.expect("served").bytes().await.expect("read");
    let description = serde_json::from_slice(&description).expect("JSON");
    assert_eq!(assert_treats_every_operation_as_listed(&policy(&drafted), &description), 467);
    assert!(drafted.out.contains("redact = [\"body:/password\"]"));

    let missing = draft(&["--openapi", &format!("{url}.missing?token=s3cret")]).await;
    assert!(missing.err.contains("404") && !missing.err.contains("s3cret"), "{missing:?}");
}

#[tokio::test]
async fn yaml_description_is_drafted_and_warnings_go_to_stderr() {
    let yaml = "
swagger: 2.0
basePath: /v1
paths:
  /orders/{id}:
    delete: &cancel
      summary: Cancel an order
      responses: {204: {description: done}}
  /orders/{id}/cancel:
    get: *cancel
";
    let drafted = draft_of_file(yaml).await;
    let held = title_of(&policy(&drafted), "DELETE", "/v1/orders/7");
    assert_eq!(held.as_deref(), Some("Cancel an order in {workspace}"));
    let expected = "warning: GET /v1/orders/{id}/cancel is allowed, but sounds like a write\n\
                    Drafted the backend api in observe mode: 1 held, 1 allowed.\n";
    assert_eq!(drafted.err, expected);
}

#[tokio::test]
async fn failure_prints_one_error_and_no_partial_draft() {
    for (failed, why) in [
        (draft_of_file("{\"openapi\": \"3.0.0\", \"paths\": {").await, "invalid JSON"),
        (draft_of_file("\"\\e[2J\": 1\n\"\\e[2J\": 2\n").await, "invalid YAML"),
        (draft_of_file("<!doctype html>").await, "this is HTML"),
        (draft_of_file("name: shop\n").await, "neither OpenAPI 3 nor Swagger 2"),
        (draft(&["--openapi", "/dev/zero"]).await, "exceeds 64 MiB"),
        (draft(&["--mcp", "--", "true"]).await, "exited before it answered"),
    ] {
        assert_eq!((failed.code, failed.out.as_str()), (Some(1), ""), "{failed:?}");
        let is_one_line = !failed.err.trim_end().contains(char::is_control);
        assert!(failed.err.contains(why) && is_one_line, "{failed:?}");
    }
}

fn title_of_call(policy: &Policy, tool: &str) -> Option<String> {
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": tool}});
    title(policy, &HttpRequest::stdio(call.to_string().as_bytes()))
}

#[tokio::test]
async fn draft_of_the_filesystem_server_holds_its_writes() {
    let server = format!("{}/.bin/mcp-server-filesystem", tool("node-mcp"));
    let policy = policy(&draft(&["--mcp", "--", &server]).await);
    assert_eq!(title_of_call(&policy, "read_text_file"), None);
    assert_eq!(title_of_call(&policy, "write_file").as_deref(), Some("Write File in {workspace}"));
    // It has `destructiveHint: false`.
    assert!(title_of_call(&policy, "create_directory").is_some());
}

#[tokio::test]
async fn all_pages_are_read_from_a_server_without_a_handshake() {
    let server = r#"
        read request; echo 'starting'; echo '{"id": 1, "error": {"code": -32601}}'
        read request; echo '{"id": 2, "method": "ping"}'; read pong
        echo '{"id": 2, "result": {"tools": [{"name": "first"}], "nextCursor": "page-2"}}'
        read request; case $request in *protocolVersion*page-2* | *page-2*protocolVersion*)
            echo '{"id": 3, "result": {"tools": [{"name": "second"}]}}'
        esac"#;
    let policy = policy(&draft(&["--mcp", "--", "sh", "-c", server]).await);
    assert!(["first", "second"].iter().all(|tool| title_of_call(&policy, tool).is_some()));
}
