//! What approvers see of an operation, and what their approval covers.
//!
//! The caller masks each argument list as JSON. Wherever the result differs, the document's text
//! is replaced too, so every way to hide or ignore an argument also applies to the document.
//! Replacements are written as `<…>`, which is not GraphQL, so no sender can imitate them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use approval_api::json;
use serde_json::value::RawValue;

use super::{
    Field, Operation,
    syntax::{ArgumentList, Value, ValueKind},
};
use crate::decode::output_budget;

/// Turns an object of arguments into compact JSON, without what is ignored, and with a placeholder
/// for what is hidden.
type Mask<'a> = &'a dyn Fn(&RawValue) -> Result<Option<String>, String>;

pub struct Masks<'a> {
    /// The mask for the arguments of the top-level field.
    pub top_level: Mask<'a>,
    /// The mask for the arguments of other fields and of directives.
    pub nested: Mask<'a>,
    /// Hashes the parts of the request that do not run, and in which no secret could be located.
    pub hash: &'a dyn Fn(&[u8]) -> String,
}

/// A top-level field. Its arguments and `rest` together cover the request.
pub struct View {
    /// An object with variables and their defaults filled in. It is not masked.
    pub arguments: Box<RawValue>,
    /// A compact JSON object with the masked `document` and, if there are any, `operation_name`,
    /// `unused_variables` and `client_library`.
    pub rest: String,
    /// What may change the operation's effect besides `arguments`, as phrases.
    pub other_inputs: Vec<String>,
}

impl Operation {
    /// `field` is one of [`Self::fields`]. Fails if a variable is not declared, if `null` replaces
    /// its default, or if the resolved values exceed their budget or 32 levels. The error
    /// continues a sentence about the operation.
    pub(crate) fn view(&self, field: &Field, masks: &Masks<'_>) -> Result<View, String> {
        let mut editor = Editor::new(self);
        let mut arguments = "{}".to_owned();
        let mut other_inputs = Vec::new();
        for (at, definition) in self.definitions.iter().enumerate() {
            if !self.running.contains(&at) {
                let hash = (masks.hash)(self.request.document[definition.span.clone()].as_bytes());
                editor
                    .replace(&definition.span, &format!("a definition that does not run: {hash}"));
                continue;
            }

            let directives = definition.custom_directives.iter();
            other_inputs.extend(directives.map(|name| format!("the directive @{name}")));

            for ArgumentList { field: owner, value } in &definition.argument_lists {
                let is_top_level = field.arguments == Some(value.span.start);
                let resolved = editor.resolve(value)?.unwrap_or_default();
                let shown = if is_top_level {
                    (masks.top_level)(checked(&resolved)?)?
                } else {
                    (masks.nested)(checked(&resolved)?)?
                };
                let shown = shown.as_deref().map(checked).transpose()?;
                editor.edit(value, checked(&resolved)?, shown, is_top_level);

                if is_top_level {
                    arguments = resolved;
                } else {
                    other_inputs.extend(owner.iter().map(|name| format!("arguments of {name}")));
                }
            }
        }

        let request = &self.request;
        let unused = request.variables.iter().filter(|(name, _)| !editor.used.contains(&***name));
        let unused: BTreeMap<&String, String> =
            unused.map(|(name, value)| (name, (masks.hash)(value.as_bytes()))).collect();
        other_inputs.extend(unused.keys().map(|name| format!("the unused variable ${name}")));
        let unused = (!unused.is_empty()).then(|| serde_json::json!(unused));

        let rest: [(&str, Option<serde_json::Value>); 4] = [
            ("client_library", request.client_library.clone().map(Into::into)),
            ("document", Some(editor.finish(masks.hash).into())),
            ("operation_name", request.operation_name.clone().map(Into::into)),
            ("unused_variables", unused),
        ];
        let rest = rest.into_iter();
        let rest = rest.filter_map(|(name, value)| Some((name.to_owned(), value?.to_string())));
        let arguments = checked(&arguments)?.to_owned();
        Ok(View { arguments, rest: json::object(rest), other_inputs })
    }
}

fn checked(text: &str) -> Result<&RawValue, String> {
    let why = "has an argument with more than 32 levels, or with a number that is out of range";
    json::written(text.as_bytes()).map_err(|_| why.to_owned())
}

/// Resolves values, and collects the changes to the document's text.
struct Editor<'a> {
    operation: &'a Operation,
    /// The bytes that may still be resolved. Each use of a variable repeats its value.
    budget: usize,
    used: BTreeSet<&'a str>,
    /// The variables that feed something hidden or ignored.
    masked: BTreeSet<&'a str>,
    /// The replacements, which never overlap.
    edits: Vec<(Range<usize>, String)>,
}

impl<'a> Editor<'a> {
    fn new(operation: &'a Operation) -> Self {
        let used = BTreeSet::new();
        let masked = BTreeSet::new();
        let request = &operation.request;
        let variables: usize = request.variables.values().map(String::len).sum();
        let budget = output_budget(request.document.len() + variables);
        Self { operation, budget, used, masked, edits: Vec::new() }
    }

    /// The value in compact JSON. `None`: it is a variable without a value, which counts as not
    /// sent (sections 6.4.1 and 3.10).
    fn resolve(&mut self, value: &'a Value) -> Result<Option<String>, String> {
        let Operation { request, definitions, root, .. } = self.operation;
        let leaf = match &value.kind {
            ValueKind::Scalar(text) => text,
            ValueKind::Variable(name) => {
                let default = definitions[*root].variables.get(name).ok_or_else(|| {
                    format!("uses the variable ${name} without declaring it: declare it")
                })?;
                self.used.insert(name);
                match (request.variables.get(name), default) {
                    // Before the specification of June 2018, the default applied in this case.
                    (Some(sent), Some(default))
                        if sent == "null" && request.document[default.span.clone()] != *"null" =>
                    {
                        return Err(format!(
                            "sends null for ${name}, which some servers replace with its default: \
                             remove the default, or the null"
                        ));
                    }
                    (Some(sent), _) => sent,
                    // The parser refuses a variable in a default, so this ends.
                    (None, Some(default)) => return self.resolve(default),
                    (None, None) => return Ok(None),
                }
            }
            ValueKind::List(items) => {
                let mut resolved = Vec::new();
                for item in items {
                    resolved.push(self.resolve(item)?.unwrap_or_else(|| "null".to_owned()));
                }
                self.count(value.span.len())?;
                return Ok(Some(format!("[{}]", resolved.join(","))));
            }
            ValueKind::Object(fields) => {
                let mut resolved = Vec::new();
                for (name, field) in fields {
                    resolved.extend(self.resolve(field)?.map(|field| (name.clone(), field)));
                }
                self.count(value.span.len())?;
                return Ok(Some(json::object(resolved.into_iter())));
            }
        };

        self.count(leaf.len())?;
        Ok(Some(leaf.clone()))
    }

    fn count(&mut self, bytes: usize) -> Result<(), String> {
        let why = "has too large arguments once its variables are filled in";
        self.budget = self.budget.checked_sub(bytes).ok_or(why)?;
        Ok(())
    }

    /// Edits a value in the document so that it reveals exactly what the mask shows. `resolved` is
    /// the value with its variables filled in. `shown` is `resolved` after masking, or `None` if
    /// the value is ignored.
    fn edit(
        &mut self,
        value: &'a Value,
        resolved: &RawValue,
        shown: Option<&RawValue>,
        is_top_level: bool,
    ) {
        let is_masked = shown.is_none_or(|shown| shown.get() != resolved.get());
        let text = shown.map_or("ignored", RawValue::get);

        match (&value.kind, shown.and_then(json::members), shown.and_then(json::items)) {
            (ValueKind::Variable(name), ..) => {
                self.masked.extend(is_masked.then_some(name.as_str()));
                // Insert the value after the variable, as in `$limit<10>`. The top-level field does
                // not need that, because approvers see its arguments above the document.
                if !is_top_level {
                    self.replace(&(value.span.end..value.span.end), text);
                }
            }
            (ValueKind::Object(fields), Some(shown), _) => {
                let resolved = json::members(resolved).unwrap_or_default();
                for (name, field) in fields {
                    if let Some(resolved) = resolved.get(name) {
                        self.edit(field, resolved, shown.get(name).copied(), is_top_level);
                    }
                }
            }
            (ValueKind::List(items), _, Some(shown)) => {
                let resolved = json::items(resolved).unwrap_or_default();
                for (at, (item, resolved)) in items.iter().zip(resolved).enumerate() {
                    self.edit(item, resolved, shown.get(at).copied(), is_top_level);
                }
            }
            _ if is_masked => {
                self.mask_variables(value);
                self.replace(&value.span, text);
            }
            _ => {}
        }
    }

    fn mask_variables(&mut self, value: &'a Value) {
        match &value.kind {
            ValueKind::Scalar(_) => {}
            ValueKind::Variable(name) => self.masked.extend([name.as_str()]),
            ValueKind::List(items) => items.iter().for_each(|item| self.mask_variables(item)),
            ValueKind::Object(fields) => fields.values().for_each(|one| self.mask_variables(one)),
        }
    }

    fn replace(&mut self, span: &Range<usize>, text: &str) {
        self.edits.push((span.clone(), format!("<{text}>")));
    }

    /// The document with all edits.
    fn finish(mut self, hash: &dyn Fn(&[u8]) -> String) -> String {
        let Operation { request, definitions, root, .. } = self.operation;
        for (name, default) in &definitions[*root].variables {
            let Some(Value { span, .. }) = default else { continue };
            if request.variables.contains_key(name) || !self.used.contains(name.as_str()) {
                // No mask has seen it, and an approver could take it for the variable's value.
                let hash = hash(request.document[span.clone()].as_bytes());
                self.replace(span, &format!("a default that does not apply: {hash}"));
            } else if self.masked.contains(name.as_str()) {
                // Each use of the variable already shows what may be shown.
                self.replace(span, "not shown");
            }
        }
        self.edits.sort_by_key(|(span, _)| span.start);
        let mut text = String::new();
        let mut position = 0;
        for (span, replacement) in &self.edits {
            text.extend([&request.document[position..span.start], replacement.as_str()]);
            position = span.end;
        }
        text + &request.document[position..]
    }
}
