//! The page and the terminal say why a request is still waiting.

use approval_client::proto::NoticeKind;
use test_support::{
    database::Database,
    documents::read,
    harness::request,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::{Person, bare, run},
    requests::for_person,
};

const POLICY: &str = "
    bindings = [
      { role = 'requester', principals = ['tokens:backend', 'corp:kim'], workspaces = ['*'] },
      { role = 'viewer', principals = ['tokens:viewer'], workspaces = ['*'] },
      { role = 'admin', principals = ['tokens:admin'], workspaces = ['*'] },
      { role = 'approver', principals = ['tokens:alice'], workspaces = ['*'], actions = ['*'] },
      { role = 'approver', groups = ['corp:sre'], workspaces = ['*'], actions = ['deploy', 'pay'] },
    ]

    [actions]
    deploy = {}
    pay = { approvers_from = ['corp:sre'] }
    wipe = {}
";

async fn start() -> OidcInbox {
    OidcInbox::on(Database::new().await, POLICY, "").await
}

/// The text of the page that a person without a role sees for their agent's request.
async fn own_page(site: &OidcInbox, person: &str, workspace: &str, action: &str) -> String {
    let held = site.backend.require_pending(for_person(person, request(workspace, action))).await;
    let path = format!("/approvals/{}", held.id);
    let page = Reader::without_role(site, person, &path).await.read(&path).await;
    page.replace("<bdi>", "").replace("</bdi>", "")
}

#[tokio::test]
async fn terminal_names_the_approvers_but_not_to_the_agent() {
    let site = start().await;
    let id = site.request("w1", "deploy").await;
    let viewer = Person::of("viewer", site.process.address);
    let agent = Person::of("backend", site.process.address);

    let shown = viewer.runs(&["show", &id]).await.out;
    check(&shown, &["approvers  Can be approved by alice or anyone in sre."], &[]);
    check(&viewer.runs(&["pending"]).await.out, &["Waiting for alice or anyone in sre"], &[]);
    for output in ["text", "json"] {
        let shown = agent.runs(&["show", &id, "--output", output]).await.out;
        check(&shown, &[&id], &["alice", "in sre", ":sre"]);
    }

    site.request("w2", "deploy").await;
    site.request("w3", "deploy").await;
    let (_, group) = viewer.types(&["pending"]).ends().await;
    check(&group, &["3 requests"], &[]);
    assert_eq!(group.matches("Waiting for alice or anyone in sre").count(), 1, "{group}");
}

#[tokio::test]
async fn person_whose_agent_asked_learns_whom_it_waits_for() {
    let site = start().await;

    // Kim has a role, but not one that shows this request.
    for person in ["sam", "kim"] {
        let page = own_page(&site, person, "w1", "deploy").await;
        check(&page, &["Can be approved by alice or anyone in sre."], &[]);
    }
    let page = own_page(&site, "sam", "w1", "pay").await;
    check(&page, &["Waiting for someone in sre."], &["alice"]);
}

#[tokio::test]
async fn runbook_command_names_the_approvers() {
    let runbook = read("docs/guides/runbook.md");
    let (_, section) = runbook.split_once("### ApprovalAuthorityNobodyDecides").unwrap();
    let command = section.lines().find_map(|line| line.strip_prefix("approvalctl ")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("policy.toml"), POLICY).unwrap();

    let mut explain = bare(&command.split(' ').collect::<Vec<_>>());
    explain.current_dir(dir.path());
    let ran = run(explain).await;

    check(&ran.out, &["approvers: the group corp:sre, tokens:alice"], &[]);
}

#[tokio::test]
async fn unregistered_workspace_is_noted_only_beside_a_tree_and_blocks_nothing() {
    let site = start().await;
    let admin = site.process.caller("admin").await;
    let id = site.request("w1", "deploy").await;
    let notices = async || admin.get(&id).await.unwrap().notices().to_vec();
    assert_eq!(notices().await, []);

    admin.put_workspace("team", "").await.unwrap();
    let [notice] = &notices().await[..] else { panic!("not exactly one notice") };
    assert_eq!(notice.kind(), NoticeKind::WorkspaceUnregistered);
    assert!(!notice.warning && notice.label.is_empty(), "{notice:?}");
    assert_eq!(site.ask(request("w1", "deploy")).await.blocked_reason, "");
    check(&own_page(&site, "sam", "w1", "deploy").await, &[&notice.message], &[]);

    // Only Alice could approve it, and the warning has the same hint.
    let page = own_page(&site, "alice", "w1", "wipe").await;
    check(&page, &["This cannot be approved", "not registered"], &[&notice.message]);

    admin.put_workspace("w1", "").await.unwrap();
    assert_eq!(notices().await, []);
}
