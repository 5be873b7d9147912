//! Notices which variables a script reads. After `PASSWORD=reboot`, `$PASSWORD` is a command, so
//! approvers must see the value.

use std::collections::BTreeSet;

use crate::names::is_command_name;

/// A shell's ways to read a variable without writing `$NAME`.
const SHELL_READS: [&str; 7] = ["${!", "\\$$", "${$", "'$'", "printenv", "declare -n", "local -n"];

/// How programs in other languages read a variable. These count only in a command, because many
/// source files have one, and would otherwise keep all their secrets visible.
const PROGRAM_READS: [&str; 4] = ["os.environ", "getenv", "process.env", "ENV["];

/// The known use of a text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The text is a command or a part of a command, so it runs.
    Command,
    /// It could be a script, but also a file's content or prose.
    Unknown,
}

impl Purpose {
    pub(crate) fn of_field(name: &str) -> Self {
        if is_command_name(name) { Self::Command } else { Self::Unknown }
    }
}

/// Whether a command may read variables whose names it does not expand.
pub fn reads_variables_indirectly(command: &str) -> bool {
    SHELL_READS.iter().chain(&PROGRAM_READS).any(|way| command.contains(way))
}

#[derive(Default)]
pub(crate) struct Reads<'a> {
    names: BTreeSet<&'a str>,
    is_indirect: bool,
}

impl<'a> Reads<'a> {
    pub(crate) fn new(texts: impl IntoIterator<Item = (Purpose, &'a str)>) -> Self {
        let mut reads = Self::default();
        for (purpose, text) in texts {
            reads.is_indirect |= match purpose {
                Purpose::Command => reads_variables_indirectly(text),
                Purpose::Unknown => SHELL_READS.iter().any(|way| text.contains(way)),
            };
            reads.names.extend(text.split('$').skip(1).map(expanded_name));
        }
        reads
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.is_indirect || self.names.contains(name)
    }
}

/// `NAME` in `NAME/bin`, `{NAME}` and Kubernetes' `(NAME)`.
fn expanded_name(text: &str) -> &str {
    let text = text.trim_start_matches(['{', '(']);
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}
