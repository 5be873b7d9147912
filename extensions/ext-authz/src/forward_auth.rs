//! `/check/BACKEND`: nginx, Caddy and Traefik ask with a plain HTTP request that has
//! the client's headers.
//!
//! The request becomes a `ProxyCheck`, and the response becomes 200 or 403. These proxies treat
//! every 2xx as allowed, and nginx turns most other statuses into 500.

use std::{convert::Infallible, sync::Arc};

use approval_api::ext_authz::ErrorFormat;
use approval_core::error::Error;
use approval_policy::proxy_config::PendingStatus;
use approval_routes::{BodySent, backend::extensions::Extensions};
use approval_runtime::listener::Peer;
use approval_service::{
    extension::auth::Rpc,
    proto::{
        DESCRIPTORS,
        envoy::{self, AttributeContext, CheckResponse, check_response::HttpResponse},
        grpc_status::to_status,
    },
    transport::{auth_layer::AuthLayer, http_routes::HttpHandler, metrics::MetricsService},
};
use http::{HeaderMap, HeaderName, Request, Response, StatusCode, Uri, header};
use tonic::{Code, body::Body, codegen::Bytes, metadata::MetadataMap};
use tower::{Service, service_fn};

use super::{
    AuthorizationService, IDEMPOTENCY_KEY_HEADER, ProxyCheck,
    response::{Rejection, ResponseFormat},
    text,
};

/// With the value 1, the proxy promises: if the check has no body, the backend gets none.
const NO_BODY_HEADER: &str = "x-no-body";

/// A copy of a refusal's body. nginx reads only the headers.
const BODY_HEADER: &str = "x-approval-body";

/// The rest of the path after `/check/`.
#[derive(Clone)]
struct NamedBackend(String);

/// The path of a check. The name of a backend may follow, after a slash.
pub const PATH: &str = "/check";

/// The handler of [`PATH`]. The gRPC layers must not see a check: its `grpc-timeout`, `Origin` and
/// `Content-Type` are the client's.
pub fn handler(auth: AuthLayer, service: Arc<AuthorizationService>) -> HttpHandler {
    let auth = Arc::new(auth);
    let checks = service_fn(move |request| serve(auth.clone(), service.clone(), request));
    let checks = MetricsService::new(checks, &[DESCRIPTORS]);
    Box::new(move |mut request: Request<Body>| {
        let name = request.uri().path().strip_prefix(PATH).and_then(|rest| rest.strip_prefix('/'));
        if let Some(name) = name.map(str::to_owned) {
            request.extensions_mut().insert(NamedBackend(name));
        }
        // This also drops the client's query, which Caddy adds.
        *request.uri_mut() = Uri::from_static(Rpc::Check.path());
        checks.clone().call(request)
    })
}

async fn serve(
    auth: Arc<AuthLayer>,
    service: Arc<AuthorizationService>,
    mut request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    // Traefik presents a certificate, and forwards the client's credential.
    if request.extensions().get::<Peer>().is_some_and(|peer| peer.certificate.is_some()) {
        request.headers_mut().remove(header::AUTHORIZATION);
    }
    let backend = request.extensions_mut().remove::<NamedBackend>();
    let decide = |authenticated, headers, body| async move {
        let mut check = read(headers, body, service.proxy.request_id.as_deref())?;
        check.extensions.backend = backend.map(|NamedBackend(name)| name);
        let decided = service.decide(authenticated, check).await?;
        Ok(write(decided.into_check_response()))
    };
    let has_key = request.headers().contains_key(IDEMPOTENCY_KEY_HEADER);
    Ok(auth.serve_http(request, decide, |error| failure(error, has_key)).await)
}

/// The client's request. `request_id` is the header with the proxy's id for it.
fn read(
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

fn write(response: CheckResponse) -> Response<Body> {
    let (status, headers, body) = match response.http_response {
        Some(HttpResponse::OkResponse(yes)) => (StatusCode::OK, yes.headers, String::new()),
        Some(HttpResponse::DeniedResponse(no)) => (StatusCode::FORBIDDEN, no.headers, no.body),
        None => (StatusCode::FORBIDDEN, Vec::new(), String::new()),
    };
    // JSON escapes all other characters that a header cannot hold.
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
    let mut response = write(
        rejection.response(&ResponseFormat::Http(PendingStatus::default(), ErrorFormat::Plain)),
    );
    response.extensions_mut().insert(code);
    response
}
