//! Writes a draft as TOML, and escapes everything that came from the description.

use std::collections::{BTreeSet, HashSet};

use approval_api::{
    ellipsis::{Keep, ellipsize},
    escape::{Sentence, is_invisible},
};
use approval_routes::Source;

use super::{Draft, Options};

/// Action names start with the backend's name, and need room for more.
const MAX_BACKEND_NAME_CHARS: usize = 32;

const MAX_COMMENT_CHARS: usize = 100;
const MAX_WARNING_CHARS: usize = 400;

const OBSERVE_MODE: &str =
    "mode = \"observe\"    # every request passes; remove this line to enforce the rules below\n";

/// A draft in progress. Routes and tools appear in the order in which they are added.
pub(super) struct Writer<'a> {
    options: &'a Options,
    introduction: &'a str,
    /// The lines of the backend's own table.
    keys: String,
    tables: String,
    actions: HashSet<String>,
    warnings: Vec<String>,
    held: usize,
    allowed: usize,
}

impl<'a> Writer<'a> {
    /// `introduction`: complete comment lines. Fails if the options would make the draft invalid.
    pub(super) fn new(options: &'a Options, introduction: &'a str) -> Result<Self, String> {
        if options.backend.as_str().len() > MAX_BACKEND_NAME_CHARS {
            return Err(format!(
                "the backend's name starts each action's name, so it can have at most \
                 {MAX_BACKEND_NAME_CHARS} characters"
            ));
        }
        let source = Source::try_from(workspace(options).to_owned());
        if !source.is_ok_and(|source| source.constant().is_some()) {
            return Err("the workspace must be a plain name, without {field} or query:".to_owned());
        }
        Ok(Self {
            options,
            introduction,
            keys: String::new(),
            tables: String::new(),
            actions: HashSet::new(),
            warnings: Vec::new(),
            held: 0,
            allowed: 0,
        })
    }

    pub(super) fn warn(&mut self, text: &str) {
        self.warnings.push(printable(text));
    }

    /// Adds a line to the backend's table. It must already be escaped.
    pub(super) fn key(&mut self, line: &str) {
        self.keys += &format!("{line}\n");
    }

    /// Lists the fields whose values approvers must not see.
    pub(super) fn redact(&mut self, names: &BTreeSet<String>) {
        if !names.is_empty() {
            let names: Vec<String> = names.iter().map(|name| quote(name)).collect();
            self.key(&format!("secret_fields = [{}]", names.join(", ")));
        }
    }

    /// Adds lines that are already escaped.
    pub(super) fn raw(&mut self, lines: &str) {
        self.tables += lines;
    }

    /// Starts a table in one of the backend's lists, such as `routes`. It must be followed by
    /// [`allowed`](Self::allowed) or [`gate`](Self::gate).
    pub(super) fn table(&mut self, comment: &str, list: &str, key: &str, value: &str) {
        let comment = comment_line(comment);
        let backend = &self.options.backend;
        self.raw(&format!("\n{comment}[[backends.{backend}.{list}]]\n{key} = {}\n", quote(value)));
    }

    /// Ends a table whose requests pass.
    pub(super) fn allowed(&mut self) {
        self.allowed += 1;
        self.raw("allow = true\n");
    }

    /// Ends a table whose requests are held. All tables of one kind, such as `post`, share an
    /// action.
    pub(super) fn gate(&mut self, kind: &str) {
        self.held += 1;
        let action = format!("{}_{kind}", self.options.backend);
        let workspace = quote(workspace(self.options));
        self.raw(&format!("action = \"{action}\"\nworkspace_id = {workspace}\n"));
        if self.actions.insert(action.clone()) {
            let title = quote(&format!("{{request}}{}", self.place()));
            self.raw(&format!("[actions.{action}]\ntitle = {title}\n"));
            if self.options.self_approval {
                self.raw("self_approval = true\n");
            }
        }
    }

    /// The end of each title.
    fn place(&self) -> String {
        match self.options.backend.as_str() {
            backend if backend == workspace(self.options) => " on {workspace}".to_owned(),
            backend => format!(" on {backend} in {{workspace}}"),
        }
    }

    pub(super) fn allow(&mut self, comment: &str, request: &str) {
        self.table(comment, "routes", "request", request);
        self.allowed();
    }

    /// Holds a route with the action of its method, such as `shop_post`.
    pub(super) fn hold(&mut self, comment: &str, request: &str) {
        self.table(comment, "routes", "request", request);
        let method = request.split(' ').next().unwrap_or_default().to_ascii_lowercase();
        self.gate(&method);
    }

    /// Adds an `allow` route that is commented out.
    pub(super) fn offer(&mut self, comment: &str, request: &str) {
        let comment = plain(comment);
        let backend = &self.options.backend;
        let comment = if comment.is_empty() { comment } else { format!("    # {comment}") };
        self.raw(&format!(
            "\n# [[backends.{backend}.routes]]{comment}\n# request = {}\n# allow = true\n",
            quote(request)
        ));
    }

    pub(super) fn finish(self) -> Draft {
        let Self { options, introduction, keys, tables, warnings, held, allowed, .. } = self;
        // The empty line ends the last line of a policy that has no final newline.
        let mut text = format!("\n{introduction}");
        text.extend(warnings.iter().map(|warning| format!("# WARNING: {warning}\n")));
        let mode = if options.observe { OBSERVE_MODE } else { "" };
        text += &format!("[backends.{}]\n{mode}{keys}{tables}", options.backend);
        Draft { text, warnings, held, allowed }
    }
}

pub(super) fn workspace(options: &Options) -> &str {
    options.workspace.as_ref().map_or(options.backend.as_str(), |workspace| workspace.as_str())
}

fn comment_line(text: &str) -> String {
    let text = plain(text);
    if text.is_empty() { text } else { format!("# {text}\n") }
}

/// The first line of a text, shortened, and without hidden characters.
pub(super) fn plain(text: &str) -> String {
    let line = text.trim_start().lines().next().unwrap_or_default();
    let words = line.split_whitespace().map(|word| word.replace(is_unprintable, ""));
    let words: Vec<String> = words.filter(|word| !word.is_empty()).collect();
    ellipsize(&words.join(" "), MAX_COMMENT_CHARS, Keep::Start(MAX_COMMENT_CHARS - 1)).into_owned()
}

fn is_unprintable(c: char) -> bool {
    c.is_control() || is_invisible(c)
}

/// One line that is safe in a comment and in a terminal.
pub(super) fn printable(text: &str) -> String {
    Sentence(&ellipsize(text, MAX_WARNING_CHARS, Keep::Start(MAX_WARNING_CHARS - 1))).to_string()
}

/// A TOML string. The `toml` crate would leave C1 controls and bidirectional overrides unescaped.
pub(super) fn quote(text: &str) -> String {
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        c if is_unprintable(c) => format!("\\U{:08X}", u32::from(c)),
        c => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}
