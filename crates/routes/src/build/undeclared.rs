//! Finds the values of a request that its route neither reads nor ignores. The backend may act on
//! them, so no case allows such a request.

use serde_json::value::RawValue;

use super::{
    request_parts::RequestParts,
    source::{Location, Source},
    volatile::volatile_query_fields,
};
use crate::{
    GateRule, Settings,
    read::{
        body::BodyKind,
        call::Call,
        form_fields::{count, matches_pattern, uncovered},
    },
};

/// The sender chooses the names, and the response must fit into nginx's header buffer.
const MAX_REPORTED_VALUES: usize = 5;

const MAX_REPORTED_NAME_BYTES: usize = 60;

/// The first few names, each truncated to a length that a response can hold.
pub(crate) fn shortened(names: impl Iterator<Item = String>) -> Vec<String> {
    names
        .take(MAX_REPORTED_VALUES)
        .map(|name| name[..name.floor_char_boundary(MAX_REPORTED_NAME_BYTES)].to_owned())
        .collect()
}

impl GateRule {
    /// The undeclared values of the path, the query and the headers.
    pub(crate) fn undeclared_outside_body(
        &self,
        parts: &RequestParts<'_>,
        settings: &Settings,
    ) -> Vec<String> {
        let path = parts.path.iter().map(|(name, _)| name);
        let path = path.filter(|name| !self.known_sources().any(|source| source.has_field(name)));

        let volatile = volatile_query_fields(&parts.query);
        let query = self.undeclared(parts.query.iter().map(|(name, _)| name), Location::Query);
        let query = query.filter(|name| !volatile.contains(name));

        let user_header = settings.user_header.as_deref();
        let covered = self.covered(Location::Header, settings.redaction_key.as_ref());
        let Ok(headers) = covered.headers(parts.request.headers, user_header) else {
            return vec!["the headers".to_owned()];
        };
        let headers = self.undeclared(headers.keys(), Location::Header);
        let headers = headers.filter(|name| user_header != Some(*name));
        path.map(|name| format!("{{{name}}}"))
            .chain(query.map(|name| format!("query:{name}")))
            .chain(headers.map(|name| format!("header:{name}")))
            .collect()
    }

    /// The undeclared values of the body, or of the tool call in it.
    pub(crate) fn undeclared_content(
        &self,
        parts: &RequestParts<'_>,
        call: Option<&Call<'_>>,
    ) -> Vec<String> {
        let body = parts.body;
        match (call, body.kind, body.json) {
            (Some(call), _, _) => {
                let arguments = call.arguments.into_iter();
                let arguments = arguments
                    .flat_map(|json| self.undeclared_json(json, Location::Arguments, "arguments"));
                arguments.chain(call.undeclared.iter().cloned()).collect()
            }
            (None, BodyKind::Empty, _) => Vec::new(),
            (None, BodyKind::Json, Some(json)) => {
                self.undeclared_json(json, Location::Body, "body")
            }
            (None, BodyKind::Form, _) if str::from_utf8(body.bytes).is_ok() => {
                let fields =
                    self.undeclared(body.form.iter().map(|(name, _)| name), Location::Body);
                fields.map(|name| format!("body:/{name}")).collect()
            }
            // The authority cannot parse it into separate values.
            (None, _, _) => vec!["the body".to_owned()],
        }
    }

    /// Whether the request has a body in which the rule finds no value. Even `{}` has an effect:
    /// with it, Kubernetes 1.34 ignores `?dryRun=All` in a `DELETE`.
    pub(crate) fn skips_body(&self, parts: &RequestParts<'_>) -> bool {
        if parts.body.bytes.is_empty() {
            return false;
        }
        !self.read_sources().chain(&self.reason).any(|source| {
            source.pointer().is_some_and(|(location, _)| location == Location::Body)
                && matches!(source.value(parts), Ok(Some(_)))
        })
    }

    /// A field that the rule reads counts as undeclared if its name occurs again at any depth.
    fn undeclared_json(&self, json: &RawValue, location: Location, part: &str) -> Vec<String> {
        let undeclared = uncovered(json, &self.known_pointers(location)).into_iter();
        let undeclared = undeclared.map(|pointer| match pointer.as_str() {
            "" => format!("the {part}"),
            pointer => format!("{part}:{pointer}"),
        });
        let read = self.read_sources().filter_map(|source| source.pointer()?.1.pop());
        let repeated = read.filter(|name| count(json, name) > 1);
        undeclared.chain(repeated.map(|name| format!("a second {name} in the {part}"))).collect()
    }

    fn undeclared<'f>(
        &self,
        names: impl Iterator<Item = &'f String>,
        location: Location,
    ) -> impl Iterator<Item = &'f str> {
        let pointers = self.known_pointers(location);
        names.map(String::as_str).filter(move |name| {
            !pointers.iter().any(|names| names.len() == 1 && matches_pattern(&names[0], name))
        })
    }

    /// The sources that become part of the operation.
    pub(crate) fn read_sources(&self) -> impl Iterator<Item = &Source> {
        [&self.workspace_id].into_iter().chain(self.context.values())
    }

    fn known_sources(&self) -> impl Iterator<Item = &Source> {
        self.read_sources().chain(&self.ignore).chain(&self.reason)
    }

    fn known_pointers(&self, location: Location) -> Vec<Vec<String>> {
        let all = self.known_sources().filter_map(Source::pointer);
        all.filter(|(other, _)| *other == location).map(|(_, names)| names).collect()
    }
}
