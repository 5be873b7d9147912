//! Cases: the terms of an action depend on its parameters.

use approval_client::proto::{ApprovalState, Outcome, RequireApprovalRequest, Struct};
use approval_engine::auth::tokens;
use prost_types::{Value, value::Kind};
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, assert_error, request},
    program::approvalctl,
    server::{policy_text, tokens_text},
};
use tonic::Code;

/// Two people for a refund, of two groups. Milder terms for small ones.
const REFUND: &str = r#"
[actions.refund]
approvals_required = 2
approvers_from = ["tokens:approvers", "tokens:finance"]
fields = { amount = "number", currency = "string" }

[[actions.refund.cases]]
when = "context.currency == 'EUR' && context.amount > 0 && context.amount <= 20"
allow = true

[[actions.refund.cases]]
when = "context.currency == 'EUR' && context.amount > 0 && context.amount <= 1000 && 'test' in path"
approvals_required = 1
approvers_from = []
"#;

fn refund(workspace: &str, amount: Kind, currency: &str) -> RequireApprovalRequest {
    let currency = Kind::StringValue(currency.to_owned());
    refund_of(workspace, [("amount", amount), ("currency", currency)])
}

fn refund_of<const N: usize>(
    workspace: &str,
    members: [(&str, Kind); N],
) -> RequireApprovalRequest {
    let member = |(name, kind): (&str, Kind)| (name.to_owned(), Value { kind: Some(kind) });
    let fields = members.map(member).into();
    let context = Some(Struct::from(prost_types::Struct { fields }));
    RequireApprovalRequest { context, ..request(workspace, "refund") }
}

#[tokio::test]
async fn first_matching_case_sets_the_terms() {
    let Fixture { backend, admin, .. } =
        Fixture::with_policy(&format!("{}{REFUND}", policy_text())).await;
    admin.put_workspace("prod", "").await.unwrap();
    admin.put_workspace("shop", "prod").await.unwrap();
    admin.put_workspace("test", "").await.unwrap();

    let amount = Kind::NumberValue;
    for (workspace, amount, currency, required) in [
        ("test", amount(20.0), "EUR", None),
        ("test", amount(20.01), "EUR", Some(1)),
        ("test", amount(1000.01), "EUR", Some(2)),
        ("test", amount(-1.0), "EUR", Some(2)),
        ("test", amount(20.0), "USD", Some(2)),
        ("shop", amount(500.0), "EUR", Some(2)),
        // The tree does not know it.
        ("elsewhere", amount(500.0), "EUR", Some(2)),
    ] {
        let asked = backend.ask(refund(workspace, amount, currency)).await.unwrap();
        let approval = asked.approval.as_ref();
        let given = approval.map(|approval| approval.approvals_required);
        assert_eq!(given, required, "{workspace} {asked:?}");
        let is_free = required.is_none();
        assert_eq!(asked.outcome() == Outcome::NotRequired, is_free);
        let by_a_case = approval.is_some_and(|approval| approval.condition.contains("<= 1000"));
        assert_eq!(by_a_case, required == Some(1));
    }
    let text = Kind::StringValue("20".to_owned());
    for (amount, fields) in [(text, 1), (Kind::NullValue(0), 1)] {
        let refused = backend.ask(refund("test", amount, "EUR")).await;
        let refused = assert_error(refused, Code::InvalidArgument, "FIELD_INVALID");
        assert_eq!(refused.message().matches("context.").count(), fields, "{refused}");
    }
    let missing = backend.ask(request("test", "refund")).await.unwrap_err();
    assert_eq!(missing.message().matches("context.").count(), 2, "{missing}");
}

/// For agents, the context is whatever the model chose.
#[tokio::test]
async fn small_refund_with_undeclared_fields_is_held() {
    let policy = format!("{}{REFUND}", policy_text());
    let Fixture { server, backend, .. } = Fixture::with_policy(&policy).await;

    let ask = async |more: &str| {
        let amount = ("amount", Kind::NumberValue(5.0));
        let more = (more, Kind::NumberValue(5000.0));
        let currency = ("currency", Kind::StringValue("EUR".to_owned()));
        backend.ask(refund_of("test", [amount, currency, more])).await.unwrap().outcome()
    };

    for name in ["amount_each", "Amount", "order"] {
        assert_eq!(ask(name).await, Outcome::Pending, "{name}");
    }

    let others = policy.add_key("actions.refund.cases.0.extra_fields", inline("['order']"));
    server.reload(&others, &tokens_text()).await;
    assert_eq!(ask("order").await, Outcome::NotRequired);
    assert_eq!(ask("amount_each").await, Outcome::Pending);
}

#[tokio::test]
async fn one_person_of_each_group_must_approve() {
    let rule = r#"
        [actions.pay]
        approvals_required = 2
        approvers_from = ["tokens:approvers"]
"#;
    let Fixture { server, backend, .. } =
        Fixture::with_policy(&format!("{}{rule}", policy_text())).await;
    let asked = backend.require_pending_id("tree", "pay").await;
    // All approvers of the tests are in the group, except this one.
    let other = server.caller("tree-approver").await;
    assert_eq!(other.approve(&asked).await.verdicts[0].groups, [""; 0]);
    let approved = server.caller("alice").await.approve(&asked).await;
    assert_eq!(approved.verdicts[1].groups, ["tokens:approvers"]);
    assert_eq!(backend.require("tree", "pay").await.outcome(), Outcome::Approved);
}

#[tokio::test]
async fn another_policy_is_compared_with_past_requests() {
    let Fixture { server: process, backend, .. } = Fixture::spawn().await;
    backend.require("w1", "delete_workspace").await;
    backend.require("w2", "org_token_mint").await;

    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let file = dir.path().join(name);
        std::fs::write(&file, text).unwrap();
        file
    };
    let new = r#"
        unlisted_actions = "refuse"
        [actions.delete_workspace]
        approvals_required = 3
"#;
    let new = write("new.toml", new);
    let token = write("token", "viewer-token-for-tests");

    let mut command = approvalctl();
    command.args(["policy", "compare"]).arg(new).arg("--token-file").arg(token);
    command.args(["--server", &process.address.to_string(), "--since", "1h"]);
    let output = command.output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();

    assert_eq!(output.status.code(), Some(0), "{text}");
    assert!(text.contains("1 approval   3 approvals"), "{text}");
    assert!(text.contains("2 approvals  refused: the policy does not list the action"), "{text}");
    assert!(text.contains("2 of 2 recorded requests would be treated differently."), "{text}");
}

/// Dana has a credential in each group. Erin is in security.
#[tokio::test]
async fn an_approver_counts_for_every_group_that_they_have_shown() {
    let token = |subject: &str, group: &str| {
        tokens::entry(subject, &format!("{subject}-in-{group}-for-tests"), &["approvers", group])
            .unwrap()
    };
    let tokens = [tokens_text(), token("dana", "finance"), token("dana", "security")];
    let tokens = tokens.join("\n") + "\n" + &token("erin", "security");

    let Fixture { server, .. } = Fixture::start_with(|server| server.tokens(&tokens)).await;
    let groups = r#"
        [actions.refund]
        approvals_required = 2
        approvers_from = ["tokens:finance", "tokens:security"]
"#;
    server.reload(&(policy_text() + groups), &tokens).await;

    let held = server.caller("backend").await.require_pending_id("w1", "refund").await;

    for (token, state) in [
        ("dana-in-finance-for-tests", ApprovalState::Pending),
        ("dana-in-security-for-tests", ApprovalState::Pending),
        ("erin-in-security-for-tests", ApprovalState::Approved),
    ] {
        let approver = Caller::with_token(server.address, token).await;
        assert_eq!(approver.approve(&held).await.state(), state, "{token}");
    }
}
