//! Finds literal secrets, but never anything that may run.
//!
//! A value without spaces, quotes and operators is one word to any shell or interpreter, so it is
//! masked wherever it stands. Any other value could be code, and is masked only where the walk
//! knows that it is not: in an assignment, or in an option of a known program.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::syntax::{Text, Word, is_name_byte};

/// Ways to read a variable without spelling `$NAME`.
const INDIRECT_READS: [&str; 8] =
    ["${!", "printenv", "declare -n", "local -n", "os.environ", "getenv", "process.env", "ENV["];

/// The secrets that free text shows by their form alone.
pub(crate) fn plain_secrets(text: &str) -> Vec<Range<usize>> {
    let mut found: Vec<_> = bearer_tokens(text).collect();
    let mut start = 0;
    for word in text.split([' ', '\t', '\n', '`']) {
        let values =
            named_value(word).map(|(_, value)| value).into_iter().chain(url_passwords(word));
        found.extend(values.map(|value| start + value.start..start + value.end));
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
        let letters = name.to_ascii_lowercase().replace(['_', '-'], "");
        if ["password", "secret", "token", "apikey"].iter().any(|end| letters.ends_with(end)) {
            return (start < word.len()).then_some((name, start..word.len()));
        }
    }
    None
}

/// RFC 3986, section 3.2: the authority ends at the first `/`, `?` or `#`.
fn url_passwords(word: &str) -> impl Iterator<Item = Range<usize>> {
    word.match_indices("://").filter_map(|(at, separator)| {
        let start = at + separator.len();
        let authority =
            word[start..].split(|c: char| "/?#\\{}\"'".contains(c) || c.is_whitespace()).next()?;
        let (user, password) = authority.rsplit_once('@')?.0.split_once(':')?;
        let start = start + user.len() + 1;
        (!password.is_empty()).then_some(start..start + password.len())
    })
}

/// RFC 6750, section 2.1.
fn bearer_tokens(text: &str) -> impl Iterator<Item = Range<usize>> {
    const SCHEME: &str = "bearer ";
    let lowercase = text.to_ascii_lowercase();
    let is_header =
        |at: &usize| lowercase[..*at].trim_end_matches([' ', ':', '=']).ends_with("authorization");
    let starts: Vec<_> =
        lowercase.match_indices(SCHEME).map(|(at, _)| at).filter(is_header).collect();
    starts.into_iter().filter_map(|at| {
        let start = at + SCHEME.len();
        let is_token = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~+/=|".contains(byte);
        let length = text[start..].bytes().take_while(is_token).count();
        (length > 0).then_some(start..start + length)
    })
}

struct Candidate {
    value: Text,
    /// The variable that holds it, if any.
    name: Option<String>,
    /// How deeply nested the script is whose word contains it.
    depth: usize,
}

/// What the walk learns about the secrets of a line. Ranges refer to the line.
#[derive(Default)]
pub(crate) struct Secrets {
    candidates: Vec<Candidate>,
    scripts: Vec<(Range<usize>, usize)>,
    /// The ends of the words that are known not to be code.
    trusted: BTreeSet<usize>,
    trusted_urls: Vec<Range<usize>>,
    visible: Vec<Range<usize>>,
    expanded: BTreeSet<String>,
    expands_indirectly: bool,
}

impl Secrets {
    pub(crate) fn enter_script(&mut self, source: &Text, depth: usize) {
        self.scripts.push((source.span(), depth));
        let text = source.as_str();
        self.expands_indirectly |= INDIRECT_READS.iter().any(|way| text.contains(way));
        for rest in text.split('$').skip(1) {
            let rest = rest.trim_start_matches(['{', '#']);
            let length = rest.bytes().take_while(|&byte| is_name_byte(byte)).count();
            self.expanded.insert(rest[..length].to_owned());
        }
    }

    pub(crate) fn visit(&mut self, word: &Word, depth: usize) {
        let text = word.as_str();
        let named = named_value(text).map(|(name, value)| (Some(name.to_owned()), value));
        let others = url_passwords(text).chain(bearer_tokens(text)).map(|value| (None, value));
        for (name, range) in named.into_iter().chain(others) {
            let is_cut_short = word.text.is_expanded(range.end);
            let value = word.text.slice(range);
            if value.is_literal() && !is_cut_short {
                self.candidates.push(Candidate { value, name, depth });
            }
        }
    }

    /// Notes that `word` sets a variable.
    pub(crate) fn trust(&mut self, word: &Word) {
        self.trusted.insert(word.text.span().end);
        self.trusted_urls.push(word.text.span());
    }

    /// Notes the arguments of a program that does not run them.
    pub(crate) fn trust_options(&mut self, program: &str, arguments: &[&Word]) {
        // What these print may be run later.
        if matches!(program, "echo" | "printf" | "yes" | "sed" | "awk") {
            return;
        }
        for word in arguments {
            let text = word.as_str();
            if program == "alias" || program == "gcloud" && text.starts_with("--secret=") {
                // A command, or the name of the secret that is being changed.
                self.keep_visible(word);
            } else if text.starts_with("--") && !text.contains('\n') {
                self.trust(word);
            } else if text
                .split_once("://")
                .is_some_and(|(scheme, _)| scheme.bytes().all(|b| is_name_byte(b) || b == b'+'))
            {
                self.trusted_urls.push(word.text.span());
            }
        }
    }

    pub(crate) fn keep_visible(&mut self, word: &Word) {
        self.visible.push(word.text.span());
    }

    pub(crate) fn maskable(&self) -> impl Iterator<Item = &Text> {
        self.candidates
            .iter()
            .filter(|candidate| self.may_mask(candidate))
            .map(|candidate| &candidate.value)
    }

    fn may_mask(&self, Candidate { value, name, depth }: &Candidate) -> bool {
        let span = value.span();
        let overlaps = |other: &Range<usize>| other.start < span.end && span.start < other.end;
        let is_innermost =
            !self.scripts.iter().any(|(script, inner)| inner > depth && overlaps(script));
        let is_expanded = name.as_ref().is_some_and(|name| {
            self.expanded.contains(name) || self.expands_indirectly && !name.starts_with('-')
        });
        // A further `=` may start another setting, as in `--set token=a,replicas=0`.
        let text = value.as_str().trim_end_matches('=');
        let is_plain = !text.contains("..")
            && text.chars().all(|c| c.is_alphanumeric() || "-_.~+/:@%^!#*?,".contains(c));
        let is_trusted = match name {
            Some(name) => {
                self.trusted.contains(&span.end)
                    && !(name.starts_with('-') && text.contains(',') && text.contains('='))
            }
            None => self.trusted_urls.iter().any(overlaps),
        };
        is_innermost
            && !is_expanded
            && (is_plain || is_trusted)
            && !self.visible.iter().any(overlaps)
    }
}
