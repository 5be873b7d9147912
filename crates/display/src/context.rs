//! How every view reads a context, and writes its names and short values.
//!
//! Two different values never look the same: strings that could pass for another value are quoted,
//! and so are names that could pass for a path.

use std::{
    borrow::{Borrow, Cow},
    collections::BTreeMap,
};

use approval_api::{
    digest::Context,
    escape::exact,
    json::{self, Children, Fields, Lists, Tree},
    money::Money,
    proto::{ActionPolicy, Approval},
};
use approval_shell::field::{self, ShellLine};
use serde_json::{Map, Value, value::RawValue};

/// An object below a longer path is not flattened, because each field would repeat the path.
pub const MAX_PATH_BYTES: usize = 100;

/// A longer list is not shown on one line.
pub const MAX_INLINE_LIST_BYTES: usize = 80;

/// The fields of a proxied `request` that hold JSON in a string.
const ENCODED_FIELDS: [&str; 3] = ["arguments", "body", "graphql"];

/// The action's current rule, without the display settings if they are newer than the approval.
pub fn rule_for(approval: &Approval, rule: &ActionPolicy) -> ActionPolicy {
    let mut rule = rule.clone();
    if has_raw_values(approval) {
        rule.money.clear();
        rule.diff.clear();
    }
    rule
}

/// Whether the action's display settings have changed since the request.
pub fn has_raw_values(approval: &Approval) -> bool {
    approval.display_hints.as_ref().is_some_and(|hints| hints.raw_values)
}

/// Passes the fields of a context to `read`. A proxied request's JSON body has fields like an
/// object, although its text is still that of a string.
pub fn with_fields<T>(context: &Context, lists: Lists, read: impl FnOnce(Fields<'_>) -> T) -> T {
    // The decoded fields borrow from these strings.
    let mut bodies = Vec::new();
    let Children::Fields(mut fields) = Tree::of_context(context, lists).children else {
        return read(Fields::new());
    };

    if let Some(Tree { children: Children::Fields(request), .. }) = fields.get_mut("request") {
        for name in ENCODED_FIELDS {
            if let Some(body) = request.get(name).and_then(Tree::string) {
                bodies.push((name, body.into_owned()));
            }
        }
        for (name, body) in &bodies {
            if let Some(decoded) = decode(body)
                && let Some(value) = request.get_mut(*name)
            {
                value.children = Children::Fields(decoded);
            }
        }
    }
    read(fields)
}

/// The fields of the object in a string, if it is formatted as the proxy gate stores JSON.
fn decode(body: &str) -> Option<Fields<'_>> {
    let tree = Tree::new(json::written(body.as_bytes()).ok()?);
    let is_compact = tree.compact() == body;
    match tree.children {
        Children::Fields(fields) if is_compact && !fields.is_empty() => Some(fields),
        Children::Fields(_) | Children::Items(_) | Children::None => None,
    }
}

/// A JSON value that [`take`] can descend into.
pub trait JsonNode: Sized {
    type Name: Borrow<str> + Ord;

    /// The value's fields. `None` unless it is an object.
    fn fields_mut(&mut self) -> Option<&mut BTreeMap<Self::Name, Self>>;
}

impl<'a> JsonNode for Tree<'a> {
    type Name = Cow<'a, str>;

    fn fields_mut(&mut self) -> Option<&mut Fields<'a>> {
        match &mut self.children {
            Children::Fields(fields) => Some(fields),
            Children::Items(_) | Children::None => None,
        }
    }
}

/// Removes the value at a path such as `plan.before`, and the objects that this leaves empty.
pub fn take<N: JsonNode>(fields: &mut BTreeMap<N::Name, N>, path: &str) -> Option<N> {
    let Some((name, rest)) = path.split_once('.') else { return fields.remove(path) };
    let inner = fields.get_mut(name)?.fields_mut()?;
    let taken = take(inner, rest)?;
    if inner.is_empty() {
        fields.remove(name);
    }
    Some(taken)
}

/// The amounts of money among some fields, by name: `14.99 EUR (sent as 1499)`. Escaped.
pub fn amounts(fields: &Fields<'_>, rule: &ActionPolicy) -> BTreeMap<String, String> {
    let mut amounts = BTreeMap::new();
    for (name, declared) in &rule.money {
        let decimals = declared.decimals.clone().into_iter().collect();
        let money = Money { currency: declared.currency.clone(), decimals };
        if let Some(amount) = format_amount(fields, name, &money) {
            amounts.insert(name.clone(), amount);
        }
    }
    amounts
}

fn format_amount(fields: &Fields<'_>, name: &str, money: &Money) -> Option<String> {
    let mut values = Map::new();
    for field in [name, &money.currency] {
        values.insert(field.to_owned(), serde_json::from_str(fields.get(field)?.text).ok()?);
    }
    let formatted = money.format(name, &values)?;

    let amount = fields.get(name)?;
    let (sent, escaped) = match values[name].as_str() {
        Some(string) if string.contains('\n') => return None,
        Some(string) => (string, single_line_string(string)),
        None => (amount.text, amount.text.to_owned()),
    };
    if formatted.split(' ').next() == Some(sent) {
        Some(formatted)
    } else {
        Some(format!("{formatted} (sent as {escaped})"))
    }
}

/// One command of a shell field, or one line of a longer command.
pub struct CommandLine {
    /// The number of its line in the field, from 1.
    pub number: usize,
    /// The command's text, not escaped.
    pub source: String,
    /// Whether a built-in shell rule matches it.
    pub is_dangerous: bool,
}

/// The commands of a shell field. `None` for other fields, and if it cannot be parsed.
pub fn commands(context: &Context, rule: &ActionPolicy, field: &str) -> Option<Vec<CommandLine>> {
    if rule.fields.get(field)? != field::FIELD_TYPE {
        return None;
    }
    let values = serde_json::from_str(context.as_str()).ok()?;
    let line =
        ShellLine::parse(&values, field).filter(|line| !line.analysis.commands.is_empty())?;
    let commands = line.pieces().into_iter().map(|(number, source, is_dangerous)| CommandLine {
        number,
        source: source.to_owned(),
        is_dangerous,
    });
    Some(commands.collect())
}

/// A string without line breaks, escaped. It is quoted if it looks like another kind of value.
pub fn single_line_string(text: &str) -> String {
    let is_ambiguous = text.is_empty()
        || text.starts_with(['"', '[', '{'])
        || serde_json::from_str::<&RawValue>(text).is_ok();
    if is_ambiguous { quote(text) } else { exact(text) }
}

/// A field's name, escaped. It is quoted if it could pass for a path, or start with a diff's mark.
pub fn field_name(name: &str) -> String {
    let is_plain = !name.is_empty()
        && !name.starts_with('-')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    if is_plain { name.to_owned() } else { quote(name) }
}

/// A string as JSON, which escapes backslashes and control characters itself.
pub fn quote(text: &str) -> String {
    exact(&Value::from(text).to_string())
}
