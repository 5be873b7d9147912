//! Decides which secrets of a line can be masked without concealing anything that may run. The
//! crate `approval-secrets` finds them in the words.
//!
//! A value without spaces, quotes and operators is one word to any shell or interpreter, so it is
//! masked wherever it stands, except for SQL comment markers. Any other value could be code,
//! and is masked only where the walk knows that it is not: in an assignment, or in an option of a
//! known program.

mod documents;
mod saved_files;

use std::{collections::BTreeSet, ops::Range};

use approval_secrets::{
    Kind, Secret, commands, is_inert, reads_variables_indirectly, without_comment_markers,
};

use self::saved_files::SavedFiles;
use crate::syntax::{Text, Word, expanded_names, is_name_byte};

pub(crate) struct Candidate {
    value: Text,
    /// The name that makes it a secret. Empty if there is none.
    pub(crate) name: String,
    /// The variable or the setting that holds it. An option or a URL's password has none.
    pub(crate) variable: Option<String>,
    /// How deeply nested the script is whose word contains it.
    depth: usize,
    /// It has quotes of its own within its word, so it is a string in another language too.
    is_quoted: bool,
}

impl Candidate {
    fn new(text: &Text, secret: Secret<'_>, depth: usize) -> Self {
        Self {
            is_quoted: text.as_str()[..secret.range.start].ends_with(['"', '\'']),
            name: secret.name.to_owned(),
            variable: secret.variable().map(str::to_owned),
            value: text.slice(secret.range),
            depth,
        }
    }
}

/// What the walk learns about the secrets of a line. Ranges refer to the line.
#[derive(Default)]
pub(crate) struct Secrets {
    candidates: Vec<Candidate>,
    /// The values in here-documents that go to a file.
    saved: Vec<Candidate>,
    pub(crate) saved_files: SavedFiles,
    /// The spans that an interpreter or a database client may run, including such a file.
    interpreted: Vec<Range<usize>>,
    /// Each with its depth.
    scripts: Vec<(Range<usize>, usize)>,
    /// Words that surely set a variable.
    assignments: Vec<Range<usize>>,
    /// Options, URLs and headers that a known program does not run.
    settings: Vec<Range<usize>>,
    /// Code in another language, where `token=wipe` may call a function.
    code: Vec<Range<usize>>,
    visible: Vec<Range<usize>>,
    expanded: BTreeSet<String>,
    expands_indirectly: bool,
}

impl Secrets {
    pub(crate) fn enter_script(&mut self, source: &Text, depth: usize) {
        self.scripts.push((source.span(), depth));
        self.expands_indirectly |= reads_variables_indirectly(source.as_str());
        self.expanded.extend(expanded_names(source.as_str()).map(str::to_owned));
    }

    pub(crate) fn visit(&mut self, word: &Word, depth: usize) {
        for secret in commands::in_word(word.as_str()) {
            self.add(word, secret, depth);
        }
        self.visit_document(word, depth);
    }

    /// Visits text of any language.
    pub(crate) fn visit_document(&mut self, word: &Word, depth: usize) {
        for secret in commands::in_urls_and_headers(word.as_str()) {
            self.add(word, secret, depth);
        }
        for secret in commands::in_text(word.as_str()) {
            // If a shell parses the text again, a value after a space is a word of its own, and may
            // be a program or a host. SQL's passwords are the exception.
            let before = word.as_str()[..secret.range.start].trim_end_matches(['"', '\'']);
            let is_sql = secret.kind == Kind::Named && secret.name.is_empty();
            let is_own_word = before.ends_with(char::is_whitespace) && !is_sql;
            self.add(word, secret, if is_own_word { depth } else { usize::MAX });
        }
    }

    /// Visits the options of a complete command, with its wrappers.
    pub(crate) fn visit_command(&mut self, words: &[&Word], depth: usize) {
        let texts: Vec<&str> = words.iter().map(|word| word.as_str()).collect();
        for (index, secret) in [commands::in_mysql(&texts), commands::in_options(&texts)].concat() {
            self.add(words[index], secret, depth);
        }
    }

    /// Visits the arguments of a known program that runs no other.
    pub(crate) fn visit_client(&mut self, program: &str, arguments: &[&Word], depth: usize) {
        let texts = arguments.iter().map(|word| word.as_str());
        let texts: Vec<&str> = [program].into_iter().chain(texts).collect();
        for (index, secret) in commands::in_client(&texts) {
            self.add(arguments[index - 1], secret, depth);
        }
    }

    fn add(&mut self, word: &Word, secret: Secret<'_>, depth: usize) {
        let continues = word.text.is_expanded(secret.range.end);
        let candidate = Candidate::new(&word.text, secret, depth);
        if candidate.value.is_literal() && !continues {
            self.candidates.push(candidate);
        }
    }

    pub(crate) fn note_assignment(&mut self, word: &Word) {
        self.assignments.push(word.text.span());
    }

    /// Notes the arguments of a known program that runs no other.
    pub(crate) fn note_settings(&mut self, program: &str, arguments: &[&Word]) {
        let pushes = program == "git" && arguments.iter().any(|word| word.as_str() == "push");
        let mut previous = "";
        for word in arguments {
            let text = word.as_str();
            let is_setting = text.starts_with("--")
                || text.split_once("://").is_some_and(|(scheme, _)| is_scheme(scheme))
                || matches!(previous, "-H" | "--header");
            // What these print may be run later.
            let prints = matches!(program, "echo" | "printf" | "yes" | "sed" | "awk");
            // A label selector, a branch, or the name of the secret that is being changed.
            let names_target = matches!(previous, "-l" | "--selector")
                && word.assignment().is_some()
                || text.starts_with("--selector=")
                || pushes && word.assignment().is_some() && text.contains(':')
                || program == "gcloud" && text.starts_with("--secret=");

            if program == "alias" || names_target {
                self.keep_visible(word);
            } else if is_setting && !prints && !text.contains(char::is_control) {
                self.settings.push(word.text.span());
            }
            previous = text;
        }
    }

    pub(crate) fn note_code(&mut self, word: &Word) {
        self.code.push(word.text.span());
    }

    pub(crate) fn keep_visible(&mut self, word: &Word) {
        self.visible.push(word.text.span());
    }

    /// Each value comes after the candidate that it is a part of.
    pub(crate) fn maskable(
        &self,
        is_dangerous: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = (&Candidate, Text)> {
        let saved = self.saved.iter().filter(|candidate| !self.is_interpreted(&candidate.value));
        let read_back = self.saved_files.bodies_read_back();
        let candidates = self.candidates.iter().chain(saved);
        candidates.flat_map(move |candidate| {
            let parts = self.maskable_parts(candidate, &read_back, &is_dangerous).into_iter();
            parts.map(move |part| (candidate, part))
        })
    }

    fn maskable_parts(
        &self,
        Candidate { value, variable, depth, is_quoted, .. }: &Candidate,
        read_back: &[Range<usize>],
        is_dangerous: impl Fn(&str) -> bool,
    ) -> Vec<Text> {
        let span = value.span();
        let text = value.as_str();
        let variable = variable.as_ref();

        let is_parsed_again =
            self.scripts.iter().any(|(script, inner)| inner > depth && overlaps(&span, script));
        let is_expanded =
            variable.is_some_and(|name| self.expands_indirectly || self.expanded.contains(name));
        // Bash runs a substitution even in a quoted value if it evaluates that as a number.
        let may_run = text.contains("$(")
            || text.contains('`')
            || variable.is_some()
                && (!is_quoted && overlaps_any(&span, &self.code)
                    || overlaps_any(&span, read_back));
        if is_parsed_again || is_expanded || may_run || overlaps_any(&span, &self.visible) {
            return Vec::new();
        }

        let is_data = overlaps_any(&span, &self.assignments)
            || variable.is_none() && overlaps_any(&span, &self.settings);
        // No list has every way to read a variable, so a dangerous command is never a secret.
        if is_data && !overlaps_any(&span, read_back) && !is_dangerous(text) {
            vec![value.clone()]
        } else if is_one_word(value) {
            let parts = without_comment_markers(text, 0..text.len());
            parts.into_iter().map(|part| value.slice(part)).collect()
        } else {
            Vec::new()
        }
    }
}

fn is_scheme(text: &str) -> bool {
    text.bytes().all(|byte| is_name_byte(byte) || byte == b'+')
}

fn is_one_word(value: &Text) -> bool {
    let text = value.as_str();
    // A further `=` may start another setting, as in `--set token=a,replicas=0`.
    text.trim_end_matches('=').chars().all(is_inert)
        && !text.contains("../")
        && value.pieces().len() == 1
}

fn overlaps(span: &Range<usize>, other: &Range<usize>) -> bool {
    other.start < span.end && span.start < other.end
}

fn overlaps_any(span: &Range<usize>, others: &[Range<usize>]) -> bool {
    others.iter().any(|other| overlaps(span, other))
}
