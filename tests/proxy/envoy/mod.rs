//! A real Envoy in front of a backend that knows nothing of approvals. The backend's own log shows
//! what was executed.

mod bodies;
mod cases;
mod cells;
mod credentials;
mod frameworks;
mod graphql;
mod hang_ups;
mod hidden;
mod named_backends;
mod outages;
mod outcomes;
mod path_variants;
mod real_clients;
mod tools;
mod users;
mod walkthrough;

/// Gated requests besides the tests' policy.
const ROUTES: &str = r#"
[[backends.api.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "delete_workspace"

[[backends.api.routes]]
request = "POST /idempotent/{workspace_id}"
action = "delete_workspace"
idempotent = true

[[backends.api.routes]]
request = "POST /uploads/{rest...}"
allow = true

[[backends.api.routes]]
request = "GET /{rest...}"
allow = true

[[backends.api.routes]]
request = "POST /shop.v1.Orders/Delete"
action = "delete_workspace"
workspace_id = "shop"

[backends.api.mcp]
path = "/mcp"

[[backends.api.tools]]
tool = "delete_database"
action = "delete_workspace"
workspace_id = "arguments:/project"
"#;

/// The part of a server's configuration that such a policy needs.
pub const CONFIG: &str = r#"
[proxy]
on_behalf_of = "nobody"
"#;

/// The [outcome](Answer::outcome) of a request that waits for an approval.
pub const HELD: &str = "403 pending_approval";

/// The tests' policy with routes.
pub fn policy() -> String {
    policy_text() + ROUTES
}

/// A policy whose backend `api` is observed. Its gated routes and tools are enforced, so no way
/// around them may open.
pub fn observed(policy: &str) -> String {
    let observed_backend = r#"
        [backends.api]
        mode = "observe"
"#;
    policy.must_replace("\naction = ", "\nenforce = true\naction = ") + observed_backend
}

/// Makes two tests of a function, one for each [`Front`].
macro_rules! with_each_front {
    ($($(#[$builtin:meta])? $name:ident),+ $(,)?) => {$(
        mod $name {
            #[tokio::test]
            #[ignore = "needs Envoy"]
            async fn envoy() {
                super::$name(test_support::envoy::Front::Envoy).await;
            }

            #[tokio::test]
            $(#[$builtin])?
            async fn builtin() {
                super::$name(test_support::envoy::Front::Builtin).await;
            }
        }
    )+};
}
use test_support::{
    backend::Backend,
    database::Database,
    edit::Edit,
    envoy::{Envoy, Front},
    fixture::Fixture,
    harness::{Caller, TestServer},
    server::policy_text,
};
use with_each_front;

/// A server, a backend, and an Envoy between them.
pub struct FrontedApi {
    pub envoy: Envoy,
    pub backend: Backend,
    pub server: TestServer,
    pub alice: Caller,
    pub database: Database,
}

impl FrontedApi {
    pub async fn new() -> Self {
        Self::with(&[], 0).await
    }

    pub async fn behind(front: Front) -> Self {
        let Fixture { database, server, alice, .. } = Fixture::with_policy(&policy()).await;
        let backend = Backend::start().await;
        let envoy = Envoy::or_builtin(front, server.address, backend.address).await;
        Self { envoy, backend, server, alice, database }
    }

    /// The same gates in an [`observed`] backend.
    pub async fn observed() -> Self {
        let api = Self::new().await;
        api.server.reload(&observed(&policy()), &test_support::server::tokens_text()).await;
        api
    }

    /// Starts the API with parts of Envoy's configuration replaced, and a backend whose first
    /// responses are failures.
    pub async fn with(edits: &[(&str, &str)], failures: usize) -> Self {
        let Fixture { database, server, alice, .. } = Fixture::with_policy(&policy()).await;
        let backend = Backend::that_fails(failures).await;
        let envoy = Envoy::with(server.address, backend.address, edits).await;
        Self { envoy, backend, server, alice, database }
    }
}
