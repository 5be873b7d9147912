//! A product with its own tenants and users, under the policy of `examples/platform`.

use approval_client::proto::{self, Approval, ReaderView};
use approval_engine::auth::{jwks::Keys, jwt::Issuers};
use serde_json::json;
use test_support::{
    database::Database,
    documents::read,
    edit::Edit,
    harness::{Caller, TestServer, request},
    issuer::{Key, issuer, key_set},
    requests::{for_person, in_namespace},
    server::ServerBuilder,
};
use tonic::Status;

mod isolation;
mod reader_view;

const ACME: &str = "org_2NxY7";

/// Differs from [`ACME`] only in case.
const GLOBEX: &str = "org_2nxy7";

/// Both tenants have org > team > w1, and org > w2.
struct Platform {
    database: Database,
    server: TestServer,
    backend: Caller,
    key: Key,
}

impl Platform {
    async fn start(more_policy: &str) -> Self {
        let policy =
            read("examples/platform/policy.toml").must_replace("workspace-server", "backend");
        let key = Key::ed();
        let issuers =
            Issuers::from_iter([issuer("app", Keys::Static(key_set(&[key.jwk("1")]).into()))]);
        let database = Database::new().await;
        let builder = ServerBuilder::new(&database.url).issuers(issuers);
        let server = builder.policy(&(policy + more_policy)).start().await;
        let mut backend = server.caller("backend").await;
        for namespace in [ACME, GLOBEX] {
            for (id, parent_id) in [("org", ""), ("team", "org"), ("w1", "team"), ("w2", "org")] {
                let workspace = Some(proto::Workspace {
                    namespace: namespace.into(),
                    id: id.into(),
                    parent_id: parent_id.into(),
                    display_name: if id == "w1" { "Payments" } else { "" }.into(),
                    tags: None,
                });
                backend
                    .workspaces
                    .put_workspace(proto::PutWorkspaceRequest { workspace })
                    .await
                    .unwrap();
            }
        }
        Self { database, server, backend, key }
    }

    /// `places` are the ends of the user's groups: a tenant, or `tenant/workspace`.
    fn token(&self, user: &str, places: &[&str]) -> String {
        let groups: Vec<_> = places.iter().map(|place| format!("approver/{place}")).collect();
        let claims = json!({
            "iss": "https://app.example", "aud": "approval-authority", "sub": user, "groups": groups,
            "exp": jiff::Timestamp::now().as_second() + 600,
        });
        self.key.token("1", &claims)
    }

    async fn user(&self, user: &str, places: &[&str]) -> Caller {
        Caller::with_token(self.server.address, &self.token(user, places)).await
    }

    /// A request of Sam's agent.
    async fn ask(&self, namespace: &str, workspace: &str, action: &str) -> Approval {
        let request = in_namespace(namespace, for_person("sam", request(workspace, action)));
        self.backend.ask(request).await.unwrap().approval.unwrap()
    }
}

async fn approve(user: &Caller, approval: &Approval) -> Result<Approval, Status> {
    user.in_namespace(&approval.namespace).decide(&approval.id, proto::Decision::Approve).await
}

/// The title and the reader's view.
async fn view(user: &Caller, approval: &Approval) -> (String, ReaderView) {
    let found = user.in_namespace(&approval.namespace).get(&approval.id).await.unwrap();
    (found.title, found.reader_view.unwrap())
}
