//! `/check` itself, without a proxy.

use nix::sys::signal::Signal;
use reqwest::{Certificate, Client, Identity};
use serde_json::Value;
use test_support::{
    certificates::Authority,
    database::Database,
    edit::Edit,
    raw_http::{Answer, exchange},
    server::ServerBuilder,
};
use tokio::net::TcpStream;

use super::{ForwardAuthApi, policy};

const CHECK: [(&str, &str); 6] = [
    ("authorization", "Bearer backend-token-for-tests"),
    ("x-forwarded-method", "DELETE"),
    ("x-forwarded-host", "api"),
    ("x-forwarded-uri", "/workspaces/w1"),
    ("x-no-body", "1"),
    ("x-user", "sam"),
];

const USERS: &str = r#"
[proxy]
on_behalf_of = "header:x-user"
"#;

/// Sends [`CHECK`] with some headers replaced or added.
async fn check(api: &ForwardAuthApi, changed: &[(&str, &str)]) -> Answer {
    let kept = CHECK.iter().filter(|(name, _)| changed.iter().all(|(other, _)| name != other));
    let headers: Vec<_> = kept.chain(changed).copied().collect();
    let connection = TcpStream::connect(api.server.address).await.unwrap();
    exchange(connection, "GET /check/api", &headers, "").await
}

#[tokio::test]
async fn only_a_proxy_may_ask_and_every_error_is_403() {
    let database = Database::new().await;
    let api = ForwardAuthApi::on(&database.url, USERS).await;
    api.alice.approve(&check(&api, &[]).await.id()).await;

    for (changed, expected) in [
        (&[("authorization", "")][..], "403 unavailable"),
        (&[("authorization", "Bearer alice-token-for-tests")], "403 refused"),
        (&[("x-forwarded-method", "")], "403 invalid"),
        (&[("x-forwarded-host", "")], "403 invalid"),
        (&[("x-forwarded-uri", "")], "403 invalid"),
        (&[("x-forwarded-method", "GET"), ("x-forwarded-method", "DELETE")], "403 invalid"),
        (&[("x-no-body", "0")], "403 incomplete"),
        (&[("x-user", "")], "403 refused"),
        (&[("x-user", "kim")], "403 pending_approval"),
        (&[("x-forwarded-host", "other")], "403 pending_approval"),
        (&[("x-request-id", "1")], "200"),
        // Without proxy.request_id, the client may have chosen it.
        (&[("x-request-id", "1")], "403 pending_approval"),
    ] {
        assert_eq!(check(&api, changed).await.outcome(), expected, "{changed:?}");
    }
}

#[tokio::test]
async fn request_id_replays_the_allow_response_only_for_the_same_request() {
    let database = Database::new().await;
    let api = ForwardAuthApi::on(&database.url, &USERS.add_key("proxy.request_id", "x-hop")).await;
    api.alice.approve(&check(&api, &[("x-hop", "1")]).await.id()).await;
    for (changed, expected) in [
        (&[("x-hop", "2")][..], "200"),
        (&[("x-hop", "2")], "200"),
        (&[("x-hop", "2"), ("x-forwarded-uri", "/workspaces/w2")], "403 repeated"),
        (&[("x-hop", "3")], "403 pending_approval"),
    ] {
        assert_eq!(check(&api, changed).await.outcome(), expected, "{changed:?}");
    }
}

/// Traefik asks in this way.
#[tokio::test]
async fn a_proxy_with_a_certificate_passes_on_the_clients_token_and_body() {
    let database = Database::new().await;
    let servers = Authority::new("servers");
    let clients = Authority::new("clients");
    let shown = servers.certify(&["localhost"]);
    let role = ("requester", "proxy.test");
    let mut server =
        ServerBuilder::new(&database.url).certificates(&shown, &clients, role).spawn().await;
    let binding = r#"
        [[bindings]]
        role = "requester"
        principals = ["mtls:proxy.test"]
        workspaces = ["*"]
"#;
    server.write("policy.toml", &(policy() + binding));
    server.signal(Signal::SIGHUP);
    server.logs("reloaded the policy").await;

    let own = clients.certify(&["proxy.test"]);
    let client = Client::builder()
        .no_proxy()
        .resolve("localhost", server.address)
        .tls_certs_only([Certificate::from_pem(servers.pem().as_bytes()).unwrap()])
        .identity(Identity::from_pem((own.cert + &own.key).as_bytes()).unwrap());
    let client = client.build().unwrap();
    let held = async |body: &'static str| {
        let request = client
            .get(format!("https://localhost:{}/check/api", server.address.port()))
            .bearer_auth("of-the-client")
            .header("x-forwarded-method", "POST")
            .header("x-forwarded-host", "api")
            .header("x-forwarded-uri", "/secrets/w1")
            .header("transfer-encoding", "chunked");
        let response = request.body(body).send().await.unwrap();
        let body: Value = response.text().await.unwrap().parse().unwrap();
        assert_eq!(body["approval_status"], "pending_approval", "{body}");
        body["approval_id"].clone()
    };
    let first = held("name=a&value=1").await;
    assert_eq!(held("name=a&value=1").await, first);
    assert_ne!(held("name=a&value=2").await, first);
}
