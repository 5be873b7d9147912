//! Paths that gated routes close, and the routes that open them.

use super::*;

fn forge() -> String {
    [
        gating("DELETE /api/repos/{workspace_id}", "delete_workspace"),
        gating("POST /api/users/{workspace_id}/tokens", "secret_write"),
        gating("POST /api/keys/{workspace_id}:destroy", "secret_write"),
        allowing("PATCH /api/repos/{name}"),
        allowing("GET /{rest...}"),
        allowing("PATCH /{rest...}"),
        allowing("PUT /api/repos/{name}/{rest...}"),
        allowing("DELETE /api/{rest...}"),
    ]
    .concat()
}

#[test]
fn closed_paths_are_listed_with_routes_that_open_them() {
    let closed = policy(&forge());
    let closed = closed.routes().closed_paths();

    let openers: Vec<String> = closed.iter().map(|one| one.opener.to_string()).collect();
    let expected = [
        "GET /api/users/{workspace_id}/tokens",
        "PATCH /api/users/{workspace_id}/tokens",
        "DELETE /api/users/{workspace_id}/tokens",
        "GET /api/keys/{workspace_id}:destroy",
        "PATCH /api/keys/{workspace_id}:destroy",
        "DELETE /api/keys/{workspace_id}:destroy",
    ];
    assert_eq!(openers, expected);

    let opened = policy(&(forge() + &expected.map(allowing).concat()));
    assert_eq!(opened.routes().closed_paths(), []);
    for opener in expected {
        let line = opener.replace("{workspace_id}", "w1");
        assert_eq!(brief(&policy(&forge()), (&line, &[], "")), "403", "{line}");
        assert_eq!(brief(&opened, (&line, &[], "")), "allow", "{line}");
    }
}

#[test]
fn refusal_recommends_only_a_valid_route_that_allows_the_request() {
    for (line, expected) in [
        ("HEAD /api/users/u/tokens", Some("GET /api/users/{workspace_id}/tokens")),
        ("patch /api/users/u/tokens", Some("PATCH /api/users/{workspace_id}/tokens")),
        ("GET /en/api/users/u/%74okens/", Some("GET /en/api/users/u/tokens")),
        ("GET /api/users/C%23/tokens", None),
        ("GET /api/users/5%25/tokens", Some("GET /api/users/{+segment3}/tokens")),
        ("GET /en/api/users/%7B*%20/tokens", Some("GET /en/api/users/{+segment4}/tokens")),
        ("GET //api/users/u/tokens", None),
    ] {
        let Treatment::Refused(Refusal { cause, message: why }) =
            full(&policy(&forge()), (line, &[], "")).0
        else {
            panic!("{line} is not refused");
        };

        assert_eq!(cause.kind(), RefusalKind::Unlisted, "{line}");
        let recommended = why.split('"').nth(1);
        assert_eq!(recommended, expected, "{why}");
        if let Some(route) = recommended {
            assert_eq!(brief(&policy(&(forge() + &allowing(route))), (line, &[], "")), "allow");
        }
    }
}
