//! No path variant of a gated request reaches the backend without an approval.

use super::FrontedApi;

/// Makes three tests of each function: behind each proxy, and with an observed backend.
macro_rules! with_each_api {
    ($($name:ident),+ $(,)?) => {$(
        mod $name {
            use crate::envoy::{Front, FrontedApi};

            #[tokio::test]
            #[ignore = "needs Envoy"]
            async fn envoy() {
                super::$name(FrontedApi::behind(Front::Envoy).await).await;
            }

            #[tokio::test]
            async fn builtin() {
                super::$name(FrontedApi::behind(Front::Builtin).await).await;
            }

            #[tokio::test]
            #[ignore = "needs Envoy"]
            async fn observed() {
                super::$name(FrontedApi::observed().await).await;
            }
        }
    )+};
}

async fn no_path_variant_reaches_the_backend(api: FrontedApi) {
    for path in [
        "/workspaces/w1",
        "/workspaces/w1/",
        "//workspaces/w1",
        "//host/workspaces/w1",
        "///workspaces//w1",
        "/WORKSPACES/w1",
        "/workspaces/%771",
        "/%77orkspaces/w1",
        "/%2577orkspaces/w1",
        "/workspaces%2Fw1",
        "/workspaces%252fw1",
        "/workspaces/w1;x=1",
        "/workspaces;x=1/w1",
        "/workspaces/w1%3Bx",
        "/a/../workspaces/w1",
        "/a/%2e%2E/workspaces/w1",
        "/a/..;/workspaces/w1",
        "/a/..%2Fworkspaces/w1",
        "/./workspaces/w1",
        "/workspaces\\w1",
        "/workspaces%5Cw1",
        "\\workspaces\\w1",
        "/workspaces/w1%00",
        "/workspaces/w1?x=/y",
        "/workspaces/w1#x",
        "/workspaces/w1%23x",
        "/workspaces/w1%23/x",
        "/workspaces/w1%25",
        "http://api/workspaces/w1",
        "http://api//workspaces/w1",
    ] {
        let answer = api.envoy.send(&format!("DELETE {path}"), &[], "").await;
        assert!(matches!(answer.status, 400 | 403), "{path}: {answer:?}");
        assert_eq!(api.backend.lines(), [] as [&str; 0], "{path}");
    }
}

async fn other_methods_cannot_bypass_a_gated_one(api: FrontedApi) {
    let form = ("content-type", "application/x-www-form-urlencoded");
    for (line, headers, body) in [
        ("POST /workspaces/w1", &[("X-HTTP-Method-Override", "DELETE")][..], ""),
        ("POST /workspaces/w1", &[("x-http-method", "delete")], ""),
        ("GET /workspaces/w1?_method=DELETE", &[], ""),
        ("POST /workspaces/w1?_method=DELETE", &[], ""),
        ("POST /workspaces/w1", &[form], "a=b&_method=delete"),
        ("DELETE /workspaces/w1", &[("X-HTTP-Method-Override", "GET")], ""),
        ("PUT /workspaces/w1", &[("X_HTTP_Method_Override", "DELETE")], ""),
    ] {
        let answer = api.envoy.send(line, headers, body).await;
        assert!(matches!(answer.status, 400 | 403), "{line} {headers:?}: {answer:?}");
    }
    assert_eq!(api.backend.lines(), [] as [&str; 0]);
}

/// A request with such a header could run as another operation than the one that passed.
async fn headers_that_replace_the_method_or_the_path_are_refused(api: FrontedApi) {
    for header in [
        ("X-HTTP-Method-Override", "DELETE"),
        ("X_HTTP_Method", "DELETE"),
        ("X-Original-URL", "/workspaces/w1"),
        ("Idempotency_Key", "one"),
    ] {
        let refused = api.envoy.send("GET /x", &[header], "").await;
        assert_eq!(refused.status, 400, "{header:?}");
        let why = refused.json()["reason"].to_string();
        assert!(why.contains(&header.0.to_lowercase()), "{why}");
    }
    assert_eq!(api.backend.lines(), [] as [&str; 0]);
    for header in [("X-HTTP-Method-Override", "GET"), ("Access-Control-Request-Method", "DELETE")] {
        assert_eq!(api.envoy.send("GET /x", &[header], "").await.status, 200, "{header:?}");
    }
}

with_each_api!(
    no_path_variant_reaches_the_backend,
    other_methods_cannot_bypass_a_gated_one,
    headers_that_replace_the_method_or_the_path_are_refused,
);
