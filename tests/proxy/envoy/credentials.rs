//! Credentials in headers and queries are neither stored nor shown, even if the policy does not
//! name them.

use approval_client::proto::context::context;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::Value;
use tempfile::NamedTempFile;
use test_support::{
    backend::Backend, database::Database, edit::Edit, envoy::Envoy, fixture::Fixture,
    harness::Caller, raw_http::Answer, server::Process,
};

use super::{CONFIG, HELD, policy};

/// Every credential in these tests contains this string.
const SECRET: &str = "hunter";

const PRESIGNED_ROUTE: &str = r#"
[[backends.api.routes]]
request = "DELETE /buckets/{workspace_id}"
action = "delete_workspace"
ignore = ["query:X-Amz-Signature"]
"#;

fn jwt(version: u32) -> String {
    format!("{}.e30.{SECRET}{version}", URL_SAFE_NO_PAD.encode(r#"{"alg":"ES256"}"#))
}

/// Envoy in front of a server process, whose log the tests can read.
struct Deployment {
    envoy: Envoy,
    alice: Caller,
    server: Process,
    database: Database,
    _backend: Backend,
    _key: Option<NamedTempFile>,
}

impl Deployment {
    async fn start() -> Self {
        let key = NamedTempFile::new().unwrap();
        std::fs::write(&key, "k".repeat(32)).unwrap();
        Self::with(
            &CONFIG.add_key("proxy.redaction_key_file", key.path().to_str().unwrap()),
            Some(key),
        )
        .await
    }

    async fn without_redaction_key() -> Self {
        Self::with(CONFIG, None).await
    }

    async fn with(config: &str, key: Option<NamedTempFile>) -> Self {
        let policy = policy() + PRESIGNED_ROUTE;
        let Fixture { database, server, alice, .. } =
            Fixture::spawn_with(|server| server.policy(&policy).config(config)).await;
        let backend = Backend::start().await;
        let envoy = Envoy::start(server.address, backend.address).await;
        Self { envoy, alice, server, database, _backend: backend, _key: key }
    }

    async fn delete(&self, target: &str, headers: &[(&str, &str)]) -> Answer {
        self.envoy.send(&format!("DELETE {target}"), headers, "").await
    }

    /// Approves a held request. Returns what the approver saw of it.
    async fn approve(&self, held: Answer) -> Value {
        let approval = self.alice.approve(&held.id()).await;
        let context = context(&approval.context.unwrap()).unwrap();
        assert!(!context.as_str().contains(SECRET), "{}", context.as_str());
        serde_json::from_str::<Value>(context.as_str()).unwrap()["request"].take()
    }

    async fn assert_nothing_leaked(self) {
        for table in ["approvals", "events"] {
            let query = format!(
                "SELECT count(*) FROM approval_authority.{table} t WHERE t::text LIKE '%{SECRET}%'"
            );
            assert_eq!(self.database.count(&query).await, 0, "{table}");
        }
        drop((self.envoy, self.alice));
        let log = self.server.stop().await.concat();
        assert!(!log.contains(SECRET), "{log}");
    }
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn sign_in_proxy_headers_are_treated_like_authorization() {
    let deployment = Deployment::without_redaction_key().await;
    let names = [
        "Cf-Access-Jwt-Assertion",
        "X-Goog-Iap-Jwt-Assertion",
        "X-Amzn-Oidc-Data",
        "X-Pomerium-Jwt-Assertion",
        "Teleport-Jwt-Assertion",
    ];
    let delete = async |token: &str| {
        deployment.delete("/workspaces/w1", &names.map(|name| (name, token))).await
    };

    let shown = deployment.approve(delete(&jwt(1)).await).await;
    assert_eq!(shown.get("headers"), None);

    assert_eq!(delete(&jwt(2)).await.status, 200, "a renewed token matches the approval");
    deployment.assert_nothing_leaked().await;
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn credentials_in_a_query_are_hidden_and_covered() {
    let deployment = Deployment::start().await;
    let visible = "key=k&author=sam&bypass=1&page_token=2&design=3";
    let names = "token access_token private_token api_key apikey secret client_secret password sig \
                 signature X-Amz-Signature X-Amz-Credential X-Amz-Security-Token TOKEN %74oken";
    let fields: Vec<String> = names.split(' ').map(|name| format!("{name}={SECRET}1")).collect();
    let target = format!("/workspaces/w1?{visible}&{}", fields.join("&"));
    let delete = async |target: &str| deployment.delete(target, &[]).await;

    let shown = deployment.approve(delete(&target).await).await;
    let query = shown["query"].as_str().unwrap();
    assert!(query.starts_with(&format!("{visible}&token=hidden ")), "{query}");
    for field in &fields {
        let other = target.must_replace(&format!("&{field}"), &format!("&{field}2"));
        assert_eq!(delete(&other).await.outcome(), HELD, "{field}");
    }
    assert_eq!(delete(&target).await.status, 200);

    let copied = deployment.delete(&target, &[("x-original-uri", &target)]).await;
    let shown = deployment.approve(copied).await;
    assert_eq!(shown["headers"]["x-original-uri"], format!("/workspaces/w1?{query}"));

    let presigned = |version: u32| format!("/buckets/b1?X-Amz-Signature={SECRET}{version}");
    deployment.approve(delete(&presigned(1)).await).await;
    assert_eq!(delete(&presigned(2)).await.status, 200, "the route ignores the signature");
    deployment.assert_nothing_leaked().await;
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn url_that_is_presigned_again_matches_its_approval() {
    let deployment = Deployment::without_redaction_key().await;
    let delete = async |attempt: u32| {
        let fields = ["Date", "Signature", "Credential", "Expires", "Security-Token"];
        let fields = fields.map(|name| format!("&X-Amz-{name}={SECRET}{attempt}")).concat();
        let target = format!("/workspaces/w1?X-Amz-Algorithm=AWS4-HMAC-SHA256{fields}");
        deployment.delete(&target, &[("x-amz-cf-id", &attempt.to_string())]).await
    };
    deployment.approve(delete(1).await).await;
    assert_eq!(delete(2).await.status, 200);
    deployment.assert_nothing_leaked().await;
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn jwts_are_hidden_and_covered_under_any_name() {
    let deployment = Deployment::start().await;
    let delete = async |in_query: u32, in_header: u32| {
        let target = format!("/workspaces/w1?assertion={}", jwt(in_query));
        deployment.delete(&target, &[("x-identity", &format!("Bearer {}", jwt(in_header)))]).await
    };
    let shown = deployment.approve(delete(1, 1).await).await;
    let header = shown["headers"]["x-identity"].as_str().unwrap();
    assert!(header.starts_with("Bearer hidden "), "{header}");
    assert_eq!(delete(2, 1).await.outcome(), HELD);
    assert_eq!(delete(1, 2).await.outcome(), HELD);

    let target = format!("/workspaces/w1?assertion={}", jwt(1));
    let imitation = deployment.delete(&target, &[("x-identity", header)]).await;
    assert_eq!(imitation.status, 400, "the hash does not stand in for the JWT");
    assert_eq!(delete(1, 1).await.status, 200);
    deployment.assert_nothing_leaked().await;
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn sender_cannot_conceal_other_values_beside_a_credential() {
    let deployment = Deployment::start().await;

    for query in [format!("token={SECRET};force=true"), format!("force=true;token={SECRET}")] {
        let refused = deployment.delete(&format!("/workspaces/w1?{query}"), &[]).await;
        assert_eq!(refused.status, 400, "{refused:?}");
        assert!(
            refused.body.contains("semicolon") && !refused.body.contains(SECRET),
            "{refused:?}"
        );
    }

    let list = format!("{},production", jwt(1));
    let held =
        deployment.delete(&format!("/workspaces/w1?also={list}"), &[("x-also", &list)]).await;
    let shown = deployment.approve(held).await;
    for value in [&shown["query"], &shown["headers"]["x-also"]] {
        assert!(value.as_str().is_some_and(|value| value.ends_with(",production")), "{shown}");
    }
    deployment.assert_nothing_leaked().await;
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn credential_is_refused_without_a_redaction_key() {
    let deployment = Deployment::without_redaction_key().await;
    for query in [format!("token={SECRET}"), format!("assertion={}", jwt(1))] {
        let refused = deployment.delete(&format!("/workspaces/w1?{query}"), &[]).await;
        assert_eq!(refused.status, 400, "{refused:?}");
        assert!(refused.body.contains("proxy.redaction_key_file"), "{refused:?}");
        assert!(!refused.body.contains(SECRET), "{refused:?}");
    }
}
