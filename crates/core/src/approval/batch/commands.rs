//! The steps of a batch that name an existing approval, and their effects on other approvals.

use approval_api::names::WorkspaceId;

use super::{Batch, Snapshot, cancel_if_stopped, open_approvals};
use crate::{
    approval::{
        Approval, ApprovalKey, ApprovalView, CancelCause, Decision, Event, EventKind,
        PartialApproval, State, deadlines, lifted_denials,
        people::People,
        transition::{self, Command, Transition},
    },
    error::Error,
};

impl Batch {
    /// A denial also closes the open approvals for the same operation, whoever requested them.
    pub(super) fn apply_command(
        &mut self,
        key: &ApprovalKey,
        command: &Command,
        role_workspace: Option<&WorkspaceId>,
        people: &People,
    ) -> Result<ApprovalView, Error> {
        let now = self.state.now;
        // The caller's session was checked before the log was locked.
        if command.passkeys().iter().any(|id| self.state.removed_passkeys.contains(id)) {
            return Err(Error::Unauthenticated);
        }
        // Until a restore is complete, roles follow the backup's tree.
        if let (Command::LiftDenial { .. }, Some(stops)) = (command, self.state.stops.get(key))
            && let Some(restore) = stops.iter().find(|s| s.is_from_restore() && !s.is_resumed)
        {
            return Err(Error::stopped(restore));
        }
        self.void_removed_passkeys(key, people);
        // These commands start no block, so they must not overtake the sweep of a stop.
        if let (Command::Withdraw { .. } | Command::Cancel { .. }, Some(stops)) =
            (command, self.state.stops.get(key))
        {
            let ended = cancel_if_stopped(&self.state.whole(key)?.into(), stops, people, now);
            self.record(ended);
        }
        let approval = self.approval(key)?;
        self.check_other_denials(&approval, command, people)?;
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

    fn close_duplicates(&mut self, denial: &Event, people: &People) {
        let Snapshot { approvals, stops, now, .. } = &self.state;
        let close = |duplicate: &PartialApproval| {
            let closed = transition::close_duplicate(duplicate, denial, *now)?;
            // An earlier stop remains the cause, even if its sweep has not arrived yet.
            let stops = stops.get(&duplicate.key()).map_or(&[][..], Vec::as_slice);
            Some(cancel_if_stopped(duplicate, stops, people, *now).unwrap_or(closed))
        };
        let open = open_approvals(approvals, &denial.approval.request.namespace);
        let closed = Vec::from_iter(open.filter_map(close));
        self.record(closed);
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
                // Success would tell the approver that the operation is refused.
                let denial = self.state.approvals.get(&(approval.request.namespace.clone(), id));
                let is_in_force =
                    denial.is_some_and(|denial| denial.status.cooldown_end > Some(now));
                if is_in_force { Ok(()) } else { Err(Error::NotPending(approval.state())) }
            }
        }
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

    pub(super) fn register(
        &mut self,
        key: &ApprovalKey,
        parent: &WorkspaceId,
        people: &People,
    ) -> Result<ApprovalView, Error> {
        let approval = self.approval(key)?.approval;
        let now = self.state.now;
        let mut active =
            self.state.stops.get(key).into_iter().flatten().filter(|stop| !stop.is_resumed);
        // The approval may be newer than the stop, which did not reach its workspace until now.
        if let Some(stop) = active.find(|stop| stop.applies_to_request(&approval, people)) {
            let cancel = stop.cancel_command();
            self.record(transition::apply(&approval, None, &cancel, None, people, now).events);
        } else if approval.state() == State::Pending && !approval.has_expired(now) {
            self.record(vec![deadlines::escalate(&approval, parent, now)]);
        }
        self.approval(key)
    }
}
