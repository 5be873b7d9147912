//! Finds the fields of a context that unmistakably hold secrets.
//!
//! Every gated call gets here, so this reads the JSON text once and builds no tree. Neighbours can
//! give a secret away, so a string is checked when its list or object ends.

use std::{borrow::Cow, cell::LazyCell, ops::Range};

use crate::{
    authorization,
    characters::Characters,
    commands,
    free_text::mask,
    json::{Reader, Token},
    names::{Place, ends_with_any, is_any, is_command_name, is_secret},
    pairs,
    text::{Kind, first_kind},
    values::{is_hex_digest, is_resource_name, is_unmistakable},
};

/// An error must stay short, and the sender chooses the names.
const MAX_FIELDS: usize = 5;
const MAX_PATH_CHARS: usize = 100;

/// Both paths are shortened to 100 characters. A secret in a field's name is masked, but control
/// characters are not escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretField {
    /// Such as `database.url` or `env[2].value`.
    pub path: String,
    /// The path that would exempt it, such as `env.value`.
    pub exemption: String,
    pub kind: Kind,
}

/// The first five fields of a JSON object that hold a secret. `json` must be valid, and its depth
/// must have been limited.
///
/// The name of a top-level field that `is_declared` is no evidence, but its content is searched.
/// Nothing is reported within the `exempt` paths, which are field names joined by dots.
pub fn in_context(
    json: &str,
    is_declared: impl Fn(&str) -> bool,
    exempt: &[String],
) -> Vec<SecretField> {
    let mut search = Search {
        reader: Reader::new(json),
        fields: Vec::new(),
        items: Vec::new(),
        is_declared: &is_declared,
        findings: Findings { exempt, first: Vec::new() },
    };
    match search.reader.value() {
        Some(Token::Object) => search.read_object(&Path::Root, ""),
        Some(Token::List) => search.read_list(&Path::Root, ""),
        Some(Token::String(..)) | None => {}
    }
    search.findings.first.iter().map(Finding::describe).collect()
}

/// The place of a value, with a link to the place of its list or object.
enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl Path<'_> {
    fn top_level_name(&self) -> Option<&str> {
        if let Self::Field(Self::Root, name) = self { Some(name) } else { None }
    }

    fn names(&self) -> Vec<&str> {
        match self {
            Self::Root => Vec::new(),
            Self::Field(object, name) => object.names().into_iter().chain([*name]).collect(),
            Self::Item(list, _) => list.names(),
        }
    }

    fn to_steps(&self) -> Vec<Step> {
        let (parent, step) = match *self {
            Self::Root => return Vec::new(),
            Self::Field(object, name) => (object, Step::Field(name.to_owned())),
            Self::Item(list, index) => (list, Step::Item(index)),
        };
        parent.to_steps().into_iter().chain([step]).collect()
    }
}

/// A step from a JSON value to one within it.
enum Step {
    Field(String),
    Item(usize),
}

/// A string in an object.
struct Field<'a> {
    offset: usize,
    name: Cow<'a, str>,
    text: Cow<'a, str>,
}

/// A string in a list.
struct Item<'a> {
    offset: usize,
    index: usize,
    text: Cow<'a, str>,
}

struct Search<'a> {
    reader: Reader<'a>,
    /// All open objects share this stack, so a small object needs no allocation.
    fields: Vec<Field<'a>>,
    /// The same for lists.
    items: Vec<Item<'a>>,
    is_declared: &'a dyn Fn(&str) -> bool,
    findings: Findings<'a>,
}

impl Search<'_> {
    /// `nearest` is the name of the nearest field.
    fn read_object(&mut self, path: &Path<'_>, nearest: &str) {
        let first = self.fields.len();
        let mut selects_secret = false;
        while let Some(name) = self.reader.name() {
            let offset = self.reader.position;
            let path = Path::Field(path, &name);
            if let Some(kind) = first_kind(&name, Characters::of(&name)) {
                self.findings.add(offset, &path, kind);
            }

            selects_secret |= names_a_secret(&name);
            match self.reader.value() {
                Some(Token::String(_, text)) => self.fields.push(Field { offset, name, text }),
                Some(Token::Object) => self.read_object(&path, &name),
                Some(Token::List) => self.read_list(&path, pairs::shared_name(&name)),
                None => {}
            }
        }

        if self.fields.len() > first {
            self.check_fields(first, path, nearest, selects_secret);
            self.fields.truncate(first);
        }
    }

    fn read_list(&mut self, path: &Path<'_>, name: &str) {
        let first = self.items.len();
        let mut index = 0;
        while let Some(token) = self.reader.item(&mut index) {
            match token {
                Token::String(range, text) => {
                    self.items.push(Item { offset: range.end, index, text });
                }
                Token::Object => self.read_object(&Path::Item(path, index), name),
                Token::List => self.read_list(&Path::Item(path, index), name),
            }
        }

        if self.items.len() > first {
            self.check_items(first, path, name);
            self.items.truncate(first);
        }
    }

    // Inlined, it would slow down the reading of every object.
    #[inline(never)]
    fn check_fields(
        &mut self,
        first: usize,
        object: &Path<'_>,
        nearest: &str,
        selects_secret: bool,
    ) {
        let fields = &self.fields[first..];
        let labels = LazyCell::new(|| {
            let strings = fields.iter().map(|field| (&*field.name, &*field.text));
            let is_declared = object.top_level_name().is_some_and(self.is_declared);
            pairs::labels(if is_declared { "" } else { nearest }, strings)
        });

        for Field { offset, name, text } in fields {
            let path = Path::Field(object, name);
            let is_named = is_secret(Place::Body, name)
                && is_unmistakable(name, text)
                && !path.top_level_name().is_some_and(self.is_declared)
                && !(selects_secret
                    && ends_with_any(name, &["secretkey"])
                    && is_resource_name(text));
            let is_paired = pairs::is_value_name(name)
                && labels.iter().any(|label| is_paired_secret(label, text));
            if let Some(kind) = Syntax::of(name).kind_of(text, is_named || is_paired) {
                self.findings.add(*offset, &path, kind);
            }
        }
    }

    #[inline(never)]
    fn check_items(&mut self, first: usize, list: &Path<'_>, name: &str) {
        let items = &self.items[first..];
        let syntax = Syntax::of(name);

        let mut arguments = Vec::new();
        // Unless a list is a command, only a long option can give a secret away.
        if syntax == Syntax::Command || items.iter().any(|item| item.text.starts_with("--")) {
            let mut words = vec![""; items.last().map_or(0, |last| last.index + 1)];
            for item in items {
                words[item.index] = &item.text;
            }
            arguments = commands::unmistakable_arguments(name, &words);
        }

        for Item { offset, index, text } in items {
            if let Some(kind) = syntax.kind_of(text, arguments.binary_search(index).is_ok()) {
                self.findings.add(*offset, &Path::Item(list, *index), kind);
            }
        }
    }
}

struct Finding {
    offset: usize,
    steps: Vec<Step>,
    kind: Kind,
}

impl Finding {
    fn describe(&self) -> SecretField {
        let mut path = String::new();
        let mut names = Vec::new();
        for step in &self.steps {
            match step {
                Step::Field(name) => {
                    let name = mask(name);
                    path.extend([if path.is_empty() { "" } else { "." }, &name]);
                    names.push(name);
                }
                Step::Item(index) => path += &format!("[{index}]"),
            }
        }

        let exemption = names.join(".").chars().take(MAX_PATH_CHARS).collect();
        SecretField {
            path: path.chars().take(MAX_PATH_CHARS).collect(),
            exemption,
            kind: self.kind,
        }
    }
}

struct Findings<'a> {
    exempt: &'a [String],
    /// Ordered by their offsets. An outer object ends later, but can have earlier findings.
    first: Vec<Finding>,
}

impl Findings<'_> {
    fn add(&mut self, offset: usize, path: &Path<'_>, kind: Kind) {
        let rank = self.first.partition_point(|other| other.offset <= offset);
        let names = LazyCell::new(|| path.names());
        if rank < MAX_FIELDS && !self.exempt.iter().any(|dotted| is_within(&names, dotted)) {
            self.first.insert(rank, Finding { offset, steps: path.to_steps(), kind });
            self.first.truncate(MAX_FIELDS);
        }
    }
}

/// Whether `dotted` is the start of `names`, joined by dots. A name can have dots of its own.
fn is_within(names: &[&str], dotted: &str) -> bool {
    let [name, inner @ ..] = names else { return false };
    dotted.strip_prefix(name).is_some_and(|rest| {
        rest.is_empty() || rest.strip_prefix('.').is_some_and(|rest| is_within(inner, rest))
    })
}

/// How to read the strings of a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Authorization,
    Command,
    Text,
}

impl Syntax {
    fn of(name: &str) -> Self {
        if authorization::is_header_name(name) {
            Self::Authorization
        } else if is_command_name(name) {
            Self::Command
        } else {
            Self::Text
        }
    }

    /// The kind of a secret in a string. `is_named` is true if a name has given it away.
    #[inline(always)]
    fn kind_of(self, text: &str, is_named: bool) -> Option<Kind> {
        let characters = Characters::of(text);
        if let Some(kind) = first_kind(text, characters) {
            return Some(kind);
        }
        match self {
            Self::Authorization if is_any_refused(text, authorization::in_header(text)) => {
                Some(Kind::Credentials)
            }
            Self::Command
                if commands::may_be_script(characters)
                    && is_any_refused(
                        text,
                        commands::in_script(text).into_iter().map(|one| one.range),
                    ) =>
            {
                Some(Kind::Named)
            }
            _ => is_named.then_some(Kind::Named),
        }
    }
}

fn is_paired_secret(label: &str, value: &str) -> bool {
    pairs::is_secret_label(label, value) && is_unmistakable(label, value)
        || is_any_refused(value, authorization::in_field(label, value))
}

fn is_any_refused(text: &str, secrets: impl IntoIterator<Item = Range<usize>>) -> bool {
    secrets.into_iter().any(|secret| !is_hex_digest(&text[secret]))
}

/// Whether a field names a Kubernetes Secret, so that a `secretKey` beside it selects an entry.
fn names_a_secret(field: &str) -> bool {
    ends_with_any(field, &["secretname", "existingsecret"]) || is_any(field, &["remoteRef"])
}
