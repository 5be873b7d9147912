//! `show`: shows everything about an approval.

use approval_client::proto::{ApprovalState, GetApprovalResponse};
use clap::Args;

use super::{
    authority::CommonArgs,
    exit::CommandFailure,
    find::ApprovalRef,
    output::{Output, context::Unchanged, describe},
};

#[derive(Args)]
#[command(after_help = "\
Examples:
  approvalctl show payments-staging
  approvalctl show 2233aabb
  approvalctl show 0198c0de-0000-7abc-8def-00112233aabb --output json")]
pub struct Show {
    /// An id, a short id, or a workspace with one open request
    #[arg(value_parser = ApprovalRef::parse)]
    approval: ApprovalRef,
    /// Also print the unchanged lines of diffs
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    common: CommonArgs,
}

impl Show {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;
        let open = [ApprovalState::Pending, ApprovalState::Approved];
        let approval = authority.find(&self.approval, &open).await?;
        let text = match output {
            Output::Text => {
                let rule = authority.rule_of(&approval.action).await?;
                let earlier = authority.to_compare_with(&approval, &rule).await?;
                let unchanged = if self.full { Unchanged::Shown } else { Unchanged::Folded };
                let comparison = describe::compare(&approval, earlier.as_ref(), &rule)?;
                describe::full(&approval, &rule, comparison.as_ref(), unchanged)?
            }
            Output::Json => String::new(),
        };
        let verified = describe::verify_hash(&approval);
        output.print(&GetApprovalResponse { approval: Some(approval) }, || text)?;
        verified
    }
}
