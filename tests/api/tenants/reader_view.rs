//! `GetApproval` and `ListApprovals` say what our own page knows.

use approval_client::proto::{
    Approval, Eligibility, ListApprovalsRequest, NoticeKind, PossibleApprovers, ReaderView,
};
use serde_json::json;
use test_support::{
    harness::{Caller, binding, request_with},
    requests::{for_person, in_namespace},
};

use super::{ACME, GLOBEX, Platform, approve, view};

const REFUNDS: &str = r#"
[actions.refund]
fields = { amount = "number" }
[[actions.refund.cases]]
when = "context.amount == 1"
allow = true
budget = { name = "small", max_calls = 1, window = "1h" }
"#;

async fn refund(backend: &Caller, namespace: &str, user: &str, amount: u32) -> Option<Approval> {
    let request = in_namespace(
        namespace,
        for_person(user, request_with("w1", "refund", json!({ "amount": amount }))),
    );
    backend.ask(request).await.unwrap().approval
}

#[tokio::test]
async fn eligibility_predicts_what_decide_does() {
    use Eligibility::*;
    let rules = r#"
        [actions.wipe]
        confirm = 'login'
"#;
    let platform = Platform::start(rules).await;
    let sam = platform.user("sam", &[ACME]).await;
    let lena = platform.user("lena", &[&format!("{ACME}/team")]).await;
    let luis = platform.user("luis", &[&format!("{ACME}/team")]).await;

    for (user, action, expected, is_accepted) in [
        (&platform.backend, "delete_workspace", [NotAnApprover, NotAnApprover], false),
        (&sam, "delete_workspace", [RequestedForCaller, Allowed], false),
        (&sam, "deprovision_workspace", [Allowed, Allowed], true),
        (&lena, "deprovision_workspace", [NotPending, NotPending], false),
        (&lena, "wipe", [LoginRequired, LoginRequired], false),
        (&lena, "org_token_mint", [Allowed, Allowed], true),
        (&lena, "org_token_mint", [AlreadyApproved, Allowed], true),
        (&luis, "org_token_mint", [GroupRequired, Allowed], false),
    ] {
        let approval = platform.ask(ACME, "w1", action).await;
        let (_, view) = view(user, &approval).await;
        assert_eq!([view.approve(), view.deny()], expected, "{action}");
        assert_eq!(approve(user, &approval).await.is_ok(), is_accepted, "{expected:?}");
    }
}

#[tokio::test]
async fn eligibility_follows_the_clock_of_the_database() {
    let platform = Platform::start("").await;
    let owner = platform.user("olivia", &[ACME]).await;
    // By the server's clock, a new request has now expired before anybody reads it.
    platform.database.set_clock_offset("-30 days").await;
    let approval = platform.ask(ACME, "w1", "deprovision_workspace").await;

    let (_, read) = view(&owner, &approval).await;
    let request = ListApprovalsRequest { namespace: ACME.into(), ..Default::default() };
    let listed = owner.list(request).await.unwrap().approvals.remove(0).reader_view.unwrap();

    for view in [read, listed] {
        assert_eq!([view.approve(), view.deny()], [Eligibility::Allowed; 2]);
    }
    approve(&owner, &approval).await.unwrap();
}

#[tokio::test]
async fn every_second_payment_is_noticed() {
    let platform = Platform::start(REFUNDS).await;
    let owner = platform.user("olivia", &[ACME, GLOBEX]).await;
    let ask = async |user, amount| refund(&platform.backend, ACME, user, amount).await;
    let pay = async |user, amount| {
        approve(&owner, &ask(user, amount).await.unwrap()).await.unwrap();
        ask(user, amount).await;
    };
    let already_ran = async |approval: Option<Approval>| {
        let (_, view) = view(&owner, &approval.unwrap()).await;
        view.notices.iter().any(|notice| notice.kind() == NoticeKind::AlreadyRan && notice.warning)
    };

    let earlier_duplicate = ask("kim", 50).await;
    assert!(!already_ran(earlier_duplicate.clone()).await);
    pay("sam", 50).await;
    assert!(already_ran(earlier_duplicate).await, "a later duplicate ran");
    pay("sam", 60).await;
    assert!(already_ran(ask("sam", 50).await).await, "another refund ran in between");
    assert_eq!(ask("sam", 1).await, None);
    assert!(already_ran(ask("sam", 1).await).await, "the first ran on a budget");
    assert!(!already_ran(refund(&platform.backend, GLOBEX, "sam", 50).await).await);
}

#[tokio::test]
async fn names_and_notices_need_permission_to_list_the_workspace() {
    let everywhere = r#"
        namespaces = ['*']
        workspaces = ['*']
"#;
    let in_w2 = r#"
        namespaces = ['*']
        workspaces = ['w2']
"#;
    let roles =
        binding("requester", "backend-2", everywhere) + &binding("viewer", "backend-2", in_w2);
    let platform = Platform::start(&format!("{REFUNDS}{roles}")).await;
    let lead = platform.user("lena", &[&format!("{ACME}/team")]).await;
    approve(&lead, &refund(&platform.backend, ACME, "sam", 50).await.unwrap()).await.unwrap();
    refund(&platform.backend, ACME, "sam", 50).await;
    let requester = platform.server.caller("backend-2").await;
    let held = refund(&requester, ACME, "sam", 50).await.unwrap();

    let (title, own) = view(&requester, &held).await;
    assert_eq!(title, "Refund in w1");
    assert_eq!(own.workspace_display_name, "");
    assert_eq!(own.notices, []);

    let (title, full) = view(&lead, &held).await;
    assert_eq!(title, "Refund in w1 (Payments)");
    assert_eq!(full.workspace_display_name, "Payments");
    assert!(full.notices[0].message.starts_with("This operation already ran at "));
    let listed =
        lead.list(ListApprovalsRequest { namespace: ACME.into(), ..Default::default() }).await;
    let without_links = ReaderView { compared_approval_id: String::new(), ..full };
    assert_eq!(listed.unwrap().approvals[0].reader_view, Some(without_links));
}

#[tokio::test]
async fn possible_approvers_reveal_no_hidden_ancestor_and_nothing_to_a_requester() {
    let everywhere = "namespaces = ['*']\nworkspaces = ['*']\n";
    let roles = binding("requester", "backend-2", everywhere)
        + &binding("approver", "bob", &format!("{everywhere}actions = ['*']"));
    let platform = Platform::start(&roles).await;
    let agent = platform.server.caller("backend-2").await;
    // Naming itself as the user must not help the agent.
    let call = for_person("backend-2", request_with("w1", "delete_workspace", json!({})));
    let held = agent.require_pending(in_namespace(ACME, call)).await;
    let lead = platform.user("lena", &[&format!("{ACME}/team")]).await;
    let member = platform.user("mia", &[&format!("{ACME}/w1")]).await;

    for (reader, workspaces) in [(&lead, &["Payments", "team"][..]), (&member, &["Payments"])] {
        let expected = PossibleApprovers {
            principals: vec!["tokens:bob".into()],
            workspaces: workspaces.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        assert_eq!(view(reader, &held).await.1.possible_approvers, Some(expected));
    }
    assert_eq!(view(&agent, &held).await.1.possible_approvers, None);

    approve(&platform.server.caller("bob").await, &held).await.unwrap();
    assert_eq!(view(&lead, &held).await.1.possible_approvers.unwrap().principals, [""; 0]);
    approve(&member, &held).await.unwrap();
    assert_eq!(view(&lead, &held).await.1.possible_approvers, None);
}
