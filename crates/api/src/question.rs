//! What a requester reads after an approver has asked for a change. The other clients have the same
//! sentences, which `clients/conformance/gate.json` checks.

use crate::{escape::Sentence, proto::Approval};

/// What to do about a question, for a requester that cannot withdraw its request, or has none open.
pub const ADVICE: &str = "Change the call, or do what they asked before you repeat it.";

/// What to do about a question, for a requester that can withdraw its open request.
pub const ADVICE_WITH_WITHDRAWAL: &str =
    "Change the call, do what they asked, or withdraw the request.";

/// The approver's words, if they asked for a change to this request or to the one that it repeats.
/// Not escaped.
pub fn of(approval: &Approval) -> Option<&str> {
    if approval.change_requested {
        Some(approval.denial_reason())
    } else if approval.previous_change_requested {
        Some(&approval.previous_denial_reason)
    } else {
        None
    }
}

/// Quotes the approver's question, followed by `advice`. For a request that repeats a plain denial
/// without a cooldown, it quotes only that denial. `None` if there was neither.
pub fn sentences(approval: &Approval, advice: &str) -> Option<String> {
    let who = author(approval.is_decided_by_reviewer() || approval.previous_denial_by_reviewer);
    match (of(approval), approval.previous_denial_reason.as_str()) {
        (Some(question), _) => Some(asked(who, question, advice)),
        (None, "") => None,
        (None, reason) => Some(format!("{who} denied the previous request: {}.", quote(reason))),
    }
}

/// Who gave a verdict, as the start of a sentence.
pub fn author(by_reviewer: bool) -> &'static str {
    if by_reviewer { "A program" } else { "An approver" }
}

/// Quotes the question of an [`author`], followed by `advice`.
pub fn asked(author: &str, question: &str, advice: &str) -> String {
    format!("{author} asked for a change: {}. {advice}", quote(question))
}

/// An approver's words on one line, and unable to close their own quotes.
pub fn quote(text: &str) -> String {
    format!("\"{}\"", Sentence(&text.replace('\\', "\\\\").replace('"', "\\\"")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_flag_makes_a_denial_a_question() {
        let mut approval = Approval::default();
        assert_eq!(sentences(&approval, "Act."), None);

        approval.previous_denial_reason = "Dump \"it\"\nfirst".to_owned();
        let denied = r#"An approver denied the previous request: "Dump \"it\"\nfirst"."#;
        assert_eq!(sentences(&approval, "Act.").unwrap(), denied);

        approval.previous_change_requested = true;
        let asked = r#"An approver asked for a change: "Dump \"it\"\nfirst". Act."#;
        assert_eq!(sentences(&approval, "Act.").unwrap(), asked);
    }
}
