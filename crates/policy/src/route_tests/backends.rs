use approval_api::names::Namespace;
use approval_routes::{GatedRequest, HttpRequest, Settings, Treatment};
use serde_json::{Value, json};

use crate::{Policy, file::tests::parse_routes};

const POLICY: &str = r#"
ignore = ["header:x-hop"]

[[backends.api.routes]]
request = "DELETE /{workspace_id}"
action = "delete_workspace"

[backends.git]
namespace = "acme"
ignore = ["header:x-attempt"]

[[backends.git.routes]]
request = "DELETE /{workspace_id}"
action = "delete_workspace"

[[backends.git.routes]]
request = "DELETE /labels/{id}"
allow = true

[[backends.store.routes]]
request = "DELETE /{workspace_id}/{key...}"
action = "delete_workspace"
namespace = "globex"

[backends.store.mcp]
path = "/mcp"

[[backends.store.tools]]
tool = "drop"
action = "delete_workspace"
workspace_id = "store"
"#;

fn policy(text: &str) -> Policy {
    parse_routes(text).unwrap()
}

fn delete(backend: &str, target: &str) -> Treatment {
    let headers = &[("x-attempt", "1"), ("x-hop", "1")];
    let request = HttpRequest { method: "DELETE", target, headers, ..HttpRequest::default() };
    let policy = policy(POLICY);
    let backend = policy.backends().get(Some(backend)).unwrap();
    backend.routes.gating(&request, &Settings::default()).0
}

fn held(backend: &str) -> GatedRequest {
    match delete(backend, "/w1") {
        Treatment::Gated(gated) => *gated,
        other => panic!("{other:?}"),
    }
}

fn request_field(backend: &str, name: &str) -> Value {
    let context: Value = held(backend).context.as_str().parse().unwrap();
    context["request"][name].clone()
}

#[test]
fn routes_apply_only_within_their_backend() {
    assert_eq!(delete("git", "/labels/1"), Treatment::Ungated);
    assert!(matches!(delete("store", "/labels/1"), Treatment::Gated(_)));
    assert!(matches!(delete("api", "/labels/1"), Treatment::Refused(_)));
}

#[test]
fn approval_covers_the_backend_and_denial_does_not() {
    assert_eq!(request_field("git", "backend"), "git");
    assert_eq!(held("git").reason.as_str(), "git: DELETE /w1");
    assert_eq!(held("git").denial_hash, held("api").denial_hash);
    assert!(held("git").undeclared.is_empty(), "a case can still allow it");
}

#[test]
fn ignore_applies_to_its_backend_and_at_the_top_to_all() {
    assert_eq!(request_field("git", "headers"), Value::Null);
    for other in ["api", "store"] {
        assert_eq!(request_field(other, "headers"), json!({ "x-attempt": "1" }));
    }
}

#[test]
fn namespace_defaults_to_the_backends() {
    let policy = policy(POLICY);
    for (name, gated, served) in [
        ("api", "default", [true, false, false]),
        ("git", "acme", [false, true, false]),
        ("store", "globex", [true, false, true]),
    ] {
        assert_eq!(held(name).namespace.as_str(), gated);
        let backend = policy.backends().get(Some(name)).unwrap();
        let serves = |namespace| backend.serves(&Namespace::parse(namespace).unwrap());
        assert_eq!(["default", "acme", "globex"].map(serves), served, "{name:?}");
    }
}

#[test]
fn unknown_or_missing_name_selects_no_backend() {
    for name in ["other", "", "Git", "git/", "default"] {
        assert!(policy(POLICY).backends().get(Some(name)).is_err(), "{name}");
    }
    let only_one = policy("[[backends.api.routes]]\nrequest = 'GET /'\nallow = true\n");
    let advice = only_one.backends().get(None).unwrap_err().to_string();
    assert!(advice.contains("/check/NAME"), "{advice}");
}

#[test]
fn digest_covers_the_settings_of_backends() {
    for (old, new) in [
        ("store.", "bucket."),
        ("\"acme\"", "\"other\""),
        ("[backends.git]", "[backends.git]\nprincipals = [\"tokens:proxy\"]"),
        ("/labels/", "/tags/"),
    ] {
        assert_ne!(policy(POLICY).digest(), policy(&POLICY.replace(old, new)).digest(), "{new}");
    }
}

#[test]
fn invalid_backend_is_reported_with_its_line() {
    let route = "request = \"GET /\"\nallow = true\n";

    for (text, expected) in [
        (
            format!("\n[backends.a]\n[[backends.api.routes]]\n{route}"),
            "line 2: the backend a has no routes",
        ),
        (format!("[[routes]]\n{route}"), "unknown field `routes`"),
        (format!("[[backends.\"a/b\".routes]]\n{route}"), "a-z, 0-9, '_' and '-'"),
        (
            format!("[backends.a]\nignore = [\"body:/x\"]\n[[backends.a.routes]]\n{route}"),
            "line 1: ignore in the backend a can only list headers",
        ),
        (
            "[backends.a]\nprincipals = []\n".to_owned(),
            "line 2: principals: the list must not be empty",
        ),
        (
            format!("[[backends.a.routes]]\n{route}[[backends.a.routes]]\n{route}"),
            "line 4: this route is unreachable",
        ),
    ] {
        let errors = parse_routes(&text).expect_err(&text);
        assert!(errors[0].to_string().contains(expected), "{text}: {errors:?}");
    }
}

#[test]
fn mcp_path_applies_to_its_own_backend() {
    let text = POLICY.replace("\"/mcp\"", "['/a', '/b']")
        + "[backends.files]\nmcp.path = '/c'\n[[backends.files.tools]]\ntool = '*'\nallow = true\n";
    let policy = policy(&text);
    let opens_stream = |name, target| {
        let backend = policy.backends().get(Some(name)).unwrap();
        let request = HttpRequest { method: "GET", target, ..HttpRequest::default() };
        backend.decide(&request, &Settings::default()).decision.to_treatment() == Treatment::Ungated
    };
    let paths = ["/a", "/b", "/c"];
    assert_eq!(paths.map(|path| opens_stream("store", path)), [true, true, false]);
    assert_eq!(paths.map(|path| opens_stream("files", path)), [false, false, true]);
}

#[test]
fn mcp_path_is_required_beside_routes_and_refused_without_tools() {
    for (from, to, expected) in [
        ("[backends.store.mcp]\npath = \"/mcp\"", "", "set mcp.path: [backends.store.mcp]"),
        ("[backends.store.mcp]", "[backends.git.mcp]", "tools in the same backend"),
        ("\"/mcp\"", "[]", "at least one path"),
        ("\"/mcp\"", "'mcp'", "mcp.path "),
    ] {
        let errors = parse_routes(&POLICY.replace(from, to)).expect_err(expected);
        assert!(format!("{errors:?}").contains(expected), "{errors:?}");
    }
}
