//! Compares a request with an earlier one: the last run of its series, or else the last approved
//! request for the same workspace and action.

use approval_api::{
    digest::Context,
    proto::{ActionPolicy, Approval, ApprovalState, NoticeKind},
};
use prost_types::Timestamp;

use super::{
    block::Block,
    diff::{self, Diff},
    notices::{Notice, already_ran},
    parameters::{rule_for, with_money},
    tree::{self, Node},
};

/// The differences between the parameters of two requests, or why they are not shown. A requester
/// chooses the title and the parameters, so neither can make a comparison vanish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// Distinguishes this from a diff within the request: `Compared with the last run`.
    pub heading: &'static str,
    /// When the earlier operation ran, or else when it was requested. `None` if none was found.
    pub time: Option<Timestamp>,
    /// The size of the diff, or why there is none. Escaped.
    pub summary: String,
    pub changes: Option<Block>,
    /// A warning about a pending request, based on the earlier one. Show it with the notices.
    pub warning: Option<Notice>,
}

impl Comparison {
    /// Compares an approval with the earlier one, if that was found. Both come with their contexts.
    ///
    /// `None` if the approval was erased, or if there is nothing to compare with and no `diff` that
    /// a reader would expect to be checked. Also `None` for most operations that already ran.
    pub fn new(
        (approval, context): (&Approval, &Context),
        earlier: Option<(&Approval, &Context)>,
        rule: &ActionPolicy,
    ) -> Option<Self> {
        if approval.erase_time.is_some() {
            return None;
        }
        let rule = &rule_for(approval, rule);
        let is_pending = approval.state() == ApprovalState::Pending;
        let run = approval.last_run();
        let (heading, not_compared) = match run {
            Some(_) => ("Compared with the last run", "Not compared with the last run"),
            None => (
                "Compared with the last approved request",
                "Not compared with the last approved request",
            ),
        };
        let earlier =
            earlier.filter(|(earlier, _)| run.is_none_or(|run| run.approval_id == earlier.id));
        let time = run.map_or_else(|| earlier?.0.create_time, |run| run.time);
        let skipped = |why: &str| {
            let summary = why.to_owned();
            Some(Self { heading: not_compared, time, summary, changes: None, warning: None })
        };
        let Some((earlier, earlier_context)) = earlier else {
            return match run {
                Some(run) if run.approval_id.is_empty() => skipped("A budget allowed it"),
                // The terminal looks for the earlier approval only if this one is pending.
                _ if !is_pending => None,
                Some(_) => skipped("Its approval is not available"),
                None if !rule.diff.is_empty() => skipped("None was found"),
                None => None,
            };
        };
        if earlier.erase_time.is_some() {
            return skipped("Its parameters were erased");
        }
        if context == earlier_context {
            let summary = "No differences".to_owned();
            return Some(Self { heading, time, summary, changes: None, warning: None });
        }
        // Differences from another operation would suggest that this one is new. In a series or
        // with a `diff`, they show what running it again would undo.
        if run.is_none() && rule.diff.is_empty() && already_ran(approval).is_some() {
            return None;
        }
        // The lines of another operation would seem to be removed by this one. But a `diff` can
        // fold lines on the requester's word, so it is always compared.
        if run.is_none() && rule.diff.is_empty() && approval.title != earlier.title {
            // Its title is left out, because it could be mistaken for this request's.
            return skipped("That was a different operation");
        }
        let changes = changes([earlier_context, context], &rule_for(earlier, rule));
        let warning = unconfirmed_claim([earlier_context, context], rule).filter(|_| is_pending);
        Some(Self { heading, time, summary: changes.summary(), changes: Some(changes), warning })
    }
}

fn changes(contexts: [&Context; 2], rule: &ActionPolicy) -> Block {
    let values = |left_out: Option<&String>| {
        contexts.map(|context| {
            let mut fields = with_money(context, rule);
            if let Some(path) = left_out {
                tree::take(&mut fields, path);
            }
            Node::Object { fields, is_encoded: false }
        })
    };
    // The state that each request claimed to start from would repeat the earlier changes.
    let without_claims = values(rule.diff.first());
    let [old, new] =
        if without_claims[0] == without_claims[1] { values(None) } else { without_claims };
    let Diff { lines, timed_out } = Diff::new(Some(&old), Some(&new), diff::TIMEOUT);
    Block::of_comparison(lines, timed_out)
}

/// Warns if a request claims to start from another state than the one that was last approved.
pub fn unconfirmed_claim([earlier, context]: [&Context; 2], rule: &ActionPolicy) -> Option<Notice> {
    let [before, after] = rule.diff.as_slice() else { return None };
    let claimed = tree::take(&mut tree::parse(context), before)?;
    (Some(claimed) != tree::take(&mut tree::parse(earlier), after)).then(|| {
        let message = format!(
            "\"{before}\" differs from the last approved \"{after}\", so lines that look unchanged \
             may be new."
        );
        Notice::warning(NoticeKind::UnconfirmedBase, message)
    })
}

#[cfg(test)]
mod tests;
