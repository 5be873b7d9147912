//! Checks the actions that share a series.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::names::Action;
use toml::Spanned;

use super::FileErrors;
use crate::Rule;

/// Actions with different `series_key` would never be in the same series, whatever its name.
pub(super) fn check_shared(actions: &BTreeMap<Spanned<Action>, Rule>, errors: &mut FileErrors) {
    let mut first = BTreeMap::new();
    for (name, rule) in actions {
        let action = name.get_ref();
        let series = rule.series_name(action);
        let series_key = rule.series_key.as_ref().map(BTreeSet::from_iter);
        let (other, expected) = first.entry(series).or_insert((action, series_key.clone()));
        if *expected != series_key {
            let message = format!(
                "{other} and {action} are in the series \"{series}\", so they need the same series_key"
            );
            errors.add(&name.span(), message);
        } else if rule.series.is_some() && series_key.is_none() {
            let message = format!(
                "{action} has a series, so it needs series_key; with [], the workspace alone decides"
            );
            errors.add(&name.span(), message);
        }
    }
}
