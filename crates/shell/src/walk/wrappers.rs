//! Finds the commands that a command runs.

use std::rc::Rc;

use super::deletions::{DIRECTORY_OPTIONS, Supplied};
use super::{Context, Walked, Walker};
use crate::ParseError;
use crate::rules::{
    self, Call, DATABASE, INTERPRETER, LOCAL, Language, REMOTE, RULES, SHELL, program_name,
};
use crate::syntax::{Text, Word};

/// Their value may be a program's name without being the command, as in `sudo -u git rm`.
const VALUE_OPTIONS: [&str; 17] = [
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
];
/// Their value is prose, a header or a search pattern.
const PROSE_OPTIONS: [&str; 14] = [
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
/// The options of `ssh` that take a value.
const SSH_VALUE_OPTIONS: &str = "BbcDEeFIiJLlmOoPpQRSWw";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wrapper {
    Local,
    Remote,
    Interpreter,
    Unknown,
}

impl Walker<'_> {
    pub(super) fn look_inside(
        &mut self,
        call: &Call,
        words: &[&Word],
        context: &Context,
    ) -> Walked {
        let (program, arguments) = (words[0], &words[1..]);
        self.run_generated(program, arguments, context)?;
        if call.matches(DATABASE) {
            self.code_of(Language::Query, arguments, context)?;
        }
        let interprets = call.matches(INTERPRETER);
        if interprets {
            self.code_of(Language::Interpreted, arguments, context)?;
        }
        match call.program.as_str() {
            "find" | "fd" => self.find(words, context),
            "ssh" | "autossh" => self.ssh(arguments, context),
            "eval" => self.joined(arguments, context),
            "trap" => {
                let action = arguments.iter().find(|word| !word.as_str().starts_with('-'));
                let context = Context { repeats: true, ..context.clone() };
                self.joined(action.map(std::slice::from_ref).unwrap_or_default(), &context)
            }
            _ if call.matches(SHELL) => self.shell(arguments, context),
            _ if call.matches(REMOTE) => self.search(Wrapper::Remote, call, arguments, context),
            _ if interprets => self.search(Wrapper::Interpreter, call, arguments, context),
            _ if call.matches(LOCAL) => self.search(Wrapper::Local, call, arguments, context),
            program if rules::is_known(program) => {
                self.secrets.trust_options(program, arguments);
                Ok(())
            }
            // In prose, "never run rm" is no command.
            _ if context.guessed => Ok(()),
            _ => self.search(Wrapper::Unknown, call, arguments, context),
        }
    }

    /// Follows a program that the line has itself put into a variable or a file.
    fn run_generated(&mut self, program: &Word, arguments: &[&Word], context: &Context) -> Walked {
        for input in self.expansions(program, 1)?.iter().filter(|input| !input.is_file_name) {
            let rest = arguments.iter().map(|word| &word.text);
            let command = Text::join([&*input.text].into_iter().chain(rest));
            // A variable that is set from itself leads nowhere.
            if input.text.is_literal() || !input.text.as_str().contains(program.as_str()) {
                self.possible_script(&command, &context.including(&input.span))?;
            }
        }
        let name = program_name(program.as_str());
        // Taken out while it runs, because a script may call itself.
        let Some(content) = self.files.remove(&name) else { return Ok(()) };
        let first_line = content.first().and_then(|input| input.text.as_str().lines().next());
        let is_shell = match first_line.filter(|line| line.starts_with("#!")) {
            Some(shebang) => shebang.contains("sh"),
            None => name.rsplit_once('.').is_none_or(|(_, extension)| extension.ends_with("sh")),
        };
        if is_shell {
            self.scripts(&content, context)?;
        } else {
            for input in &content {
                self.code(Language::Interpreted, &input.text, &context.including(&input.span))?;
            }
        }
        self.files.entry(name).or_default().extend(content);
        Ok(())
    }

    /// Runs the words as one script.
    fn joined(&mut self, words: &[&Word], context: &Context) -> Walked {
        self.script(&Text::join(words.iter().map(|word| &word.text)), context)?;
        // The script cannot see into a substitution that the outer shell has already run.
        for word in words.iter().filter(|word| !word.substitutions.is_empty()) {
            let printed = self.expansions(word, 1)?;
            for input in printed.iter().filter(|input| !input.is_file_name) {
                self.possible_script(&input.text, &context.including(&input.span))?;
            }
        }
        Ok(())
    }

    fn shell(&mut self, arguments: &[&Word], context: &Context) -> Walked {
        let (mut letters, mut at) = (String::new(), 0);
        while let Some(option) = arguments.get(at).map(|word| word.as_str()) {
            if !option.starts_with(['-', '+']) {
                break;
            }
            let is_short = !option.starts_with("--");
            letters += if is_short && option.starts_with('-') { option } else { "" };
            let has_value = is_short && option.ends_with(['o', 'O']) || option.ends_with("file");
            at += if has_value { 2 } else { 1 };
        }
        let operands = arguments.get(at..).unwrap_or_default();
        match operands.split_first() {
            // `bash -n` only checks the syntax.
            _ if letters == "-n" && at == 1 => Ok(()),
            Some((script, parameters)) if letters.contains('c') => {
                self.joined(&[script], context)?;
                if script.as_str().contains("$@") {
                    self.run(parameters.get(1..).unwrap_or_default(), &context.deeper()?)?;
                }
                Ok(())
            }
            Some((file, _)) if !letters.contains('s') && file.as_str() != "/dev/stdin" => {
                let name = program_name(file.as_str());
                if let Some(content) = self.files.remove(&name) {
                    self.scripts(&content, context)?;
                }
                self.run(operands, &context.deeper()?)
            }
            _ => self.scripts(&context.stdin, context),
        }
    }

    fn ssh(&mut self, arguments: &[&Word], context: &Context) -> Walked {
        self.analysis.changes_directory = true;
        let context = Context { elsewhere: true, ..context.clone() };
        let (mut at, mut has_host) = (0, false);
        while let Some(word) = arguments.get(at).map(|word| word.as_str()) {
            if word.starts_with('-') {
                let value_at = word.find(|letter| SSH_VALUE_OPTIONS.contains(letter));
                at += usize::from(value_at == Some(word.len() - 1));
            } else if has_host {
                break;
            } else {
                // `ssh $OPTIONS host`
                has_host = arguments[at].text.is_literal() || !word.to_lowercase().contains("opt");
            }
            at += 1;
        }
        match arguments.get(at..).unwrap_or_default() {
            [] => self.scripts(&context.stdin, &context),
            command => self.joined(command, &context),
        }
    }

    fn find(&mut self, words: &[&Word], context: &Context) -> Walked {
        const ACTIONS: [&str; 8] =
            ["-exec", "-execdir", "-ok", "-okdir", "-x", "-X", "--exec", "--exec-batch"];
        let mut context = context.deeper()?;
        let is_fd = program_name(words[0].as_str()) == "fd";
        context.supplied = if !is_fd && self.finds_disposable_files(words, &context)? {
            Supplied::DisposableInBraces
        } else {
            Supplied::Unknown
        };
        // `-execdir` runs in every directory that it finds.
        context.elsewhere |= words.iter().any(|word| word.as_str().ends_with("dir"))
            && context.supplied == Supplied::Unknown;
        for clause in words.split(|word| matches!(word.as_str(), ";" | "+")) {
            if let Some(at) = clause.iter().position(|word| ACTIONS.contains(&word.as_str())) {
                self.run(&clause[at + 1..], &context)?;
            }
        }
        Ok(())
    }

    /// Takes the first argument that names a known program for the command. That needs no list of
    /// each wrapper's options, and so works for unknown wrappers too.
    fn search(
        &mut self,
        wrapper: Wrapper,
        call: &Call,
        arguments: &[&Word],
        outer: &Context,
    ) -> Walked {
        let mut context = self.context_inside(wrapper, call, outer)?;
        // A remote wrapper first names a container or an image, such as `redis`.
        let mut awaits_target = wrapper == Wrapper::Remote;
        let mut after_subcommand = false;
        for (at, word) in arguments.iter().enumerate() {
            let text = word.as_str();
            let previous = at.checked_sub(1).map_or("", |at| arguments[at].as_str());
            let (option, attached) = text.split_once('=').unwrap_or((text, ""));
            if DIRECTORY_OPTIONS.contains(&option)
                || option == "-D"
                || option == "-i" && call.program == "sudo"
            {
                self.analysis.changes_directory = true;
                let next = arguments.get(at + 1).map_or("", |word| word.as_str());
                let directory = if attached.is_empty() { next } else { attached };
                context.elsewhere |= option == "-i" || !self.is_in_project(directory);
            }
            let sets_variable = word.assignment().is_some()
                && match call.program.as_str() {
                    "env" | "sudo" | "cross-env" => !previous.starts_with('-') || previous == "-i",
                    _ => wrapper == Wrapper::Remote && matches!(previous, "-e" | "--env"),
                };
            if sets_variable {
                self.secrets.trust(word);
            } else if text.contains([' ', '\t', '\n', ';', '|', '&']) && !is_substitution(word) {
                let is_prose = PROSE_OPTIONS.contains(&previous) || PROSE_OPTIONS.contains(&option);
                if wrapper != Wrapper::Interpreter && !is_prose {
                    self.search_argument(wrapper, word, &context)?;
                }
            } else if !text.starts_with('-') && word.assignment().is_none() {
                let is_value = VALUE_OPTIONS.contains(&previous);
                let is_target = awaits_target && after_subcommand && !is_value;
                awaits_target &= !is_target || previous.starts_with('-');
                let is_subcommand = !after_subcommand && wrapper == Wrapper::Remote;
                after_subcommand |= matches!(text, "exec" | "run" | "ssh" | "debug" | "rsh");
                if self.is_program(word, wrapper) {
                    self.run(&arguments[at..], &context)?;
                    // A word such as `exec` or `test` may be the wrapper's own subcommand.
                    let is_own = is_subcommand || wrapper == Wrapper::Unknown && text == "test";
                    if !is_value && !is_target && !is_own && word.text.is_literal() {
                        return Ok(());
                    }
                }
            }
        }
        for rule in RULES.iter().filter(|rule| call.matches_as_unknown(rule.commands)) {
            self.report(rule, outer);
        }
        if wrapper == Wrapper::Remote || matches!(call.program.as_str(), "sudo" | "su" | "at") {
            for input in outer.stdin.iter().filter(|input| !input.is_file_name) {
                let context = Context { stdin: Rc::default(), ..context.including(&input.span) };
                self.possible_script(&input.text, &context)?;
            }
        }
        Ok(())
    }

    fn context_inside(
        &mut self,
        wrapper: Wrapper,
        call: &Call,
        outer: &Context,
    ) -> Result<Context, ParseError> {
        let mut context = outer.deeper()?;
        self.analysis.changes_directory |= wrapper == Wrapper::Remote;
        context.elsewhere |=
            matches!(wrapper, Wrapper::Remote | Wrapper::Unknown) || call.program == "su";
        if matches!(call.program.as_str(), "xargs" | "parallel") {
            context.supplied = match context.supplied {
                Supplied::DisposableOnStdin => Supplied::DisposableArguments,
                _ => Supplied::Unknown,
            };
        }
        Ok(context)
    }

    fn is_program(&self, word: &Word, wrapper: Wrapper) -> bool {
        let name = program_name(word.as_str());
        // These are far more often a directory or a subcommand.
        let is_ambiguous = matches!(name.as_str(), "." | "env" | "test" | "local" | "info" | "set")
            && (wrapper == Wrapper::Unknown || name == "." || word.as_str().contains('/'));
        if wrapper == Wrapper::Unknown {
            // It may only read a script, as a linter does.
            rules::is_named(&name) && !is_ambiguous
                || word.as_str().starts_with("./") && self.files.contains_key(&name)
        } else {
            rules::is_known(&name) && !is_ambiguous
                || self.files.contains_key(&name)
                || wrapper == Wrapper::Local
                    && word.as_str().starts_with('$')
                    && self.variables.contains_key(word.as_str().trim_matches(['$', '{', '}']))
        }
    }

    /// Reads an argument such as `"cd app && make"` or `--command="make"` as a script.
    fn search_argument(&mut self, wrapper: Wrapper, word: &Word, context: &Context) -> Walked {
        let text = word.as_str();
        let context = Context { guessed: wrapper == Wrapper::Unknown, ..context.clone() };
        let start = match text.split_once('=') {
            Some((option, _)) if option.starts_with('-') && !option.contains(' ') => {
                option.len() + 1
            }
            _ => 0,
        };
        self.possible_script(&word.text.slice(start..text.len()), &context)?;
        // `commands=["rm -rf data"]`
        if text.contains("[\"") {
            for string in rules::Code::new(text).strings {
                self.possible_script(&word.text.slice(string), &context)?;
            }
        }
        Ok(())
    }
}

fn is_substitution(word: &Word) -> bool {
    (0..word.text.len()).all(|at| word.text.is_expanded(at))
}
