//! Keeps a change of the policy from rewriting what people have approved.
//!
//! A record stores a digest of its action's `title`, `money` and `diff`. If these have changed, it
//! is shown with raw values. Highlights and shell rules only add warnings, so they always apply.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use approval_api::{digest::sha256_hex, names::Action};
use approval_core::approval::Operation;
use serde_json::{Value, json};

use super::{Policy, Rule};

/// Only the operator chooses the settings, so 64 bits are enough.
const DIGEST_HEX_DIGITS: usize = 16;

/// The digest of each rule. They are computed once, because every response compares one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DisplayDigests {
    listed: BTreeMap<Action, Arc<str>>,
    unlisted: Arc<str>,
}

impl DisplayDigests {
    pub(super) fn new(actions: &BTreeMap<Action, Rule>, defaults: &Rule) -> Self {
        let listed = actions.iter().map(|(action, rule)| (action.clone(), rule.display_digest()));
        Self { listed: listed.collect(), unlisted: defaults.display_digest() }
    }

    pub(super) fn of(&self, action: &Action) -> &Arc<str> {
        self.listed.get(action).unwrap_or(&self.unlisted)
    }
}

impl Rule {
    fn display_digest(&self) -> Arc<str> {
        let title = self.title.as_ref().map(|title| title.as_str());
        let money = self.money.iter().map(|(name, one)| json!([name, one.currency, one.decimals]));
        let settings = json!([title, money.collect::<Value>(), self.diff]);
        sha256_hex(settings.to_string())[..DIGEST_HEX_DIGITS].into()
    }
}

impl Policy {
    /// Whether the action's display settings have changed since the operation was recorded.
    pub fn display_has_changed(&self, operation: &Operation) -> bool {
        let recorded = operation.display_digest.as_deref();
        recorded.is_some_and(|digest| digest != &**self.display_digests.of(&operation.action))
    }

    /// The rule by which an operation is displayed. Never decide anything with it.
    pub fn display_rule(&self, operation: &Operation) -> Cow<'_, Rule> {
        let mut rule = Cow::Borrowed(self.rule(&operation.action));
        if self.display_has_changed(operation) {
            let Rule { title, money, diff, .. } = rule.to_mut();
            *title = title.as_ref().map(|title| title.without_wording(&operation.action));
            money.clear();
            *diff = None;
        }
        rule
    }
}
