//! What each notice is about, which decides its place in the order.

use std::cmp::Reverse;

use approval_api::proto::{Notice, NoticeKind, NoticeScope};

pub(super) fn of(kind: NoticeKind) -> NoticeScope {
    match kind {
        NoticeKind::DangerousCommand
        | NoticeKind::Highlights
        | NoticeKind::NotShown
        | NoticeKind::RawValues
        | NoticeKind::UnconfirmedBase
        | NoticeKind::OverBudget
        | NoticeKind::BlockedByPolicy
        | NoticeKind::TooFewApprovers
        | NoticeKind::WorkspaceUnregistered
        | NoticeKind::NoLongerGated
        | NoticeKind::UncountedVerdicts
        | NoticeKind::Erased
        | NoticeKind::Unspecified => NoticeScope::Request,

        // These name another operation, but it is the one that this request would replace.
        NoticeKind::Stale | NoticeKind::LastRun => NoticeScope::Request,

        NoticeKind::DeniedBefore
        | NoticeKind::DenialLifted
        | NoticeKind::ChangeRequested
        | NoticeKind::RevokedBefore
        | NoticeKind::StoppedBefore
        | NoticeKind::AlreadyRan
        | NoticeKind::Restored => NoticeScope::Operation,

        NoticeKind::RecentDenials
        | NoticeKind::RecentRevocation
        | NoticeKind::ActionChangeRequested
        | NoticeKind::EarlierRunFailed
        | NoticeKind::VariantRan => NoticeScope::Action,
    }
}

/// Sorts by scope. The request's own warnings precede its notes, and the history is newest first.
pub(super) fn sort(notices: &mut [Notice]) {
    notices.sort_by_key(|notice| {
        let is_history = heading(notice).is_some();
        let time = if is_history { notice.time.unwrap_or_default() } else { Default::default() };
        (notice.scope(), Reverse((time.seconds, time.nanos)), !notice.warning)
    });
}

/// The heading above the notices of this scope. `None` if the notice is about the request itself.
pub fn heading(notice: &Notice) -> Option<&'static str> {
    match notice.scope() {
        NoticeScope::Request | NoticeScope::Unspecified => None,
        NoticeScope::Operation => Some("Earlier"),
        NoticeScope::Action => Some("Earlier, for other operations"),
    }
}

/// Whether a group says this notice once, instead of in each request's row.
pub fn is_about_others(notice: &Notice) -> bool {
    notice.scope() == NoticeScope::Action
}

/// Whether the notice says that this request follows one or more that approvers sent back for a
/// change. It names and quotes that request if there is only one.
pub fn is_sent_back(notice: &Notice) -> bool {
    notice.kind() == NoticeKind::ActionChangeRequested && notice.scope() == NoticeScope::Request
}

/// The id of the request for another operation that a notice reports as denied, revoked or sent
/// back for a change. `None` for other notices, and if the reader may not see that request.
///
/// Such a notice quotes the approver. "That is production." is misleading beside a harmless
/// request, so pages and `show` also read the rejected request, and name it.
pub fn rejected_id(notice: &Notice) -> Option<&str> {
    let is_rejection = matches!(
        notice.kind(),
        NoticeKind::RecentDenials
            | NoticeKind::RecentRevocation
            | NoticeKind::ActionChangeRequested
    );
    if is_rejection && !notice.approval_id.is_empty() { Some(&notice.approval_id) } else { None }
}
