//! The responses to clients, and the requests that reach the backend.

use serde_json::json;
use test_support::{database::Database, documents::section_of, edit::Edit, port::unused_address};

use super::{DELETE, ForwardAuthApi, ProxyKind, with_each_proxy};

with_each_proxy!(
    an_approved_request_passes_once,
    client_cannot_impersonate_the_proxy,
    no_unseen_body_reaches_a_gated_route,
    large_upload_passes,
    proxy_names_the_backend_in_the_path,
);

async fn an_approved_request_passes_once(kind: ProxyKind) {
    let (_database, api) = ForwardAuthApi::new().await;
    let proxy = api.proxy(kind, &[]).await;
    let line = "DELETE /workspaces/w1?note=a%20b";
    let held = proxy.send(line, &[], "").await;
    let id = held.id();
    let message = held.json()["message"].as_str().unwrap().to_owned();
    let mut expected = approval_api::ext_authz::ErrorFormat::Plain.body(
        403,
        "pending_approval",
        &format!("api: {DELETE}"),
        &message,
    );
    expected["approval_id"] = json!(id);
    expected["action"] = json!("delete_workspace");
    assert_eq!(held.status, 403);
    assert_eq!(held.json(), expected);
    for header in [
        "content-type: application/json",
        "retry-after: 10",
        "x-approval-status: pending_approval",
        &format!("x-approval-id: {id}"),
    ] {
        assert!(held.headers.contains(header), "{header}: {held:?}");
    }

    api.alice.approve(&id).await;
    assert_eq!(proxy.send(DELETE, &[], "").await.outcome(), "403 pending_approval");
    let other = proxy.send(line, &[("stripe-account", "b")], "").await;
    assert_eq!(other.json()["other_headers"], json!(["stripe-account"]));
    // Each of these would end a call of gRPC.
    let own = [("grpc-timeout", "1n"), ("origin", "https://app"), ("authorization", "Bearer own")];
    assert_eq!(proxy.send(line, &own, "").await.body, "done");
    assert_eq!(api.backend.last().headers()["x-approval-id"], id);
    assert_eq!(api.backend.last().headers()["authorization"], "Bearer own");

    api.alice.deny(&proxy.send(line, &[], "").await.id()).await;
    assert_eq!(proxy.send(line, &[], "").await.outcome(), "403 denied");
    assert_eq!(proxy.send("PUT /unlisted", &[], "").await.outcome(), "403 refused");
    assert_eq!(api.backend.lines(), [line]);
}

async fn client_cannot_impersonate_the_proxy(kind: ProxyKind) {
    let (_database, api) = ForwardAuthApi::new().await;
    let proxy = api.proxy(kind, &[]).await;
    let own = [
        ("x-forwarded-method", "GET"),
        ("x-forwarded-host", "other"),
        ("x-forwarded-uri", "/other"),
        ("x-approval-id", "other"),
        ("x-request-id", "same"),
        ("x-no-body", "1"),
    ];
    let id = api.approve(&proxy, DELETE, &own).await;
    for (line, ids) in [(DELETE, &[&*id][..]), ("GET /workspaces/w1", &[])] {
        assert_eq!(proxy.send(line, &own, "").await.status, 200);
        let executed = api.backend.last();
        let values = |name| executed.headers().get_all(name).iter().collect::<Vec<_>>();
        assert_eq!(values("x-approval-id"), ids);
        assert_eq!(values("x-forwarded-host"), ["api"]);
        assert!(values("x-forwarded-uri").is_empty() && values("x-forwarded-method").is_empty());
    }
    assert_eq!(proxy.send(DELETE, &own, "").await.outcome(), "403 pending_approval");
    assert_eq!(proxy.send("DELETE /projects/p1", &own, "a").await.outcome(), "403 incomplete");
    for header in [("x-http-method-override", "DELETE"), ("x-original-url", "/other")] {
        assert_eq!(proxy.send("GET /", &[header], "").await.outcome(), "403 invalid");
    }
    assert_eq!(api.backend.lines(), [DELETE, "GET /workspaces/w1"]);
}

async fn no_unseen_body_reaches_a_gated_route(kind: ProxyKind) {
    let (_database, api) = ForwardAuthApi::new().await;
    let proxy = api.proxy(kind, &[]).await;
    assert_eq!(proxy.send("POST /uploads", &[], "a=1").await.status, 200);
    assert_eq!(api.backend.last().body(), "a=1");
    let refused = proxy.send("POST /secrets/w1", &[], "name=a").await;
    assert!(refused.body.contains("Envoy and Traefik"), "{refused:?}");

    // Over HTTP/2, no header need announce a body. So the proxy must drop it without the 413, too.
    let refusal = match kind {
        ProxyKind::Nginx => "return 413;",
        ProxyKind::Caddy => "respond @has_body 413",
    };
    let silent = api.proxy(kind, &[(refusal, "")]).await;
    let chunked = [("transfer-encoding", "chunked")];
    for (headers, body) in [(&[][..], "a=1"), (&chunked, "3\r\na=1\r\n0\r\n\r\n")] {
        api.approve(&proxy, DELETE, &[("content-length", "0")]).await;
        assert_eq!(proxy.send(DELETE, headers, body).await.status, 413);
        assert_eq!(silent.send(DELETE, headers, body).await.status, 200);
        assert_eq!(api.backend.last().body(), "");
    }
}

async fn large_upload_passes(kind: ProxyKind) {
    let (_database, api) = ForwardAuthApi::new().await;
    let upload = "x".repeat(2 << 20);
    let answer = api.proxy(kind, &[]).await.send("POST /uploads", &[], &upload).await;
    assert_eq!(answer.status, 200);
    assert_eq!(api.backend.last().body().len(), upload.len());
}

async fn proxy_names_the_backend_in_the_path(kind: ProxyKind) {
    let (_database, api) = ForwardAuthApi::new().await;
    let proxy = api.proxy(kind, &[("/check/api", "/check/files")]).await;
    let id = api.approve(&proxy, "DELETE /workspaces/w1?backend=other", &[]).await;
    let approval = api.alice.get(&id).await.unwrap();
    assert_eq!(approval.action, "deprovision_workspace");
    assert_eq!(proxy.send("DELETE /workspaces/w1?backend=other", &[], "").await.status, 200);
    assert_eq!(
        proxy.send("GET /", &[], "").await.outcome(),
        "403 refused",
        "another backend's route"
    );
    // As if a variable in the proxy's configuration were empty.
    let unnamed = api.proxy(kind, &[("/check/api", "/check/")]).await;
    assert_eq!(unnamed.send("GET /", &[], "").await.outcome(), "403 refused");
}

#[tokio::test]
#[ignore = "needs nginx and Caddy"]
async fn documented_sign_in_server_names_the_user() {
    let database = Database::new().await;
    let config = r#"
        [proxy]
        on_behalf_of = "header:x-user"
"#;
    let api = ForwardAuthApi::on(&database.url, config).await;
    let gate = unused_address();
    let sign_in = unused_address();
    let section = section_of("examples/nginx/README.md", "Name the user");
    let (_, block) = section.split_once("```nginx").unwrap();
    let (outer, _) = block.split_once("```").unwrap();
    let outer = outer
        .must_replace("127.0.0.1:10000", &gate.to_string())
        .must_replace("127.0.0.1:4180", &sign_in.to_string())
        .must_replace("listen 8080", "listen 127.0.0.1:10000");
    let servers = format!(
        "{outer} server {{ listen {sign_in}; if ($cookie_user = '') {{ return 401; }}
         add_header X-Auth-Request-User $cookie_user; return 200; }} upstream backend"
    );
    let gate = gate.to_string();
    let edits = [("127.0.0.1:10000", &*gate), ("upstream backend", &servers)];
    let proxy = api.proxy(ProxyKind::Nginx, &edits).await;

    assert_eq!(proxy.send(DELETE, &[("x-user", "sam")], "").await.status, 401);
    let headers = [("cookie", "user=sam"), ("x-user", "kim")];
    let id = api.approve(&proxy, DELETE, &headers).await;
    assert_eq!(api.alice.get(&id).await.unwrap().on_behalf_of, "sam");
    assert_eq!(proxy.send(DELETE, &headers, "").await.status, 200);
    assert_eq!(api.backend.lines(), [DELETE]);
}
