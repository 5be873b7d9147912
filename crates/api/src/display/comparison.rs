//! Compares a request with an earlier one: the last run of its series, or else the last approved
//! request for the same workspace and action.

use prost_types::Timestamp;

use super::{
    block::Block,
    diff::{self, Diff},
    parameters::with_money,
    tree::{self, Node},
};
use crate::{
    digest::{Context, RequestHash},
    names::{Action, WorkspaceId},
    proto::{ActionPolicy, Approval},
};

/// Outside a series, a diff with more changed lines is shown only if most of its lines are equal.
const MAX_UNRELATED_LINES: usize = 12;

/// The differences between the parameters of two requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// Distinguishes this from a diff within the request: `Compared with the last run`.
    pub heading: &'static str,
    /// When the earlier operation ran, or else when it was requested.
    pub time: Timestamp,
    /// `None`: the parameters are identical.
    pub changes: Option<Block>,
}

impl Comparison {
    /// Compares two approvals with their contexts.
    ///
    /// `None` if the earlier one was erased, or if it is outside a series and looks unrelated: it
    /// has another title, or little in common. Its lines would seem to be removed by this request.
    pub fn new(
        (approval, context): (&Approval, &Context),
        (earlier, earlier_context): (&Approval, &Context),
        rule: &ActionPolicy,
    ) -> Option<Self> {
        let run = approval.last_run.as_ref().filter(|run| run.approval_id == earlier.id);
        let (heading, time) = match run {
            Some(run) => ("Compared with the last run", run.time?),
            None if approval.last_run.is_some() || approval.title != earlier.title => return None,
            None => ("Compared with the last approved request", earlier.create_time?),
        };
        if !is_intact(earlier, earlier_context) {
            return None;
        }
        if context == earlier_context {
            return Some(Self { heading, time, changes: None });
        }
        let values = |left_out: Option<&String>| {
            [earlier_context, context].map(|context| {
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
        let diff = Diff::new(Some(&old), Some(&new), diff::TIMEOUT);
        let is_related =
            run.is_some() || diff.changed_lines() <= MAX_UNRELATED_LINES.max(diff.lines.len() / 2);
        let changes = Some(Block::of_diff(diff.lines, diff.timed_out));
        is_related.then_some(Self { heading, time, changes })
    }
}

/// Whether a context is the one that was approved. `erase` empties it.
fn is_intact(approval: &Approval, context: &Context) -> bool {
    let names =
        WorkspaceId::parse(&approval.workspace_id).ok().zip(Action::parse(&approval.action).ok());
    names.is_some_and(|(workspace, action)| {
        RequestHash::of(&workspace, &action, context).to_string() == approval.request_hash
    })
}
