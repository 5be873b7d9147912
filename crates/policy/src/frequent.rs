//! Counts the questions that people are asked most often.

use std::{cmp::Reverse, collections::BTreeMap};

use approval_core::approval::{
    Approval, Operation,
    category::{Category, Status},
};

use super::{Policy, condition::shell_fields};

/// Limits the commands that one count parses.
const MAX_PARSED_BYTES: usize = 512 * 1024;

/// The subject that several requests share.
pub enum Topic<'a> {
    /// Commands are rarely identical, so they count towards each rule that matches them.
    ShellRule {
        id: String,
        message: String,
    },
    Operation(&'a Operation),
}

/// A topic with more than one request.
pub struct FrequentRequest<'a> {
    /// The rule's id or the request hash, for [`Policy::has_topic`].
    pub key: String,
    pub topic: Topic<'a>,
    pub requests: usize,
    /// The requests in [`Category::Approved`].
    pub approved: usize,
}

impl Policy {
    /// The repeated topics, the most frequent first, and how many of `approvals` were counted.
    /// Very long commands end the count early.
    pub fn frequent_requests<'a>(
        &self,
        approvals: &[&'a Approval],
    ) -> (Vec<FrequentRequest<'a>>, usize) {
        let counted = self.countable(approvals.iter().map(|one| &one.request.operation));
        let mut counts = BTreeMap::new();
        for approval in approvals[..counted].iter().filter(|one| one.erase_time.is_none()) {
            let is_approved = Category::Approved.includes(Some(Status::of(approval)));
            for (key, topic) in self.topics(&approval.request.operation) {
                let new = FrequentRequest { key: key.clone(), topic, requests: 0, approved: 0 };
                let count = counts.entry(key).or_insert(new);
                count.requests += 1;
                count.approved += usize::from(is_approved);
            }
        }
        let mut repeated: Vec<_> = counts.into_values().filter(|one| one.requests > 1).collect();
        repeated.sort_by_key(|one| Reverse(one.requests));
        (repeated, counted)
    }

    /// Whether [`Self::frequent_requests`] counts an approval towards the topic with this key.
    pub fn has_topic(&self, approval: &Approval, key: &str) -> bool {
        approval.erase_time.is_none() && self.topics(&approval.request.operation).contains_key(key)
    }

    fn countable<'a>(&self, operations: impl Iterator<Item = &'a Operation>) -> usize {
        let mut parsed_bytes = 0;
        let within_limit = operations.take_while(|operation| {
            if shell_fields(&self.rule(&operation.action).fields).next().is_some() {
                parsed_bytes += operation.context.as_str().len();
            }
            parsed_bytes <= MAX_PARSED_BYTES
        });
        within_limit.count()
    }

    /// The operation's topics, by the rule's id or the request hash.
    fn topics<'a>(&self, operation: &'a Operation) -> BTreeMap<String, Topic<'a>> {
        let mut topics = BTreeMap::new();
        for warning in self.describe(operation).shell_warnings().cloned() {
            let topic = Topic::ShellRule { id: warning.rule.clone(), message: warning.message };
            topics.insert(warning.rule, topic);
        }
        if topics.is_empty() {
            topics.insert(operation.request_hash.to_string(), Topic::Operation(operation));
        }
        topics
    }
}

#[cfg(test)]
mod tests {
    use approval_api::{digest::Context, names::Action};
    use serde_json::json;

    use super::*;

    #[test]
    fn long_commands_end_the_count_early() {
        let policy = crate::file::parse("[actions.run]\nfields = { command = 'shell' }\n");
        let operation = Operation {
            action: Action::parse("run").unwrap(),
            context: Context::from_canonical(&json!({ "command": "a".repeat(60_000) }).to_string()),
            ..Operation::example()
        };
        assert_eq!(policy.unwrap().countable([&operation; 500].into_iter()), 8);
    }
}
