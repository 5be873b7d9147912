//! The wire protocols of a call: gRPC, and plain HTTP by the Connect protocol
//! (connectrpc.com/docs/protocol).
//!
//! A call over plain HTTP is translated to gRPC before any service sees it, so credentials, limits,
//! deadlines and permissions are the same. Only unary calls are served this way, not streams.
//!
//! Web pages must not reach the services. A cross-origin page can send a `POST` of a simple media
//! type without a preflight request, and the browser adds the user's client certificate. So a call
//! needs one of the exact media types below, and must not have an `Origin`.

use std::{
    collections::HashMap,
    convert::Infallible,
    io::{self, Read},
    sync::{Arc, LazyLock},
    task::{Context, Poll},
};

use approval_core::error::Error;
use approval_engine::auth::permissions::grants_for;
use approval_limits::Limit;
use approval_runtime::listener::Peer;
use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use flate2::read::GzDecoder;
use futures_util::future::{BoxFuture, Either};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version, header};
use http_body_util::{BodyExt, Full};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use serde::Serialize;
use tonic::{
    Code, Status,
    body::Body,
    codegen::{Bytes, Service},
};
use tonic_types::pb;

use super::{
    bodies::{self, MAX_REQUEST_BYTES, PREFIX_BYTES},
    call_slot::CallSlot,
    limits::CallLimits,
};
use crate::proto::{self, grpc_status::to_status};

/// A parsed message takes at most this many times the memory of its JSON.
const JSON_MEMORY_FACTOR: usize = 80;

/// The memory of a refused call until its error has been sent, without the error.
const ERROR_RESPONSE_BYTES: usize = 4 * 1024;

/// The maximum number of characters of a JSON error message. Parsers include their input in it.
const MAX_JSON_ERROR_CHARS: usize = 200;

/// Flags of a message that ends a stream.
const END_OF_STREAM: u8 = 2;

const GRPC_CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");
const TIMEOUT_HEADER: HeaderName = HeaderName::from_static("connect-timeout-ms");
const VERSION_HEADER: HeaderName = HeaderName::from_static("connect-protocol-version");
const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// The wire protocol and compression of a call.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Protocol {
    codec: Codec,
    /// Whether the message is compressed with gzip.
    is_compressed: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Codec {
    #[default]
    Grpc,
    /// Plain HTTP, with protobuf.
    Proto(&'static MethodDescriptor),
    /// Plain HTTP, with JSON.
    Json(&'static MethodDescriptor),
}

/// A service for calls in all protocols. Refuses requests that are not calls.
#[derive(Clone)]
pub(crate) struct ConnectLayer<S> {
    pub(crate) service: S,
    pub(crate) call_limits: CallLimits,
}

impl<S> Service<http::Request<Body>> for ConnectLayer<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
{
    type Response = S::Response;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<S::Response, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        match detect_protocol(&mut request) {
            Ok(protocol) => {
                request.extensions_mut().insert(protocol);
                Either::Left(self.service.call(request))
            }
            Err(error) => {
                let limits = self.call_limits.clone();
                let refused = async move {
                    Ok(respond_unauthenticated(error.respond(), request, &limits).await)
                };
                Either::Right(Box::pin(refused))
            }
        }
    }
}

/// Counts the memory of a response to a client without a credential. If the server has too many
/// such calls, only the HTTP status is sent.
///
/// It first reads the request to its end. An HTTP/1.1 connection that closes with unread bytes is
/// reset, and then the client may never see the response (RFC 9112, section 9.6). Over HTTP/2 the
/// stream would be reset after the response, which curl 7 treats as a failure.
pub(super) async fn respond_unauthenticated(
    response: http::Response<Body>,
    request: http::Request<Body>,
    call_limits: &CallLimits,
) -> http::Response<Body> {
    let slot = request.extensions().get::<Peer>().and_then(|peer| {
        let limit = Some(Limit::ErrorResponses);
        call_limits.take_unauthenticated(limit, ERROR_RESPONSE_BYTES, &peer.connection).ok()
    });
    let Some(slot) = slot else { return response.map(|_| Body::empty()) };

    bodies::discard(request.into_body()).await;
    slot.complete();
    bodies::hold_slot(response, slot)
}

/// Why a request is not a valid call.
struct ProtocolError {
    http: StatusCode,
    code: Code,
    why: &'static str,
    /// Whether the client expects a stream.
    in_stream: Option<HeaderValue>,
}

impl ProtocolError {
    fn new(http: StatusCode, code: Code, why: &'static str) -> Self {
        Self { http, code, why, in_stream: None }
    }

    fn respond(self) -> http::Response<Body> {
        let error = error(&Status::new(self.code, self.why));
        let Some(media_type) = self.in_stream else {
            let mut response = respond(self.http, json_type(), json_bytes(&error));
            if self.http == StatusCode::METHOD_NOT_ALLOWED {
                response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
            }
            return response;
        };
        let end = json_bytes(&HashMap::from([("error", error)]));
        respond(StatusCode::OK, media_type, framed(END_OF_STREAM, &end).into())
    }
}

/// Detects the protocol of a request, and gives it gRPC headers.
fn detect_protocol(request: &mut http::Request<Body>) -> Result<Protocol, ProtocolError> {
    if request.headers().contains_key(header::ORIGIN) {
        let why = "calls from web pages are not allowed";
        return refuse(StatusCode::FORBIDDEN, Code::PermissionDenied, why);
    }
    if request.method() != Method::POST {
        let why = "calls must use POST";
        return refuse(StatusCode::METHOD_NOT_ALLOWED, Code::Unimplemented, why);
    }

    let codec: fn(&'static MethodDescriptor) -> Codec = match media_type(request.headers()) {
        Some("application/grpc" | "application/grpc+proto") => return accept_grpc(request),
        Some("application/json") => Codec::Json,
        Some("application/proto") => Codec::Proto,
        Some("application/connect+json" | "application/connect+proto") if is_stream(request) => {
            let why = "this stream is only available over gRPC";
            let in_stream = request.headers().get(header::CONTENT_TYPE).cloned();
            return Err(ProtocolError {
                in_stream,
                ..ProtocolError::new(StatusCode::OK, Code::Unimplemented, why)
            });
        }
        _ => {
            let why =
                "content-type must be application/json, application/proto or application/grpc";
            return refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, Code::InvalidArgument, why);
        }
    };

    let Some(method) = proto::method(request.uri().path()) else {
        return refuse(StatusCode::NOT_FOUND, Code::Unimplemented, "unknown method");
    };
    if method.is_server_streaming() {
        let why = "this call is a stream, which is only available over gRPC; over plain HTTP, call \
             GetApproval or ListApprovals";
        return refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, Code::Unimplemented, why);
    }

    accept_connect(request.headers_mut(), codec(method))
}

fn is_stream(request: &http::Request<Body>) -> bool {
    proto::method(request.uri().path()).is_some_and(MethodDescriptor::is_server_streaming)
}

fn accept_grpc(request: &mut http::Request<Body>) -> Result<Protocol, ProtocolError> {
    if request.version() != Version::HTTP_2 {
        let why = "gRPC needs HTTP/2; over HTTP/1.1, send application/json";
        return refuse(StatusCode::HTTP_VERSION_NOT_SUPPORTED, Code::Unimplemented, why);
    }

    let is_gzip = request.headers().get(GRPC_ENCODING).is_some_and(|encoding| encoding == "gzip");
    // Only `AuthLayer` decompresses, so this applies only to the calls that it protects.
    let is_compressed = is_gzip && !grants_for(request.uri().path()).is_empty();
    if is_compressed {
        request.headers_mut().remove(GRPC_ENCODING);
    }
    Ok(Protocol { codec: Codec::Grpc, is_compressed })
}

/// Checks the headers of a Connect call, and replaces them with their gRPC equivalents.
fn accept_connect(headers: &mut HeaderMap, codec: Codec) -> Result<Protocol, ProtocolError> {
    if headers.get(VERSION_HEADER).is_some_and(|version| version != "1") {
        let why = "connect-protocol-version must be 1";
        return refuse(StatusCode::BAD_REQUEST, Code::InvalidArgument, why);
    }
    if let Some(milliseconds) = headers.remove(TIMEOUT_HEADER) {
        let Some(timeout) = timeout(&milliseconds) else {
            let why = "connect-timeout-ms must be a number of at most ten digits";
            return refuse(StatusCode::BAD_REQUEST, Code::InvalidArgument, why);
        };
        headers.insert("grpc-timeout", timeout);
    }

    let is_compressed = match headers.remove(header::CONTENT_ENCODING) {
        None => false,
        Some(encoding) if encoding == "identity" => false,
        Some(encoding) if encoding == "gzip" => true,
        Some(_) => {
            let why = "content-encoding must be gzip or absent";
            return refuse(StatusCode::NOT_IMPLEMENTED, Code::Unimplemented, why);
        }
    };

    headers.insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    headers.remove(header::CONTENT_LENGTH);
    Ok(Protocol { codec, is_compressed })
}

fn refuse(http: StatusCode, code: Code, why: &'static str) -> Result<Protocol, ProtocolError> {
    Err(ProtocolError::new(http, code, why))
}

/// The media type without parameters. None if it is missing, or there are several.
fn media_type(headers: &HeaderMap) -> Option<&str> {
    let mut types = headers.get_all(header::CONTENT_TYPE).iter();
    let (media_type, None) = (types.next()?.to_str().ok()?, types.next()) else { return None };
    Some(media_type.split(';').next().unwrap_or_default().trim())
}

/// The `grpc-timeout` value for a timeout: at most eight digits and a unit.
fn timeout(milliseconds: &HeaderValue) -> Option<HeaderValue> {
    let text = milliseconds.to_str().ok()?;
    let is_number = text.len() <= 10 && text.bytes().all(|digit| digit.is_ascii_digit());
    if !is_number {
        return None;
    }

    let milliseconds: u64 = text.parse().ok()?;
    let timeout = match milliseconds {
        ..100_000_000 => format!("{milliseconds}m"),
        _ => format!("{}S", milliseconds / 1_000),
    };
    HeaderValue::from_str(&timeout).ok()
}

impl Protocol {
    /// Converts the complete request body to a gRPC message.
    pub(crate) fn request(self, body: Bytes, slot: &Arc<CallSlot>) -> Result<Body, Error> {
        let payload = match (self.codec, &body[..]) {
            (Codec::Grpc, [1, _, _, _, _, payload @ ..]) if self.is_compressed => payload,
            (Codec::Grpc, _) => return Ok(Body::new(Full::new(body))),
            (Codec::Proto(_) | Codec::Json(_), payload) => payload,
        };
        let decompressed = if self.is_compressed { Some(decompress(payload, slot)?) } else { None };
        let payload = decompressed.as_ref().map_or(payload, |decompressed| &decompressed[..]);
        let message = match self.codec {
            Codec::Grpc | Codec::Proto(_) => framed(0, payload),
            Codec::Json(method) => {
                let _tree = slot.reserve(JSON_MEMORY_FACTOR * payload.len())?;
                let message = proto::from_json(payload, method.input()).map_err(|why| {
                    Error::invalid(
                        "request",
                        why.chars().take(MAX_JSON_ERROR_CHARS).collect::<String>(),
                    )
                });
                framed(0, &message?)
            }
        };
        Ok(Body::new(Full::new(bodies::counted(message.into(), slot)?)))
    }

    /// Whether a request exceeds a size, before or after decompression.
    pub(super) fn is_larger_than(self, body: &[u8], bytes: usize) -> bool {
        if body.len() > bytes {
            return true;
        }

        let compressed = match (self.codec, body) {
            (Codec::Grpc, [1, _, _, _, _, payload @ ..]) if self.is_compressed => payload,
            (Codec::Proto(_) | Codec::Json(_), payload) if self.is_compressed => payload,
            _ => return false,
        };
        let mut start = GzDecoder::new(compressed).take(bytes as u64 + 1);
        io::copy(&mut start, &mut io::sink()).is_ok_and(|length| length > bytes as u64)
    }

    /// Translates the response of a service.
    pub(crate) async fn response(
        self,
        response: http::Response<Body>,
        slot: &Arc<CallSlot>,
    ) -> http::Response<Body> {
        let (method, is_json) = match self.codec {
            Codec::Grpc => return response,
            Codec::Proto(method) => (method, false),
            Codec::Json(method) => (method, true),
        };

        let (head, body) = response.into_parts();
        if let Some(status) = error_status(&head.headers) {
            return self.error_response(status);
        }
        let message = match body.collect().await {
            Ok(whole) => match whole.trailers().and_then(error_status) {
                None => whole.to_bytes(),
                Some(status) => return self.error_response(status),
            },
            Err(status) => return self.error_response(status),
        };
        let message = message.slice(PREFIX_BYTES.min(message.len())..);

        if !is_json {
            return respond(StatusCode::OK, HeaderValue::from_static("application/proto"), message);
        }
        // Counted, and never refused: the call has taken effect.
        let _tree = slot.charge(message.len());
        match proto::to_json(&message, method.output()) {
            Ok(json) => respond(StatusCode::OK, json_type(), json.into()),
            Err(error) => self.error_response(to_status(Error::internal(error))),
        }
    }

    /// An error for a client without a credential.
    pub(crate) async fn refuse_unauthenticated(
        self,
        status: Status,
        request: http::Request<Body>,
        call_limits: &CallLimits,
    ) -> http::Response<Body> {
        let response = self.error_response(status);
        match self.codec {
            // It has no body, so it completes immediately.
            Codec::Grpc => response,
            Codec::Proto(_) | Codec::Json(_) => {
                respond_unauthenticated(response, request, call_limits).await
            }
        }
    }

    /// An error in the protocol of the call.
    pub(crate) fn error_response(self, status: Status) -> http::Response<Body> {
        match self.codec {
            Codec::Grpc => status.into_http(),
            Codec::Proto(_) | Codec::Json(_) => {
                let body = json_bytes(&error(&status));
                let mut response = respond(http_status(status.code()), json_type(), body);
                response.extensions_mut().insert(status.code());
                response
            }
        }
    }
}

/// Decompresses gzip, up to the limit of a request.
fn decompress(compressed: &[u8], slot: &Arc<CallSlot>) -> Result<Bytes, Error> {
    let mut whole = Vec::new();
    let mut part = [0; 8 * 1024];
    let mut reader = GzDecoder::new(compressed);
    let mut reserved = slot.reserve(0)?;
    loop {
        match reader.read(&mut part) {
            Ok(0) => return bodies::counted(whole.into(), slot),
            Ok(more) if whole.len() + more > MAX_REQUEST_BYTES => {
                let why = format!("is longer than {MAX_REQUEST_BYTES} bytes after decompression");
                return Err(Error::invalid("request", why));
            }
            Ok(more) => {
                reserved.add(more)?;
                whole.extend_from_slice(&part[..more]);
            }
            Err(_) => return Err(Error::invalid("request", "is not valid gzip")),
        }
    }
}

/// Prefixes a message with its flags and its four-byte length.
fn framed(flags: u8, message: &[u8]) -> Vec<u8> {
    // Requests are limited to far less than four gigabytes.
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[flags][..], &length.to_be_bytes(), message].concat()
}

fn json_type() -> HeaderValue {
    HeaderValue::from_static("application/json")
}

fn respond(status: StatusCode, media_type: HeaderValue, body: Bytes) -> http::Response<Body> {
    let mut response = http::Response::new(Body::new(Full::new(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, media_type);
    response.extensions_mut().insert(Code::Ok);
    response
}

static DETAIL_DESCRIPTORS: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(pb::FILE_DESCRIPTOR_SET).ok());

/// An error in the Connect wire format.
#[derive(Serialize)]
struct WireError {
    code: &'static str,
    message: String,
    details: Vec<WireErrorDetail>,
}

#[derive(Serialize)]
struct WireErrorDetail {
    r#type: String,
    /// The message, in base64.
    value: String,
    /// The same message in human-readable form.
    debug: Option<DynamicMessage>,
}

fn error(status: &Status) -> WireError {
    let all = pb::Status::decode(status.details()).unwrap_or_default().details;
    let details = all.into_iter().map(error_detail).collect();
    WireError { code: code_name(status.code()), message: status.message().to_owned(), details }
}

fn error_detail(detail: prost_types::Any) -> WireErrorDetail {
    let name = detail.type_url.rsplit('/').next().unwrap_or_default();
    let known = DETAIL_DESCRIPTORS.as_ref().and_then(|pool| pool.get_message_by_name(name));
    let read = known.and_then(|known| DynamicMessage::decode(known, &*detail.value).ok());
    WireErrorDetail {
        r#type: name.to_owned(),
        value: STANDARD_NO_PAD.encode(&detail.value),
        debug: read,
    }
}

/// The gRPC status in a response's headers or trailers, unless it is OK.
fn error_status(headers: &HeaderMap) -> Option<Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok)
}

fn json_bytes(json: &impl Serialize) -> Bytes {
    // Strings and messages can always be serialized.
    serde_json::to_vec(json).unwrap_or_default().into()
}

fn code_name(code: Code) -> &'static str {
    match code {
        // Only errors are written, so `Ok` does not occur.
        Code::Ok | Code::Unknown => "unknown",
        Code::Cancelled => "canceled",
        Code::InvalidArgument => "invalid_argument",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::NotFound => "not_found",
        Code::AlreadyExists => "already_exists",
        Code::PermissionDenied => "permission_denied",
        Code::ResourceExhausted => "resource_exhausted",
        Code::FailedPrecondition => "failed_precondition",
        Code::Aborted => "aborted",
        Code::OutOfRange => "out_of_range",
        Code::Unimplemented => "unimplemented",
        Code::Internal => "internal",
        Code::Unavailable => "unavailable",
        Code::DataLoss => "data_loss",
        Code::Unauthenticated => "unauthenticated",
    }
}

/// The HTTP status of an error, as the protocol specifies.
fn http_status(code: Code) -> StatusCode {
    let status = match code {
        Code::Cancelled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
        Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

#[cfg(test)]
mod tests;
