//! Who can read the conditions under which nobody is asked.

use approval_client::proto::GetPolicyRequest;
use test_support::{fixture::Fixture, harness::binding, server::policy_text};

const REFUND: &str = r#"
[actions.refund]
fields = { amount = "number" }
[[actions.refund.cases]]
when = "context.amount < 49.5"
allow = true
"#;

#[tokio::test]
async fn only_global_viewers_and_admins_read_the_conditions() {
    // Together, these two bindings have both wildcards.
    let in_acme = r#"
        namespaces = ['acme']
        workspaces = ['*']
"#;
    let one_tenant = binding("admin", "stranger", in_acme);
    let in_team = r#"
        namespaces = ['*']
        workspaces = ['team']
"#;
    let one_subtree = binding("viewer", "stranger", in_team);
    let text = policy_text() + REFUND + &one_tenant + &one_subtree;
    let Fixture { server, .. } = Fixture::with_policy(&text).await;
    let read = async |subject| {
        let mut caller = server.caller(subject).await;
        caller.approvals.get_policy(GetPolicyRequest {}).await.unwrap().into_inner()
    };

    for subject in ["viewer", "admin"] {
        assert_eq!(read(subject).await.text, text);
    }
    for subject in ["backend", "alice", "stranger"] {
        let policy = format!("{:?}", read(subject).await);
        assert!(policy.contains("amount") && !policy.contains("49.5"), "{subject}: {policy}");
    }
}
