//! Normalises a request into the form that the backend receives. This happens before the check, so
//! the authority and the backend see the same request.

use approval_api::names::OnBehalfOf;
use approval_core::policy::routes::is_cgi_alias;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode,
    header::{self, CONTENT_LENGTH, HOST, TRANSFER_ENCODING},
    uri::PathAndQuery,
};
use http_body::Body;
use hyper::body::Incoming;
use tonic::codegen::Bytes;

use super::{
    body::RequestBody,
    rejection::{Rejection, to_header},
};
use crate::proto::envoy::{self, OkHttpResponse};

/// Hop-by-hop headers (RFC 9110, sections 7.6.1 and 11.7). `Trailer` is among them because trailers
/// are dropped.
const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Who sends the requests.
pub(super) enum User {
    /// A fixed user. The backend gets the name in the header, if there is one.
    Fixed(OnBehalfOf, Option<HeaderName>),
    /// A sign-in proxy sets this header.
    Header(HeaderName),
}

impl User {
    pub(super) fn header(&self) -> Option<&HeaderName> {
        match self {
            Self::Fixed(_, header) => header.as_ref(),
            Self::Header(header) => Some(header),
        }
    }

    /// Identifies the user of a request. Afterwards, the user header contains only this name.
    fn identify(&self, headers: &mut HeaderMap) -> Result<OnBehalfOf, String> {
        if let Some(own) = self.header()
            && let Some(alias) = headers.keys().find(|key| is_cgi_alias(key.as_str(), own.as_str()))
        {
            return Err(format!("some backends treat the header {alias} as {own}"));
        }
        match self {
            Self::Fixed(name, None) => Ok(name.clone()),
            Self::Fixed(name, Some(header)) => {
                let value = HeaderValue::from_str(name.as_str());
                headers.insert(
                    header,
                    value.map_err(|_| "the user's name is not a valid header value")?,
                );
                Ok(name.clone())
            }
            Self::Header(header) => {
                let name =
                    only(headers, header).and_then(|name| str::from_utf8(name.as_bytes()).ok());
                let name = name.ok_or_else(|| format!("the header {header} must name one user"))?;
                OnBehalfOf::parse(name).map_err(|why| format!("the user's name {why}"))
            }
        }
    }
}

/// A request that is ready for the check, and after it for the backend.
pub(super) struct Prepared {
    pub(super) method: Method,
    /// The path and the query, byte for byte as the client sent them.
    pub(super) target: PathAndQuery,
    /// Contains one `Host`, and a length or transfer encoding that matches `body`.
    pub(super) headers: HeaderMap,
    pub(super) body: RequestBody,
    pub(super) user: OnBehalfOf,
}

impl Prepared {
    pub(super) async fn read(request: Request<Incoming>, user: &User) -> Result<Self, Rejection> {
        let invalid = |reason| Rejection::invalid(StatusCode::BAD_REQUEST, reason);
        let (head, body) = request.into_parts();
        let (method, uri, mut headers) = (head.method, head.uri, head.headers);
        let target = uri.path_and_query().filter(|target| target.as_str().starts_with('/'));
        let Some(target) = target.filter(|_| method != Method::CONNECT).cloned() else {
            return Err(invalid("the request must be for a path, and cannot open a tunnel"));
        };
        // hyper decodes only `chunked`, so the authority could not read any other encoding.
        let is_chunked = headers.contains_key(TRANSFER_ENCODING);
        let encoding = only(&headers, &TRANSFER_ENCODING).map(HeaderValue::as_bytes);
        if is_chunked && !encoding.is_some_and(|name| name.eq_ignore_ascii_case(b"chunked")) {
            return Err(invalid("the only supported Transfer-Encoding is chunked"));
        }
        let has_length = headers.contains_key(CONTENT_LENGTH);

        remove_hop_by_hop(&mut headers);
        // hyper sends `100 Continue` when we read the body.
        headers.remove(header::EXPECT);
        // The host of an absolute URL replaces the header (RFC 9112, section 3.2.2).
        if let Some(host) = uri.authority() {
            headers.insert(HOST, host.as_str().parse().map_err(|_| invalid("invalid host"))?);
        }
        if only(&headers, &HOST).is_none_or(|host| host.to_str().is_err()) {
            return Err(invalid("the request must have one Host header, in ASCII"));
        }
        let user = user.identify(&mut headers).map_err(|why| Rejection::refused(&why))?;

        let announced_length = body.size_hint().exact();
        let body = RequestBody::read(body).await?;
        let expects_body = [Method::POST, Method::PUT, Method::PATCH].contains(&method);
        // The length proves to the authority that a body is complete, even an empty one.
        match (body.complete_length(), announced_length) {
            (Some(0), _) if !(has_length || is_chunked || expects_body) => None,
            (Some(length), _) => headers.insert(CONTENT_LENGTH, length.into()),
            (None, Some(length)) => headers.insert(CONTENT_LENGTH, length.into()),
            (None, None) => headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked")),
        };
        Ok(Self { method, target, headers, body, user })
    }

    /// The request as `Check` takes it.
    pub(super) fn describe(&self) -> envoy::HttpRequest {
        let headers = self.headers.iter().map(|(name, value)| envoy::HeaderValue {
            key: name.as_str().to_owned(),
            value: String::new(),
            raw_value: Bytes::copy_from_slice(value.as_bytes()),
        });
        let host = self.headers.get(HOST).and_then(|host| host.to_str().ok());
        envoy::HttpRequest {
            method: self.method.as_str().to_owned(),
            host: host.unwrap_or_default().to_owned(),
            path: self.target.as_str().to_owned(),
            header_map: Some(envoy::HeaderMap { headers: headers.collect() }),
            raw_body: self.body.checked(),
            // -1 marks a partial body. Unlike Envoy's header, the client cannot forge it.
            size: self
                .body
                .complete_length()
                .and_then(|length| length.try_into().ok())
                .unwrap_or(-1),
            ..Default::default()
        }
    }

    /// Makes the changes that the authority asks for, such as setting `x-approval-id`.
    pub(super) fn apply(&mut self, changes: OkHttpResponse) {
        for name in changes.headers_to_remove {
            self.headers.remove(name);
        }
        for (name, value) in changes.headers.into_iter().filter_map(to_header) {
            self.headers.insert(name, value);
        }
    }
}

/// The value of a header that occurs exactly once.
fn only<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    let mut values = headers.get_all(name).iter();
    values.next().filter(|_| values.next().is_none())
}

/// Removes the standard hop-by-hop headers, and those that `Connection` names.
pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    // Chunked encoding overrides a length, which would be wrong once the encoding is removed (RFC
    // 9112, section 6.3).
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    let listed = headers.get_all(header::CONNECTION).iter();
    let listed = listed.flat_map(|list| list.as_bytes().split(|byte| *byte == b','));
    let listed = listed.filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok());
    let standard = headers.keys().filter(|name| HOP_BY_HOP.contains(&name.as_str())).cloned();
    for name in listed.chain(standard).collect::<Vec<_>>() {
        headers.remove(name);
    }
}
