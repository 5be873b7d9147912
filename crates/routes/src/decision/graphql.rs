//! The group of a request that the GraphQL rules decide.

use approval_core::traffic::{Group, RefusalRule, TrafficOutcome};

use super::group::OTHER;
use crate::{Cause, Refusal, Treatment, graphql::Judgement, read::field_names::is_name};

/// The method of a group of GraphQL operations.
pub const GRAPHQL: &str = "graphql";

impl Judgement<'_> {
    pub(super) fn group(&self) -> Group {
        let (outcome, rule) = match &self.treatment {
            Treatment::Ungated => (TrafficOutcome::Allowed, None),
            Treatment::Gated(_) => (TrafficOutcome::Held, None),
            // Here, such a header is one more way to make the operation unclear.
            Treatment::Refused(Refusal { cause: Cause::OverridingHeader, .. }) => {
                (TrafficOutcome::Refused, Some(RefusalRule::AmbiguousGraphql))
            }
            Treatment::Refused(refusal) => (TrafficOutcome::Refused, Some(refusal.cause.into())),
        };

        // Report the field's name unless its rule already spells it out. Skip allowed reads too,
        // which would only crowd the report.
        let reported_field = self.field.as_ref().filter(|field| {
            let is_read = outcome == TrafficOutcome::Allowed && !field.starts_with("mutation ");
            !is_read && self.rule.is_none_or(|rule| rule.tool.contains('*'))
        });
        let target = reported_field.map(|field| {
            let is_kept = field.split(' ').all(is_name);
            if is_kept { field.clone() } else { OTHER.to_owned() }
        });

        let gate = self.rule.and_then(|rule| rule.effect.gate_rule());
        Group {
            outcome,
            rule,
            method: GRAPHQL.to_owned(),
            route: self.rule.map(|rule| rule.tool.clone()).unwrap_or_default(),
            action: gate.map(|gate| gate.action.to_string()).unwrap_or_default(),
            target: target.unwrap_or_default(),
        }
    }
}
