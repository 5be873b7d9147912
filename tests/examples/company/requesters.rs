//! Who may ask for what. `policy test` checks no roles, so this needs a server.

use approval_client::proto::RequireApprovalRequest;
use test_support::harness::assert_error;
use tonic::Code;

use super::{
    fixture::{Company, DANA},
    week::{deploy, refund},
};

fn small_refund(workspace: &str) -> RequireApprovalRequest {
    RequireApprovalRequest { workspace_id: workspace.into(), ..refund(1, 1000, "A test") }
}

#[tokio::test]
async fn only_the_support_agent_refunds_and_only_in_the_workspaces_for_payments() {
    let company = Company::new().await;
    let support = &company.support_agent;

    for platform in [&company.ops_agent, &company.caller(DANA).await] {
        for workspace in ["payments-eu", "payments-us", "unregistered"] {
            let refund = platform.ask(small_refund(workspace)).await;
            assert_error(refund, Code::PermissionDenied, "ROLE_MISSING");
        }
        for workspace in ["platform", "platform-prod", "platform-staging"] {
            let refund = platform.ask(small_refund(workspace)).await;
            assert_error(refund, Code::FailedPrecondition, "REFUSED_BY_POLICY");
        }
    }

    let refund = support.ask(small_refund("payments")).await;
    assert_error(refund, Code::FailedPrecondition, "REFUSED_BY_POLICY");
    for workspace in ["payments-eu", "payments-us"] {
        support.require_not_gated(small_refund(workspace)).await;
    }
}

#[tokio::test]
async fn only_the_platform_team_and_its_agent_deploy_to_staging() {
    let company = Company::new().await;
    let workspace_id = "platform-staging".into();
    let call = RequireApprovalRequest { workspace_id, ..deploy("search", "v1", "A test") };

    let refused = company.support_agent.ask(call.clone()).await;
    assert_error(refused, Code::PermissionDenied, "ROLE_MISSING");
    company.ops_agent.require_not_gated(call.clone()).await;
    company.caller(DANA).await.require_not_gated(call).await;
}
