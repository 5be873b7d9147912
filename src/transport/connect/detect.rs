//! Detects the protocol of a request, and refuses requests that are not calls.
//!
//! Web pages must not reach the services. A cross-origin page can send a `POST` of a simple media
//! type without a preflight request, and the browser adds the user's client certificate. So a call
//! needs one of the exact media types below, and must not have an `Origin`.

use std::collections::HashMap;

use approval_engine::auth::permissions::grants_for;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version, header};
use prost_reflect::MethodDescriptor;
use tonic::{Code, Status, body::Body};

use super::{Codec, Protocol, framed, json_bytes, json_type, respond, wire_error::error};
use crate::proto;

/// Flags of a message that ends a stream.
const END_OF_STREAM: u8 = 2;

const GRPC_CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");
const TIMEOUT_HEADER: HeaderName = HeaderName::from_static("connect-timeout-ms");
const VERSION_HEADER: HeaderName = HeaderName::from_static("connect-protocol-version");
const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Why a request is not a valid call.
pub(super) struct ProtocolError {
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

    pub(super) fn respond(self) -> http::Response<Body> {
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
pub(super) fn detect_protocol(
    request: &mut http::Request<Body>,
) -> Result<Protocol, ProtocolError> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_timeout_is_converted_to_grpc_timeout() {
        for (sent, expected) in [
            ("1500", Some("1500m")),
            ("99999999", Some("99999999m")),
            ("9999999999", Some("9999999S")),
            ("12345678901", None),
            ("+5", None),
            ("", None),
        ] {
            let read = timeout(&HeaderValue::from_static(sent));
            assert_eq!(read.as_ref().map(|value| value.to_str().unwrap()), expected, "{sent}");
        }
    }
}
