//! `/check` and `/check/BACKEND`, where proxies ask with a plain HTTP request.
//!
//! An extension answers these checks, but they are authenticated here. Code that passes requests
//! to the auth layer can claim any client certificate, so no extension may hold that layer.

use std::{convert::Infallible, sync::Arc};

use approval_core::error::Error;
use approval_engine::auth::permissions::Rpc;
use approval_runtime::listener::Peer;
use futures_util::future::{BoxFuture, Either};
use http::{HeaderMap, Request, Response, Uri, header};
use tonic::{body::Body, codegen::Bytes};
use tower::{Service, service_fn};

use super::{
    auth_layer::{AuthLayer, AuthenticatedCall},
    metrics::MetricsService,
};
use crate::proto::DESCRIPTORS;

/// The header with which clients mark retries of a request.
pub const IDEMPOTENCY_KEY_HEADER: &str = "idempotency-key";

/// A check by a proxy that may call [`Rpc::Check`].
pub struct HttpCheck {
    pub authenticated: AuthenticatedCall,
    /// The rest of the path after `/check/`.
    pub backend: Option<String>,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// The response to a check, or why there is no decision.
pub type CheckFuture = BoxFuture<'static, Result<Response<Body>, Error>>;

/// Answers the checks.
pub struct CheckHandler {
    pub respond: Box<dyn Fn(HttpCheck) -> CheckFuture + Send + Sync>,
    /// The response for an error, also before authentication. The flag says whether the request has
    /// an [`IDEMPOTENCY_KEY_HEADER`], and so may be a retry.
    pub refuse: fn(Error, bool) -> Response<Body>,
}

#[derive(Clone)]
struct NamedBackend(String);

/// Serves the checks if there is a handler, and leaves all other paths to `calls`. The gRPC layers
/// must not see a check: its `grpc-timeout`, `Origin` and `Content-Type` are the client's.
pub(crate) fn serve_beside<S>(
    mut calls: S,
    auth: AuthLayer,
    handler: Option<CheckHandler>,
) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>,
    S: Clone + Send,
{
    let auth = Arc::new(auth);
    let checks = handler.map(Arc::new).map(|handler| {
        let checks = service_fn(move |request| serve(auth.clone(), handler.clone(), request));
        // Shared, so that other calls do not pay for a copy of it.
        Arc::new(MetricsService::new(checks, &[DESCRIPTORS]))
    });
    service_fn(move |mut request: Request<Body>| {
        let path = request.uri().path();
        let backend = path.strip_prefix("/check/").map(str::to_owned);
        let is_check = backend.is_some() || path == "/check";
        let (Some(checks), true) = (&checks, is_check) else {
            // The router is always ready.
            return Either::Left(calls.call(request));
        };
        if let Some(name) = backend {
            request.extensions_mut().insert(NamedBackend(name));
        }
        // This also drops the client's query, which Caddy adds.
        *request.uri_mut() = Uri::from_static(Rpc::Check.path());
        Either::Right(MetricsService::clone(checks).call(request))
    })
}

async fn serve(
    auth: Arc<AuthLayer>,
    handler: Arc<CheckHandler>,
    mut request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    // Traefik presents a certificate, and forwards the client's credential.
    if request.extensions().get::<Peer>().is_some_and(|peer| peer.certificate.is_some()) {
        request.headers_mut().remove(header::AUTHORIZATION);
    }

    let backend = request.extensions_mut().remove::<NamedBackend>().map(|NamedBackend(name)| name);
    let has_key = request.headers().contains_key(IDEMPOTENCY_KEY_HEADER);
    let response = auth.serve_http(
        request,
        |authenticated, headers, body| {
            (handler.respond)(HttpCheck { authenticated, backend, headers, body })
        },
        |error| (handler.refuse)(error, has_key),
    );
    Ok(response.await)
}
