//! A model's next step after a call that did not run. The hook, the MCP wrapper and the proxies
//! all end their refusals with one of these steps. Python and TypeScript have the same sentences
//! for a denial and a stop, which `clients/conformance/gate.json` checks.
//!
//! A step never gives an operator's advice, such as an option to check or a command that approves.
//! A model would follow it, and can often edit its own gate.

use std::fmt::{self, Display, Formatter};

use crate::{escape::Sentence, proto::Approval, question};

/// The one thing that a model should do next. `Display` gives the sentences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep<'a> {
    /// The request is pending, and the hook shows its link to the user.
    EndTurn,
    /// The request is pending, and only the model can show its link to the user.
    ShareLink(&'a str),
    /// The same, for an authority without an inbox page.
    ShareId(&'a str),
    /// An approver has sent the request back with a question.
    ChangeCall,
    /// An approver has denied the request without a cooldown.
    AddressReason,
    /// The request was denied, or was closed in another way.
    RepeatOnlyIfAsked,
    /// The policy refuses the call.
    NeverRepeat,
    /// Only a person can remove the cause, such as a stop, an outage or a missing role.
    TellUser,
    /// An earlier attempt was allowed, and may have run.
    CheckEffect,
    /// The refusal itself says what to change or to check.
    NoWorkaround,
}

impl<'a> NextStep<'a> {
    /// For a pending call of an MCP tool. `url` is empty without an inbox page.
    pub fn share(id: &'a str, url: &'a str) -> Self {
        if url.is_empty() { Self::ShareId(id) } else { Self::ShareLink(url) }
    }

    /// For a denied request. `allows_retry`: the denial has no cooldown.
    pub fn after_denial(approval: &Approval, allows_retry: bool) -> Self {
        if approval.change_requested {
            Self::ChangeCall
        } else if allows_retry {
            Self::AddressReason
        } else {
            Self::RepeatOnlyIfAsked
        }
    }

    /// For a failed call to the gate, by the error's `ErrorReason` and its metadata `cause`. The
    /// reason is empty if the authority did not answer.
    pub fn after_error(reason: &str, cause: Option<&str>) -> Self {
        match (reason, cause) {
            ("NOT_APPROVED", Some("STOP")) => Self::TellUser,
            // Nobody has rejected the call, so the model may repeat it.
            ("NOT_APPROVED", Some("RESTORE"))
            | ("APPROVAL_NOT_FOUND" | "OPERATION_MISMATCH" | "FIELD_INVALID", _) => {
                Self::NoWorkaround
            }
            ("NOT_APPROVED", _) => Self::RepeatOnlyIfAsked,
            ("REFUSED_BY_POLICY", _) => Self::NeverRepeat,
            ("STOPPED_AFTER_USE" | "REFUSED_AFTER_USE", _) => Self::CheckEffect,
            _ => Self::TellUser,
        }
    }

    /// This step of a pending request, for one that repeats a request with a question. Only the
    /// model knows whether it has done what the approver asked.
    pub fn after_question(self) -> String {
        let mut step = self.to_string();
        step[..1].make_ascii_lowercase();
        format!("If you have not done that yet, do it or change the call. If you have, {step}")
    }
}

impl Display for NextStep<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        const NO_WORKAROUND: &str = "Do not work around it.";
        // A model cannot know when a person approves, and calls again at once if it reads "later".
        const WAIT: &str = "Do not repeat the call now or work around it; a later, unchanged \
            repeat joins the same request, and runs once that is approved.";

        match self {
            Self::EndTurn => f.write_str(
                "Do not repeat it now or work around it; continue with other work, or end your \
                 turn.",
            ),
            // The link comes last, so that no punctuation becomes a part of it.
            Self::ShareLink(url) => write!(f, "{WAIT} Give the user this link: {}", Sentence(url)),
            Self::ShareId(id) => write!(f, "{WAIT} Give the user this id: {}", Sentence(id)),
            Self::ChangeCall => write!(f, "{} {NO_WORKAROUND}", question::ADVICE),
            Self::AddressReason => write!(
                f,
                "You may ask again once you have addressed the approver's reason. {NO_WORKAROUND}"
            ),
            Self::RepeatOnlyIfAsked => {
                write!(f, "Do not repeat it unless the user asks you to. {NO_WORKAROUND}")
            }
            Self::NeverRepeat => {
                f.write_str("Nobody can approve it, so do not repeat it or work around it.")
            }
            Self::TellUser => write!(f, "Tell the user. {NO_WORKAROUND}"),
            Self::CheckEffect => {
                write!(f, "Check whether the operation ran, and tell the user. {NO_WORKAROUND}")
            }
            Self::NoWorkaround => f.write_str(NO_WORKAROUND),
        }
    }
}

/// A problem, which may end with a person's words, followed by the next step.
pub fn refusal(problem: impl Display, step: NextStep<'_>) -> String {
    let problem = problem.to_string();
    let full_stop = if problem.ends_with(['.', '!', '?']) { "" } else { "." };
    format!("{problem}{full_stop} {step}")
}
