//! Finds the commands that a command runs.

use super::{Context, Walked, Walker, deletions::Supplied, search::Wrapper};
use crate::{
    rules::{
        self, Call, DATABASE, HTTP, INTERPRETER, LOCAL, Language, REMOTE, SHELL, TEXT, program_name,
    },
    syntax::{Text, Word},
};

/// The options of `ssh` that take a value.
const SSH_VALUE_OPTIONS: &str = "BbcDEeFIiJLlmOoPpQRSWw";

/// Splits the arguments of `approvalctl` into its own and the commands that it may run: the one
/// after `--`, and any known command after a word that the shell could expand to `--`. The rules
/// apply to those commands, because the agent can choose an action that needs no approval.
fn split_gated_commands<'a, 'w>(
    program: &str,
    arguments: &'a [&'w Word],
) -> (&'a [&'w Word], Vec<&'a [&'w Word]>) {
    let subcommand = match (program, arguments) {
        ("approvalctl", [first, ..]) if !matches!(first.as_str(), "require" | "hook") => first,
        _ => return (arguments, Vec::new()),
    };
    let dashes = arguments.iter().position(|word| word.as_str() == "--");
    let own = &arguments[..dashes.unwrap_or(arguments.len())];

    let may_run = matches!(subcommand.as_str(), "run" | "mcp") || may_expand(subcommand);
    let after_expansions = (1..own.len()).filter(|&at| {
        may_run && may_expand(own[at - 1]) && rules::is_named(&program_name(own[at].as_str()))
    });
    let after_dashes = dashes.map(|at| at + 1).filter(|&at| at < arguments.len());
    (own, after_expansions.chain(after_dashes).map(|at| &arguments[at..]).collect())
}

fn may_expand(word: &Word) -> bool {
    !word.text.is_literal() || word.as_str().contains('{')
}

impl Walker<'_, '_> {
    pub(super) fn look_inside(
        &mut self,
        call: &Call,
        words: &[&Word],
        context: &Context,
    ) -> Walked {
        let program = words[0];
        let arguments = &words[1..];
        self.run_generated(program, arguments, context)?;

        if call.matches(&DATABASE) {
            self.code_of(Language::Query, arguments, context)?;
        }
        if call.matches(&HTTP) {
            arguments.iter().try_for_each(|word| self.embedded_query(&word.text, context))?;
            for input in context.stdin.iter() {
                self.embedded_query(&input.text, &context.including(&input.span))?;
            }
        }
        let interprets = call.matches(&INTERPRETER);
        if interprets {
            self.code_of(Language::Interpreted, arguments, context)?;
        }

        match call.program.as_str() {
            "find" | "fd" => self.find(words, context),
            "ssh" | "autossh" => self.ssh(arguments, context),
            "node" if arguments.first().is_some_and(|first| first.as_str() == "--check") => Ok(()),
            "eval" => self.joined(arguments, context),
            "trap" => {
                let action = arguments.iter().find(|word| !word.as_str().starts_with('-'));
                let context = Context { repeats: true, ..context.clone() };
                self.joined(action.map(std::slice::from_ref).unwrap_or_default(), &context)
            }
            _ if call.matches(&SHELL) => self.shell(arguments, context),
            _ if call.matches(&REMOTE) => self.search(Wrapper::Remote, call, words, context),
            _ if interprets => self.search(Wrapper::Interpreter, call, words, context),
            _ if call.matches(&LOCAL) => self.search(Wrapper::Local, call, words, context),
            program if rules::is_known(program) => {
                let (arguments, commands) = split_gated_commands(program, arguments);
                for command in commands {
                    self.run(command, &context.deeper()?)?;
                }
                if !context.may_be_other_code {
                    self.secrets.note_settings(program, arguments);
                    self.secrets.visit_client(program, arguments, context.depth);
                }
                if !call.matches(&TEXT) {
                    self.apply_verbs(call, context);
                }
                Ok(())
            }
            // In prose, "never run rm" is no command.
            _ if context.guessed && !rules::is_destructive_script(program.as_str()) => Ok(()),
            _ => self.search(Wrapper::Unknown, call, words, context),
        }
    }

    /// Follows a program that the line has itself put into a variable, its default or a file.
    fn run_generated(&mut self, program: &Word, arguments: &[&Word], context: &Context) -> Walked {
        let default = program.default_words();
        if !default.is_empty() {
            let words: Vec<&Word> = default.iter().chain(arguments.iter().copied()).collect();
            self.run(&words, &context.deeper()?)?;
        }

        for input in self.expansions(program, 1)?.iter().filter(|input| !input.is_file_name) {
            // A variable that is set from itself leads nowhere.
            if input.text.is_literal() || !input.text.as_str().contains(program.as_str()) {
                let rest = arguments.iter().map(|word| &word.text);
                let command = Text::join([&*input.text].into_iter().chain(rest));
                self.possible_script(&command, &context.including(&input.span))?;
            }
        }

        if self.is_written_script(program) {
            self.run_written_script(program, context)?;
        }
        Ok(())
    }

    fn run_written_script(&mut self, program: &Word, context: &Context) -> Walked {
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

    /// A bare name such as `test` is a program on the path, whatever files the line writes.
    pub(super) fn is_written_script(&self, word: &Word) -> bool {
        word.as_str().contains(['/', '.']) && self.files.contains_key(&program_name(word.as_str()))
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
        let mut letters = String::new();
        let mut at = 0;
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

        let mut at = 0;
        let mut has_host = false;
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
}
