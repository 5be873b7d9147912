//! The sentences of a rejection. Many clients show nothing else, so they must not suggest that an
//! operation never ran if an earlier attempt may have passed. A library can retry without its
//! caller's knowledge, so that is always possible.

use approval_api::{
    escape::Sentence,
    ext_authz::{ErrorFormat, MAX_STATUS_WAIT, RejectionKind},
    next_step::{self, NextStep},
    question,
};
use approval_core::approval::OperationResult;

use super::{ApprovalSummary, Earlier, Hints, Rejection};

/// Completes "A person must approve it ...". `url` is empty without an inbox.
pub(crate) fn approval_place(namespace: &str, id: &str, url: &str) -> String {
    if url.is_empty() {
        let command = approval_display::suggested_command(namespace, &format!("approve {id}"));
        format!("with `{command}`")
    } else {
        format!("at {url}")
    }
}

/// The result of a request that was let through, without a full stop.
pub(crate) fn result_sentence(result: Option<OperationResult>) -> &'static str {
    match result {
        Some(OperationResult::Succeeded) => "It succeeded",
        Some(OperationResult::Failed) => "It failed",
        Some(OperationResult::Unknown) | None => {
            "Its result is unknown, so check whether it took effect"
        }
    }
}

impl Hints {
    /// Each sentence begins with a space.
    fn sentences(&self) -> String {
        let hints = [
            ("It differs from an open approval only in these headers", &self.other_headers),
            (
                "The policy cannot allow it automatically because of these values",
                &self.undeclared_values,
            ),
        ];
        let hints = hints.into_iter().filter(|(_, names)| !names.is_empty());
        hints.map(|(why, names)| format!(" {why}: {}.", Sentence(&names.join(", ")))).collect()
    }
}

impl ApprovalSummary {
    /// What approvers have said so far. Each sentence begins with a space.
    fn sentences(&self) -> String {
        let said = self.question_or_denial.as_ref().map(|said| format!(" {said}"));
        let said = said.unwrap_or_default();
        match self.progress.as_str() {
            "" => said,
            progress => format!(" It has {progress}.{said}"),
        }
    }
}

impl Rejection {
    /// [`Self::http_message`], adapted to the client. npm prints a UUID as `***`, so npm gets the
    /// approval id without hyphens.
    pub(super) fn message_for(&self, client: ErrorFormat) -> String {
        match self.approval.as_deref() {
            Some(ApprovalSummary { id, .. }) if client == ErrorFormat::Npm => {
                self.http_message().replace(id, &id.replace('-', ""))
            }
            Some(_) | None => self.http_message(),
        }
    }

    /// The message in an HTTP body, for people and models.
    pub(super) fn http_message(&self) -> String {
        let advice = if self.is_change_requested() && self.blocked_reason.is_empty() {
            format!(" {}", question::ADVICE)
        } else {
            String::new()
        };
        let Some(approval) = self.approvable() else {
            return match self.retry_after {
                Some(seconds @ 1..) if advice.is_empty() && self.kind != RejectionKind::Pending => {
                    format!("{} Do not call again within {seconds} seconds.", self.problem())
                }
                Some(_) | None => self.problem() + &advice,
            };
        };

        let ApprovalSummary { id, namespace, url, status_url, .. } = approval;
        let place = approval_place(namespace, id, url);
        let waiting = match status_url.as_str() {
            "" => String::new(),
            url => format!(
                " To wait for the decision, GET {url}?wait={} with the same credentials.",
                MAX_STATUS_WAIT.as_secs()
            ),
        };
        let next_step = if approval.is_change_requested {
            "A person can approve it"
        } else {
            "Repeat the same request once a person has approved it"
        };
        format!(
            "This attempt was not executed, because this request needs an approval.{}{advice}{}\
             {waiting} {next_step} {place}",
            approval.sentences(),
            self.hints.sentences()
        )
    }

    /// The result of a tool call, for a model.
    pub(super) fn tool_message(&self) -> String {
        let problem = self.problem();
        match self.approvable() {
            Some(ApprovalSummary { id, url, is_change_requested: true, .. }) => {
                format!("{problem} {}", NextStep::share(id, url).after_question())
            }
            Some(ApprovalSummary { id, url, .. }) => {
                next_step::refusal(problem, NextStep::share(id, url))
            }
            // It asks for a repeat, so there is nothing to work around.
            None if self.kind == RejectionKind::Ready => problem,
            None => next_step::refusal(problem, self.next_step),
        }
    }

    /// The status of a tool call that waits in the wrapper. It is for people, but some clients pass
    /// it to their model, so it has no command that approves.
    pub(super) fn task_message(&self) -> Option<String> {
        if self.kind != RejectionKind::Pending {
            return None;
        }
        let approval = self.approval.as_deref()?;
        let ApprovalSummary { id, url, .. } = approval;
        if !self.blocked_reason.is_empty() {
            let why = &self.blocked_reason;
            return Some(format!("Approval {id} is pending, but it cannot be approved: {why}."));
        }

        let what = if url.is_empty() { format!("request {id}") } else { format!("it at {url}") };
        Some(format!(
            "This call has not run yet.{} A person must approve {what}",
            approval.sentences()
        ))
    }

    /// The pending request, unless nobody can approve it.
    fn approvable(&self) -> Option<&ApprovalSummary> {
        let can_be_approved = self.kind == RejectionKind::Pending && self.blocked_reason.is_empty();
        self.approval.as_deref().filter(|_| can_be_approved)
    }

    /// Why the request has not passed, without a next step.
    fn problem(&self) -> String {
        let Self { reason, .. } = self;
        let id = self.approval.as_ref().map_or("", |about| &about.id);
        let verdicts = self.approval.as_deref().map(ApprovalSummary::sentences).unwrap_or_default();

        match self.kind {
            RejectionKind::Pending if !self.blocked_reason.is_empty() => format!(
                "Approval {id} is pending, but it cannot be approved: {}. This attempt was not \
                 executed.",
                self.blocked_reason
            ),
            // A question comes last, because the next step refers to it.
            RejectionKind::Pending => format!(
                "Approval {id} is pending. This attempt was not executed.{}{verdicts}",
                self.hints.sentences()
            ),
            RejectionKind::Denied if self.is_change_requested() => {
                format!("This attempt was not executed.{verdicts}")
            }
            RejectionKind::Denied => {
                let by_reviewer = self.approval.as_ref().is_some_and(|about| about.by_reviewer);
                let who = if by_reviewer { "A program" } else { "A person" };
                format!("{who} denied this call: {reason}. This attempt was not executed.")
            }
            // The gate is not asked about a refused route, so nothing is known of earlier attempts.
            RejectionKind::RefusedByPolicy => {
                format!("This request was not forwarded, because the policy refuses it: {reason}")
            }
            RejectionKind::Ready
            | RejectionKind::Refused
            | RejectionKind::Repeated
            | RejectionKind::Invalid
            | RejectionKind::Incomplete
            | RejectionKind::TooMany
            | RejectionKind::Unavailable => self.refusal(),
        }
    }

    fn refusal(&self) -> String {
        let Self { reason, .. } = self;
        let result = match self.earlier {
            Earlier::Nothing => return format!("This attempt was not executed: {reason}."),
            Earlier::Unknown => {
                return format!(
                    "This request was not forwarded: {reason}. An earlier request with this \
                     Idempotency-Key may have been executed."
                );
            }
            Earlier::Passed(result) => result_sentence(result),
        };

        let approval = self.approval.as_ref().map(|about| format!(" with approval {}", about.id));
        let approval = approval.unwrap_or_default();
        format!("This request was not forwarded, because {reason}{approval}. {result}.")
    }
}
