//! Lets one rule close both whole and partial approvals.

use approval_api::names::WorkspaceId;

use crate::approval::{Approval, ApprovalStatus, PartialApproval};

/// A whole or a partial approval. Either is enough to build an event.
pub(in crate::approval) trait HasStatus: Clone {
    fn workspace_id(&self) -> &WorkspaceId;
    fn status(&self) -> &ApprovalStatus;
    fn status_mut(&mut self) -> &mut ApprovalStatus;
}

impl HasStatus for Approval {
    fn workspace_id(&self) -> &WorkspaceId {
        &self.request.operation.workspace_id
    }

    fn status(&self) -> &ApprovalStatus {
        &self.status
    }

    fn status_mut(&mut self) -> &mut ApprovalStatus {
        &mut self.status
    }
}

impl HasStatus for PartialApproval {
    fn workspace_id(&self) -> &WorkspaceId {
        &self.request.operation.workspace_id
    }

    fn status(&self) -> &ApprovalStatus {
        &self.status
    }

    fn status_mut(&mut self) -> &mut ApprovalStatus {
        &mut self.status
    }
}
