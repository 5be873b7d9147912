//! The wire protocols of a call: gRPC, and plain HTTP by the Connect protocol
//! (connectrpc.com/docs/protocol).
//!
//! A call over plain HTTP is translated to gRPC before any service sees it, so credentials, limits,
//! deadlines and permissions are the same. Only unary calls are served this way, not streams.

use std::{
    convert::Infallible,
    io::{self, Read},
    sync::Arc,
    task::{Context, Poll},
};

use approval_core::error::Error;
use approval_limits::Limit;
use approval_runtime::listener::Peer;
use flate2::read::GzDecoder;
use futures_util::future::{BoxFuture, Either};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::{BodyExt, Full};
use prost_reflect::MethodDescriptor;
use serde::Serialize;
use tonic::{
    Code, Status,
    body::Body,
    codegen::{Bytes, Service},
};

use self::{
    detect::detect_protocol,
    wire_error::{error, http_status},
};
use super::{
    bodies::{self, MAX_REQUEST_BYTES, PREFIX_BYTES},
    call_slot::CallSlot,
    limits::CallLimits,
};
use crate::proto::{self, grpc_status::to_status};

mod detect;
mod wire_error;

/// A parsed message takes at most this many times the memory of its JSON.
const JSON_MEMORY_FACTOR: usize = 80;

/// The memory of a refused call until its error has been sent, without the error.
const ERROR_RESPONSE_BYTES: usize = 4 * 1024;

/// The maximum number of characters of a JSON error message. Parsers include their input in it.
const MAX_JSON_ERROR_CHARS: usize = 200;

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

/// The gRPC status in a response's headers or trailers, unless it is OK.
fn error_status(headers: &HeaderMap) -> Option<Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok)
}

fn json_bytes(json: &impl Serialize) -> Bytes {
    // Strings and messages can always be serialized.
    serde_json::to_vec(json).unwrap_or_default().into()
}

#[cfg(test)]
mod tests;
