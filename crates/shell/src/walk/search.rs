//! Searches a wrapper's arguments for the command that it runs.
//!
//! The first argument that names a known program is taken for the command. That needs no list of
//! each wrapper's options, and so works for unknown wrappers too. Where the name may be something
//! else, such as a user or a container, the search continues after it.

use std::rc::Rc;

use super::{
    Context, Walked, Walker, deletions::Supplied, directories::DIRECTORY_OPTIONS, environment,
};
use crate::{
    ParseError,
    rules::{self, Call, Code, Language, NOUNS, any_glob, is_destructive_script, program_name},
    syntax::{Text, Word, expanded_names},
};

/// Their value may be a program's name without being the command, as in `sudo -u git rm`.
const VALUE_OPTIONS: &[&str] = &[
    "-u",
    "-g",
    "-n",
    "-c",
    "-p",
    "-w",
    "-f",
    "-a",
    "--user",
    "--name",
    "--namespace",
    "--container",
    "--context",
    "--package",
    "--with",
    "--from",
    "--filter",
    "--network",
];
/// Their value is prose, a header or a search pattern.
const PROSE_OPTIONS: &[&str] = &[
    "-H",
    "--header",
    "-m",
    "-k",
    "--message",
    "--title",
    "--body",
    "--description",
    "--comment",
    "--reason",
    "--text",
    "--prompt",
    "--grep",
    "--pattern",
];
/// A container or an image, such as `redis`, follows these.
const REMOTE_SUBCOMMANDS: &[&str] = &["exec", "run", "ssh", "debug", "rsh"];
/// Options of those that take no value.
const REMOTE_FLAGS: &[&str] = &["-i", "-t", "-it", "-ti", "-T", "-d", "--rm"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wrapper {
    Local,
    Remote,
    Interpreter,
    Unknown,
}

impl Walker<'_, '_> {
    pub(super) fn search(
        &mut self,
        wrapper: Wrapper,
        call: &Call,
        words: &[&Word],
        outer: &Context,
    ) -> Walked {
        let arguments = &words[1..];
        let program = call.program.as_str();
        let mut context = wrapped_context(wrapper, program, words[0], outer)?;
        self.analysis.changes_directory |= wrapper == Wrapper::Remote;

        // Until the container's name has passed, a program's name may be anything.
        let mut before_target = wrapper == Wrapper::Remote;
        let mut after_subcommand = false;
        for (at, word) in arguments.iter().enumerate() {
            let text = word.as_str();
            let previous = arguments[..at].last().map_or("", |word| word.as_str());
            let next = arguments.get(at + 1).map_or("", |word| word.as_str());
            // `words` starts with the wrapper, so this is the word before `word`.
            context.has_own_variables |= environment::is_set_by_wrapper(words[at]);
            if let Some(directory) = directory_option(program, text, next) {
                self.analysis.changes_directory = true;
                if !context.elsewhere {
                    self.change_directory(Some(directory), false)?;
                }
            }

            if word.assignment().is_some() && takes_variable(wrapper, program, previous) {
                if !context.may_be_other_code {
                    self.secrets.note_assignment(word);
                }
            } else if has_several_words(word) {
                let option = text.split('=').next().unwrap_or(text);
                let is_prose = PROSE_OPTIONS.contains(&previous) || PROSE_OPTIONS.contains(&option);
                if wrapper != Wrapper::Interpreter && !is_prose {
                    self.search_argument(wrapper, word, &context)?;
                }
            } else if text == "--" {
                before_target = false;
            } else if !text.starts_with('-') && word.assignment().is_none() {
                if self.is_program(word, wrapper) {
                    self.run(&arguments[at..], &context)?;
                    // `kn service delete` does not run `service`, but `sudo service` does.
                    let may_be_noun = any_glob(&NOUNS, text)
                        && previous != "--"
                        && (at > 0 || wrapper != Wrapper::Local);
                    if !before_target
                        && !may_be_noun
                        && !VALUE_OPTIONS.contains(&previous)
                        && word.text.is_literal()
                    {
                        if wrapper != Wrapper::Remote {
                            let own_part = self.call(&words[..=at], outer)?;
                            self.apply_verbs(&own_part, outer);
                        }
                        return self.run_after_dashes(&arguments[at..], wrapper, &context);
                    }
                } else if self.rules.adds_program(&program_name(text)) {
                    let inner = self.call(&arguments[at..], &context)?;
                    let context = self.with_exceptions(&inner, &arguments[at..], &context);
                    self.apply_own_rules(&inner, &arguments[at..], &context)?;
                }
                let may_be_value = previous.starts_with('-')
                    && !previous.contains('=')
                    && !REMOTE_FLAGS.contains(&previous);
                before_target &= !after_subcommand || may_be_value;
                after_subcommand |= REMOTE_SUBCOMMANDS.contains(&text);
            }
        }

        self.run_without_command(wrapper, call, outer, &context)
    }

    /// Applies the rules to the wrapper itself, if no argument is certain to be its command.
    fn run_without_command(
        &mut self,
        wrapper: Wrapper,
        call: &Call,
        outer: &Context,
        inner: &Context,
    ) -> Walked {
        for rule in self.rules.iter() {
            if let Some(pattern) = call.find_generic(&rule.commands) {
                self.report(rule, call.words_of(pattern), outer);
            }
        }
        self.apply_verbs(call, outer);

        // Without a command, these start a shell.
        if wrapper == Wrapper::Remote || matches!(call.program.as_str(), "sudo" | "su" | "at") {
            for input in outer.stdin.iter().filter(|input| !input.is_file_name) {
                let context = Context { stdin: Rc::default(), ..inner.including(&input.span) };
                self.possible_script(&input.text, &context)?;
            }
        }
        Ok(())
    }

    /// Walks the command after `--`. In `mise exec terraform -- terraform destroy`, the first name
    /// is not the command.
    fn run_after_dashes(&mut self, words: &[&Word], wrapper: Wrapper, context: &Context) -> Walked {
        match words {
            [_, dashes, command, ..]
                if dashes.as_str() == "--" && self.is_program(command, wrapper) =>
            {
                self.run(&words[2..], context)
            }
            _ => Ok(()),
        }
    }

    fn is_program(&self, word: &Word, wrapper: Wrapper) -> bool {
        let text = word.as_str();
        let name = program_name(word.as_str());
        // These are far more often a directory or a subcommand.
        let is_ambiguous = matches!(name.as_str(), "." | "env" | "test" | "local" | "info" | "set")
            && (wrapper == Wrapper::Unknown || name == "." || text.contains('/'));
        if is_ambiguous {
            false
        } else if wrapper == Wrapper::Unknown {
            // It may only read a script, as a linter does.
            rules::is_named(&name) || text.starts_with("./") && self.is_written_script(word)
        } else {
            rules::is_known(&name)
                || is_destructive_script(text)
                || self.is_written_script(word)
                || word.default_words().first().is_some_and(|first| rules::is_named(first.as_str()))
                || wrapper == Wrapper::Local
                    && text.starts_with('$')
                    && expanded_names(text).any(|name| self.variables.contains_key(name))
        }
    }

    /// Checks SQL that starts a value in a request, as in `{"query":"DROP TABLE t"}`.
    pub(super) fn embedded_query(&mut self, source: &Text, context: &Context) -> Walked {
        let text = source.as_str();
        self.spend(text.len())?;
        let values = text.match_indices(['"', '=']).map(|(at, _)| at + 1);
        match [0].into_iter().chain(values).find(|&at| starts_query(&text[at..])) {
            Some(start) => self.code(Language::Query, &source.slice(start..text.len()), context),
            None => Ok(()),
        }
    }

    /// Reads an argument such as `"cd app && make"` or `--command="make"` as a script.
    fn search_argument(&mut self, wrapper: Wrapper, word: &Word, context: &Context) -> Walked {
        let context = Context { guessed: wrapper == Wrapper::Unknown, ..context.clone() };
        let start = match word.as_str().split_once('=') {
            Some((option, _)) if option.starts_with('-') && !option.contains(' ') => {
                option.len() + 1
            }
            _ => 0,
        };
        let argument = word.text.slice(start..word.text.len());
        let text = argument.as_str();

        if starts_query(text) {
            return self.code(Language::Query, &argument, &context);
        }
        self.possible_script(&argument, &context)?;
        // `commands=["rm -rf data"]`
        if text.contains("[\"") {
            for string in Code::new(text).strings {
                self.possible_script(&argument.slice(string), &context)?;
            }
        }
        Ok(())
    }
}

/// What a command inherits from its wrapper, whatever the wrapper's arguments are.
fn wrapped_context(
    wrapper: Wrapper,
    program: &str,
    first_word: &Word,
    outer: &Context,
) -> Result<Context, ParseError> {
    let mut context = outer.deeper()?;
    context.elsewhere |= wrapper != Wrapper::Local || matches!(program, "su" | "runuser");
    context.has_own_variables |= environment::is_set_by_wrapper(first_word);
    if matches!(program, "xargs" | "parallel") {
        context.supplied = match context.supplied {
            Supplied::DisposableOnStdin => Supplied::DisposableArguments,
            _ => Supplied::Unknown,
        };
    }
    Ok(context)
}

/// Only capitals tell SQL from prose.
fn starts_query(text: &str) -> bool {
    ["DROP ", "TRUNCATE ", "DELETE ", "UPDATE ", "ALTER "].iter().any(|verb| text.starts_with(verb))
}

/// The directory in which `option` makes the wrapper run its command.
fn directory_option<'a>(program: &str, option: &'a str, next: &'a str) -> Option<&'a str> {
    let (name, value) = option.split_once('=').unwrap_or((option, next));
    match (program, name) {
        ("sudo", "-i" | "-iu" | "--login") => Some("~"),
        ("sudo", "-D") => Some(value),
        _ if DIRECTORY_OPTIONS.contains(&name) => Some(value),
        _ => option.strip_prefix("-C"),
    }
}

/// Whether `NAME=value` after `previous` sets a variable. After `env -S`, it starts a command.
fn takes_variable(wrapper: Wrapper, program: &str, previous: &str) -> bool {
    match program {
        "env" | "sudo" | "cross-env" => {
            !previous.starts_with('-') || matches!(previous, "-i" | "-E")
        }
        _ => wrapper == Wrapper::Remote && matches!(previous, "-e" | "--env"),
    }
}

fn has_several_words(word: &Word) -> bool {
    let mut bytes = word.as_str().bytes().enumerate();
    bytes.any(|(at, byte)| b" \t\n;|&".contains(&byte) && !word.text.is_expanded(at))
}
