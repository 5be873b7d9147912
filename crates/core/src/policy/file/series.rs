//! Checks the actions that share a series.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::names::Action;
use toml::Spanned;

use super::FileErrors;
use crate::policy::Rule;

/// Actions with different `replaces` would never be in the same series, whatever its name.
pub(super) fn check_shared(actions: &BTreeMap<Spanned<Action>, Rule>, errors: &mut FileErrors) {
    let mut first = BTreeMap::new();
    for (name, rule) in actions {
        let action = name.get_ref();
        let series = rule.series_name(action);
        let replaces = rule.replaces.as_ref().map(BTreeSet::from_iter);
        let (other, expected) = first.entry(series).or_insert((action, replaces.clone()));
        if *expected != replaces {
            let message = format!(
                "{other} and {action} are in the series \"{series}\", so they need the same replaces"
            );
            errors.add(&name.span(), message);
        } else if rule.series.is_some() && replaces.is_none() {
            let message = format!(
                "{action} has a series, so it needs replaces; with [], the workspace alone decides"
            );
            errors.add(&name.span(), message);
        }
    }
}
