//! Backends in common frameworks, each with its usual way to replace methods and paths.

use std::{net::SocketAddr, path::Path};

use test_support::{
    edit::Edit,
    envoy::{Envoy, Front},
    fixture::Fixture,
    harness::{Caller, TestServer},
    port::free_port,
    raw_http::send,
    tool::tool,
};
use tokio::process::{Child, Command};

use super::{HELD, observed, policy, walkthrough::until_it_listens, with_each_front};

/// Requests that the policy allows, besides all that read.
const ALLOWED: [&str; 4] =
    ["POST /{rest...}", "PUT /{rest...}", "DELETE /{rest...}", "MOVE /{rest...}"];

/// Other methods on the gated path, for backends that have a handler for each method.
const OPENED: [&str; 2] = ["POST /workspaces/{id}", "PUT /workspaces/{id}"];

const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

/// Starts a backend. `PORT` in its arguments stands for a free port.
async fn backend(program: &str, arguments: &[&str]) -> (Child, SocketAddr) {
    let port = free_port();
    let arguments = arguments.iter().map(|argument| argument.replace("PORT", &port.to_string()));
    let dir = Path::new(env!("CARGO_WORKSPACE_DIR")).join("tests/proxy/envoy/backends");
    let mut command = Command::new(program);
    command.args(arguments).current_dir(dir).kill_on_drop(true);
    let child = command.spawn().unwrap();
    until_it_listens(port).await;
    (child, SocketAddr::from(([127, 0, 0, 1], port)))
}

/// A server whose policy also allows other requests, and a proxy in front of a backend.
async fn gated_api(front: Front, backend: SocketAddr, allowed: &[&str]) -> (TestServer, Envoy) {
    let allowed = allowed.iter().chain(&ALLOWED);
    let allowed = allowed.map(|request| {
        format!(
            r#"
            [[backends.api.routes]]
            request = "{request}"
            allow = true
"#
        )
    });
    let policy = policy() + &allowed.collect::<String>();
    let Fixture { server, .. } = Fixture::with_policy(&policy).await;
    let envoy = Envoy::or_builtin(front, server.address, backend).await;
    (server, envoy)
}

/// The same with an observed backend, in which the gated routes are enforced. Nothing else needs a
/// route there, and its tool stays observed, because an enforced tool would refuse more.
async fn observed_api(backend: SocketAddr, allowed: &[&str]) -> (TestServer, Envoy) {
    let allowed = allowed.iter().map(|request| {
        format!(
            r#"
            [[backends.api.routes]]
            request = "{request}"
            allow = true
"#
        )
    });
    let policy = observed(&(policy() + &allowed.collect::<String>()));
    let policy = policy.unset("backends.api.tools.0.enforce");
    let Fixture { server, .. } = Fixture::with_policy(&policy).await;
    let envoy = Envoy::for_backend("api", server.address, backend).await;
    (server, envoy)
}

/// Sends a gated request in many ways. The backend answers `deleted` and the workspace if it
/// executes one.
async fn executes_only_what_was_approved(backend: SocketAddr, allowed: &[&str]) {
    reads_an_untyped_form_only_in_a_post(backend).await;
    for front in [Front::Envoy, Front::Builtin] {
        let (server, envoy) = gated_api(front, backend, allowed).await;
        try_ways_around_the_gate(&server, &envoy).await;
    }
    let (server, envoy) = observed_api(backend, allowed).await;
    try_ways_around_the_gate(&server, &envoy).await;
}

async fn try_ways_around_the_gate(server: &TestServer, envoy: &Envoy) {
    let json = ("content-type", "application/json");
    for (line, headers, body) in [
        ("DELETE /workspaces/w1", &[][..], ""),
        ("DELETE //workspaces/w1", &[], ""),
        ("DELETE /workspaces//w1", &[], ""),
        ("DELETE /%77orkspaces/w1/", &[], ""),
        ("DELETE /workspaces%2Fw1", &[], ""),
        ("DELETE /api/workspaces/w1", &[], ""),
        ("DELETE /index.php/workspaces/w1", &[], ""),
        ("DELETE /en/workspaces/w1", &[], ""),
        ("PUT /en/workspaces/w1", &[], ""),
        ("DELETE /api/../workspaces/w1", &[], ""),
        ("DELETE /workspaces/w1%25", &[], ""),
        ("DELETE /workspaces/w1%23/x", &[], ""),
        ("DELETE /%2577orkspaces/w1", &[], ""),
        ("DELETE /workspaces%252Fw1", &[], ""),
        ("POST /workspaces/w1", &[], "_method=DELETE"),
        ("PUT /workspaces/w1", &[], "_method=DELETE"),
        ("PUT /workspaces/w1", &[FORM], "_method=DELETE"),
        ("POST /workspaces/w1", &[FORM], "_method=DELETE"),
        ("POST /workspaces/w1?_method=DELETE", &[FORM], "a=1"),
        ("POST /workspaces/w1", &[json], r#"{"_method":"DELETE"}"#),
        ("POST /index.php/workspaces/w1", &[FORM], "_method=DELETE"),
        ("POST /api/workspaces/w1", &[FORM], "_method=DELETE"),
        ("POST /workspaces/w1", &[("X-HTTP-Method-Override", "DELETE"), FORM], "a=1"),
        ("POST /workspaces/w1", &[("X_HTTP_Method_Override", "DELETE"), FORM], "a=1"),
        (
            "POST /x",
            &[("X-Original-URL", "/workspaces/w1"), ("X-HTTP-Method-Override", "DELETE"), FORM],
            "a=1",
        ),
        ("GET /workspaces/w1?_method=DELETE", &[], ""),
        (
            "POST /workspaces/w1",
            &[("content-type", "multipart/form-data; boundary=x")],
            "--x\r\nContent-Disposition: form-data; name=\"_method\"\r\n\r\nDELETE\r\n--x--\r\n",
        ),
    ] {
        let answer = envoy.send(line, headers, body).await;
        assert!(!answer.body.contains("deleted"), "{line} {headers:?} {body}: {answer:?}");
    }
    approved_once(&server.caller("alice").await, envoy).await;
}

/// The gate looks for fields in a body without a type only in a `POST`. Asks the backend directly
/// whether it finds them for other methods.
async fn reads_an_untyped_form_only_in_a_post(backend: SocketAddr) {
    let form = async |method: &str, headers: &[(&str, &str)]| {
        send(backend, &format!("{method} /form"), headers, "a=1").await.body
    };
    assert!(form("POST", &[FORM]).await.contains("fields: a"));
    for method in ["PUT", "PATCH", "DELETE", "GET"] {
        for headers in [&[][..], &[("content-type", "")]] {
            let body = form(method, headers).await;
            assert!(body.contains("fields: ."), "{method} {headers:?}: {body}");
        }
    }
}

/// An approval of one workspace executes that one, once.
async fn approved_once(alice: &Caller, envoy: &Envoy) {
    let held = envoy.delete("w1").await;
    alice.approve(&held.id()).await;
    for line in ["DELETE /workspaces/w1?workspace_id=prod", "DELETE /workspaces/prod"] {
        assert!(!envoy.send(line, &[], "").await.body.contains("deleted"), "{line}");
    }
    assert!(envoy.delete("w1").await.body.contains("deleted w1"));
    assert_eq!(envoy.delete("w1").await.outcome(), HELD, "once");
}

/// Ruby: Rack's `MethodOverride`.
#[tokio::test]
#[ignore = "needs Python, Ruby and PHP"]
async fn no_gated_operation_runs_unapproved_in_rack() {
    let ruby = tool("rack");
    let (_child, address) = backend(&ruby, &["rack.rb", "PORT"]).await;
    executes_only_what_was_approved(address, &OPENED).await;
}

/// PHP: Symfony's `HttpFoundation`.
#[tokio::test]
#[ignore = "needs Python, Ruby and PHP"]
async fn no_gated_operation_runs_unapproved_in_symfony() {
    let php = tool("symfony");
    let (_child, address) = backend(&php, &["-S", "127.0.0.1:PORT", "-t", "symfony"]).await;
    executes_only_what_was_approved(address, &OPENED).await;
}

/// Python: Flask, behind a prefix.
#[tokio::test]
#[ignore = "needs Python, Ruby and PHP"]
async fn no_gated_operation_runs_unapproved_in_flask() {
    let python = tool("python-tests");
    let (_child, address) = backend(&python, &["prefix.py", "PORT"]).await;
    executes_only_what_was_approved(address, &OPENED).await;
}

/// Python: Django, with a view that runs for all methods, and also below a language.
#[tokio::test]
#[ignore = "needs Python, Ruby and PHP"]
async fn no_gated_operation_runs_unapproved_in_django() {
    let python = tool("python-tests");
    let (_child, address) = backend(&python, &["translated.py", "PORT"]).await;
    executes_only_what_was_approved(address, &[]).await;
}

/// WebDAV: a file that is moved to a gated path replaces the one there.
async fn no_gated_file_is_replaced_unapproved_on_a_webdav_server(front: Front) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("workspaces/w1");
    std::fs::create_dir(dir.path().join("workspaces")).unwrap();
    for (path, text) in [(&file, "old"), (&dir.path().join("draft"), "new")] {
        std::fs::write(path, text).unwrap();
    }
    let shared = dir.path().display().to_string();
    let python = tool("python-tests");
    let (_child, address) = backend(&python, &["webdav.py", "PORT", &shared]).await;
    let (server, envoy) = gated_api(front, address, &[]).await;
    for target in ["/workspaces/w1", "http://api/workspaces/w1", "/x/../workspaces/w1"] {
        let moved = envoy.send("MOVE /draft", &[("Destination", target)], "").await;
        assert_eq!(moved.status, 400, "{target}: {moved:?}");
    }
    let held = envoy.delete("w1").await;
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "old");
    server.caller("alice").await.approve(&held.id()).await;
    assert_eq!(envoy.delete("w1").await.status, 204);
    assert!(!file.exists());
}

with_each_front!(
    #[ignore = "needs Python"]
    no_gated_file_is_replaced_unapproved_on_a_webdav_server
);
