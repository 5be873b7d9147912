//! Finds literal secrets, but never anything that may run.
//!
//! A value without spaces, quotes and operators is one word to any shell or interpreter, so it is
//! masked wherever it stands, except for SQL comment markers. Any other value could be code,
//! and is masked only where the walk knows that it is not: in an assignment, or in an option of a
//! known program.

mod documents;
mod patterns;
mod saved_files;

use std::{collections::BTreeSet, ops::Range};

use approval_secrets::{
    is_inert,
    names::{Place, is_secret, is_switch},
    reads_variables_indirectly, shapes, without_comment_markers,
};

use self::{
    patterns::{credential, header_value, is_secret_option},
    saved_files::SavedFiles,
};
use crate::syntax::{Text, Word, expanded_names, is_name_byte};

/// A shorter value is more likely a name, as in `?token=USDC`.
const MIN_QUERY_SECRET_BYTES: usize = 16;

/// In these programs, the rest of a word that starts with `-p` is the password.
const MYSQL_CLIENTS: [&str; 6] =
    ["mysql", "mysqladmin", "mysqldump", "mariadb", "mariadb-admin", "mariadb-dump"];

/// In programs whose names start like this, `--password` prompts, and a database follows it.
const PROMPTING_CLIENTS: [&str; 6] = ["mysql", "mariadb", "psql", "pg", "dropdb", "dropuser"];

/// The secrets that free text shows by their form alone.
pub(crate) fn plain_secrets(text: &str) -> Vec<Range<usize>> {
    let mut found: Vec<_> = shaped_secrets(text).collect();
    let mut start = 0;
    for word in text.split([' ', '\t', '\n', '`']) {
        let named = named_value(word).into_iter().chain(query_secrets(word));
        found.extend(named.map(|(_, value)| start + value.start..start + value.end));
        start += word.len() + 1;
    }
    found
}

/// The name and the value in `NAME=value`, `--name=value` or `--option=NAME=value`.
fn named_value(word: &str) -> Option<(&str, Range<usize>)> {
    let mut start = 0;
    for name in word.split('=').take(if word.starts_with('-') { 2 } else { 1 }) {
        start += name.len() + 1;
        // `git -c alias.token=…` defines a command.
        if !name.bytes().all(|byte| is_name_byte(byte) || b"-.".contains(&byte))
            || name.starts_with("alias.")
        {
            return None;
        }
        if is_secret(Place::Command, name) {
            return (!is_switch(word.get(start..)?)).then_some((name, start..word.len()));
        }
    }
    None
}

/// The names and values of the secrets in the query of `URL` or `name=URL`. A value has no
/// character that could start another parameter or a path, not even after decoding.
fn query_secrets(word: &str) -> Vec<(&str, Range<usize>)> {
    let has_url = is_url(word) || word.split_once('=').is_some_and(|(_, value)| is_url(value));
    if !has_url || word.contains(char::is_whitespace) {
        return Vec::new();
    }
    let before_fragment = word.split('#').next().unwrap_or(word);
    let Some((path, query)) = before_fragment.split_once('?') else { return Vec::new() };

    let mut found = Vec::new();
    let mut start = path.len() + 1;
    for parameter in query.split('&') {
        let end = start + parameter.len();
        if let Some((name, value)) = parameter.split_once('=')
            && is_secret(Place::Query, name)
            // It often names the secret that the request acts on.
            && !name.eq_ignore_ascii_case("secret")
            && value.len() >= MIN_QUERY_SECRET_BYTES
            && value.bytes().all(|byte| is_name_byte(byte) || b"-.".contains(&byte))
        {
            found.push((name, end - value.len()..end));
        }
        start = end + 1;
    }
    found
}

fn is_url(text: &str) -> bool {
    text.starts_with("https://") || text.starts_with("http://")
}

fn is_scheme(text: &str) -> bool {
    text.bytes().all(|byte| is_name_byte(byte) || byte == b'+')
}

/// Whether a MySQL client surely reads the word after this one as an option, and not as a value.
fn is_complete_argument(word: &Word) -> bool {
    let text = word.as_str();
    let has_value = text.starts_with("--") && text.contains('=')
        || text.len() > 2 && ["-u", "-h", "-P", "-D"].iter().any(|name| text.starts_with(name));
    word.text.is_literal()
        && !text.contains(['{', '*', '?', '['])
        && (has_value || !text.starts_with('-'))
}

/// The secrets that their shape gives away, in text of any language.
fn shaped_secrets(text: &str) -> impl Iterator<Item = Range<usize>> {
    let in_headers = shapes::bearer_tokens(text)
        .filter(|token| shapes::before_scheme(text, token).ends_with([':', '=']));
    // A token in the path of a file is its name.
    let has_url = text.contains("://");
    let tokens = shapes::prefixed_tokens(text).filter(move |token| {
        has_url || !text[..token.start].ends_with('/') && !text[token.end..].starts_with('/')
    });
    let key_lines = shapes::private_key_lines(text).into_iter();
    let key_lines = key_lines.filter(|line| shapes::is_surely_key_line(&text[line.clone()]));

    shapes::url_passwords(text).chain(in_headers).chain(tokens).chain(key_lines)
}

struct Candidate {
    value: Text,
    /// The variable or the option that holds it. A URL's password and a bearer token have none.
    name: Option<String>,
    /// How deeply nested the script is whose word contains it.
    depth: usize,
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
        let text = word.as_str();
        let named = named_value(text).into_iter().chain(query_secrets(text));
        for (name, range) in named {
            self.add(word, range, Some(name), depth);
        }
        self.visit_document(word, depth);
    }

    /// Finds the secrets that their form gives away, in text of any language.
    pub(crate) fn visit_document(&mut self, word: &Word, depth: usize) {
        for range in shaped_secrets(word.as_str()) {
            self.add(word, range, None, depth);
        }
    }

    /// Finds `--token X` and `-H 'X-Api-Key: X'` in a complete command.
    pub(crate) fn visit_options(&mut self, words: &[&Word], depth: usize) {
        let mut prompts = false;
        for pair in words.windows(2) {
            let option = pair[0].as_str();
            let value = pair[1].as_str();
            let program = option.rsplit('/').next().unwrap_or(option);
            prompts |= PROMPTING_CLIENTS.iter().any(|client| program.starts_with(client));
            if matches!(option, "-H" | "--header") || value.starts_with("--header=") {
                if let Some(range) = header_value(value) {
                    self.add(pair[1], range, None, depth);
                }
            } else if !prompts && is_secret_option(option, value) {
                self.add(pair[1], 0..value.len(), None, depth);
            }
        }
    }

    /// Finds `-u user:X` and the like, in the arguments of a known program that runs no other.
    pub(crate) fn visit_credentials(&mut self, program: &str, arguments: &[&Word], depth: usize) {
        let subcommand = arguments.first().map_or("", |word| word.as_str());
        let mut previous = "";
        for word in arguments.iter().take_while(|word| word.as_str() != "--") {
            if let Some(range) = credential(program, subcommand, previous, word.as_str()) {
                self.add(word, range, None, depth);
            }
            previous = word.as_str();
        }
    }

    fn add(&mut self, word: &Word, range: Range<usize>, name: Option<&str>, depth: usize) {
        let continues = word.text.is_expanded(range.end);
        let value = word.text.slice(range);
        if value.is_literal() && !continues {
            self.candidates.push(Candidate { value, name: name.map(str::to_owned), depth });
        }
    }

    /// Finds the password in `mysql -psecret`. `words` must be a complete command: behind a
    /// wrapper, `mysql` may be a container's name, and `-p` the wrapper's option.
    pub(crate) fn visit_mysql(&mut self, words: &[&Word], depth: usize) {
        if !words.first().is_some_and(|program| MYSQL_CLIENTS.contains(&program.as_str())) {
            return;
        }
        for pair in words.windows(2).take_while(|pair| pair[0].as_str() != "--") {
            let previous = pair[0];
            let text = &pair[1].text;
            let has_password = text.len() > 2 && text.as_str().starts_with("-p");
            if has_password && text.is_literal() && is_complete_argument(previous) {
                let value = text.slice(2..text.len());
                let name = Some("-p".to_owned());
                self.candidates.push(Candidate { value, name, depth });
            }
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

    pub(crate) fn maskable(&self) -> impl Iterator<Item = Text> {
        let saved = self.saved.iter().filter(|candidate| !self.is_interpreted(&candidate.value));
        let read_back = self.saved_files.bodies_read_back();
        let candidates = self.candidates.iter().chain(saved);
        candidates.flat_map(move |candidate| self.maskable_parts(candidate, &read_back))
    }

    fn maskable_parts(
        &self,
        Candidate { value, name, depth }: &Candidate,
        read_back: &[Range<usize>],
    ) -> Vec<Text> {
        let span = value.span();
        let text = value.as_str();
        let variable = name.as_ref().filter(|name| !name.starts_with('-'));

        let is_parsed_again =
            self.scripts.iter().any(|(script, inner)| inner > depth && overlaps(&span, script));
        let is_expanded =
            variable.is_some_and(|name| self.expands_indirectly || self.expanded.contains(name));
        // Bash runs a substitution even in a quoted value if it evaluates that as a number.
        let may_run = text.contains("$(")
            || text.contains('`')
            || variable.is_some()
                && (overlaps_any(&span, &self.code) || overlaps_any(&span, read_back));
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

fn is_one_word(value: &Text) -> bool {
    let text = value.as_str();
    // A further `=` may start another setting, as in `--set token=a,replicas=0`.
    text.trim_end_matches('=').chars().all(is_inert)
        && !text.contains("../")
        && value.pieces().len() == 1
}

fn is_dangerous(command: &str) -> bool {
    crate::analyze(command).is_ok_and(|analysis| !analysis.matches.is_empty())
}

fn overlaps(span: &Range<usize>, other: &Range<usize>) -> bool {
    other.start < span.end && span.start < other.end
}

fn overlaps_any(span: &Range<usize>, others: &[Range<usize>]) -> bool {
    others.iter().any(|other| overlaps(span, other))
}
