//! What a person without a role sees of a request that was made on their behalf.

use approval_api::{
    escape::quoted,
    proto::{ApprovalState, NoticeKind},
};
use approval_core::approval::ApprovalView;
use approval_display::{self as display, quorum};
use approval_policy::title::words;
use approval_service::rpc::reader::Reader;

use crate::view::{
    approval::card::as_of,
    text::{self, Html, sentence},
};

/// The notices that say why a request is stuck. Others can quote its parameters.
const SHOWN_NOTICES: [NoticeKind; 3] =
    [NoticeKind::BlockedByPolicy, NoticeKind::TooFewApprovers, NoticeKind::WorkspaceUnregistered];

pub(crate) struct BeneficiaryView {
    /// The action and the workspace. The policy's title can have parameters, which this person may
    /// not see.
    pub(crate) title: String,
    pub(crate) state: String,
    /// Whom a pending request waits for, or why it is stuck.
    pub(crate) notes: Vec<Html>,
}

impl BeneficiaryView {
    pub(crate) fn new(approval: &ApprovalView, reader: &Reader<'_>) -> Self {
        let mut summary = as_of(reader.now(), reader.summary(approval), approval);
        reader.add_possible_approvers(&mut summary, approval);

        let mut notes = Vec::new();
        if summary.state() == ApprovalState::Pending {
            let shown = summary.notices().iter().filter(|one| SHOWN_NOTICES.contains(&one.kind()));
            notes.extend(shown.map(|notice| notice.message.clone()));
            let members = quorum::waiting_for(&summary, text::name);
            notes.extend(members.map(|members| format!("Waiting for {members}.")));
            notes.push(quorum::can_be_approved_by(&summary, text::name));
        }
        notes.retain(|note| !note.is_empty());

        let state = display::state_alone(&summary, reader.now());
        let action = words(&approval.request.operation.action);
        Self {
            title: format!("{action} in {}", quoted(&summary.workspace_id)),
            state: match display::progress(&summary).as_str() {
                "" => state,
                progress => format!("{state}, {progress}"),
            },
            notes: notes.iter().map(|note| sentence(note)).collect(),
        }
    }
}
