//! Follows text to the program that runs it: through pipes, here-documents, variables and files.

use std::{ops::Range, rc::Rc};

use super::{Context, WORD_COST, Walked, Walker, deletions::Supplied};
use crate::{
    ParseError,
    rules::{Code, Language, OTHER_DELETE, PRODUCTION, find_glob, literal_words, program_name},
    syntax::{Command, Redirect, Text, Word, expanded_names},
};

/// Code follows these.
const CODE_OPTIONS: [&str; 8] = ["-c", "-e", "-E", "-p", "-r", "--eval", "eval", "runner"];

/// With one of these, a client can leave the database that its arguments name.
const RECONNECTIONS: [&str; 7] = ["attach", "-init", ".open", ".read", "\\c", "connect", "use "];

/// Text that a command may receive.
#[derive(Clone)]
pub(super) struct Input {
    pub(super) text: Rc<Text>,
    /// Where the line produces it.
    pub(super) span: Range<usize>,
    /// The name of a file whose content is unknown.
    pub(super) is_file_name: bool,
}

impl Input {
    fn new(text: Text) -> Self {
        Self { span: text.span(), text: Rc::new(text), is_file_name: false }
    }

    fn lowercase(&self) -> String {
        self.text.as_str().to_ascii_lowercase()
    }

    fn may_reconnect(&self) -> bool {
        let text = self.lowercase();
        RECONNECTIONS.iter().any(|word| text.contains(word))
    }
}

impl Walker<'_, '_> {
    pub(super) fn assign(&mut self, word: &Word) {
        if let Some((name, value)) = word.assignment() {
            let input = Input { span: word.text.span(), ..Input::new(value) };
            self.variables.entry(name.to_owned()).or_default().push(input);
        }
    }

    fn collect(&mut self, inputs: Vec<Input>, into: &mut Vec<Input>) -> Walked {
        self.spend(inputs.iter().map(|input| WORD_COST + input.text.len() / 16).sum())?;
        into.extend(inputs);
        Ok(())
    }

    /// What the line has written to the file that `word` names.
    pub(super) fn written_to(&self, word: &Word) -> Vec<Input> {
        let path = word.as_str().rsplit('=').next().unwrap_or_default();
        self.files.get(&program_name(path)).cloned().unwrap_or_default()
    }

    /// What the variables and substitutions in `word` are known to produce.
    pub(super) fn expansions(
        &mut self,
        word: &Word,
        depth: usize,
    ) -> Result<Vec<Input>, ParseError> {
        let mut inputs = Vec::new();
        for name in expanded_names(word.as_str()) {
            self.collect(self.variables.get(name).cloned().unwrap_or_default(), &mut inputs)?;
        }
        if depth == 0 {
            return Ok(inputs);
        }

        for source in &word.substitutions {
            let script = self.parse(source)?;
            for command in script.commands(source)? {
                self.output(&command, depth - 1, &mut inputs)?;
            }
        }
        Ok(inputs)
    }

    fn file(&mut self, word: &Word, depth: usize, inputs: &mut Vec<Input>) -> Walked {
        self.spend(word.text.len())?;
        inputs.push(Input { is_file_name: true, ..Input::new(word.text.clone()) });
        self.collect(self.written_to(word), inputs)?;

        let expansions = self.expansions(word, depth)?;
        if word.substitutions.len() == 1 {
            inputs.extend(expansions);
        }
        Ok(())
    }

    fn redirected(&mut self, command: &Command, depth: usize, inputs: &mut Vec<Input>) -> Walked {
        for (redirect, word) in &command.redirects {
            self.spend(1)?;
            match redirect {
                Redirect::Read => self.file(word, depth, inputs)?,
                Redirect::Document => {
                    self.spend(word.text.len())?;
                    inputs.push(Input::new(word.text.clone()));
                    inputs.extend(self.expansions(word, depth)?);
                }
                Redirect::Overwrite | Redirect::Append | Redirect::Other => {}
            }
        }
        Ok(())
    }

    /// Adds what `command` may print, as far as the line shows it.
    fn output(&mut self, command: &Command, depth: usize, inputs: &mut Vec<Input>) -> Walked {
        self.spend(WORD_COST + command.words.len())?;
        self.redirected(command, depth, inputs)?;
        let Some((program, arguments)) = command.words.split_first() else { return Ok(()) };
        let option_count =
            arguments.iter().take_while(|word| word.as_str().starts_with('-')).count();
        let operands = &arguments[option_count..];

        // A program such as `pg_dump` stands for the file that it would write.
        let dumper = command
            .words
            .iter()
            .find(|word| ["dump", "dumpall"].iter().any(|end| word.as_str().ends_with(end)));
        if let Some(word) = dumper {
            self.file(word, 0, inputs)?;
        }

        match program_name(program.as_str()).as_str() {
            program @ ("echo" | "yes" | "printf" | "which" | "command") => {
                let texts = operands.iter().map(|word| &word.text);
                // Each argument of `printf '%s\n'` is a line.
                let lines = if program == "printf" {
                    texts.cloned().collect()
                } else {
                    vec![Text::join(texts)]
                };
                for line in lines {
                    self.spend(WORD_COST + line.len())?;
                    inputs.push(Input::new(line.with_line_breaks()));
                }
                for word in operands {
                    inputs.extend(self.expansions(word, depth)?);
                }
            }
            // `sed 's/^/rm /'`
            "sed" => {
                if let Some(word) = operands.first() {
                    self.spend(word.text.len())?;
                    let mut slashes = word.as_str().match_indices('/').map(|(at, _)| at).skip(1);
                    if let (Some(start), Some(end)) = (slashes.next(), slashes.last()) {
                        inputs.push(Input::new(word.text.slice(start + 1..end)));
                    }
                }
            }
            // `awk '{print "rm " $1}'`, or a query that selects statements.
            "awk" | "jq" | "psql" | "mysql" | "sqlite3" => {
                for word in operands {
                    self.spend(word.text.len())?;
                    let strings = Code::new(word.as_str()).strings.into_iter();
                    inputs.extend(strings.map(|string| Input::new(word.text.slice(string))));
                }
            }
            "cat" | "pv" | "zcat" | "gunzip" | "gzip" | "bzcat" | "xzcat" | "zstd" | "zstdcat" => {
                operands.iter().try_for_each(|word| self.file(word, depth, inputs))?
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds the command's redirections and the earlier stages of its pipeline to `context`.
    pub(super) fn pipe_into(
        &mut self,
        command: &Command,
        earlier: &[Command],
        source: &Text,
        context: &mut Context,
    ) -> Walked {
        let mut inputs = Vec::new();
        self.collect(context.stdin.to_vec(), &mut inputs)?;
        self.redirected(command, 1, &mut inputs)?;

        let first = earlier.partition_point(|other| other.span.start < command.upstream.start);
        let end = earlier.partition_point(|other| other.span.start < command.upstream.end);
        let stages = &earlier[first..end];
        for stage in stages {
            let known = inputs.len();
            self.output(stage, 1, &mut inputs)?;
            let start = source.span_of(stage.span.clone()).start;
            for input in &mut inputs[known..] {
                input.span = start.min(input.span.start)..input.span.end;
            }
        }

        if let [find] = stages
            && command
                .redirects
                .iter()
                .all(|(r, _)| !matches!(r, Redirect::Read | Redirect::Document))
            && context.supplied == Supplied::Nothing
            && self.lists_disposable_files(&find.words, &command.words)?
        {
            context.supplied = Supplied::DisposableOnStdin;
        }
        context.stdin = Rc::new(inputs);
        Ok(())
    }

    pub(super) fn note_written_files(&mut self, command: &Command, context: &Context) -> Walked {
        let redirected = command
            .redirects
            .iter()
            .filter(|(redirect, _)| matches!(redirect, Redirect::Overwrite | Redirect::Append));
        let after_tee = command.words.iter().skip_while(|word| word.as_str() != "tee").skip(1);
        let files = redirected.map(|(_, file)| file).chain(after_tee);
        for file in
            files.filter(|file| !file.as_str().starts_with(['-']) && file.as_str() != "/dev/null")
        {
            let mut content = Vec::new();
            self.collect(context.stdin.to_vec(), &mut content)?;
            if command.words.first().is_some_and(|program| program.as_str() != "cat") {
                self.output(command, 1, &mut content)?;
            }
            content.retain(|input| !input.is_file_name);
            for input in &mut content {
                input.span = context.including(&input.span).span.unwrap_or_default();
            }
            self.files.entry(program_name(file.as_str())).or_default().extend(content);
        }
        Ok(())
    }

    /// Runs `inputs` as shell scripts.
    pub(super) fn scripts(&mut self, inputs: &[Input], context: &Context) -> Walked {
        inputs.iter().filter(|input| !input.is_file_name).try_for_each(|input| {
            let context = Context { stdin: Rc::default(), ..context.including(&input.span) };
            self.script(&input.text, &context)
        })
    }

    /// Checks all that a database client or an interpreter may run.
    pub(super) fn code_of(
        &mut self,
        language: Language,
        arguments: &[&Word],
        context: &Context,
    ) -> Walked {
        let inputs = self.code_inputs(arguments, context)?;

        let mut context = context.clone();
        if !context.excepted.is_empty() && inputs.iter().any(Input::may_reconnect) {
            context.excepted = Rc::default();
        }

        for input in &inputs {
            let context = context.including(&input.span);
            self.code(language, &input.text, &context)?;
            if input.is_file_name && language == Language::Query {
                self.feed_database(&input.lowercase(), arguments, &context)?;
            }
        }
        Ok(())
    }

    /// The standard input, the arguments, and what the line has put into their files and variables.
    fn code_inputs(
        &mut self,
        arguments: &[&Word],
        context: &Context,
    ) -> Result<Vec<Input>, ParseError> {
        let mut inputs = Vec::new();
        self.collect(context.stdin.to_vec(), &mut inputs)?;

        let mut previous = "";
        for word in arguments {
            if CODE_OPTIONS.contains(&previous) || word.as_str().starts_with("--eval=") {
                self.secrets.note_code(word);
            }
            let is_file_name =
                matches!(previous, "-f" | "--file") || word.as_str().starts_with("--file=");
            let is_env_file = previous == "--env-file" || word.as_str().starts_with("--env-file=");
            previous = word.as_str();

            // `mysql -e"DROP TABLE t"`
            let attached = ["-e", "-c", "-q", "-Q"].iter().any(|o| word.as_str().starts_with(o));
            let text = word.text.slice(if attached { 2 } else { 0 }..word.text.len());
            inputs.push(Input { is_file_name, ..Input::new(text) });
            if !is_env_file {
                self.collect(self.written_to(word), &mut inputs)?;
            }
            inputs.extend(self.expansions(word, 1)?);
        }
        Ok(inputs)
    }

    /// A file also counts as a dump if it is named after the database, or goes to production.
    fn feed_database(&mut self, file: &str, arguments: &[&Word], context: &Context) -> Walked {
        self.spend(arguments.len())?;
        let name = program_name(file);
        let is_dump = name.strip_suffix(".sql").is_some_and(|stem| {
            arguments.iter().any(|word| word.as_str() == stem)
                || PRODUCTION.iter().any(|&name| context.mentions.contains(name))
        });
        for rule in self.rules.iter() {
            let mut names = [file].into_iter().chain(is_dump.then_some("dump"));
            if let Some(glob) = names.find_map(|name| find_glob(&rule.inputs, name)) {
                self.report(rule, literal_words([glob]), context);
            }
        }
        Ok(())
    }

    pub(super) fn code(&mut self, language: Language, text: &Text, context: &Context) -> Walked {
        self.secrets.note_interpreted(text);
        let code = Code::new(text.as_str());
        self.spend(WORD_COST + text.len() + code.token_count() * WORD_COST / 2)?;

        let mut has_built_in_rule = false;
        for rule in self.rules.iter() {
            let phrases = if language == Language::Query { &rule.queries } else { &rule.code };
            if let Some(words) = code.find(phrases) {
                has_built_in_rule |= crate::rule(&rule.id).is_some();
                self.report(rule, words, context);
            }
        }
        if language == Language::Interpreted
            && !has_built_in_rule
            && let Some(verb) = code.destructive_call()
        {
            self.report_built_in(OTHER_DELETE, literal_words([verb]), context);
        }

        if code.runs_strings_as_queries(language) {
            for string in code.strings.iter().chain(&code.templates) {
                self.code(Language::Query, &text.slice(string.clone()), &context.deeper()?)?;
            }
        }

        if language == Language::Interpreted && code.runs_strings_as_commands() {
            let context =
                Context { guessed: true, elsewhere: true, stdin: Rc::default(), ..context.clone() };
            // `["git", "reset", "--hard"]` is one command.
            let lists = code.strings.chunk_by(|a, b| {
                text.as_str()[a.end..b.start].chars().all(|c| "'\", [".contains(c))
            });
            for list in lists {
                let strings: Vec<_> = list.iter().map(|one| text.slice(one.clone())).collect();
                self.possible_script(&Text::join(&strings), &context)?;
            }
        }
        Ok(())
    }
}
