//! Reads the list beside a request. Describing a request costs several times more than reading it,
//! so only the requests that can appear in the list are described, each with its whole group.

use std::collections::HashSet;

use approval_api::names::{Action, OnBehalfOf, Principal};
use approval_core::{
    approval::{ApprovalView, State},
    error::Error,
};
use approval_policy::{Policy, severity::Severity};
use approval_service::rpc::read::ApprovalQuery;
use uuid::Uuid;

use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    pending::sort_by_urgency,
    view::list::queue::{self, MAX_SIDEBAR_LINES, Queue},
};

/// Requests with different keys never share a row.
#[derive(PartialEq, Eq, Hash)]
enum RowKey<'a> {
    Severe(Uuid),
    Group(&'a Action, &'a Principal, Option<&'a str>),
}

impl<'a> RowKey<'a> {
    fn of(approval: &'a ApprovalView, policy: &Policy) -> Self {
        if is_severe(approval, policy) {
            return Self::Severe(approval.id());
        }
        let operation = &approval.request.operation;
        let on_behalf_of = operation.on_behalf_of.as_ref().map(OnBehalfOf::as_str);
        Self::Group(&operation.action, &operation.requested_by, on_behalf_of)
    }
}

impl Inbox {
    /// The requests that the person can approve. Empty if they cannot be listed, because the page
    /// that shows them in its sidebar is useful without them.
    ///
    /// `shown` are the page's own requests, for which it can ask [`Queue::outlier_label`].
    pub(super) async fn queue(&self, user: &CurrentUser, shown: &[Uuid]) -> Queue {
        self.read_queue(user, shown).await.unwrap_or_default()
    }

    async fn read_queue(&self, user: &CurrentUser, shown: &[Uuid]) -> Result<Queue, Error> {
        let policy = user.caller.policy();
        let search = ApprovalQuery { states: vec![State::Pending], ..ApprovalQuery::default() };
        let found = self.find_pending(user, search, None, "", |_| true).await?;
        let is_partial = found.rest.is_some() || found.omitted > 0;

        let mut pending = found.approvals;
        let mut skipped = Vec::new();
        let mut for_others = Vec::new();
        if pending.len() > MAX_SIDEBAR_LINES {
            for_others =
                self.service.retain_approvable(&user.caller, &user.namespace, &mut pending).await?;
            sort_by_urgency(&mut pending, &user.caller);
            skipped = remove_unlisted(&mut pending, shown, policy);
        }

        let mut rows = self.pending_rows(user, pending, for_others).await?;
        rows.retain(|row| row.card.buttons.is_mine());
        Ok(Queue {
            rows: queue::rows(rows),
            skipped: skipped.len(),
            skipped_severe: skipped.iter().filter(|one| is_severe(one, policy)).count(),
            is_partial,
        })
    }
}

/// Removes and returns the requests that are neither in the first rows, nor in a group with one of
/// `shown`. The requests must be sorted.
fn remove_unlisted(
    pending: &mut Vec<ApprovalView>,
    shown: &[Uuid],
    policy: &Policy,
) -> Vec<ApprovalView> {
    let mut wanted = HashSet::new();
    for one in pending.iter() {
        if wanted.len() < MAX_SIDEBAR_LINES || shown.contains(&one.id()) {
            wanted.insert(RowKey::of(one, policy));
        }
    }

    let unlisted: HashSet<Uuid> = pending
        .iter()
        .filter(|one| !wanted.contains(&RowKey::of(one, policy)))
        .map(|one| one.id())
        .collect();
    pending.extract_if(.., |one| unlisted.contains(&one.id())).collect()
}

fn is_severe(approval: &ApprovalView, policy: &Policy) -> bool {
    policy.severity(&approval.request) == Severity::High
}
