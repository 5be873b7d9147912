//! Finds the secrets in a here-document that only goes to a file, as in `cat > .env <<EOF`.

use approval_secrets::commands;

use super::{Candidate, Secrets};
use crate::syntax::{Command, Redirect, Text, Word, is_name_byte};

impl Secrets {
    /// `script` has all commands of the script, including `command`. `is_store` recognises the
    /// path of a data file.
    pub(crate) fn visit_saved_documents(
        &mut self,
        command: &Command,
        script: &[Command],
        is_store: fn(&str) -> bool,
        depth: usize,
    ) {
        let files = destinations(command);
        if files.is_empty()
            || script.iter().any(|other| other.upstream.contains(&command.span.start))
        {
            return;
        }
        let stages = script.iter().filter(|other| command.upstream.contains(&other.span.start));
        let source = match stages.collect::<Vec<_>>()[..] {
            [] => command,
            [only] if only.words.iter().map(|word| word.as_str()).eq(["cat"]) => only,
            _ => return,
        };
        let is_data_file = files.iter().all(|file| is_store(file.as_str()));
        let mut bodies = Vec::new();
        for (redirect, body) in source.redirects.iter().rev().skip(source.inherited_redirects) {
            if *redirect == Redirect::Document {
                self.visit_settings(&body.text, is_data_file, depth);
                bodies.push(body.text.span());
            }
        }
        self.saved_files.note_write(&files, bodies);
    }

    /// Any file other than a data file may be a program, so only single words are masked there.
    fn visit_settings(&mut self, body: &Text, is_data_file: bool, depth: usize) {
        // A Makefile expands `$(NAME)`.
        let expansions = body.as_str().split("$(").skip(1).filter_map(|rest| rest.split_once(')'));
        self.expanded.extend(expansions.map(|(name, _)| name.to_owned()));
        let mut start = 0;
        let mut may_be_in_command = false;
        for line in body.as_str().split('\n') {
            if let Some(secret) = commands::in_setting(line, is_data_file) {
                let candidate =
                    Candidate::new(&body.slice(start..start + line.len()), secret, depth);
                // A shell that reads the line must take all of the value for data.
                let special = if candidate.is_quoted { "\\" } else { "\\;&|<>()'\"" };
                let is_inert = !candidate.value.as_str().contains(|c| special.contains(c));
                if is_data_file && is_inert && !may_be_in_command {
                    self.assignments.push(candidate.value.span());
                }
                if candidate.value.is_literal() {
                    self.saved.push(candidate);
                }
            }
            may_be_in_command |= may_continue(line);
            start += line.len() + 1;
        }
    }

    pub(crate) fn note_interpreted(&mut self, code: &Text) {
        self.interpreted.push(code.span());
    }

    pub(super) fn is_interpreted(&self, value: &Text) -> bool {
        let start = value.span().start;
        self.interpreted.iter().any(|code| code.contains(&start))
    }
}

/// Whether a shell that reads the file may take the next line for a part of this one. An apparently
/// quoted value there could then be a command.
fn may_continue(line: &str) -> bool {
    let mut quote: Option<char> = None;
    let mut previous = ' ';
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (Some('\''), '\'') | (Some('"'), '"') => quote = None,
            (Some('\''), _) => {}
            (None, '#') if matches!(previous, ' ' | '\t') => return false,
            (None, '\\' | '(' | '<') | (_, '`') => return true,
            // `${NAME}` is complete.
            (_, '{') if characters.as_str().bytes().find(|&b| !is_name_byte(b)) == Some(b'}') => {}
            (_, '(' | '{' | '[' | '\'') if previous == '$' => return true,
            (None, '\'' | '"') => quote = Some(character),
            (Some(_), '\\') => {
                characters.next();
            }
            _ => {}
        }
        previous = character;
    }
    quote.is_some()
}

/// The files to which `cat` or `tee` copies its input. Empty if it may go anywhere else.
fn destinations<'a>(command: &Command<'a>) -> Vec<&'a Word> {
    let mut words = command.words.iter().copied().skip_while(|word| word.as_str() == "sudo");
    let mut files: Vec<&Word> = match words.next().map(Word::as_str) {
        Some("cat") => Vec::new(),
        Some("tee") => words.filter(|word| !word.as_str().starts_with('-')).collect(),
        _ => return Vec::new(),
    };
    for &(redirect, word) in &command.redirects {
        match redirect {
            Redirect::Overwrite | Redirect::Append => files.push(word),
            Redirect::Other if word.as_str() != "1" => return Vec::new(),
            Redirect::Other | Redirect::Read | Redirect::Document => {}
        }
    }
    files.retain(|file| file.as_str() != "/dev/null");
    let is_file =
        |file: &&Word| file.substitutions.is_empty() && !file.as_str().starts_with("/dev/");
    if files.iter().all(is_file) { files } else { Vec::new() }
}
