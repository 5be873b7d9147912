//! Health and reflection, which need no credential. Their limits apply to the whole server, because
//! a load balancer puts all its clients on one connection.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

use approval_core::error::Error;
use approval_limits::Limit;
use approval_runtime::listener::Peer;
use tokio::time::timeout;
use tonic::{
    body::Body,
    codegen::{Service, http},
    server::NamedService,
};

use super::limits::CallLimits;
use crate::{proto::grpc_status::to_status, transport::bodies};

/// The largest request, in bytes. It holds one name.
pub(crate) const MAX_REQUEST_BYTES: usize = 4 * 1024;

/// The memory of a health check or watch, without its responses.
const HEALTH_CALL_BYTES: usize = 16 * 1024;

/// A reflection call keeps the buffer of its last response, which can have the whole API.
const REFLECTION_CALL_BYTES: usize = 256 * 1024;

/// A service without authentication, behind the limits for its kind of call.
#[derive(Clone, Debug)]
pub(crate) struct UnauthenticatedService<S> {
    service: S,
    call_limits: CallLimits,
}

impl<S> UnauthenticatedService<S> {
    pub(crate) fn new(call_limits: &CallLimits, service: S) -> Self {
        Self { service, call_limits: call_limits.clone() }
    }
}

impl<S> Service<http::Request<Body>> for UnauthenticatedService<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (limit, bytes) = match request.uri().path() {
            "/grpc.health.v1.Health/Watch" => (Some(Limit::HealthWatches), HEALTH_CALL_BYTES),
            path if path.starts_with("/grpc.reflection.") => {
                (Some(Limit::ReflectionCalls), REFLECTION_CALL_BYTES)
            }
            // With a limit on health checks, anybody could make the server's probes fail.
            _ => (None, HEALTH_CALL_BYTES),
        };
        let peer = request.extensions().get::<Peer>().ok_or(Error::Unauthenticated);
        let slot = peer.and_then(|peer| {
            let slot = self.call_limits.take_unauthenticated(limit, bytes, &peer.connection);
            slot.map_err(|refusal| refusal.report(None))
        });

        match slot {
            Ok(slot) => {
                let response = self.service.call(request);
                Box::pin(async move {
                    // These services respond as soon as they have the request.
                    Ok(match timeout(bodies::RECEIVE_TIMEOUT, response).await {
                        Ok(response) => bodies::hold_slot(response?, slot),
                        Err(_) => to_status(Error::RequestIncomplete).into_http(),
                    })
                })
            }
            Err(error) => Box::pin(async { Ok(to_status(error).into_http()) }),
        }
    }
}

impl<S: NamedService> NamedService for UnauthenticatedService<S> {
    const NAME: &'static str = S::NAME;
}
