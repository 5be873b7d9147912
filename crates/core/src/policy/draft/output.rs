//! Writes a draft as TOML, and escapes everything that came from the description.

use std::collections::HashSet;

use approval_api::{
    escape::{Sentence, is_invisible},
    names::BackendName,
};

use super::{Class, Draft, Entry};

const MAX_ACTION_CHARS: usize = 64;

/// Room in an action's name for a number that makes it unique, such as `_4999`.
const COUNTER_CHARS: usize = 5;

/// A title has at most 100 characters, and ends with ` in {workspace}`.
const MAX_SUMMARY_CHARS: usize = 85;

const MAX_WARNING_CHARS: usize = 400;

/// Whether the entries are routes or tools.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Routes,
    Tools,
}

impl Kind {
    /// The name of the list, and the key that identifies an entry.
    fn keys(self) -> (&'static str, &'static str) {
        match self {
            Self::Routes => ("routes", "request"),
            Self::Tools => ("tools", "tool"),
        }
    }

    fn introduction(self) -> &'static str {
        match self {
            Self::Routes => {
                "\
# Drafted from an OpenAPI description. It holds every write and allows every read. Before you enforce it:
# - Review the titles. They are the description's own summaries, and approvers will trust them.
# - To let a harmless write pass, replace its `action` and `workspace_id` with `allow = true`.
# - Add `redact` for other secrets than passwords, and hold the reads that return secrets.
# Writes that sound destructive come first. Keep the order of overlapping routes: the first match counts.
"
            }
            Self::Tools => {
                "\
# Drafted from the tools of an MCP server. It allows those with readOnlyHint and holds the rest. Before you enforce it:
# - Review each allowed tool and each title. Hints are the server's own claim, and nothing verifies them.
# - To let a harmless tool pass, replace its `action` and `workspace_id` with `allow = true`.
# - Add `redact` for other secrets than passwords.
# Tools that sound destructive come first.
"
            }
        }
    }
}

/// Writes the entries in their order. `warnings` may contain unescaped text.
pub(super) fn write(
    backend: &BackendName,
    kind: Kind,
    entries: &[Entry],
    warnings: Vec<String>,
) -> Draft {
    let suspects = entries.iter().filter(|entry| entry.class == Class::SuspectRead);
    let suspects =
        suspects.map(|entry| format!("{} is allowed, but sounds like a write", entry.target));
    let warnings: Vec<String> = suspects.chain(warnings).map(|text| printable(&text)).collect();

    // The empty line ends the last line of a policy that has no final newline.
    let mut text = format!("\n{}", kind.introduction());
    text.extend(warnings.iter().map(|warning| format!("# WARNING: {warning}\n")));
    text += &format!(
        "[backends.{backend}]\n\
         mode = \"observe\"    # every request passes; remove this line to enforce the rules below\n"
    );
    let mut actions = HashSet::new();
    for entry in entries {
        text += &match entry.class.is_held() {
            true => held(backend, kind, entry, &action_name(backend, entry, &mut actions)),
            false => allowed(backend, kind, entry),
        };
    }
    Draft { text, warnings, held: actions.len(), allowed: entries.len() - actions.len() }
}

fn allowed(backend: &BackendName, kind: Kind, entry: &Entry) -> String {
    let flag = match entry.class {
        Class::SuspectRead => "# REVIEW: this sounds like a write. If it is one, hold it.\n",
        _ => "",
    };
    format!("\n{}{flag}{}allow = true\n", summaries(entry), table(backend, kind, entry))
}

fn held(backend: &BackendName, kind: Kind, entry: &Entry, action: &str) -> String {
    // The title of one operation would mislead approvers about the others.
    let (comments, summary) = match &entry.summaries[..] {
        [summary] => (String::new(), summary),
        _ => (summaries(entry), &entry.target),
    };
    let candidates = [summary.as_str(), entry.target.as_str(), action].map(plain);
    let summary = candidates.into_iter().find(|text| !text.is_empty());
    let title = quote(&format!("{} in {{workspace}}", summary.unwrap_or_default()));
    let table = table(backend, kind, entry);
    let mut text =
        format!("\n{comments}{table}action = \"{action}\"\nworkspace_id = \"{backend}\"\n");
    if !entry.redact.is_empty() {
        let sources: Vec<String> = entry.redact.iter().map(|source| quote(source)).collect();
        text += &format!("redact = [{}]\n", sources.join(", "));
    }
    text += &format!("[actions.{action}]\ntitle = {title}\n");
    if entry.class == Class::DestructiveWrite {
        text += "# severity = \"high\"\n";
    }
    text
}

fn table(backend: &BackendName, kind: Kind, entry: &Entry) -> String {
    let (list, key) = kind.keys();
    format!("[[backends.{backend}.{list}]]\n{key} = {}\n", quote(&entry.target))
}

fn summaries(entry: &Entry) -> String {
    let summaries = entry.summaries.iter().map(|summary| plain(summary));
    summaries.filter(|summary| !summary.is_empty()).map(|line| format!("# {line}\n")).collect()
}

/// A name that is not yet `taken`. Long names drop words after the first, because operation ids
/// have their verb at the start or at the end.
fn action_name(backend: &BackendName, entry: &Entry, taken: &mut HashSet<String>) -> String {
    let room = MAX_ACTION_CHARS - COUNTER_CHARS - backend.as_str().len() - 1;
    let first = entry.name.first().map_or("call", String::as_str);
    let mut rest = entry.name.get(1..).unwrap_or_default();
    let mut length = first.len() + rest.iter().map(|word| word.len() + 1).sum::<usize>();
    while let ([dropped, _, ..], true) = (rest, length > room) {
        length -= dropped.len() + 1;
        rest = &rest[1..];
    }
    let words = rest.iter().fold(first.to_owned(), |words, word| words + "_" + word);
    let base = format!("{backend}_{}", &words[..words.len().min(room)]);
    let (mut name, mut counter) = (base.clone(), 1);
    while !taken.insert(name.clone()) {
        counter += 1;
        name = format!("{base}_{counter}");
    }
    name
}

/// The first line of a summary, shortened, without hidden characters, and without the braces that
/// would be placeholders in a title.
fn plain(summary: &str) -> String {
    let line = summary.trim_start().lines().next().unwrap_or_default();
    let is_dropped = |c: char| c.is_control() || is_invisible(c) || c == '{' || c == '}';
    let words = line.split_whitespace().map(|word| word.replace(is_dropped, ""));
    let words: Vec<String> = words.filter(|word| !word.is_empty()).collect();
    shorten(words.join(" ").trim_end_matches(['.', ' ']), MAX_SUMMARY_CHARS)
}

/// One line that is safe in a comment and in a terminal.
pub(super) fn printable(text: &str) -> String {
    Sentence(&shorten(text, MAX_WARNING_CHARS)).to_string()
}

fn shorten(text: &str, max_chars: usize) -> String {
    match text.chars().nth(max_chars) {
        Some(_) => text.chars().take(max_chars - 1).chain(['…']).collect(),
        None => text.to_owned(),
    }
}

/// A TOML string. The `toml` crate would leave C1 controls and bidirectional overrides unescaped.
fn quote(text: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        c if c.is_control() || is_invisible(c) => format!("\\U{:08X}", u32::from(c)),
        c => c.to_string(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}
