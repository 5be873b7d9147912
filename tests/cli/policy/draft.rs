//! `policy draft`, with the descriptions of real APIs and with real MCP servers.

use std::fs;

use approval_api::names::Principal;
use approval_policy::{Policy, file};
use approval_routes::{HttpRequest, Settings, Treatment};
use serde_json::{Value, json};
use test_support::{
    gitea::Gitea,
    port::unused_address,
    program::{CommandOutput, bare, run},
    tool::tool,
};

async fn draft(arguments: &[&str]) -> CommandOutput {
    run(bare(&[&["policy", "draft", "--backend", "api"], arguments].concat())).await
}

async fn draft_of_file(content: impl AsRef<[u8]>) -> CommandOutput {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, content).unwrap();
    draft(&["--openapi", file.path().to_str().unwrap()]).await
}

#[track_caller]
fn policy(draft: &CommandOutput) -> Policy {
    assert_eq!(draft.code, Some(0), "{}", draft.err);
    file::parse(&draft.out).unwrap()
}

/// The title of a held request, or `None` if it is allowed.
fn title(policy: &Policy, request: &HttpRequest<'_>) -> Option<String> {
    let settings = Settings { max_body_bytes: 1_000, ..Settings::default() };
    let routes = &policy.backends().get(Some("api")).unwrap().routes;
    match routes.gating(request, &settings).0 {
        Treatment::Ungated => None,
        Treatment::Gated(gated) => {
            Some(policy.title(&gated.operation(Principal::parse("tokens:a").unwrap(), None)))
        }
        Treatment::Refused(why) => panic!("{} {}: {why:?}", request.method, request.target),
    }
}

fn title_of(policy: &Policy, method: &str, target: &str) -> Option<String> {
    title(policy, &HttpRequest { method, target, ..Default::default() })
}

/// Each write is held with its target in the title, and no request is refused. Returns the number
/// of operations, and the paths of the reads that are held.
fn held_reads(policy: &Policy, description: &Value) -> (usize, Vec<String>) {
    let base = description["basePath"].as_str().unwrap_or_default();
    let mut count = 0;
    let mut held_reads = Vec::new();
    for (path, item) in description["paths"].as_object().unwrap() {
        // `/repos/{owner}` becomes `/repos/my-owner`.
        let target = format!("{base}{}", path.replace('{', "my-").replace('}', ""));
        let operations = item.as_object().unwrap().iter();
        for (method, _) in operations.filter(|(_, one)| one["summary"].is_string()) {
            let method = method.to_uppercase();
            let title = title_of(policy, &method, &target);
            if method != "GET" {
                assert_eq!(title, Some(format!("{method} {target} on api")));
            } else if title.is_some() {
                held_reads.push(path.clone());
            }
            count += 1;
        }
    }
    (count, held_reads)
}

#[tokio::test]
#[ignore = "needs real API descriptions"]
async fn draft_of_github_holds_every_write_and_few_reads() {
    let file = tool("openapi-github");
    let policy = policy(&draft(&["--openapi", &file]).await);
    let description = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    let (count, held) = held_reads(&policy, &description);
    assert!(count == 1_234 && held.len() <= 5, "{count} {held:?}");
    for read in ["contents/docs/a.md", "branches/a%2Fb/protection", "compare/main...a%2Fb"] {
        assert_eq!(title_of(&policy, "GET", &format!("/repos/o/r/{read}")), None);
    }
}

#[tokio::test]
#[ignore = "needs real API descriptions"]
async fn draft_of_gitea_holds_every_write_and_no_read() {
    let gitea = Gitea::start(unused_address()).await;
    let url = format!("http://{}/swagger.v1.json", gitea.address);
    let drafted = draft(&["--openapi", &url]).await;
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let description = client.get(&url).send().await.unwrap().bytes().await.unwrap();
    let description = serde_json::from_slice(&description).unwrap();
    assert_eq!(held_reads(&policy(&drafted), &description), (467, Vec::new()));
    assert!(drafted.out.lines().count() <= 70, "{}", drafted.out);

    let missing = draft(&["--openapi", &format!("{url}.missing?token=s3cret")]).await;
    assert!(missing.err.contains("404") && !missing.err.contains("s3cret"), "{missing:?}");
}

#[tokio::test]
async fn draft_without_a_description_warns_on_stderr() {
    let drafted = draft(&[]).await;
    let held = title_of(&policy(&drafted), "DELETE", "/orders/7");
    assert_eq!(held.as_deref(), Some("DELETE /orders/7 on api"));
    assert!(drafted.err.starts_with("warning: without a description"), "{drafted:?}");
}

#[tokio::test]
async fn draft_enforces_unless_it_is_told_to_observe() {
    for (arguments, outcome) in [(&[][..], "hold"), (&["--observe"], "pass")] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, draft(arguments).await.out).unwrap();
        let mut explain = bare(&["policy", "explain", "--backend", "api", "DELETE", "/orders/7"]);
        explain.arg("--policy").arg(file.path());

        let explained = run(explain).await;

        assert!(explained.out.starts_with(outcome), "{explained:?}");
    }
}

#[tokio::test]
async fn yaml_description_is_drafted() {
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

    let held = title_of(&policy(&drafted), "GET", "/v1/orders/7/cancel");
    assert_eq!(held.as_deref(), Some("GET /v1/orders/7/cancel on api"));
    assert_eq!(drafted.err, "Drafted the backend api: 5 held, 2 allowed.\n");
}

#[tokio::test]
async fn failure_prints_one_error_and_no_partial_draft() {
    for (failed, why) in [
        (draft_of_file("{\"openapi\": \"3.0.0\", \"paths\": {").await, "invalid JSON"),
        (draft_of_file("\"\\e[2J\": 1\n\"\\e[2J\": 2\n").await, "invalid YAML"),
        (draft_of_file("<!doctype html>").await, "this is HTML"),
        (draft_of_file("name: shop\n").await, "neither OpenAPI 3 nor Swagger 2"),
        (draft(&["--openapi", "/dev/zero"]).await, "exceeds 64 MiB"),
        (draft(&["--openapi", "a", "--header", "s3cret"]).await, "the form NAME: VALUE"),
        (draft(&["--mcp", "--", "true"]).await, "exited before it answered"),
    ] {
        assert_eq!(failed.code, Some(1), "{failed:?}");
        assert_eq!(failed.out.as_str(), "", "{failed:?}");

        let is_one_line = !failed.err.trim_end().contains(char::is_control);
        assert!(
            failed.err.contains(why) && is_one_line && !failed.err.contains("s3cret"),
            "{failed:?}"
        );
    }
}

fn title_of_call(policy: &Policy, tool: &str) -> Option<String> {
    let params = json!({"name": tool, "arguments": {"path": "/srv/a.txt"}});
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
    title(policy, &HttpRequest::stdio(call.to_string().as_bytes()))
}

#[tokio::test]
#[ignore = "needs real API descriptions"]
async fn draft_of_the_filesystem_server_holds_its_writes() {
    let server = format!("{}/.bin/mcp-server-filesystem", tool("node-tests"));
    let policy = policy(&draft(&["--mcp", "--", &server]).await);
    assert_eq!(title_of_call(&policy, "read_text_file"), None);
    assert_eq!(
        title_of_call(&policy, "write_file").as_deref(),
        Some("write_file(path: /srv/a.txt) on api")
    );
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
