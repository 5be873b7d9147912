//! Notices when a line reads a here-document back from its file. `env $(cat .env)` and
//! `cut -d= -f2 .env | sh` turn its values into commands, so approvers must see them.

use std::{collections::BTreeMap, ops::Range};

use crate::syntax::{Command, Redirect, Word};

/// These neither print nor run a file that they name.
const NON_READERS: [&str; 10] =
    ["[", "chmod", "chown", "echo", "ls", "rm", "scp", "tee", "test", "touch"];

/// These are harmless as long as no other command gets their output.
const VIEWERS: [&str; 6] = ["cat", "diff", "grep", "head", "tail", "wc"];

/// The walk follows the scripts that these run, where an assignment stays an assignment.
const SHELLS: [&str; 5] = [".", "bash", "sh", "source", "zsh"];

/// These read a manifest after `-f`.
const DEPLOYMENT_TOOLS: [&str; 4] = ["docker", "docker-compose", "helm", "kubectl"];

/// Files go by their names without the directory. Positions refer to the line.
#[derive(Default)]
pub(crate) struct SavedFiles {
    documents: Vec<Document>,
    /// The last position at which each file may be read.
    last_reads: BTreeMap<String, usize>,
}

struct Document {
    /// Each with the position at which it is written.
    files: Vec<(String, usize)>,
    bodies: Vec<Range<usize>>,
}

impl SavedFiles {
    pub(super) fn note_write(&mut self, files: &[&Word], bodies: Vec<Range<usize>>) {
        let files = files.iter().filter_map(|file| {
            Some((file_names(file.as_str()).last()?.to_owned(), file.text.span().start))
        });
        self.documents.push(Document { files: files.collect(), bodies });
    }

    /// `script` has all commands of the script, including `command`. The line itself has depth 1.
    pub(crate) fn note_reads(&mut self, command: &Command, script: &[Command], depth: usize) {
        let mut words = command.words.iter().copied().skip_while(|word| word.as_str() == "sudo");
        let program = words.next().map_or("", Word::as_str);
        if VIEWERS.contains(&program) && depth == 1 && prints_to_terminal(command, script) {
            return;
        }
        let mut previous = program;
        for word in words {
            if may_read(program, previous, word.as_str()) {
                self.note_read(word, command.repeats);
            }
            previous = word.as_str();
        }
        for &(redirect, word) in &command.redirects {
            let may_be_code = redirect == Redirect::Document && !matches!(program, "cat" | "tee");
            if redirect == Redirect::Read || may_be_code {
                self.note_read(word, command.repeats);
            }
        }
        if command.words.is_empty() {
            // `FILE=.env`
            for word in &command.assignments {
                self.note_read(word, true);
            }
        }
    }

    fn note_read(&mut self, word: &Word, may_happen_later: bool) {
        let position = if may_happen_later { usize::MAX } else { word.text.span().start };
        for name in file_names(word.as_str()) {
            let last = self.last_reads.entry(name.to_owned()).or_default();
            *last = position.max(*last);
        }
    }

    /// The bodies of the documents that may be read after they were written.
    pub(super) fn bodies_read_back(&self) -> Vec<Range<usize>> {
        let read_back = self.documents.iter().filter(|document| {
            document.files.iter().any(|(name, written)| self.last_reads.get(name) > Some(written))
        });
        read_back.flat_map(|document| document.bodies.iter().cloned()).collect()
    }
}

/// Whether a program may read a file in an argument as anything but settings.
fn may_read(program: &str, previous: &str, argument: &str) -> bool {
    let option = match argument.split_once('=') {
        Some((name, _)) if name.starts_with("--") => name,
        Some(_) | None => previous,
    };
    let is_harmless = NON_READERS.contains(&program)
        || SHELLS.contains(&program) && (previous == program || previous == "-c")
        || DEPLOYMENT_TOOLS.contains(&program) && previous == "-f"
        || matches!(option, "--env-file" | "--from-env-file");
    !is_harmless
}

fn prints_to_terminal(command: &Command, script: &[Command]) -> bool {
    command.redirects.is_empty()
        && !script.iter().any(|other| other.upstream.contains(&command.span.start))
}

/// The parts of a word that could name a file, such as `.env` in `open('./.env')`.
fn file_names(word: &str) -> impl Iterator<Item = &str> {
    word.split(|c: char| !c.is_alphanumeric() && !"._-".contains(c)).filter(|name| !name.is_empty())
}
