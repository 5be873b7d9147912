//! An approval as it may leave the service for a chat, a phone or a mailbox.

use std::ops::Deref;

use approval_api::proto::{Approval, NoticeKind};
use approval_display::notices::dangerous_command;
use approval_policy::title::Description;

/// An approval without its context, the text of its shell commands and the values of its query,
/// because each can hold a secret under any name. Build every message and dialog from this type.
#[derive(Clone, Debug)]
pub struct ChatApproval(Approval);

impl ChatApproval {
    /// `approval` must be complete, including its notices. `description` is that of its operation.
    pub fn new(mut approval: Approval, description: &Description<'_>) -> Self {
        let view = approval.reader_view.get_or_insert_default();
        approval.title = description.message_title(&view.workspace_display_name);
        approval.context = None;

        // Only the words that a rule has matched remain, such as `terraform destroy`.
        let warnings = &mut approval.display_hints.get_or_insert_default().shell_warnings;
        let mut matches = description.shell_warnings();
        for warning in warnings.iter_mut() {
            warning.command = matches.next().map(|found| found.words.clone()).unwrap_or_default();
        }

        let mut replacements = warnings.iter().map(dangerous_command);
        for notice in &mut view.notices {
            if notice.kind() == NoticeKind::DangerousCommand {
                *notice = replacements.next().unwrap_or_default();
            }
        }
        Self(approval)
    }
}

impl Deref for ChatApproval {
    type Target = Approval;

    fn deref(&self) -> &Approval {
        &self.0
    }
}
