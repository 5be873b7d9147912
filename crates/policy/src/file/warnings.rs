//! Warnings about a valid policy, with their lines.

use super::{PolicyFile, WHOLE_FILE};
use crate::{
    Policy, UnlistedActions, lint,
    parse::document::{self, FileError, FileErrors},
};

/// Warns about parts of a valid policy that its author may not intend.
pub fn warnings(text: &str, policy: &Policy) -> Vec<FileError> {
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
    let listed = actions.iter().filter_map(|(name, table)| {
        Some((name.get_ref().as_str(), table, policy.actions().get(name.get_ref())?))
    });
    let gates_others = policy.unlisted_actions() == UnlistedActions::Gate;
    let unlisted = gates_others.then_some(("unlisted actions", &file.defaults, policy.defaults()));
    for (name, table, rule) in listed.chain(unlisted) {
        if let Some(steps) = table.escalate_after.as_ref().or(file.defaults.escalate_after.as_ref())
            && rule.escalate_after.first().is_some_and(|first| *first >= rule.pending_ttl)
        {
            let message = format!(
                "{name}: requests expire before the first step of escalate_after, so nobody is \
                 reminded; add a step that is shorter than pending_ttl, or set escalate_after = []"
            );
            warnings.add(&steps.span(), message);
        }
    }
    policy.unusable_routes().into_iter().for_each(|warning| warnings.add(&WHOLE_FILE, warning));
    warnings.finish().err().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use crate::file;

    #[test]
    fn explicit_steps_that_all_come_after_the_expiry_get_a_warning() {
        for (defaults, own, lines) in [
            ("", "", vec![]),
            ("", "escalate_after = ['5m', '1h']", vec![]),
            ("", "escalate_after = ['10m', '1h']", vec![4]),
            ("escalate_after = ['1h']", "", vec![2]),
            ("escalate_after = ['1h']", "escalate_after = []", vec![]),
        ] {
            let text = format!("[defaults]\n{defaults}\n[actions.a]\n{own}\npending_ttl = '10m'\n");
            let warnings = file::warnings(&text, &file::parse(&text).unwrap());
            assert_eq!(Vec::from_iter(warnings.iter().map(|one| one.line)), lines, "{text}");
        }
    }
}
