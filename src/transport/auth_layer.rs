//! Authenticates calls before their requests are read. It also checks that some role allows the
//! call, and the limits, and then waits for the caller's turn. Health and reflection need no
//! credential. Each handler checks for itself that the role covers the workspace.

use std::{
    mem,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    task::{Context, Poll},
};

use approval_api::{
    names::Namespace,
    proto::{NAMESPACE_KEY, Namespaced},
};
use approval_core::error::Error;
use approval_engine::{
    auth::{
        Access, Caller, Credentials,
        permissions::{Rpc, grants_for, refusal},
    },
    background::stops::Stops,
};
use approval_runtime::listener::Peer;
use jiff::Timestamp;
use tokio::sync::watch;
use tonic::{
    Code, Request, Status,
    body::Body,
    codegen::{Bytes, Service, http},
    metadata::MetadataMap,
    server::NamedService,
};

use super::{
    admission::Admission,
    call_slot::CallSlot,
    connect::{Protocol, respond_unauthenticated},
    limits::CallLimits,
    timeout_header,
};
use crate::{
    proto::grpc_status::{CallerSummary, error_about_namespace, to_status, to_status_for},
    transport::bodies,
};

/// The policy and credentials, and the limits. It trusts the client certificate in a
/// request's extensions, so it must stay private to this crate.
#[derive(Clone)]
pub(crate) struct AuthLayer {
    /// Reread for each call.
    pub(crate) access: watch::Receiver<Arc<Access>>,
    pub(crate) call_limits: CallLimits,
    /// Their poll shows whether the database is to blame for a long queue.
    pub(crate) stops: Stops,
}

/// A call that has passed authentication. An extension receives these:
///
/// ```
/// use approval_service::transport::auth_layer::AuthenticatedCall;
/// ```
///
/// It cannot reach the layer that makes them:
///
/// ```compile_fail,E0603
/// use approval_service::transport::auth_layer::AuthLayer;
/// ```
#[derive(Clone, Debug)]
pub struct AuthenticatedCall {
    pub caller: Caller,
    /// The call's slot within the limits.
    pub slot: Arc<CallSlot>,
}

impl AuthLayer {
    /// Puts a service behind authentication.
    pub(crate) fn protect<S>(&self, service: S) -> AuthService<S> {
        AuthService { layer: Arc::new(self.clone()), service }
    }

    /// Authenticates and serves a non-gRPC request. `refuse` builds the response for an error.
    pub(super) async fn serve_http<F: Future<Output = Result<http::Response<Body>, Error>>>(
        &self,
        request: http::Request<Body>,
        respond: impl FnOnce(AuthenticatedCall, http::HeaderMap, Bytes) -> F,
        refuse: impl Fn(Error) -> http::Response<Body>,
    ) -> http::Response<Body> {
        let (head, body) = request.into_parts();
        let caller = self.authenticate(&head).await;
        let mut authenticated = match caller.and_then(|caller| self.admit(caller, &head)) {
            Ok(authenticated) => authenticated,
            Err(error) => {
                log_refused(&head, &error);
                let request = http::Request::from_parts(head, body);
                return respond_unauthenticated(refuse(error), request, &self.call_limits).await;
            }
        };

        let slot = authenticated.slot.clone();
        let response = async {
            let body = bodies::receive(body, &slot).await?;
            let caller = &mut authenticated.caller;
            // A `grpc-timeout` here is the client's, not the proxy's.
            let admission =
                Admission::wait(&self.stops, caller, &slot, Rpc::Check.kind(), None, |bytes| {
                    body.len() > bytes
                })
                .await?;
            self.renew(caller)?;
            admission.run(respond(authenticated, head.headers, body)).await
        };

        let response = response.await.unwrap_or_else(refuse);
        slot.complete();
        bodies::hold_slot(response, slot)
    }

    /// Re-authenticates the caller against the current policy and tokens, because the request may
    /// have taken seconds to arrive and to get its turn.
    fn renew(&self, caller: &mut Caller) -> Result<(), Error> {
        let now = Timestamp::now();
        if !caller.is_current(&self.access.borrow(), now) {
            let access = self.access.borrow().clone();
            *caller = require_role(caller.renewed(&access, now)?)?;
        }
        Ok(())
    }

    /// Receives the request of an authenticated call, and waits for its turn.
    async fn receive(
        &self,
        AuthenticatedCall { caller, slot }: &mut AuthenticatedCall,
        head: &mut http::request::Parts,
        body: Body,
        protocol: Protocol,
    ) -> Result<(Body, Admission), Error> {
        timeout_header::check(&head.headers)?;
        let body = bodies::receive(body, slot).await?;

        let rpc = Rpc::from_path(head.uri.path()).ok_or(Error::RoleMissing)?;
        if rpc == Rpc::WatchApprovals {
            // While the start queues, its filter is still in the request.
            slot.check_filter(body.len())?;
        }

        let kind = rpc.kind();
        let deadline = timeout_header::in_headers(&head.headers);
        let admission = Admission::wait(&self.stops, caller, slot, kind, deadline, |bytes| {
            protocol.is_larger_than(&body, bytes)
        })
        .await?;
        if let Some(waited) = admission.waited {
            timeout_header::deduct(&mut head.headers, waited)?;
        }

        let body = protocol.request(body, slot)?;
        self.renew(caller)?;
        Ok((body, admission))
    }

    /// Checks the credential.
    async fn authenticate(&self, call: &http::request::Parts) -> Result<Caller, Error> {
        let peer = call.extensions.get::<Peer>().ok_or(Error::Unauthenticated)?;
        let bearer = bearer_token(&call.headers)?;
        let credentials = Credentials { bearer, certificate: peer.certificate.as_ref() };
        let access = self.access.borrow().clone();
        let grants = grants_for(call.uri.path());
        access.authenticate(credentials, grants, Timestamp::now()).await
    }

    /// Checks the role, and takes a slot within the limits.
    fn admit(
        &self,
        caller: Caller,
        call: &http::request::Parts,
    ) -> Result<AuthenticatedCall, Error> {
        let peer = call.extensions.get::<Peer>().ok_or(Error::Unauthenticated)?;
        let caller = require_role(caller)?;

        let principal = caller.principal();
        let slot = if call.uri.path() == Rpc::WatchApprovals.path() {
            self.call_limits.take_stream(principal, &peer.connection)
        } else {
            self.call_limits.take_call(principal, &peer.connection)
        };
        let slot = slot.map_err(|refusal| refusal.report(Some(principal)))?;
        tracing::debug!(%principal, call = call.uri.path(), "admitted a call");
        Ok(AuthenticatedCall { caller, slot })
    }
}

/// Logs a call without a valid credential, but at most one per second, because anyone can send
/// them.
fn log_refused(head: &http::request::Parts, error: &Error) {
    static LAST_LOGGED_SECOND: AtomicI64 = AtomicI64::new(0);
    let now = Timestamp::now().as_second();
    if *error == Error::Unauthenticated && LAST_LOGGED_SECOND.swap(now, Ordering::Relaxed) != now {
        let has_token = head.headers.contains_key(http::header::AUTHORIZATION);
        let peer = head.extensions.get::<Peer>();
        let why = if has_token {
            "its token is unknown or no longer valid"
        } else if peer.is_some_and(|peer| peer.certificate.is_some()) {
            "its certificate does not have exactly one name of the type set in \
                 auth.mtls.subject"
        } else {
            "it has no token"
        };
        tracing::info!(call = head.uri.path(), why, "refused a call without a valid credential");
    }
}

fn require_role(caller: Caller) -> Result<Caller, Error> {
    if caller.has_any_role() {
        return Ok(caller);
    }
    tracing::info!(
        principal = %caller.principal(),
        groups = caller.groups().len(),
        no_groups = caller.missing_groups_reason(),
        "no role for the call"
    );
    Err(refusal(caller.accepted_grants()))
}

/// The bearer token. A request with two tokens is refused.
fn bearer_token(headers: &http::HeaderMap) -> Result<Option<&str>, Error> {
    let mut values = headers.get_all(http::header::AUTHORIZATION).iter();
    let credential = match (values.next(), values.next()) {
        (None, _) => return Ok(None),
        (Some(credential), None) => credential,
        (Some(_), Some(_)) => return Err(Error::Unauthenticated),
    };
    let credential = credential.to_str().map_err(|_| Error::Unauthenticated)?;
    match credential.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
            Ok(Some(token.trim_start()))
        }
        _ => Err(Error::Unauthenticated),
    }
}

/// A service behind authentication.
#[derive(Clone)]
pub(crate) struct AuthService<S> {
    layer: Arc<AuthLayer>,
    service: S,
}

impl<S> Service<http::Request<Body>> for AuthService<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let layer = self.layer.clone();
        // Calls the service that is ready, and keeps its clone.
        let next = self.service.clone();
        let mut service = mem::replace(&mut self.service, next);

        Box::pin(async move {
            let (mut head, body) = request.into_parts();
            let protocol = head.extensions.remove::<Protocol>().unwrap_or_default();
            let caller = layer.authenticate(&head).await;
            let identity = caller.as_ref().ok().map(CallerSummary::of);
            let status = |error, namespace: Option<&Namespace>| match &identity {
                Some(caller) => to_status_for(error, caller, namespace),
                None => to_status(error),
            };

            let mut authenticated = match caller.and_then(|caller| layer.admit(caller, &head)) {
                Ok(authenticated) => authenticated,
                Err(error) => {
                    log_refused(&head, &error);
                    let request = http::Request::from_parts(head, body);
                    let limits = &layer.call_limits;
                    // Boxed, so that authenticated calls do not copy its state.
                    return Ok(Box::pin(protocol.refuse_unauthenticated(
                        status(error, None),
                        request,
                        limits,
                    ))
                    .await);
                }
            };

            let received = layer.receive(&mut authenticated, &mut head, body, protocol).await;
            let (body, admission) = match received {
                Ok(received) => received,
                Err(error) => {
                    return Ok(bodies::hold_slot(
                        protocol.error_response(status(error, None)),
                        authenticated.slot,
                    ));
                }
            };

            let mut request = http::Request::from_parts(head, body);
            let slot = authenticated.slot.clone();
            // A read keeps its turn while its response is translated.
            let _call = authenticated.caller.call().clone();
            request.extensions_mut().insert(authenticated);
            let response = admission.run(service.call(request)).await?;

            let response = map_error(response, |error| status(error, slot.namespace.get()));
            let response = protocol.response(response, &slot).await;
            Ok(bodies::hold_slot(response, slot))
        })
    }
}

/// Maps transport errors to the API's codes, and explains a missing role or approval in the same
/// way for every handler. The transport refuses malformed requests itself, with codes that have a
/// different meaning in the API. Our own errors have details.
fn map_error(
    response: http::Response<Body>,
    status: impl Fn(Error) -> Status,
) -> http::Response<Body> {
    let Some(sent) = Status::from_header_map(response.headers()) else { return response };
    match sent.code() {
        Code::Internal | Code::OutOfRange if sent.details().is_empty() => {
            let why = "cannot be decoded, or exceeds the message size limit";
            status(Error::invalid("request", why)).into_http()
        }
        _ => match error_about_namespace(&sent) {
            Some(error) => status(error).into_http(),
            None => response,
        },
    }
}

impl<S: NamedService> NamedService for AuthService<S> {
    const NAME: &'static str = S::NAME;
}

/// The authenticated call of a request. Fails if the request did not pass the auth layer.
pub fn authenticated<T: Namespaced>(request: &mut Request<T>) -> Result<AuthenticatedCall, Error> {
    let authenticated =
        request.extensions_mut().remove::<AuthenticatedCall>().ok_or(Error::Unauthenticated)?;
    if let Some(namespace) = request.get_ref().namespace() {
        check_namespace(request.metadata(), namespace)?;
        // The handler reports an invalid name.
        if let Ok(namespace) = Namespace::parse(namespace) {
            authenticated.slot.namespace.get_or_init(|| namespace);
        }
    }
    Ok(authenticated)
}

/// Refuses a call whose metadata and message name different namespaces. Proxies route calls by the
/// metadata, so such a call may be in the wrong cell.
pub fn check_namespace(metadata: &MetadataMap, namespace: &str) -> Result<(), Error> {
    for routed in metadata.get_all(NAMESPACE_KEY) {
        if routed.as_bytes() != namespace.as_bytes() {
            let routed = routed.to_str().ok().and_then(|name| Namespace::parse(name).ok());
            let routed = routed.map_or("no namespace".to_owned(), |name| format!("\"{name}\""));
            let why = format!("is \"{namespace}\", but the metadata {NAMESPACE_KEY} says {routed}");
            return Err(Error::invalid("namespace", why));
        }
    }
    Ok(())
}
