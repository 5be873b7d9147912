//! Marks the words in which a command differs from an earlier one, so that it is shown only once.

use super::{Parameters, ValueLine};

/// The longest line whose changes are marked. In a longer one, the old words could fill the page.
const MAX_MARKED_LINE_BYTES: usize = 1_000;

impl Parameters {
    /// A copy in which everything that differs from `earlier` is emphasised, and the words that
    /// only `earlier` has, escaped. Show those too, because `--dry-run` may be among them.
    ///
    /// `None` if marks cannot show every difference, or if the two run different programs.
    pub fn with_changes_marked(&self, mut earlier: Self) -> Option<(Self, Vec<String>)> {
        if self.diff.is_some() || self.rows.len() != earlier.rows.len() {
            return None;
        }

        let mut marked = self.clone();
        let mut replaced = Vec::new();
        for (old, new) in earlier.rows.iter_mut().zip(&mut marked.rows) {
            if old.name != new.name || old.lines_mut().count() != new.lines_mut().count() {
                return None;
            }
            for (old, new) in old.lines_mut().zip(new.lines_mut()) {
                replaced.push(mark(old, new)?);
            }
        }

        replaced.retain(|words| !words.is_empty());
        (marked != *self || !replaced.is_empty()).then_some((marked, replaced))
    }
}

/// Emphasises the words between the common start and the common end, and returns the old ones.
fn mark(old: &ValueLine, new: &mut ValueLine) -> Option<String> {
    // The policy's highlights look the same as these marks.
    if !new.matches.is_empty() || old.indent() != new.indent() || old.number != new.number {
        return None;
    }
    if old.text == new.text {
        return Some(String::new());
    }

    let old_words: Vec<&str> = old.text.split(' ').collect();
    let new_words: Vec<&str> = new.text.split(' ').collect();
    let start = old_words.iter().zip(&new_words).take_while(|(old, new)| old == new).count();
    let runs_another_program = new.is_command && start == 0;
    let is_too_long = old.text.len().max(new.text.len()) > MAX_MARKED_LINE_BYTES;
    if runs_another_program || is_too_long {
        return None;
    }

    let from_the_end = old_words[start..].iter().rev().zip(new_words[start..].iter().rev());
    let end = from_the_end.take_while(|(old, new)| old == new).count();
    let removed = old_words[start..old_words.len() - end].join(" ");
    let added = new_words[start..new_words.len() - end].join(" ");
    if !added.is_empty() {
        let offset: usize = new_words[..start].iter().map(|word| word.len() + 1).sum();
        new.emphasis = offset..offset + added.len();
    }

    // A single space can matter, as after a backslash, but cannot be marked.
    (!added.is_empty() || !removed.is_empty()).then_some(removed)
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
            ("deploy prod --check", "/srv/a", Some("staging → prod")),
            ("deploy staging --check", "/srv/b", Some("/srv/a → /srv/b")),
            ("deploy staging", "/srv/a", Some("--check → ")),
            ("deploy staging --now", "/srv/a", Some("--check → --now")),
            ("deploy prod --check; ls", "/srv/a", None),
            ("ship staging --check", "/srv/a", None),
            ("deploy staging --check", "/srv/a", None),
        ] {
            let earlier = parameters("deploy staging --check", "/srv/a");

            let marks = parameters(command, directory).with_changes_marked(earlier).map(
                |(mut all, replaced)| {
                    let lines = all.rows.iter_mut().flat_map(|row| row.lines_mut());
                    let marks = lines
                        .map(|line| line.text[line.emphasis.clone()].to_owned())
                        .collect::<String>();
                    format!("{} → {marks}", replaced.concat())
                },
            );
            assert_eq!(marks.as_deref(), expected, "{command} in {directory}");
        }
    }
}
