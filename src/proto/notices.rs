//! Gathers the facts for an approval's notices. The API, the page and messages all get them here.

use approval_api::{names::WorkspaceId, proto};
use approval_core::approval::{Approval, State, history::Ending};
use approval_display::notices::{Facts, notices, unconfirmed_claim};
use approval_policy::{Policy, unshown::Unshown};

use super::policy::presentation;

/// What a reader knows beyond the approval itself.
#[derive(Default)]
pub struct Background<'a> {
    /// The workspace and its ancestors, as for [`Policy::blocked_reason`].
    pub path: &'a [WorkspaceId],
    /// Whether any workspace of the namespace is registered.
    pub has_tree: bool,
    pub history: &'a [Ending],
    /// The approval against which a diff's old value is checked.
    pub compared: Option<&'a Approval>,
}

/// Sets `reader_view.notices` in an approval's message, whose other fields must be final.
pub fn add_notices(
    message: &mut proto::Approval,
    approval: &Approval,
    background: &Background<'_>,
    policy: &Policy,
) {
    let operation = &approval.request.operation;
    let mut facts = Facts { history: background.history, ..Facts::default() };
    if let Some(unshown) = Unshown::of(&operation.context) {
        facts.not_shown = Some((unshown.flag().unwrap_or_default(), unshown.warning()));
    }
    if approval.state().is_open() {
        let counted = approval.counted_approvers(&policy.people_for(approval, background.path));
        facts.uncounted_verdicts = approval.status.verdicts.len() - counted.len();
    }
    if approval.state() == State::Pending {
        facts.too_few_approvers = policy.blocked_reason(approval, background.path);
        facts.is_workspace_unregistered = background.has_tree && background.path.is_empty();
    }
    if let Some(compared) = background.compared.filter(|compared| compared.erase_time.is_none()) {
        let contexts = [&compared.request.operation.context, &operation.context];
        let rule = presentation(&policy.display_rule(operation));
        facts.unconfirmed_claim = unconfirmed_claim(contexts, &rule);
    }
    message.reader_view.get_or_insert_default().notices = notices(message, &facts);
}
