//! Finds the names of the fields that hold secrets, in JSON schemas with local `$ref`s.

use std::{
    collections::{BTreeSet, HashSet},
    ptr,
};

use approval_routes::{
    advice::words::{is_in, split},
    is_secret_name,
};
use percent_encoding::percent_decode_str;
use serde_json::Value;

/// Words that make a token a position in a list, or a request's id.
const PAGING_WORDS: &str = "page paging pagination next previous prev continuation continue cursor \
                            skip starting sync resume idempotency";

const SECRET_WORDS: &str = "password passwd passphrase secret token key apikey credential \
                            credentials auth";

/// No field that an author would type is longer.
const MAX_NAME_BYTES: usize = 64;

/// How many schemas are read to find the type of one field.
const MAX_TYPE_SCHEMAS: usize = 32;

/// Searches the schemas of one document, each once.
pub(super) struct SecretFinder<'a> {
    root: &'a Value,
    seen: HashSet<*const Value>,
    pub(super) names: BTreeSet<String>,
    /// Whether a `$ref` could not be followed.
    pub(super) is_incomplete: bool,
}

impl<'a> SecretFinder<'a> {
    pub(super) fn new(root: &'a Value) -> Self {
        Self { root, seen: HashSet::new(), names: BTreeSet::new(), is_incomplete: false }
    }

    /// Searches a parameter of an OpenAPI operation.
    pub(super) fn search_parameter(&mut self, parameter: &'a Value) {
        // Swagger 2 has the type in the parameter itself, except for the body.
        let schema = parameter.get("schema").unwrap_or(parameter);
        match (parameter["in"].as_str(), parameter["name"].as_str()) {
            (Some("body"), _) => self.search(schema),
            (Some("formData" | "query"), Some(name)) => self.add_if_secret(name, schema),
            _ => {}
        }
    }

    /// Searches the fields of a schema, at any depth.
    pub(super) fn search(&mut self, schema: &'a Value) {
        let mut next = vec![schema];
        while let Some(schema) = next.pop() {
            if !self.seen.insert(ptr::from_ref(schema)) {
                continue;
            }
            next.extend(self.parts(schema).chain(schema.get("additionalProperties")));
            self.is_incomplete |=
                schema["$ref"].as_str().is_some_and(|text| target(self.root, text).is_none());
            for (name, field) in schema["properties"].as_object().into_iter().flatten() {
                self.add_if_secret(name, field);
                next.push(field);
            }
        }
    }

    fn add_if_secret(&mut self, name: &str, schema: &'a Value) {
        let mut schemas = vec![schema];
        for at in 0..MAX_TYPE_SCHEMAS {
            let Some(&schema) = schemas.get(at) else { break };
            schemas.extend(self.parts(schema).take(MAX_TYPE_SCHEMAS));
        }

        let is_string = schemas.iter().any(|schema| {
            let types = schema["type"].as_array().into_iter().flatten();
            types.chain([&schema["type"]]).any(|kind| kind == "string")
        });
        let words = split(name);
        let has_secret_name = words.last().is_some_and(|last| {
            let is_paging = words.iter().any(|word| is_in(PAGING_WORDS, word))
                || last.strip_suffix("token").is_some_and(|start| is_in(PAGING_WORDS, start));
            last.ends_with("secret") || last.ends_with("token") && !is_paging
        });
        let is_password = schemas.iter().any(|schema| schema["format"] == "password");
        let is_plain = name.len() <= MAX_NAME_BYTES
            && name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));

        // The gate hides some names by itself.
        if is_plain && !is_secret_name(name) && (is_password || is_string && has_secret_name) {
            self.names.insert(name.to_owned());
        }
    }

    /// The schemas that one refers to or combines, and that of its items.
    fn parts(&self, schema: &'a Value) -> impl Iterator<Item = &'a Value> + use<'a> {
        let referred = schema["$ref"].as_str().and_then(|reference| target(self.root, reference));
        let combined = ["allOf", "anyOf", "oneOf"].map(|keyword| schema[keyword].as_array());
        referred
            .into_iter()
            .chain(schema.get("items"))
            .chain(combined.into_iter().flatten().flatten())
    }
}

/// What a local `$ref` refers to.
pub(super) fn target<'a>(root: &'a Value, reference: &str) -> Option<&'a Value> {
    root.pointer(&percent_decode_str(reference.strip_prefix('#')?).decode_utf8_lossy())
}

/// Whether a name has any word that suggests a secret. It errs towards yes.
pub(super) fn may_be_secret(name: &str) -> bool {
    is_secret_name(name)
        || split(name)
            .iter()
            .any(|word| SECRET_WORDS.split(' ').any(|secret| word.ends_with(secret)))
}
