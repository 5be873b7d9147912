//! Warnings about a valid policy, with their lines.

use approval_api::names::Principal;
use toml::Spanned;

use super::{PolicyFile, RuleTable, WHOLE_FILE};
use crate::{
    GroupPattern, Policy, lint,
    parse::document::{self, FileError, FileErrors},
};

/// Warns about parts of a valid policy that its author may not intend. `is_empty` returns whether a
/// group cannot have any members.
pub fn warnings(
    text: &str,
    policy: &Policy,
    is_empty: impl Fn(&Principal) -> bool,
) -> Vec<FileError> {
    let Ok(file) = document::read::<PolicyFile>(text) else { return Vec::new() };
    let mut warnings = FileErrors::of(text);
    let actions = file.actions.unwrap_or_default();
    for (name, table) in &actions {
        let name = name.get_ref();
        let found = policy.actions().get(name).map(lint::warnings).unwrap_or_default();
        for (index, warning) in found {
            let line = table.cases.get(index).map_or(WHOLE_FILE, |case| case.when.span());
            warnings.add(&line, format!("{name}, case {}: {warning}", index + 1));
        }
    }
    let is_literal = |group: &Principal| matches!(GroupPattern::parse(group), Ok(None));
    let written = |table: &RuleTable| table.approvers_from.clone();
    for groups in [&file.defaults].into_iter().chain(actions.values()).filter_map(written) {
        for group in groups.get_ref().iter().filter(|group| is_literal(group) && is_empty(group)) {
            let message =
                format!("no token has the group {group}, so nobody can approve as that group");
            warnings.add(&Spanned::span(&groups), message);
        }
    }
    policy.unusable_routes().into_iter().for_each(|warning| warnings.add(&WHOLE_FILE, warning));
    warnings.finish().err().unwrap_or_default()
}
