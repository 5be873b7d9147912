//! The steps of a batch that name an existing approval, and their effects on other approvals.

use approval_api::names::WorkspaceId;

use super::{Batch, Snapshot, cancel_if_stopped, open_approvals};
use crate::{
    approval::{
        Approval, ApprovalKey, ApprovalView, CancelCause, Decision, Entry, Event, EventKind, State,
        deadlines, lifted_denials,
        people::People,
        review,
        transition::{self, Command, Transition},
    },
    error::Error,
};

impl Batch {
    /// Applies a command. A denial also affects the other approvals for the same operation, from
    /// any requester. Every denial revokes the approved ones. A denial with a cooldown also cancels
    /// the pending ones.
    pub(super) fn apply_command(
        &mut self,
        key: &ApprovalKey,
        command: &Command,
        role_workspace: Option<&WorkspaceId>,
        people: &People,
    ) -> Result<ApprovalView, Error> {
        let now = self.state.now;
        // The caller's passkey may have been removed since their session was checked.
        if command.passkeys().iter().any(|id| self.state.removed_passkeys.contains(id)) {
            return Err(Error::Unauthenticated);
        }

        // A restore from a backup starts a stop. Until that stop is resumed, roles follow the
        // backup's workspace tree, which may be outdated. So nobody may lift a denial yet.
        if let (Command::LiftDenial { .. }, Some(stops)) = (command, self.state.stops.get(key))
            && let Some(restore) = stops.iter().find(|s| s.is_from_restore() && !s.is_resumed)
        {
            return Err(Error::stopped(restore));
        }

        self.void_removed_passkeys(key, people);
        // If a stop is about to cancel the approval, record that cancellation first, because it
        // starts a budget block. A withdrawal or another cancellation could close the approval
        // without starting one. A revocation would hide that the stop came first.
        if let (
            Command::Withdraw { .. } | Command::Revoke { .. } | Command::Cancel { .. },
            Some(stops),
        ) = (command, self.state.stops.get(key))
        {
            let ended = cancel_if_stopped(&self.state.whole(key)?.into(), stops, people, now);
            self.record(ended);
        }

        let approval = self.approval(key)?;
        self.check_other_denials(&approval, command, people)?;
        self.check_reviewer_spares_others(&approval, command, people)?;
        self.check_still_reviewable(&approval, command, people)?;
        let Transition { events, answer } = transition::apply(
            &approval,
            approval.annotations.last_run.as_deref(),
            command,
            role_workspace,
            people,
            now,
        );

        if let Command::LiftDenial { approver, .. } = command
            && events.iter().any(|event| event.kind == EventKind::DenialLifted)
            && let Some(lifted) = lifted_denials::record(&approval, approver)
        {
            self.changes.lifted_denials.push((key.clone(), lifted));
        }
        let denial = events.iter().find(|event| event.kind == EventKind::Denied).cloned();
        self.record(events);
        if let Some(denial) = denial {
            self.close_duplicates(&denial, people);
        }

        answer.map(|approval| self.with_last_run(approval))
    }

    /// Closes the duplicates of a denied request: the other open approvals with its denial hash.
    fn close_duplicates(&mut self, denial: &Event, people: &People) {
        let Snapshot { approvals, stops, now, .. } = &self.state;
        let mut events = Vec::new();
        for open in open_approvals(approvals, &denial.approval.request.namespace) {
            let Some(closed_by_denial) = transition::close_duplicate(open, denial, *now) else {
                continue;
            };
            // If a stop was about to cancel the approval, record the stop as the cause instead.
            let own_stops = stops.get(&open.key()).map_or(&[][..], Vec::as_slice);
            let closed_by_stop = cancel_if_stopped(open, own_stops, people, *now);
            events.push(closed_by_stop.unwrap_or(closed_by_denial));
        }
        self.record(events);
    }

    /// Checks a verdict against the denials of other requests for the same operation.
    fn check_other_denials(
        &self,
        approval: &Approval,
        command: &Command,
        people: &People,
    ) -> Result<(), Error> {
        let Command::Decide { approver, decision, .. } = command else { return Ok(()) };
        let now = self.state.now;
        match decision {
            Decision::Approve => {
                let lifted = self.state.lifted_denials.get(&approval.key());
                let lifted = lifted.map_or(&[][..], Vec::as_slice);
                lifted_denials::check_self_approval(approval, approver, lifted, people, now)
            }
            Decision::Deny => {
                let Some(CancelCause::Denial(id)) = approval.cancellation() else { return Ok(()) };
                // The denial of another request has cancelled this one, so denying it can succeed
                // as a repeat. Permit that only during the cooldown. Afterwards, the approver would
                // wrongly believe that the operation is still denied.
                let denial = self.state.approvals.get(&(approval.request.namespace.clone(), id));
                let is_in_force =
                    denial.is_some_and(|denial| denial.status.cooldown_end > Some(now));
                if is_in_force { Ok(()) } else { Err(Error::NotPending(approval.state())) }
            }
        }
    }

    /// Refuses a reviewer's denial that would close another approval for the same operation. That
    /// one is not reviewable, and a person may have approved it.
    fn check_reviewer_spares_others(
        &self,
        approval: &Approval,
        command: &Command,
        people: &People,
    ) -> Result<(), Error> {
        let Command::Decide { approver, decision: Decision::Deny, .. } = command else {
            return Ok(());
        };
        if !people.is_reviewer(&approver.principal) || approval.state() != State::Pending {
            return Ok(());
        }

        let request = &approval.request;
        let has_duplicate = open_approvals(&self.state.approvals, &request.namespace).any(|open| {
            open.request.denial_hash == request.operation.denial_hash
                && open.request.id != request.id
        });
        if has_duplicate {
            Err(Error::NotReviewable { reason: "another request for its operation is open" })
        } else {
            Ok(())
        }
    }

    /// Refuses a reviewer's verdict on a request that has had a setback since it was made.
    fn check_still_reviewable(
        &self,
        approval: &Approval,
        command: &Command,
        people: &People,
    ) -> Result<(), Error> {
        let Command::Decide { approver, .. } = command else { return Ok(()) };
        let is_reviewable = approval.state() == State::Pending && approval.request.is_reviewable;
        if !is_reviewable || !people.is_reviewer(&approver.principal) {
            return Ok(());
        }

        let history = self.state.review_histories.get(&approval.key());
        let changed = self.changes.entries.iter().filter_map(|(_, entry)| match entry {
            Entry::Approval(event) => Some(&event.approval),
            Entry::BudgetUsed(_) | Entry::Workspace(_) | Entry::Stop(_) => None,
        });
        review::check_no_later_setback(&approval.request, history, changed)
    }

    pub(super) fn apply_deadlines(
        &mut self,
        key: &ApprovalKey,
        path: &[WorkspaceId],
    ) -> Result<ApprovalView, Error> {
        let events = deadlines::apply(&self.approval(key)?.approval, path, self.state.now);
        self.record(events);
        self.approval(key)
    }

    pub(super) fn apply_registration(
        &mut self,
        key: &ApprovalKey,
        parent: &WorkspaceId,
        people: &People,
    ) -> Result<ApprovalView, Error> {
        let approval = self.approval(key)?.approval;
        let now = self.state.now;
        let mut active =
            self.state.stops.get(key).into_iter().flatten().filter(|stop| !stop.is_resumed);
        // The approval's workspace has just got a parent, and the parent's stops now cover it. So
        // the approval is cancelled even if it was requested after the stop began.
        if let Some(stop) = active.find(|stop| stop.applies_to_request(&approval, people)) {
            let cancel = stop.cancel_command();
            self.record(transition::apply(&approval, None, &cancel, None, people, now).events);
        } else if approval.state() == State::Pending && !approval.has_expired(now) {
            self.record(vec![deadlines::escalate(&approval, parent, now)]);
        }
        self.approval(key)
    }
}
