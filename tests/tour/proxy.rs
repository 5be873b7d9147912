//! `approvalctl proxy` holds a request to a backend until it is approved.

use test_support::{
    database::Database,
    http_backend::Backend,
    port::unused_address,
    reverse_proxy::ReverseProxy,
    server::{ServerBuilder, policy_text},
};

const ROUTES: &str = r#"
[[backends.api.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "delete_workspace"
"#;

const DELETE: &str = "DELETE /workspaces/w1";
const HELD: &str = "403 pending_approval";

#[tokio::test]
async fn approval_works_once_across_a_restart_of_the_authority() {
    let database = Database::new().await;
    let address = unused_address();
    let start = || {
        ServerBuilder::new(&database.url)
            .policy(&(policy_text() + ROUTES))
            .settings(&[("SERVER__LISTEN", &address.to_string())])
            .spawn()
    };
    let mut server = start().await;
    let backend = Backend::start(None).await;
    let proxy = ReverseProxy::start(address, backend.address).await;
    let held = proxy.send(DELETE, &[], "").await;
    server.caller("alice").await.approve(&held.id()).await;

    server.child.kill().await.unwrap();
    assert_eq!(proxy.send(DELETE, &[], "").await.status, 503);
    assert_eq!(backend.count(), 0);

    let _restarted = start().await;
    assert_eq!(proxy.send(DELETE, &[], "").await.status, 200);
    assert_eq!(proxy.send(DELETE, &[], "").await.outcome(), HELD);
    assert_eq!(backend.count(), 1);
}
