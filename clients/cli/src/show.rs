//! `show`: shows everything about an approval.

use std::io;

use approval_client::proto::{ApprovalState, GetApprovalResponse};
use clap::Args;

use super::{
    authority::CommonArgs,
    exit::CommandFailure,
    find::ApprovalRef,
    output::{Output, context::ComparisonDetail, describe, rejected},
};

#[derive(Args)]
#[command(after_help = "\
Examples:
  approvalctl show payments-staging
  approvalctl show 2233aabb
  approvalctl show 0198c0de-0000-7abc-8def-00112233aabb --output json")]
pub struct Show {
    /// An id, a short id, a link, or a workspace with one open request
    #[arg(value_parser = ApprovalRef::parse)]
    approval: ApprovalRef,
    /// Print the complete comparison with the earlier request
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    common: CommonArgs,
}

impl Show {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?.for_target(&self.approval);
        let open = [ApprovalState::Pending, ApprovalState::Approved];
        let approval = authority.find(&self.approval, &open).await?;
        let verified = describe::verify_hash(&approval);
        match output {
            Output::Text => {
                let rule = authority.rule_of(&approval.action).await?;
                let earlier = authority.to_compare_with(&approval).await;
                let rejected = rejected::read(&authority, &approval, &rule).await;
                let detail =
                    if self.full { ComparisonDetail::Full } else { ComparisonDetail::Folded };
                let comparison = describe::compare(&approval, earlier.as_ref(), &rule)?;
                describe::full(&approval, &rule, &rejected, comparison.as_ref(), detail)?
                    .print(io::stdout(), anstream::stdout().lock())?;
            }
            Output::Json => {
                output.print(&GetApprovalResponse { approval: Some(approval) }, String::new)?
            }
        }
        verified
    }
}
