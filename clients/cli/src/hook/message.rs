//! The messages that the model reads.

use std::io::{self, Write};

use approval_api::{
    escape::{Sentence, Visible, is_blank, prose},
    question,
};
use approval_client::proto::{Approval, Decision, context::context};
use approval_display as display;
use serde_json::json;

use super::secrets::has_placeholder;
use crate::output::describe::{after, operation};

pub(super) const WAITING: &str = "Waiting for approval";

const HELD: &str =
    "Held. Do not repeat it now or work around it; continue with other work, or end your turn.";

const NO_WORKAROUND: &str = "Do not work around it.";

const REPEAT: &str = "Repeat this call, unchanged and in the same directory, if it is still \
    wanted. This message grants no permission: the hook will check the call again, and let it run \
    only if it has been approved.";

/// A repeated placeholder would be another command, with a wrong secret.
const USE_ORIGINAL: &str =
    "Secrets are masked here. Use your original command, not the placeholders.";

/// A longer call is not quoted. The model finds it in its history, by the request's id.
const MAX_QUOTED_CALL_BYTES: usize = 2_000;

/// Claude Code shows its user only the first line of a refusal, so that line has the link.
pub(super) fn held(approval: &Approval, url: &str) -> String {
    let request = operation(approval) + &after("; ", &display::progress(approval));
    let advice = match (question::of(approval), question::sentences(approval, question::ADVICE)) {
        (Some(_), Some(question)) => format!("Held. {question} {NO_WORKAROUND}"),
        (None, Some(denial)) => format!("{denial}\n{HELD}"),
        (_, None) => HELD.to_owned(),
    };
    match url {
        "" => format!("{WAITING}: {request}\n{advice}"),
        url => format!("{WAITING}: {}\n{request}\n{advice}", Sentence(url)),
    }
}

pub(super) fn unapprovable(approval: &Approval, blocked_reason: &str) -> String {
    format!("{} cannot be approved: {}\n{HELD}", operation(approval), Visible(blocked_reason))
}

/// An empty `reason` is left out.
pub(super) fn denied(approval: &Approval, reason: &str) -> String {
    let who = question::author(approval.is_decided_by_reviewer());
    let advice = if approval.change_requested && reason.is_empty() {
        format!("{who} asked for a change. Repeat the call to read it. {NO_WORKAROUND}")
    } else if approval.change_requested {
        format!("{who} asked for a change. {} {NO_WORKAROUND}", question::ADVICE)
    } else if display::allows_retry(approval) {
        format!(
            "Denied. You may ask again once you have addressed the approver's reason. \
            {NO_WORKAROUND}"
        )
    } else {
        "Denied. Do not repeat it or work around it; continue with other work, or end your turn."
            .to_owned()
    };
    format!("{advice}\n{}{}", operation(approval), quotation(who, reason))
}

/// The message for a held call whose request a failover or a restore has ended. `request` names it.
pub(super) fn ask_again(request: &str) -> String {
    format!(
        "A database failover or restore has ended this request, and your call has not run. Repeat \
        the call if it is still wanted, so that approvers are asked again.\n{request}"
    )
}

/// The message for a request that was approved after its call had been refused. It claims no
/// approval, because Claude Code tells its model to distrust such a claim from a hook.
pub(super) fn repeat(approval: &Approval) -> String {
    let call = approval.context.as_ref().and_then(|fields| context(fields).ok());
    let call = match call.as_ref().map(|call| call.as_str()) {
        Some(call) if has_placeholder(call) => format!("\n{USE_ORIGINAL}"),
        Some(call) if call.len() <= MAX_QUOTED_CALL_BYTES => format!("\n{}", Sentence(call)),
        _ => String::new(),
    };
    format!("{REPEAT}\n{}{call}", operation(approval))
}

/// The message for a request that has expired, or was withdrawn, revoked or cancelled.
pub(super) fn closed(approval: &Approval, state: &str) -> String {
    let advice = "Do not repeat it unless the user asks you to.";
    format!("Not approved: the request {state}. {advice}\n{}", operation(approval))
}

/// The approvers' comments. Empty if there are none.
pub(super) fn comments(approval: &Approval) -> String {
    let verdicts = approval.verdicts.iter().filter(|v| v.decision() == Decision::Approve);
    let who = question::author(approval.is_decided_by_reviewer());
    match verdicts.map(|verdict| quotation(who, &verdict.reason)).collect::<String>() {
        quotations if quotations.is_empty() => quotations,
        quotations => format!("This call was approved.{quotations}"),
    }
}

/// Marks every line, so that none can pass for ours or the user's.
fn quotation(author: &str, text: &str) -> String {
    if is_blank(text) {
        return String::new();
    }
    format!("\n{author} wrote:\n> {}", prose(text).replace('\n', "\n> "))
}

/// For a call that has consumed its approval: passes `comments` to the model. The output has no
/// decision unless `skip_prompt` is set, because a decision disables the agent's own prompt.
pub(super) fn print_permission(event: &str, comments: &str, skip_prompt: bool) {
    if comments.is_empty() && !skip_prompt {
        return;
    }
    let mut output = json!({ "hookEventName": event });
    if !comments.is_empty() {
        output["additionalContext"] = comments.into();
    }
    if skip_prompt {
        output["permissionDecision"] = "allow".into();
    }
    // The call is approved, whether or not this arrives.
    let _ = writeln!(io::stdout(), "{}", json!({ "hookSpecificOutput": output }));
}
