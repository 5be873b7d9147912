//! Converts a gated request to an operation. Its context is shown to approvers and covered by their
//! approval. Its denial hash says which other requests a denial covers.

use std::{borrow::Cow, collections::BTreeSet};

use approval_api::{
    digest::{Context, RequestHash, canonical, sha256_hex},
    escape::is_blank,
    names::{Text, WorkspaceId},
};
use approval_core::approval::case_fold::fold;
use approval_secrets::{Encoding, FieldRules, mask, may_be_secret_label};
use approval_shell::line_parser;
use aws_lc_rs::hmac;
use serde_json::{Map, Value, json};

use super::{
    covered::Covered,
    numbers::decimal,
    path_variants::other_workspaces,
    request_parts::RequestParts,
    secrets::is_secret_field,
    source::{Location, Source},
    undeclared,
    volatile::volatile_query_fields,
};
use crate::{
    GateRule, GatedRequest, HEADER_SEPARATOR, REQUEST_FIELD, Settings, Template, Transport,
    graphql::{GRAPHQL_FIELD, coerced},
    grpc::UNKNOWN_FIELD,
    read::{
        body::BodyKind,
        call::{Call, CallKind},
        form_fields::{Field, pairs},
    },
};

/// Maximum length of the request line in a reason, in characters.
const MAX_REQUEST_LINE_CHARS: usize = 500;

/// In a reason, this follows the request line and precedes the requester's own words.
pub const GIVEN_REASON_LABEL: &str = "Not part of the approval: ";

/// Context fields that are replaced by a hash if they make the context too long, in this order.
const HASHABLE_FIELDS: [&str; 3] = [GRAPHQL_FIELD, "arguments", "body"];

/// The body of a request, or the arguments of a tool call.
#[derive(Default)]
struct Content {
    /// The context fields that bind it.
    bound: Map<String, Value>,
    /// The normalised content that goes into the denial hash.
    denial_content: String,
}

impl GateRule {
    /// Whether the rule expects a value in the body.
    pub(crate) fn reads_body(&self) -> bool {
        let read = self.context.values().chain([&self.workspace_id]).chain(&self.reason);
        read.chain(&self.redact)
            .filter_map(Source::pointer)
            .any(|(location, _)| location == Location::Body)
    }

    /// Builds the operation in the policy's terms.
    ///
    /// `decoded_path` is set if some backends read the path differently, because they decode it
    /// again or truncate it at `#`. It has the path's fields as they see them: `a` for `%2561`.
    ///
    /// `rival_gate` is another gated route that a backend may match for the same path.
    pub(crate) fn operation(
        &self,
        parts: &RequestParts<'_>,
        decoded_path: Option<&[Field]>,
        rival_gate: Option<&Template>,
        call: Option<&Call<'_>>,
        settings: &Settings,
    ) -> Result<GatedRequest, String> {
        let key = settings.redaction_key.as_ref();
        let named = self.named_fields(parts)?;
        let workspace_id = match self.workspace_id.value(parts)? {
            Some(Value::String(id)) => id,
            Some(Value::Number(id)) => id.to_string(),
            Some(_) | None => return Err(format!("the request is missing {}", self.workspace_id)),
        };

        let head = self.of_head(parts, settings).map_err(|why| format!("the request {why}"))?;
        let content = match call {
            Some(call) => self.of_call(call, &named, key),
            None => self.of_body(parts, key),
        };
        let content = content.map_err(|why| format!("the body {why}"))?;
        let backend = [("backend".to_owned(), self.backend.as_str().into())];
        let request = [head, content.bound].into_iter().flatten().chain(backend).collect();
        let context = context(&named, &request).map_err(|why| format!("the context {why}"))?;

        // If `named` has all of the content, its encoding must not matter: `10` or `10.0`, JSON or
        // a form. Otherwise a budget would allow a variant of a denied request.
        let undeclared_content = self.undeclared_content(parts, call);
        let denial_content =
            if undeclared_content.is_empty() { "" } else { &content.denial_content };
        // Nor must the encoding of the path: `a`, `%2561` or `a%23b`.
        let path = decoded_path.unwrap_or(parts.path);
        self.check_series_fields(parts.path, path)?;

        let own_hash = self.denial_hash(&workspace_id, path, &named, call, denial_content)?;
        let variants = self.path_variants(&workspace_id, parts.path);
        let other_hashes = variants.iter().map(|other| {
            self.denial_hash(&other.workspace, &other.path, &named, call, denial_content)
        });
        let mut other_hashes = other_hashes.collect::<Result<BTreeSet<_>, String>>()?;
        other_hashes.remove(&own_hash);

        let unread_body = undeclared_content.is_empty() && call.is_none() && self.skips_body(parts);
        let ambiguity = decoded_path.map(|_| "the other interpretations of the path".to_owned());
        let ambiguity = ambiguity.or(rival_gate.map(|gate| format!("a path that may be {gate}")));
        let ambiguity = ambiguity.or_else(|| parts.body.unknown.first().cloned());
        let is_ambiguous = ambiguity.is_some();
        let undeclared = ambiguity.into_iter().chain(self.undeclared_outside_body(parts, settings));
        let undeclared =
            undeclared.chain(undeclared_content).chain(unread_body.then(|| "the body".to_owned()));

        Ok(GatedRequest {
            namespace: self.namespace.clone(),
            other_workspaces: other_workspaces(&workspace_id, &variants),
            may_ignore_case: self.workspace_id.constant().is_none(),
            workspace_id: WorkspaceId::parse(workspace_id)
                .map_err(|why| format!("the workspace {why}"))?,
            action: self.action.clone(),
            context,
            denial_hash: own_hash,
            other_denial_hashes: other_hashes.into_iter().collect(),
            undeclared: undeclared::shortened(undeclared),
            is_ambiguous,
            reason: self.reason(parts, call)?,
            wait: self.wait,
            idempotent: self.idempotent,
        })
    }

    /// The context fields that the rule declares, with their values from this request.
    fn named_fields(&self, parts: &RequestParts<'_>) -> Result<Map<String, Value>, String> {
        let mut named = Map::new();
        for (name, source) in &self.context {
            if let Some(value) = source.value(parts)? {
                named.insert(name.clone(), self.typed(name, value));
            }
        }
        Ok(named)
    }

    /// A series field must have only one interpretation. Otherwise a request for `%2561` could act
    /// on `a` without making the other requests for `a` stale.
    fn check_series_fields(&self, path: &[Field], decoded_path: &[Field]) -> Result<(), String> {
        for (name, source) in &self.context {
            if self.series_fields.contains(name) && source.text(decoded_path) != source.text(path) {
                return Err(format!(
                    "{name} identifies a series, but differs on backends that decode the path \
                     twice or truncate it at #"
                ));
            }
        }
        Ok(())
    }

    /// The denial hash for one interpretation of the workspace and the path's fields.
    fn denial_hash(
        &self,
        workspace: &str,
        path: &[Field],
        named: &Map<String, Value>,
        call: Option<&Call<'_>>,
        denial_content: &str,
    ) -> Result<RequestHash, String> {
        let mut named = named.clone();
        for (name, source) in &self.context {
            let value = source.text(path).map(|text| self.typed(name, text.into()));
            named.extend(value.map(|value| (name.clone(), value)));
        }

        let tool = call.map(|call| call.name);
        let denied = match call.map(|call| call.kind) {
            Some(CallKind::Graphql) => {
                let denial_content: Value =
                    serde_json::from_str(denial_content).unwrap_or_default();
                coerced(json!([workspace, self.action, named, tool, denial_content]))
            }
            Some(CallKind::Tool) | None => {
                json!([workspace, self.action, path, named, tool, denial_content])
            }
        };

        let denied = canonical(&denied).map_err(|error| error.to_string())?;
        RequestHash::parse(&sha256_hex(fold(&denied))).map_err(|error| error.to_string())
    }

    /// The value of a context field. Forms and queries have only strings, and many APIs send
    /// amounts as strings in JSON too.
    fn typed(&self, name: &str, value: Value) -> Value {
        if !self.numbers.contains(name) {
            return value;
        }
        value.as_str().and_then(decimal).map_or(value, Value::Number)
    }

    /// The context fields for the request's head: method, host, path, query and headers.
    fn of_head(
        &self,
        parts: &RequestParts<'_>,
        settings: &Settings,
    ) -> Result<Map<String, Value>, String> {
        let request = parts.request;
        let key = settings.redaction_key.as_ref();
        if request.transport == Transport::McpStdio {
            return Ok(Map::new());
        }
        if request.target.contains(char::REPLACEMENT_CHARACTER) {
            return Err("has a path or a query that is not UTF-8".to_owned());
        }

        let is_read = |name: &str| self.read_sources().any(|source| source.has_field(name));
        let read = parts.path.iter().filter(|(name, _)| is_read(name));
        let read: Vec<&str> = read.map(|(_, value)| value.as_str()).collect();
        let path = self.covered_by_name(key).path(request.path(), &read)?;

        let mut head = Map::new();
        head.insert("method".to_owned(), request.method.into());
        head.insert("host".to_owned(), request.host.into());
        head.insert("path".to_owned(), path.as_str().into());

        let mut covered = self.covered(Location::Query, key);
        let volatile = volatile_query_fields(&parts.query).iter();
        covered.ignored.extend(volatile.map(|name| vec![(*name).to_owned()]));
        let query = request.query().map(|query| covered.query(query)).transpose()?;
        let user_header = settings.user_header.as_deref();
        let mut headers =
            self.covered(Location::Header, key).headers(request.headers, user_header)?;

        if let Some(query) = query {
            // Some proxies copy the target into a header such as `X-Original-URI`, which would
            // reveal the values that are hidden in the query.
            for (name, _) in request.headers.iter().filter(|(_, value)| *value == request.target) {
                if let Some(copy) = headers.get_mut(*name) {
                    *copy = format!("{path}?{query}").into();
                }
            }
            // If `nonce` is ignored, `/a?nonce=1` must equal `/a`, so omit the emptied query.
            if covered.has_no_exceptions() || !query.is_empty() {
                head.insert("query".to_owned(), query.into());
            }
        }

        if !headers.is_empty() {
            head.insert("headers".to_owned(), headers.into());
        }
        Ok(head)
    }

    /// The call and its arguments. An argument is left out if `named` already shows it exactly as
    /// it was sent. If `named` has a converted value, such as `5` for `"5.00"`, the original stays.
    fn of_call(
        &self,
        call: &Call<'_>,
        named: &Map<String, Value>,
        key: Option<&hmac::Key>,
    ) -> Result<Content, String> {
        let mut bound = call.bound.clone();
        let mut covered = self.covered(Location::Arguments, key);
        let mut by_name = self.covered_by_name(key);
        let params = bound.get_mut("params").and_then(Value::as_object_mut);
        for (name, value) in params.into_iter().flatten() {
            by_name.secrets.has_prefixes = name == "_meta";
            *value = by_name.hide_secrets(value.as_str().unwrap_or_default())?.into();
        }

        let mut denial_content = String::new();
        if let Some(arguments) = call.arguments {
            // If the rule's `context` reads some arguments, changing the other arguments must not
            // evade a denial, so they stay out of the denial hash.
            let reads_arguments = self.context.values().any(|source| {
                source.pointer().is_some_and(|(location, _)| location == Location::Arguments)
            });
            if !reads_arguments {
                denial_content = covered.json(arguments)?.unwrap_or_default();
            }

            // A secret's name stays, because only that name gives its sibling `value` away.
            let shown = self.context.iter().filter(|(name, source)| {
                named.get(*name).is_some_and(|value| {
                    source.is_written_as(value, arguments)
                        && !value.as_str().is_some_and(may_be_secret_label)
                })
            });
            covered.ignored.extend(shown.filter_map(|(_, source)| Some(source.pointer()?.1)));
            let rest = covered.json(arguments)?.filter(|rest| rest != "{}");
            bound.extend(rest.map(|rest| ("arguments".to_owned(), rest.into())));
        }
        Ok(Content { bound, denial_content })
    }

    /// The body, with everything that can change its meaning.
    fn of_body(
        &self,
        parts: &RequestParts<'_>,
        key: Option<&hmac::Key>,
    ) -> Result<Content, String> {
        let RequestParts { request, body, .. } = parts;
        if body.kind == BodyKind::Empty {
            return Ok(Content::default());
        }

        let covered = self.covered(Location::Body, key);
        let content_type = request.header("content-type").unwrap_or_default();
        if content_type.contains(HEADER_SEPARATOR) {
            return Err("has two Content-Type headers".to_owned());
        }
        let (content_type, bytes) = match &body.multipart {
            Some(form) => (form.content_type.as_str(), Cow::Owned(covered.multipart(form)?)),
            None => (content_type, Cow::Borrowed(body.bytes)),
        };

        let (name, value) = match shown_body(parts, &bytes, &covered)? {
            Some(text) => ("body", text),
            None => ("body_sha256", sha256_hex(&bytes)),
        };

        // Backends usually ignore the body of a `DELETE`, so changing the body must not evade a
        // denial. The approval still covers the body.
        let denial_content = match body.kind {
            _ if request.method.eq_ignore_ascii_case("DELETE") => String::new(),
            BodyKind::Form => {
                let mut fields = pairs(&value);
                fields.sort();
                json!(fields).to_string()
            }
            _ => value.clone(),
        };

        let mut bound = Map::from_iter([(name.to_owned(), value.into())]);
        if !body.unknown.is_empty() {
            bound.insert(UNKNOWN_FIELD.to_owned(), body.unknown.clone().into());
        }
        // The same bytes can mean something else under another content type.
        let is_assumed = body.kind == BodyKind::Json && content_type.trim().is_empty();
        if !is_assumed
            && !["application/json", "application/json; charset=utf-8"]
                .contains(&&*content_type.to_ascii_lowercase())
        {
            bound.insert("content-type".to_owned(), content_type.into());
        }

        Ok(Content { bound, denial_content })
    }

    /// The values that an approval leaves out or hides in one part of a request.
    pub(crate) fn covered<'a>(
        &'a self,
        location: Location,
        key: Option<&'a hmac::Key>,
    ) -> Covered<'a> {
        let exempt = paths_in(location, self.read_sources().chain(&self.redact));
        Covered {
            secrets: FieldRules { names: &self.secret_fields, exempt, has_prefixes: false },
            parse_line: line_parser(),
            ignored: paths_in(location, self.ignore.iter().chain(&self.reason)),
            hidden: paths_in(location, self.redact.iter()),
            key,
        }
    }

    /// The rules for the parts of a request into which no pointer leads, so that only names mark
    /// secrets.
    pub(crate) fn covered_by_name<'a>(&'a self, key: Option<&'a hmac::Key>) -> Covered<'a> {
        let secrets = FieldRules { names: &self.secret_fields, ..FieldRules::default() };
        Covered { ignored: Vec::new(), hidden: Vec::new(), secrets, parse_line: line_parser(), key }
    }

    /// The request line, and the requester's reason. Both are masked before they are shortened,
    /// because the start of a secret may not be recognisable.
    fn reason(&self, parts: &RequestParts<'_>, call: Option<&Call<'_>>) -> Result<Text, String> {
        let mut text = match parts.request.transport {
            Transport::Http => format!("{} {}", parts.request.method, mask(parts.request.path())),
            Transport::McpStdio => "MCP".to_owned(),
        };
        if let Some(call) = call {
            text = match call.kind {
                CallKind::Tool => format!("{text}: the tool {}", call.name),
                CallKind::Graphql => format!("{text}: {}", call.name),
            };
        }
        // Lists and notifications show the reason, but not the context.
        let backend = &self.backend;
        text = format!("{backend}: {text}");
        text = text.chars().take(MAX_REQUEST_LINE_CHARS).collect();

        let given = match &self.reason {
            Some(source) => source.value(parts)?,
            None => None,
        };
        let given = given.filter(|given| !given.is_null());
        let given =
            given.map(|given| given.as_str().map_or_else(|| given.to_string(), str::to_owned));
        let given = given.filter(|given| !is_blank(given));
        match (&given, &self.reason) {
            (Some(given), _) => text = format!("{text}. {GIVEN_REASON_LABEL}{}", mask(given)),
            (None, Some(source)) if self.require_reason => {
                return Err(format!(
                    "{} requires a reason: the request is missing {source}",
                    self.action
                ));
            }
            (None, _) => {}
        }

        let text = text.chars().take(Text::MAX_CHARS).collect::<String>();
        Text::parse(text).map_err(|why| format!("the request {why}"))
    }
}

/// The body as approvers see it. `None` if it is not text, so that they see only its hash.
fn shown_body(
    parts: &RequestParts<'_>,
    bytes: &[u8],
    covered: &Covered<'_>,
) -> Result<Option<String>, String> {
    let RequestParts { request, body, .. } = parts;
    let is_uncompressed = request.header("content-encoding").is_none();
    let text = str::from_utf8(bytes).ok().filter(|text| {
        is_uncompressed && text.chars().all(|c| !c.is_control() || c.is_ascii_whitespace())
    });
    let has_secret = body.kind == BodyKind::Form
        && body.form.iter().any(|(name, value)| is_secret_field(&covered.secrets, name, value));

    Ok(match (body.kind, body.json, text) {
        (BodyKind::Json, Some(json), _) => Some(covered.json(json)?.unwrap_or_default()),
        (BodyKind::Form, _, Some(form)) => Some(covered.form(form)?),
        // The hidden value cannot be located in such a body.
        _ if has_secret || !covered.hidden.is_empty() => Some(covered.hide(bytes)?),
        // The Vault CLI sends JSON without a type.
        (_, _, Some(text)) if body.json.is_some() => Some(covered.hide_secrets(text)?),
        // Its parts are hidden already.
        (_, _, text) if body.multipart.is_some() => text.map(str::to_owned),
        (_, _, text) => text.map(|text| covered.hide_within(text, Encoding::Plain)).transpose()?,
    })
}

/// The paths of the sources that are in one part of a request.
fn paths_in<'a>(location: Location, sources: impl Iterator<Item = &'a Source>) -> Vec<Vec<String>> {
    sources
        .filter_map(Source::pointer)
        .filter(|(other, _)| *other == location)
        .map(|(_, path)| path)
        .collect()
}

/// The context. If the arguments or the body make it too long, their hash replaces them.
fn context(named: &Map<String, Value>, request: &Map<String, Value>) -> Result<Context, String> {
    let mut context = with_request(named, request);
    let mut short = Cow::Borrowed(request);
    for name in HASHABLE_FIELDS {
        if let (Err(_), Some(text)) = (&context, request.get(name).and_then(Value::as_str)) {
            short.to_mut().insert(format!("{name}_sha256"), sha256_hex(text).into());
            short.to_mut().remove(name);
            context = with_request(named, &short);
        }
    }
    context
}

fn with_request(
    named: &Map<String, Value>,
    request: &Map<String, Value>,
) -> Result<Context, String> {
    let mut context = named.clone();
    context.insert(REQUEST_FIELD.to_owned(), Value::Object(request.clone()));
    Context::new(context).map_err(|error| error.to_string())
}
