//! Selects the operation that runs, and finds its top-level fields.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Request,
    syntax::{self, Definition, OperationType, Selection},
    tokens::MAX_DEPTH,
};

/// A fragment is expanded at most twice. That finds every field, shows that one is repeated, and
/// takes linear time.
const MAX_EXPANSIONS: usize = 2;

/// The operation that a server runs for a request.
pub struct Operation {
    pub operation_type: OperationType,
    /// The top-level fields: at least one. Each alias or repetition is another entry, whatever
    /// `@skip`, `@include` or a type condition say.
    pub fields: Vec<Field>,
    pub(super) request: Request,
    pub(super) definitions: Vec<Definition>,
    /// The index of the operation in `definitions`.
    pub(super) root: usize,
    /// The indices of the operation and of the fragments that it uses.
    pub(super) running: BTreeSet<usize>,
}

pub struct Field {
    /// The field's name in the schema, never its alias.
    pub name: String,
    /// Where its argument list starts in the document.
    pub(super) arguments: Option<usize>,
}

impl Operation {
    /// Fails if the document is invalid or ambiguous, or has more than 256 KiB, 20,000 tokens or
    /// 64 levels.
    pub(crate) fn of(request: Request) -> Result<Self, String> {
        let definitions = syntax::parse(&request.document)?;
        let (root, operation_type) = select(&definitions, request.operation_name.as_deref())?;
        let mut expansion = Expansion::new(&definitions)?;
        expansion.expand(root)?;

        let mut running = BTreeSet::from([root]);
        let mut unread = vec![root];
        while let Some(at) = unread.pop() {
            for name in &definitions[at].spreads {
                let fragment = expansion.fragment(name)?;
                if running.insert(fragment) {
                    unread.push(fragment);
                }
            }
        }

        let mut fields = expansion.fields;
        if fields.iter().any(has_effect) {
            fields.retain(has_effect);
        }
        if fields.is_empty() {
            return Err("the operation must select a field".to_owned());
        }

        Ok(Self { operation_type, fields, request, definitions, root, running })
    }
}

/// Clients add `__typename` by themselves, and it runs nothing (section 4.1).
fn has_effect(field: &Field) -> bool {
    field.name != "__typename" || field.arguments.is_some()
}

fn select(
    definitions: &[Definition],
    wanted: Option<&str>,
) -> Result<(usize, OperationType), String> {
    let mut operations = BTreeMap::new();
    for (at, Definition { operation_type, name, .. }) in definitions.iter().enumerate() {
        if let Some(operation_type) = operation_type
            && operations.insert(name.as_deref(), (at, *operation_type)).is_some()
        {
            return Err("two operations have the same name, or none: give each its own".to_owned());
        }
    }
    let found = match (wanted, operations.len()) {
        (_, 0) => Err("the document must have an operation"),
        (_, 2..) if operations.contains_key(&None) => {
            Err("an operation without a name must be the only one: name it")
        }
        (None, 2..) => Err("the document has several operations: name one in operationName"),
        (None, _) => Ok(operations.values().next()),
        (name, _) => Ok(operations.get(&name)),
    };
    Ok(*found?.ok_or("operationName must name an operation of the document")?)
}

struct Expansion<'a> {
    definitions: &'a [Definition],
    fragments: BTreeMap<&'a str, usize>,
    /// How often each definition has been expanded.
    counts: Vec<usize>,
    /// The definitions that are being expanded.
    stack: Vec<usize>,
    fields: Vec<Field>,
}

impl<'a> Expansion<'a> {
    fn new(definitions: &'a [Definition]) -> Result<Self, String> {
        let mut fragments = BTreeMap::new();
        for (at, definition) in definitions.iter().enumerate() {
            if let (None, Some(name)) = (definition.operation_type, &definition.name)
                && fragments.insert(name.as_str(), at).is_some()
            {
                return Err(format!("the fragment {name} is defined twice: define it once"));
            }
        }
        let counts = vec![0; definitions.len()];
        Ok(Self { definitions, fragments, counts, stack: Vec::new(), fields: Vec::new() })
    }

    fn fragment(&self, name: &str) -> Result<usize, String> {
        let found = self.fragments.get(name).copied();
        found.ok_or_else(|| format!("the fragment {name} is missing: define it in the document"))
    }

    fn expand(&mut self, at: usize) -> Result<(), String> {
        if self.stack.contains(&at) || self.stack.len() > MAX_DEPTH {
            return Err(format!(
                "fragments form a cycle, or have more than {MAX_DEPTH} levels: inline them"
            ));
        } else if self.counts[at] == MAX_EXPANSIONS {
            return Ok(());
        }

        self.counts[at] += 1;
        self.stack.push(at);
        let definitions = self.definitions;
        for selection in &definitions[at].selections {
            match selection {
                Selection::Field { name, arguments } => {
                    self.fields.push(Field { name: name.clone(), arguments: *arguments });
                }
                Selection::Spread(name) => {
                    let fragment = self.fragment(name)?;
                    self.expand(fragment)?;
                }
            }
        }
        self.stack.pop();
        Ok(())
    }
}
