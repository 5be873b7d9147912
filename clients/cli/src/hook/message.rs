//! The messages that the model reads.

use std::{
    fmt::Display,
    io::{self, Write},
};

use approval_api::{
    escape::{Sentence, Visible, is_blank, prose},
    next_step::{self, NextStep},
    question,
};
use approval_client::{
    Error,
    proto::{Approval, CancellationCause, Decision, context::context},
};
use approval_display as display;
use serde_json::json;

use super::secrets::has_placeholder;
use crate::{
    authority::Authority,
    exit::CommandFailure,
    output::describe::{after, operation},
};

pub(super) const WAITING: &str = "Waiting for approval";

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
    let step = NextStep::EndTurn;
    let advice = match question::sentences(approval, &step.after_question()) {
        Some(question) if question::of(approval).is_some() => format!("Held. {question}"),
        Some(denial) => format!("{denial}\nHeld. {step}"),
        None => format!("Held. {step}"),
    };
    match url {
        "" => format!("{WAITING}: {request}\n{advice}"),
        url => format!("{WAITING}: {}\n{request}\n{advice}", Sentence(url)),
    }
}

pub(super) fn unapprovable(approval: &Approval, blocked_reason: &str) -> String {
    let step = NextStep::TellUser;
    format!("{} cannot be approved: {}\n{step}", operation(approval), Visible(blocked_reason))
}

/// An empty `reason` is left out.
pub(super) fn denied(approval: &Approval, reason: &str) -> String {
    let who = question::author(approval.is_decided_by_reviewer());
    let step = NextStep::after_denial(approval, display::allows_retry(approval));
    let advice = if !approval.change_requested {
        format!("Denied. {step}")
    } else if reason.is_empty() {
        format!("{who} asked for a change. Repeat the call to read it. {}", NextStep::NoWorkaround)
    } else {
        format!("{who} asked for a change. {step}")
    };
    format!("{advice}\n{}{}", operation(approval), quotation(who, reason))
}

pub(super) fn not_executed(why: impl Display, step: NextStep<'_>) -> String {
    next_step::refusal(format_args!("approvalctl: not executed: {why}"), step)
}

/// The message for a failed call to the gate. Unlike the other commands' messages, it has no advice
/// for operators.
pub(super) async fn failed(authority: &Authority, error: Error) -> String {
    let step = NextStep::after_error(&error.reason(), error.cancellation_cause().as_deref());
    let workspaces = authority.where_to_request(&error).await.unwrap_or_default();
    let why = match &error {
        Error::Unauthenticated(_) => "the hook's credential is unknown or has expired".to_owned(),
        Error::Refused(status) | Error::Unavailable(status) if !error.reason().is_empty() => {
            Sentence(status.message()).to_string()
        }
        _ => CommandFailure::from(error).message().to_owned(),
    };
    not_executed(why + &after("; ", &workspaces), step)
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
    let step = match approval.cancellation.as_ref().map(|cancellation| cancellation.cause()) {
        Some(CancellationCause::Stop) => NextStep::TellUser,
        Some(_) | None => NextStep::RepeatOnlyIfAsked,
    };
    format!("Not approved: the request {state}. {step}\n{}", operation(approval))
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
