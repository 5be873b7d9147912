//! Health and reflection, which need no credential. Each connection may have only a few such calls,
//! and all connections together share a part of the memory.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

use approval_core::error::Error;
use approval_runtime::{connections::UnauthenticatedKind, listener::Peer};
use tonic::{
    body::Body,
    codegen::{Service, http},
    server::NamedService,
};

use super::limits::CallLimits;
use crate::{proto::grpc_status::to_status, transport::bodies};

/// The largest request, in bytes. It holds one name.
pub(crate) const MAX_REQUEST_BYTES: usize = 4 * 1024;

/// A service without authentication, with a low concurrency limit.
#[derive(Clone, Debug)]
pub(crate) struct UnauthenticatedService<S> {
    service: S,
    call_limits: CallLimits,
    kind: UnauthenticatedKind,
    /// Memory that a call uses until it ends, without its responses.
    bytes: usize,
}

impl<S> UnauthenticatedService<S> {
    pub(crate) fn new(
        kind: UnauthenticatedKind,
        bytes: usize,
        call_limits: &CallLimits,
        service: S,
    ) -> Self {
        Self { service, call_limits: call_limits.clone(), kind, bytes }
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
        let peer = request.extensions().get::<Peer>();
        match peer.and_then(|peer| peer.connection.unauthenticated_call(self.kind)) {
            Some(call) => {
                let slot = self.call_limits.take_unauthenticated(call, self.bytes);
                let response = self.service.call(request);
                Box::pin(async move { Ok(bodies::hold_slot(response.await?, slot)) })
            }
            None => Box::pin(async { Ok(to_status(Error::TooManyCalls).into_http()) }),
        }
    }
}

impl<S: NamedService> NamedService for UnauthenticatedService<S> {
    const NAME: &'static str = S::NAME;
}
