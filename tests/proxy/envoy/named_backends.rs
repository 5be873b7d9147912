//! One policy for several backends, each behind its own Envoy.

use test_support::{
    backend::Backend,
    edit::Edit,
    envoy::{Envoy, naming},
    fixture::Fixture,
    harness::{TestServer, binding},
    server::{policy_text, tokens_text},
};

use super::HELD;

const ROUTES: &str = r#"
[[backends.api.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "delete_workspace"

[[backends.api.routes]]
request = "POST /refunds/{workspace_id}"
action = "refund"

[[backends.api.routes]]
request = "GET /{rest...}"
allow = true
"#;

const REFUND: &str = r#"
[[actions.refund.cases]]
when = "true"
allow = true
budget = { name = "refunds", max_calls = 2, window = "1h" }
"#;

/// The same routes for each backend. `settings` are further keys of the second.
fn policy(settings: &str) -> String {
    let routes = |name| {
        ROUTES.must_replace("[[backends.api.routes]]", &format!("[[backends.{name}.routes]]"))
    };
    let blue = routes("blue");
    let green = routes("green");
    let backend = format!(
        r#"
        [backends.green]
        {settings}
"#
    );
    format!("{}{REFUND}{blue}{backend}{green}", policy_text())
}

struct TwoBackends {
    blue: Envoy,
    green: Envoy,
    backend: Backend,
    server: TestServer,
}

impl TwoBackends {
    async fn new(policy: &str) -> Self {
        let Fixture { server, .. } = Fixture::with_policy(policy).await;
        let backend = Backend::start().await;
        let envoy = |name| Envoy::for_backend(name, server.address, backend.address);
        let (blue, green) = tokio::join!(envoy("blue"), envoy("green"));
        Self { blue, green, backend, server }
    }
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn approval_covers_one_backend_and_denials_and_budgets_cover_all() {
    let backends = TwoBackends::new(&policy("")).await;
    let TwoBackends { blue, green, .. } = &backends;
    let alice = backends.server.caller("alice").await;
    let approved = alice.approve(&blue.delete("w1").await.id()).await;
    assert_eq!(approved.reason, "blue: DELETE /workspaces/w1");
    let other = green.delete("w1").await;
    assert_eq!(other.outcome(), HELD);
    assert_eq!(blue.delete("w1").await.status, 200);

    alice.deny(&other.id()).await;
    assert_eq!(blue.delete("w1").await.outcome(), "403 denied");

    // Each backend has its own idempotency keys.
    for (envoy, key, outcome) in
        [(blue, "a", "200"), (blue, "a", "409 repeated"), (green, "a", "200"), (green, "b", HELD)]
    {
        let answer = envoy.send("POST /refunds/w1", &[("idempotency-key", key)], "").await;
        assert_eq!(answer.outcome(), outcome, "{answer:?}");
    }
    assert_eq!(backends.backend.lines().len(), 3);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn proxy_may_name_only_its_own_backends() {
    let backends = TwoBackends::new(&policy("principals = [\"tokens:backend-2\"]")).await;
    let authority = backends.server.address;
    let backend = backends.backend.address;
    let assert_refused = async |envoy: &Envoy, why: &str| {
        for line in ["GET /", "DELETE /workspaces/w1"] {
            let answer = envoy.send(line, &[("backend", "blue")], "").await;
            assert_eq!(answer.outcome(), "403 refused");
            assert!(answer.body.contains(why), "{answer:?}");
        }
    };
    assert_refused(&backends.green, "not among the principals").await;
    let unnamed = Envoy::with(authority, backend, &[("{ backend: api }", "{}")]).await;
    assert_refused(&unnamed, "names no backend").await;

    let (from, to) = naming("green");
    let token = ("%ENVIRONMENT(BACKEND)%", "stranger-token-for-tests");
    let stranger = Envoy::with(authority, backend, &[(from, &to), token]).await;
    let requester = binding("requester", "stranger", "workspaces = [\"*\"]");
    let reload = async |policy: String| {
        backends.server.reload(&(policy + ROUTES + &requester), &tokens_text()).await;
    };
    reload(policy("namespace = \"acme\"")).await;
    assert_refused(&stranger, "not a requester in the namespace").await;
    reload(policy("").must_replace("green", "red")).await;
    assert_refused(&stranger, "the policy has no backend").await;
    assert_eq!(backends.backend.lines(), [] as [&str; 0]);

    reload(policy("principals = [\"tokens:stranger\"]")).await;
    assert_eq!(stranger.send("GET /", &[], "").await.status, 200);
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn proxy_of_another_namespace_cannot_use_a_backend_of_the_default_one() {
    let in_acme = r#"
        namespaces = ["acme"]
        workspaces = ["*"]
"#;
    let requester = binding("requester", "stranger", in_acme);
    let Fixture { server, .. } = Fixture::with_policy(&(policy("") + ROUTES + &requester)).await;
    let backend = Backend::start().await;
    let token = ("%ENVIRONMENT(BACKEND)%", "stranger-token-for-tests");
    let stranger = Envoy::with(server.address, backend.address, &[token]).await;
    let answer = stranger.send("GET /", &[], "").await;
    assert!(answer.body.contains("not a requester in the namespace"), "{answer:?}");
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn stop_reaches_only_the_backends_of_its_namespace() {
    let backends = TwoBackends::new(&(policy("namespace = \"acme\"") + ROUTES)).await;
    let default = Envoy::start(backends.server.address, backends.backend.address).await;
    let held = backends.green.delete("w1").await;
    assert!(held.body.contains(&format!("approve {} --namespace acme", held.id())), "{held:?}");

    backends.server.caller("alice").await.in_namespace("acme").stop("", "").await.unwrap();
    for (envoy, read, delete) in [
        (&backends.green, "403 refused", "403 refused"),
        (&backends.blue, "200", HELD),
        (&default, "200", HELD),
    ] {
        assert_eq!(envoy.send("GET /", &[], "").await.outcome(), read);
        assert_eq!(envoy.delete("w1").await.outcome(), delete);
    }
}
