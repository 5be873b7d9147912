//! Shortcuts to the fields of nested messages.

use prost_types::Timestamp;

use super::{
    Approval, Decision, Event, Highlight, Notice, PolicyChange, PossibleApprovers, Run, Severity,
    event::Subject,
};

impl Approval {
    /// Why a decision no longer has its usual effect. `Unspecified` if no reason is known.
    pub fn policy_change(&self) -> PolicyChange {
        self.display_hints.as_ref().map_or(PolicyChange::Unspecified, |hints| hints.policy_change())
    }

    /// The policy's `highlight` strings that its context contains.
    pub fn highlights(&self) -> &[Highlight] {
        self.display_hints.as_ref().map_or(&[], |hints| &hints.highlights)
    }

    /// When it became stale. `None` if it is not stale.
    pub fn stale_time(&self) -> Option<Timestamp> {
        self.series.as_ref()?.stale_time
    }

    /// The last operation that ran in its series, if there is one that the caller may see.
    pub fn last_run(&self) -> Option<&Run> {
        self.series.as_ref()?.last_run.as_ref()
    }

    /// The reason of the approver who denied it, not escaped. Empty if nobody has.
    pub fn denial_reason(&self) -> &str {
        let denial = self.verdicts.iter().find(|verdict| verdict.decision() == Decision::Deny);
        denial.map_or("", |verdict| &verdict.reason)
    }

    /// Whether a program approved or denied it, and not a person.
    pub fn is_decided_by_reviewer(&self) -> bool {
        self.verdicts.iter().any(|verdict| verdict.by_reviewer)
    }

    /// The notices for the approver. Only `GetApproval` and `ListApprovals` return these.
    pub fn notices(&self) -> &[Notice] {
        self.reader_view.as_ref().map_or(&[], |view| &view.notices)
    }

    /// Who else can approve it. Only `GetApproval` and `ListApprovals` return this.
    pub fn possible_approvers(&self) -> Option<&PossibleApprovers> {
        self.reader_view.as_ref()?.possible_approvers.as_ref()
    }

    /// Whether the current policy gives it high severity.
    pub fn has_high_severity(&self) -> bool {
        self.display_hints.as_ref().is_some_and(|display| display.severity() == Severity::High)
    }

    /// The workspace's display name, not escaped. Empty if it has none that the caller may see.
    pub fn workspace_name(&self) -> &str {
        self.reader_view.as_ref().map_or("", |view| &view.workspace_display_name)
    }
}

impl Event {
    /// The approval as of this event. `None` if the event is about something else, such as a stop.
    pub fn approval(&self) -> Option<&Approval> {
        match &self.subject {
            Some(Subject::Approval(approval)) => Some(approval),
            _ => None,
        }
    }
}
