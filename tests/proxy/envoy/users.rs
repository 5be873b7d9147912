//! Envoy says who sent a request.

use nix::sys::signal::Signal;
use serde_json::json;
use test_support::{
    backend::Backend,
    certificates::Authority,
    database::Database,
    documents::section_of,
    edit::Edit,
    envoy::Envoy,
    fixture::Fixture,
    issuer::{Key, published},
    server::{Process, ServerBuilder},
};

use super::{HELD, policy};

/// The position of the ext_authz filter in Envoy's configuration.
const FILTER: &str = "          - name: envoy.filters.http.ext_authz\n";

/// A server with this configuration key, and an Envoy with an extra filter before ext_authz.
async fn gated_api(on_behalf_of: &str, filter: &str) -> (Database, Process, Backend, Envoy) {
    let database = Database::new().await;
    let config = format!(
        r#"
        [proxy]
        on_behalf_of = "{on_behalf_of}"
"#
    );
    let server = ServerBuilder::new(&database.url).policy(&policy()).config(&config).spawn().await;
    let backend = Backend::start().await;
    let filter: String = filter.lines().map(|line| format!("          {line}\n")).collect();
    let edits = [
        (FILTER, &*format!("{filter}{FILTER}")),
        (
            "              transport_api_version: V3\n",
            "              transport_api_version: V3\n              \
             metadata_context_namespaces: [envoy.filters.http.jwt_authn]\n",
        ),
    ];
    let envoy = Envoy::with(server.address, backend.address, &edits).await;
    (database, server, backend, envoy)
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn user_header_is_trusted_only_from_the_proxy() {
    let documented = section_of("examples/envoy/README.md", "Name the user");
    let filter = documented.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next());
    // sam:secret
    let users = "inline_string: \"sam:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\"";
    let filter = filter.unwrap().must_replace("filename: /etc/envoy/users.htpasswd", users);
    let (_database, server, backend, envoy) = gated_api("header:x-user", &filter).await;
    let headers = [("x-user", "admin"), ("authorization", "Basic c2FtOnNlY3JldA==")];
    let held = envoy.send("DELETE /workspaces/w1", &headers, "").await;
    let approval = server.caller("alice").await.get(&held.id()).await.unwrap();
    assert_eq!(approval.on_behalf_of, "sam");
    assert_eq!(backend.lines(), [] as [&str; 0]);
}

/// Without a source for names, users could approve their own requests.
#[tokio::test]
#[ignore = "needs Envoy"]
async fn a_server_must_know_who_sends_gated_requests() {
    let Fixture { server, .. } = Fixture::spawn_with(|server| server.policy(&policy())).await;
    let backend = Backend::start().await;
    let envoy = Envoy::start(server.address, backend.address).await;
    for line in ["GET /", "DELETE /workspaces/w1"] {
        let refused = envoy.send(line, &[("x-user", "sam")], "").await;
        assert_eq!(refused.outcome(), "403 refused", "{line}");
        assert!(refused.body.contains("set proxy.on_behalf_of"), "{refused:?}");
    }
    assert_eq!(backend.lines(), [] as [&str; 0]);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn approvals_belong_to_the_subject_of_the_jwt() {
    let key = Key::ec();
    let keys = published(&[key.jwk("k")]);
    let filter = format!(
        r#"- name: envoy.filters.http.jwt_authn
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
    providers:
      corp:
        issuer: https://corp.example
        local_jwks: {{ inline_string: '{keys}' }}
        payload_in_metadata: payload
    rules:
    - match: {{ prefix: / }}
      requires: {{ requires_any: {{ requirements: [{{ provider_name: corp }}, {{ allow_missing: {{}} }}] }} }}"#
    );
    let (_database, server, backend, envoy) = gated_api("jwt:sub", &filter).await;

    let token = |user: &str| {
        let claims =
            json!({ "iss": "https://corp.example", "sub": user, "exp": 4_000_000_000_u64 });
        format!("Bearer {}", key.token("k", &claims))
    };
    let sam = token("sam");
    let kim = token("kim");
    let delete = async |token: &str| {
        envoy.send("DELETE /workspaces/w1", &[("authorization", token)], "").await
    };

    let held = delete(&sam).await;
    let alice = server.caller("alice").await;
    assert_eq!(alice.get(&held.id()).await.unwrap().on_behalf_of, "sam");
    alice.approve(&held.id()).await;

    assert_eq!(delete(&kim).await.outcome(), HELD, "it is not kim's");
    assert_eq!(delete(&sam).await.status, 200);

    let nobody = envoy.delete("w1").await;
    assert_eq!(nobody.status, 403);
    assert_eq!(nobody.json()["approval_status"], json!("refused"));
    assert_eq!(backend.executed().len(), 1);
}

/// The documented cluster, and a policy that gets its routes while the server runs.
#[tokio::test]
#[ignore = "needs Envoy"]
async fn proxy_can_authenticate_with_a_certificate() {
    let database = Database::new().await;
    let authority = Authority::new("servers");
    let clients = Authority::new("clients");
    let shown = authority.certify(&["approvals.example.com"]);
    let requester = ("requester", "proxy.test");
    let mut server =
        ServerBuilder::new(&database.url).certificates(&shown, &clients, requester).spawn().await;
    let binding = r#"
        [[bindings]]
        role = "requester"
        principals = ["mtls:proxy.test"]
        workspaces = ["*"]
"#;
    server.write("policy.toml", &format!("{}{binding}", policy()));
    server.signal(Signal::SIGHUP);
    server.logs("reloaded the policy").await;

    let own = clients.certify(&["proxy.test"]);
    let files = [("proxy.pem", &own.cert), ("proxy.key", &own.key), ("ca.pem", &authority.pem())];
    let documented = section_of("examples/envoy/README.md", "Connect with TLS");
    let socket = documented.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next());
    let mut socket = socket.unwrap().replace('\n', "\n    ");
    for (name, text) in files {
        server.write(name, text);
        let file = server.file(name).display().to_string();
        socket = socket.must_replace(&format!("/run/secrets/{name}"), &file);
    }
    let edits = [
        ("  - name: authority\n", &*format!("  - name: authority\n    {socket}\n")),
        ("                initial_metadata:\n", ""),
        (
            "                - { key: authorization, value: \"Bearer %ENVIRONMENT(BACKEND)%\" }\n",
            "",
        ),
    ];
    let backend = Backend::start().await;
    let envoy = Envoy::with(server.address, backend.address, &edits).await;
    assert_eq!(envoy.delete("w1").await.outcome(), HELD);
    assert_eq!(envoy.send("GET /", &[], "").await.status, 200);
}
