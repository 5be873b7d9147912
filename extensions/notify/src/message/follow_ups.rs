//! Messages that say what became of earlier requests.

use std::collections::{BTreeMap, HashSet};

use approval_core::approval::{OperationResult, stage::Stage};
use approval_display::short_id;
use approval_service::urls::PublicUrl;

use super::{Message, RequestText};

/// The follow-ups that are due.
#[derive(Default)]
pub(crate) struct FollowUps {
    /// The most important ones.
    pub(crate) requests: Vec<RequestText>,
    /// The rest, which a message only counts.
    pub(crate) others: Vec<Stage>,
}

impl FollowUps {
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.others.is_empty()
    }

    /// A line such as `30 more: 20 denied, 10 expired`, if there are others.
    fn count_others(&self) -> Option<String> {
        if self.others.is_empty() {
            return None;
        }

        let words = self.others.iter().map(|stage| match stage {
            Stage::State(state) => state.word(),
            Stage::Result(OperationResult::Succeeded) => "succeeded",
            Stage::Result(OperationResult::Failed) => "failed",
            Stage::Result(OperationResult::Unknown) => "with an unknown result",
        });
        Some(format!("{} more: {}", self.others.len(), count_outcomes(words)))
    }
}

/// `20 denied, 10 expired`.
pub(super) fn count_outcomes<'a>(words: impl Iterator<Item = &'a str>) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for word in words {
        *counts.entry(word).or_default() += 1;
    }
    let counts: Vec<String> = counts.iter().map(|(word, n)| format!("{n} {word}")).collect();
    counts.join(", ").to_lowercase()
}

impl Message {
    /// A message that has only follow-ups.
    pub(crate) fn of_follow_ups(follow_ups: FollowUps) -> Self {
        let total = follow_ups.requests.len() + follow_ups.others.len();
        let others = follow_ups.count_others();
        let message = Self::about(follow_ups.requests, None);
        let Some(others) = others else { return message };

        let subject = Self::changes_subject(total);
        Self { fixed_subject: subject.clone(), subject, follow_ups: others, ..message }
    }

    /// A message about some approvals that also has follow-ups. One with the title or the operation
    /// of a new request doesn't repeat that title, or the new request would seem to be decided.
    pub(crate) fn with_follow_ups(
        requests: Vec<RequestText>,
        follow_ups: &FollowUps,
        public_url: Option<&PublicUrl>,
    ) -> Self {
        let titles: HashSet<&String> = requests.iter().map(|new| &new.approval.title).collect();
        let hashes: HashSet<_> = requests.iter().map(|new| &new.approval.request_hash).collect();

        let mut lines = Vec::new();
        for earlier in &follow_ups.requests {
            let approval = &earlier.approval;
            let id = short_id(&approval.id);
            if titles.contains(&approval.title) || hashes.contains(&approval.request_hash) {
                let outcome = earlier.heading_without_title().to_lowercase();
                lines.push(format!("{id}, a similar request: {outcome}"));
            } else {
                lines.push(format!("{id} {}", earlier.heading));
            }
        }
        lines.extend(follow_ups.count_others());

        Self { follow_ups: lines.join("\n"), ..Self::about(requests, public_url) }
    }
}
