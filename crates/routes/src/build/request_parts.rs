//! Finds a field in a request, and refuses one that backends could read in different ways.

use approval_api::json;
use serde_json::{Value, value::RawValue};

use super::numbers::shown;
use crate::{
    HttpRequest, original_header,
    read::{
        body::{Body, BodyKind},
        call::Call,
        form_fields::{at, is_same_field, normalise_name, pairs},
    },
};

/// Headers that clients and proxies add automatically. They never conflict with a field of the same
/// name elsewhere.
const STANDARD_HEADERS: [&str; 12] = [
    "accept",
    "cookie",
    "date",
    "expect",
    "forwarded",
    "from",
    "host",
    "origin",
    "priority",
    "range",
    "referer",
    "via",
];

/// The parts of a request from which values come.
pub(crate) struct RequestParts<'a> {
    pub(crate) request: &'a HttpRequest<'a>,
    /// The fields of the path.
    pub(crate) path: &'a [(String, String)],
    pub(crate) query: Vec<(String, String)>,
    pub(crate) body: &'a Body<'a>,
    pub(crate) arguments: Option<&'a RawValue>,
    /// All fields outside the path.
    fields: Vec<SeenField>,
}

/// A field, to be compared with others.
struct SeenField {
    /// The normalised name and its last part: `modelid` and `id` for `model.Id`.
    names: [String; 2],
    /// The field's value if it is in a JSON body, without the quotes of a string.
    json_value: Option<String>,
}

impl SeenField {
    fn new(name: &str, json_value: Option<String>) -> Self {
        let last = name.rsplit('.').next().unwrap_or_default();
        Self { names: [normalise_name(name), normalise_name(last)], json_value }
    }
}

impl<'a> RequestParts<'a> {
    pub(crate) fn new(
        request: &'a HttpRequest<'a>,
        path: &'a [(String, String)],
        body: &'a Body<'a>,
        call: Option<&Call<'a>>,
    ) -> Self {
        let query = pairs(request.query().unwrap_or_default());
        let headers = request.headers.iter().map(|(name, _)| *name);
        let headers =
            headers.filter(|name| !name.starts_with(':') && !STANDARD_HEADERS.contains(name));
        let cookies = request
            .headers
            .iter()
            .filter(|(name, _)| original_header(name) == "cookie")
            // A line feed separates the values of a repeated header.
            .flat_map(|(_, value)| value.split([';', '\n']))
            .filter_map(|cookie| Some(cookie.split_once('=')?.0.trim()));
        let others = query.iter().map(|(name, _)| name.as_str()).chain(headers).chain(cookies);
        let mut fields: Vec<SeenField> = others.map(|name| SeenField::new(name, None)).collect();

        // In a tool call, the body's own fields are just the JSON-RPC envelope, so they are
        // skipped.
        if call.is_none() {
            let members = body.members().into_iter();
            fields.extend(members.map(|(name, value)| SeenField::new(&name, Some(value))));
            fields.extend(body.form.iter().map(|(name, _)| SeenField::new(name, None)));
        }

        Self { request, path, query, body, arguments: call.and_then(|call| call.arguments), fields }
    }

    /// Refuses a field that appears twice, or in two places.
    pub(super) fn check_once(&self, name: &str) -> Result<(), String> {
        let path = self.path.iter().find(|(other, _)| is_same_field(other, name));
        let known = normalise_name(name);
        let others = self.fields.iter().filter(|field| field.names.contains(&known));

        let times_in_path = usize::from(path.is_some());
        let elsewhere = others.filter(|field| {
            // A `PUT` often repeats the id of its path in the body.
            let repeats_path_value = field.json_value.is_some()
                && field.json_value.as_ref() == path.map(|(_, value)| value);
            !repeats_path_value
        });
        match times_in_path + elsewhere.count() {
            0 | 1 => Ok(()),
            _ => Err(format!("the request has the field {name:?} twice, or in two places")),
        }
    }

    /// The value of a header. Refuses a header with several values.
    pub(super) fn single_header(&self, name: &str) -> Result<Option<&str>, String> {
        let original = self.request.header(name);
        // The backend may read grpc-gateway's copy, which an approval may not cover.
        for (copy, value) in self.request.headers {
            if *copy != name && original_header(copy) == name && Some(*value) != original {
                return Err(format!(
                    "the header {copy} must have the same value as {name}; behind \
                     grpc-gateway, the route should read header:{copy}"
                ));
            }
        }

        match original {
            // Proxies join two headers with a comma.
            Some(value) if value.contains(',') => {
                Err(format!("the header {name} must have one value, without a comma"))
            }
            value => Ok(value),
        }
    }

    pub(super) fn in_body(&self, pointer: &str) -> Result<Option<Value>, String> {
        match (self.body.kind, self.body.json) {
            (BodyKind::Empty, _) => Ok(None),
            (BodyKind::Json, Some(json)) => {
                Ok(at(json, pointer)?.map(|value| shown(&json::Tree::new(value))))
            }
            (BodyKind::Form, _) => {
                let value = named(&self.body.form, pointer.trim_start_matches('/'))?;
                Ok(value.map(|value| Value::String(value.to_owned())))
            }
            _ => Err("is neither JSON nor a plain form".to_owned()),
        }
    }
}

/// The value of a field, which must be named exactly as in the policy.
pub(super) fn named<'a>(
    fields: &'a [(String, String)],
    name: &str,
) -> Result<Option<&'a str>, String> {
    match fields.iter().find(|(other, _)| is_same_field(other, name)) {
        Some((other, _)) if other != name => {
            Err(format!("the request has {other:?} instead of {name:?}"))
        }
        found => Ok(found.map(|(_, value)| value.as_str())),
    }
}
