//! What a list says about a request beyond the request's own fields.

use std::collections::{HashMap, HashSet};

use approval_api::digest::Context;
use approval_client::proto::{ActionPolicy, Approval, context::context};
use approval_display::{context::rule_for, difference::differences, summary::Summary};

use super::describe::after;
use crate::authority::Authority;

pub(crate) struct Listing {
    /// Both maps are by the approvals' ids.
    summaries: HashMap<String, Summary>,
    differences: HashMap<String, String>,
}

impl Listing {
    /// Calls the authority only if the list needs it. If that fails, the list shows amounts as they
    /// were sent.
    pub(crate) async fn new(authority: &Authority, approvals: &[Approval]) -> Self {
        let titles: HashSet<&str> = approvals.iter().map(|one| one.title.as_str()).collect();
        let rules = if titles.len() < approvals.len() {
            authority.policy().await.map(|policy| policy.actions).unwrap_or_default()
        } else {
            Vec::new()
        };
        let unlisted = ActionPolicy::default();
        let mut summaries = HashMap::new();
        for approval in approvals {
            let rule = rules.iter().find(|rule| rule.action == approval.action);
            let rule = rule_for(approval, rule.unwrap_or(&unlisted));
            summaries.insert(approval.id.clone(), Summary::new(&context_of(approval), &rule));
        }
        let requests: Vec<_> = approvals.iter().map(|one| (one, &summaries[&one.id])).collect();
        let texts = differences(&requests, str::to_owned);
        let ids = approvals.iter().map(|one| one.id.clone());
        Self { summaries, differences: ids.zip(texts).collect() }
    }

    /// The approval must be one of the listed ones.
    pub(super) fn summary(&self, approval: &Approval) -> &Summary {
        &self.summaries[&approval.id]
    }

    /// `differs by role: admin`, if another request has the same title. Otherwise empty. The value
    /// is the requester's, so in a terminal nothing should follow it on its line.
    pub(crate) fn difference(&self, approval: &Approval) -> String {
        after("differs by ", self.differences.get(&approval.id).map_or("", String::as_str))
    }
}

/// An approval's context, or an empty one if it has none that is valid.
pub(super) fn context_of(approval: &Approval) -> Context {
    let parsed = approval.context.as_ref().and_then(|object| context(object).ok());
    parsed.unwrap_or_else(|| Context::from_canonical("{}"))
}
