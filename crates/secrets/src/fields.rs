//! Finds what the proxy and the hook hide in the fields of a body, a query or a tool's arguments.
//!
//! Only a string is ever hidden, so that a sender cannot conceal a structure from approvers by
//! giving it a secret's name.

use std::{
    cell::{LazyCell, OnceCell},
    ops::Range,
};

use crate::{
    authorization, commands,
    encoding::decoded,
    json::{Field, Json},
    lines::{self, ParseLine},
    names::{Place, ends_with_any, is_command_name, is_secret, letters},
    pairs,
    readable::{is_readable, is_switch},
    siblings,
    text::{Encoding, Secret, hideable, hideable_as, hideable_parts, joined},
    values::is_digest,
    variables::{Purpose, Reads},
};

/// How the names of fields end that describe a secret, as in `privateKey: {algorithm: "RSA"}`.
const DESCRIPTIONS: [&str; 19] = [
    "algorithm",
    "arn",
    "description",
    "encoding",
    "env",
    "existingsecret",
    "file",
    "format",
    "from",
    "length",
    "mode",
    "name",
    "path",
    "policy",
    "provider",
    "ref",
    "size",
    "source",
    "type",
];

/// What a backend adds to the built-in rules.
#[derive(Default)]
pub struct FieldRules<'a> {
    /// The complete names of more secret fields. Every value except a switch is hidden there.
    pub names: &'a [String],
    /// The paths of values that stay as they are.
    pub exempt: Vec<Vec<String>>,
    /// Whether names can have a vendor prefix, such as `example.com/password` in MCP's `_meta`.
    /// Elsewhere, a name with a slash is taken for a path, and is not secret by default.
    pub has_prefixes: bool,
}

/// Why all strings of a field are secret.
#[derive(Clone, Copy)]
enum Secrecy<'a> {
    Listed,
    Named(&'a str),
}

impl Secrecy<'_> {
    fn shared(self) -> Self {
        match self {
            Self::Listed => self,
            Self::Named(name) => Self::Named(pairs::shared_name(name)),
        }
    }

    fn hides(self, value: &str) -> bool {
        match self {
            Self::Listed => !is_switch(value),
            Self::Named(name) => !is_readable(name, value),
        }
    }
}

impl FieldRules<'_> {
    /// Whether the whole value of a field is hidden.
    pub fn hides(&self, name: &str, value: &str) -> bool {
        self.secrecy(name).is_some_and(|secrecy| secrecy.hides(value))
    }

    fn secrecy<'n>(&self, name: &'n str) -> Option<Secrecy<'n>> {
        let unprefixed = match name.split_once('/') {
            Some((_, rest)) if self.has_prefixes => rest,
            Some(_) | None => name,
        };
        if name.contains('\0') {
            // Some backends truncate a name there, and would read the value as another field's.
            None
        } else if self.names.iter().any(|listed| letters(listed) == letters(name)) {
            Some(Secrecy::Listed)
        } else {
            is_secret(Place::Body, unprefixed).then_some(Secrecy::Named(unprefixed))
        }
    }
}

/// Like [`hideable`], for a form or a query. The result takes a `name=value` field, which must be a
/// slice of `form`, and returns ranges of that field. Its neighbours can give a secret away, as in
/// `key=DB_PASSWORD&value=hunter2`.
pub fn in_form(form: &str, parse_line: &ParseLine) -> impl Fn(&str) -> Vec<Range<usize>> {
    let contested = LazyCell::new(move || siblings::contested_in_form(form));
    move |field| {
        let at = field.as_ptr().addr() - form.as_ptr().addr();
        let Some((name, value)) = field.split_once('=') else {
            return hideable(field, Encoding::Percent);
        };

        let purpose = Purpose::of_field(&decoded(name));
        let mut found = hideable_as(purpose, field, Encoding::Percent);
        if purpose == Purpose::Command {
            let start = name.len() + 1;
            // Another field could read a variable.
            let secrets = lines::hideable(value, Encoding::Percent, parse_line, |_| true);
            found
                .extend(secrets.into_iter().map(|secret| start + secret.start..start + secret.end));
        }

        if pairs::is_value_name(name)
            && (!contested.contains(&at) || pairs::is_generated(&decoded(value)))
        {
            let previous = form[..at].rsplit('&').nth(1);
            for neighbour in previous.into_iter().chain(form[at..].split('&').nth(1)) {
                let start = neighbour.len() + 1;
                let secrets = hideable(&format!("{neighbour}&{field}"), Encoding::Percent);
                let own = secrets.into_iter().filter(|secret| secret.start >= start);
                found.extend(own.map(|secret| secret.start - start..secret.end - start));
            }
        }
        joined(field, found)
    }
}

/// Like [`hideable`], for a part of a multipart form.
pub fn in_part(name: &str, text: &str, parse_line: &ParseLine) -> Vec<Range<usize>> {
    let purpose = Purpose::of_field(name);
    let mut found = hideable_as(purpose, text, Encoding::Plain);
    if purpose == Purpose::Command {
        // Another part could read a variable.
        found.extend(lines::hideable(text, Encoding::Plain, parse_line, |_| true));
    }
    joined(text, found)
}

/// A string of a JSON text.
pub struct JsonString {
    /// Its place in the text, with its quotes.
    pub range: Range<usize>,
    pub hidden: Hidden,
}

pub enum Hidden {
    Whole,
    /// Byte ranges of the decoded string, in ascending order. Usually there are none.
    Parts(Vec<Range<usize>>),
}

/// All strings of a JSON text that are neither exempt nor the names of fields, in ascending order.
/// `json` must be valid, and its depth must have been limited.
pub fn in_json(json: &str, rules: &FieldRules<'_>, parse_line: &ParseLine) -> Vec<JsonString> {
    let root = &Json::parse(json);
    let exempt: Vec<&[String]> = rules.exempt.iter().map(Vec::as_slice).collect();
    let mut search = Search { rules, parse_line, root, reads: OnceCell::new(), found: Vec::new() };
    search.visit(root, "", &exempt, None, Clues::default());
    search.found
}

/// The facts about a string that only its neighbours reveal.
#[derive(Default)]
struct Clues<'a> {
    secrets: Vec<Secret<'a>>,
    /// Whether it is a shell line, and not just one word of a command.
    is_line: bool,
}

struct Search<'a> {
    rules: &'a FieldRules<'a>,
    parse_line: &'a ParseLine,
    root: &'a Json<'a>,
    /// A container's command can read the variable that another field sets.
    reads: OnceCell<Reads<'a>>,
    found: Vec<JsonString>,
}

impl<'a> Search<'a> {
    /// `name` is that of the nearest field. The `exempt` paths start at this value.
    fn visit(
        &mut self,
        value: &'a Json<'a>,
        name: &'a str,
        exempt: &[&[String]],
        secrecy: Option<Secrecy<'a>>,
        clues: Clues<'a>,
    ) {
        if exempt.iter().any(|path| path.is_empty()) {
            return;
        }

        match value {
            Json::Object(fields) => self.visit_fields(fields, name, exempt, secrecy),
            Json::List(items) => {
                let name = pairs::shared_name(name);
                let secrecy = secrecy.map(Secrecy::shared);
                let words: Vec<&str> =
                    items.iter().map(|item| item.as_str().unwrap_or("")).collect();
                let mut arguments = commands::in_list(name, &words).into_iter().peekable();
                for (index, item) in items.iter().enumerate() {
                    let own = std::iter::from_fn(|| arguments.next_if(|(at, _)| *at == index));
                    let clues = Clues {
                        secrets: own.map(|(_, secret)| secret).collect(),
                        is_line: is_command_name(name) && commands::expects_line(&words[..index]),
                    };
                    self.visit(item, name, &paths_within(exempt, index), secrecy, clues);
                }
            }
            Json::String(range, text) => {
                let hidden = if secrecy.is_some_and(|secrecy| secrecy.hides(text)) {
                    Hidden::Whole
                } else {
                    Hidden::Parts(self.parts(name, text, clues))
                };
                self.found.push(JsonString { range: range.clone(), hidden });
            }
            Json::Other => {}
        }
    }

    fn visit_fields(
        &mut self,
        fields: &'a [Field<'a>],
        name: &'a str,
        exempt: &[&[String]],
        outer: Option<Secrecy<'a>>,
    ) {
        let strings = fields.iter().filter_map(|(name, value)| Some((&**name, value.as_str()?)));
        let labels = pairs::labels(name, strings);
        for (name, value) in fields {
            let inherited = outer.filter(|outer| fields.len() == 1 && wraps(*outer, name, value));
            let secrecy = match inherited {
                Some(Secrecy::Listed) => inherited,
                Some(Secrecy::Named(_)) | None => self.rules.secrecy(name).or(inherited),
            };

            let mut secrets = Vec::new();
            // Every label must agree, or a sender could hide any value by adding one.
            if let Some(text) = value.as_str().filter(|_| pairs::is_value_name(name)) {
                let agreeing = labels.iter().filter(|label| is_hidden_value(label, text)).count();
                if agreeing == labels.len() || agreeing > 0 && pairs::is_generated(text) {
                    secrets.extend(labels.iter().map(|label| Secret::named(label, 0..text.len())));
                } else if let [label] = labels[..] {
                    secrets = header_secrets(label, text);
                }
            }

            let exempt = paths_within(exempt, name);
            let clues = Clues { secrets, is_line: is_command_name(name) };
            self.visit(value, if name.contains('\0') { "" } else { name }, &exempt, secrecy, clues);
        }
    }

    fn parts(&self, name: &str, text: &str, clues: Clues<'_>) -> Vec<Range<usize>> {
        let mut parts = hideable_as(Purpose::of_field(name), text, Encoding::Plain);
        if clues.is_line {
            let is_read = |variable: &str| self.is_read(variable);
            parts.extend(lines::hideable(text, Encoding::Plain, self.parse_line, is_read));
        }

        for secret in clues.secrets.into_iter().chain(header_secrets(name, text)) {
            // In the argument `TOKEN=a@prod.example`, a host follows.
            let is_setting =
                text[..secret.range.start].ends_with('=') && !secret.name.starts_with('-');
            if !secret.variable().is_some_and(|name| self.is_read(name)) {
                parts.extend(hideable_parts(text, secret.range, if is_setting { "@" } else { "" }));
            }
        }
        joined(text, parts)
    }

    fn is_read(&self, variable: &str) -> bool {
        let reads = self.reads.get_or_init(|| {
            let strings = self.root.strings("").into_iter();
            Reads::new(strings.map(|(name, text)| (Purpose::of_field(name), text)))
        });
        reads.contains(variable)
    }
}

/// Selects the paths that start with this name or index, and removes that first step.
fn paths_within<'p>(paths: &[&'p [String]], step: impl ToString) -> Vec<&'p [String]> {
    paths.iter().filter_map(|path| path.strip_prefix(&[step.to_string()])).collect()
}

/// Whether the only field of a secret's object holds that secret, as in GraphQL's
/// `password: {set: "…"}`.
fn wraps(outer: Secrecy<'_>, name: &str, value: &Json<'_>) -> bool {
    let describes = matches!(outer, Secrecy::Named(_)) && ends_with_any(name, &DESCRIPTIONS);
    // In `password: {run: "rm -rf /"}`, the value may be a command.
    let may_be_command = value.strings(name).iter().any(|(_, text)| text.contains(' '));
    matches!(name, "set" | "value") || !describes && !may_be_command
}

/// A password can be guessed from its hash.
fn is_hidden_value(label: &str, value: &str) -> bool {
    pairs::is_secret(label, value) || is_digest(value) && pairs::is_secret_label(label, value)
}

fn header_secrets(name: &str, value: &str) -> Vec<Secret<'static>> {
    authorization::in_field(name, value).into_iter().map(|range| Secret::named("", range)).collect()
}
