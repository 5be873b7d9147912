//! The messages that the model reads.

use std::io::{self, Write};

use approval_api::{
    display,
    escape::{Sentence, Visible, is_blank, prose},
};
use approval_client::proto::{Approval, Decision, context::context};
use serde_json::json;

use crate::output::describe::operation;

const HELD: &str =
    "Held. Do not repeat it now or work around it; continue with other work, or end your turn.";

/// A longer call is not quoted. The model finds it in its history, by the request's id.
const MAX_QUOTED_CALL_BYTES: usize = 2_000;

pub(super) fn held(approval: &Approval, url: &str) -> String {
    let text = format!(
        "{HELD}\n{} is waiting for an approver.{} {url}",
        operation(approval),
        display::previous_denial(approval)
    );
    text.trim_end().to_owned()
}

pub(super) fn unapprovable(approval: &Approval, obstacle: &str) -> String {
    format!("{HELD}\n{} cannot be approved: {}", operation(approval), Visible(obstacle))
}

/// An empty `reason` is left out.
pub(super) fn denied(approval: &Approval, reason: &str) -> String {
    let advice = match display::allows_retry(approval) {
        true => {
            "You may ask again once you have addressed the approver's reason. Do not work around it."
        }
        false => "Do not repeat it or work around it; continue with other work, or end your turn.",
    };
    format!("Denied. {advice}\n{}{}", operation(approval), quotation(reason))
}

/// For a request that was approved after its call had been refused.
pub(super) fn approved(approval: &Approval) -> String {
    let call = approval.context.as_ref().and_then(|fields| context(fields).ok());
    let call = call.filter(|call| call.as_str().len() <= MAX_QUOTED_CALL_BYTES);
    let call = call.map(|call| format!("\n{}", Sentence(call.as_str()))).unwrap_or_default();
    let advice = "Repeat this call, unchanged and in the same directory, if it is still wanted.";
    format!("Approved. {advice}\n{}{call}", operation(approval))
}

/// For a request that has expired, or was withdrawn, revoked or cancelled.
pub(super) fn closed(approval: &Approval, state: &str) -> String {
    let advice = "Do not repeat it unless the user asks you to.";
    format!("Not approved: the request {state}. {advice}\n{}", operation(approval))
}

/// The approvers' comments. Empty if there are none.
pub(super) fn comments(approval: &Approval) -> String {
    let verdicts = approval.verdicts.iter().filter(|v| v.decision() == Decision::Approve);
    match verdicts.map(|verdict| quotation(&verdict.reason)).collect::<String>() {
        quotations if quotations.is_empty() => quotations,
        quotations => format!("This call was approved.{quotations}"),
    }
}

/// Marks every line, so that none can pass for ours or the user's.
fn quotation(text: &str) -> String {
    if is_blank(text) {
        return String::new();
    }
    format!("\nAn approver wrote:\n> {}", prose(text).replace('\n', "\n> "))
}

/// Passes a message to the model without a decision, because a decision would disable the agent's
/// own prompt.
pub(super) fn add_to_context(event: &str, text: &str) {
    if !text.is_empty() {
        let output = json!({ "hookEventName": event, "additionalContext": text });
        // The call is approved, whether or not the comment arrives.
        let _ = writeln!(io::stdout(), "{}", json!({ "hookSpecificOutput": output }));
    }
}
