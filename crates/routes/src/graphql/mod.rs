//! The rules for a GraphQL endpoint, which select by the operation's type and top-level field.
//!
//! They come before all routes, and decide every request that could carry an operation to the
//! endpoint.

use approval_api::digest::sha256_hex;
use aws_lc_rs::hmac;
use serde_json::{Map, Value, value::RawValue};

use super::{
    Cause, Effect, GateRule, GatedRequest, HttpRequest, ParsedRequest, Refusal, Template, Tool,
    Transport, Treatment,
    build::{request_parts::RequestParts, source::Location, undeclared},
    read::{
        body::{Body, BodyKind},
        call::{Call, CallKind},
        form_fields::{is_same_field, matches_pattern},
        path::{glob_matches, glob_matches_exactly, is_same},
    },
};
use crate::{
    InvalidValue,
    decode::graphql::{Field, Masks, Operation, OperationType, Request, RequestError},
    matching,
};

/// The context field of a request that holds the document, as a JSON object in a string.
pub const GRAPHQL_FIELD: &str = "graphql";

/// The accepted content types, without white space, and in lower case. With another charset, a
/// server could read other values.
const CONTENT_TYPES: [&str; 2] = ["application/json", "application/json;charset=utf-8"];

/// The parameters with which servers choose an operation or its inputs.
const PARAMETERS: [&str; 8] =
    ["doc_id", "documentId", "extensions", "id", "operationName", "query", "queryId", "variables"];

/// A backend's GraphQL endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Graphql {
    /// `POST` and its path.
    pub endpoint: Template,
    /// Each is named like `mutation volume*`. The first match wins.
    pub rules: Vec<Tool>,
    /// The query fields that a `POST` may have, such as a label for logs.
    pub ignored_query: Vec<String>,
    /// For `/graphql`: `POST /graphql/{rest...}` and `GET /graphql/{rest...}`. Many servers treat
    /// every path below the endpoint as the endpoint, so route matching counts both as gated.
    pub(crate) mounts: [Template; 2],
}

impl Graphql {
    /// An endpoint without rules.
    ///
    /// # Errors
    ///
    /// If the path is invalid or has fields. The message continues a sentence about the path.
    pub fn new(path: &str) -> Result<Self, InvalidValue> {
        if path.contains(['{', '}']) {
            return Err("must not have fields".into());
        }
        let endpoint = Template::try_from(format!("POST {path}"))?;
        let prefix = path.trim_end_matches('/');
        Ok(Self {
            endpoint,
            rules: Vec::new(),
            ignored_query: Vec::new(),
            mounts: [
                Template::try_from(format!("POST {prefix}/{{rest...}}"))?,
                Template::try_from(format!("GET {prefix}/{{rest...}}"))?,
            ],
        })
    }

    /// GraphQL's own parameters are never ignored, because a server may prefer them to the body.
    fn ignores(&self, name: &str) -> bool {
        self.ignored_query.iter().any(|pattern| matches_pattern(pattern, name))
            && !PARAMETERS.iter().any(|own| is_same_field(own, name))
    }

    /// The first rule for a name such as `query volumes`. Names that differ in case are different
    /// fields, so only a rule that gates or refuses ignores case.
    pub fn rule(&self, name: &str) -> Option<&Tool> {
        self.rules.iter().find(|rule| {
            if rule.effect.is_guarded() {
                glob_matches(&rule.tool, name)
            } else {
                glob_matches_exactly(&rule.tool, name)
            }
        })
    }
}

/// What the GraphQL rules make of a request.
pub(crate) struct Judgement<'a> {
    pub(crate) treatment: Treatment,
    /// The type and the name of the field that decided. `None`: the operation is unclear.
    pub(crate) field: Option<String>,
    /// The rule of the field that decided.
    pub(crate) rule: Option<&'a Tool>,
    /// Whether the sender expects a GraphQL response.
    pub(crate) is_graphql_client: bool,
}

/// `None`: the request cannot carry an operation to a GraphQL endpoint, so routes decide.
pub(crate) fn judge<'a>(parsed: &'a ParsedRequest<'_>) -> Option<Judgement<'a>> {
    let graphql = parsed.policy.graphql.as_ref().filter(|one| may_carry_operation(parsed, one))?;
    let is_graphql_client =
        graphql.endpoint.matches(&parsed.path) && parsed.request.header("upgrade").is_none();
    let operation = match read_operation(parsed, graphql) {
        Ok(operation) => operation,
        Err(refusal) => {
            let treatment = Treatment::Refused(refusal);
            return Some(Judgement { treatment, field: None, rule: None, is_graphql_client });
        }
    };

    let fields = operation.fields.iter().map(|field| {
        let name = full_name(&operation, field);
        (graphql.rule(&name), name, field)
    });
    // The strictest rule decides.
    let (rule, name, field) =
        fields.min_by_key(|(rule, ..)| match rule.map(|rule| &rule.effect) {
            Some(Effect::Refuse(_)) => 0,
            None => 1,
            Some(Effect::Gate(_)) => 2,
            Some(Effect::Allow) => 3,
        })?;

    let treatment = match rule.map(|rule| &rule.effect) {
        Some(Effect::Refuse(refuse)) => Treatment::Refused(refuse.refusal()),
        None => Treatment::Refused(Refusal::new(
            Cause::UnlistedGraphqlField,
            format!("the policy does not list {name}"),
        )),
        Some(Effect::Gate(gate)) => match gated_request(parsed, gate, &operation, field) {
            Ok(gated) => Treatment::Gated(Box::new(gated)),
            Err(why) => Treatment::Refused(Refusal::new(Cause::InvalidOperation, why)),
        },
        Some(Effect::Allow) => Treatment::Ungated,
    };
    Some(Judgement { treatment, field: Some(name), rule, is_graphql_client: true })
}

/// Whether a server may run a gated or refused field for the request. `None`: routes decide.
pub(crate) fn may_reach_gate(parsed: &ParsedRequest<'_>) -> Option<bool> {
    let graphql = parsed.policy.graphql.as_ref().filter(|one| may_carry_operation(parsed, one))?;
    let Ok(operation) = read_operation(parsed, graphql) else { return Some(true) };
    let mut names = operation.fields.iter().map(|field| full_name(&operation, field));
    Some(names.any(|name| graphql.rule(&name).is_some_and(|rule| rule.effect.is_guarded())))
}

fn may_carry_operation(parsed: &ParsedRequest<'_>, graphql: &Graphql) -> bool {
    let request = parsed.request;
    let [mount, _] = &graphql.mounts;
    // Such as a CORS preflight, or the page of GraphiQL.
    let is_bare = request.is(&["GET", "HEAD", "OPTIONS"])
        && request.query().is_none()
        && !request.is_websocket_handshake()
        && has_no_body(parsed);
    if request.transport != Transport::Http || is_bare || !mount.matches_leniently(&parsed.path) {
        return false;
    }

    // `/repos/graphql/issues` contains the endpoint `/graphql`, but does not start with it.
    // Such a path counts as GraphQL unless its route has `graphql` as a literal segment.
    parsed.path.readings().any(|path| mount.matches(path))
        || !matching::find_route(parsed).is_ok_and(|route| names_segments(&route.request, mount))
}

fn names_segments(route: &Template, mount: &Template) -> bool {
    mount.words().all(|word| route.words().any(|own| is_same(word, own)))
}

fn has_no_body(parsed: &ParsedRequest<'_>) -> bool {
    parsed.body.kind == BodyKind::Empty
        && parsed.request.header("transfer-encoding").is_none()
        && parsed.request.header("content-length").is_none_or(|length| length == "0")
}

fn read_operation(parsed: &ParsedRequest<'_>, graphql: &Graphql) -> Result<Operation, Refusal> {
    let ParsedRequest { request, body, path, .. } = parsed;
    if !graphql.endpoint.matches(path) || !path.other_readings.is_empty() {
        let endpoint = graphql.endpoint.path();
        let why = format!(
            "some servers treat this path as the GraphQL endpoint: send operations to \
             {endpoint}"
        );
        return Err(Refusal::new(Cause::AmbiguousGraphql, why));
    } else if request.is_websocket_handshake() {
        return Err(invalid("a WebSocket could carry any operation: send each as a POST"));
    }
    request.check_headers()?;

    let read = match (request.method, request.query().unwrap_or_default()) {
        ("GET", query) => {
            body.check_complete(request.sent, false)?;
            if !has_no_body(parsed) {
                return Err(invalid("a GET must not have a body: send it as a POST"));
            }
            Request::from_query(query, |name| graphql.ignores(name))
        }
        ("POST", _) if parsed.query.iter().all(|(name, _)| graphql.ignores(name)) => {
            Request::from_json(json_body(parsed)?)
        }
        ("POST", _) => {
            let why = "a POST must not have a query string: send only a body, or `ignore` its \
                       fields";
            return Err(invalid(why));
        }
        _ => return Err(invalid("GraphQL needs POST, or GET for a query")),
    };
    let document = read.map_err(|error| match error {
        RequestError::BareHash => Refusal::new(Cause::PersistedQuery, error.to_string()),
        RequestError::Invalid(why) => invalid(&why),
    })?;

    let operation = Operation::of(document).map_err(|why| invalid(&why))?;
    if request.method == "GET" && operation.operation_type == OperationType::Mutation {
        return Err(invalid("a mutation must not use GET: send it as a POST"));
    }
    Ok(operation)
}

fn json_body<'a>(parsed: &'a ParsedRequest<'_>) -> Result<&'a RawValue, Refusal> {
    let ParsedRequest { request, body, .. } = parsed;
    let content_type = request.header("content-type").unwrap_or_default();
    if body.kind == BodyKind::Multipart {
        return Err(invalid("uploads are not supported: send files apart from GraphQL"));
    } else if !CONTENT_TYPES.contains(&&*content_type.to_ascii_lowercase().replace(' ', "")) {
        return Err(invalid("a GraphQL request must have Content-Type: application/json"));
    }

    body.check_complete(request.sent, true)?;
    match (body.error, body.json) {
        (None, Some(json)) => Ok(json),
        (error, _) => Err(invalid(&format!("the body {}", error.unwrap_or("must be JSON")))),
    }
}

fn invalid(why: &str) -> Refusal {
    Refusal::new(Cause::AmbiguousGraphql, why)
}

fn gated_request(
    parsed: &ParsedRequest<'_>,
    rule: &GateRule,
    operation: &Operation,
    field: &Field,
) -> Result<GatedRequest, String> {
    let name = full_name(operation, field);
    if operation.fields.len() > 1 {
        return Err(format!(
            "{name} needs an approval, so it must be the only top-level field, and occur \
             once: send each field or alias in its own request"
        ));
    }

    let key = parsed.settings.redaction_key.as_ref();
    let covered = rule.covered(Location::Arguments, key);
    let by_name = rule.covered_by_name(key);
    let masks = Masks {
        top_level: &|arguments: &RawValue| covered.json(arguments),
        nested: &|arguments: &RawValue| by_name.json(arguments),
        hash: &|bytes: &[u8]| match key {
            Some(key) => hex::encode(hmac::sign(key, bytes)),
            None => sha256_hex(bytes),
        },
    };
    let view = operation.view(field, &masks).map_err(|why| format!("the operation {why}"))?;

    let bound = [("field", name.clone()), (GRAPHQL_FIELD, view.rest)];
    let call = Call {
        kind: CallKind::Graphql,
        name: &name,
        arguments: Some(&*view.arguments),
        bound: bound.into_iter().map(|(key, text)| (key.to_owned(), text.into())).collect(),
        undeclared: Vec::new(),
    };

    // Drop the query string, and any header into which a proxy has copied the target. In a
    // `GET`, they contain the unmasked operation, and `view` already has the masked one.
    let sent = parsed.request;
    let mut headers = sent.headers.to_vec();
    if sent.query().is_some() {
        headers.retain(|(_, value)| *value != sent.target);
    }
    let request = HttpRequest { target: sent.path(), headers: &headers, ..*sent };
    let body = Body::decoded(&[], None, Vec::new());
    let parts = RequestParts::new(&request, &[], &body, Some(&call));
    let mut gated = rule.operation(&parts, None, None, Some(&call), parsed.settings)?;

    // The policy's cases see only the values that the rule reads. If the operation has
    // undeclared inputs, no case applies, not even one that only lowers the quorum.
    gated.is_ambiguous =
        !view.other_inputs.is_empty() || !rule.undeclared_content(&parts, Some(&call)).is_empty();
    gated.undeclared = undeclared::shortened(gated.undeclared.into_iter().chain(view.other_inputs));
    Ok(gated)
}

fn full_name(operation: &Operation, field: &Field) -> String {
    format!("{} {}", operation.operation_type, field.name)
}

/// One canonical form for all that input coercion makes equal, so that a denial covers them: `7`,
/// `7.0` and `"7"`, and a list of one item and that item (GraphQL, sections 3.5 and 3.11).
pub(crate) fn coerced(value: Value) -> Value {
    match value {
        Value::Number(number) => match number.as_f64() {
            Some(float) if number.is_f64() => float.to_string().into(),
            Some(_) | None => number.to_string().into(),
        },
        Value::Array(items) => match <[Value; 1]>::try_from(items) {
            Ok([item]) => coerced(item),
            Err(items) => items.into_iter().map(coerced).collect(),
        },
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(name, value)| (name, coerced(value)));
            fields.collect::<Map<_, _>>().into()
        }
        Value::Null | Value::Bool(_) | Value::String(_) => value,
    }
}
