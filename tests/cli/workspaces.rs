//! `workspace put`, `list` and `delete`.

use approval_client::proto::ApprovalState;
use serde_json::Value;
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::binding,
    program::{CommandOutput, Person},
    relay::Relay,
    server::{ServerBuilder, policy_text},
};

use super::pending;

async fn workspace(person: &Person, arguments: &str) -> CommandOutput {
    person.runs(&["workspace"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>()).await
}

async fn succeeds(person: &Person, arguments: &str) -> String {
    let ran = workspace(person, arguments).await;
    assert_eq!(ran.code, Some(0), "{arguments}");
    assert_eq!(ran.err.as_str(), "", "{arguments}");
    ran.out
}

async fn fails(person: &Person, arguments: &str, code: i32, why: &str) {
    let ran = workspace(person, arguments).await;
    assert_eq!(ran.code, Some(code), "{arguments}: {ran:?}");
    assert_eq!(ran.out.as_str(), "", "{arguments}: {ran:?}");
    assert!(ran.err.contains(why), "{arguments}: {ran:?}");
}

#[tokio::test]
async fn put_keeps_omitted_fields() {
    let Fixture { server, viewer, .. } = Fixture::new().await;
    let admin = Person::of("admin", server.address);
    for put in ["put a", "put b", "put w1 --parent a --name Old"] {
        assert!(succeeds(&admin, put).await.starts_with("added: "));
    }
    let request = pending(&server, "w1").await;
    let state = async || viewer.state(&request.id).await;

    assert_eq!(succeeds(&admin, "put w1").await, "unchanged: w1 (Old) under a\n");
    assert_eq!(succeeds(&admin, "put w1 --name New").await, "renamed: w1 (New) under a\n");
    fails(&admin, "put w1 --parent=", 2, "--parent").await;
    fails(&admin, "put w1 --parent unknown", 1, "parent").await;
    assert_eq!(state().await, ApprovalState::Pending);

    assert!(succeeds(&admin, "put w1 --parent b").await.starts_with("moved: "));
    assert_eq!(state().await, ApprovalState::Cancelled);
    assert_eq!(succeeds(&admin, "list").await, "a\nb\n└── w1 (New)\n");

    succeeds(&admin, "put w1 --no-parent --name=").await;
    assert_eq!(succeeds(&admin, "list").await, "a\nb\nw1\n");
}

#[tokio::test]
async fn put_and_list_reach_beyond_the_first_page() {
    let Fixture { database, server, .. } = Fixture::new().await;
    let admin = Person::of("admin", server.address);
    succeeds(&admin, "put team").await;
    let fill = "INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
        SELECT 'default', 'w' || n, 'team', 'Name' FROM generate_series(1000, 1999) AS n";
    database.execute(fill).await;

    assert_eq!(succeeds(&admin, "put w1999").await, "unchanged: w1999 (Name) under team\n");
    let listed: Value = succeeds(&admin, "list --output json").await.parse().unwrap();
    assert_eq!(listed["workspaces"].as_array().map(Vec::len), Some(1001));
}

#[tokio::test]
async fn command_with_a_registered_id_does_not_list_the_tree() {
    let database = Database::new().await;
    let relay = Relay::to_database(&database.url).await;
    let server = ServerBuilder::new(&relay.url).start().await;
    let admin = Person::of("admin", server.address);
    let alice = Person::of("alice", server.address);

    for (person, command) in [
        (&admin, "workspace put w1 --name Payments"),
        (&admin, "workspace put w2"),
        (&admin, "workspace delete w2"),
        (&alice, "pending --workspace w1"),
        (&alice, "list --workspace w1"),
        (&alice, "stats --workspace w1"),
    ] {
        let ran = person.runs(&command.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(ran.code, Some(0), "{command}: {ran:?}");
        assert_eq!(relay.runs_of("list_workspaces"), 0, "{command}");
    }

    let by_name = alice.runs(&["list", "--workspace", "Payments"]).await;
    assert!(by_name.err.contains("did you mean w1 (Payments)?"), "{by_name:?}");
    assert_eq!(relay.runs_of("list_workspaces"), 1);
}

#[tokio::test]
async fn commands_about_a_stop_read_only_the_name_of_its_workspace() {
    let database = Database::new().await;
    let relay = Relay::to_database(&database.url).await;
    let server = ServerBuilder::new(&relay.url).start().await;
    server.caller("admin").await.put_named("w1", "", "Payments").await;
    let alice = Person::of("alice", server.address);

    for command in ["stop --workspace w1 --reason test", "stops", "status", "resume --reason over"]
    {
        let ran = alice.runs(&command.split(' ').collect::<Vec<_>>()).await;
        assert!(ran.out.contains("w1 (Payments)"), "{command}: {ran:?}");
        assert_eq!(relay.runs_of("list_workspaces"), 0, "{command}");
    }
}

#[tokio::test]
async fn delete_needs_force_for_children_and_warns_of_an_unknown_id() {
    let Fixture { server, .. } = Fixture::new().await;
    let admin = Person::of("admin", server.address);
    succeeds(&admin, "put team").await;
    succeeds(&admin, "put w1 --parent team").await;

    fails(&admin, "delete team", 6, "--force").await;
    assert_eq!(
        succeeds(&admin, "delete team --force").await,
        "deleted: team and all its descendants\n"
    );
    assert!(succeeds(&admin, "list").await.starts_with("no workspaces"));
    let typo = workspace(&admin, "delete taem").await;
    assert!(typo.code == Some(0) && typo.err.contains("was not in the tree"), "{typo:?}");

    succeeds(&admin, "put team").await;
    succeeds(&admin, "put w1 --parent team").await;
}

#[tokio::test]
async fn admin_of_a_subtree_manages_only_that_subtree() {
    let policy = policy_text() + &binding("admin", "stranger", r#"workspaces = ["tree"]"#);
    let Fixture { server, admin, .. } = Fixture::with_policy(&policy).await;
    for (id, parent) in [("org", ""), ("other", "org"), ("tree", "org"), ("a", "tree"), ("b", "a")]
    {
        admin.put_workspace(id, parent).await.unwrap();
    }
    let local_admin = Person::of("stranger", server.address);
    let approver = Person::of("tree-approver", server.address);
    assert_eq!(succeeds(&approver, "list").await, "tree\n└── a\n    └── b\n");
    fails(&approver, "put a --name A", 5, "admin role").await;

    for allowed in ["put tree --name Ours", "put b --parent tree", "delete a"] {
        succeeds(&local_admin, allowed).await;
    }
    for refused in ["put other", "put tree --parent other", "put new --parent tree", "delete other"]
    {
        fails(&local_admin, refused, 5, "role").await;
    }
    let all = succeeds(&Person::of("viewer", server.address), "list").await;
    assert_eq!(all, "org\n├── other\n└── tree (Ours)\n    └── b\n");
}

#[tokio::test]
async fn each_namespace_has_its_own_tree() {
    let Fixture { server, .. } = Fixture::new().await;
    let admin = Person::of("admin", server.address);
    let tenant = Person::of("acme-only", server.address);
    succeeds(&admin, "put w1 --name Default").await;
    succeeds(&admin, "put w1 --namespace acme").await;
    assert_eq!(succeeds(&tenant, "list --namespace acme").await, "w1\n");
    fails(&tenant, "list", 5, "--namespace").await;

    succeeds(&admin, "delete w1 --namespace acme").await;
    assert_eq!(succeeds(&admin, "list").await, "w1 (Default)\n");
}

#[tokio::test]
async fn put_replaces_keeps_and_removes_tags() {
    let Fixture { server, .. } = Fixture::new().await;
    let admin = Person::of("admin", server.address);
    assert_eq!(
        succeeds(&admin, "put w1 --tags sandbox,eu").await,
        "added: w1 [eu, sandbox] as a root\n"
    );
    assert_eq!(succeeds(&admin, "put w1 --name A").await, "renamed: w1 [eu, sandbox] (A)\n");
    assert!(succeeds(&admin, "put w1 --tags us").await.starts_with("tags changed: w1 [us] (A);"));
    fails(&admin, "put w1 --tags=", 2, "--tags").await;
    assert_eq!(succeeds(&admin, "list").await, "w1 [us] (A)\n");
    succeeds(&admin, "put w1 --no-tags").await;
    assert_eq!(succeeds(&admin, "list").await, "w1 (A)\n");
}

#[tokio::test]
async fn put_names_a_deleted_parent_and_warns_when_old_tags_return() {
    let Fixture { server, .. } = Fixture::new().await;
    let admin = Person::of("admin", server.address);
    succeeds(&admin, "put team --tags sandbox").await;
    succeeds(&admin, "delete team").await;
    fails(&admin, "put w1 --parent team", 5, "the parent team was deleted").await;

    let revived = workspace(&admin, "put team").await;
    assert_eq!(revived.code, Some(0));
    assert_eq!(revived.out.as_str(), "added: team [sandbox] as a root\n");
    assert!(revived.err.contains("has its old tags again"), "{revived:?}");

    succeeds(&admin, "delete team").await;
    assert_eq!(succeeds(&admin, "put team --no-tags").await, "added: team as a root\n");
}

#[tokio::test]
async fn put_says_when_a_revived_workspace_becomes_a_root() {
    let Fixture { server, .. } = Fixture::new().await;
    let admin = Person::of("admin", server.address);
    for step in ["put team", "put w1 --parent team", "delete w1"] {
        succeeds(&admin, step).await;
    }
    fails(&admin, "put w2 --parent w1", 5, "--parent").await;
    assert_eq!(succeeds(&admin, "put w1").await, "added: w1 as a root\n");
}

#[tokio::test]
async fn command_that_reads_first_names_the_role_of_its_write() {
    let Fixture { server, .. } = Fixture::new().await;
    let backend = Person::of("backend", server.address);
    let held = server.caller("backend").await.require("w1", "delete_workspace").await;
    let hash = held.approval.unwrap().request_hash;

    for (command, role) in [
        ("workspace put w1", "admin;"),
        ("workspace delete w1", "admin;"),
        (&format!("approve w1 --request-hash {hash}"), "approver;"),
        (&format!("deny w1 --reason no --request-hash {hash}"), "approver;"),
        ("revoke w1 --reason no", "approver;"),
        ("lift-denial w1 --reason yes", "approver;"),
        ("resume --reason over", "approver or admin;"),
        ("withdraw w1", "requester, which must use the full id"),
        ("report-result w1 --result failed --reason seen", "approver, or requester"),
    ] {
        let refused = backend.runs(&command.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(refused.code, Some(5), "{command}: {refused:?}");
        assert!(refused.err.contains(&format!("needs the role {role}")), "{command}: {refused:?}");
    }
}
