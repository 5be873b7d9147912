//! `show`: shows everything about an approval.

use approval_client::proto::{ApprovalState, GetApprovalResponse};
use clap::Args;

use super::{
    authority::CommonArgs,
    exit::CommandFailure,
    find::ApprovalRef,
    output::{Output, describe},
};

#[derive(Args)]
#[command(after_help = "\
Examples:
  approval-authority show payments-staging
  approval-authority show 2233aabb
  approval-authority show 0198c0de-0000-7abc-8def-00112233aabb --output json")]
pub struct Show {
    /// The approval: its id, the beginning or end of it, or its workspace if nothing else is open
    /// there
    #[arg(value_parser = ApprovalRef::parse)]
    approval: ApprovalRef,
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
            Output::Text => describe::full(&approval, &authority.rule_of(&approval.action).await?)?,
            Output::Json => String::new(),
        };
        let verified = describe::verify_hash(&approval);
        output.print(&GetApprovalResponse { approval: Some(approval) }, || text)?;
        verified
    }
}
