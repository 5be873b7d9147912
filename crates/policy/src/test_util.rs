//! An observed backend, for the tests of its decisions and of the reports about them.
#![allow(clippy::unwrap_used)]

use approval_routes::{HttpRequest, Settings, backend::Backend, decision::Routed};

use crate::{Policy, file};

/// An example policy. Its comments are the markers for [`enforcing`].
pub const POLICY: &str = r#"
[actions.delete_repo]
[actions.write]

[backends.git]
mode = "observe"

[[backends.git.routes]]
request = "DELETE /api/repos/{owner}/{repo}"
action = "delete_repo"
workspace_id = "git"
#delete

[[backends.git.routes]]
request = "PATCH /api/repos/{owner}/{repo}"
action = "write"
workspace_id = "git"

[[backends.git.routes]]
request = "POST /api/repos/{owner}/{repo}/contents/{file}"
action = "write"
workspace_id = "git"
context = { "the file" = "{file}" }
redact = ["query:Secret"]

[[backends.git.routes]]
request = "DELETE /api/repos/{owner}/{repo}/branches/{branch}"
action = "write"
workspace_id = "git"
#branch

[[backends.git.routes]]
request = "GET /api/repos/{owner}/{repo}/branches/{branch}"
allow = true

[[backends.git.routes]]
request = "PUT /Uploads2/{rest...}"
allow = true

[backends.git.mcp]
path = "/mcp"

[[backends.git.tools]]
tool = "drop_table"
action = "write"
workspace_id = "git"
#tool

[[backends.git.tools]]
tool = "edit"
action = "write"
workspace_id = "git"
"#;

pub fn policy(text: &str) -> Policy {
    file::parse(text).unwrap_or_else(|errors| panic!("{errors:?}\n{text}"))
}

/// The policy with `enforce = true` at a marker.
pub fn enforcing(marker: &str) -> Policy {
    policy(&POLICY.replace(marker, "enforce = true"))
}

pub fn backend(policy: &Policy) -> &Backend {
    policy.backends().iter().next().unwrap()
}

pub fn decide_with(policy: &Policy, line: &str, headers: &[(&str, &str)], body: &str) -> Routed {
    let (method, target) = line.split_once(' ').unwrap();
    let length = body.len().to_string();
    let headers = [headers, &[("content-length", length.as_str())]].concat();
    let request = match method {
        "STDIO" => HttpRequest::stdio(body.as_bytes()),
        _ => HttpRequest {
            method,
            target,
            headers: &headers,
            body: body.as_bytes(),
            ..Default::default()
        },
    };
    backend(policy).decide(&request, &Settings { max_body_bytes: 1_000, ..Settings::default() })
}

/// A request line, or `tool NAME` for a call over stdio.
pub fn decide(policy: &Policy, line: &str) -> Routed {
    match line.strip_prefix("tool ") {
        Some(name) => decide_with(policy, "STDIO -", &[], &call(name)),
        None => decide_with(policy, line, &[], ""),
    }
}

pub fn call(name: &str) -> String {
    let params = serde_json::json!({ "name": name });
    format!(r#"{{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{params}}}"#)
}
