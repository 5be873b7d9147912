//! The parts of a document that the gate needs, taken from `apollo-parser`'s syntax tree.

use std::{collections::BTreeMap, ops::Range};

use apollo_parser::{
    Parser, SyntaxKind, SyntaxNode,
    cst::{self, CstNode},
};
use strum::{Display, EnumString};

use super::tokens;

/// The directives whose meaning does not depend on the schema.
const BUILT_IN_DIRECTIVES: [&str; 2] = ["include", "skip"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum OperationType {
    Query,
    Mutation,
    Subscription,
}

/// An operation or a fragment.
pub(super) struct Definition {
    /// `None` for a fragment.
    pub(super) operation_type: Option<OperationType>,
    pub(super) name: Option<String>,
    /// The definition's bytes in the document.
    pub(super) span: Range<usize>,
    /// The declared variables, with their defaults.
    pub(super) variables: BTreeMap<String, Option<Value>>,
    /// The definition's outermost selections, including those in inline fragments.
    pub(super) selections: Vec<Selection>,
    /// The fragments that it spreads at any depth.
    pub(super) spreads: Vec<String>,
    /// The arguments of its fields and directives at any depth.
    pub(super) argument_lists: Vec<ArgumentList>,
    /// The definition's directives that only the server knows.
    pub(super) custom_directives: Vec<String>,
}

pub(super) enum Selection {
    /// `arguments` is where its argument list starts in the document.
    Field {
        name: String,
        arguments: Option<usize>,
    },
    Spread(String),
}

pub(super) struct ArgumentList {
    /// The name of its field. `None`: it belongs to a directive.
    pub(super) field: Option<String>,
    /// The arguments by name, as a [`ValueKind::Object`].
    pub(super) value: Value,
}

pub(super) struct Value {
    /// The value's bytes in the document.
    pub(super) span: Range<usize>,
    pub(super) kind: ValueKind,
}

pub(super) enum ValueKind {
    /// The value as JSON text. An enum value is a string, as it is in a variable.
    Scalar(String),
    Variable(String),
    List(Vec<Value>),
    Object(BTreeMap<String, Value>),
}

/// The definitions of a document, in its order.
pub(super) fn parse(document: &str) -> Result<Vec<Definition>, String> {
    let spaced = tokens::checked(document)?;
    let tree = Parser::new(&spaced).parse();
    if let Some(error) = tree.errors().next() {
        return Err(tokens::syntax_error(document, error.index()));
    }
    let root = tree.document();
    // Spans are only valid if the tree has every byte.
    if spaced.len() != document.len() || root.source_string() != spaced {
        return Err(tokens::syntax_error(document, 0));
    }
    let reader = Reader { document };
    root.definitions().map(|definition| reader.definition(&definition)).collect()
}

/// The bytes of a node, without the white space and comments around it.
fn span(node: &SyntaxNode) -> Range<usize> {
    let ignored = [SyntaxKind::WHITESPACE, SyntaxKind::COMMENT];
    let tokens = node.descendants_with_tokens().filter_map(|element| element.into_token());
    let significant = tokens.filter(|token| !ignored.contains(&token.kind()));
    let covered = significant.map(|token| token.text_range()).reduce(|all, next| all.cover(next));
    let range = covered.unwrap_or_else(|| node.text_range());
    usize::from(range.start())..usize::from(range.end())
}

struct Reader<'a> {
    document: &'a str,
}

impl Reader<'_> {
    fn definition(&self, definition: &cst::Definition) -> Result<Definition, String> {
        let node = definition.syntax();
        let (operation_type, variables, selection_set) = match definition {
            cst::Definition::OperationDefinition(operation) => {
                let keyword = match operation.operation_type() {
                    Some(keyword) => self.text(keyword.syntax()).parse().ok(),
                    None => Some(OperationType::Query),
                };
                let keyword = self.required(keyword, node)?;
                (Some(keyword), operation.variable_definitions(), operation.selection_set())
            }
            cst::Definition::FragmentDefinition(fragment) => (None, None, fragment.selection_set()),
            _ => {
                return Err("the document defines types: send only operations and fragments".into());
            }
        };

        let mut parsed = Definition {
            operation_type,
            name: definition.name().map(|name| self.text(name.syntax()).to_owned()),
            span: span(node),
            variables: BTreeMap::new(),
            selections: Vec::new(),
            spreads: Vec::new(),
            argument_lists: Vec::new(),
            custom_directives: Vec::new(),
        };

        for variable in variables.iter().flat_map(cst::VariableDefinitions::variable_definitions) {
            let name = self.name(variable.variable().and_then(|one| one.name()), node)?;
            let default = variable.default_value().map(|one| self.value(one.value(), one.syntax()));
            if parsed.variables.insert(name.clone(), default.transpose()?).is_some() {
                return Err(format!("the variable ${name} is declared twice: declare it once"));
            }
        }

        self.add_selections(&self.required(selection_set, node)?, &mut parsed.selections)?;
        self.add_descendants(node, &mut parsed)?;
        Ok(parsed)
    }

    /// Adds the spreads, custom directives and argument lists at every depth of a definition.
    fn add_descendants(&self, root: &SyntaxNode, parsed: &mut Definition) -> Result<(), String> {
        for node in root.descendants() {
            if let Some(spread) = cst::FragmentSpread::cast(node.clone()) {
                parsed.spreads.push(self.spread_name(&spread)?);
            } else if let Some(directive) = cst::Directive::cast(node.clone()) {
                let name = self.name(directive.name(), &node)?;
                if !BUILT_IN_DIRECTIVES.contains(&name.as_str()) {
                    parsed.custom_directives.push(name);
                }
            } else if let Some(list) = cst::Arguments::cast(node.clone()) {
                let field = node.parent().and_then(cst::Field::cast);
                let field = field.map(|field| self.name(field.name(), &node)).transpose()?;
                let kind =
                    self.object(list.arguments().map(|one| (one.name(), one.value())), &node)?;
                let value = Value { span: span(&node), kind };
                parsed.argument_lists.push(ArgumentList { field, value });
            }
        }
        Ok(())
    }

    /// Type conditions and directives are ignored: a field that may run counts as present.
    fn add_selections(
        &self,
        set: &cst::SelectionSet,
        found: &mut Vec<Selection>,
    ) -> Result<(), String> {
        for selection in set.selections() {
            match selection {
                cst::Selection::Field(field) => found.push(Selection::Field {
                    name: self.name(field.name(), field.syntax())?,
                    arguments: field.arguments().map(|list| span(list.syntax()).start),
                }),
                cst::Selection::FragmentSpread(spread) => {
                    found.push(Selection::Spread(self.spread_name(&spread)?));
                }
                cst::Selection::InlineFragment(inline) => {
                    let inner = self.required(inline.selection_set(), inline.syntax())?;
                    self.add_selections(&inner, found)?;
                }
            }
        }
        Ok(())
    }

    fn value(&self, value: Option<cst::Value>, parent: &SyntaxNode) -> Result<Value, String> {
        let value = self.required(value, parent)?;
        let node = value.syntax();
        let kind = match &value {
            cst::Value::Variable(variable) => {
                ValueKind::Variable(self.name(variable.name(), node)?)
            }
            cst::Value::StringValue(text) => json_string(String::from(text)),
            cst::Value::EnumValue(_) => json_string(self.text(node).to_owned()),
            // JSON writes these in the same way.
            cst::Value::IntValue(_)
            | cst::Value::FloatValue(_)
            | cst::Value::BooleanValue(_)
            | cst::Value::NullValue(_) => ValueKind::Scalar(self.text(node).to_owned()),
            cst::Value::ListValue(list) => {
                let items = list.values().map(|item| self.value(Some(item), node));
                ValueKind::List(items.collect::<Result<_, _>>()?)
            }
            cst::Value::ObjectValue(object) => {
                self.object(object.object_fields().map(|one| (one.name(), one.value())), node)?
            }
        };
        Ok(Value { span: span(node), kind })
    }

    fn object(
        &self,
        fields: impl Iterator<Item = (Option<cst::Name>, Option<cst::Value>)>,
        node: &SyntaxNode,
    ) -> Result<ValueKind, String> {
        let mut parsed = BTreeMap::new();
        for (name, value) in fields {
            let name = self.name(name, node)?;
            if parsed.insert(name.clone(), self.value(value, node)?).is_some() {
                return Err(format!(
                    "the argument or input field {name} occurs twice: send it once"
                ));
            }
        }
        Ok(ValueKind::Object(parsed))
    }

    fn spread_name(&self, spread: &cst::FragmentSpread) -> Result<String, String> {
        self.name(spread.fragment_name().and_then(|name| name.name()), spread.syntax())
    }

    fn name(&self, name: Option<cst::Name>, parent: &SyntaxNode) -> Result<String, String> {
        Ok(self.text(self.required(name, parent)?.syntax()).to_owned())
    }

    fn text(&self, node: &SyntaxNode) -> &str {
        &self.document[span(node)]
    }

    /// The tree of an error-tolerant parser can lack any part.
    fn required<T>(&self, part: Option<T>, parent: &SyntaxNode) -> Result<T, String> {
        part.ok_or_else(|| tokens::syntax_error(self.document, span(parent).start))
    }
}

fn json_string(text: String) -> ValueKind {
    ValueKind::Scalar(serde_json::Value::String(text).to_string())
}
