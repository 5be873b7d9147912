//! Decides whether `find` selects only disposable files.

use super::{Context, WORD_COST, Walker, deletions::Supplied};
use crate::{
    ParseError,
    rules::{paths::is_irreplaceable, program_name},
    syntax::Word,
};

impl Walker<'_, '_> {
    /// Whether `find … -print0 | xargs -0 …` passes only disposable paths. Without `-print0`, a
    /// name with a space becomes several others.
    pub(super) fn lists_disposable_files(
        &mut self,
        find: &[&Word],
        xargs: &[&Word],
    ) -> Result<bool, ParseError> {
        if !has_program(xargs, "xargs") || !has_program(find, "find") {
            return Ok(false);
        }

        // Other actions and options print or read other paths.
        let printing_actions = find.iter().map(|word| word.as_str()).filter(|word| {
            ["-print", "-fprint", "-exec", "-ok", "-ls"]
                .iter()
                .any(|action| word.starts_with(action))
        });
        let arguments = xargs[1..].iter().map(|word| word.as_str());
        let options: Vec<_> = arguments.take_while(|word| word.starts_with('-')).collect();
        Ok(printing_actions.eq(["-print0"])
            && matches!(options[..], ["-0" | "-0r" | "-r0"] | ["-0", "-r"] | ["-r", "-0"])
            && self.finds_disposable_files(find, &Context::default())?)
    }

    /// Whether the directories or patterns of `find` select only disposable files.
    pub(super) fn finds_disposable_files(
        &mut self,
        words: &[&Word],
        context: &Context,
    ) -> Result<bool, ParseError> {
        let arguments: Vec<&str> = words[1..].iter().map(|word| word.as_str()).collect();
        let root_count =
            arguments.iter().take_while(|word| !word.starts_with(['-', '(', '!'])).count();
        let (roots, expression) = arguments.split_at(root_count);

        let is_plain = words.iter().all(|word| word.text.is_literal())
            && !expression.iter().any(|word| matches!(*word, "-follow" | "-files0-from" | ","));
        if context.elsewhere
            || context.supplied == Supplied::Unknown
            || roots.is_empty()
            || !is_plain
        {
            return Ok(false);
        }
        if expression == ["-type", "d", "-empty", "-delete"] {
            return Ok(true);
        }

        let names = required_names(expression);
        let longest = arguments.iter().map(|word| word.len()).max().unwrap_or(0);
        self.spend(roots.len() * (names.len() + 1) * (WORD_COST + longest))?;
        if roots.iter().chain(&names).any(|name| is_irreplaceable(name)) {
            return Ok(false);
        }

        for root in roots {
            let mut by_name = !names.is_empty();
            for name in &names {
                by_name = by_name && self.is_disposable_path(&format!("{root}/{name}"))?;
            }
            if !(by_name || self.is_disposable_path(root)?)
                || *root != "." && self.was_filled(root)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn has_program(command: &[&Word], program: &str) -> bool {
    command.first().is_some_and(|word| program_name(word.as_str()) == program)
}

/// `find` acts only on files with one of these names. Empty if it may act on others.
fn required_names<'a>(expression: &[&'a str]) -> Vec<&'a str> {
    const ACTIONS: [&str; 6] = ["-delete", "-exec", "-execdir", "-ok", "-okdir", "-print0"];
    let first_action = expression.iter().take_while(|word| !ACTIONS.contains(word)).count();
    let (tests, actions) = expression.split_at(first_action);

    // Every alternative must have a name, and no group may be negated.
    let is_certain = !actions.iter().any(|word| matches!(*word, "-o" | "-or"))
        && tests.iter().enumerate().all(|(at, test)| match *test {
            "-o" | "-or" => at >= 2 && is_name_test(tests, at - 2) && is_name_test(tests, at + 1),
            "(" => !is_negated(tests, at),
            _ => true,
        });
    if !is_certain {
        return Vec::new();
    }

    (1..tests.len()).filter(|at| is_name_test(tests, at - 1)).map(|at| tests[at]).collect()
}

fn is_name_test(tests: &[&str], at: usize) -> bool {
    matches!(tests.get(at), Some(&("-name" | "-iname"))) && !is_negated(tests, at)
}

fn is_negated(tests: &[&str], at: usize) -> bool {
    at > 0 && matches!(tests[at - 1], "!" | "-not")
}
