//! Finds the password and `writeOnly` fields of JSON schemas, and follows local `$ref`s.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    ptr,
};

use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::words;
use crate::policy::routes::Source;

/// Maximum search depth. Schemas can be recursive.
const MAX_DEPTH: usize = 8;

/// Maximum number of secrets under one schema. The shallowest are kept.
const MAX_SECRETS: usize = 64;

/// Bounds the time for one document.
const MAX_STEPS: usize = 5_000_000;

/// The longest chain of `$ref`s to a parameter, a request body or a path.
const MAX_REFERENCE_HOPS: usize = 16;

/// A longer name is ignored, because each pointer below the field would repeat it.
const MAX_NAME_BYTES: usize = 256;

/// The keywords with the schema of a list's items and of a map's values.
const ELEMENT_KEYWORDS: [&str; 2] = ["items", "additionalProperties"];

const PASSWORD_WORDS: [&str; 3] = ["password", "passwd", "passphrase"];

/// Searches the schemas of one document.
pub(super) struct SecretFinder<'a> {
    root: &'a Value,
    /// The results by schema and depth. Without it, shared schemas take exponential time.
    cache: HashMap<(*const Value, usize), Vec<String>>,
    steps: usize,
    /// Why secrets may have been missed.
    pub(super) warnings: BTreeSet<String>,
}

impl<'a> SecretFinder<'a> {
    pub(super) fn new(root: &'a Value) -> Self {
        Self { root, cache: HashMap::new(), steps: 0, warnings: BTreeSet::new() }
    }

    /// The object that a value refers to, or the value itself. `None`: it is in another document or
    /// missing, which adds a warning.
    pub(super) fn resolve(&mut self, mut value: &'a Value) -> Option<&'a Value> {
        for _ in 0..MAX_REFERENCE_HOPS {
            match value["$ref"].as_str() {
                Some(reference) => value = self.target(reference)?,
                None => return Some(value),
            }
        }
        self.warnings.insert("a circular $ref was ignored".to_owned());
        None
    }

    fn target(&mut self, reference: &str) -> Option<&'a Value> {
        let pointer = reference.strip_prefix('#');
        let decoded = pointer.map(|pointer| percent_decode_str(pointer).decode_utf8_lossy());
        let target = decoded.and_then(|pointer| self.root.pointer(&pointer));
        if target.is_none() {
            self.warnings.insert(match pointer {
                Some(_) => format!("the $ref {reference} has no target"),
                None => format!(
                    "the external $ref {} was not fetched, so its operations and secrets are missing",
                    reference.split('#').next().unwrap_or_default()
                ),
            });
        }
        target
    }

    /// Whether a field or a parameter with this name and schema is a secret, or a list or a map of
    /// secrets.
    pub(super) fn is_secret(&mut self, name: &str, schema: &'a Value) -> Result<bool, String> {
        // Many descriptions give passwords no format. `must_change_password` is a boolean.
        let is_password = words::split(name).pop().is_some_and(|w| PASSWORD_WORDS.contains(&&*w));
        Ok(self.expand(schema, &ELEMENT_KEYWORDS)?.iter().any(|schema| {
            let types = schema["type"].as_array().into_iter().flatten();
            let is_string = types.chain([&schema["type"]]).any(|kind| kind == "string");
            schema["format"] == "password"
                || schema["writeOnly"] == true
                || is_password && is_string
        }))
    }

    /// The sources of the secrets in a value. `location` is `body` or `arguments`.
    pub(super) fn sources(
        &mut self,
        location: &str,
        schema: &'a Value,
    ) -> Result<Vec<String>, String> {
        let pointers = self.pointers(schema, 0)?;
        Ok(pointers.iter().filter_map(|pointer| self.source(location, pointer)).collect())
    }

    /// A source for `redact`. `None`: the policy cannot name the field, which adds a warning.
    pub(super) fn source(&mut self, location: &str, name: &str) -> Option<String> {
        let text = format!("{location}:{name}");
        let source = Source::try_from(text.clone()).ok();
        if source.is_some_and(|source| !source.is_pattern() && source.check_unread(&[]).is_ok()) {
            return Some(text);
        }
        self.warnings.insert(format!("the secret {text} cannot be hidden"));
        None
    }

    /// JSON pointers without list indices, because the gate hides any list along the path entirely.
    fn pointers(&mut self, schema: &'a Value, depth: usize) -> Result<Vec<String>, String> {
        let key = (ptr::from_ref(schema), depth);
        if depth == MAX_DEPTH {
            return Ok(Vec::new());
        } else if let Some(found) = self.cache.get(&key) {
            return Ok(found.clone());
        }
        let mut found = Vec::new();
        for part in self.expand(schema, &[])? {
            if let Some(items) = part.get("items") {
                found.extend(self.pointers(items, depth + 1)?);
            }
            if let Some(values) = part.get("additionalProperties") {
                let below = self.pointers(values, depth + 1)?;
                let warning =
                    |one: String| format!("the secret {one} in a map's values cannot be hidden");
                self.warnings.extend(below.into_iter().map(warning));
            }
            let fields = part["properties"].as_object().into_iter().flatten();
            for (name, field) in fields.filter(|(name, _)| name.len() <= MAX_NAME_BYTES) {
                let pointer = format!("/{}", name.replace('~', "~0").replace('/', "~1"));
                if self.is_secret(name, field)? {
                    found.push(pointer);
                } else {
                    let below = self.pointers(field, depth + 1)?;
                    self.steps += below.len();
                    found.extend(below.iter().map(|below| format!("{pointer}{below}")));
                }
            }
        }
        found.sort_by_cached_key(|pointer| (pointer.matches('/').count(), pointer.clone()));
        found.dedup();
        if found.len() > MAX_SECRETS {
            found.truncate(MAX_SECRETS);
            self.warnings
                .insert(format!("only the first {MAX_SECRETS} secrets of a schema are hidden"));
        }
        self.cache.insert(key, found.clone());
        Ok(found)
    }

    /// A schema, and those that it refers to or combines, each once. It also follows the keywords
    /// in `nested`.
    fn expand(&mut self, schema: &'a Value, nested: &[&str]) -> Result<Vec<&'a Value>, String> {
        let (mut found, mut seen, mut next) = (Vec::new(), HashSet::new(), vec![schema]);
        while let Some(schema) = next.pop() {
            self.steps += 1;
            if self.steps > MAX_STEPS {
                return Err("the schemas are too large to search for secrets".to_owned());
            }
            if seen.insert(ptr::from_ref(schema)) {
                found.push(schema);
                next.extend(schema["$ref"].as_str().and_then(|reference| self.target(reference)));
                next.extend(nested.iter().filter_map(|keyword| schema.get(*keyword)));
                for keyword in ["allOf", "anyOf", "oneOf"] {
                    next.extend(schema[keyword].as_array().into_iter().flatten());
                }
            }
        }
        Ok(found)
    }
}
