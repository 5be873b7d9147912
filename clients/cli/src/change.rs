//! The commands that change an approval, with a reason: `revoke`, `withdraw`, `lift-denial` and
//! `report-result`.

use approval_client::proto::{
    Approval, ApprovalState, GetApprovalResponse, GetStatusRequest, LiftDenialRequest,
    OperationResult, ReportResultRequest, RevokeApprovalRequest, WithdrawApprovalRequest,
};
use clap::{Args, Subcommand, ValueEnum};

use super::{
    ask::Reason,
    authority::{Authority, CommonArgs, expect_approval},
    exit::{CommandFailure, Exit},
    find::{ApprovalRef, Wanted, for_each_approval},
    output::describe,
};

#[derive(Subcommand)]
pub enum ChangeCommand {
    /// Revoke an unused approval or a pending request.
    Revoke(Revoke),
    /// Withdraw your own request or unused approval.
    Withdraw(Withdraw),
    /// Lift a denial, so the operation can be requested again.
    LiftDenial(LiftDenial),
    /// Record the result of an operation, if it is still unknown.
    ReportResult(ReportResult),
}

#[derive(Args)]
#[command(after_help = "\
With several approvals, each result is printed, and the first failure sets the exit code.

Examples:
  approvalctl revoke payments-staging
  approvalctl revoke 2233aabb --reason \"approved the wrong one\"")]
pub struct Revoke {
    /// An id, a short id, a link, or a workspace with one request that is approved or has your
    /// approval
    #[arg(required = true, value_name = "APPROVAL", value_parser = ApprovalRef::parse)]
    approvals: Vec<ApprovalRef>,
    /// The reason, shown to everyone who can see the approval. Prompts if omitted
    #[arg(long, short, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
With several approvals, each result is printed, and the first failure sets the exit code.

Examples:
  approvalctl withdraw 0198c0de-0000-7abc-8def-00112233aabb")]
pub struct Withdraw {
    /// An id or a link. If your role can list approvals, a short id or a workspace also works
    #[arg(required = true, value_name = "APPROVAL", value_parser = ApprovalRef::parse)]
    approvals: Vec<ApprovalRef>,
    /// The reason, shown to everyone who can see the approval.
    #[arg(long, short, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
This does not approve anything, and approvals that the denial revoked stay revoked. You cannot \
lift the denial of your own request.

Examples:
  approvalctl lift-denial 2233aabb --reason \"meant another workspace\"")]
pub struct LiftDenial {
    /// An id, a short id, a link, or a workspace with one denied request
    #[arg(required = true, value_name = "APPROVAL", value_parser = ApprovalRef::parse)]
    approvals: Vec<ApprovalRef>,
    /// The reason, shown to everyone who can see the approval. Prompts if omitted
    #[arg(long, short, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
The principal that executed the operation can report any result. If it reported \"unknown\", an \
approver can correct that once.

Examples:
  approvalctl report-result 2233aabb --result failed \\
    --reason \"the workspace is still there\"")]
pub struct ReportResult {
    /// An id, a short id, a link, or a workspace with one used approval
    #[arg(required = true, value_name = "APPROVAL", value_parser = ApprovalRef::parse)]
    approvals: Vec<ApprovalRef>,
    /// The result of the operation
    #[arg(long)]
    result: ReportedResult,
    /// How you know the result, shown to everyone who can see the approval. Prompts if omitted
    #[arg(long, short, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Copy, ValueEnum)]
enum ReportedResult {
    Succeeded,
    Failed,
}

impl ChangeCommand {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        match self {
            Self::Revoke(it) => {
                ApprovalChange::Revoke.run(&it.approvals, it.reason, it.common).await
            }
            Self::Withdraw(it) => {
                ApprovalChange::Withdraw.run(&it.approvals, Some(it.reason), it.common).await
            }
            Self::LiftDenial(it) => {
                ApprovalChange::LiftDenial.run(&it.approvals, it.reason, it.common).await
            }
            Self::ReportResult(it) => {
                let result = match it.result {
                    ReportedResult::Succeeded => OperationResult::Succeeded,
                    ReportedResult::Failed => OperationResult::Failed,
                };
                ApprovalChange::Report(result).run(&it.approvals, it.reason, it.common).await
            }
        }
    }
}

#[derive(Clone, Copy)]
enum ApprovalChange {
    Revoke,
    Withdraw,
    LiftDenial,
    Report(OperationResult),
}

impl ApprovalChange {
    /// Finds each approval, asks for a missing reason, makes the call and prints the result.
    async fn run(
        self,
        approvals: &[ApprovalRef],
        reason: Option<String>,
        common: CommonArgs,
    ) -> Result<(), CommandFailure> {
        use ApprovalState::{Approved, Consumed, Denied, Pending, Revoked, Withdrawn};
        let (before, question, done): (&[ApprovalState], _, _) = match self {
            Self::Revoke => (&[Pending, Approved], "Reason to revoke it:", "revoked"),
            Self::Withdraw => (&[Pending, Approved], "Reason to withdraw it:", "withdrawn"),
            // If this denial had already ended, a newer one may still block the operation.
            Self::LiftDenial => (&[Denied], "Reason to lift it:", "this denial no longer applies"),
            Self::Report(_) => (&[Consumed], "How do you know?", "recorded"),
        };

        let reason = Reason::new(reason)?;
        let authority = common.connection.open().await?;

        for_each_approval(approvals, async |_, target| {
            let authority = authority.for_target(target);
            let found = match self {
                Self::Revoke => find_to_revoke(&authority, target).await,
                _ => authority.find(target, before).await,
            }
            .map_err(|read| read.for_write(self.role()))?;

            let reason = reason.or_ask(&format!("{}\n{question} ", describe::operation(&found)))?;
            let approval = self.call(&authority, found.id.clone(), reason).await?;

            let was_done = matches!(found.state(), Revoked | Withdrawn);
            let already = if was_done { " already" } else { "" };
            // Only the title of a read has the workspace's name.
            let text = format!("{done}{already}: {}\n", describe::operation(&found));
            // The responses of all four calls have the same JSON.
            Ok(common.output.print(&GetApprovalResponse { approval: Some(approval) }, || text)?)
        })
        .await
    }

    /// The role that the change needs. A requester may not list approvals, so it cannot use a
    /// short id or a workspace.
    fn role(self) -> &'static str {
        match self {
            Self::Revoke | Self::LiftDenial => "approver",
            Self::Withdraw => "requester, which must use the full id",
            Self::Report(_) => "approver, or requester with the full id",
        }
    }

    async fn call(
        self,
        authority: &Authority,
        approval_id: String,
        reason: String,
    ) -> Result<Approval, CommandFailure> {
        let namespace = authority.namespace.clone();
        expect_approval(match self {
            Self::Revoke => {
                let request = RevokeApprovalRequest { namespace, approval_id, reason };
                let call =
                    authority.call(request, async |mut api, it| api.revoke_approval(it).await);
                call.await?.approval
            }
            Self::Withdraw => {
                let request = WithdrawApprovalRequest { namespace, approval_id, reason };
                let call =
                    authority.call(request, async |mut api, it| api.withdraw_approval(it).await);
                let advice = "only the requester can withdraw it; an approver can deny it instead";
                let response = call.await.map_err(|failure| match failure.exit {
                    Exit::Refused => failure.with_advice(advice),
                    _ => failure,
                })?;
                response.approval
            }
            Self::LiftDenial => {
                let request = LiftDenialRequest { namespace, approval_id, reason };
                let call = authority.call(request, async |mut api, it| api.lift_denial(it).await);
                call.await?.approval
            }
            Self::Report(result) => {
                let request = ReportResultRequest {
                    namespace,
                    approval_id,
                    result: result.into(),
                    detail: reason,
                };
                let call = authority.call(request, async |mut api, it| api.report_result(it).await);
                call.await?.approval
            }
        })
    }
}

/// A workspace stands for a pending request only if the caller has approved it. Otherwise this
/// could close the agent's next request, and the caller would not learn that the first has run.
async fn find_to_revoke(
    authority: &Authority,
    target: &ApprovalRef,
) -> Result<Approval, CommandFailure> {
    let request = GetStatusRequest { namespace: authority.namespace.clone() };
    let caller = authority.call(request, async |mut api, it| api.get_status(it).await).await?;
    let wanted = Wanted {
        states: &[ApprovalState::Pending, ApprovalState::Approved],
        pending_approved_by: Some(&caller.principal),
    };
    authority.find_wanted(target, wanted).await
}
