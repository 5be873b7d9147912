//! Runs each language's client through `clients/conformance/`, against a scripted server and the
//! real one.

use std::{path::Path, process::Stdio};

use serde_json::{Map, Value, json};
use test_support::{
    certificates::Authority,
    database::Database,
    documents::read,
    edit::Edit,
    fixture::Fixture,
    harness::binding,
    program::Token,
    server::{ServerBuilder, policy_text},
};
use tokio::process::Command;

use self::endpoints::Endpoints;

mod endpoints;
mod mistakes;
mod rust;
mod rust_endings;
mod script;

/// The name in the certificate of the server with TLS.
const SERVER_NAME: &str = "approvals.test";

/// An action whose requests expire after a second, the actions of the hook and of the guides, and
/// an MCP tool.
const ACTIONS: &str = r#"
[actions.brief]
pending_ttl = "1s"
[actions.run_command]
[actions.use_tool]
[actions.add_note]
[actions.change_tags]
[[backends.api.tools]]
tool = "add_note"
action = "add_note"
workspace_id = "arguments:/workspace"
"#;

/// A server whose policy refuses unlisted actions, and lets `stranger` request in `acme` only.
async fn strict_server() -> Fixture {
    let policy = policy_text().set("unlisted_actions", "refuse");
    let scope = r#"
        namespaces = ["acme"]
        workspaces = ["*"]
"#;
    let policy = policy + &binding("requester", "stranger", scope);
    Fixture::with_policy(&policy).await
}

/// Runs `clients/LANGUAGE/test`, with the servers that `clients/conformance/README.md` describes.
async fn run(language: &str) {
    let (database, endpoints, Fixture { server: strict, .. }) =
        tokio::join!(Database::new(), Endpoints::open(), strict_server());
    let server = ServerBuilder::new(&database.url)
        .policy(&format!("{}{ACTIONS}", policy_text()))
        .inbox()
        .start()
        .await;
    let authority = Authority::new("servers");
    let clients = Authority::new("clients");
    let shown = authority.certify(&[SERVER_NAME, "localhost"]);
    let own = clients.certify(&["backend.test"]);
    let requester = ("requester", "backend.test");
    let secure =
        ServerBuilder::new(&database.url).certificates(&shown, &clients, requester).spawn().await;
    let backend = Token::of("backend");
    let approver = Token::of("alice");
    let admin = Token::of("admin");
    let tenant = Token::of("stranger");
    let urls = Endpoints::NAMES.map(|name| (name, format!("http://{}", endpoints.address(name))));
    let urls: Map<String, Value> =
        urls.map(|(name, url)| (name.to_owned(), url.into())).into_iter().collect();
    let servers_json = json!({
        "authority": format!("http://{}", server.address),
        "strict": format!("http://{}", strict.address),
        "database": database.url,
        "tokens": {
            "backend": backend.path(),
            "approver": approver.path(),
            "admin": admin.path(),
            "tenant": tenant.path(),
        },
        "binary": test_support::program::ctl(),
        "port": test_support::port::free_port().to_string(),
        "endpoints": urls,
        "secure": {
            "url": format!("https://{}", secure.address),
            "name": SERVER_NAME,
            "ca_certificates": authority.pem(),
            "certificate": own.cert,
            "key": own.key,
        },
        "cases": Path::new(env!("CARGO_WORKSPACE_DIR")).join("clients/conformance"),
    });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("run.json");
    std::fs::write(&file, servers_json.to_string()).unwrap();

    let mut suite = Command::new(
        Path::new(env!("CARGO_WORKSPACE_DIR")).join("clients").join(language).join("test"),
    );
    suite.env("CONFORMANCE", file).stdin(Stdio::null()).kill_on_drop(true);
    let done = suite.output().await.unwrap();
    let printed = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert!(done.status.success(), "{printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Python"]
async fn python_client_passes_its_suite() {
    run("python").await;
}

/// The crate's documentation has the same example with hidden setup lines, so it is compiled.
#[test]
fn rust_readme_matches_the_crate_example() {
    let readme = read("clients/rust/README.md");
    let crate_page = read("clients/rust/src/lib.rs");
    let (_, example) = readme.split_once("```rust\n").unwrap();
    let (example, _) = example.split_once("```").unwrap();
    let (_, compiled) = crate_page.split_once("//! ```no_run\n").unwrap();
    let (compiled, _) = compiled.split_once("//! ```").unwrap();
    let lines = compiled.lines().map(|line| line.trim_start_matches("//!").trim_start_matches(' '));
    let shown: Vec<&str> = lines.filter(|line| !line.starts_with('#')).collect();
    let example: Vec<&str> = example.lines().map(str::trim_start).collect();
    assert_eq!(example, shown);
}

/// A release raises all versions together.
#[test]
fn all_clients_have_the_version_of_the_service() {
    for (file, version) in [
        ("clients/rust/Cargo.toml", "version.workspace = true"),
        ("clients/python/pyproject.toml", "version = \"@\""),
        ("clients/typescript/package.json", "\"version\": \"@\","),
    ] {
        let line = version.replace('@', env!("CARGO_PKG_VERSION"));
        let text = read(file);
        assert!(text.lines().any(|l| l.trim() == line), "{file}: {line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Node.js"]
async fn typescript_client_passes_its_suite() {
    run("typescript").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Python, and waits for three minutes"]
async fn python_subscriptions_leave_nothing_running() {
    run("python/tests/endings").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Node.js, and waits for three minutes"]
async fn typescript_subscriptions_leave_nothing_running() {
    run("typescript/tests/endings").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go"]
async fn go_client_passes_its_suite() {
    run("go").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go"]
async fn go_subscriptions_leave_nothing_behind() {
    run("go/internal/endings").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "downloads more than 1 GB: make agent-test"]
async fn large_agents_are_gated() {
    tokio::join!(run("python/tests/large"), run("typescript/tests/large"));
}
