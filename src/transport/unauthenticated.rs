//! Health and reflection, which need no credential.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

use approval_core::error::Error;
use approval_runtime::{listener::Peer, telemetry::metrics::METRICS};
use tokio::time::timeout;
use tonic::{
    body::Body,
    codegen::{Service, http},
    server::NamedService,
};

use super::{limits::CallLimits, unauthenticated_quota::UnauthenticatedKind};
use crate::{proto::grpc_status::to_status, transport::bodies};

/// The largest request, in bytes. It holds one name.
pub(crate) const MAX_REQUEST_BYTES: usize = 4 * 1024;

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
        let kind = UnauthenticatedKind::from_path(request.uri().path());
        let peer = request.extensions().get::<Peer>().ok_or(Error::Unauthenticated);

        match peer.and_then(|peer| self.call_limits.take_unauthenticated(kind, &peer.connection)) {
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
            Err(error) => {
                METRICS.refused_by_server_limit.inc();
                Box::pin(async { Ok(to_status(error).into_http()) })
            }
        }
    }
}

impl<S: NamedService> NamedService for UnauthenticatedService<S> {
    const NAME: &'static str = S::NAME;
}
