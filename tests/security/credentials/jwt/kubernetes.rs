//! A real Kubernetes API server as the issuer.

use std::{fs, process::Stdio};

use approval_client::proto::Outcome;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use reqwest::{Certificate, Client};
use serde_json::{Value, json};
use test_support::{
    certificates::Authority,
    fixture::Fixture,
    poll::until_some,
    port::unused_address,
    server::policy_text,
    tool::{listening, tool},
};
use tokio::process::Command;

use super::{asks, table};

const BINDING: &str = r#"
[[bindings]]
role = "requester"
principals = ["cluster:system:serviceaccount:default:job"]
workspaces = ["*"]
"#;

#[tokio::test]
#[ignore = "needs Kubernetes"]
async fn service_account_is_verified_with_the_api_servers_keys() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new("cluster");
    authority.certify(&["localhost"]).write(dir.path());
    let ca_file = dir.path().join("ca.pem");
    fs::write(&ca_file, authority.pem()).unwrap();
    // The certificate's key would sign with ES384, which the service does not accept.
    let signing_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    fs::write(dir.path().join("signing.key"), signing_key.serialize_pem()).unwrap();
    fs::write(dir.path().join("signing.pub"), signing_key.public_key_pem()).unwrap();
    let anybody = json!({
        "apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy",
        "spec": {
            "group": "system:unauthenticated", "namespace": "*", "resource": "*", "nonResourcePath": "*",
        },
    });
    fs::write(dir.path().join("access.jsonl"), anybody.to_string()).unwrap();

    let storage = unused_address();
    let mut etcd = Command::new(tool("etcd"));
    etcd.current_dir(dir.path()).stderr(Stdio::null()).args([
        format!("--listen-client-urls=http://{storage}"),
        format!("--advertise-client-urls=http://{storage}"),
        format!("--listen-peer-urls=http://{}", unused_address()),
    ]);
    let _etcd = listening(&mut etcd, storage).await;

    let address = unused_address();
    let mut api = Command::new(tool("kube-apiserver"));
    api.current_dir(dir.path()).stderr(Stdio::null()).args([
        format!("--etcd-servers=http://{storage}"),
        format!("--secure-port={}", address.port()),
    ]);
    api.args([
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",
        "--tls-cert-file=server.pem",
        "--tls-private-key-file=server.key",
        "--service-account-issuer=https://cluster.example",
        "--service-account-key-file=signing.pub",
        "--service-account-signing-key-file=signing.key",
        "--authorization-mode=ABAC",
        "--authorization-policy-file=access.jsonl",
    ]);
    let _api = listening(&mut api, address).await;

    let url = format!("https://localhost:{}", address.port());
    let ca = Certificate::from_pem(authority.pem().as_bytes()).unwrap();
    let client = Client::builder().no_proxy().tls_certs_only([ca]).build().unwrap();
    let create = async |path: &str, object: Value| -> Option<Value> {
        let request = client.post(format!("{url}/api/v1/namespaces/default/{path}"));
        let request = request.header("content-type", "application/json").body(object.to_string());
        let response = request.send().await.ok()?.error_for_status().ok()?;
        response.text().await.ok()?.parse().ok()
    };
    until_some("the API server is ready", async || {
        create("serviceaccounts", json!({ "metadata": { "name": "job" } })).await
    })
    .await;
    let audience = json!({ "spec": { "audiences": ["approval-authority"] } });
    let issued = create("serviceaccounts/job/token", audience).await.unwrap();

    let config = table("cluster", &format!("{url}/openid/v1/jwks"));
    let variables = [("SSL_CERT_FILE", ca_file.to_str().unwrap()), ("NO_PROXY", "localhost")];
    let Fixture { server, .. } = Fixture::spawn_with(|server| {
        server.policy(&(policy_text() + BINDING)).config(&config).variables(&variables)
    })
    .await;

    let token = issued["status"]["token"].as_str().unwrap();
    assert_eq!(asks(&server, token).await, Ok(Outcome::Pending));
}
