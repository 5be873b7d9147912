//! Finds destructive verbs in the subcommands, the options and the name of any program.

use std::cell::LazyCell;

use super::{
    CACHE_CLEANUPS, LOOKUPS, RULES, STRONGEST, TAKE_NAMES, TASK_RUNNERS, TEST_SCRIPTS,
    VALUE_OPTIONS,
    glob::any_glob,
    is_known,
    names::{find_verb, in_script_name, in_subcommand, whole_word, words},
    paths::is_editable,
    pattern::{Call, CallOption, program_name},
};

/// Beyond this many operands, a word such as `reset` is more likely a name than a subcommand.
const MAX_SUBCOMMANDS: usize = 5;

impl Call<'_> {
    /// The entry in the list of verbs that this command uses. A word that a specific pattern
    /// names is left to that pattern, so its exceptions win, but only for that word.
    pub(crate) fn verb(&self) -> Option<&'static str> {
        if !is_known(&self.program)
            && let Some(verb) = in_script_name(&self.program)
        {
            return Some(verb);
        }

        // `make` runs each of its operands. For others, the words after a verb are its targets.
        let runs_each = any_glob(&TASK_RUNNERS, &self.program);
        // After `--`, the option goes to a script that may ignore it.
        let shows_help = self.surely_has("--help") && !self.may_have("--");
        if !runs_each && (self.runs_tests() || shows_help) {
            return None;
        }

        let named = LazyCell::new(|| self.named_words());
        let mut subcommands = 0;
        let mut expects_names = false;
        for (index, operand) in self.operands.iter().enumerate() {
            let word = operand.lowercase.as_str();
            let is_value = operand.may_be_value
                && (expects_names || any_glob(&VALUE_OPTIONS, operand.previous));
            let is_looked_up = self.operands[..index]
                .last()
                .is_some_and(|last| !last.may_be_value && any_glob(&LOOKUPS, &last.lowercase));
            if is_value || is_looked_up && !runs_each {
                continue;
            }

            // A bare `delete` counts anywhere.
            let verb = if expects_names {
                whole_word(&STRONGEST, word)
            } else {
                in_subcommand(operand.text)
            };
            match verb {
                Some(verb) if !any_glob(named.as_slice(), word) => return Some(verb),
                Some(_) if !runs_each => return None,
                _ => {}
            }

            if !operand.may_be_value && !runs_each {
                if word == "help" && subcommands == 0 {
                    return None;
                }
                subcommands += 1;
                expects_names |= subcommands == MAX_SUBCOMMANDS || any_glob(&TAKE_NAMES, word);
            }
        }

        self.options.iter().find_map(|option| {
            let verb = in_option(option)?;
            let long_form = format!("--{}", option.name.trim_start_matches('-'));
            if any_glob(named.as_slice(), &long_form) { None } else { Some(verb) }
        })
    }

    fn runs_tests(&self) -> bool {
        let script = self.operands.first().filter(|first| !first.may_be_value);
        any_glob(&TEST_SCRIPTS, &self.program)
            || script.is_some_and(|script| any_glob(&TEST_SCRIPTS, &program_name(script.text)))
    }

    /// The words of the built-in patterns that match this command, apart from their exceptions.
    fn named_words(&self) -> Vec<&'static str> {
        let patterns = RULES.iter().flat_map(|rule| rule.commands.iter());
        let similar = patterns.filter(|pattern| self.resembles(pattern));
        let terms = similar.flat_map(|pattern| pattern.terms.iter());
        let words = terms.flat_map(|term| term.alternatives.iter());
        words.map(AsRef::as_ref).filter(|word| *word != "*").collect()
    }
}

/// The verb in `--force-delete` or `--action=delete`.
fn in_option(option: &CallOption<'_>) -> Option<&'static str> {
    let name = option.name.trim_start_matches('-');
    let action = words(name).into_iter().find(|word| word != "force")?;
    match option.value {
        Some("false") => None,
        _ if any_glob(&CACHE_CLEANUPS, name) => None,
        Some(value) if name == "action" => whole_word(&STRONGEST, value),
        _ => find_verb(&STRONGEST, &action),
    }
}

/// Whether an argument looks like the path of a script, and has a verb in its name.
pub(crate) fn is_destructive_script(path: &str) -> bool {
    let name = program_name(path);
    let is_script = path.contains('/') && !name.contains('.') || is_editable(&name);
    is_script && !path.contains(':') && in_script_name(&name).is_some()
}
