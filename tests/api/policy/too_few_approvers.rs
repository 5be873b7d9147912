//! Requesters and readers learn when the policy names too few approvers for a workspace.

use approval_client::proto::NoticeKind;
use test_support::{
    fixture::Fixture,
    harness::{binding, id, request},
    requests::for_person,
};

#[tokio::test]
async fn approvers_are_counted_along_the_path() {
    let sre = r#"
        [actions.deploy]
        [[bindings]]
        role = 'approver'
        groups = ['tokens:sre']
        workspaces = ['ops']
        actions = ['*']
"#;
    let in_staging = r#"
        workspaces = ['staging']
        actions = ['*']
"#;
    let in_prod = r#"
        workspaces = ['prod']
        actions = ['*']
"#;
    let policy = [
        sre.to_owned(),
        binding("requester", "backend", "workspaces = ['*']"),
        binding("admin", "admin", "workspaces = ['*']"),
        binding("approver", "alice", in_staging),
        binding("approver", "bob", in_prod),
    ];

    let Fixture { backend, admin, .. } = Fixture::with_policy(&policy.concat()).await;
    for (workspace, parent) in [("staging", ""), ("w1", "staging"), ("ops", ""), ("w2", "ops")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }

    let nobody = "1 must approve, but the policy names nobody who can";
    let unregistered =
        format!("{nobody}; the workspace is not registered, so it inherits no approvers");

    for (workspace, person, expected) in [
        ("w1", "sam", ""),
        ("w1", "alice", nobody),
        ("uncovered", "sam", &unregistered),
        ("w2", "alice", ""),
    ] {
        let call = for_person(person, request(workspace, "deploy"));
        let held = backend.ask(call).await.unwrap();
        assert_eq!(held.blocked_reason, expected, "{workspace} for {person}");

        let notices = admin.get(&id(&held)).await.unwrap().reader_view.unwrap().notices;
        let has_notice = notices.iter().any(|notice| notice.kind() == NoticeKind::TooFewApprovers);
        assert_eq!(has_notice, !expected.is_empty(), "{workspace} for {person}");
    }
}
