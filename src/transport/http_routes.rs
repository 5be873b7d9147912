//! Paths that are served as plain HTTP, beside the gRPC services.

use std::{convert::Infallible, sync::Arc};

use futures_util::future::{BoxFuture, Either};
use http::{Request, Response};
use tonic::body::Body;
use tower::{Service, service_fn};

/// Serves the requests of one route. They have passed no other layer, so it must authenticate them
/// with [`AuthLayer::serve_http`](super::auth_layer::AuthLayer::serve_http).
pub type HttpHandler = Box<
    dyn Fn(Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Infallible>> + Send + Sync,
>;

/// A path, and all paths below it.
pub(crate) struct HttpRoute {
    pub(crate) path: &'static str,
    pub(crate) handler: HttpHandler,
}

impl HttpRoute {
    fn matches(&self, path: &str) -> bool {
        path.strip_prefix(self.path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// Serves `routes`, and leaves all other paths to `calls`. So a handler never sees a gRPC call or
/// its credential.
pub(crate) fn serve_beside<S>(
    mut calls: S,
    routes: Vec<HttpRoute>,
) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>,
    S: Clone + Send,
{
    // Shared, so that other calls do not pay for a copy of them.
    let routes: Arc<[HttpRoute]> = routes.into();
    service_fn(move |request: Request<Body>| {
        match routes.iter().find(|route| route.matches(request.uri().path())) {
            Some(route) => Either::Right((route.handler)(request)),
            // The router is always ready.
            None => Either::Left(calls.call(request)),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_matches_whole_segments() {
        let handler: HttpHandler = Box::new(|_| Box::pin(std::future::pending()));
        let route = HttpRoute { path: "/check", handler };
        for path in ["/check", "/check/", "/check/shop"] {
            assert!(route.matches(path), "{path}");
        }
        for path in ["/", "/checks", "/approvals.v1.ApprovalService/check"] {
            assert!(!route.matches(path), "{path}");
        }
    }
}
