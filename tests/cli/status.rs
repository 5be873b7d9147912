//! `status`.

use serde_json::{Value, json};
use test_support::{
    fixture::Fixture,
    harness::{TestServer, binding},
    program::{Person, bare, run},
    server::policy_text,
    snapshot::assert_snapshot,
};

use super::pending;

async fn status_json(subject: &str, server: &TestServer) -> Value {
    let ran = Person::of(subject, server.address).runs(&["status", "--output", "json"]).await;
    serde_json::from_str(&ran.out).unwrap_or_else(|_| panic!("{ran:?}"))
}

#[tokio::test]
async fn status_shows_the_server_the_caller_and_what_is_pending_or_stopped() {
    let Fixture { server, bob, .. } = Fixture::new().await;
    pending(&server, "w1").await;
    server.caller("backend-2").await.require("w2", "delete_workspace").await;
    let stop_id = bob.stop("w3", "").await.unwrap();

    let ran = Person::of("alice", server.address).runs(&["status"]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let (before, token_file) = ran.out.split_once("the token in ").unwrap();
    let (_, after) = token_file.split_once('\n').unwrap();
    let before = before.replace(env!("CARGO_PKG_VERSION"), "VERSION");
    assert_snapshot!("status", format!("{before}the token in FILE\n{after}"));
    assert!(ran.out.contains(&stop_id[28..]), "{ran:?}");
    let ran = Person::of("backend", server.address).runs(&["status"]).await;
    assert!(ran.out.contains("pending    1 of your requests\n"), "{ran:?}");
}

#[tokio::test]
async fn requester_sees_only_the_stops_that_refuse_its_calls() {
    let policy = policy_text() + &binding("requester", "stranger", "workspaces = [\"team\"]");
    let Fixture { server, alice, admin, .. } = Fixture::with_policy(&policy).await;
    for (workspace, parent) in [("org", ""), ("team", "org"), ("app", "team"), ("other", "org")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }

    let mut expected = Vec::new();
    for (workspace, requester, applies) in [
        ("org", "", true),
        ("app", "", true),
        ("other", "", false),
        ("", "tokens:stranger", true),
        ("", "tokens:backend", false),
    ] {
        let id = alice.stop(workspace, requester).await.unwrap();
        expected.extend(applies.then_some(id));
    }

    let status = status_json("stranger", &server).await;
    let stops = status["stops"].as_array().unwrap().iter();
    assert_eq!(stops.filter_map(|stop| stop["id"].as_str()).collect::<Vec<_>>(), expected);
    assert_eq!(status["roles"], json!([{"role": "requester", "workspaceIds": ["team"]}]));
}

#[tokio::test]
#[ignore = "slow"]
async fn status_says_what_to_do_about_a_problem() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    pending(&server, "w1").await;
    alice.stop("w2", "").await.unwrap();
    let address = server.address.to_string();

    let with_token = async |token: &str, server: &str| {
        let mut command = bare(&["status", "--server", server]);
        command.env("APPROVAL_AUTHORITY_TOKEN", token);
        run(command).await
    };

    for (token, server, code, advice) in [
        ("alice-token-for-tests", "127.0.0.1:1", 7, "--server"),
        ("", &*address, 4, "`approvalctl login URL`"),
        (
            "unknown",
            &*address,
            4,
            "is reachable, but rejects the token in APPROVAL_AUTHORITY_TOKEN",
        ),
        (
            "stranger-token-for-tests",
            &*address,
            5,
            "you are tokens:stranger, and it needs the role",
        ),
        ("acme-only-token-for-tests", &*address, 5, "check --namespace"),
    ] {
        let ran = with_token(token, server).await;
        assert!(ran.code == Some(code) && ran.err.contains(advice), "{advice}: {ran:?}");
    }

    let status = status_json("acme-only", &server).await;
    let warning = "you have no role in the namespace default; use one of: acme";
    assert_eq!(status["warnings"], json!([warning]));
    assert!(status["pendingCount"].is_null() && status["stops"].is_null(), "{status}");
}

#[tokio::test]
#[ignore = "slow"]
async fn advice_names_the_workspaces_the_token_file_and_the_stopped_service() {
    let policy = policy_text() + &binding("requester", "stranger", "workspaces = [\"team\"]");
    let Fixture { server, .. } = Fixture::with_policy(&policy).await;
    let stranger = Person::of("stranger", server.address);
    let ran = stranger.runs(&["require", "taem", "delete_workspace"]).await;
    assert!(ran.code == Some(5) && ran.err.contains("can request in team"), "{ran:?}");

    let installation = tempfile::tempdir().unwrap();
    std::fs::write(installation.path().join("viewer.token"), "").unwrap();
    let mut command = bare(&["status"]);
    command.current_dir(installation.path());
    let ran = run(command).await;
    assert!(ran.err.contains("--token-file viewer.token"), "{ran:?}");

    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap();
    let no_upstream = axum::Router::new().fallback(async || axum::http::StatusCode::BAD_GATEWAY);
    tokio::spawn(async move { axum::serve(proxy, no_upstream).await });
    let ran = Person::of("alice", address).runs(&["status"]).await;
    assert!(ran.code == Some(7) && ran.err.contains("the service is not running"), "{ran:?}");
}
