//! The rules for gRPC calls. A gated call is one protobuf message, which routes read as JSON.

use approval_api::digest::sha256_hex;
use aws_lc_rs::hmac;
use prost_reflect::FieldDescriptor;

use super::{
    Cause, GateRule, HttpRequest, ParsedRequest, Refusal, Routes,
    build::source::{Location, Source},
    read::{body::Body, path::is_same},
};
use crate::decode::{
    grpc::{self, Decoded, Descriptors, Encoding, Method},
    output_budget,
};

/// The context field of a request that lists what the descriptors don't describe.
pub const UNKNOWN_FIELD: &str = "not_in_descriptors";

/// The only entry of [`UNKNOWN_FIELD`] if the backend has no descriptors.
pub const UNKNOWN_MESSAGE: &str = "the message";

const CONTENT_TYPES: [&str; 2] = ["application/grpc", "application/grpc+proto"];

/// A sender can add thousands of unknown fields. Their hash covers those that are not listed.
const MAX_LISTED_UNKNOWN: usize = 5;

/// What the headers of a gated call say about its message.
pub(crate) struct Call<'a> {
    encoding: Encoding,
    /// `None`: the backend has no descriptors.
    method: Option<&'a Method>,
}

/// The message of a gated call.
pub(crate) enum Message<'a> {
    /// The body as it was sent, for a backend without descriptors.
    Opaque(&'a [u8]),
    Decoded(Vec<u8>, Decoded),
}

impl Message<'_> {
    /// The body that the route reads, and that the approval covers.
    pub(crate) fn body(&self) -> Body<'_> {
        match self {
            Self::Opaque(body) => Body::decoded(body, None, vec![UNKNOWN_MESSAGE.to_owned()]),
            Self::Decoded(bytes, Decoded { json, unknown }) => {
                let unknown = unknown.iter().take(MAX_LISTED_UNKNOWN).cloned().collect();
                Body::decoded(bytes, Some(&**json), unknown)
            }
        }
    }
}

impl HttpRequest<'_> {
    pub(crate) fn is_protobuf_call(&self) -> bool {
        self.method == "POST"
            && self.header("content-type").is_some_and(|kind| CONTENT_TYPES.contains(&kind))
    }
}

/// Validates a gRPC call on a gated route, as far as possible without the complete body.
/// Returns `None` if the request is not gRPC, and its path is not a method in the descriptors.
pub(crate) fn check_call<'a>(parsed: &'a ParsedRequest<'_>) -> Result<Option<Call<'a>>, Refusal> {
    let request = parsed.request;
    let descriptors = parsed.policy.descriptors.as_ref();
    if !request.is_grpc() && !descriptors.is_some_and(|all| may_be_method_of(parsed, all)) {
        return Ok(None);
    }

    if !request.is_protobuf_call() {
        return Err(unreadable_call(
            "must be a POST of application/grpc or application/grpc+proto",
        ));
    }
    let encoding = match Encoding::of_header(request.header("grpc-encoding")) {
        Some(encoding) if request.header("content-encoding").is_none() => encoding,
        Some(_) | None => {
            return Err(unreadable_call("must be uncompressed, or use grpc-encoding: gzip"));
        }
    };

    // Otherwise a path variant of the method would hide the message from approvers.
    let why = "a gated gRPC call must name a method in the backend's descriptors exactly";
    let method = descriptors
        .map(|all| {
            all.method(request.target).ok_or_else(|| Refusal::new(Cause::UnknownGrpcMethod, why))
        })
        .transpose()?;
    if method.is_some_and(Method::is_client_stream) || grpc::has_several_messages(request.body) {
        return Err(unreadable_call("must be one message: a client stream can only be allowed"));
    }

    Ok(Some(Call { encoding, method }))
}

fn unreadable_call(why: &str) -> Refusal {
    Refusal::new(Cause::UnreadableGrpc, format!("a gated gRPC call {why}"))
}

/// Connect and Twirp take JSON at a method's path, but with other names and with Base64 for
/// bytes, which the route would misread.
fn may_be_method_of(parsed: &ParsedRequest<'_>, descriptors: &Descriptors) -> bool {
    let paths = parsed.path.readings().filter_map(|path| path.segments.as_ref());
    let mut paths = paths.map(|segments| format!("/{}", segments.join("/")));
    paths.any(|path| descriptors.methods().any(|(method, _)| is_same(method, &path)))
}

/// The message of a complete request that this rule gates. `None`: it is not a gRPC call.
pub(crate) fn message<'a>(
    parsed: &'a ParsedRequest<'_>,
    rule: &GateRule,
) -> Result<Option<Message<'a>>, Refusal> {
    let Some(Call { encoding, method }) = check_call(parsed)? else { return Ok(None) };
    let body = parsed.request.body;
    let max_bytes = parsed.settings.max_body_bytes.min(output_budget(body.len()));
    let bytes = grpc::only_message(body, encoding, max_bytes).map_err(unreadable_message)?;
    let Some(method) = method else { return Ok(Some(Message::Opaque(body))) };

    let read = rule.context.values().chain([&rule.workspace_id]);
    let read: Vec<Vec<String>> = read.filter_map(path_in_body).collect();
    // An unknown field can be a password, which could be guessed from a plain hash.
    let hash = |bytes: &[u8]| match &parsed.settings.redaction_key {
        Some(key) => hex::encode(hmac::sign(key, bytes)),
        None => sha256_hex(bytes),
    };
    let covered = rule.covered(Location::Body, parsed.settings.redaction_key.as_ref());
    let redact = |fields: &[FieldDescriptor], text: String| {
        if !text.is_empty() && fields.iter().any(|field| is_redacted(parsed, field)) {
            covered.hide(text)
        } else {
            Ok(text)
        }
    };

    let decoded =
        grpc::decode(&method.input(), &bytes, &read, &hash, &redact).map_err(unreadable_message)?;
    Ok(Some(Message::Decoded(bytes.into_owned(), decoded)))
}

fn unreadable_message(why: String) -> Refusal {
    Refusal::new(Cause::UnreadableGrpc, format!("the gRPC message {why}"))
}

fn is_redacted(parsed: &ParsedRequest<'_>, field: &FieldDescriptor) -> bool {
    parsed.policy.descriptors.as_ref().is_some_and(|all| all.is_redacted(field.full_name()))
}

/// `/etcdserverpb.KV` for `/etcdserverpb.KV/Put`.
fn service_of(method_path: &str) -> Option<&str> {
    method_path.rsplit_once('/').map(|(service, _)| service)
}

fn path_in_body(source: &Source) -> Option<Vec<String>> {
    source.pointer().filter(|(location, _)| *location == Location::Body).map(|(_, path)| path)
}

/// Whether a route's path has no fields, and is in a service that the descriptors have.
fn is_in_known_service(path: &str, descriptors: &Descriptors) -> bool {
    if path.contains('{') {
        return false;
    }
    let Some(service) = service_of(path) else { return false };
    descriptors
        .methods()
        .any(|(method, _)| service_of(method).is_some_and(|known| is_same(known, service)))
}

impl Routes {
    /// The methods and fields that gated or refused routes name, but that the descriptors lack. A
    /// misspelled method would not be gated, and a misspelled `redact` would show a secret.
    pub fn missing_from(&self, descriptors: &Descriptors) -> Vec<String> {
        let mut missing = Vec::new();
        for route in self.routes.iter().filter(|route| route.effect.is_guarded()) {
            let path = route.request.path();
            match descriptors.methods().find(|(known, _)| is_same(known, path)) {
                Some((_, method)) => {
                    let Some(gate) = route.effect.gate_rule() else { continue };
                    let sources = gate.context.values().chain([&gate.workspace_id]);
                    let sources = sources.chain(&gate.reason).chain(&gate.ignore);
                    for source in sources.chain(&gate.redact) {
                        if path_in_body(source).is_some_and(|path| !method.has_field(&path)) {
                            missing.push(format!("{source} in the request of {path}"));
                        }
                    }
                }
                None if is_in_known_service(path, descriptors) => {
                    missing.push(format!("the method {path}"));
                }
                None => {}
            }
        }
        missing
    }
}
