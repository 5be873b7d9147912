//! Marks the words in which a command differs from an earlier one, so that it is shown only once.

use std::iter::once;

use super::{Line, Parameters, Row};
use crate::diff::emphasise;

/// A front end may fold a longer line, which would hide its mark.
const MAX_MARKED_LINE_BYTES: usize = 1_000;

impl Parameters {
    /// A copy in which everything that differs from `earlier` is emphasised. `None` if marks cannot
    /// show every difference, or if the two run different programs.
    pub fn with_changes_marked(&self, mut earlier: Self) -> Option<Self> {
        let has_folds = self.blocks().any(|(_, block)| block.folded_lines() > 0);
        if has_folds || self.diff.is_some() || self.rows.len() != earlier.rows.len() {
            return None;
        }
        let mut marked = self.clone();
        for (old, new) in earlier.rows.iter_mut().zip(&mut marked.rows) {
            if old.name != new.name || lines(old).count() != lines(new).count() {
                return None;
            }
            lines(old).zip(lines(new)).try_for_each(|(old, new)| mark(old, new))?;
        }
        (marked != *self).then_some(marked)
    }
}

fn lines(row: &mut Row) -> impl Iterator<Item = &mut Line> {
    let sections = row.block.iter_mut().flat_map(|block| &mut block.sections);
    once(&mut row.line).chain(sections.flat_map(|section| &mut section.lines))
}

fn mark(old: &mut Line, new: &mut Line) -> Option<()> {
    // The policy's highlights look the same as these marks.
    if !new.emphasis.is_empty() || old.indent() != new.indent() || old.number != new.number {
        return None;
    }
    if old.text == new.text {
        return Some(());
    }
    let is_other_program =
        new.is_command && old.text.split(' ').next() != new.text.split(' ').next();
    if is_other_program || new.text.is_empty() || new.text.len() > MAX_MARKED_LINE_BYTES {
        return None;
    }
    emphasise(old, new);
    // A removed word, such as `--dry-run`, has no place to mark.
    let word_count = |line: &Line| line.text.split_whitespace().count();
    if new.text[new.emphasis.clone()].trim().is_empty() || word_count(new) < word_count(old) {
        new.emphasis = 0..new.text.len();
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use approval_api::{digest::Context, proto::ActionPolicy};
    use serde_json::json;

    use super::*;

    fn parameters(command: &str, directory: &str) -> Parameters {
        let fields = [("command".to_owned(), "shell".to_owned())].into();
        let context = json!({ "command": command, "cwd": directory }).to_string();
        let rule = ActionPolicy { fields, ..ActionPolicy::default() };
        Parameters::new(&Context::from_canonical(&context), &rule)
    }

    #[test]
    fn every_difference_is_marked_or_none_is() {
        for (command, directory, expected) in [
            ("deploy prod --check", "/srv/a", Some("prod")),
            ("deploy staging --check", "/srv/b", Some("b")),
            ("deploy staging", "/srv/a", Some("deploy staging")),
            ("deploy staging2", "/srv/a", Some("deploy staging2")),
            ("deploy prod --check; ls", "/srv/a", None),
            ("ship staging --check", "/srv/a", None),
            ("deploy staging --check", "/srv/a", None),
        ] {
            let earlier = parameters("deploy staging --check", "/srv/a");
            let marks =
                parameters(command, directory).with_changes_marked(earlier).map(|mut all| {
                    let lines = all.rows.iter_mut().flat_map(lines);
                    lines
                        .map(|line| line.text[line.emphasis.clone()].to_owned())
                        .collect::<String>()
                });
            assert_eq!(marks.as_deref(), expected, "{command} in {directory}");
        }
    }
}
