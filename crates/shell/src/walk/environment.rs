//! Recognises the ways in which a line sets a command's environment. A variable can point any
//! command at production, so no exception applies then.

use crate::{
    rules::{ENVIRONMENT_COMMANDS, ENVIRONMENT_WRAPPERS, any_glob, program_name},
    syntax::{Command, Word},
};

/// Whether the commands after this one may see other variables, whatever its program is.
pub(super) fn is_set_by_syntax(command: &Command) -> bool {
    let redirected = command.redirects.iter().map(|(_, word)| word);
    // Even a plain assignment changes a variable that was exported before.
    command.words.is_empty() && !command.assignments.is_empty()
        || command.words.iter().chain(redirected).any(|word| may_assign(word.as_str()))
}

/// `${NAME:=value}`, or `cp .env.eu .env`.
fn may_assign(text: &str) -> bool {
    text.split_once("${").is_some_and(|(_, rest)| rest.contains('='))
        || any_glob(&[".env*", "*.env"], &program_name(text))
}

/// Whether a program may change the variables of the shell that runs it.
pub(super) fn is_set_by_program(program: &Word, arguments: &[&Word]) -> bool {
    !program.text.is_literal()
        || any_glob(&ENVIRONMENT_COMMANDS, program.as_str())
        || program.as_str() == "printf" && arguments.iter().any(|word| word.as_str() == "-v")
}

/// Whether a wrapper's name or argument sets variables for the command that follows it.
pub(super) fn is_set_by_wrapper(word: &Word) -> bool {
    word.assignment().is_some()
        || word.as_str().starts_with("--env")
        || any_glob(&ENVIRONMENT_WRAPPERS, &program_name(word.as_str()))
}
