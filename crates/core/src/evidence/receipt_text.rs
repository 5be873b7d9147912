//! A verified receipt in plain words.

use std::fmt::{self, Write};

use approval_api::escape::{Sentence, Visible, quoted};
use jiff::Timestamp;

use super::{
    leaf::{Leaf, Private},
    receipt::{LIMITS, VerifiedReceipt},
};
use crate::approval::{Decision, EventKind, OperationResult};

/// In the place of a name that was erased, or cut from the file. The proofs cannot tell which.
const MISSING_NAME: &str = "someone (the name is not in this file)";

impl fmt::Display for VerifiedReceipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (size, origin) = (self.checkpoint.size, Sentence(&self.checkpoint.origin));
        writeln!(
            f,
            "verified: these events are in the log {origin}, as signed at revision {size}\n"
        )?;
        for (leaf, private) in &self.events {
            writeln!(f, "{}  {}", time(leaf.event_time), describe(leaf, private.as_ref()))?;
        }
        if let Some(used) = &self.budget_use {
            let lines = used.lines().join(&format!("\n{:25}", ""));
            writeln!(f, "{}  {lines}", time(used.leaf.event_time))?;
        }
        writeln!(f)?;
        LIMITS.iter().try_for_each(|limit| writeln!(f, "{limit}"))
    }
}

fn time(microseconds: i64) -> String {
    let time = Timestamp::from_microsecond(microseconds);
    time.map_or_else(|_| microseconds.to_string(), |time| time.strftime("%F %T UTC").to_string())
}

fn describe(leaf: &Leaf<'_>, private: Option<&Private<'_>>) -> String {
    let who = match private {
        Some(Private { actor: Some(actor), .. }) => quoted(actor),
        Some(Private { actor: None, .. }) => "the authority".to_owned(),
        None => MISSING_NAME.to_owned(),
    };
    let mut text = match leaf.r#type {
        EventKind::Requested => return requested(leaf, private, &who),
        EventKind::Escalated => {
            format!("{who} asked the approvers of {}", quoted(&leaf.workspace_id))
        }
        EventKind::Expired => "the approval expired".to_owned(),
        EventKind::ResultReported => match leaf.result {
            Some(OperationResult::Succeeded) => {
                format!("{who} reported that the operation succeeded")
            }
            Some(OperationResult::Failed) => format!("{who} reported that the operation failed"),
            Some(OperationResult::Unknown) | None => {
                format!("{who} reported that the operation's result is unknown")
            }
        },
        kind => format!("{who} {}", kind.description()),
    };
    let given = private.and_then(|private| private.verdicts.last());
    let given = given.filter(|verdict| {
        matches!(leaf.r#type, EventKind::Reviewed | EventKind::Approved | EventKind::Denied)
            && (verdict.decision == Decision::Deny) == (leaf.r#type == EventKind::Denied)
    });
    let reason = given.map(|verdict| &verdict.reason).or(private.and_then(|p| p.note.as_ref()));
    if let Some(reason) = reason.filter(|reason| !reason.is_empty()) {
        // Writing to a string cannot fail.
        let _ = write!(text, ": {}", Visible(reason));
    }
    if let Some(path) = given.map(|verdict| &verdict.path).filter(|path| !path.is_empty()) {
        let path: Vec<String> = path.iter().rev().map(|workspace| quoted(workspace)).collect();
        let _ = write!(text, "\n{:25}as an approver of {}", "", path.join(" › "));
    }
    text
}

fn requested(leaf: &Leaf<'_>, private: Option<&Private<'_>>, who: &str) -> String {
    let Some(terms) = &leaf.request else { return format!("{who} requested an operation") };
    let mut text =
        format!("{who} requested {} in {}", quoted(&terms.action), quoted(&terms.workspace_id));
    if let Some(asked) = private.and_then(|private| private.request.as_ref()) {
        if !asked.on_behalf_of.is_empty() {
            let _ = write!(text, " for {}", quoted(&asked.on_behalf_of));
        }
        if !asked.reason.is_empty() {
            let _ = write!(text, ": {}", Visible(&asked.reason));
        }
        let _ = write!(text, "\n{:25}with the context {}", "", Sentence(&asked.context));
    }
    let _ = write!(text, "\n{:25}approvers needed: {}", "", terms.approvals_required);
    text
}
