//! `/check/BACKEND`: nginx, Caddy and Traefik ask with a plain HTTP request that has
//! the client's headers.
//!
//! The request becomes a `ProxyCheck`, and the response becomes 200 or 403. These proxies treat
//! every 2xx as allowed, and nginx turns most other statuses into 500.

use std::sync::Arc;

use approval_api::ext_authz::ErrorFormat;
use approval_core::error::Error;
use approval_policy::proxy_config::PendingStatus;
use approval_routes::{BodySent, backend::extensions::Extensions};
use approval_service::{
    proto::{
        envoy::{self, AttributeContext, CheckResponse, check_response::HttpResponse},
        grpc_status::to_status,
    },
    transport::http_checks::{CheckHandler, HttpCheck},
};
use futures_util::FutureExt;
use http::{HeaderMap, HeaderName, Response, StatusCode, header};
use tonic::{Code, body::Body, codegen::Bytes, metadata::MetadataMap};

use super::{
    AuthorizationService, ProxyCheck,
    plan::text,
    response::{Rejection, ResponseFormat},
};

/// With the value 1, the proxy promises: if the check has no body, the backend gets none.
const NO_BODY_HEADER: &str = "x-no-body";

/// A copy of a refusal's body. nginx reads only the headers.
const BODY_HEADER: &str = "x-approval-body";

/// Answers the checks that the service has authenticated.
pub fn handler(service: Arc<AuthorizationService>) -> CheckHandler {
    let respond = Box::new(move |check| respond(service.clone(), check).boxed());
    CheckHandler { respond, refuse: failure }
}

async fn respond(
    service: Arc<AuthorizationService>,
    HttpCheck { authenticated, backend, headers, body }: HttpCheck,
) -> Result<Response<Body>, Error> {
    let mut check = parse_check(headers, body, service.proxy.request_id.as_deref())?;
    check.extensions.backend = backend;
    let decided = service.decide(authenticated, check).await?;
    Ok(to_http_response(decided.into_check_response()))
}

/// The client's request. `request_id` is the header with the proxy's id for it.
fn parse_check(
    mut headers: HeaderMap,
    body: Bytes,
    request_id: Option<&str>,
) -> Result<ProxyCheck, Error> {
    let mut required = |name| {
        take(&mut headers, name)?
            .ok_or_else(|| Error::invalid(name, "is missing: the proxy must set this header"))
    };
    let method = required("x-forwarded-method")?;
    let host = required("x-forwarded-host")?;
    let path = required("x-forwarded-uri")?;
    let request_id = request_id.map(|name| take(&mut headers, name)).transpose()?.flatten();
    let sent = match take(&mut headers, NO_BODY_HEADER)?.as_deref() {
        _ if !body.is_empty() => BodySent::Body,
        Some("1") => BodySent::NoBody,
        Some(_) | None => BodySent::HeadersOnly,
    };
    // These describe the check. A route must not read the proxy's token.
    for name in [header::AUTHORIZATION, header::HOST, header::TRANSFER_ENCODING] {
        headers.remove(name);
    }
    headers.insert(header::CONTENT_LENGTH, body.len().into());
    let raw = headers.iter().map(|(name, value)| envoy::HeaderValue {
        key: name.to_string(),
        value: String::new(),
        raw_value: Bytes::copy_from_slice(value.as_bytes()),
    });
    let header_map = Some(envoy::HeaderMap { headers: raw.collect() });
    let http =
        envoy::HttpRequest { method, host, path, header_map, raw_body: body, ..Default::default() };
    let request = Some(envoy::Request { http: Some(http) });
    let attributes = AttributeContext { request, ..Default::default() };
    let metadata = MetadataMap::from_headers(headers);
    let extensions = Extensions { request_id, ..Extensions::default() };
    Ok(ProxyCheck {
        stdio: None,
        attributes,
        metadata,
        deadline: None,
        sent,
        removes_headers: false,
        extensions,
    })
}

/// Removes a header of the proxy. If it occurs twice, one of them may be the client's.
fn take(headers: &mut HeaderMap, name: &str) -> Result<Option<String>, Error> {
    if headers.get_all(name).iter().count() > 1 {
        let why = format!("have {name} twice: the proxy must replace the client's");
        return Err(Error::invalid("headers", why));
    }
    let value = headers.remove(name).filter(|value| !value.is_empty());
    Ok(value.map(|value| text(value.as_bytes()).into_owned()))
}

fn to_http_response(response: CheckResponse) -> Response<Body> {
    let (status, headers, body) = match response.http_response {
        Some(HttpResponse::OkResponse(yes)) => (StatusCode::OK, yes.headers, String::new()),
        Some(HttpResponse::DeniedResponse(no)) => (StatusCode::FORBIDDEN, no.headers, no.body),
        None => (StatusCode::FORBIDDEN, Vec::new(), String::new()),
    };
    // A header cannot hold control characters. JSON already escapes all of them except DEL.
    let copy =
        (!body.is_empty()).then(|| (BODY_HEADER.to_owned(), body.replace('\x7f', "\\u007f")));
    let headers = headers.into_iter().filter_map(|one| one.header).map(|one| (one.key, one.value));
    let headers = headers.chain(copy).filter_map(|(name, value)| {
        Some((HeaderName::try_from(name).ok()?, value.try_into().ok()?))
    });
    let length = (header::CONTENT_LENGTH, body.len().into());
    let mut response = Response::new(Body::new(body));
    *response.status_mut() = status;
    *response.headers_mut() = headers.chain([length]).collect();
    response.extensions_mut().insert(Code::Ok);
    response
}

/// The response for cases in which `Check` would return an error. Metrics count it with that
/// error's code.
fn failure(error: Error, has_key: bool) -> Response<Body> {
    let code = to_status(error.clone()).code();
    let rejection = Rejection::from(error);
    let rejection = if has_key { rejection.of_possible_retry() } else { rejection };
    let mut response = to_http_response(
        rejection.response(&ResponseFormat::Http(PendingStatus::default(), ErrorFormat::Plain)),
    );
    response.extensions_mut().insert(code);
    response
}
