//! `/check/BACKEND`: nginx, Caddy and Traefik ask with a plain HTTP request that has
//! the client's headers.
//!
//! The request becomes a `ProxyCheck`, and the response becomes 200 or 403. These proxies treat
//! every 2xx as allowed, and nginx turns most other statuses into 500.

use std::sync::Arc;

use approval_api::{
    ext_authz::ErrorFormat,
    proto::{HttpHeader, check_http_request_response::Rejection},
};
use approval_core::error::Error;
use approval_policy::proxy_config::PendingStatus;
use approval_routes::{BodySent, backend::extensions::Extensions};
use approval_service::{
    proto::grpc_status::to_status,
    transport::http_checks::{CheckHandler, HttpCheck},
};
use futures_util::FutureExt;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use tonic::{Code, body::Body, codegen::Bytes, metadata::MetadataMap};

use crate::{
    AuthorizationService, Decided,
    check::{Headers, Protocol, ProxiedRequest, ProxyCheck, Subject, text},
    response::{Reply, ResponseFormat},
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
    let Decided { outcome, reply } = service.decide(authenticated, check).await?;
    Ok(match outcome.into_result() {
        Ok(pass) => http_response(StatusCode::OK, reply.forward(pass).set_headers, String::new()),
        Err(rejection) => forbidden(reply.reject(rejection)),
    })
}

/// The client's request. `request_id` is the header with the proxy's id for it.
fn parse_check(
    mut headers: HeaderMap,
    body: Bytes,
    request_id: Option<&str>,
) -> Result<ProxyCheck, Error> {
    let method = take_required(&mut headers, "x-forwarded-method")?;
    let host = take_required(&mut headers, "x-forwarded-host")?;
    let target = take_required(&mut headers, "x-forwarded-uri")?;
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

    let request =
        ProxiedRequest { method, host, target, headers: Headers::from_http(&headers), body, sent };
    Ok(ProxyCheck {
        protocol: Protocol::ForwardAuth,
        subject: Subject::Http(request),
        attributes: Default::default(),
        metadata: MetadataMap::from_headers(headers),
        deadline: None,
        extensions: Extensions { request_id, ..Extensions::default() },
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

fn take_required(headers: &mut HeaderMap, name: &str) -> Result<String, Error> {
    take(headers, name)?
        .ok_or_else(|| Error::invalid(name, "is missing: the proxy must set this header"))
}

fn forbidden(Rejection { mut headers, body, .. }: Rejection) -> Response<Body> {
    let body = text(&body).into_owned();
    if !body.is_empty() {
        // A header cannot hold control characters. JSON already escapes all of them except DEL.
        let value = body.replace('\x7f', "\\u007f").into();
        headers.push(HttpHeader { name: BODY_HEADER.to_owned(), value });
    }
    http_response(StatusCode::FORBIDDEN, headers, body)
}

fn http_response(status: StatusCode, headers: Vec<HttpHeader>, body: String) -> Response<Body> {
    let headers = headers.into_iter().filter_map(|HttpHeader { name, value }| {
        Some((HeaderName::try_from(name).ok()?, HeaderValue::from_maybe_shared(value).ok()?))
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
    let format = ResponseFormat::Http(PendingStatus::default(), ErrorFormat::Plain);
    let reply = Reply { format, removed: Vec::new(), has_key };
    let mut response = forbidden(reply.reject(error.into()));
    response.extensions_mut().insert(code);
    response
}
